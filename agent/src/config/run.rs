//! The section `run:`.

use serde::Deserialize;
use std::path::PathBuf;
use std::time::Duration;

/// How `holdfast run` begins and recovers the cluster.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct RunConfig {
    /// The name that volumes and the vault record.
    pub installation: Option<String>,
    /// Whether a lost quorum is recovered without a person.
    pub recovery: Recovery,
    /// A backup older than this is not restored automatically.
    #[serde(with = "holdfast_policies::duration::option")]
    pub max_age: Option<Duration>,
    /// The password with which authentication is switched on.
    pub root_password_file: Option<PathBuf>,
    /// Upstream's etcd, instead of the bundled server.
    pub server_binary: Option<PathBuf>,
    /// The data of a new installation.
    pub restore_from: Option<RestoreFrom>,
}

/// Whether a lost quorum is recovered without a person.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Recovery {
    /// The members recover by themselves.
    #[default]
    Automatic,
    /// The members wait for `holdfast member recover`.
    Ask,
}

/// A snapshot file, or another vault.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct RestoreFrom {
    /// The file.
    pub file: Option<PathBuf>,
    /// The vault's address.
    pub url: Option<String>,
    /// The key file of the source vault, if it differs from `vault.encryptionConfig`.
    pub encryption_config: Option<PathBuf>,
    /// The cluster, if the source vault holds several.
    pub cluster_id: Option<String>,
}

/// `holdfast run` replaces its agent's endpoints by the one in this variable, if it has to.
pub const RUN_ENDPOINT: &str = "HOLDFAST_RUN_ENDPOINT";
/// In the data directory of `holdfast run`: what the member remembers, in JSON.
pub const RUN_RECORD_FILE: &str = "holdfast-run.json";

/// In the state directory: tells the member that a person has confirmed its start.
pub const RUN_TAKE_OVER_FILE: &str = "take-over";

/// Why the agent of `holdfast run` stores nothing.
pub(crate) const UNCHECKED: &str = "the member has yet to compare its start with the vault. If \
     `holdfast vault check` finds damage, mend it, or run `holdfast backup --take-over`";

/// What the agent reads of the member's record.
#[derive(Deserialize)]
struct MemberRecord {
    unchecked: Option<serde::de::IgnoredAny>,
}

/// Whether this agent's member has yet to check that it has not started on old data. If the
/// member's record cannot be read, the check counts as not done.
pub(crate) fn is_start_unchecked() -> bool {
    let Some(folder) = std::env::var_os(super::RUN_DATA_DIR).map(PathBuf::from) else {
        return false;
    };
    let bytes = std::fs::read(folder.join(RUN_RECORD_FILE)).unwrap_or_default();
    !matches!(serde_json::from_slice(&bytes), Ok(MemberRecord { unchecked: None }))
}

impl RunConfig {
    pub(super) fn check(&self) -> Result<(), (&'static str, String)> {
        if self.installation.as_ref().is_some_and(|name| !(1..=255).contains(&name.len())) {
            return Err(("run.installation", "1 to 255 bytes".to_owned()));
        }
        if self.restore_from.as_ref().is_some_and(|from| from.file.is_some() == from.url.is_some())
        {
            return Err(("run.restoreFrom", "give either file or url".to_owned()));
        }
        Ok(())
    }
}
