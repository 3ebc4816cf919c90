//! The sealing keys that are open in this process, by id.
//!
//! An object is opened only with the sealing keys that it names; others are never tried.

use super::{DataKey, IndexKey, SealingKey};
use crate::format::SealingKeyId;
use crate::proto::SealingKeyKind;
use std::collections::BTreeMap;

/// Open sealing keys. An agent that may write but not read has index keys and the data key of its
/// own run.
#[derive(Debug, Clone, Default)]
pub struct Keyring {
    data: BTreeMap<SealingKeyId, DataKey>,
    index: BTreeMap<SealingKeyId, IndexKey>,
}

impl Keyring {
    /// An empty keyring.
    pub fn new() -> Keyring {
        Keyring::default()
    }

    /// Adds a sealing key. It replaces one with the same id and kind.
    pub fn insert(&mut self, key: SealingKey) {
        let id = key.id();
        match key.kind() {
            SealingKeyKind::Data => {
                DataKey::from_key(key).map(|key| self.data.insert(id, key));
            }
            SealingKeyKind::Index => {
                IndexKey::from_key(key).map(|key| self.index.insert(id, key));
            }
            SealingKeyKind::Unspecified => {}
        }
    }

    /// The same without the data keys.
    pub(crate) fn index_only(self) -> Keyring {
        Keyring { data: BTreeMap::new(), ..self }
    }

    /// Adds the sealing keys of another keyring.
    pub fn extend_from(&mut self, other: &Keyring) {
        self.data.extend(other.data.clone());
        self.index.extend(other.index.clone());
    }

    /// Forgets the sealing keys that are not wanted.
    pub fn retain(&mut self, is_wanted: impl Fn(&SealingKeyId) -> bool) {
        self.data.retain(|id, _| is_wanted(id));
        self.index.retain(|id, _| is_wanted(id));
    }

    /// The sealing key of this id, of either kind.
    pub(crate) fn sealing_key(&self, id: &SealingKeyId) -> Option<SealingKey> {
        let data = self.data(id).map(DataKey::sealing_key);
        data.or_else(|| self.index(id).map(IndexKey::sealing_key)).cloned()
    }

    /// The data key of this id.
    pub fn data(&self, id: &SealingKeyId) -> Option<&DataKey> {
        self.data.get(id)
    }

    /// The index key of this id.
    pub fn index(&self, id: &SealingKeyId) -> Option<&IndexKey> {
        self.index.get(id)
    }
}
