//! The data that this node's member has left: reads it without a server, and makes a new cluster
//! of it.
//!
//! The database may lack the last entries that the write-ahead log has committed. The bundled
//! server applies them, always to a copy in a private directory.

use std::fs;
use std::path::Path;
use std::time::Duration;

use holdfast_api::client::{Client, ClientConfig};
use holdfast_api::etcdserverpb::Member;
use holdfast_bolt::{FileDisk, MapError};
use holdfast_core::bootstrap::{MemberDirs, SurveyError, survey};
use holdfast_core::database::{DatabaseFacts, DatabaseRecords, KeyFacts, read_small};
use holdfast_core::datadir;
use holdfast_core::disk::FileSystem;
use holdfast_core::hashkv::{HashScope, RecordSource};
use holdfast_core::meta::CompactionMarks;

use super::contents::{Contents, Found, shows_installation, version};
use super::decide::{Data, Seen};
use super::{RecoverError, cannot, failed};
use crate::database::rebuild::{Rebuild, RebuildSpec, RecordSink, SourceRecord};
use crate::member::check::{check_database, faults_line, hashkv_of, open_database};
use crate::member::swap::{self, DurableOps, Place, Workspace};
use crate::node::server::{Listens, Server, ServerProgram, ServerSpec, Sockets};
use crate::read::fetch::blocking;
use crate::support::sandbox::Sandbox;

/// How long the server may take to apply the log.
const REPLAY: Duration = Duration::from_secs(600);

/// A private copy of a member.
pub(super) struct Copy {
    sandbox: Sandbox,
    pub(super) dirs: MemberDirs,
}

impl Copy {
    /// Copies the member, beside its data directory.
    async fn of(source: &MemberDirs) -> Result<Copy, RecoverError> {
        let parent = source.data().parent().unwrap_or(source.data());
        let sandbox = Sandbox::create(parent).map_err(cannot("make a directory in", parent))?;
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
        Ok(Copy { sandbox, dirs })
    }

    /// A copy, if a server has locked the database.
    pub(super) async fn if_in_use(source: &MemberDirs) -> Result<Option<Copy>, RecoverError> {
        match holdfast_core::bootstrap::read_cluster_buckets(&source.db()) {
            Err(SurveyError::Map(MapError::InUse { .. })) => Copy::of(source).await.map(Some),
            _ => Ok(None),
        }
    }

    /// Copies the member and applies its log. The copy then is a cluster of its own.
    pub(super) async fn replayed(source: &MemberDirs) -> Result<Copy, RecoverError> {
        let copy = Copy::of(source).await?;
        // If the log is damaged, the database is all that there is.
        let Ok(Some(committed)) = unapplied(&copy.dirs) else { return Ok(copy) };
        let spec = ServerSpec {
            program: ServerProgram::bundled(),
            data_dir: copy.sandbox.data_dir(),
            name: "survivor".to_owned(),
            listens: Listens::Sockets(Sockets::in_directory(copy.sandbox.path()).map_err(failed)?),
            initial_cluster: String::new(),
            joins: false,
            token: "survivor".to_owned(),
            log: copy.sandbox.log(),
            // The entries were accepted under a quota that is not known here.
            extra: ["--force-new-cluster", "--quota-backend-bytes=-1"].map(str::to_owned).into(),
            tls: false,
        };
        let client = Client::lazy(ClientConfig::new([spec.client_url()])).map_err(failed)?;
        let mut server = Server::start(spec).map_err(failed)?;
        copy.sandbox.record_server(server.id()).map_err(cannot("write in", copy.sandbox.path()))?;
        // With authentication, a refusal is the answer.
        let answers = async || match client.members()[0].linearizable_header().await {
            Err(error) if error.is_temporary() => Err(error),
            _ => Ok(()),
        };
        server.wait_ready(REPLAY, answers).await.map_err(failed)?;
        server.stop(Duration::from_secs(60)).await;
        let database = survey(&FileSystem, &copy.dirs).map_err(failed)?.database;
        if database.is_none_or(|it| it.consistent_index < committed) {
            let text = "the bundled server has not applied the whole log of this node's member";
            return Err(RecoverError::Unfit(text.to_owned()));
        }
        Ok(copy)
    }

    /// Builds a new member from the copy's database, and puts it in the place of the old one.
    /// `spec` gets the copy's revision.
    pub(super) async fn restore(
        self,
        place: Place,
        now_ms: i64,
        spec: impl FnOnce(i64) -> Result<RebuildSpec, RecoverError> + Send + 'static,
    ) -> Result<(), RecoverError> {
        blocking(move || {
            let source = open_database(&self.dirs.db()).map_err(failed)?;
            let spec = spec(DatabaseFacts::read(&source).map_err(failed)?.revision)?;
            swap::recover(&place, &mut DurableOps).map_err(failed)?;
            let workspace = Workspace::prepare(&place, &mut DurableOps).map_err(failed)?;
            let (dir, founding) = (workspace.build_dir(), spec.founding.clone());
            datadir::create_dirs(&FileSystem, dir).map_err(failed)?;
            let path = datadir::db_path(dir);
            let disk = FileDisk::create_new(&path).map_err(failed)?;
            let small = read_small(&source).map_err(failed)?;
            let (mut rebuild, mut pushed) =
                (Rebuild::new(disk, small, spec).map_err(failed)?, Ok(()));
            let scanned = DatabaseRecords::new(&source).scan(&mut |record| {
                let (at, value) = (record.at.revision, record.raw_value);
                let tombstone = record.at.tombstone;
                if pushed.is_ok() {
                    pushed = rebuild.push(&SourceRecord {
                        main: at.main,
                        sub: at.sub,
                        tombstone,
                        value,
                    });
                }
                Ok(())
            });
            scanned.map_err(failed).and(pushed.map_err(failed))?;
            let (disk, built) = rebuild.finish().map_err(failed)?;
            drop(disk);
            let scope =
                HashScope { revision: built.revision, compact_revision: built.compact_revision };
            let found =
                open_database(&path).and_then(|db| hashkv_of(&db, scope)).map_err(failed)?;
            if found != hashkv_of(&source, scope).map_err(failed)? {
                return Err(RecoverError::Unfit(
                    "the new database differs from the old".to_owned(),
                ));
            }
            datadir::write_member(&FileSystem, dir, &founding).map_err(failed)?;
            workspace.swap_in(&mut DurableOps, now_ms).map(drop).map_err(failed)
        })
        .await
    }
}

/// The index that the log has committed, if the database lacks entries up to it.
fn unapplied(dirs: &MemberDirs) -> Result<Option<u64>, SurveyError> {
    let facts = survey(&FileSystem, dirs)?;
    let committed = facts.log.map_or(0, |log| log.summary.hard_state.commit);
    Ok((committed > facts.database.map_or(0, |it| it.consistent_index)).then_some(committed))
}

/// Moves the member's data aside, and leaves an empty directory.
pub(super) fn make_room(place: &Place, now_ms: i64) -> Result<(), RecoverError> {
    swap::recover(place, &mut DurableOps).map_err(failed)?;
    let workspace = Workspace::prepare(place, &mut DurableOps).map_err(failed)?;
    let wal = datadir::wal_dir(workspace.build_dir());
    let empty = if place.log_dir.is_some() { &wal } else { wal.parent().unwrap_or(&wal) };
    holdfast_vault::ownership::create_private_folders(empty).map_err(cannot("create", empty))?;
    workspace.swap_in(&mut DurableOps, now_ms).map(drop).map_err(failed)
}

/// What the directories hold. `may_replay`: whether the exact revision is worth a copy if the
/// database is behind the vault.
pub(super) async fn look(dirs: &MemberDirs, contents: &Contents, may_replay: bool) -> Seen {
    if !dirs.db().exists() {
        return Seen::Absent("has no data".to_owned());
    }
    let copy = match Copy::if_in_use(dirs).await {
        Ok(copy) => copy,
        Err(error) => return Seen::Mute(error.to_string()),
    };
    let runs = copy.is_some();
    let still = copy.as_ref().map_or(dirs, |copy| &copy.dirs);
    let mut data = match read(still, contents).await {
        Ok(data) if runs && data.member_id == 0 => {
            return Seen::Mute("its log cannot be read".into());
        }
        Ok(data) => data,
        Err(reason) if runs => return Seen::Mute(reason.to_string()),
        Err(reason) => return Seen::Absent(format!("has data that cannot be used: {reason}")),
    };
    if may_replay && data.revision < contents.revision && matches!(unapplied(still), Ok(Some(_))) {
        let replayed = async { read(&Copy::replayed(still).await.ok()?.dirs, contents).await.ok() };
        if let Some(Data { revision, history, .. }) = replayed.await {
            (data.revision, data.history) = (revision, history);
        }
    }
    Seen::Holding(data)
}

async fn read(dirs: &MemberDirs, contents: &Contents) -> Result<Data, RecoverError> {
    let (dirs, contents) = (dirs.clone(), contents.clone());
    blocking(move || {
        let log = survey(&FileSystem, &dirs).ok().and_then(|facts| facts.log);
        let ids = log.map(|log| (log.summary.metadata.cluster_id, log.summary.metadata.node_id));
        let (cluster_id, member_id) = ids.unwrap_or_default();
        let (facts, found) = read_database(&dirs.db(), &contents)?;
        let member = |it: holdfast_core::membership::Member| Member {
            id: it.id,
            name: it.name,
            peer_urls: it.peer_urls,
            client_urls: it.client_urls,
            is_learner: it.is_learner,
        };
        Ok(Data {
            // Without the log, only the records tell whose data it is.
            cluster_id: if ids.is_some() { cluster_id } else { contents.cluster_id },
            member_id,
            revision: facts.revision,
            history: contents.compare(cluster_id, facts.revision, &found),
            members: facts.members.into_iter().map(member).collect(),
        })
    })
    .await
}

fn read_database(path: &Path, contents: &Contents) -> Result<(DatabaseFacts, Found), RecoverError> {
    let db = open_database(path).map_err(failed)?;
    faults_line(&check_database(&db)).map_or(Ok(()), |faults| Err(RecoverError::Unfit(faults)))?;
    let wanted = contents.sample.marks();
    let small = read_small(&db).map_err(failed)?;
    let is_of_then =
        CompactionMarks::read(&small).map_err(failed)?.effective() <= contents.revision;
    let (mut found, mut keys) = (Found { is_of_then, ..Found::default() }, KeyFacts::default());
    let scanned = DatabaseRecords::new(&db).scan(&mut |record| {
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
    let facts = scanned.and_then(|()| DatabaseFacts::of(&small, keys));
    Ok((facts.map_err(failed)?, found))
}
