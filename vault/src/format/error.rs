//! Errors of writing and reading objects.
//!
//! Every error names the object and, for damage, the part. Errors never contain a key or sealed
//! content.

use super::{ObjectId, SealingKeyId};
use crate::proto::{ObjectKind, SealingKeyKind};
use std::borrow::Cow;
use std::fmt;

/// The object that an error concerns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ObjectName {
    /// The expected kind.
    pub kind: ObjectKind,
    /// Its id if known: from the reference, or else from its own header.
    pub id: Option<ObjectId>,
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(kind_name(self.kind))?;
        match self.id {
            Some(id) => write!(f, " {id}"),
            None => Ok(()),
        }
    }
}

/// The name of a kind in messages.
pub(crate) fn kind_name(kind: ObjectKind) -> &'static str {
    match kind {
        ObjectKind::Unspecified => "object",
        ObjectKind::Segment => "segment",
        ObjectKind::Body => "body",
        ObjectKind::Commit => "commit",
        ObjectKind::Page => "catalogue page",
        ObjectKind::Ledger => "ledger",
        ObjectKind::Spill => "spill",
        ObjectKind::Report => "report",
        ObjectKind::Files => "files of a node",
        ObjectKind::Log => "log object",
        ObjectKind::Pack => "pack",
        ObjectKind::Status => "status",
    }
}

/// The name of a sealing key's kind in messages.
pub(crate) fn key_kind_name(kind: SealingKeyKind) -> &'static str {
    match kind {
        SealingKeyKind::Unspecified => "unknown",
        SealingKeyKind::Data => "data",
        SealingKeyKind::Index => "index",
    }
}

/// The damaged part of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// The first 272 bytes.
    Header,
    /// A data frame, counted from 0.
    Frame(u32),
    /// The content of a data frame, counted from 0: its sealed bytes are the recorded ones, but
    /// they do not open or decompress, or the records are not the expected ones.
    Content(u32),
    /// The sealed index section: frame table and payload.
    Index,
    /// The last 64 bytes.
    Trailer,
    /// The whole object: its length is wrong, or the damaged part cannot be determined.
    Whole,
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Part::Header => f.write_str("header"),
            Part::Frame(number) => write!(f, "frame {number}"),
            Part::Content(number) => write!(f, "content of frame {number}"),
            Part::Index => f.write_str("index section"),
            Part::Trailer => f.write_str("trailer"),
            Part::Whole => f.write_str("object"),
        }
    }
}

/// Why an object could not be written or read.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    /// The bytes are not those that were written: another copy of the object is needed.
    #[error("{object}: {part} is damaged: {reason}")]
    Damaged {
        /// The object.
        object: ObjectName,
        /// The damaged part.
        part: Part,
        /// What is wrong.
        reason: Cow<'static, str>,
    },
    /// A sound object, but not the requested one: the store exchanged or replaced it.
    #[error("{object}: the store returned a different object: {reason}")]
    Exchanged {
        /// The object asked for.
        object: ObjectName,
        /// What differs.
        reason: Cow<'static, str>,
    },
    /// Written by a newer Holdfast, with features that this version cannot read.
    #[error("{object}: {what}; read it with a newer holdfast")]
    TooNew {
        /// The object.
        object: ObjectName,
        /// What this version does not support.
        what: String,
    },
    /// The key that seals this part is not in the keyring.
    #[error(
        "{object}: is sealed under the {} key {sealing_key}, which is not open; one of its wrapped keys \
         must be opened (`holdfast vault keys` lists the keys they need)",
        key_kind_name(*kind)
    )]
    MissingSealingKey {
        /// The object.
        object: ObjectName,
        /// The sealing key's id.
        sealing_key: SealingKeyId,
        /// Data or index.
        kind: SealingKeyKind,
    },
    /// A sealing key with the right id is open, but it is not the one that sealed this object.
    #[error(
        "{object}: was not sealed with the available {} key {sealing_key}; the wrapped key and this \
         object come from different histories",
        key_kind_name(*kind)
    )]
    WrongSealingKey {
        /// The object.
        object: ObjectName,
        /// The sealing key's id.
        sealing_key: SealingKeyId,
        /// Data or index.
        kind: SealingKeyKind,
    },
    /// The object would break a limit or a rule of the format.
    #[error("{object}: cannot be written: {reason}")]
    Refused {
        /// The object.
        object: ObjectName,
        /// Which rule, with numbers.
        reason: Cow<'static, str>,
    },
    /// The writer that receives the bytes failed; the object itself is valid.
    #[error("{object}: cannot write its bytes")]
    Sink {
        /// The object.
        object: ObjectName,
        /// The writer's error.
        #[source]
        source: std::io::Error,
    },
}

impl FormatError {
    /// Whether the stored bytes are damaged or exchanged, so that another copy may help.
    pub fn is_damage(&self) -> bool {
        matches!(self, FormatError::Damaged { .. } | FormatError::Exchanged { .. })
    }
}
