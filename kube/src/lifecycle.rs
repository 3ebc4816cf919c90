//! Whether a value is a Kubernetes object whose deletion has begun.
//!
//! The API server sets `metadata.deletionTimestamp`, controllers then remove what belongs to the
//! object, and its key is deleted last.

use holdfast_core::wire::{Field, Reader};
use serde::Deserialize;
use serde::de::IgnoredAny;

/// What a value says about its deletion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lifecycle {
    /// It has no `deletionTimestamp`, or is no Kubernetes object.
    Active,
    /// It has one.
    Terminating,
    /// The API server has encrypted it.
    Encrypted,
}

#[derive(Deserialize)]
struct Object {
    metadata: Metadata,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    deletion_timestamp: Option<IgnoredAny>,
}

impl Lifecycle {
    /// Reads protobuf, JSON and CBOR, as the API server stores them.
    pub fn of(value: &[u8]) -> Lifecycle {
        let is_marked = |object: Object| object.metadata.deletion_timestamp.is_some();
        let is_terminating = match value {
            _ if value.starts_with(b"k8s:enc:") => return Lifecycle::Encrypted,
            // The envelope's `raw`, the object's `metadata`, and its `deletionTimestamp`.
            [b'k', b'8', b's', 0, envelope @ ..] => {
                [2, 1, 9].into_iter().try_fold(envelope, field).is_some_and(|time| !time.is_empty())
            }
            [b'{', ..] => serde_json::from_slice(value).is_ok_and(is_marked),
            [0xd9, 0xd9, 0xf7, item @ ..] => ciborium::from_reader(item).is_ok_and(is_marked),
            _ => false,
        };
        if is_terminating { Lifecycle::Terminating } else { Lifecycle::Active }
    }
}

fn field(message: &[u8], wanted: u64) -> Option<&[u8]> {
    let mut reader = Reader::new(message);
    loop {
        match reader.next_field().ok()?? {
            (number, Field::Bytes(bytes)) if number == wanted => return Some(bytes),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_core::wire::put_bytes;

    fn protobuf(time_field: u64) -> Vec<u8> {
        let wrap = |inner: Vec<u8>, number| {
            let mut outer = Vec::new();
            put_bytes(&mut outer, 7, b"another field");
            put_bytes(&mut outer, number, &inner);
            outer
        };
        [b"k8s\0".to_vec(), [time_field, 1, 2].into_iter().fold(vec![8, 1], wrap)].concat()
    }

    /// Keys and strings are byte strings.
    fn cbor(key: &[u8; 17]) -> Vec<u8> {
        [&b"\xd9\xd9\xf7\xa2\x44spec\x81\x01\x48metadata\xa1\x51"[..], key, b"\x442026"].concat()
    }

    #[test]
    fn only_the_timestamp_in_the_objects_own_metadata_counts() {
        let terminating = [
            protobuf(9),
            br#"{"kind":"Shop","metadata":{"name":"a","deletionTimestamp":"2026-01-01T00:00:00Z"}}"#.to_vec(),
            cbor(b"deletionTimestamp"),
        ];
        for value in terminating {
            assert_eq!(Lifecycle::of(&value), Lifecycle::Terminating, "{}", value.escape_ascii());
            (0..value.len())
                .for_each(|cut| assert_eq!(Lifecycle::of(&value[..cut]), Lifecycle::Active));
        }
        let active = [
            protobuf(8),
            br#"{"metadata":{"deletionTimestamp":null}}"#.to_vec(),
            br#"{"metadata":{},"spec":{"metadata":{"deletionTimestamp":"2026"}}}"#.to_vec(),
            cbor(b"creationTimestamp"),
            b"deletionTimestamp".to_vec(),
            [&b"\xd9\xd9\xf7\xa1\x41a"[..], &[0x81; 100_000]].concat(),
        ];
        for value in active {
            assert_eq!(Lifecycle::of(&value), Lifecycle::Active, "{}", value.escape_ascii());
        }
        assert_eq!(Lifecycle::of(b"k8s:enc:aescbc:v1:key:"), Lifecycle::Encrypted);
    }
}
