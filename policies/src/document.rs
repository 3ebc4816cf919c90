//! Reads configuration and key files, as different editors save them. Every YAML file passes here.
//!
//! UTF-8 with and without a byte-order mark, UTF-16 and Windows line ends all give the same text.
//! Any other encoding is refused by name, since guessing could change a key. The time grows only
//! linearly with the length: the YAML parser needs time for each open bracket at each word, so
//! brackets are counted before it runs. Memory is limited however often aliases repeat each other.

mod brackets;
mod syntax;
mod tree;

pub use tree::{Entry, Node, Step};

use serde::de::DeserializeSeed;
use std::borrow::Cow;
use std::cell::Cell;
use tree::{Build, Locate, MAX_TREE_BYTES, Spelling};
use zeroize::Zeroizing;

/// The largest file that is accepted, bytes.
pub const LONGEST_BYTES: u64 = 1 << 20;
/// The most brackets that may be open at once. Holdfast's own files need fewer than ten.
pub const DEEPEST: usize = 100;

/// The parser copies a `%TAG` prefix into each tag that uses it.
const MAX_TAG_DIRECTIVE_BYTES: usize = 200;

/// Why a file was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DocumentError {
    /// The file is larger than any configuration file.
    #[error("the file is larger than 1 MiB, which is too large for this file; check the path")]
    TooLong,
    /// The file is not text in a supported encoding.
    #[error("the file is {encoding}; save it as UTF-8{}", at(*line))]
    Encoding {
        /// The encoding or format that the first bytes suggest.
        encoding: &'static str,
        /// The first line that is not UTF-8, from 1; `None` if the whole file is not.
        line: Option<usize>,
    },
    /// Its brackets are nested more deeply than in any configuration file.
    #[error("more than {DEEPEST} brackets are open at once; check for a missing closing bracket")]
    TooDeep {
        /// The line of the first bracket above the limit, from 1.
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
        reason: &'static str,
    },
}

impl DocumentError {
    /// The line with the problem, from 1, if it is in a single line.
    pub fn line(&self) -> Option<usize> {
        match self {
            DocumentError::TooLong => None,
            DocumentError::Encoding { line, .. } | DocumentError::Syntax { line, .. } => *line,
            DocumentError::TooDeep { line } => Some(*line),
        }
    }

    /// The column with the problem, from 1, if it is known.
    pub fn column(&self) -> Option<usize> {
        if let DocumentError::Syntax { column, .. } = self { *column } else { None }
    }
}

fn at(line: Option<usize>) -> String {
    line.map(|line| format!(" (the first invalid character is in line {line})")).unwrap_or_default()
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
        Err(DocumentError::Syntax { line: None, column: None, reason })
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
    let text = Zeroizing::new(read_text(bytes)?.into_owned());
    check_limits(&text)?;
    let bytes_left = Cell::new(MAX_TREE_BYTES);
    let build = Build(&bytes_left);
    let (first, mut others) = first_document(&text);
    let root = build.deserialize(first).map_err(|error| syntax::explain(&text, &error))?;
    let has_further_content =
        others.any(|other| !matches!(build.deserialize(other), Ok(Node::Null)));
    drop(others);
    Ok(Document { text, root, has_further_content })
}

/// Refuses what would cost the parser much time or memory.
fn check_limits(text: &str) -> Result<(), DocumentError> {
    // The parser also ends a line at these.
    let mut lines = Zeroizing::new(String::with_capacity(text.len()));
    let is_line_end = |letter| matches!(letter, '\u{85}' | '\u{2028}' | '\u{2029}');
    lines.extend(text.chars().map(|letter| if is_line_end(letter) { '\n' } else { letter }));
    if let Some(line) = brackets::line_of_excess(&lines, DEEPEST) {
        return Err(DocumentError::TooDeep { line });
    }
    let directives = lines.lines().filter(|line| line.starts_with("%TAG"));
    if directives.map(str::len).sum::<usize>() > MAX_TAG_DIRECTIVE_BYTES {
        let reason = "the lines that begin with %TAG have more than 200 bytes; remove them";
        return Err(DocumentError::Syntax { line: None, column: None, reason });
    }
    Ok(())
}

/// Reads the text of any other file. A converted text is allocated only once, so a caller that
/// wipes the result leaves no copy in memory.
///
/// # Errors
/// See [`DocumentError`].
pub fn read_text(bytes: &[u8]) -> Result<Cow<'_, str>, DocumentError> {
    if bytes.len() as u64 > LONGEST_BYTES {
        return Err(DocumentError::TooLong);
    }
    let refused = |encoding| Err(DocumentError::Encoding { encoding, line: None });
    match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] | [0, 0, 0, _, ..] | [_, 0, 0, 0, ..] => {
            refused("UTF-32")
        }
        [0x1f, 0x8b, ..] => refused("compressed with gzip"),
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        // Without a byte-order mark: YAML and JSON begin with an ASCII character.
        [_, 0, ..] => utf16(bytes, u16::from_le_bytes),
        [0, _, ..] => utf16(bytes, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] => utf8(rest),
        _ => utf8(bytes),
    }
}

fn utf8(bytes: &[u8]) -> Result<Cow<'_, str>, DocumentError> {
    let text = std::str::from_utf8(bytes).map_err(|error| {
        let before = &bytes[..error.valid_up_to()];
        let line = Some(before.iter().filter(|byte| **byte == b'\n').count() + 1);
        let encoding = "in an older encoding, such as Windows-1252 or Latin-1";
        DocumentError::Encoding { encoding, line }
    })?;
    if text.contains('\0') {
        return Err(DocumentError::Encoding { encoding: "binary, not text", line: None });
    }
    if !text.contains('\r') {
        return Ok(Cow::Borrowed(text));
    }
    let mut clean = String::with_capacity(text.len());
    unix_lines(text.chars(), &mut clean);
    Ok(Cow::Owned(clean))
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<Cow<'_, str>, DocumentError> {
    let broken = DocumentError::Encoding { encoding: "damaged UTF-16", line: None };
    let (pairs, odd) = bytes.as_chunks::<2>();
    let units = pairs.iter().map(|pair| unit(*pair));
    let letters = char::decode_utf16(units);
    if !odd.is_empty() || letters.clone().any(|letter| !matches!(letter, Ok('\u{1}'..))) {
        return Err(broken);
    }
    // Two bytes of UTF-16 become at most three bytes of UTF-8.
    let mut clean = String::with_capacity(pairs.len() * 3);
    unix_lines(letters.flatten(), &mut clean);
    Ok(Cow::Owned(clean))
}

/// Converts line ends of Windows and old Macs to `
/// `.
fn unix_lines(letters: impl Iterator<Item = char>, into: &mut String) {
    let mut letters = letters.peekable();
    while let Some(letter) = letters.next() {
        match letter {
            '\r' if letters.peek() == Some(&'\n') => {}
            '\r' => into.push('\n'),
            _ => into.push(letter),
        }
    }
}

/// The first line that is indented with a tab. Use it only after the parser refused the text, since
/// tabs are allowed within brackets.
fn tab_indentation(text: &str) -> Option<usize> {
    let tabbed = |line: &str| {
        let indentation = line.len() - line.trim_start_matches([' ', '\t']).len();
        let rest = &line[indentation..];
        line[..indentation].contains('\t') && !rest.is_empty() && !rest.starts_with('#')
    };
    text.lines().position(tabbed).map(|index| index + 1)
}

/// `NAME=value` lines as systemd reads them: quotes around a value are removed, and lines that
/// begin with `#` or `;` are comments. A leading `export`, which shells need, is accepted.
pub fn read_variables(text: &str) -> Vec<(String, String)> {
    let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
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
