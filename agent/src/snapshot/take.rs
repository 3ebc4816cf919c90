//! The first half of a backup: everything that is asked of etcd.
//!
//! One member's stream is written into the encrypted spool. If the stream fails, the next healthy
//! member is asked in the same backup, and the failure is remembered. HashKV is asked of the member
//! that gave the stream. The snapshot needs etcd no more, and is deleted when it is dropped.

use super::facts::{self, DatabaseCounts, StreamFacts};

use super::{Backup, BackupError};

use crate::etcd::contested::Streamed;
use crate::etcd::failures::{self, FailedMember};
use crate::etcd::hash;
use crate::etcd::member::{self, Choice, Survey};
use crate::etcd::stream::{self as source, Deadlines, Received};
use crate::etcd::survey;

use crate::admission;
use crate::snapshot::audit::{LogSource, Logged};
use crate::snapshot::whole::{self, ReaderError, Scan, SpoolReader, Spooled};
use crate::stop::{Stop, StopOnDrop};
use holdfast_api::client::Client;
use holdfast_api::etcdserverpb::SnapshotRequest;
use holdfast_bolt::Db;
use holdfast_core::meta::Restored;
use holdfast_restore::spool::{Spool, SpoolWriter};
use holdfast_vault::Vault;
use holdfast_vault::proto::HashKv;
use holdfast_vault::snapshot::Source;
use std::sync::{Arc, OnceLock};

/// A member's snapshot, ready to be stored. It is in memory or encrypted in the spool until it is
/// dropped.
pub struct MemberSnapshot {
    pub(super) client: Client,
    pub(super) content: Content,
    pub(super) choice: Choice,
    pub(super) linearizable: bool,
    /// Whether it contains everything that was committed when the quorum was read.
    pub(super) reached: bool,
    /// A message for each of etcd's CORRUPT alarms.
    pub(super) alarms: Vec<String>,

    /// The size of the stream.
    pub(crate) stream_bytes: u64,
    /// The member's revision.
    pub(crate) revision: i64,
    /// When its stream began, milliseconds since 1970.
    pub(crate) taken_ms: i64,
    pub(super) stop: Stop,
    pub(super) guard: StopOnDrop,
}

/// The content of a member's snapshot.
#[derive(Clone)]
pub(super) enum Content {
    /// The whole database.
    Whole(Arc<Spooled<Spool>>),
    /// The newest snapshot and the revision log after it.
    Log(Arc<Logged>),
}

impl Content {
    /// The source that the vault reads.
    pub(super) fn source(&self) -> Box<dyn Source> {
        match self {
            Content::Whole(spooled) => Box::new(SpoolReader::new(Arc::clone(spooled))),
            Content::Log(logged) => Box::new(LogSource::new(Arc::clone(logged))),
        }
    }

    /// HashKV as the member answered it, and as it was computed from the snapshot.
    pub(super) fn hashes(&self) -> Option<(HashKv, u32)> {
        match self {
            Content::Whole(spooled) => spooled.asked.zip(spooled.computed.get().copied()),
            Content::Log(logged) => logged.facts.hash_kv.map(|equal| (equal, equal.hash)),
        }
    }

    /// HashKV as the member answered it.
    pub(super) fn asked_hash(&self) -> Option<HashKv> {
        match self {
            Content::Whole(spooled) => spooled.asked,
            Content::Log(logged) => logged.facts.hash_kv,
        }
    }

    /// A record of the snapshot.
    pub(super) fn record(&self, revision: (i64, i64)) -> Option<Streamed> {
        match self {
            Content::Whole(spooled) => spooled.record(revision),
            Content::Log(_) => None,
        }
    }
}

/// The member that is asked, and what is known of the others.
#[derive(Clone)]
pub(super) struct Target {
    pub(super) client: Client,
    pub(super) survey: Survey,
    pub(super) choice: Choice,
}

impl MemberSnapshot {
    /// Whether the member's whole database was read.
    pub fn is_whole(&self) -> bool {
        matches!(self.content, Content::Whole(_))
    }

    /// Whether the cluster was restored by any tool: it has more revisions than raft entries.
    pub(super) fn was_restored(&self) -> bool {
        self.content.source().facts().raft_index < self.revision.unsigned_abs()
    }

    /// What Holdfast has noted when it made this cluster.
    pub(super) fn restored(&self) -> Option<Restored> {
        self.last_restore().filter(|it| it.cluster_id == self.choice.status.cluster_id)
    }

    /// What its admission to this vault depends on, for a backup that began at this time.
    pub(super) fn for_admission(&self, vault: &Vault, began_ms: i64) -> admission::Source {
        let (facts, restored) = (self.content.source().facts(), self.restored());
        let vault = Some(vault.access().cluster().to_string());
        admission::Source {
            is_whole: self.is_whole(),
            is_linearizable: self.linearizable,
            has_waited: self.taken_ms < began_ms,
            key_count: facts.key_count,
            compact_revision: facts.compact_revision,
            has_given_data: self.was_restored(),
            is_restored: restored.is_some(),
            moment: restored.as_ref().and_then(|it| it.moment),
            is_of_vault: restored.is_some_and(|it| it.vault == vault),
            lost_after_ms: self.last_restore().and_then(|it| it.lost_after_ms),
        }
    }

    fn last_restore(&self) -> Option<Restored> {
        match &self.content {
            Content::Whole(spooled) => Restored::read(&spooled.scan.small),
            Content::Log(_) => None,
        }
    }

    /// A snapshot with this content.
    pub(super) fn of(
        target: Target,
        content: Content,
        stream: &StreamFacts,
        stop: Stop,
    ) -> MemberSnapshot {
        let Target { client, survey, choice } = target;
        let facts = match &content {
            Content::Whole(spooled) => &spooled.facts,
            Content::Log(logged) => &logged.facts,
        };
        let (revision, raft_index) = (facts.revision, facts.raft_index);
        MemberSnapshot {
            reached: survey.is_reached(&choice, revision, raft_index),
            linearizable: survey.quorum_revision.is_some(),
            alarms: survey.alarms(),

            client,
            content,
            choice,
            stream_bytes: stream.bytes,
            revision,
            taken_ms: stream.taken_ms,
            guard: StopOnDrop(stop.clone()),
            stop,
        }
    }
}

impl Backup<'_> {
    /// Takes a snapshot of a member's whole database. If the member fails, the next one is asked.
    ///
    /// # Errors
    /// See [`BackupError`].
    pub async fn take(&self) -> Result<MemberSnapshot, BackupError> {
        let mut target = self.choose().await?;
        loop {
            let error = match self.take_whole(target.clone()).await {
                Ok(taken) => {
                    self.confirm(&taken.choice, taken.content.asked_hash()).await?;
                    self.remember_failures(&[], Some(taken.choice.status.member_id));
                    // The snapshot is kept, because it may be the last one.
                    if let Content::Whole(spooled) = &taken.content
                        && let Some(missing) = spooled.scan.missing
                    {
                        let reason = format!(
                            "{missing} (if it is the only member, restore an earlier state, or \
                             accept the loss with `holdfast ctl compact {}`)",
                            missing.last
                        );
                        self.member_failed(&taken.choice, &reason, true);
                    }
                    return Ok(taken);
                }
                Err(error) => error,
            };
            let Some(damaged) = error.of_member() else { return Err(error) };
            let (endpoint, member_id) = (&target.choice.endpoint, target.choice.status.member_id);
            let reason = error.to_string();
            self.member_failed(&target.choice, &reason, damaged);
            target.survey.tried.insert(member_id, reason.clone());
            let Ok(next) = member::choose(&target.survey) else { return Err(error) };
            tracing::warn!(
                endpoint,
                reason,
                next = next.endpoint,
                "The member gave no snapshot; asking another one."
            );
            target.choice = next;
        }
    }

    /// Records a member's failure, so that it is asked last. If `damaged`, it is also an alarm.
    pub(super) fn member_failed(&self, choice: &Choice, reason: &str, damaged: bool) {
        let failed = FailedMember {
            member_id: format!("{:x}", choice.status.member_id),
            endpoint: choice.endpoint.clone(),
            reason: reason.to_owned(),
            at_ms: self.now_ms,
            damaged,
        };
        self.remember_failures(&[failed], None);
    }

    fn remember_failures(&self, failed: &[FailedMember], succeeded: Option<u64>) {
        let known = &mut self.context.shared.lock().state.failed_members;
        failures::update(known, failed, succeeded, self.now_ms);
    }

    /// Asks all members for their status and chooses one.
    pub(super) async fn choose(&self) -> Result<Target, BackupError> {
        let client = self.connect().await?;
        let mut survey = self.timed("member", survey::survey(&client)).await;
        if survey.quorum_revision.is_some() {
            // The quorum may have come back since the backup began.
            self.agreement.borrow_mut().take_if(|known| known.voters.ids.is_empty());
        }
        survey.failed.clone_from(&self.context.shared.lock().state.failed_members);
        let choice = member::choose(&survey)?;
        log_choice(&survey, &choice);
        // Without a quorum, etcd 3.4 gives no list of members.
        if survey.quorum_revision.is_some() {
            client.member(&choice.endpoint)?.check_keys().await?;
        }
        Ok(Target { client, survey, choice })
    }

    async fn take_whole(&self, target: Target) -> Result<MemberSnapshot, BackupError> {
        let stop = Stop::default();
        // Dropping this future stops the thread that reads.
        let _guard = StopOnDrop(stop.clone());
        let (client, choice) = (&target.client, &target.choice);
        let received = self.timed("stream", self.stream(client, choice)).await?;
        let stream = StreamFacts::of(&received);
        let (db, expected) = blocking(move || {
            let db = Db::open(received.spool)?;
            whole::revisions(&db).map(|revisions| (db, revisions))
        })
        .await?;
        // Computing the hash takes the member some time, so it is asked while the records are read.
        let hash = |revisions| self.timed("hash", hash::ask(client, choice, revisions));
        let reading = self.timed("scan", scan(db, stop.clone()));
        let (scanned, mut asked) = tokio::join!(reading, hash(expected));
        let (db, scan) = scanned?;
        let (revision, compacted) = (scan.facts.revision, scan.compact_revision());
        if (revision, compacted) != expected {
            asked = hash((revision, compacted)).await;
        }
        let counted = DatabaseCounts {
            database: &scan.facts,
            compact_revision: compacted,
            key_count: scan.liveness.alive_keys(),
            source_bytes: stream.bytes,
        };
        let mut facts = facts::facts(choice, &counted, &stream);
        facts.set_first_missing_revision(scan.missing.map(|missing| missing.first));
        let records = scan.liveness.records();
        tracing::info!(
            revision,
            stream_bytes = stream.bytes,
            records,
            "Received the whole stream."
        );
        let stop = Stop::default();
        let spooled = Spooled {
            db,
            scan,
            facts,
            asked,
            sensitive_prefixes: self.config.vault.sensitive_prefixes(),
            stop: stop.clone(),
            computed: OnceLock::new(),
        };
        Ok(MemberSnapshot::of(target, Content::Whole(Arc::new(spooled)), &stream, stop))
    }

    fn deadlines(&self) -> Deadlines {
        let etcd = &self.config.etcd;
        Deadlines { stall: etcd.stall_timeout, whole: etcd.snapshot_timeout }
    }

    async fn stream(&self, client: &Client, choice: &Choice) -> Result<Received, BackupError> {
        let directory = self.config.spool_directory();
        let spool = SpoolWriter::create(directory, self.config.spool.size_limit.bytes());
        let spool = spool.map_err(source::SourceError::from)?;
        let member = client.member(&choice.endpoint)?;
        let answer = member.maintenance().snapshot(SnapshotRequest {}).await;
        let stream = member.check("Snapshot", answer)?;
        Ok(source::receive(stream, spool, self.deadlines(), &self.context.env.clock).await?)
    }
}

fn log_choice(survey: &Survey, choice: &Choice) {
    for other in &choice.others {
        tracing::debug!(
            endpoint = other.endpoint,
            reason = other.reason,
            "This member is not asked."
        );
    }
    let (endpoint, reason) = (&choice.endpoint, &choice.reason);
    if survey.quorum_revision.is_none() {
        tracing::warn!(endpoint, reason, "There is no quorum; taking the snapshot of this member.");
    } else {
        tracing::info!(endpoint, reason, "Asking this member.");
    }
}

/// Runs the first pass on a thread that may block.
async fn scan(db: Db<Spool>, stop: Stop) -> Result<(Db<Spool>, Scan), BackupError> {
    blocking(move || {
        let scan = Scan::read(&db, &stop)?;
        Ok((db, scan))
    })
    .await
}

pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ReaderError> + Send + 'static,
) -> Result<T, BackupError> {
    let done = holdfast_vault::blocking::run(work).await;
    done.map_err(|error| BackupError::Thread(error.to_string()))?.map_err(BackupError::Database)
}
