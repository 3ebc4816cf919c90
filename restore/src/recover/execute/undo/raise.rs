//! Raises the revision of the data that an undo has put back, if the undone data has served.
//!
//! Before each rename, the member that returns gets a file with the revision that was served. The
//! raised member replaces it together with that file, so a killed undo can be repeated.

use std::fs;
use std::path::{Path, PathBuf};

use holdfast_core::bootstrap::{self, MemberDirs};
use holdfast_core::database::{DatabaseFacts, KeyFacts};
use holdfast_core::disk::FileSystem;
use holdfast_core::membership::Founding;
use holdfast_core::rebuilt::FOUNDING_TERM;
use holdfast_core::versions::EtcdVersion;
use holdfast_core::wal;
use holdfast_policies::outcome::{Caveat, Kind, Noted};
use serde::{Deserialize, Serialize};

use super::has_fellows;
use crate::database::inspect::stored_revision;
use crate::database::rebuild::RebuildSpec;
use crate::member::plan::{BumpChoice, BumpDecision, Host, Served};
use crate::member::swap::{self, DirectoryOps, DurableOps, Place, Workspace};
use crate::read::fetch::blocking;
use crate::recover::look::local;
use crate::recover::look::stopped::StoppedMember;
use crate::recover::{RecoverError, cannot, failed};
use crate::support::shell::shell_line;

/// The file's name in `member`.
const FILE: &str = "holdfast-served.json";

/// Says that a member which has never run holds data that has served.
const RAISED: &str = "holdfast-raised";

const RESTART: &str = "A client that has watched the undone data will miss changes, so restart \
    all clients of etcd. In Kubernetes, those are the API servers, kubelet on each node, and the \
    controllers that run in pods";

/// Says that clients have seen other data than this member's.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct PendingRaise {
    /// The highest revision of that data; 0: unknown.
    revision: i64,
    /// etcd's `--wal-dir`.
    wal_dir: Option<PathBuf>,
}

impl PendingRaise {
    /// That of the member in a data directory.
    pub(super) fn read(data_dir: &Path) -> Option<PendingRaise> {
        serde_json::from_slice(&fs::read(data_dir.join("member").join(FILE)).ok()?).ok()
    }

    /// What the member in `data_dir` leaves to the one before it. `None`: it has never run, and
    /// has inherited nothing from a `later` one.
    pub(super) fn left_by(
        data_dir: &Path,
        wal_dir: Option<PathBuf>,
        later: Option<PendingRaise>,
    ) -> Option<PendingRaise> {
        let dirs = member_dirs(data_dir, wal_dir.as_deref());
        let log = bootstrap::survey(&FileSystem, &dirs).ok().and_then(|facts| facts.log);
        let is_unused = log.is_some_and(|log| log.summary.hard_state.term <= FOUNDING_TERM)
            && !dirs.member().join(RAISED).exists();
        let own = (local::has_files(&dirs) && !is_unused).then(|| stored_revision(data_dir));
        let inherited = later.or_else(|| PendingRaise::read(data_dir)).map(|it| it.revision);
        Some(PendingRaise { revision: own.max(inherited)?, wal_dir })
    }

    /// Writes it into the folder `member` that will return. A full disk must not block an undo, so
    /// the caller also keeps it in memory.
    pub(super) fn hand_to(&self, member: &Path) {
        let bytes = serde_json::to_vec(self).map_err(std::io::Error::other);
        let written = bytes.and_then(|bytes| DurableOps.replace_file(&member.join(FILE), &bytes));
        if let Err(error) = written {
            tracing::debug!(%error, "cannot note the served revision");
        }
    }

    /// Raises the revision of the member in `data_dir`, and gives the new one. One member of
    /// several, and one whose data a new cluster would not hold whole, stays as it is.
    pub(super) async fn raise(
        self,
        data_dir: &Path,
        choice: BumpChoice,
        now_ms: i64,
    ) -> Noted<Option<i64>> {
        let dirs = member_dirs(data_dir, self.wal_dir.as_deref());
        let not_raised = |why: String| {
            let text = format!("the revision is not raised: {why}. {RESTART}");
            Some(Caveat::new(Kind::RevisionNotRaised, text))
        };
        let (raised, caveat) = match choice {
            _ if !local::has_files(&dirs) => (None, None),
            BumpChoice::None => (None, Some(Caveat::new(Kind::AsRequested, RESTART))),
            choice => match self.rebuild(&dirs, choice, now_ms).await {
                Ok(raised) => (raised, None),
                Err(RecoverError::Unfit(why)) => (None, not_raised(why)),
                // The file stays, so that the next undo tries again.
                Err(error) if PendingRaise::read(data_dir).is_some() => {
                    let words = ["holdfast", "undo", "--data-dir", &data_dir.to_string_lossy()];
                    let again = shell_line(&words.map(str::to_owned));
                    let why = format!("{error}. `{again}` tries again, while etcd is stopped");
                    return Noted::new(None).with(not_raised(why));
                }
                Err(error) => (None, not_raised(error.to_string())),
            },
        };
        drop(DurableOps.remove_file(&dirs.member().join(FILE)));
        Noted::new(raised).with(caveat)
    }

    async fn rebuild(
        &self,
        dirs: &MemberDirs,
        choice: BumpChoice,
        now_ms: i64,
    ) -> Result<Option<i64>, RecoverError> {
        let unfit = |why: &str| RecoverError::Unfit(why.to_owned());
        let one_of_several = || unfit("all members must have the same");
        if has_fellows(dirs.data()) {
            return Err(one_of_several());
        }
        let place = Place::with_layout(dirs.data().to_owned(), true);
        let place = place.and_then(|place| place.with_log_dir(dirs.wal())).map_err(failed)?;
        // An only member commits all entries of its WAL when it starts.
        let stopped = StoppedMember::read(dirs, None).await?.map(StoppedMember::with_unconfirmed);
        let stopped = stopped.ok_or_else(|| unfit("the data is gone"))?;
        let (source, report) = (stopped.confirmed.clone(), stopped.report());
        if !report.damage.is_empty() || !report.is_consistent() || report.lost_entries > 0 {
            return Err(unfit("the data is damaged, as `holdfast salvage` shows"));
        }
        if report.has_v2_data || has_v2_keys(dirs)? {
            return Err(unfit("that would drop the keys of the v2 API"));
        }
        let facts = DatabaseFacts::of(&source.small, KeyFacts::default()).map_err(failed)?;
        let [member] = &facts.members[..] else { return Err(one_of_several()) };
        let version = facts.cluster_version.as_deref().unwrap_or_default().parse::<EtcdVersion>();
        let target = version.ok().and_then(|version| version.check_target().ok());
        let target = target.ok_or_else(|| unfit("the data is of an unknown version of etcd"))?;

        let token = Host::inspect(place.clone(), now_ms).map_err(failed)?.random_token;
        let founding = Founding::single(&member.name, &member.peer_urls, &token).map_err(failed)?;
        let served = Served::default().including(self.revision);
        let bump =
            BumpDecision::decide(choice, report.revision, &served, now_ms).map_err(failed)?;
        let spec = RebuildSpec { bump_to: bump.to, ..RebuildSpec::new(founding, target) };
        blocking(move || {
            swap::recover(&place, &mut DurableOps).map_err(failed)?;
            let workspace = Workspace::prepare(&place, &mut DurableOps).map_err(failed)?;
            let mark = place.built().join(RAISED);
            let built = local::build(&source, spec, workspace.build_dir())
                .and_then(|()| DurableOps.replace_file(&mark, b"").map_err(cannot("write", &mark)));
            if let Err(error) = built {
                drop(workspace.discard(&mut DurableOps));
                return Err(error);
            }
            workspace.swap_in(&mut DurableOps, now_ms).map_err(failed)?;
            swap::forget_last(&place, &mut DurableOps).map_err(failed)?;
            Ok(bump.to)
        })
        .await
    }
}

/// A member's directories. Its WAL is in the usual place, in the `recorded` one, or in another
/// folder of the data directory, which no journal records.
fn member_dirs(data_dir: &Path, recorded: Option<&Path>) -> MemberDirs {
    let usual = MemberDirs::new(data_dir, None).wal().to_owned();
    let inner = fs::read_dir(data_dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let inner = inner.filter(|dir| {
        !dir.file_name().unwrap_or_default().to_string_lossy().contains(".holdfast-")
    });
    let mut all = [usual].into_iter().chain(recorded.map(Path::to_owned)).chain(inner);
    MemberDirs::new(data_dir, all.find(|dir| wal::exists(&FileSystem, dir)).as_deref())
}

/// Whether a .snap file has keys of the v2 API, which etcd keeps as JSON below `/1`.
fn has_v2_keys(dirs: &MemberDirs) -> Result<bool, RecoverError> {
    const PATH: &[u8] = br#""Path":"/1/"#;
    let folder = dirs.snap();
    for entry in fs::read_dir(&folder).map_err(cannot("read", &folder))?.flatten() {
        if entry.path().extension().is_some_and(|ending| ending == "snap") {
            let bytes = fs::read(entry.path()).map_err(cannot("read", entry.path()))?;
            if bytes.windows(PATH.len()).any(|part| part == PATH) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}
