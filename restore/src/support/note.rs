//! Notes: what a command says beside its result. Code decides by a note's kind, never by its text.

use std::fmt;
use std::ops::Deref;

use serde::{Serialize, Serializer};

/// What is printed in front of a warning.
pub const WARNING: &str = "WARNING: ";

/// What a note means for the code that handles it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NoteKind {
    /// Only plans and reports show it.
    Remark,
    /// Every command prints it.
    Warning,
    /// The backup is a file without a SHA-256, so a drill cannot prove its bytes.
    NoChecksum,
}

/// One line for the operator. As text and in JSON, a warning begins with [`WARNING`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Note {
    kind: NoteKind,
    line: String,
}

impl Note {
    /// A note of any kind.
    pub fn new(kind: NoteKind, text: impl fmt::Display) -> Note {
        let label = if kind == NoteKind::Warning { WARNING } else { "" };
        Note { kind, line: format!("{label}{text}") }
    }

    /// See [`NoteKind::Remark`].
    pub fn remark(text: impl fmt::Display) -> Note {
        Note::new(NoteKind::Remark, text)
    }

    /// See [`NoteKind::Warning`].
    pub fn warning(text: impl fmt::Display) -> Note {
        Note::new(NoteKind::Warning, text)
    }

    /// What the note means.
    pub fn kind(&self) -> NoteKind {
        self.kind
    }

    /// The text of a warning, without its label; `None` for other kinds.
    pub fn as_warning(&self) -> Option<&str> {
        (self.kind == NoteKind::Warning).then(|| &self.line[WARNING.len()..])
    }
}

impl Deref for Note {
    type Target = str;

    fn deref(&self) -> &str {
        &self.line
    }
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.line)
    }
}

impl Serialize for Note {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.line)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kind_makes_a_warning_and_json_has_only_the_line() {
        let notes = [Note::warning("late"), Note::remark("WARNING: quoted")];
        assert_eq!(notes.each_ref().map(Note::as_warning), [Some("late"), None]);
        let json = serde_json::to_string(&notes).unwrap();
        assert_eq!(json, r#"["WARNING: late","WARNING: quoted"]"#);
    }
}
