//! The agent's state on its own disk: the newest head it has seen (the witness), and the results of
//! the last jobs.
//!
//! - The file is replaced as a whole and is on disk before `save` returns.
//! - A file that cannot be read is an error and never counts as an empty state, because the witness
//!   is what detects a store that was rolled back.
//! - One agent at a time uses a state directory ([`Lock`]).
//! - Files get the directory's owner, so that a backup run by root does not lock out the service's
//!   user.

use super::problems::{Kind, Problems};
use crate::etcd::failures::FailedMember;
use crate::vaults::damage::{self, DamagedObject};
use holdfast_bolt::LockedFile;
use holdfast_policies::health::{Check, Observation, Stamp, Subject};
use holdfast_vault::chain::Witness;
use holdfast_vault::copy::CopyMark;
use holdfast_vault::format::hex;
use holdfast_vault::ownership::{adopt_owner, create_private_folders, replace_file};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// The state file's name.
pub const STATE_FILE: &str = "agent.json";
const LOCK_FILE: &str = "agent.lock";

/// Why the state directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    /// Another agent uses the directory.
    #[error("{}: in use by another agent (process {holder}); stop it, or give each agent its own \
        stateDirectory", directory.display())]
    Locked {
        /// The state directory.
        directory: PathBuf,
        /// The other agent's process id, as it stands in the lock file.
        holder: String,
    },
    /// The agent has stopped, and another one may use the directory by now.
    #[error("the agent has stopped and released its state directory")]
    Released,
    /// The file belongs to another user.
    #[error("{}: this file belongs to another user, who ran an agent here; give it to the \
        directory's owner: chown --reference={} {}", path.display(), directory.display(),
        path.display())]
    Foreign {
        /// The file.
        path: PathBuf,
        /// Its directory.
        directory: PathBuf,
    },
    /// An operation on a file failed.
    #[error("{}: {source}; check that stateDirectory exists and is writable", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// The file does not hold an agent's state.
    #[error("{}: not an agent's state ({reason}); restore the file, or remove it and lose the \
        protection against a store that was rolled back", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// serde's message.
        reason: String,
    },
}

/// The last copy of the vault to a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LastCopy {
    /// How far the copy has come.
    pub mark: CopyMark,
    /// When all of the revision log was last compared, milliseconds since 1970.
    pub last_whole_ms: i64,
}

/// The agent's state.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct AgentState {
    /// The newest head that was seen. A store that is behind it was rolled back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub witness: Option<Witness>,
    /// The name of the witness's cluster, if it has one.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cluster_name: String,
    /// When the last completed backup began, milliseconds since 1970; 0: never.
    #[serde(rename = "lastRoundMs")]
    pub last_backup_ms: i64,
    /// When the last attempt ended, milliseconds since 1970.
    pub last_attempt_ms: i64,
    /// When the last completed backup began that read the member's whole database; 0: never.
    pub last_whole_ms: i64,
    /// Attempts that failed since the last completed backup.
    pub failures: u32,
    /// Why the last attempt failed; empty after a success.
    pub last_error: String,
    /// When the last drill began, milliseconds since 1970.
    pub last_drill_ms: i64,
    /// When the last search for orphans ran, milliseconds since 1970.
    pub last_orphans_ms: i64,
    /// When all of the vault's revision log was last listed, milliseconds since 1970.
    #[serde(skip_serializing_if = "is_zero")]
    pub last_log_check_ms: i64,
    /// The last copy to each replica, by its address.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub replicas: BTreeMap<String, LastCopy>,
    /// The longest recovery that a drill measured. A prune's grace period is at least twice as
    /// long.
    pub longest_restore_ms: i64,
    /// The newest snapshot known to this agent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<SnapshotMark>,
    /// Missing or damaged objects, until the chain no longer refers to them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub damaged: Vec<DamagedObject>,
    /// Members whose last snapshot stream failed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub failed_members: Vec<FailedMember>,
    /// The problems.
    #[serde(flatten)]
    pub problems: Problems,
    /// The beginning and the end of each hole in the window that the hooks were told of.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub holes: Vec<(i64, i64)>,
    /// The timeline in which this agent last saw its cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub followed: Option<ClusterMark>,
    /// The agent's cluster and the vault's timeline, if another writer has caused a refusal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused: Option<ClusterMark>,
    /// The agent's cluster, if it was refused because it may have lost the vault's data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unrelated: Option<ClusterMark>,
    /// A number that tells this agent's problems from those of other agents; 0: none yet.
    #[serde(skip_serializing_if = "is_zero")]
    pub agent_id: u64,
    /// Whether a daemon has started here that records the revision log by default.
    #[serde(skip_serializing_if = "is_zero")]
    pub has_logged_by_default: bool,
    /// Counts the passed drills, to choose what each proves beside the newest state.
    pub drill_turn: u32,
    /// The last drill, if it failed. It stays over restarts, because the next drill may be a week
    /// away.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drill_failure: Option<DrillFailure>,
    /// The first commit whose snapshot was not read back yet; `None`: all were.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unverified_from: Option<u64>,
    /// Since when the agent has waited for its first completed backup, milliseconds since 1970; 0:
    /// there was one, or no agent has started yet.
    #[serde(skip_serializing_if = "is_zero")]
    pub waiting_since_ms: i64,
    /// The last known values of the metrics.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub metrics: BTreeMap<String, i64>,
    /// When each current problem began, milliseconds since 1970.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub problems_since: BTreeMap<String, i64>,
    /// When the last attempt began, milliseconds since 1970; 0: not known.
    pub last_started_ms: i64,
    /// For each hook, the kinds of the current problems that it was notified of.
    #[serde(rename = "told", skip_serializing_if = "BTreeMap::is_empty")]
    pub notified: BTreeMap<String, Vec<String>>,
    /// For each webhook, a hash of its URL.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub hook_urls: BTreeMap<String, String>,
    /// This agent's last results of the checks that other agents make too, the newest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub observed: Vec<Observation>,
    /// The findings of others that still stood when this agent last read the vault.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub learned: Vec<Observation>,
}

fn is_zero<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The results of earlier jobs, which survive a restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RunHistory {
    /// When the last completed backup began.
    pub last_backup: Option<Timestamp>,
    /// When the last attempt ended.
    pub last_attempt: Option<Timestamp>,
    /// Attempts that failed since the last completed backup.
    pub failures: u32,
    /// When the last drill began that was not stopped.
    pub last_drill: Option<Timestamp>,
    /// Drills that failed since the last one that passed.
    pub failed_drills: u32,
}

/// A cluster, and a timeline of the vault.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClusterMark {
    /// The timeline's id in hex.
    #[serde(rename = "lineage")]
    pub timeline: String,
    /// etcd's cluster id in hex.
    pub cluster_id: String,
    /// The cluster's raft term; 0 once the agent has failed to reach etcd or the store.
    pub raft_term: u64,
    /// The last epoch of the timeline's log that this agent wrote; 0: none.
    pub epoch: u64,
    /// Whether the cluster was refused despite having the timeline's history, as a disk's copy has.
    #[serde(skip_serializing_if = "is_zero")]
    pub is_twin: bool,
}

impl ClusterMark {
    /// A mark without an epoch.
    pub fn new(timeline: &[u8], cluster_id: u64, raft_term: u64) -> ClusterMark {
        let (timeline, cluster_id) = (hex(timeline), format!("{cluster_id:x}"));
        ClusterMark { timeline, cluster_id, raft_term, epoch: 0, is_twin: false }
    }

    pub(crate) fn is_cluster_of(&self, other: Option<&ClusterMark>) -> bool {
        other.is_some_and(|other| other.cluster_id == self.cluster_id)
    }
}

/// What a drill restores.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum DrillTarget {
    /// The newest state of the vault.
    #[default]
    Newest,
    /// A revision.
    Revision(i64),
    /// A snapshot.
    Snapshot(u64),
    /// The newest state of the replica with this address.
    Replica(String),
}

/// A failed drill.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DrillFailure {
    /// What it restored.
    #[serde(default)]
    pub target: DrillTarget,
    /// The snapshot; 0: the drill could not be done.
    #[serde(default)]
    pub snapshot: u64,
    /// The level that failed, `L0` to `L7`; empty: the drill could not be done.
    #[serde(default)]
    pub level: String,
    /// The reason.
    pub reason: String,
    /// When the drill ended, milliseconds since 1970.
    #[serde(default)]
    pub at_ms: i64,
    /// The commit of its report; 0: it has none.
    #[serde(default)]
    pub commit: u64,
    /// The check that failed, if the level does not tell.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub check: Option<Check>,
}

impl DrillFailure {
    /// This failure as an observation by `agent`.
    pub(crate) fn observation(&self, agent: u64) -> Observation {
        let check = match self.target {
            DrillTarget::Newest if self.level == "L7" => self.check.unwrap_or(Check::Decryption),
            DrillTarget::Newest => self.check.unwrap_or(Check::Drill),
            _ => Check::ScheduledDrill,
        };
        let subject =
            if check == Check::ScheduledDrill { Subject::Agent(agent) } else { Subject::Cluster };
        let (at, text) = (
            Stamp { commit: self.commit, time_ms: self.at_ms },
            format!("the last drill failed: {self}"),
        );
        Observation { at, agent, ..Observation::failed(check, subject, text) }
    }
}

impl std::fmt::Display for DrillFailure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.target {
            DrillTarget::Newest | DrillTarget::Snapshot(_) => {}
            DrillTarget::Revision(revision) => write!(f, "for revision {revision}, ")?,
            DrillTarget::Replica(address) => write!(f, "in the replica {address}, ")?,
        }
        match self.level.as_str() {
            "" => write!(f, "it could not be done: {}", self.reason),
            level => {
                let legend = level
                    .trim_start_matches('L')
                    .parse()
                    .map(holdfast_policies::level::legend)
                    .unwrap_or_default();
                write!(f, "snapshot {} at {level}: {} {legend}", self.snapshot, self.reason)
            }
        }
    }
}

/// The number of observations that are kept; the oldest are dropped first.
const MAX_OBSERVED: usize = 256;

/// A snapshot in the vault.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SnapshotMark {
    /// Its number.
    pub number: u64,
    /// Its revision.
    pub revision: i64,
    /// When its stream began, milliseconds since 1970: the recovery point.
    pub taken_ms: i64,
}

/// The lock on a state directory, until it is dropped.
#[derive(Debug)]
pub struct Lock {
    _file: LockedFile,
}

impl Lock {
    /// Creates the directory (0700) if needed, and locks it.
    ///
    /// # Errors
    /// [`StateError::Locked`] if another agent holds it; [`StateError::Io`].
    pub fn take(directory: &Path) -> Result<Lock, StateError> {
        let io = |path: &Path| {
            let path = path.to_owned();
            move |source: io::Error| StateError::of(path, source)
        };
        create_private_folders(directory).map_err(io(directory))?;
        let path = directory.join(LOCK_FILE);
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false).mode(0o600);
        let mut file = options.open(&path).map_err(io(&path))?;
        adopt_owner(&file, directory).map_err(io(&path))?;
        let locked = file.try_clone().and_then(LockedFile::exclusive).map_err(io(&path))?;
        let Some(locked) = locked else {
            let mut holder = String::new();
            let read = (&mut file).take(32).read_to_string(&mut holder);
            let holder = match read {
                Ok(1..) => holder.trim().to_owned(),
                _ => "unknown".to_owned(),
            };
            return Err(StateError::Locked { directory: directory.to_owned(), holder });
        };
        let write = file
            .set_len(0)
            .and_then(|()| file.rewind())
            .and_then(|()| writeln!(file, "{}", std::process::id()));
        write.map_err(io(&path))?;
        Ok(Lock { _file: locked })
    }
}

impl StateError {
    fn of(path: PathBuf, source: io::Error) -> StateError {
        let directory = path.parent().map(Path::to_owned).unwrap_or_default();
        match source.kind() {
            io::ErrorKind::PermissionDenied if path.is_file() => {
                StateError::Foreign { path, directory }
            }
            _ => StateError::Io { path, source },
        }
    }
}

impl AgentState {
    /// Reads the state file; without one, gives an empty state.
    ///
    /// # Errors
    /// [`StateError::Io`] and [`StateError::Unreadable`].
    pub fn load(directory: &Path) -> Result<AgentState, StateError> {
        let path = directory.join(STATE_FILE);
        let text = match std::fs::read(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok(AgentState::default());
            }
            Err(source) => return Err(StateError::of(path, source)),
        };
        // serde also reads a struct from a list, so `[]` would be an empty state.
        let object: serde_json::Result<serde_json::Map<_, _>> = serde_json::from_slice(&text);
        object
            .and_then(|object| serde_json::from_value(serde_json::Value::Object(object)))
            .map(AgentState::with_released_holes)
            .map_err(|error| StateError::Unreadable { path, reason: error.to_string() })
    }

    /// Release 0.2.0 has the holes of the window among the metrics, as `holeFrom<beginning>`.
    fn with_released_holes(mut self) -> AgentState {
        for (name, until_ms) in self.metrics.extract_if(.., |name, _| name.starts_with("hole")) {
            let from_ms = name.strip_prefix("holeFrom").and_then(|from| from.parse().ok());
            self.holes.extend(from_ms.map(|from_ms| (from_ms, until_ms)));
            self.problems.set(Kind::Shortfall, "window", [String::new()]);
        }
        self
    }

    /// Replaces the state file; it is on disk when this returns.
    ///
    /// # Errors
    /// [`StateError::Io`].
    pub fn save(&self, directory: &Path) -> Result<(), StateError> {
        let path = directory.join(STATE_FILE);
        let text = serde_json::to_vec_pretty(self).map_err(io::Error::from);
        text.and_then(|text| replace_file(&path, &text))
            .map_err(|source| StateError::Io { path, source })
    }

    /// Records where the agent has seen its cluster.
    pub fn follow(&mut self, mut mark: ClusterMark) {
        let before = self.followed.take().filter(|before| before.timeline == mark.timeline);
        mark.epoch = mark.epoch.max(before.map_or(0, |before| before.epoch));
        (self.followed, self.refused) = (Some(mark), None);
    }

    /// Whether this cluster was refused, for any reason, and has not been backed up since.
    pub(crate) fn was_refused(&self, own: &ClusterMark) -> bool {
        own.is_cluster_of(self.refused.as_ref()) || own.is_cluster_of(self.unrelated.as_ref())
    }

    /// Whether a backup has found that its cluster is not the vault's, or is the vault's and has
    /// lost its data.
    pub(crate) fn is_history_settled(&self) -> bool {
        let marks = self.followed.as_ref().zip(self.unrelated.as_ref());
        self.refused.is_some()
            || marks.is_some_and(|(own, emptied)| own.timeline == emptied.timeline)
    }

    /// Records that the cluster may have been given up for lost meanwhile.
    pub(crate) fn lose_contact(&mut self) {
        self.followed.iter_mut().for_each(|followed| followed.raft_term = 0);
    }

    /// Records the results of this agent's own checks.
    pub(crate) fn observe(&mut self, found: impl IntoIterator<Item = Observation>) {
        for new in found {
            self.observed.retain(|old| !old.is_same_check(&new));
            match DamagedObject::of(&new) {
                Some(object) => damage::add(&mut self.damaged, [object]),
                None => self.observed.insert(0, new),
            }
        }
        self.observed.truncate(MAX_OBSERVED);
    }

    /// The part that `cycle.rs` works with.
    pub fn run_history(&self) -> RunHistory {
        let moment = |ms: i64| (ms > 0).then(|| Timestamp::from_millisecond(ms).ok()).flatten();
        RunHistory {
            last_backup: moment(self.last_backup_ms),
            last_attempt: moment(self.last_attempt_ms),
            failures: self.failures,
            last_drill: moment(self.last_drill_ms),
            failed_drills: u32::from(self.drill_failure.is_some()),
        }
    }

    /// Updates the list of current problems. A known problem keeps its time.
    pub(crate) fn note_problems(&mut self, ids: impl Iterator<Item = String>, now_ms: i64) {
        let known = std::mem::take(&mut self.problems_since);
        self.problems_since = ids
            .map(|id| {
                let since_ms = known.get(&id).copied().unwrap_or(now_ms);
                (id, since_ms)
            })
            .collect();
    }

    /// Takes over the run history of `cycle.rs`.
    pub fn set_run_history(&mut self, history: &RunHistory) {
        let ms = |moment: Option<Timestamp>| moment.map_or(0, Timestamp::as_millisecond);
        self.last_backup_ms = ms(history.last_backup);
        self.last_attempt_ms = ms(history.last_attempt);
        self.failures = history.failures;
        self.last_drill_ms = ms(history.last_drill);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::{MetadataExt, chown};

    #[test]
    fn a_saved_state_is_read_back_unchanged() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(AgentState::load(directory.path()).unwrap(), AgentState::default());
        let mut state = AgentState {
            witness: Some(Witness::new("ab".into(), 0, 7, &[3; 32], 99)),
            snapshot: Some(SnapshotMark { number: 7, revision: 99, taken_ms: 5 }),
            ..AgentState::default()
        };
        let now = Timestamp::from_millisecond(1_700_000_000_123).unwrap();
        let history = RunHistory { last_backup: Some(now), failures: 2, ..RunHistory::default() };
        state.set_run_history(&history);
        state.save(directory.path()).unwrap();
        let read = AgentState::load(directory.path()).unwrap();
        assert_eq!((read.run_history(), read), (history, state));
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    #[ignore = "needs root"]
    fn files_get_the_directorys_owner() {
        let directory = tempfile::tempdir().unwrap();
        chown(directory.path(), Some(12_345), Some(23_456)).unwrap();
        assert_only_the_owner_has_access(&directory);
    }

    #[test]
    fn files_are_private() {
        assert_only_the_owner_has_access(&tempfile::tempdir().unwrap());
    }

    fn assert_only_the_owner_has_access(directory: &tempfile::TempDir) {
        let owner = |path: &Path| {
            let file = std::fs::metadata(path).unwrap();
            (file.uid(), file.gid())
        };
        let inner = directory.path().join("a/state");
        // A file as a killed process of another user leaves it.
        let _lock = Lock::take(&inner).unwrap();
        std::fs::write(inner.join("agent.json.new"), "{").unwrap();
        AgentState::default().save(&inner).unwrap();
        let files = ["a", "a/state", "a/state/agent.lock", "a/state/agent.json"];
        for file in files.map(|name| directory.path().join(name)) {
            assert_eq!(owner(&file), owner(directory.path()), "{}", file.display());
            assert_eq!(std::fs::metadata(&file).unwrap().mode() & 0o077, 0, "{}", file.display());
        }
    }

    #[test]
    fn an_unreadable_state_file_is_an_error() {
        let directory = tempfile::tempdir().unwrap();
        for garbage in ["", "{", "[]", "{\"lastRoundMs\": \"x\"}"] {
            std::fs::write(directory.path().join(STATE_FILE), garbage).unwrap();
            let error = AgentState::load(directory.path()).unwrap_err();
            assert!(matches!(error, StateError::Unreadable { .. }), "{garbage}: {error}");
        }
    }

    #[test]
    fn a_second_agent_is_refused_with_the_process_id_of_the_first() {
        let directory = tempfile::tempdir().unwrap();
        let inner = directory.path().join("state");
        let lock = Lock::take(&inner).unwrap();
        let error = Lock::take(&inner).unwrap_err();
        let StateError::Locked { holder, .. } = &error else { panic!("{error}") };
        assert_eq!(*holder, std::process::id().to_string());
        drop(lock);
        Lock::take(&inner).unwrap();
    }
}
