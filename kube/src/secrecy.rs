//! Which values are secret as a whole. The console and the terminal's diffs both ask here.

use serde_json::Value;

use crate::deletions::recorded_release;
use crate::key_ids::{MARK, is_sensitive};
use crate::layout::Layout;

/// What decides it in one cluster.
pub struct Secrecy {
    /// Where the objects are.
    pub layout: Layout,
    /// The prefixes of the keys that were declared sensitive.
    pub prefixes: Vec<Vec<u8>>,
}

/// Why a value is secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Secret {
    /// It is a Secret or a Helm release.
    Kind,
    /// The API server has encrypted it.
    Encrypted,
    /// Its key has a sensitive prefix.
    Prefix,
}

impl Secrecy {
    /// Judges a key and its value as etcd has it. `object` is that value, if it can be read.
    pub fn of(&self, key: &[u8], value: &[u8], object: Option<&Value>) -> Option<Secret> {
        let is_named =
            |parts: [&str; 3]| parts[0] == "secrets" || recorded_release(parts).is_some();
        if self.layout.parts(key).is_some_and(is_named) || object.is_some_and(is_secret) {
            Some(Secret::Kind)
        } else if value.starts_with(MARK) {
            Some(Secret::Encrypted)
        } else {
            is_sensitive(key, value, &self.prefixes).then_some(Secret::Prefix)
        }
    }
}

/// Whether a document is a Secret or a record of Helm 2 or 3, and not only a reference to one.
pub fn is_secret(value: &Value) -> bool {
    let labels = &value["metadata"]["labels"];
    let has = |name: &&str| value.get(name).is_some();
    value["kind"] == "SecretList"
        || value["kind"] == "Secret" && ["data", "stringData", "metadata"].iter().any(has)
        || has(&"stringData") && value["stringData"].get("additionalProperties").is_none()
        || has(&"data") && (labels["owner"] == "helm" || labels["OWNER"] == "TILLER")
}
