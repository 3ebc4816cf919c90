//! One Kubernetes object, and the parts that all objects have.

use serde_json::Value;

use crate::decode::{DecodeError, Extent, Unknown, decode};
use crate::keyring::{Keyring, Unopened};
use crate::served;

/// An object as the API server returns it. It has no `Debug`, since it may be a Secret.
#[derive(Clone, PartialEq)]
pub struct Object {
    /// Always a map.
    pub json: Value,
    /// What the stored value has besides.
    pub unknown: Vec<Unknown>,
}

/// Why a value gives no object.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// It is encrypted and stays so.
    #[error(transparent)]
    Unopened(#[from] Unopened),
    /// Its plain bytes give none.
    #[error(transparent)]
    Decode(#[from] DecodeError),
}

impl Object {
    /// Decrypts and decodes the value that an etcd key got in a revision.
    ///
    /// # Errors
    /// See [`ReadError`]. An unknown kind or field is none: see [`Object::unknown`].
    pub fn read(
        key: &[u8],
        value: &[u8],
        revision: i64,
        keyring: &Keyring,
    ) -> Result<Object, ReadError> {
        Ok(Object::of_plain(&keyring.open(key, value)?, revision, Extent::Whole)?)
    }

    /// Like [`Object::read`], but only kind and metadata, without `managedFields`. That is faster.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn read_metadata(
        key: &[u8],
        value: &[u8],
        revision: i64,
        keyring: &Keyring,
    ) -> Result<Object, ReadError> {
        Ok(Object::of_plain(&keyring.open(key, value)?, revision, Extent::Metadata)?)
    }

    fn of_plain(plain: &[u8], revision: i64, extent: Extent) -> Result<Object, DecodeError> {
        let (mut json, unknown) = decode(plain, extent)?;
        served::convert(&mut json);
        if revision > 0 {
            json["metadata"]["resourceVersion"] = revision.to_string().into();
        }
        Ok(Object { json, unknown })
    }

    /// The text at a JSON pointer; empty if there is none.
    pub fn text(&self, pointer: &str) -> &str {
        self.json.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
    }

    /// The list at a JSON pointer; empty if there is none.
    pub fn list(&self, pointer: &str) -> &[Value] {
        self.json.pointer(pointer).and_then(Value::as_array).map_or(&[], Vec::as_slice)
    }

    /// Its group and version.
    pub fn api_version(&self) -> &str {
        self.text("/apiVersion")
    }

    /// Its group; empty for the core group.
    pub fn group(&self) -> &str {
        self.api_version().split_once('/').map_or("", |(group, _)| group)
    }

    /// Its kind.
    pub fn kind(&self) -> &str {
        self.text("/kind")
    }

    /// Its name.
    pub fn name(&self) -> &str {
        self.text("/metadata/name")
    }

    /// Its namespace; empty if it belongs to none.
    pub fn namespace(&self) -> &str {
        self.text("/metadata/namespace")
    }

    /// Its UID.
    pub fn uid(&self) -> &str {
        self.text("/metadata/uid")
    }

    /// Whether its deletion has begun.
    pub fn is_terminating(&self) -> bool {
        !self.text("/metadata/deletionTimestamp").is_empty()
    }

    /// Its owner references.
    pub fn owners(&self) -> &[Value] {
        self.list("/metadata/ownerReferences")
    }
}
