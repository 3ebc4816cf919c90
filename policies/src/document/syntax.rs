//! Explains syntax errors of the YAML parser to the author of the file.

use super::{DocumentError, tree};

/// Parts of the parser's messages, with the explanations for them. The first match is used.
const REASONS: [(&str, &str); 21] = [
    (tree::TOO_LARGE, TOO_LARGE),
    ("repetition limit exceeded", TOO_LARGE),
    (tree::BAD_MERGE, "<< merges a mapping or a list of mappings, such as <<: *name"),
    (tree::BAD_KEY, "the name of a field is missing, or it is a list or a mapping"),
    (
        "mapping values are not allowed",
        "unexpected colon: check the indentation of this line and the one before, \
         and put text that contains \": \" in quotes",
    ),
    ("unexpected end of stream", "a quote that was opened is not closed"),
    ("expected ',' or", "a comma is missing here, or a bracket that was opened is not closed"),
    (
        "expected node content",
        "a value is missing here, or a bracket that was opened is not closed",
    ),
    (
        "expected alphabetic or numeric character",
        "text that begins with * or & needs quotes, such as \"*.*\"",
    ),
    ("unknown anchor", "text that begins with * needs quotes, such as \"*.*\""),
    ("escape", "in double quotes, \\ starts a code such as \\n: use single quotes"),
    ("hexadecimal", "in double quotes, \\ starts a code such as \\n: use single quotes"),
    ("cannot start any token", "text that begins with @, ` or % needs quotes"),
    ("a tag", "text that begins with ! needs quotes"),
    ("tag handle", "text that begins with ! needs quotes"),
    ("limit exceeded", "the fields are nested too deeply"),
    ("control characters", "there is an invisible control character here: remove it"),
    ("expected key", INDENTATION),
    ("expected '-' indicator", INDENTATION),
    ("sequence entries are not allowed", INDENTATION),
    ("expected ':'", INDENTATION),
];
const TOO_LARGE: &str = "with its aliases written out, the document is larger than 16 MiB";
const INDENTATION: &str = "the indentation does not match the lines around it, \
    or a colon is missing after a field's name";

/// Explains the parser's `error` about `text`.
pub(super) fn explain(text: &str, error: &serde_yaml::Error) -> DocumentError {
    let words = error.to_string();
    let reason = REASONS.iter().find(|(part, _)| words.contains(part)).map(|(_, reason)| *reason);
    let spaced = reason.is_some() || words.contains("tab character");
    if let Some(line) = super::tab_indentation(text).filter(|_| spaced) {
        let reason = "the line is indented with a tab: YAML allows only spaces";
        return DocumentError::Syntax { line: Some(line), column: None, reason };
    }
    let at = error.location();
    DocumentError::Syntax {
        line: at.as_ref().map(serde_yaml::Location::line),
        column: at.as_ref().map(serde_yaml::Location::column),
        reason: reason.unwrap_or("it is not a YAML or JSON document of mappings, lists and text"),
    }
}
