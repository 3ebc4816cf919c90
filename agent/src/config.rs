//! The agent's configuration file, agent.yaml.
//!
//! - Unknown fields, wrong values and contradictions are errors that name the file, the line, the
//!   field and a valid value.
//! - Relative paths are resolved against the file's directory. A program's name without a slash is
//!   looked up in PATH.
//! - The file holds no secrets: passwords and keys are read from files of their own.
//! - `fields.rs` lists every field, for the messages and for the manual.

mod care;
mod check;
mod control_plane;
pub mod credentials;
pub mod detect;
pub mod draft;
mod explain;
mod fields;
mod hooks;
pub mod machine;
mod object_lock;
mod policy;
mod reference;
mod revision_log;
mod run;
pub mod sandbox;
pub(crate) mod secret_file;
mod sections;
mod size;
mod timings;
mod units;
mod values;

pub use care::{CareConfig, RUN_DATA_DIR};
pub use control_plane::ControlPlaneConfig;
pub use hooks::{Command, Format, HooksConfig, Receiver};
pub use object_lock::ObjectLockConfig;
pub use reference::reference;
pub use revision_log::RevisionLogConfig;
pub use run::{
    RUN_ENDPOINT, RUN_RECORD_FILE, RUN_TAKE_OVER_FILE, Recovery, RestoreFrom, RunConfig,
};
pub(crate) use run::{UNCHECKED, is_start_unchecked};
pub use sections::{
    DrillConfig, EtcdConfig, LogConfig, LogFormat, PruneConfig, ScheduleConfig, Sealing,
    SpoolConfig, VaultConfig,
};
pub use size::Size;
pub use timings::Timings;
pub use units::Ambiguous;
pub use values::{Crontab, RecoveryRecipient};

use holdfast_policies::document::{Document, LONGEST_BYTES, read_document};
use holdfast_policies::retention::RetentionPolicy;
use holdfast_policies::schedule::Schedule;
use holdfast_policies::zone::Zone;
use holdfast_vault::Vault;
use holdfast_vault::access::Inherited;
use holdfast_vault::log::LONGEST_UNPACKED_WINDOW;
use holdfast_vault::prune::AgentPolicy;
use sections::defaults;
use serde::Deserialize;
use std::fs::File;
use std::io::{self, Read};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Why a configuration was refused.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("{}: {}", path.display(), unreadable(error))]
    Read {
        /// The file.
        path: PathBuf,
        /// The system's error. It is not a `source`, because its message would be printed twice.
        error: io::Error,
    },
    /// The text is wrong at a known place.
    #[error("{}{}: {reason}", path.display(), place(*line, *column))]
    Syntax {
        /// The file.
        path: PathBuf,
        /// From 1; 0 if unknown.
        line: usize,
        /// From 1; 0 if unknown.
        column: usize,
        /// What is wrong.
        reason: String,
    },
    /// Fields contradict each other.
    #[error("{}: {field}: {reason}", path.display())]
    Contradiction {
        /// The file.
        path: PathBuf,
        /// The field.
        field: &'static str,
        /// What is wrong.
        reason: String,
    },
}

impl ConfigError {
    /// Whether there is no such file.
    pub fn is_missing(&self) -> bool {
        matches!(self, ConfigError::Read { error, .. } if error.kind() == io::ErrorKind::NotFound)
    }

    /// Whether this user may not read it.
    pub fn is_forbidden(&self) -> bool {
        let ConfigError::Read { error, .. } = self else { return false };
        error.kind() == io::ErrorKind::PermissionDenied
    }
}

fn unreadable(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::NotFound => {
            "there is no such file; `holdfast config init` writes a new one".to_owned()
        }
        io::ErrorKind::PermissionDenied => {
            "permission denied; use sudo, or join the file's group".to_owned()
        }
        _ => format!("cannot be read: {error}"),
    }
}

/// The whole file. Durations are written like `90s`, `15m`, `36h`; sizes like `512MiB`, `16GiB`.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Config {
    /// The cluster to protect.
    pub etcd: EtcdConfig,
    /// Where snapshots are stored, and how they are encrypted.
    pub vault: VaultConfig,
    /// When to run.
    #[serde(default, deserialize_with = "values::or_default")]
    pub schedule: ScheduleConfig,
    /// Keeps every revision between snapshots; `None`: only snapshots.
    #[serde(default = "values::switched_on", deserialize_with = "values::unless_off")]
    pub revision_log: Option<RevisionLogConfig>,
    /// Stores this node's certificate authorities, manifests and keys; left out: only etcd's data.
    #[serde(default, deserialize_with = "control_plane::present")]
    pub control_plane: Option<ControlPlaneConfig>,
    /// What to keep; left out: what the other nodes keep, or else what the vault records.
    pub retention: Option<RetentionPolicy>,
    /// How to delete.
    #[serde(default, deserialize_with = "values::or_default")]
    pub prune: PruneConfig,
    /// Drills, which prove snapshots by restoring them; `None`: none.
    #[serde(default = "values::switched_on", deserialize_with = "values::unless_off")]
    pub drill: Option<DrillConfig>,
    /// Notifications of failures and recoveries; left out: none.
    pub hooks: Option<HooksConfig>,
    /// When the agent reclaims space in etcd.
    #[serde(default, deserialize_with = "values::or_default")]
    pub care: CareConfig,
    /// How `holdfast run` begins and recovers the cluster.
    #[serde(default, deserialize_with = "values::or_default")]
    pub run: RunConfig,
    /// Where a snapshot is buffered while a backup reads it.
    #[serde(default, deserialize_with = "values::or_default")]
    pub spool: SpoolConfig,
    /// Where the agent keeps its state, with the newest commit that it has seen. It must not be on
    /// the store.
    #[serde(default = "defaults::state")]
    pub state_directory: PathBuf,
    /// The address for /metrics and /healthz; left out: none.
    #[serde(default, deserialize_with = "values::listen")]
    pub listen: Option<SocketAddr>,
    /// The log on standard error.
    #[serde(default, deserialize_with = "values::or_default")]
    pub log: LogConfig,
    /// How long a backup may continue after SIGTERM; keep it below systemd's TimeoutStopSec.
    #[serde(default = "defaults::grace", with = "holdfast_policies::duration")]
    pub shutdown_grace: Duration,
    /// The waiting times that the file does not set.
    #[serde(skip, default = "Timings::from_environment")]
    pub timings: Timings,
    /// This machine's host name.
    #[serde(skip, default = "machine::host")]
    pub host: String,
    /// This machine's name, on which the schedule's jitter depends.
    #[serde(skip, default = "machine::name")]
    pub machine: String,
    /// The file itself.
    #[serde(skip)]
    pub path: PathBuf,
    /// The parts of the retention policy that the file leaves to the vault.
    #[serde(skip)]
    pub inherited: Inherited,
    /// Whether the file leaves the log's window to the vault.
    #[serde(skip)]
    pub inherits_window: bool,
    /// Whether the file leaves out `revisionLog`.
    #[serde(skip)]
    pub has_log_by_default: bool,
    /// Whether the file has `revisionLog: null`, which release 0.2.0 reads as switched on.
    #[serde(skip)]
    pub has_null_log: bool,
    /// The durations whose `m` may be meant as minutes or as months.
    #[serde(skip)]
    pub ambiguous: Vec<Ambiguous>,
}

impl Config {
    /// Reads a file.
    ///
    /// # Errors
    /// See [`ConfigError`].
    pub fn load(path: &Path) -> Result<Config, ConfigError> {
        let read = |error| ConfigError::Read { path: path.to_owned(), error };
        let mut bytes = Vec::new();
        let file = File::open(path).map_err(read)?;
        file.take(LONGEST_BYTES + 1).read_to_end(&mut bytes).map_err(read)?;
        let mut config = Config::parse(&bytes, path)?;
        if let Ok(url) = std::env::var(RUN_ENDPOINT) {
            config.etcd.endpoints = vec![url];
        }
        if let Some(data_dir) = std::env::var_os(RUN_DATA_DIR) {
            config.care.data_dir.get_or_insert(data_dir.into());
            config.care.on_no_space.get_or_insert(true);
        }
        Ok(config)
    }

    /// Reads the content of the file `path`.
    ///
    /// # Errors
    /// See [`ConfigError`].
    pub fn parse(content: impl AsRef<[u8]>, path: &Path) -> Result<Config, ConfigError> {
        let document = read_document(content.as_ref()).and_then(Document::alone);
        let document = document.map_err(|error| ConfigError::Syntax {
            path: path.to_owned(),
            line: error.line().unwrap_or_default(),
            column: error.column().unwrap_or_default(),
            reason: error.to_string(),
        })?;
        let mut config = Config::deserialize(document.deserializer())
            .map_err(|error| wrong_field(&document, path, &error))?;
        let lacks = |section, name| document.root.field(section).field(name).scalar().is_none();
        config.inherits_window = lacks("revisionLog", "window");
        config.lengthen_ambiguous(&document.root);
        // A section's name alone, as with its fields commented out, switches nothing off.
        config.has_log_by_default = !document.root.has("revisionLog");
        config.has_null_log = document.spells_null("revisionLog");
        config.revision_log.take_if(|_| config.has_null_log);
        config.drill.take_if(|_| document.spells_null("drill"));
        config.check().map_err(|(field, reason)| {
            let path = path.to_owned();
            ConfigError::Contradiction { path, field, reason }
        })?;
        if config.retention.is_none() {
            let (zone, grace) = (lacks("schedule", "timeZone"), lacks("prune", "grace"));
            config.inherited = Inherited { retention: true, zone, grace };
        }
        path.clone_into(&mut config.path);
        config.resolve(path.parent().unwrap_or_else(|| Path::new("")));
        Ok(config)
    }

    /// Whether the configuration comes from a file. One made of flags is for a single backup, and
    /// leaves the retention policy and the schedule in the vault to the cluster's agent.
    pub fn has_file(&self) -> bool {
        !self.path.as_os_str().is_empty()
    }

    /// The spool's directory.
    pub fn spool_directory(&self) -> &Path {
        self.spool.directory.as_deref().unwrap_or(&self.state_directory)
    }

    /// A message if `vault` cannot keep the revision log for the configured window.
    pub(crate) fn window_problem(&self, vault: &Vault) -> Option<&'static str> {
        (!vault.head().packs_log && self.revision_log?.window > LONGEST_UNPACKED_WINDOW).then_some(
            "revisionLog.window is above 35d, but the vault does not pack its log and keeps only \
             35 days; run `holdfast vault pack`, or shorten the window",
        )
    }

    /// The retention policy for a vault that records none.
    pub fn agent_policy(&self) -> AgentPolicy {
        AgentPolicy {
            retention: self.retention.clone().unwrap_or_default(),
            zone: self.schedule.time_zone.clone(),
            grace: self.prune.grace,
            interval: self.interval(),
        }
    }

    /// The shortest time between two backups.
    fn interval(&self) -> Option<Duration> {
        let schedule = self.schedule.rounds.schedule(&Zone::utc());
        let first = schedule.next_after(jiff::Timestamp::UNIX_EPOCH);
        let ticks: Vec<_> =
            std::iter::successors(first, |tick| schedule.next_after(*tick)).take(64).collect();
        ticks.windows(2).map(|pair| pair[1].duration_since(pair[0]).unsigned_abs()).min()
    }

    /// How far back the revision log is kept, if there is one and the vault records no window.
    pub fn log_window_ms(&self) -> Option<i64> {
        self.revision_log.map(|log| holdfast_policies::duration::millis(log.window))
    }

    /// The schedule of backups on this machine. The jitter depends on the vault's address, the
    /// cluster's endpoints and the machine's name, so that agents which all ask 127.0.0.1 start at
    /// different times, too.
    pub fn backup_schedule(&self) -> Schedule {
        let seed =
            format!("{}\n{}\n{}", self.vault.url, self.etcd.endpoints.join("\n"), self.machine);
        let schedule = self.schedule.rounds.schedule(&self.schedule.time_zone);
        schedule
            .with_jitter(seed.as_bytes(), self.schedule.jitter)
            .expect("the jitter was checked when the file was read")
    }
}

/// `:line:column`, as far as they are known.
fn place(line: usize, column: usize) -> String {
    match (line, column) {
        (0, _) => String::new(),
        (_, 0) => format!(":{line}"),
        _ => format!(":{line}:{column}"),
    }
}

/// Explains why `error` refused a document.
fn wrong_field(document: &Document, path: &Path, error: &serde_yaml::Error) -> ConfigError {
    let (line, column, reason) = explain::explain(document).unwrap_or_else(|| {
        let words = explain::without_place(&error.to_string());
        let line = error.location().map_or(0, |place| place.line());
        (explain::line_of_section(document.text(), &words).unwrap_or(line), 0, words)
    });
    ConfigError::Syntax { path: path.to_owned(), line, column, reason }
}

#[cfg(test)]
mod tests;
