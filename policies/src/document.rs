//! Reads configuration and key files, as different editors save them. Every YAML file passes here.
//!
//! UTF-8, UTF-16 with a byte-order mark and Windows line ends all give the same text. Any other
//! encoding is refused, since guessing could change a key. The YAML parser needs time for each open
//! bracket at each word, so brackets are counted before it runs. Memory is limited however often
//! aliases repeat each other.

mod tree;

pub use tree::{Entry, Node, Step};

use serde::Deserialize;
use serde::de::{DeserializeSeed, IgnoredAny};
use std::cell::Cell;
use tree::{Build, Locate, MAX_TREE_BYTES, Spelling};
use zeroize::Zeroizing;

/// The largest file that is accepted, bytes.
pub const LONGEST_BYTES: u64 = 1 << 20;
/// The most opening brackets in a file, also in its comments and texts.
const MOST_BRACKETS: usize = 4000;
const OTHER: &str = "a value does not fit its tag, or fields or aliases are nested too deeply";

/// Why a file was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DocumentError {
    /// The file is larger than any configuration file.
    #[error("the file is larger than 1 MiB, which is too large for this file; check the path")]
    TooLong,
    /// The file is not text in a supported encoding.
    #[error("the file is not UTF-8, nor UTF-16 with a byte-order mark; save it as UTF-8")]
    Encoding {
        /// The line of the first invalid character, from 1.
        line: usize,
    },
    /// It is not YAML. The reason shows no text of the file, since a misplaced line may be a key.
    #[error("{reason}")]
    Syntax {
        /// The line, from 1.
        line: Option<usize>,
        /// The column, from 1.
        column: Option<usize>,
        /// The problem and how to fix it.
        reason: String,
    },
}

impl DocumentError {
    /// The line with the problem, from 1, if it is in a single line.
    pub fn line(&self) -> Option<usize> {
        match self {
            DocumentError::TooLong => None,
            DocumentError::Syntax { line, .. } => *line,
            DocumentError::Encoding { line } => Some(*line),
        }
    }

    /// The column with the problem, from 1, if it is known.
    pub fn column(&self) -> Option<usize> {
        if let DocumentError::Syntax { column, .. } = self { *column } else { None }
    }
}

/// The first document of a YAML or JSON file, known to be within the limits.
pub struct Document {
    text: Zeroizing<String>,
    /// Its content.
    pub root: Node,
    /// Whether a further document with content follows. Go programs never read it.
    pub has_further_content: bool,
}

impl Document {
    /// The file's text.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The document for a type that derives `Deserialize`. Merge keys are ordinary fields here, so
    /// the type must refuse unknown fields.
    pub fn deserializer(&self) -> serde_yaml::Deserializer<'_> {
        first_document(&self.text).0
    }

    /// Line and column, from 1, where a node begins.
    pub fn locate(&self, steps: &[Step]) -> Option<(usize, usize)> {
        let location = Locate(steps).deserialize(self.deserializer()).err()?.location()?;
        Some((location.line(), location.column()))
    }

    /// Whether a field at the top is written as `null` or `~`. YAML reads an empty value alike.
    pub fn spells_null(&self, name: &str) -> bool {
        let spelling = Spelling(name).deserialize(self.deserializer()).ok().flatten();
        matches!(self.root.field(name), Node::Null) && spelling.is_some_and(|it| !it.is_empty())
    }

    /// Refuses a file with a second document, whose author would believe it to be in effect.
    ///
    /// # Errors
    /// [`DocumentError::Syntax`].
    pub fn alone(self) -> Result<Document, DocumentError> {
        if !self.has_further_content {
            return Ok(self);
        }
        let reason = "the file contains several documents; keep only one, without the line ---";
        Err(DocumentError::Syntax { line: None, column: None, reason: reason.to_owned() })
    }
}

/// The first document of a text, and the others.
fn first_document(text: &str) -> (serde_yaml::Deserializer<'_>, serde_yaml::Deserializer<'_>) {
    let mut documents = serde_yaml::Deserializer::from_str(text);
    (documents.next().unwrap_or_else(|| serde_yaml::Deserializer::from_str("")), documents)
}

/// Reads a YAML or JSON file.
///
/// # Errors
/// See [`DocumentError`].
pub fn read_document(bytes: &[u8]) -> Result<Document, DocumentError> {
    let text = read_text(bytes)?;
    check_limits(&text)?;
    let bytes_left = Cell::new(MAX_TREE_BYTES);
    let build = Build(&bytes_left);
    let (first, mut others) = first_document(&text);
    let root = build.deserialize(first).map_err(|error| explain(&text, &error))?;
    let has_further_content =
        others.any(|other| !matches!(build.deserialize(other), Ok(Node::Null)));
    drop(others);
    Ok(Document { text, root, has_further_content })
}

/// The parser's own messages quote nothing of the file. Those about a value do, so they are not
/// passed on.
fn explain(text: &str, error: &serde_yaml::Error) -> DocumentError {
    let syntax = IgnoredAny::deserialize(first_document(text).0).err();
    let error = syntax.as_ref().unwrap_or(error);
    let (words, at) = (error.to_string(), error.location());
    let reason = match (&syntax, words.split(" at ").next()) {
        (Some(_), Some(problem)) => {
            let tabs = if text.contains('\t') { "; indent with spaces, not tabs" } else { "" };
            format!("it is not valid YAML: {problem}; check indentation, quotes and brackets{tabs}")
        }
        _ => tree::REFUSALS.into_iter().find(|own| words.contains(own)).unwrap_or(OTHER).to_owned(),
    };
    let (line, column) = at.map(|at| (at.line(), at.column())).unzip();
    DocumentError::Syntax { line, column, reason }
}

/// Refuses what would cost the parser much time or memory.
fn check_limits(text: &str) -> Result<(), DocumentError> {
    // YAML has line breaks outside of ASCII.
    let is_within_line = |letter: char| letter.is_ascii() && letter != '\n';
    let reason = if text.matches(['[', '{']).count() > MOST_BRACKETS {
        "the file has more than 4,000 opening brackets, which is too many for this file"
    } else if text.match_indices("%TAG").any(|(at, _)| !text[..at].ends_with(is_within_line)) {
        // The parser copies its prefix into each tag that uses it.
        "the directive %TAG is not supported; remove it"
    } else {
        return Ok(());
    };
    Err(DocumentError::Syntax { line: None, column: None, reason: reason.to_owned() })
}

/// Reads the text of any other file.
///
/// # Errors
/// See [`DocumentError`].
pub fn read_text(bytes: &[u8]) -> Result<Zeroizing<String>, DocumentError> {
    if bytes.len() as u64 > LONGEST_BYTES {
        return Err(DocumentError::TooLong);
    }
    let (text, _, is_invalid) = encoding_rs::UTF_8.decode(bytes);
    let text = Zeroizing::new(text.into_owned());
    if let Some(at) = text.find(|letter| letter == '\0' || is_invalid && letter == '\u{fffd}') {
        return Err(DocumentError::Encoding { line: text[..at].split('\n').count() });
    }
    let lines = text.split("\r\n").flat_map(|part| part.split('\r'));
    Ok(Zeroizing::new(Vec::from_iter(lines).join("\n")))
}

/// `NAME=value` lines as systemd reads them: quotes around a value are removed, and lines that
/// begin with `#` or `;` are comments. A leading `export`, which shells need, is accepted.
pub fn read_variables(text: &str) -> Vec<(String, String)> {
    let lines = text.lines().map(str::trim);
    let lines = lines.filter(|line| !line.starts_with(['#', ';']));
    let pairs = lines.filter_map(|line| line.split_once('='));
    let unquoted = |value: &str| {
        let value = value.trim();
        let quoted = ['"', '\''].iter().find_map(|quote| {
            value.strip_prefix(*quote).and_then(|value| value.strip_suffix(*quote))
        });
        quoted.unwrap_or(value).to_owned()
    };
    pairs
        .map(|(name, value)| {
            let name = name.trim();
            let name = name.strip_prefix("export ").unwrap_or(name).trim();
            (name.to_owned(), unquoted(value))
        })
        .collect()
}

#[cfg(test)]
mod tests;
