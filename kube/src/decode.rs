//! Turns a stored value into JSON. Built-in kinds are protobuf after the mark `k8s\0`; custom
//! resources, their definitions and APIServices are JSON or CBOR.

mod check;
mod document;
mod protobuf;

use std::fmt;

use holdfast_core::wire::WireError;
use serde_json::Value;

pub use check::is_well_formed;

/// The most lists and maps that may contain one another.
const DEEPEST: usize = 127;

const PROTOBUF_MARK: &[u8] = b"k8s\0";
const CBOR_MARK: &[u8] = &[0xd9, 0xd9, 0xf7];

/// How much of an object is wanted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Extent {
    Whole,
    /// `apiVersion`, `kind`, and `metadata` without `managedFields`.
    Metadata,
}

/// What a value holds and its JSON lacks, because the schema table does not have it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unknown {
    /// Only the metadata was read.
    Kind {
        /// Its group and version.
        api_version: String,
        /// Its name.
        kind: String,
    },
    /// A field, usually of a newer release.
    Field {
        /// The protobuf message that has it.
        message: &'static str,
        /// Its number.
        number: u64,
    },
}

impl fmt::Display for Unknown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Unknown::Kind { api_version, kind } => {
                let (kind, api_version) = (kind.escape_debug(), api_version.escape_debug());
                write!(
                    f,
                    "the kind {kind} of {api_version} is unknown, so only its metadata is read"
                )
            }
            Unknown::Field { message, number } => {
                write!(f, "field {number} of {message} is unknown and left out")
            }
        }
    }
}

/// Why a value gives no object. No message shows any of its content.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// It has none of the API server's formats.
    #[error("the value is not a Kubernetes object")]
    NotAnObject,
    /// It begins like an object, and does not go on like one.
    #[error("the value is damaged: {0}")]
    Damaged(String),
    /// It may be sound, but is past a limit of the decoder.
    #[error("the value is not decoded: {0}")]
    Limit(&'static str),
}

const TOO_DEEP: DecodeError = DecodeError::Limit("it is nested more than 127 levels deep");

impl From<WireError> for DecodeError {
    fn from(error: WireError) -> DecodeError {
        DecodeError::Damaged(error.to_string())
    }
}

/// Whether a plain value begins like an object.
pub(crate) fn has_mark(value: &[u8]) -> bool {
    [PROTOBUF_MARK, b"{\"", CBOR_MARK].iter().any(|mark| value.starts_with(mark))
}

/// The object in a plain value, with `apiVersion` and `kind`.
pub(crate) fn decode(value: &[u8], extent: Extent) -> Result<(Value, Vec<Unknown>), DecodeError> {
    if let Some(envelope) = value.strip_prefix(PROTOBUF_MARK) {
        return protobuf::decode(envelope, extent);
    }
    if !value.starts_with(b"{") && !value.starts_with(CBOR_MARK) {
        return Err(DecodeError::NotAnObject);
    }
    let mut json = document::decode(value)?;
    let has_metadata = json.get("metadata").is_none_or(Value::is_object);
    if !(json["apiVersion"].is_string() && json["kind"].is_string() && has_metadata) {
        return Err(DecodeError::NotAnObject);
    }
    if let (Extent::Metadata, Some(fields)) = (extent, json.as_object_mut()) {
        fields.retain(|name, _| ["apiVersion", "kind", "metadata"].contains(&name.as_str()));
        if let Some(Value::Object(metadata)) = fields.get_mut("metadata") {
            metadata.remove("managedFields");
        }
    }
    Ok((json, Vec::new()))
}
