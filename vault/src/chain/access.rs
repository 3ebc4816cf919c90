//! What all parts of the vault use: the store, object names, open sealing keys, clocks and the
//! source of randomness.
//!
//! A sealing key is opened when an object sealed under it is read, and stays open. New objects are
//! sealed under the newest index key that the head lists.

mod error;
mod inherited;
mod messages;
mod read_ahead;
mod spare;
mod wrapping;
mod wraps;

pub use error::AccessError;
pub use inherited::Inherited;
pub(crate) use messages::MESSAGE_LIMIT;
pub(crate) use wraps::WRAP_LIMIT;
pub(crate) use wraps::{is_recovery, is_same_key};

use crate::chain::names::Names;
use crate::chain::rules::ChainLimits;
use crate::chain::state::Digest;
use crate::format::keys::{IndexKey, Keyring, Providers, Recipient, SealingKey, WrapOwner};
use crate::format::{ClusterId, Entropy, ObjectId, SealingKeyId, VaultId, WrapId, WriterId};
use crate::proto::{AgentPolicy, Commit, ObjectRef, WrapRef};
use crate::store::Store;
use crate::store::clock::Clock;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

/// Store, object names, keys, clocks and randomness of one cluster in a vault.
pub struct Access {
    store: Store,
    names: Names,
    vault: VaultId,
    cluster: ClusterId,
    writer: WriterId,
    clock: Arc<dyn Clock>,
    entropy: Arc<Mutex<Box<dyn Entropy>>>,
    keyring: Arc<RwLock<Keyring>>,
    sealing: Arc<RwLock<Option<IndexKey>>>,
    spares: Arc<Mutex<spare::Spares>>,
    providers: Providers,
    recipient: RwLock<Option<Recipient>>,
    /// The key that has opened each sealing key.
    opened: Arc<Mutex<BTreeMap<SealingKeyId, wraps::Opener>>>,
    /// The head's wraps with their digests, by sealing key; those in use come before condemned
    /// ones.
    known_wraps: RwLock<BTreeMap<SealingKeyId, Vec<(WrapId, Bytes)>>>,
    /// The digest of the wrap of each sealing key that the recovery key has opened.
    recovered: Arc<Mutex<BTreeMap<SealingKeyId, Digest>>>,
    ahead: Mutex<read_ahead::ReadAhead>,
    unsealed: bool,
    limits: ChainLimits,
    agent_policy: Option<AgentPolicy>,
    pub(crate) inherited: Inherited,
    /// A replica's sealing keys, for those that no wrap in this store opens.
    pub(crate) borrowed: Keyring,
}

impl std::fmt::Debug for Access {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Access({}, cluster {})", self.store.address(), self.cluster)
    }
}

/// The parts of an `Access`.
pub struct AccessParts {
    /// The store.
    pub store: Store,
    /// The vault's id, from its root.
    pub vault: VaultId,
    /// The cluster.
    pub cluster: ClusterId,
    /// The clocks.
    pub clock: Arc<dyn Clock>,
    /// Source of randomness.
    pub entropy: Box<dyn Entropy>,
    /// Wrap and open sealing keys.
    pub providers: Providers,
    /// Whether the vault was created without sealing, according to its root.
    pub unsealed: bool,
    /// How much of the chain is kept.
    pub limits: ChainLimits,
    /// The agent's retention policy, if this process is an agent. Each of its commits records it.
    pub agent_policy: Option<AgentPolicy>,
}

impl Access {
    /// Starts without any open sealing key.
    pub fn new(parts: AccessParts) -> Access {
        let mut entropy = parts.entropy;
        Access {
            names: Names::new(parts.cluster),
            store: parts.store,
            vault: parts.vault,
            cluster: parts.cluster,
            writer: WriterId::random(&mut *entropy),
            clock: parts.clock,
            entropy: Arc::new(Mutex::new(entropy)),
            keyring: Arc::default(),
            sealing: Arc::default(),
            spares: Arc::default(),
            recipient: RwLock::new(parts.providers.recipient()),
            opened: Arc::default(),
            known_wraps: RwLock::default(),
            recovered: Arc::default(),
            ahead: Mutex::default(),
            providers: parts.providers,
            unsealed: parts.unsealed,
            limits: parts.limits,
            agent_policy: parts.agent_policy,
            inherited: Inherited::default(),
            borrowed: Keyring::new(),
        }
    }

    /// Access to the same cluster through `store`, with only the index keys open. It takes little
    /// memory, and is enough to read the status and the messages of the log.
    #[must_use]
    pub fn index_only(&self, store: Store) -> Access {
        let keyring = self.keyring().index_only();
        let mut wraps = self.known_wraps.read().unwrap_or_else(PoisonError::into_inner).clone();
        wraps.retain(|key, _| keyring.index(key).is_some());
        let recovered = self.recovered.lock().unwrap_or_else(PoisonError::into_inner).clone();
        Access {
            keyring: Arc::new(keyring.into()),
            known_wraps: wraps.into(),
            recovered: Arc::new(recovered.into()),
            ..Access::new(AccessParts {
                store,
                vault: self.vault,
                cluster: self.cluster,
                clock: self.clock.clone(),
                entropy: Box::new(crate::format::SystemEntropy),
                providers: self.providers.clone(),
                unsealed: self.unsealed,
                limits: self.limits,
                agent_policy: None,
            })
        }
    }

    /// Access to the same cluster through `store`. A sealing key that either one opens is open in
    /// both.
    pub(crate) fn through(&self, store: Store) -> Access {
        let wraps = self.known_wraps.read().unwrap_or_else(PoisonError::into_inner).clone();
        Access {
            store,
            names: self.names.clone(),
            clock: self.clock.clone(),
            entropy: self.entropy.clone(),
            keyring: self.keyring.clone(),
            sealing: self.sealing.clone(),
            spares: self.spares.clone(),
            providers: self.providers.clone(),
            recipient: self.recipient().into(),
            opened: self.opened.clone(),
            known_wraps: wraps.into(),
            recovered: self.recovered.clone(),
            ahead: Mutex::default(),
            agent_policy: self.agent_policy.clone(),
            borrowed: self.borrowed.clone(),
            ..*self
        }
    }

    /// Whether both come from one opening of the vault.
    pub fn shares_keys_with(&self, other: &Access) -> bool {
        Arc::ptr_eq(&self.keyring, &other.keyring)
    }

    /// The store.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// The object names of the cluster.
    pub fn names(&self) -> &Names {
        &self.names
    }

    /// The vault's id.
    pub fn vault(&self) -> VaultId {
        self.vault
    }

    /// The cluster's id.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// The id of this process as a writer.
    pub fn writer(&self) -> WriterId {
        self.writer
    }

    /// How much of the chain is kept.
    pub fn limits(&self) -> ChainLimits {
        self.limits
    }

    /// The retention policy that this process applies as an agent.
    pub fn agent_policy(&self) -> Option<&AgentPolicy> {
        self.agent_policy.as_ref()
    }

    /// The clocks.
    pub fn clock(&self) -> &dyn Clock {
        &*self.clock
    }

    /// The source of randomness, locked.
    pub fn entropy(&self) -> MutexGuard<'_, Box<dyn Entropy>> {
        self.entropy.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A new random object id.
    pub(crate) fn random_object_id(&self) -> ObjectId {
        ObjectId::random(&mut **self.entropy())
    }

    /// The sealing keys that are open.
    pub fn keyring(&self) -> Keyring {
        self.keyring.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Adds an open sealing key. If it is an index key, new objects are sealed under it.
    pub(crate) fn add_key(&self, key: SealingKey) {
        if let Some(index) = IndexKey::from_key(key.clone()) {
            *self.sealing.write().unwrap_or_else(PoisonError::into_inner) = Some(index);
        }
        self.keyring.write().unwrap_or_else(PoisonError::into_inner).insert(key);
    }

    /// The index key that seals new objects.
    pub fn current_index_key(&self) -> Option<IndexKey> {
        self.sealing.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Seals under the newest index key that a head lists, if the head also lists the one in use.
    /// If it doesn't, a rotation is in progress that no commit names yet.
    pub(crate) async fn seal_under_newest(&self, sealing_keys: &[crate::proto::SealingKey]) {
        let index = |key: &&crate::proto::SealingKey| {
            key.kind() == crate::proto::SealingKeyKind::Index && !key.wraps.is_empty()
        };
        let newest = sealing_keys.iter().filter(index).max_by_key(|key| key.created_ms);
        let (Some(newest), Some(used)) = (newest, self.current_index_key()) else { return };
        let used = used.sealing_key().id();
        let is_listed = sealing_keys.iter().any(|key| key.id[..] == used.as_bytes()[..]);
        let Ok(id) = SealingKeyId::from_bytes(&newest.id) else { return };
        if id == used || !is_listed {
            return;
        }
        match self.ensure_key(id).await {
            Ok(()) => {
                if let Some(index) = self.keyring().index(&id) {
                    *self.sealing.write().unwrap_or_else(PoisonError::into_inner) =
                        Some(index.clone());
                }
            }
            Err(error) => {
                tracing::warn!(
                    seed = %id,
                    %error,
                    "cannot open the newest index key; the previous one stays in use"
                );
            }
        }
    }

    /// Opens the sealing key `id` if it is not open.
    #[crate::boxed]
    pub async fn ensure_key(&self, id: SealingKeyId) -> Result<(), AccessError> {
        {
            let keyring = self.keyring.read().unwrap_or_else(PoisonError::into_inner);
            if keyring.index(&id).is_some() || keyring.data(&id).is_some() {
                return Ok(());
            }
        }
        let key = self.open_wraps(id).await.or_else(|error| {
            let spare = self.published_spare(id).filter(|_| error.is_kms());
            spare.or_else(|| self.borrowed.sealing_key(&id)).ok_or(error)
        })?;
        let first = self.current_index_key().is_none();
        if first {
            self.add_key(key);
        } else {
            self.keyring.write().unwrap_or_else(PoisonError::into_inner).insert(key);
        }
        Ok(())
    }

    /// Opens the index key that an object names.
    pub(crate) async fn ensure_index_key(&self, object: &ObjectRef) -> Result<(), AccessError> {
        match SealingKeyId::from_bytes(&object.index_key_id) {
            Ok(id) => self.ensure_key(id).await,
            Err(_) => Ok(()),
        }
    }

    /// Opens both sealing keys that an object names.
    pub(crate) async fn ensure_keys(&self, object: &ObjectRef) -> Result<(), AccessError> {
        for bytes in [&object.index_key_id, &object.data_key_id] {
            if let Ok(id) = SealingKeyId::from_bytes(bytes) {
                self.ensure_key(id).await?;
            }
        }
        Ok(())
    }

    /// Which configured key has opened each sealing key for this process. Sealing keys that this
    /// process created are not included.
    pub fn opened_by(&self) -> Vec<String> {
        let list = self.opened.lock().unwrap_or_else(PoisonError::into_inner);
        list.iter().map(|(key, by)| format!("{} seed {key} by {}", by.key_kind, by.key)).collect()
    }

    /// The vault and cluster that the sealing keys belong to.
    pub fn owner(&self) -> WrapOwner {
        WrapOwner { vault: self.vault, cluster: self.cluster }
    }

    /// The configured providers.
    pub fn providers(&self) -> &Providers {
        &self.providers
    }

    /// Whether the first provider would use the same key for a new wrap.
    pub async fn is_current(&self, wrap: &WrapRef) -> Result<bool, AccessError> {
        let answer = self.providers.is_current(wrap).await;
        answer.map_err(|source| AccessError::Service { source })
    }

    /// Whether the vault was created without sealing.
    pub fn is_unsealed(&self) -> bool {
        self.unsealed
    }

    /// The recovery key that new sealing keys are wrapped for: the configured one, or else the
    /// chain's.
    pub fn recipient(&self) -> Option<Recipient> {
        *self.recipient.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Uses the chain's recovery key, unless one is configured.
    pub(crate) fn adopt_recipient(&self, head: &Commit) {
        let mut known = self.recipient.write().unwrap_or_else(PoisonError::into_inner);
        *known = self.providers.recipient().or(Recipient::from_bytes(&head.recovery_public));
    }
}

/// SHA-256 of some bytes.
pub fn sha256(bytes: &[u8]) -> Digest {
    crate::format::sha256(bytes)
}
