//! One term of the elected agent: takes over in the vault, records, and hands over.

use super::LogError;
use super::election::Lease;
use super::recorder::Recorder;
use super::rival;
use super::source::Source;
use super::{Incident, Log, Role};
use crate::admission::{
    Admission, Cluster, Facts, Question, Refusal, Request, Wait, admit, has_other_writer,
};
use crate::etcd::continuity::{Continuity, HistoryEnd};
use crate::report::attempts::Attempts;
use crate::report::problems::Kind;
use crate::report::state::ClusterMark;
use holdfast_api::client::Client;
use holdfast_policies::duration::millis;
use holdfast_vault::Vault;
use holdfast_vault::access::Access;
use holdfast_vault::chain::ChainError;
use holdfast_vault::log::{self, NewEpoch};
use holdfast_vault::proto::{LogObject, LogPosition};
use jiff::Timestamp;
use std::time::Duration;
use tokio::time::Instant;

/// How long a stop waits for the watch to reach etcd's last revision.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Why a term has ended.
pub(super) enum End {
    /// Another agent has the lease or the epoch.
    Replaced,
    /// The log needs a new epoch, or this agent ends.
    Over,
    /// This agent ends, and has recorded all that etcd had acknowledged before.
    Drained,
}

impl Log<'_> {
    #[holdfast_vault::boxed(?Send)]
    pub(super) async fn term(
        &self,
        mut lease: Lease,
        attempts: &mut Attempts<'_>,
    ) -> Result<(), LogError> {
        // Other threads wake at the epoch's commit, and must not leave their work to another agent.
        self.set_role(Role::Undecided);
        let take_over = async |vault: &mut Vault| self.take_over(vault, &mut lease).await;
        let mut recorder = match self.shutdown.unless(self.context.vault.lend(take_over)).await {
            Some(Ok(Some(recorder))) => recorder,
            other => {
                lease.resign().await;
                return other.transpose().map(drop);
            }
        };
        attempts.succeeded();
        let (own, keys) = (recorder.writer.last().clone(), recorder.writer.access().clone());
        let ended = tokio::select! {
            () = lease.hold(self.link.is_store_away.subscribe()) => Ok(End::Replaced),
            end = self.watch_chain(&own, &keys) => Ok(end),
            ended = recorder.run() => ended,
            () = self.until_forked(own.epoch) => Ok(End::Over),
            () = self.drain_timeout() => Ok(End::Over),
        };
        self.set_role(Role::Undecided);
        if self.shutdown.is_set() && matches!(ended, Ok(End::Over)) {
            tracing::warn!(
                revision = recorder.through(),
                "The agent is stopping, and could not confirm that the revision log has etcd's \
                 last writes. The next agent records any later ones that etcd still has."
            );
        }
        if recorder.has_news() {
            recorder.seal()?;
        }
        if !matches!(ended, Ok(End::Replaced)) {
            // The successor then begins after the last object. If it does not, the epochs overlap.
            let _ = tokio::time::timeout(Duration::from_secs(3), self.spool.emptied()).await;
            lease.resign().await;
        }
        Ok(ended.map(drop)?)
    }

    /// Ends when the watch has had its time to catch up at a stop.
    pub(super) async fn drain_timeout(&self) {
        self.shutdown.wait().await;
        tokio::time::sleep(DRAIN_TIMEOUT).await;
    }

    /// Continues after the last log object of the timeline, or else after the newest snapshot.
    /// `None`: a new timeline had to begin first, or the last writer had to be watched.
    async fn take_over(
        &self,
        vault: &mut Vault,
        lease: &mut Lease,
    ) -> Result<Option<Recorder<'_>>, LogError> {
        vault.refresh().await?;
        let state = self.context.shared.lock().state.clone();
        let is_doubted = has_other_writer(vault.head(), &state)
            && self.silent_epoch.get() != vault.head().epoch
            && !self.renewals.borrow().is_recent();
        if !is_doubted && state.refused.is_none() {
            lease.keep();
        }
        let latest = vault.chain().catalogue().latest().cloned().unwrap_or_default();
        let stored = log::Log::list_ends(vault.chain()).await?;
        let served_revision = stored.newest().await?.map_or(0, |last| last.message.served_revision);
        let (end, last) = HistoryEnd::of(vault, &stored).await?;
        // The agent of another cluster has a lease of its own, and must not replace the right one.
        let is_compacted = match self.continuity(&end, &lease.client).await? {
            Continuity::Continues { header, compact_revision } => {
                self.link.source.send_replace((header.cluster_id, header.raft_term));
                compact_revision > end.revision.max(latest.revision)
            }
            Continuity::Differs(reason) => {
                let leaving = async {
                    if self.link.incident().is_none_or(|open| open.left_timeline.is_none()) {
                        self.leave_timeline(latest.timeline_id.clone(), &reason).await;
                    }
                    // If this cluster is refused, its other agents should find that out too.
                    lease.resign().await;
                    self.link.incident_closed().await;
                };
                // Any agent of this cluster may begin the new timeline.
                let poll = self.context.config.timings.chain_poll;
                tokio::select! {
                    () = leaving => {}
                    () = until_replaced(vault, &latest.timeline_id, poll) => {}
                }
                return Ok(None);
            }
        };
        self.close_settled_incident(&latest.timeline_id);
        let request = Request::Log { is_doubted, is_compacted, has_log: last.is_some() };
        if !self.is_admitted(vault, lease, request).await? {
            return Ok(None);
        }
        lease.keep();
        vault.chain().check_head().await?;
        // The log is worth more. The next backup fails for the same reason, which is an alarm.
        if let Err(error) = self.context.vault.ensure_readable(vault).await {
            tracing::warn!(%error, "Cannot make sure that the key file opens the vault.");
        }
        let from_snapshot = LogObject { unbroken_after: latest.revision, ..LogObject::default() };
        let start = last.map_or(from_snapshot, |last| last.message.clone());
        let policy = self.context.policy(vault.chain()).await.map_err(ChainError::from)?;
        let new = NewEpoch {
            timeline_id: latest.timeline_id,
            after_revision: end.revision,
            served_revision,
            window_ms: policy.window_ms.unwrap_or(millis(self.config.window)),
            host: self.context.config.host.clone(),
        };
        let writer = vault.begin_epoch(&new).await?;
        tracing::info!(
            epoch = writer.last().epoch,
            after_revision = new.after_revision,
            "Took over the revision log."
        );
        self.link.stored.send_replace(new.after_revision);
        self.context.metrics.log.revision.set(new.after_revision);
        // A backup audits the log only if it finds this agent to be the writer.
        self.follow(writer.last());
        self.set_role(Role::Active);
        self.report_gap(start.unbroken_after, latest.revision);
        self.catch_up(latest.taken_ms);
        Ok(Some(Recorder::new(self, writer, &start, end)))
    }

    /// Records in the agent's state that it writes this epoch, and from which cluster.
    fn follow(&self, own: &LogPosition) {
        let (cluster_id, raft_term) = *self.link.source.borrow();
        let mark = ClusterMark::new(&own.timeline_id, cluster_id, raft_term);
        self.context.shared.lock().state.follow(ClusterMark { epoch: own.epoch, ..mark });
    }

    /// Reports a gap in the log that ends after the newest snapshot's `revision`.
    fn report_gap(&self, end: i64, revision: i64) {
        if end > revision {
            let text = format!("the revision log has a gap up to revision {end}");
            self.report(Incident::until(end, text));
        }
    }

    /// Closes an incident about an earlier timeline than this one.
    fn close_settled_incident(&self, timeline: &[u8]) {
        if let Some(settled) = self
            .link
            .incident()
            .filter(|open| open.left_timeline.as_ref().is_some_and(|left| left != timeline))
        {
            self.link.close(&settled);
            if self.context.shared.lock().state.failures > 0 {
                self.link.backup_wanted.notify_one();
            }
        }
    }

    /// Asks for the scheduled backup that this agent has left to a writer that did not take it.
    fn catch_up(&self, taken_ms: i64) {
        let due = Timestamp::from_millisecond(taken_ms).ok();
        let due = due.and_then(|taken| self.context.backups.next_after(taken));
        let last_backup_ms = self.context.shared.lock().state.last_backup_ms;
        if due.is_some_and(|due| due.as_millisecond() <= last_backup_ms) {
            self.ask_for_backup();
        }
    }

    /// Asks for a backup, unless one is running. One that has failed is repeated anyway.
    fn ask_for_backup(&self) {
        if self.context.shared.lock().state.failures == 0 && !*self.link.is_in_backup.borrow() {
            self.link.backup_wanted.notify_one();
        }
    }

    /// Whether the cluster continues the vault. One member that differs does not speak for it.
    pub(super) async fn continuity(
        &self,
        end: &HistoryEnd,
        client: &Client,
    ) -> Result<Continuity, LogError> {
        let (member, header) = client.serving().await?;
        member.check_keys().await?;
        let own = end.ask(member).await?;
        if (matches!(own, Continuity::Differs(_)) || self.is_outvoted(header.member_id))
            && let Source::Differs(others) =
                self.check_source(client, member, header.member_id).await
        {
            let others = Client::of(others).ok_or(LogError::Outvoted)?;
            return Ok(end.ask(others.serving().await?.0).await?);
        }
        Ok(own)
    }

    /// Fails if this cluster is refused. `false`: the last writer had to be watched first.
    async fn is_admitted(
        &self,
        vault: &mut Vault,
        lease: &mut Lease,
        request: Request<'_>,
    ) -> Result<bool, LogError> {
        let (state, epoch) = (self.context.shared.lock().state.clone(), vault.head().epoch);
        let own = Cluster::new(vault.head(), self.link.source.borrow().0, 0);
        let mut facts = Facts::new(vault, &state);
        facts.answers.cluster = Some(own.clone());
        self.silent_epoch.take();
        loop {
            match admit(&facts, request) {
                Admission::Ask(question) => {
                    if question == Question::Twin {
                        self.link.has_rival.send_replace(true);
                        lease.resign().await;
                    }
                    rival::answer::<LogError>(
                        self.context,
                        vault,
                        &lease.client,
                        question,
                        &mut facts,
                    )
                    .await?;
                }
                Admission::Continue { .. } if facts.answers.twin_sign.is_some() => {
                    self.silent_epoch.set(epoch);
                    return Ok(false);
                }
                Admission::Continue { .. } => {
                    self.link.has_rival.send_replace(false);
                    return Ok(true);
                }
                Admission::Wait(wait @ Wait::Snapshot) => {
                    self.ask_for_backup();
                    return Err(LogError::Wait(wait));
                }
                Admission::Wait(_) => return Ok(false),
                Admission::Refuse(Refusal::StillWritten { sign, .. }) => {
                    return Err(self.refuse_twin(own.mark, sign));
                }
                // Only a backup ends a refusal.
                _ => {
                    self.link.has_rival.send_replace(true);
                    self.ask_for_backup();
                    return Err(LogError::Refused);
                }
            }
        }
    }

    /// Keeps this cluster, `own`, from writing until a backup finds it to be the vault's.
    pub(super) fn refuse_twin(&self, own: ClusterMark, sign: String) -> LogError {
        self.context.shared.lock().state.refused = Some(ClusterMark { is_twin: true, ..own });
        self.link.has_rival.send_replace(true);
        self.link.backup_wanted.notify_one();
        LogError::Rival(sign)
    }

    /// Ends when the chain ends the epoch. While the store is away, nothing can.
    /// `keys`: those with which the epoch was begun.
    async fn watch_chain(&self, own: &LogPosition, keys: &Access) -> End {
        let index_key = |access: &Access| access.current_index_key().map(|key| key.id());
        let (began, first_index_key, mut commits) =
            (Instant::now(), index_key(keys), self.context.vault.commits());
        let mut attempts = self.context.attempts(Kind::LogChain, "");
        let poll = self.context.config.timings.chain_poll;
        loop {
            let vault = match self.context.vault.current().await {
                Ok(vault) => vault,
                Err(error) => {
                    self.context.shared.lock().state.lose_contact();
                    // The upload reports a store that takes nothing.
                    if *self.link.is_store_away.borrow() {
                        attempts.succeeded();
                    } else {
                        attempts.note(&error.to_string());
                    }
                    tokio::time::sleep(poll / 3).await;
                    continue;
                }
            };
            attempts.succeeded();
            let head = vault.head();
            let listed = head.log_epochs().iter().find(|epoch| epoch.epoch == own.epoch);
            self.bundled_epoch.replace(listed.filter(|_| head.packs_log).cloned());
            let is_current =
                head.timeline.as_ref().is_some_and(|now| now.timeline_id == own.timeline_id);
            // The writer of another timeline may be in another cluster, with a lease of its own.
            if is_current && head.epoch > own.epoch {
                return End::Replaced;
            }
            if listed.is_none()
                || !is_current
                || !vault.access().shares_keys_with(keys)
                || index_key(keys) != first_index_key
                || began.elapsed() > log::LONGEST_EPOCH
            {
                break;
            }
            if vault.chain().lacks_log_key(own.epoch).await {
                tracing::error!(
                    epoch = own.epoch,
                    "The wrapped keys of the revision log are lost."
                );
                break;
            }
            self.follow(own);
            let newer = commits.wait_for(|newest| *newest > head.number);
            drop(tokio::time::timeout(poll, newer).await);
        }
        End::Over
    }
}

/// Waits until the vault has another timeline.
async fn until_replaced(vault: &mut Vault, timeline: &[u8], poll: Duration) {
    while vault.head().timeline.as_ref().is_some_and(|now| now.timeline_id == timeline) {
        tokio::time::sleep(poll / 3).await;
        // The backups report a store that is away.
        let _ = vault.poll().await;
    }
}
