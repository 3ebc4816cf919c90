//! The one owner of the open vault and its keys.
//!
//! Each duty works on a copy. The copies share the open data keys, so none needs the KMS for what
//! the process has opened before. Each has its own view of the chain, so an upload blocks no other
//! duty. Only the owner watches the key file, renews the data key and advances the witness.
//!
//! Keys in memory can hide a vault that nobody else can open. So drills and the monitor open it
//! cold, and [`VaultOwner::ensure_readable`] precedes the commits.

mod keys;

use crate::config::Config;
use crate::env::Env;
use crate::report::shared::Shared;
use crate::vaults::{self, KeyFileDigest, OpenError, VaultPlace};
use holdfast_vault::access::Access;
use holdfast_vault::chain::Witness;
use holdfast_vault::keys::Keyring;
use holdfast_vault::{Store, Vault};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use tokio::sync::watch;

/// A data key is used for 30 days at most. Opening the vault again makes another one.
const DATA_KEY_AGE_MS: i64 = 30 * 86_400_000;

/// Clones are the same owner.
#[derive(Clone)]
pub struct VaultOwner {
    config: Arc<Config>,
    env: Env,
    shared: Arc<Shared>,
    held: Arc<Mutex<Held>>,
    commits: watch::Sender<u64>,
    /// The connection that the copies use.
    store: Arc<OnceLock<Store>>,
}

#[derive(Default)]
struct Held {
    opening: Option<Opening>,
    /// The data keys of all openings. If the store loses their wraps, these are the only copies.
    data_keys: Keyring,
}

/// One opening of the vault, with the newest chain that a copy has read.
struct Opening {
    vault: Vault,
    key_file: KeyFileDigest,
    boot_ms: i64,
}

impl Opening {
    fn is_current(&self, key_file: KeyFileDigest) -> bool {
        let age_ms = self.vault.access().clock().boot_ms() - self.boot_ms;
        self.key_file == key_file && age_ms <= DATA_KEY_AGE_MS
    }
}

impl VaultOwner {
    pub(super) fn new(config: Arc<Config>, env: Env, shared: Arc<Shared>) -> VaultOwner {
        let (held, commits, store) = Default::default();
        VaultOwner { config, env, shared, held, commits, store }
    }

    /// The same owner for a thread with a runtime of its own. A connection works only while the
    /// runtime that has made it runs, and waits in line for the upload limit.
    pub(crate) fn with_own_connection(&self) -> VaultOwner {
        VaultOwner { store: Arc::default(), ..self.clone() }
    }

    /// The vault up to its head.
    #[holdfast_vault::boxed(?Send)]
    pub(crate) async fn current(&self) -> Result<Vault, OpenError> {
        let read = async {
            let mut vault = self.opened().await?;
            vault.poll().await?;
            self.adopt(&vault);
            Ok(vault)
        };
        let read: Result<_, OpenError> = read.await;
        self.shared.note_store("reading", read.as_ref().is_err_and(OpenError::is_store_away));
        if read.as_ref().is_err_and(|error| error.kms_error().is_some()) {
            self.shared.note_kms(true);
        }
        read
    }

    /// Lends the vault to work that reads its head or commits, and learns what that has seen.
    pub(crate) async fn lend<T, E: From<OpenError>>(
        &self,
        work: impl AsyncFnOnce(&mut Vault) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut vault = self.opened().await?;
        let done = work(&mut vault).await;
        self.adopt(&vault);
        done
    }

    /// The vault as it was last read, without a request; `None`: it has never opened.
    pub(crate) fn last_read(&self) -> Option<Vault> {
        self.held().opening.as_ref()?;
        let store = self.store().ok()?;
        Some(self.held().opening.as_ref()?.vault.copy_through(store))
    }

    /// The store and the keys, for objects outside of the chain.
    pub(crate) fn access(&self) -> Option<Arc<Access>> {
        self.last_read().map(|vault| vault.access().clone())
    }

    /// Opens the vault from the store and the key files alone, as a restore would.
    pub(crate) async fn open_cold(&self) -> Result<Vault, OpenError> {
        vaults::open_or_repair(&self.config, &self.env, self.witness().as_ref()).await
    }

    /// The newest commit that this agent has seen, also before a restart.
    pub(crate) fn witness(&self) -> Option<Witness> {
        self.shared.lock().state.witness.clone()
    }

    /// The number of the newest commit that this process has seen. It also changes with the keys.
    pub(crate) fn commits(&self) -> watch::Receiver<u64> {
        self.commits.subscribe()
    }

    /// Learns the chain and the keys of a copy.
    pub(crate) fn adopt(&self, vault: &Vault) {
        let place = |vault: &Vault| (vault.head().era, vault.head().number);
        let mut held = self.held();
        held.data_keys.extend_from(&vault.access().keyring());
        if let Some(Opening { vault: known, .. }) = &mut held.opening
            && known.access().shares_keys_with(vault.access())
            && place(known) <= place(vault)
        {
            *known = vault.copy_through(vault.store());
        }
        drop(held);
        let mut current = self.shared.lock();
        let state = &mut current.state;
        if state.witness.as_ref().is_none_or(|known| (known.era, known.number) <= place(vault)) {
            state.witness = Some(vault.witness());
            vault.cluster_name().clone_into(&mut state.cluster_name);
        }
        drop(current);
        let number = vault.head().number;
        self.commits.send_if_modified(|head| std::mem::replace(head, number.max(*head)) < number);
    }

    /// Opens the vault if it is not open with the present key file. If a new file does not open it,
    /// the keys in memory stay in use, and the monitor raises an alarm. Duties do not wait for each
    /// other: of those that open it at once, the first to finish counts.
    #[holdfast_vault::boxed(?Send)]
    async fn opened(&self) -> Result<Vault, OpenError> {
        let key_file = KeyFileDigest::of(&self.config.vault);
        let is_current = self.held().opening.as_ref().is_some_and(|it| it.is_current(key_file));
        let known = self.last_read();
        let mut known = match known {
            Some(known) if is_current => return Ok(known),
            known => known,
        };
        match (self.open_again(known.as_mut()).await, known) {
            (Ok(vault), _) => Ok(self.hold(vault, key_file).await),
            (Err(error), Some(known)) => {
                tracing::warn!(%error, "Cannot open the vault again; the keys in memory stay in use.");
                Ok(known)
            }
            (Err(error), None) => Err(error),
        }
    }

    /// If the store has lost what a cold opening needs, the `known` vault writes it first.
    async fn open_again(&self, known: Option<&mut Vault>) -> Result<Vault, OpenError> {
        let opened = self.open_cold().await;
        if opened.as_ref().is_err_and(|error| error.kms_error().is_none())
            && let Some(known) = known
            && let Ok(repair) = self.repair_keys(known).await
            && (repair.has_written_root || repair.wrapped > 0)
        {
            return self.open_cold().await;
        }
        opened
    }

    async fn hold(&self, vault: Vault, key_file: KeyFileDigest) -> Vault {
        vaults::promote_replica(&vault).await;
        let store = self.store.get_or_init(|| vault.store().clone());
        let mut held = self.held();
        if let Some(faster) = held.opening.as_ref().filter(|it| it.is_current(key_file)) {
            return faster.vault.copy_through(store);
        }
        let (copy, boot_ms) = (vault.copy_through(store), vault.access().clock().boot_ms());
        match held.opening.replace(Opening { vault, key_file, boot_ms }) {
            Some(earlier) => {
                held.data_keys.extend_from(&earlier.vault.access().keyring());
                tracing::info!("Opened the vault again, with the present key file.");
            }
            None if copy.is_unsealed() => tracing::warn!(
                "This vault is not encrypted: anybody who can read the store can read the \
                 cluster's data."
            ),
            None => {}
        }
        drop(held);
        self.adopt(&copy);
        self.commits.send_modify(|_| ());
        copy
    }

    fn store(&self) -> Result<&Store, OpenError> {
        if let Some(store) = self.store.get() {
            return Ok(store);
        }
        let store = VaultPlace::keyless(&self.config.vault, &self.env)?.store(false)?;
        Ok(self.store.get_or_init(|| store))
    }

    fn held(&self) -> MutexGuard<'_, Held> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
