//! One Kubernetes object, and the parts that all objects have.

use serde_json::Value;

use crate::decode::{DecodeError, Extent, Unknown, decode};
use crate::keyring::{Keyring, Reason, Unopened};
use crate::schema::SCHEMA;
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
    /// The place where a [`crate::State`] keeps it has failed.
    #[error("cannot read the value from its temporary file: {0}")]
    Storage(String),
}

impl ReadError {
    /// Whether the API server's EncryptionConfiguration would help.
    pub fn lacks_key(&self) -> bool {
        matches!(self, ReadError::Unopened(it) if it.reason == Reason::Missing)
    }
}

impl From<Value> for Object {
    fn from(json: Value) -> Object {
        Object { json, unknown: Vec::new() }
    }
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

    /// The whole number at a JSON pointer; 0 if there is none.
    pub fn number(&self, pointer: &str) -> i64 {
        self.json.pointer(pointer).and_then(Value::as_i64).unwrap_or(0)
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

    /// The reference to the owner that manages it.
    pub fn controller(&self) -> Option<&Value> {
        self.owners().iter().find(|owner| owner["controller"] == true)
    }

    /// The value of a label; empty if it has none.
    pub fn label(&self, name: &str) -> &str {
        self.json["metadata"]["labels"][name].as_str().unwrap_or_default()
    }

    /// The value of an annotation; empty if it has none.
    pub fn annotation(&self, name: &str) -> &str {
        self.json["metadata"]["annotations"][name].as_str().unwrap_or_default()
    }

    /// Whether its status has this condition, and it is true.
    pub(crate) fn has_condition(&self, name: &str) -> bool {
        self.list("/status/conditions")
            .iter()
            .any(|it| it["type"] == name && it["status"] == "True")
    }

    /// Its kind, if its group belongs to Kubernetes itself; otherwise empty.
    pub(crate) fn built_in_kind(&self) -> &str {
        let is_known = SCHEMA.kinds.contains_key(&(self.api_version(), self.kind()));
        if is_known { self.kind() } else { "" }
    }

    /// The field managers whose entries differ from those in an earlier version: they wrote this
    /// one. A write that only removes fields leaves no trace.
    pub fn writers(&self, before: Option<&Object>) -> Vec<String> {
        let earlier = before.map_or(&[][..], |it| it.list("/metadata/managedFields"));
        let same = |a: &Value, b: &Value| {
            ["manager", "operation", "subresource", "time"].iter().all(|it| a[it] == b[it])
        };
        let all = self.list("/metadata/managedFields").iter();
        // One that loses fields to the writer changes too, but keeps its time.
        let mut changed =
            Vec::from_iter(all.clone().filter(|it| !earlier.iter().any(|old| same(it, old))));
        if changed.is_empty() {
            // Times are in seconds, so a second write within one shows only in the fields.
            let is_known = |entry: &Value| {
                let covers = |old: &Value| has_fields(&old["fieldsV1"], &entry["fieldsV1"]);
                earlier.iter().any(|old| same(entry, old) && covers(old))
            };
            changed.extend(all.filter(|entry| !is_known(entry)));
        }
        let newest = changed.iter().map(|it| it["time"].as_str()).max().flatten();
        let name = |it: &&Value| match (
            it["manager"].as_str().unwrap_or_default(),
            it["subresource"].as_str(),
        ) {
            (manager, Some(part)) => format!("{manager} ({part})"),
            (manager, None) => manager.to_owned(),
        };
        changed.iter().filter(|it| it["time"].as_str() == newest).map(name).collect()
    }
}

/// Whether a tree of `fieldsV1` has all fields of another.
fn has_fields(tree: &Value, other: &Value) -> bool {
    let mut fields = other.as_object().into_iter().flatten();
    fields.all(|(name, below)| tree.get(name).is_some_and(|own| has_fields(own, below)))
}
