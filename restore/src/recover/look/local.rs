//! The data that this node's member has left: reads it without a server, and makes a new cluster
//! of it.
//!
//! Sound or not, the member's files are read as by `holdfast salvage`. That applies the entries
//! that the database lacks, and finds what would keep etcd from starting.

use std::fs;
use std::path::Path;
use std::sync::{Arc, PoisonError};

use holdfast_api::etcdserverpb::Member;
use holdfast_bolt::{FileDisk, MapError};
use holdfast_core::bootstrap::{MemberDirs, SurveyError};
use holdfast_core::buckets::{AUTH, SmallBuckets};
use holdfast_core::database::{DatabaseFacts, KeyFacts};
use holdfast_core::datadir;
use holdfast_core::disk::FileSystem;
use holdfast_core::hashkv::{HashScope, RecordSource, hashkv};
use holdfast_core::meta::{CompactionMarks, Restored};
use holdfast_policies::choice::Candidate;

use super::damage::Damage;
use super::stopped::{Reference, StoppedMember};
use super::survey::Survey;
use crate::database::rebuild::{Rebuild, RebuildSpec};
use crate::member::check::{hashkv_of, open_database};
use crate::member::swap::{self, DurableOps, Place, Workspace};
use crate::read::fetch::blocking;
use crate::recover::contents::{Contents, Found, History, shows_installation, version};
use crate::recover::decide::{Data, Seen, THIS_NODE};
use crate::recover::{RecoverError, cannot, failed};
use crate::salvage::{self, Salvaged};
use crate::support::sandbox::Sandbox;

/// What was found of this node's member.
pub(crate) struct Look {
    pub(crate) seen: Seen,
    pub(crate) damage: Option<Damage>,
    /// What its files offer, if they were read.
    pub(crate) candidate: Option<Candidate>,
    /// The cluster that its WAL names.
    pub(crate) cluster_id: Option<u64>,
    /// How far its users have come, if its state is a true one.
    pub(crate) users: Option<(u64, bool)>,
}

impl Look {
    pub(crate) fn of(seen: Seen) -> Look {
        Look { seen, damage: None, candidate: None, cluster_id: None, users: None }
    }
}

/// The revision of the users, and whether authentication is on. The pair grows with each change.
pub(crate) fn users_in(small: &SmallBuckets) -> (u64, bool) {
    let revision = small.get(AUTH, b"authRevision").and_then(|bytes| bytes.try_into().ok());
    (revision.map_or(1, u64::from_be_bytes), small.get(AUTH, b"authEnabled") == Some(&[1]))
}

/// A private copy of a member.
pub(crate) struct Copy {
    _sandbox: Sandbox,
    pub(crate) dirs: MemberDirs,
}

impl Copy {
    /// Copies the member, beside its data directory.
    async fn of(source: &MemberDirs) -> Result<Copy, RecoverError> {
        let sandbox = sandbox_beside(source)?;
        let dirs = MemberDirs::new(&sandbox.data_dir(), None);
        // The database first: the log must not be behind it.
        let pairs = [(source.snap(), dirs.snap()), (source.wal().into(), dirs.wal().to_owned())];
        blocking(move || {
            for (from, to) in pairs {
                fs::create_dir_all(&to).map_err(cannot("create", &to))?;
                if !from.exists() {
                    continue;
                }
                for entry in fs::read_dir(&from).map_err(cannot("read", &from))?.flatten() {
                    if entry.path().extension().is_none_or(|it| it != "tmp") {
                        let copied = fs::copy(entry.path(), to.join(entry.file_name()));
                        copied.map_err(cannot("copy", entry.path()))?;
                    }
                }
            }
            Ok::<_, RecoverError>(())
        })
        .await?;
        Ok(Copy { _sandbox: sandbox, dirs })
    }

    /// A copy, if a server has locked the database.
    pub(crate) async fn if_in_use(source: &MemberDirs) -> Result<Option<Copy>, RecoverError> {
        match holdfast_core::bootstrap::read_cluster_buckets(&source.db()) {
            Err(SurveyError::Map(MapError::InUse { .. })) => Copy::of(source).await.map(Some),
            _ => Ok(None),
        }
    }
}

/// A private directory on the disk of the member's data.
pub(crate) fn sandbox_beside(dirs: &MemberDirs) -> Result<Sandbox, RecoverError> {
    let parent = folder_beside(dirs);
    Sandbox::create(parent).map_err(cannot("make a directory in", parent))
}

fn folder_beside(dirs: &MemberDirs) -> &Path {
    dirs.data().parent().unwrap_or(dirs.data())
}

/// Builds a new member in an empty directory.
pub(crate) fn build(source: &Salvaged, spec: RebuildSpec, dir: &Path) -> Result<(), RecoverError> {
    let former_cluster_id = source.report.ids.map(|ids| ids.cluster_id);
    let lost_after_ms = spec.restored.as_ref().and_then(|planned| planned.lost_after_ms);
    let restored = Some(Restored { former_cluster_id, lost_after_ms, ..Restored::default() });
    let (founding, spec) = (spec.founding.clone(), RebuildSpec { restored, ..spec });
    datadir::create_dirs(&FileSystem, dir).map_err(failed)?;
    let path = datadir::db_path(dir);
    let disk = FileDisk::create_new(&path).map_err(failed)?;
    let mut rebuild = Rebuild::new(disk, source.small.clone(), spec).map_err(failed)?;
    salvage::copy_records(source, &mut rebuild).map_err(failed)?;
    let (disk, built) = rebuild.finish().map_err(failed)?;
    drop(disk);
    let scope = HashScope { revision: built.revision, compact_revision: built.compact_revision };
    let found = open_database(&path).and_then(|db| hashkv_of(&db, scope)).map_err(failed)?;
    if found != hashkv(source, scope).map_err(failed)? {
        return Err(RecoverError::Unfit("the new database differs from the old".to_owned()));
    }
    datadir::write_member(&FileSystem, dir, &founding).map_err(failed)?;
    Ok(())
}

/// Whether a member has used the directories.
pub(crate) fn has_files(dirs: &MemberDirs) -> bool {
    dirs.db().exists() || holdfast_core::wal::exists(&FileSystem, dirs.wal())
}

/// Builds a new member, and puts it in the place of the old one.
pub(crate) async fn restore(
    source: Arc<Salvaged>,
    spec: RebuildSpec,
    place: Place,
    now_ms: i64,
) -> Result<(), RecoverError> {
    blocking(move || {
        swap::recover(&place, &mut DurableOps).map_err(failed)?;
        let workspace = Workspace::prepare(&place, &mut DurableOps).map_err(failed)?;
        build(&source, spec, workspace.build_dir())?;
        workspace.swap_in(&mut DurableOps, now_ms).map(drop).map_err(failed)
    })
    .await
}

/// Moves the member's data aside, and leaves an empty directory.
///
/// # Errors
/// A server uses it, or the disk has failed.
pub fn make_room(place: &Place, now_ms: i64) -> Result<(), RecoverError> {
    swap::recover(place, &mut DurableOps).map_err(failed)?;
    let workspace = Workspace::prepare(place, &mut DurableOps).map_err(failed)?;
    let wal = datadir::wal_dir(workspace.build_dir());
    let empty = if place.log_dir.is_some() { &wal } else { wal.parent().unwrap_or(&wal) };
    holdfast_vault::ownership::create_private_folders(empty).map_err(cannot("create", empty))?;
    workspace.swap_in(&mut DurableOps, now_ms).map(drop).map_err(failed)
}

impl Survey {
    /// The state in a member's files, which are locked until [`StoppedMember::unlock`]. This node's
    /// own are salvaged again only if they have changed.
    pub(crate) async fn rescue(
        &self,
        dirs: &MemberDirs,
    ) -> Result<Arc<StoppedMember>, RecoverError> {
        let is_own = dirs.db() == self.dirs().db();
        let known = is_own.then(|| self.forget_rescued()).flatten();
        let member = if let Some(member) = known.filter(|member| member.lock_if_unchanged(dirs)) {
            member
        } else {
            let reference = (!self.request.goes_back).then(|| Reference {
                state: &self.state,
                folder: folder_beside(dirs),
                is_member_chosen: self.request.keeps_survivor,
            });
            Arc::new(StoppedMember::examine(StoppedMember::open(dirs).await?, reference).await?)
        };
        if is_own {
            *self.rescued.lock().unwrap_or_else(PoisonError::into_inner) = Some(member.clone());
        }
        Ok(member)
    }

    /// Gives up the last salvage, whose temporary files take room.
    pub(crate) fn forget_rescued(&self) -> Option<Arc<StoppedMember>> {
        self.rescued.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// What the directories hold, and what is wrong with them.
    pub(crate) async fn look_in(
        &self,
        dirs: &MemberDirs,
        contents: &Contents,
    ) -> Result<Look, RecoverError> {
        if !has_files(dirs) {
            return Ok(Look::of(Seen::Absent("has no data".to_owned())));
        }
        let copy = match Copy::if_in_use(dirs).await {
            Ok(copy) => copy,
            Err(error) => return Ok(Look::of(Seen::Mute(error.to_string()))),
        };
        let member = self.rescue(copy.as_ref().map_or(dirs, |copy| &copy.dirs)).await?;
        let damage = Damage::of(&member.whole.report);
        let seen = match &damage {
            None => Seen::Holding(read(member.confirmed.clone(), contents).await?),
            Some(damage) if copy.is_some() => {
                return Ok(Look::of(Seen::Mute(damage.cause.clone())));
            }
            Some(damage) => self.usable_part(&member, damage, contents).await?,
        };
        member.unlock();
        let cluster_id = member.report().ids.map(|ids| ids.cluster_id);
        let users = member.report().is_consistent().then(|| users_in(&member.confirmed.small));
        Ok(Look { seen, damage, candidate: Some(member.candidate(THIS_NODE)), cluster_id, users })
    }

    /// What a recovery may use of a damaged member.
    async fn usable_part(
        &self,
        member: &StoppedMember,
        damage: &Damage,
        contents: &Contents,
    ) -> Result<Seen, RecoverError> {
        if damage.is_consistent || damage.revision > 0 && self.request.keeps_survivor {
            let mut data = read(member.confirmed.clone(), contents).await?;
            let is_of_file = self.request.is_of_file();
            if is_of_file {
                data.cluster_id = contents.cluster_id;
            }
            if !is_of_file || self.request.keeps_survivor || data.history == History::Foreign {
                return Ok(Seen::Holding(data));
            }
        }
        Ok(Seen::Absent(format!("has data that cannot be used: {}", damage.cause)))
    }
}

async fn read(salvaged: Arc<Salvaged>, contents: &Contents) -> Result<Data, RecoverError> {
    let contents = contents.clone();
    blocking(move || {
        let (ids, (facts, found)) = (salvaged.report.ids, read_records(&salvaged, &contents)?);
        let member = |member: holdfast_core::membership::Member| Member {
            id: member.id,
            name: member.name,
            peer_urls: member.peer_urls,
            client_urls: member.client_urls,
            is_learner: member.is_learner,
        };
        Ok(Data {
            // Without the log, only the records tell whose data it is.
            cluster_id: ids.map_or(contents.cluster_id, |ids| ids.cluster_id),
            member_id: ids.unwrap_or_default().node_id,
            revision: facts.revision,
            history: contents.compare(ids.unwrap_or_default().cluster_id, facts.revision, &found),
            members: facts.members.into_iter().map(member).collect(),
        })
    })
    .await
}

fn read_records(
    salvaged: &Salvaged,
    contents: &Contents,
) -> Result<(DatabaseFacts, Found), RecoverError> {
    let (wanted, small) = (contents.sample.marks(), &salvaged.small);
    let is_of_then = CompactionMarks::read(small).map_err(failed)?.effective() <= contents.revision;
    let (mut found, mut keys) = (Found { is_of_then, ..Found::default() }, KeyFacts::default());
    let scanned = salvaged.scan(&mut |record| {
        keys.add(&record);
        let content = record.key_value()?;
        found.has_keys = true;
        found.is_installed |= shows_installation(content.key);
        if is_of_then && record.at.revision.main > contents.revision {
            return Ok(());
        }
        if record.at.tombstone {
            found.versions.remove(content.key);
        } else if wanted.contains_key(content.key) {
            found.versions.insert(content.key.to_vec(), version(content.mod_revision, &content));
        }
        Ok(())
    });
    scanned.map_err(failed)?;
    Ok((DatabaseFacts::of(small, keys).map_err(failed)?, found))
}
