//! Opens a vault with its address, its cluster and its keys, for the agent and for every command.
//!
//! Key files are read when the vault is opened. Keys never come from command-line arguments, and no
//! error contains a secret. The agent opens its vault only together with the witness in its state
//! file, so it never writes to a store that is behind it.

pub mod candidates;
pub mod damage;
pub mod findings;
pub mod keys;
pub mod manual_prune;
pub mod packing;
mod repair;
pub mod sheet;
pub mod verify;

pub(crate) use repair::REPLICA_TIMEOUT;
pub use repair::open_or_repair;

use crate::config::credentials::Credentials;
use crate::config::{Config, Sealing as ConfiguredSealing, Size, VaultConfig};
use crate::env::{ConnectKms, Env};

use holdfast_policies::document;
use holdfast_vault::access::{AccessError, sha256};
use holdfast_vault::chain::{ChainError, Witness};
use holdfast_vault::fallback::{ListedFallback, begun_since, kms_away};
use holdfast_vault::format::{ClusterId, ROOT_NAME};
use holdfast_vault::hidden::{self, Hidden};
use holdfast_vault::init::{VaultError, VaultOptions};
use holdfast_vault::keys::{
    EncryptionConfig, ProviderConfig, Providers, Recipient, RecoveryKey, RecoveryTextError,
    Sealing, read_encryption_config,
};
use holdfast_vault::store::Address;
use holdfast_vault::vault::Vault;
use holdfast_vault::{Store, StoreError, StoreOptions};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

/// Why the vault cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The store's address is wrong, or the store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The vault cannot be read.
    #[error(transparent)]
    Vault(#[from] VaultError),
    /// The vault does not open, because a versioned bucket hides its objects.
    #[error("the vault does not open: {0}")]
    Hidden(Hidden),
    /// The EncryptionConfiguration cannot be read.
    #[error("{}: {reason}", path.display())]
    Keys {
        /// The file.
        path: PathBuf,
        /// What is wrong, with line and column if they are known.
        reason: String,
    },
    /// The recovery key cannot be read.
    #[error("{}: not a recovery key: {source}", path.display())]
    RecoveryKey {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        source: RecoveryTextError,
    },
    /// No keys were given.
    #[error(
        "no keys are given: use --keys FILE (a Kubernetes EncryptionConfiguration), --config with \
         the agent's configuration, or --recovery-key-file with the recovery key"
    )]
    NoKeys,
    /// The vault holds nothing of the cluster in the state file.
    #[error(
        "{address} holds nothing of cluster {remembered}, which this agent backed up before; \
         check the vault's address and whether its disk is mounted. To use another vault, stop \
         the agent and remove agent.json in its stateDirectory"
    )]
    ClusterGone {
        /// The vault's address.
        address: String,
        /// The cluster in the state file.
        remembered: String,
    },
    /// The state file belongs to another cluster.
    #[error(
        "the state directory belongs to cluster {remembered}, but the vault's cluster is {found}; \
         use another stateDirectory, or remove agent.json in it if the change is intended"
    )]
    OtherCluster {
        /// The cluster in the state file.
        remembered: String,
        /// The cluster in the vault.
        found: String,
    },
}

impl From<ChainError> for OpenError {
    fn from(error: ChainError) -> OpenError {
        OpenError::Vault(error.into())
    }
}

impl OpenError {
    /// Whether the store does not answer, or is a folder whose disk is missing.
    pub(crate) fn is_store_away(&self) -> bool {
        match self {
            OpenError::Vault(VaultError::Chain(
                ChainError::Store(error) | ChainError::Keys(AccessError::Store(error)),
            )) => !error.is_lost_or_unavailable(),
            OpenError::Vault(
                VaultError::NoVault { .. } | VaultError::Chain(ChainError::Empty { .. }),
            )
            | OpenError::Store(_)
            | OpenError::ClusterGone { .. } => true,
            _ => false,
        }
    }

    /// The error of the KMS, if that is the cause.
    pub(crate) fn kms_error(&self) -> Option<&AccessError> {
        match self {
            OpenError::Vault(error) => kms_away(error),
            _ => None,
        }
    }
}

/// The keys of a vault: files, and settings that need no file.
#[derive(Debug, Clone, Default)]
pub struct KeyFiles {
    /// A Kubernetes EncryptionConfiguration.
    pub encryption_config: Option<PathBuf>,
    /// A file with the secret half of the recovery key.
    pub recovery_key: Option<PathBuf>,
    /// The public half of the recovery key.
    pub recipient: Option<Recipient>,
    /// Whether the vault is meant to be unencrypted.
    pub sealing: Sealing,
}

/// What is wrong with a key file that every user of this machine can read.
pub fn exposure(path: &Path) -> Option<String> {
    use std::os::unix::fs::PermissionsExt;
    let grants =
        |path: &Path, bit: u32| path.metadata().is_ok_and(|it| it.permissions().mode() & bit != 0);
    let real = path.canonicalize().ok().filter(|real| real.is_file())?;
    let is_open =
        grants(&real, 0o004) && real.ancestors().skip(1).all(|folder| grants(folder, 0o001));
    is_open.then(|| {
        format!("every user of this machine can read {}; run chmod o-r on it", path.display())
    })
}

impl KeyFiles {
    /// The [`exposure`] of each file.
    pub fn exposures(&self) -> impl Iterator<Item = String> {
        [&self.encryption_config, &self.recovery_key]
            .into_iter()
            .flatten()
            .filter_map(|path| exposure(path))
    }

    /// Reads the key files, and gives the providers that wrap and unwrap data keys.
    ///
    /// # Errors
    /// [`OpenError::Keys`], [`OpenError::RecoveryKey`], [`OpenError::NoKeys`].
    pub fn providers(&self, connect: &ConnectKms) -> Result<Providers, OpenError> {
        let recovery_key = self.recovery_key.as_deref().map(read_recovery_key).transpose()?;
        let config = match (&self.encryption_config, self.sealing) {
            (Some(path), _) => {
                let wrong = |reason: String| OpenError::Keys { path: path.clone(), reason };
                read_encryption_config(&read(path)?).map_err(|error| wrong(error.to_string()))?
            }
            (None, Sealing::None) => EncryptionConfig {
                resources: Vec::new(),
                providers: vec![ProviderConfig::Identity],
            },
            (None, Sealing::Required) => {
                return Ok(Providers::from_recovery_key(recovery_key.ok_or(OpenError::NoKeys)?));
            }
        };
        let providers = Providers::from_config(&config, self.sealing, &mut |kms| connect(kms));
        let providers = providers.with_recipient(self.recipient);
        Ok(match recovery_key {
            Some(key) => providers.with_recovery_key(key),
            None => providers,
        })
    }
}

/// Tells whether the key file has changed.
#[derive(Default, Clone, Copy, PartialEq, Eq)]
pub(crate) struct KeyFileDigest([u8; 32]);

impl KeyFileDigest {
    pub(crate) fn of(config: &VaultConfig) -> KeyFileDigest {
        let bytes = config.encryption_config.as_deref().and_then(|path| read(path).ok());
        bytes.map(|bytes| KeyFileDigest(sha256(&bytes))).unwrap_or_default()
    }
}

/// Reads a key file. Its text may have any encoding that `document` supports.
pub fn read(path: &Path) -> Result<Zeroizing<Vec<u8>>, OpenError> {
    let wrong = |reason: String| OpenError::Keys { path: path.to_owned(), reason };
    let cannot = |error: std::io::Error| {
        wrong(match error.kind() {
            ErrorKind::NotFound => "there is no such key file".to_owned(),
            ErrorKind::PermissionDenied => {
                "this user may not read the key file; run the command as root or as the file's \
                 owner"
                    .to_owned()
            }
            ErrorKind::IsADirectory => {
                "this is a directory; give the path of the key file".to_owned()
            }
            _ => format!("the key file cannot be read: {error}"),
        })
    };
    crate::config::secret_file::read(path).map_err(cannot)
}

fn read_recovery_key(path: &Path) -> Result<RecoveryKey, OpenError> {
    let bytes = read(path)?;
    let text = document::read_text(&bytes)
        .map_err(|error| OpenError::Keys { path: path.to_owned(), reason: error.to_string() })?;
    RecoveryKey::parse(&text)
        .map_err(|source| OpenError::RecoveryKey { path: path.to_owned(), source })
}

/// A vault's address, its keys, and which of its clusters is meant.
#[derive(Debug, Clone)]
pub struct VaultPlace {
    /// The vault's address.
    pub address: Address,
    /// The keys.
    pub providers: Providers,
    /// The cluster, if it was named: its id, the first digits of the id, or its name.
    pub cluster: Option<String>,
    /// The upload limit in bytes per second.
    pub upload_limit: Option<u64>,
    /// Where the store's credentials come from.
    pub credentials: Credentials,
    /// 0 for the vault itself, from 1 for its replicas, which can have credentials of their own.
    pub store_number: usize,
    /// Opens its store, and gives the vault its clock and randomness.
    pub env: Env,
}

impl VaultPlace {
    /// The vault of the agent's configuration.
    ///
    /// # Errors
    /// The key files.
    pub fn configured(config: &VaultConfig, env: &Env) -> Result<VaultPlace, OpenError> {
        VaultPlace::with_keys(config, &key_files(config), env)
    }

    /// The vault of the agent's configuration without keys, for a look at its store.
    ///
    /// # Errors
    /// The address is not valid.
    pub fn keyless(config: &VaultConfig, env: &Env) -> Result<VaultPlace, OpenError> {
        let none = KeyFiles { sealing: Sealing::None, ..KeyFiles::default() };
        VaultPlace::with_keys(config, &none, env)
    }

    fn with_keys(
        config: &VaultConfig,
        keys: &KeyFiles,
        env: &Env,
    ) -> Result<VaultPlace, OpenError> {
        Ok(VaultPlace {
            address: config.address()?,
            providers: keys.providers(&env.kms)?,
            cluster: config.cluster_id.clone(),
            upload_limit: config.upload_limit.map(Size::bytes),
            credentials: config.credentials.clone(),
            store_number: 0,
            env: env.clone(),
        })
    }

    /// This vault in each of the configured replicas.
    ///
    /// # Errors
    /// An address is not valid.
    pub fn replicas(&self, config: &VaultConfig) -> Result<Vec<VaultPlace>, StoreError> {
        let place = |(store_number, address)| VaultPlace { address, store_number, ..self.clone() };
        Ok((1..).zip(config.replica_addresses()?).map(place).collect())
    }

    /// Whether it is a directory without a vault. The agent begins no replica there, because it may
    /// be the mount point of a missing disk.
    pub fn is_unused_folder(&self) -> bool {
        matches!(&self.address, Address::Local(path) if !path.join(ROOT_NAME).exists())
    }

    /// What to do about a replica that has no vault.
    pub fn first_copy_advice(&self) -> String {
        format!("mount its disk, or make the first copy: holdfast vault copy --to {}", self.address)
    }

    /// Opens its store. `create`: makes a missing folder.
    ///
    /// # Errors
    /// The address is wrong, or the store cannot be opened.
    pub fn store(&self, create: bool) -> Result<Store, StoreError> {
        let upload_bytes_per_second = self.upload_limit;
        let options = StoreOptions { create, upload_bytes_per_second, ..StoreOptions::default() };
        let (credentials, number) = (self.credentials.clone(), self.store_number);
        let settings = move || credentials.environment().for_replica(number);
        (self.env.stores)(&self.address, Box::new(settings), options)
    }

    /// What a versioned bucket hides of a vault that does not open whole in `store`.
    pub async fn hidden(&self, store: &Store) -> Option<Hidden> {
        hidden::search(store, &|| self.options()).await.ok()?
    }

    /// What a versioned bucket hides of the vault, if a deletion can explain `error`.
    pub async fn hidden_by(&self, store: &Store, error: &VaultError) -> Option<Hidden> {
        if error.may_be_loss() { self.hidden(store).await } else { None }
    }

    /// Opens the vault.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub async fn open(&self, options: VaultOptions) -> Result<Vault, OpenError> {
        let cluster = options.cluster.map(|it| it.to_string()).or(self.cluster.clone());
        let (store, place) = (self.store(false)?, VaultPlace { cluster, ..self.clone() });
        match Vault::open(store.clone(), options).await {
            Ok(vault) => Ok(vault),
            Err(error) => {
                Err(place.hidden_by(&store, &error).await.map_or(error.into(), OpenError::Hidden))
            }
        }
    }

    /// The options for opening the vault.
    pub fn options(&self) -> VaultOptions {
        let (clock, entropy) = (self.env.clock.0.clone(), (self.env.entropy)());
        let mut options =
            VaultOptions { clock, entropy, ..VaultOptions::new(self.providers.clone()) };
        if let Some(text) = &self.cluster {
            match text.parse() {
                Ok(id) => options.cluster = Some(id),
                Err(_) => options.cluster_text = Some(text.clone()),
            }
        }
        options
    }
}

/// The key files of the agent's configuration.
pub fn key_files(config: &VaultConfig) -> KeyFiles {
    KeyFiles {
        encryption_config: config.encryption_config.clone(),
        recovery_key: None,
        recipient: config.recovery_recipient.as_ref().map(|text| text.recipient()),
        sealing: match config.sealing {
            ConfiguredSealing::Sealed => Sealing::Required,
            ConfiguredSealing::None => Sealing::None,
        },
    }
}

/// Opens the agent's vault and compares it with the state file.
///
/// # Errors
/// See [`OpenError`].
pub async fn open(
    config: &Config,
    env: &Env,
    witness: Option<&Witness>,
) -> Result<Vault, OpenError> {
    let place = VaultPlace::configured(&config.vault, env)?;
    let options = VaultOptions {
        agent_policy: config.has_file().then(|| config.agent_policy()),
        inherited: config.inherited,
        ..with_witness(place.options(), witness)?
    };
    let address = place.address.to_string();
    let vault = match (place.open(options).await, witness) {
        (Err(OpenError::Vault(VaultError::Chain(ChainError::Empty { .. }))), Some(witness)) => {
            return Err(OpenError::ClusterGone { address, remembered: witness.cluster.clone() });
        }
        (opened, _) => opened?,
    };
    // The state file's cluster was opened. It must be the one in the configuration.
    if let Some(text) = place.cluster.filter(|text| !vault.is_selected_by(text)) {
        let remembered = vault.access().cluster().to_string();
        return Err(OpenError::OtherCluster { remembered, found: text });
    }
    Ok(vault)
}

/// Begins a fallback chain, since the KMS is away.
///
/// # Errors
/// See [`OpenError`].
pub async fn begin_fallback(
    config: &Config,
    env: &Env,
    witness: Option<&Witness>,
) -> Result<Vault, OpenError> {
    let place = VaultPlace::configured(&config.vault, env)?;
    let options = VaultOptions { witness: None, ..with_witness(place.options(), witness)? };
    Ok(Vault::begin_fallback(place.store(false)?, options).await?)
}

/// The fallback chains of the agent's cluster that were begun at `since_ms` or later; asks no key.
///
/// # Errors
/// See [`OpenError`].
pub(crate) async fn fallbacks_since(
    config: &Config,
    env: &Env,
    witness: Option<&Witness>,
    since_ms: i64,
) -> Result<Vec<ListedFallback>, OpenError> {
    let place = VaultPlace::configured(&config.vault, env)?;
    let options = with_witness(place.options(), witness)?;
    Ok(begun_since(&place.store(false)?, options.cluster, since_ms).await?)
}

/// Opens a cluster as a restore does, without the state file. `store_number` is 0 for the vault,
/// and from 1 for its replicas.
///
/// # Errors
/// See [`OpenError`].
pub(crate) async fn open_cluster(
    config: &Config,
    env: &Env,
    which: (usize, ClusterId),
) -> Result<Vault, OpenError> {
    let place = cluster_place(config, env, which)?;
    place.open(place.options()).await
}

/// The place that [`open_cluster`] opens.
pub(crate) fn cluster_place(
    config: &Config,
    env: &Env,
    (store_number, cluster): (usize, ClusterId),
) -> Result<VaultPlace, OpenError> {
    let mut place = VaultPlace::configured(&config.vault, env)?;
    if let Some(index) = store_number.checked_sub(1) {
        place = place.replicas(&config.vault)?.swap_remove(index);
    }
    Ok(VaultPlace { cluster: Some(cluster.to_string()), ..place })
}

/// Adds the witness and the cluster of the state file.
fn with_witness(
    mut options: VaultOptions,
    witness: Option<&Witness>,
) -> Result<VaultOptions, OpenError> {
    options.witness = witness.cloned();
    let remembered = options.witness.as_ref().map(|witness| witness.cluster.clone());
    if let (None, Some(known)) = (options.cluster, &remembered) {
        // The cluster that this agent backed up before, even if the vault holds further ones by
        // now.
        options.cluster = known.parse().ok();
    }
    if let (Some(chosen), Some(known)) = (options.cluster, remembered) {
        let found = chosen.to_string();
        if found != known {
            return Err(OpenError::OtherCluster { remembered: known, found });
        }
    }
    Ok(options)
}

/// Removes the mark of a replica that has become the vault.
pub(crate) async fn promote_replica(vault: &Vault) {
    let (store, marker) = (vault.store(), vault.access().names().replica());
    if store.exists(&marker).await.unwrap_or(false) {
        match store.delete(&marker).await {
            Ok(()) => tracing::warn!("This store was a replica, and is the vault from now on."),
            Err(error) => tracing::warn!(%error, "Cannot remove the mark of a replica."),
        }
    }
}
