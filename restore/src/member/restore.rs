//! Carries out a restore plan: builds the new data directory, verifies it, and puts it in place.
//!
//! Steps: recover from an earlier interrupted restore → create and lock an empty directory next to
//! the data directory → write the small buckets and the streamed records → write the WAL and .snap
//! files, all durable → compare HashKV, if requested → swap the directories. The existing data
//! directory stays unchanged until the swap. A failed restore removes what it built.

use holdfast_policies::outcome::{Caveat, Kind, Noted, Permit};
use std::fmt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use holdfast_bolt::FileDisk;
use holdfast_core::datadir;
use holdfast_core::disk::FileSystem;
use holdfast_core::hashkv::HashScope;
use holdfast_core::rebuilt::{Change, ChangeKind};
use holdfast_policies::duration;
use holdfast_vault::proto::HashKv;
use holdfast_vault::snapshot::ReadOptions;
use serde::Serialize;

use crate::database::rebuild::{Counts, Rebuild, RebuildError, RebuildSpec, Rebuilt};
use crate::database::writeback::Writeback;
use crate::member::check::{OpenError, hashkv_of, open_database};
use crate::member::plan::{Joining, RestorePlan};
use crate::member::swap::{DurableOps, Place, Recovered, SwapError, Workspace, recover};
use crate::read::fetch::{FetchError, blocking};
pub(crate) use crate::read::state::source_hash;
use crate::read::state::{Copied, StateReader};
use crate::support::shell::shell_line;
use crate::support::{label, text};

/// The result of a restore.
#[derive(Debug, Clone, Serialize)]
pub struct RestoreReport {
    /// The data directory.
    pub data_dir: PathBuf,
    /// Where the previous data directory is now.
    pub moved_aside: Option<PathBuf>,
    /// Size of the database in bytes.
    pub size_bytes: u64,
    /// Set if that is near the quota of etcd.
    pub quota_warning: Option<String>,
    /// Counts of records.
    pub counts: Counts,
    /// The restored revision.
    pub revision: i64,
    /// The revision after it was raised.
    pub served_revision: i64,
    /// Leases that were created for live keys because they were missing.
    #[serde(rename = "made_up_leases")]
    pub created_leases: usize,
    /// Says which revisions the source's database had lost.
    pub missing_revisions: Option<String>,
    /// What was dropped, rewritten or added, and unknown data that was copied.
    pub changes: Vec<String>,
    /// The HashKV that was compared, if requested and known from the source.
    pub hash: Option<MatchingHash>,
    /// Whether the digest over all records was compared with the source's.
    pub digest_compared: bool,
    /// Whether the snapshot was made from the log, which knows no such digest.
    pub from_log: bool,
    /// Milliseconds per step.
    pub steps: Vec<(&'static str, u64)>,
    /// The command that starts etcd on it.
    pub command: Vec<String>,
    /// How kubelet starts it, if it does.
    pub kubelet: Option<String>,
    /// How other members join.
    pub joining: Joining,
    /// Whether an earlier, interrupted restore was cleaned up.
    pub cleaned_up: bool,
}

/// A HashKV that is equal in the restored database and the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct MatchingHash {
    /// Revision.
    pub revision: i64,
    /// Compaction revision.
    pub compact_revision: i64,
    /// HashKV.
    pub hash: u32,
}

/// A database that was built from a snapshot.
#[derive(Debug, Clone)]
pub struct BuiltMember {
    /// The database file.
    pub database: PathBuf,
    /// The contents of the database.
    pub rebuilt: Rebuilt,
    /// What is known of its records.
    pub copied: Copied,
}

/// A failed restore. The existing data directory is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The snapshot cannot be read, or its records cannot be written.
    #[error(transparent)]
    Fetch(#[from] FetchError),
    /// The directories cannot be prepared or swapped.
    #[error(transparent)]
    Swap(#[from] SwapError),
    /// The member's files cannot be written.
    #[error(transparent)]
    Member(#[from] datadir::WriteError),
    /// The new database cannot be read.
    #[error("cannot read the restored database: {0}")]
    ReadBack(#[from] OpenError),
    /// The plan's member is invalid.
    #[error(transparent)]
    Founding(#[from] holdfast_core::membership::InitialClusterError),
    /// The restored data differs from the source's.
    #[error(
        "the restored data differs from what was backed up: HashKV at revision {revision} is \
         {found:08x}, but was {expected:08x} in the source; the existing data directory was not \
         changed"
    )]
    HashDiffers {
        /// The revision.
        revision: i64,
        /// HashKV of the source.
        expected: u32,
        /// HashKV of the restored database.
        found: u32,
    },
}

impl From<RebuildError> for RestoreError {
    fn from(error: RebuildError) -> Self {
        FetchError::from(error).into()
    }
}

/// Measures the duration of each step.
#[derive(Debug)]
pub(crate) struct Steps {
    began: Instant,
    pub(crate) all: Vec<(&'static str, u64)>,
}

impl Steps {
    pub(crate) fn begin() -> Steps {
        Steps { began: Instant::now(), all: Vec::new() }
    }

    /// Records the end of a step.
    pub(crate) fn done(&mut self, name: &'static str) {
        let now = Instant::now();
        let elapsed = now.duration_since(std::mem::replace(&mut self.began, now));
        self.all.push((name, duration::millis(elapsed).unsigned_abs()));
    }
}

/// Carries out `plan`. `now_ms` becomes part of the previous directory's new name.
///
/// # Errors
/// See [`RestoreError`].
pub async fn restore(
    state: &StateReader,
    plan: &RestorePlan,
    now_ms: i64,
    _: &Permit,
) -> Result<Noted<RestoreReport>, RestoreError> {
    let mut steps = Steps::begin();
    let recovered = recover(&plan.place, &mut DurableOps)?;
    let workspace = Workspace::prepare(&plan.place, &mut DurableOps)?;
    let built = build_and_verify(state, plan, &workspace, &mut steps).await;
    let (built, hash) = match built {
        Ok(built) => built,
        Err(error) => {
            // Return the cause, not an error of the clean-up, which the next restore repeats.
            if let Err(left) = workspace.discard(&mut DurableOps) {
                tracing::info!(%left, "cannot remove the unfinished data directory");
            }
            return Err(error);
        }
    };
    let label = label::of(&plan.place.data_dir);
    let moved_aside = workspace.swap_in(&mut DurableOps, now_ms)?;
    steps.done("put in place");
    let BuiltMember { rebuilt, copied: Copied { verified, .. }, .. } = built;
    let mut caveats = Vec::from_iter(ownership(&plan.place, label.as_deref()));
    // Old snapshots do not record that they lack records, so the selection could not say it.
    let missing = rebuilt.missing.filter(|_| verified.facts.first_missing_revision().is_none());
    caveats.extend(missing.map(|missing| {
        Caveat::new(Kind::RecordsMissing, format!("{missing}; keys may be missing or out of date"))
    }));
    let quota = plan.quota.caveat(rebuilt.summary.size_bytes);
    let report = RestoreReport {
        data_dir: plan.place.data_dir.clone(),
        moved_aside,
        size_bytes: rebuilt.summary.size_bytes,
        quota_warning: quota.as_ref().map(|it| it.text().to_owned()),
        counts: rebuilt.counts,
        revision: rebuilt.revision,
        served_revision: rebuilt.served_revision,
        created_leases: rebuilt.created_leases.len(),
        missing_revisions: rebuilt.missing.map(|missing| missing.to_string()),
        changes: rebuilt.changes.iter().map(change_line).collect(),
        hash,
        digest_compared: verified.digest_compared,
        from_log: verified.facts.is_from_log(),
        steps: steps.all,
        command: plan.quota.add_to(&plan.command, rebuilt.summary.size_bytes),
        kubelet: plan.kubelet.clone(),
        joining: plan.joining.clone(),
        cleaned_up: recovered != Recovered::Clean,
    };
    Ok(Noted::new(report).with(caveats).with(quota))
}

/// The caveat if etcd may be unable to open the new directory. `label`: that of the old one.
fn ownership(place: &Place, label: Option<&[u8]>) -> Option<Caveat> {
    let (directory, found) = (place.target.display(), place.target.metadata().ok()?.uid());
    let step = match place.owner {
        Some((user, group)) if user != found => format!("chown -R {user}:{group} {directory}"),
        _ if label.is_some() && label != label::of(&place.target).as_deref() => {
            format!("restorecon -R {directory}")
        }
        _ => return None,
    };
    let text = format!(
        "the restored files lack the old ones' owner or SELinux label; as root, run `{step}`"
    );
    Some(Caveat::new(Kind::OwnerNotSet, text))
}

async fn build_and_verify(
    state: &StateReader,
    plan: &RestorePlan,
    workspace: &Workspace,
    steps: &mut Steps,
) -> Result<(BuiltMember, Option<MatchingHash>), RestoreError> {
    let spec = RebuildSpec {
        bump_to: plan.bump.to,
        restored: plan.restored.clone(),
        ..RebuildSpec::new(plan.founding()?, plan.target)
    };
    let built = build_member(state, workspace.build_dir(), spec, ReadOptions::default()).await?;
    steps.done("rebuild");
    let hash = if plan.prove_hash { built.compare_hash().await? } else { None };
    if hash.is_some() {
        steps.done("compare HashKV");
    }
    Ok((built, hash))
}

/// Builds a complete member from a snapshot in `data_dir`, which must be empty or not exist. All
/// files are durable when it returns.
///
/// # Errors
/// See [`RestoreError`]. Discard the directory after an error.
#[holdfast_vault::boxed]
pub async fn build_member(
    state: &StateReader,
    data_dir: &Path,
    spec: RebuildSpec,
    options: ReadOptions,
) -> Result<BuiltMember, RestoreError> {
    let (small, spec) =
        (state.small_buckets().await?, RebuildSpec { trim_to: state.trim_to, ..spec });
    let records = state.records(options);
    let data_dir = data_dir.to_owned();
    blocking(move || {
        datadir::create_dirs(&FileSystem, &data_dir)?;
        let database = datadir::db_path(&data_dir);
        let failed = |error| RebuildError::Build(holdfast_bolt::BuildError::Disk(error));
        let disk = FileDisk::create_new(&database).map_err(failed)?;
        let writeback = Writeback::start(&database).map_err(failed)?;
        let founding = spec.founding.clone();
        let mut rebuild = Rebuild::new(disk, small, spec)?;
        let copied = records.copy_to(&mut rebuild)?;
        let (disk, rebuilt) = rebuild.finish()?;
        writeback.finish().map_err(failed)?;
        drop(disk);
        datadir::write_member(&FileSystem, &data_dir, &founding)?;
        Ok(BuiltMember { database, rebuilt, copied })
    })
    .await
}

impl BuiltMember {
    /// Compares HashKV with the source's; `None`: that is unknown. A raised revision has no effect
    /// on it, because its record is above the hashed revision.
    ///
    /// If the database lacks records of the snapshot, the snapshot is compared with the source, and
    /// the database with the records that were written.
    ///
    /// # Errors
    /// [`RestoreError::HashDiffers`], or the file cannot be read.
    pub async fn compare_hash(&self) -> Result<Option<MatchingHash>, RestoreError> {
        let Some(source) = source_hash(&self.copied.verified.facts) else { return Ok(None) };
        let equal = |expected: HashKv, found| match found == expected.hash {
            true => Ok(()),
            false => Err(RestoreError::HashDiffers {
                revision: expected.revision,
                expected: expected.hash,
                found,
            }),
        };
        let hashes = self.copied.hashes;
        hashes.and_then(|hashes| hashes.snapshot).map_or(Ok(()), |found| equal(source, found))?;
        let expected = hashes.map_or(source, |hashes| hashes.written);
        equal(expected, self.hash(expected.revision, expected.compact_revision).await?)?;
        let HashKv { revision, compact_revision, hash } = source;
        Ok(Some(MatchingHash { revision, compact_revision, hash }))
    }

    /// HashKV of the database.
    pub(crate) async fn hash(
        &self,
        revision: i64,
        compact_revision: i64,
    ) -> Result<u32, RestoreError> {
        let (database, scope) = (self.database.clone(), HashScope { revision, compact_revision });
        blocking(move || Ok(hashkv_of(&open_database(&database)?, scope)?)).await
    }
}

/// A change as text: `dropped alarm: …`.
pub(crate) fn change_line(change: &Change) -> String {
    let what = match change.kind {
        ChangeKind::Dropped => "dropped",
        ChangeKind::Rewritten => "rewritten",
        ChangeKind::Added => "added",
        ChangeKind::Unknown => "copied unknown",
    };
    format!("{what} {}: {}", change.place, change.what)
}

/// The whole report. With `{:#}`, it leaves out what has changed in etcd's own buckets.
impl fmt::Display for RestoreReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Counts { records, trimmed, .. } = self.counts;
        let total: u64 = self.steps.iter().map(|(_, milliseconds)| milliseconds).sum();
        let took = Duration::from_millis(total).as_secs_f64();
        writeln!(
            f,
            "Restored {} ({}) to {} in {took:.2} s",
            text::count(records, "record"),
            text::bytes(self.size_bytes),
            self.data_dir.display()
        )?;
        if trimmed > 0 {
            let dropped = text::count(trimmed, "record");
            writeln!(f, "  dropped {dropped} above revision {}", self.revision)?;
        }
        if self.served_revision != self.revision {
            writeln!(
                f,
                "  raised the revision from {} to {}",
                self.revision, self.served_revision
            )?;
        }
        if let Some(missing) = &self.missing_revisions {
            writeln!(f, "  {missing}")?;
        }
        if self.created_leases > 0 {
            let leases = text::count(self.created_leases, "missing lease");
            writeln!(f, "  created {leases} for live keys")?;
        }
        if let Some(hash) = &self.hash {
            writeln!(
                f,
                "  HashKV {:08x} at revision {} equals the source's",
                hash.hash, hash.revision
            )?;
        }
        if !self.digest_compared && !self.from_log {
            writeln!(
                f,
                "  could not compare the source's digest, because members had different data"
            )?;
        }
        if !f.alternate() {
            self.changes.iter().try_for_each(|change| writeln!(f, "  {change}"))?;
        }
        if let Some(aside) = &self.moved_aside {
            let data_dir = self.data_dir.to_string_lossy();
            let undo = ["holdfast", "undo", "--data-dir", &data_dir].map(str::to_owned);
            writeln!(f, "  the previous directory is now {}", aside.display())?;
            writeln!(f, "  to put it back: {}", shell_line(&undo))?;
        }
        if self.cleaned_up {
            writeln!(f, "  cleaned up after an earlier, interrupted restore")?;
        }
        self.print_next_steps(f)
    }
}

impl RestoreReport {
    fn print_next_steps(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.kubelet {
            Some(kubelet) if f.alternate() => write!(f, "  to start etcd: {kubelet}")?,
            Some(kubelet) => {
                writeln!(f, "  to start etcd: {kubelet}")?;
                write!(f, "  to start etcd without kubelet: {}", shell_line(&self.command))?;
            }
            None => {
                writeln!(f, "  without an etcd binary, `holdfast server` takes the same flags")?;
                write!(f, "  to start etcd: {}", shell_line(&self.command))?;
            }
        }
        match self.joining.grow_line() {
            Some(grow) => write!(
                f,
                "\n  start no other member before it is added: with an empty data directory it may \
                 create a second, empty cluster\n  to add the other members once it runs: {grow}"
            ),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(data_dir: &str, moved_aside: Option<&str>) -> RestoreReport {
        RestoreReport {
            from_log: false,
            quota_warning: None,
            data_dir: data_dir.into(),
            moved_aside: moved_aside.map(PathBuf::from),
            size_bytes: 0,
            counts: Counts::default(),
            revision: 1,
            served_revision: 1,
            created_leases: 0,
            missing_revisions: None,
            changes: Vec::new(),
            hash: None,
            digest_compared: true,
            steps: Vec::new(),
            command: vec!["etcd".to_owned()],
            kubelet: None,
            joining: Joining::default(),
            cleaned_up: false,
        }
    }

    #[test]
    fn a_step_remains_if_the_new_files_lack_the_old_owner_or_label() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join("member")).unwrap();
        let mut place = Place::inspect(folder.path()).unwrap();
        assert!(ownership(&place, None).is_none());
        let unlabelled = ownership(&place, Some(b"etcd_var_lib_t")).unwrap();
        place.owner = Some((folder.path().metadata().unwrap().uid() + 1, 0));
        let unowned = ownership(&place, None).unwrap();
        for (caveat, step) in [(unlabelled, "`restorecon -R /"), (unowned, "`chown -R ")] {
            assert!(caveat.kind() == Kind::OwnerNotSet && caveat.text().contains(step));
        }
    }

    #[test]
    fn undo_command_is_quoted_for_a_shell() {
        let plain = report("/var/lib/etcd", Some("/var/lib/etcd.holdfast-1")).to_string();
        assert!(plain.contains("back: holdfast undo --data-dir /var/lib/etcd\n"), "{plain}");
        let spaced = report("/srv/my etcd's", Some("/srv/aside")).to_string();
        let line = "back: holdfast undo --data-dir '/srv/my etcd'\\''s'\n";
        assert!(spaced.contains(line), "{spaced}");
        let nothing = report("/var/lib/etcd", None).to_string();
        assert!(!nothing.contains("undo"), "no previous directory: {nothing}");
    }
}
