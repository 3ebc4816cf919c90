//! Sealing keys: the data keys and index keys. Each is 32 random bytes, from which the keys of
//! objects are derived.
//!
//! Each sealing key is on its own memory page, which is locked against swapping if the system
//! allows it and wiped when the last handle is dropped. `Debug` prints only the id. Data keys and
//! index keys have separate types, so neither can be used as the other.

use super::locked::LockedSecret;
use crate::format::{Entropy, SealingKeyId};
use crate::proto::SealingKeyKind;
use std::sync::Arc;
use zeroize::Zeroizing;

/// A sealing key of either kind. Clones share one copy of its bytes.
#[derive(Clone)]
pub struct SealingKey {
    id: SealingKeyId,
    kind: SealingKeyKind,
    secret: Arc<LockedSecret>,
}

impl std::fmt::Debug for SealingKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SealingKey({:?}, {})", self.kind, self.id)
    }
}

impl SealingKey {
    /// A new random sealing key.
    pub fn random(kind: SealingKeyKind, entropy: &mut dyn Entropy) -> SealingKey {
        let id = SealingKeyId::random(entropy);
        let mut secret = Zeroizing::new([0; 32]);
        entropy.fill(&mut *secret);
        SealingKey::from_secret(id, kind, &secret)
    }

    /// A sealing key that was unwrapped.
    pub(crate) fn from_secret(
        id: SealingKeyId,
        kind: SealingKeyKind,
        secret: &Zeroizing<[u8; 32]>,
    ) -> SealingKey {
        assert!(kind != SealingKeyKind::Unspecified, "a sealing key is a data key or an index key");
        SealingKey { id, kind, secret: Arc::new(LockedSecret::new(secret)) }
    }

    /// Its id.
    pub fn id(&self) -> SealingKeyId {
        self.id
    }

    /// Data or index.
    pub fn kind(&self) -> SealingKeyKind {
        self.kind
    }

    pub(crate) fn secret(&self) -> &[u8; 32] {
        self.secret.bytes()
    }
}

/// The sealing key of record frames and small buckets.
#[derive(Debug, Clone)]
pub struct DataKey(SealingKey);

/// The sealing key of indexes, commits, bodies and facts.
#[derive(Debug, Clone)]
pub struct IndexKey(SealingKey);

impl DataKey {
    /// A new random data key.
    pub fn random(entropy: &mut dyn Entropy) -> DataKey {
        DataKey(SealingKey::random(SealingKeyKind::Data, entropy))
    }

    /// Converts a data key; `None` for an index key.
    pub(crate) fn from_key(key: SealingKey) -> Option<DataKey> {
        (key.kind == SealingKeyKind::Data).then_some(DataKey(key))
    }

    /// Its id.
    pub fn id(&self) -> SealingKeyId {
        self.0.id
    }

    /// The sealing key itself.
    pub fn sealing_key(&self) -> &SealingKey {
        &self.0
    }
}

impl IndexKey {
    /// A new random index key.
    pub fn random(entropy: &mut dyn Entropy) -> IndexKey {
        IndexKey(SealingKey::random(SealingKeyKind::Index, entropy))
    }

    /// Converts an index key; `None` for a data key.
    pub(crate) fn from_key(key: SealingKey) -> Option<IndexKey> {
        (key.kind == SealingKeyKind::Index).then_some(IndexKey(key))
    }

    /// Its id.
    pub fn id(&self) -> SealingKeyId {
        self.0.id
    }

    /// The sealing key itself.
    pub fn sealing_key(&self) -> &SealingKey {
        &self.0
    }
}
