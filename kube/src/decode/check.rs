//! Checks that a stored value is a well-formed object, without building its JSON.

use holdfast_core::wire::{Field as Wire, Reader};
use serde::de::IgnoredAny;

use super::{CBOR_MARK, DEEPEST, DecodeError, PROTOBUF_MARK, document};
use crate::schema::{Message, SCHEMA, Shape, Type};

/// Whether all parts of a plain value can be decoded; `None` if its format or its kind is not
/// known. Wrong bytes inside a string may pass.
pub fn is_well_formed(value: &[u8]) -> Option<bool> {
    let Some(envelope) = value.strip_prefix(PROTOBUF_MARK) else { return is_document(value) };
    let parts = || {
        let (names, body) = (bytes_of(envelope, 1)?, bytes_of(envelope, 2)?);
        let name = |number| str::from_utf8(bytes_of(names, number)?).ok();
        Some(((name(1)?, name(2)?), body))
    };
    let Some((names, body)) = parts() else { return Some(false) };
    let kind = SCHEMA.kinds.get(&names)?;
    Some(check_message(SCHEMA.message(kind.message), body, 0).is_some())
}

fn is_document(bytes: &[u8]) -> Option<bool> {
    if bytes.starts_with(CBOR_MARK) {
        return Some(!matches!(document::decode(bytes), Err(DecodeError::Damaged(_))));
    }
    let is_json = |text| serde_json::from_str::<IgnoredAny>(text).is_ok();
    bytes.starts_with(b"{\"").then(|| str::from_utf8(bytes).is_ok_and(is_json))
}

/// A field's bytes, which are empty if it is absent; `None` if the message is damaged.
fn bytes_of(message: &[u8], wanted: u64) -> Option<&[u8]> {
    let (mut reader, mut found) = (Reader::new(message), &[][..]);
    while let Some((number, wire)) = reader.next_field().ok()? {
        match wire {
            Wire::Bytes(bytes) if number == wanted => found = bytes,
            _ => {}
        }
    }
    Some(found)
}

fn check_message(message: &Message, bytes: &[u8], depth: usize) -> Option<()> {
    let mut reader = Reader::new(bytes);
    while let Some((number, wire)) = reader.next_field().ok()?.filter(|_| depth < DEEPEST) {
        // A newer release has further fields.
        let Ok(place) = message.fields.binary_search_by_key(&number, |field| field.number) else {
            continue;
        };
        let field = &message.fields[place];
        let bytes = match wire {
            Wire::Bytes(entry) if field.shape == Shape::Map => bytes_of(entry, 2)?,
            Wire::Bytes(bytes) => bytes,
            _ if matches!(field.of, Type::Message(_) | Type::Named("string")) => return None,
            _ => continue,
        };
        match field.of {
            Type::Message(inner) => check_message(SCHEMA.message(inner), bytes, depth + 1)?,
            Type::Named("FieldsV1") if is_document(bytes_of(bytes, 1)?) == Some(false) => {
                return None;
            }
            Type::Named(_) => {}
        }
    }
    Some(())
}
