//! The sections of agent.yaml and their defaults.

use super::credentials::Credentials;
use super::{Crontab, ObjectLockConfig, RecoveryRecipient, Size};
use holdfast_policies::zone::Zone;
use holdfast_vault::StoreError;
use holdfast_vault::store::{Address, locate};
use serde::Deserialize;
use std::ffi::OsStr;
use std::path::PathBuf;
use std::time::Duration;

/// The section `etcd:`.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct EtcdConfig {
    /// Client URLs, as a list or separated by commas. Between equally suitable members, the first
    /// one is asked.
    #[serde(deserialize_with = "super::values::endpoints")]
    pub endpoints: Vec<String>,
    /// The certificate authority of the servers, PEM. https needs it.
    pub ca_file: Option<PathBuf>,
    /// The client certificate, PEM.
    pub cert_file: Option<PathBuf>,
    /// Its private key, PEM.
    pub key_file: Option<PathBuf>,
    /// The name that the servers' certificates must have, if it is not the endpoint's host.
    pub server_name: Option<String>,
    /// A user with the role root, if authentication is enabled.
    pub user: Option<String>,
    /// A file with the password. A newline at its end is ignored.
    pub password_file: Option<PathBuf>,
    /// A user and a password from the command line.
    #[serde(skip)]
    pub login: Option<holdfast_api::client::Credentials>,
    /// Whether any certificate of a server is accepted.
    #[serde(default, deserialize_with = "super::values::switch")]
    pub insecure_skip_tls_verify: bool,
    /// The time limit for connecting.
    #[serde(default = "defaults::dial", with = "holdfast_policies::duration")]
    pub dial_timeout: Duration,
    /// The time limit for an ordinary call.
    #[serde(default = "defaults::request", with = "holdfast_policies::duration")]
    pub request_timeout: Duration,
    /// The time limit for the whole snapshot stream.
    #[serde(default = "defaults::snapshot", with = "holdfast_policies::duration")]
    pub snapshot_timeout: Duration,
    /// The longest time without a new byte of the stream.
    #[serde(default = "defaults::stall", with = "holdfast_policies::duration")]
    pub stall_timeout: Duration,
    /// How often a backup reads the whole database, instead of only the changes in the revision
    /// log. 0s: always.
    #[serde(default = "defaults::whole_reading", with = "holdfast_policies::duration")]
    pub whole_reading: Duration,
    /// The time limit for HashKV, which reads the member's whole database.
    #[serde(default = "defaults::hash", with = "holdfast_policies::duration")]
    pub hash_timeout: Duration,
    /// Keys of the v2 API, which no backup contains, are no reason for a warning.
    #[serde(default, deserialize_with = "super::values::switch")]
    pub ignore_v2_keys: bool,
    /// Replaces the network in simulations; `None`: this machine's sockets.
    #[serde(skip)]
    pub network: Option<std::sync::Arc<dyn holdfast_api::client::Network>>,
}

/// The section `vault:`.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct VaultConfig {
    /// `file:///srv/vault`, `s3://`, `az://` or `gs://bucket/prefix`, or a path.
    pub url: String,
    /// Further stores, which get a copy of everything.
    #[serde(default, deserialize_with = "super::values::texts")]
    pub replicas: Vec<String>,
    /// The configuration file's directory, for relative paths.
    #[serde(skip)]
    pub folder: PathBuf,
    /// Where the stores' credentials come from.
    #[serde(skip)]
    pub credentials: Credentials,
    /// Extends S3's object locks; left out: the agent sets none.
    pub object_lock: Option<ObjectLockConfig>,
    /// The cluster in the vault, by name or id. It is needed only if the vault holds several.
    pub cluster_id: Option<String>,
    /// A Kubernetes EncryptionConfiguration. The first provider wraps new data keys; all providers
    /// can unwrap them.
    pub encryption_config: Option<PathBuf>,
    /// The public half of the recovery key, `HFPUB-…`, as `holdfast vault recovery-key` prints it.
    /// While the KMS is away, data keys are wrapped for it alone.
    pub recovery_recipient: Option<RecoveryRecipient>,
    /// `none`: this vault was created without encryption.
    #[serde(default)]
    pub sealing: Sealing,
    /// Records with these key prefixes, and values that Kubernetes has encrypted, are neither
    /// compressed nor stored together with others.
    #[serde(default = "defaults::sensitive", deserialize_with = "super::values::texts")]
    pub sensitive_prefixes: Vec<String>,
    /// The upload limit per second; left out: none.
    pub upload_limit: Option<Size>,
    /// zstd level, 1 to 19.
    #[serde(default = "defaults::level")]
    pub compression_level: i32,
}

impl VaultConfig {
    /// The vault's address.
    ///
    /// # Errors
    /// The address is not valid; the error shows a valid form.
    pub fn address(&self) -> Result<Address, StoreError> {
        locate::from_config(OsStr::new(&self.url), &self.folder)
    }

    /// The sensitive prefixes as bytes.
    pub fn sensitive_prefixes(&self) -> Vec<Vec<u8>> {
        self.sensitive_prefixes.iter().map(|prefix| prefix.clone().into_bytes()).collect()
    }

    /// The sensitive prefixes and the level of a configuration, or their defaults.
    pub(crate) fn compression(config: Option<&VaultConfig>) -> (Vec<Vec<u8>>, i32) {
        let usual = || defaults::sensitive().into_iter().map(String::into_bytes).collect();
        config.map_or_else(
            || (usual(), defaults::level()),
            |own| (own.sensitive_prefixes(), own.compression_level),
        )
    }

    /// The addresses of the replicas.
    ///
    /// # Errors
    /// One is not valid.
    pub fn replica_addresses(&self) -> Result<Vec<Address>, StoreError> {
        self.replicas.iter().map(|url| locate::from_config(OsStr::new(url), &self.folder)).collect()
    }

    /// 0 for the vault's own address, from 1 for those of its replicas.
    pub fn store_number(&self, address: &Address) -> Option<usize> {
        let mut all = std::iter::once(self.address().ok()?).chain(self.replica_addresses().ok()?);
        all.position(|one| one == *address)
    }
}

/// Whether a vault is encrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Sealing {
    /// Encrypted.
    #[default]
    Sealed,
    /// Not encrypted: created with the provider `identity` and `sealing: none`.
    None,
}

/// The section `schedule:`.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ScheduleConfig {
    /// Crontab line.
    pub rounds: Crontab,
    /// The IANA name of the time zone, for backups and drills.
    pub time_zone: Zone,
    /// Each scheduled time is shifted by a fixed part of this, so that clusters do not upload at
    /// the same time.
    #[serde(with = "holdfast_policies::duration")]
    pub jitter: Duration,
    /// The pause after the first failed backup. It doubles with each failure.
    #[serde(with = "holdfast_policies::duration")]
    pub retry_after: Duration,
    /// The longest pause after a failed backup.
    #[serde(with = "holdfast_policies::duration")]
    pub longest_retry: Duration,
}

/// The section `prune:`.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct PruneConfig {
    /// False: this agent deletes nothing; run `holdfast vault prune` instead.
    #[serde(deserialize_with = "super::values::switch")]
    pub enabled: bool,
    /// The time between marking an object for deletion and deleting it: at least twice the longest
    /// restore.
    #[serde(with = "holdfast_policies::duration")]
    pub grace: Duration,
}

/// The section `drill:`.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct DrillConfig {
    /// Crontab line.
    pub schedule: Crontab,
    /// The etcd server to start. A name without a slash is looked up in PATH. Left out: the bundled
    /// server.
    pub server_binary: Option<PathBuf>,
    /// The kube-apiserver to start on the restored member. A name without a slash is looked up in
    /// PATH. Left out: none.
    pub api_server_binary: Option<PathBuf>,
    /// The API server's EncryptionConfiguration, which must open every value. Left out: the keys in
    /// the nodes' stored files.
    pub encryption_config: Option<PathBuf>,
    /// Where the sandbox is created, with mode 0700. It needs as much space as the database. Left
    /// out: `drills` in the state directory.
    pub directory: PathBuf,
    /// A drill that takes longer has failed.
    #[serde(with = "holdfast_policies::duration")]
    pub timeout: Duration,
}

/// The section `spool:`.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct SpoolConfig {
    /// A directory on any disk with room for the database. The data is encrypted under a key in
    /// memory. Left out: the state directory.
    pub directory: Option<PathBuf>,
    /// The largest snapshot that is accepted.
    pub size_limit: Size,
}

/// The section `log:`.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct LogConfig {
    /// `json` or `text`.
    pub format: LogFormat,
    /// `error`, `warn`, `info`, `debug`, `trace`, or a filter such as `holdfast_vault=debug,info`.
    pub level: String,
}

/// The format of the log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum LogFormat {
    /// For people.
    #[default]
    Text,
    /// For collectors.
    Json,
}

impl Default for ScheduleConfig {
    fn default() -> Self {
        ScheduleConfig {
            rounds: "@hourly".to_owned().try_into().expect("@hourly is a crontab line"),
            time_zone: Zone::utc(),
            jitter: Duration::from_secs(600),
            retry_after: Duration::from_secs(30),
            longest_retry: Duration::from_secs(900),
        }
    }
}

impl Default for PruneConfig {
    fn default() -> Self {
        PruneConfig { enabled: true, grace: Duration::from_secs(72 * 3600) }
    }
}

impl Default for DrillConfig {
    fn default() -> Self {
        DrillConfig {
            schedule: "30 4 * * *".to_owned().try_into().expect("it is a crontab line"),
            server_binary: None,
            api_server_binary: None,
            encryption_config: None,
            directory: PathBuf::new(),
            timeout: Duration::from_secs(3600),
        }
    }
}

impl Default for SpoolConfig {
    fn default() -> Self {
        SpoolConfig { directory: None, size_limit: Size::from_bytes(16 << 30) }
    }
}

impl Default for LogConfig {
    fn default() -> Self {
        LogConfig { format: LogFormat::Text, level: "info".to_owned() }
    }
}

pub(super) mod defaults {
    use super::{Duration, PathBuf};

    pub(in crate::config) fn state() -> PathBuf {
        "/var/lib/holdfast".into()
    }
    pub(in crate::config) fn grace() -> Duration {
        Duration::from_secs(30)
    }
    pub(in crate::config) fn dial() -> Duration {
        Duration::from_secs(5)
    }
    pub(in crate::config) fn request() -> Duration {
        Duration::from_secs(10)
    }
    pub(in crate::config) fn snapshot() -> Duration {
        Duration::from_secs(3600)
    }
    pub(in crate::config) fn stall() -> Duration {
        Duration::from_secs(60)
    }
    pub(in crate::config) fn whole_reading() -> Duration {
        Duration::from_secs(24 * 3600)
    }
    pub(in crate::config) fn hash() -> Duration {
        Duration::from_secs(600)
    }
    pub(in crate::config) fn sensitive() -> Vec<String> {
        vec!["/registry/secrets/".to_owned()]
    }
    pub(in crate::config) fn level() -> i32 {
        3
    }
}
