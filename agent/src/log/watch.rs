//! Keeps a watch on all keys, and decides when an object is sealed.
//!
//! Once in each `recoveryPoint` a linearizable read gives the cluster's revision. The object is
//! sealed when the watch has reached it. That proves up to which time the log is complete, and
//! shows a member that has fallen silent. Each new watch first asks whether etcd still has the
//! log's last records.
//!
//! Upstream's etcd splits a response into fragments in quadratic time, minutes for a deletion of
//! 70,000 keys. So fragments are asked for only to get past large values.

use super::Incident;
use super::events::{Assembler, WatchFault, stored};
use super::pacing::{self, without_pauses};
use super::recorder::Recorder;
use super::source::Source;
use super::term::End;
use crate::env::WallClock;
use crate::etcd::continuity::{Continuity, compact_revision};
use crate::etcd::leases::{self, KnownLeases};
use crate::etcd::survey::{ConnectError, connect_with_limit};
use crate::report::attempts::Attempts;
use crate::report::problems::Kind;
use futures::{FutureExt, Stream, StreamExt, stream};
use holdfast_api::client::{Client, ClientError, Member};
use holdfast_api::etcdserverpb::watch_request::RequestUnion;
use holdfast_api::etcdserverpb::{
    RangeRequest, ResponseHeader, WatchCreateRequest, WatchRequest, WatchResponse,
};
use holdfast_vault::chain::ChainError;
use holdfast_vault::proto::LeaseList;
use std::cell::RefCell;
use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, timeout};

/// The largest response.
const MESSAGE_LIMIT_BYTES: usize = 64 << 20;
/// The most revisions in a response.
const RESPONSE_REVISIONS: i64 = 1_000;
/// Upstream's etcd takes about a second to split a response with this many deletions.
const FRAGMENTED_DELETIONS: i64 = 10_000;
/// How long revisions wait beyond their time for a read or for a lease.
const MAX_DELAY: Duration = Duration::from_millis(500);
/// After this many faults at one revision, that revision counts as lost.
const FAULTS: u32 = 3;

/// Why a watch has ended.
#[derive(Debug, thiserror::Error)]
enum Interruption {
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error(transparent)]
    Etcd(#[from] ClientError),
    #[error("the watch has ended: {0}")]
    Closed(String),
    #[error("the watch does not send revision {0}")]
    Silent(i64),
    #[error(transparent)]
    Fault(#[from] WatchFault),
    #[error("etcd has compacted revision {0}")]
    Compacted(i64),
    #[error("etcd sends more than 64 MiB at once")]
    Oversized,
    #[error("the watch needs no fragments any more")]
    CaughtUp,
    #[error("the agent is ending")]
    Drained,
    #[error("a deletion of about {0} keys is too large for it")]
    MassDeletion(i64),
    #[error("the member differs from the others")]
    Diverged,
    #[error("no member of the majority answers")]
    NoSoundMember,
    #[error("{0}")]
    OtherHistory(String),
    #[error(transparent)]
    Seal(#[from] ChainError),
}

/// A linearizable read: all that etcd had acknowledged at `time_ms` has at most this `revision`.
#[derive(Clone, Copy)]
struct Mark {
    revision: i64,
    raft_term: u64,
    compact_revision: i64,
    time_ms: i64,
    asked: Instant,
}

/// One watch.
struct Session {
    assembler: Assembler,
    heard: Instant,
    /// When the last mark that the watch has reached was asked for.
    marked: Instant,
    /// Whether the last questions about leases were not all answered.
    lacks_leases: bool,
}

impl Recorder<'_> {
    /// Records until the agent ends, sealing fails, or a new timeline has begun because etcd left
    /// this one.
    pub(super) async fn run(&mut self) -> Result<End, ChainError> {
        let mut attempts = self.log.context.attempts(Kind::LogWatch, "");
        let (mut faults, mut fragments_through) = ((0, 0), 0);
        let mut is_last_attempt = false;
        loop {
            let Err(error) = self.follow(fragments_through, &mut attempts).await;
            if self.has_news() {
                self.seal()?;
            }
            self.log.spool.has_room().await;
            let (text, next) = (error.to_string(), self.through() + 1);
            match error {
                Interruption::Seal(error) => return Err(error),
                Interruption::OtherHistory(_) => {
                    self.log.leave_timeline(self.writer.last().timeline_id.clone(), &text).await;
                    break;
                }
                // A compaction may have removed records of its own revision too.
                Interruption::Compacted(revision) => self.skip_to(
                    revision.max(next),
                    "etcd compacted them before they were read".to_owned(),
                )?,
                Interruption::CaughtUp => continue,
                Interruption::Drained => return Ok(End::Drained),
                // Another agent may reach a member of the majority.
                Interruption::NoSoundMember => break,
                Interruption::Fault(WatchFault::TooLarge(revision)) => {
                    self.skip_to(revision, text.clone())?;
                }
                Interruption::MassDeletion(_) => {
                    self.skip_to(self.object.served_revision.max(next), text.clone())?;
                }
                Interruption::Oversized if fragments_through < next => {
                    fragments_through = self.object.served_revision.max(next);
                    continue;
                }
                // etcd does not split what it has queued before it confirmed the watch.
                Interruption::Oversized | Interruption::Fault(_) => {
                    faults = (next, if faults.0 == next { faults.1 + 1 } else { 1 });
                    match faults.1 {
                        1 if matches!(error, Interruption::Fault(_)) => {
                            self.log.report(Incident::until(next - 1, text.clone()));
                        }
                        FAULTS.. if self.object.served_revision >= next => {
                            self.skip_to(self.object.served_revision, text.clone())?;
                        }
                        _ => {}
                    }
                }
                _ => {}
            }
            if is_last_attempt {
                break;
            }
            // When the agent stops, it makes one last attempt, because etcd may be back already.
            is_last_attempt = self.log.shutdown.unless(attempts.failed(text)).await.is_none();
        }
        Ok(End::Over)
    }

    /// Runs one watch until it is interrupted. It asks for fragments up to `fragments_through`.
    async fn follow(
        &mut self,
        fragments_through: i64,
        attempts: &mut Attempts<'_>,
    ) -> Result<Infallible, Interruption> {
        let log = self.log;
        let (etcd, every) = (&log.context.config.etcd, log.config.recovery_point);
        let client = connect_with_limit(etcd, MESSAGE_LIMIT_BYTES)?;
        let others;
        let (mut member, mut header) = client.serving().await?;
        member.check_keys().await?;
        if let Source::Differs(sound) = log.check_source(&client, member, header.member_id).await {
            let sound = sound.into_iter().map(|member| member.with_limit(MESSAGE_LIMIT_BYTES));
            others = Client::of(sound).ok_or(Interruption::NoSoundMember)?;
            (member, header) = others.serving().await?;
        }
        let mut differing = pin!(log.until_differing(&client, member, header.member_id));
        let has_fragments = self.through() < fragments_through;
        let (mut session, mut responses) = self.begin(member, has_fragments).await?;
        let clock = &log.context.env.clock;
        let mut marks = pin!(marks(member, clock, every, self.object.compact_revision));
        let known = self.leases.clone();
        let mut lists = pin!(lease_lists(member, &known, every));
        let (mut wanted, mut due, mut last) = (log.link.wanted.subscribe(), None::<Mark>, None);
        // A stop records all that etcd has acknowledged before it.
        let mut stop = pin!(log.shutdown.wait().then(|()| member.linearizable_header()).fuse());
        loop {
            let mut may_pause = false;
            let latest = self.unsealed_since.unwrap_or_else(Instant::now) + every + MAX_DELAY;
            tokio::select! {
                response = responses.message() => {
                    if log.is_outvoted(header.member_id) {
                        return Err(Interruption::Diverged);
                    }
                    if response.as_ref().is_err_and(is_too_large) {
                        return Err(self.oversized(member).await?);
                    }
                    let response = member.check("Watch", response.map(tonic::Response::new))?;
                    may_pause = self.allows_pause(response.as_ref());
                    without_pauses(self.receive(member, &mut session, response)).await?;
                }
                Some(mark) = marks.next() => due = Some(self.next_mark(due, mark?, &session)?),
                Some(list) = lists.next() => self.add_leases(list),
                () = &mut differing => return Err(Interruption::Diverged),
                header = &mut stop => last = Some(header?.revision),
                _ = wanted.changed() => {}
                () = tokio::time::sleep_until(latest) => {}
            }
            let (after, through) = (self.object.after_revision, self.through());
            let is_wanted = (after + 1..=through).contains(&wanted.borrow());
            let mut seals = is_wanted || self.has_news() && Instant::now() >= latest;
            if let Some(mark) = due.take_if(|mark| mark.revision <= through) {
                if log.is_outvoted(header.member_id) {
                    return Err(Interruption::Diverged);
                }
                attempts.succeeded();
                (self.object.complete_ms, session.marked) = (mark.time_ms, mark.asked);
                seals |= self.writer.last().number == 0
                    || self.has_news()
                    || self.sealed_at.elapsed() + MAX_DELAY >= self.log.config.heartbeat();
            }
            if seals {
                self.seal_and_wait().await?;
            }
            if last.is_some_and(|last| last <= through) {
                return Err(Interruption::Drained);
            }
            let is_awaited = due.is_some() || *wanted.borrow() > through || log.shutdown.is_set();
            pacing::set_pause(may_pause && !is_awaited);
            if has_fragments && through >= fragments_through {
                return Err(Interruption::CaughtUp);
            }
        }
    }

    fn allows_pause(&self, response: Option<&WatchResponse>) -> bool {
        let bytes = response.map_or(0, prost::Message::encoded_len);
        self.log.pace.borrow_mut().allows_pause(Instant::now().into_std(), bytes as u64)
    }

    /// Finds out whether a response was too large because of its values, or because of a deletion.
    async fn oversized(&mut self, member: &Member) -> Result<Interruption, ClientError> {
        let (served, through) = (member.linearizable_header().await?.revision, self.through());
        self.object.served_revision = self.object.served_revision.max(served);
        let count = async |revision| {
            let all = RangeRequest {
                key: vec![0],
                range_end: vec![0],
                count_only: true,
                revision,
                ..RangeRequest::default()
            };
            member.check("Range", member.kv().range(all).await).map(|answer| answer.count)
        };
        let deleted =
            count(through).await? - count(served.min(through + RESPONSE_REVISIONS)).await?;
        Ok(if deleted > FRAGMENTED_DELETIONS {
            Interruption::MassDeletion(deleted)
        } else {
            Interruption::Oversized
        })
    }

    /// Seals the object, and waits while the spool is full. Meanwhile etcd keeps the revisions,
    /// until it compacts them.
    async fn seal_and_wait(&mut self) -> Result<(), ChainError> {
        self.seal()?;
        self.log.spool.has_room().await;
        Ok(())
    }

    fn next_mark(
        &mut self,
        due: Option<Mark>,
        new: Mark,
        session: &Session,
    ) -> Result<Mark, Interruption> {
        self.object.served_revision = self.object.served_revision.max(new.revision);
        self.object.compact_revision = new.compact_revision;
        self.log.link.source.send_replace((self.end.cluster_id, new.raft_term));
        let mark = due.unwrap_or(new);
        if new.asked.duration_since(session.heard.max(mark.asked))
            >= self.log.context.config.etcd.request_timeout
        {
            return Err(Interruption::Silent(self.through() + 1));
        }
        Ok(mark)
    }

    async fn begin(
        &mut self,
        member: &Member,
        fragment: bool,
    ) -> Result<(Session, tonic::Streaming<WatchResponse>), Interruption> {
        let through = self.through();
        let mut watch = member.watch();
        let watching = watch.watch(all_keys_from(through + 1, fragment));
        let responses = timeout(self.log.context.config.etcd.request_timeout, watching).await;
        let responses =
            member.check("Watch", responses.map_err(|_| Interruption::Silent(through + 1))?)?;
        // The history is compared after the watch is open, so that a later swap of etcd ends it.
        let (header, compact_revision) = match self.end.ask(member).await? {
            Continuity::Continues { header, compact_revision } => (header, compact_revision),
            Continuity::Differs(reason) => return Err(Interruption::OtherHistory(reason)),
        };
        (self.end.cluster_id, self.object.compact_revision) = (header.cluster_id, compact_revision);
        self.object.served_revision = self.object.served_revision.max(header.revision);
        if compact_revision > through {
            return Err(Interruption::Compacted(compact_revision));
        }
        self.late_through(header.revision);
        let timeline = self.writer.last().timeline_id.clone();
        self.log.link.watched_after.send_replace(Some((timeline, through)));
        let session = Session {
            assembler: Assembler::new(through + 1),
            heard: Instant::now(),
            marked: Instant::now(),
            lacks_leases: false,
        };
        Ok((session, responses))
    }

    async fn receive(
        &mut self,
        member: &Member,
        session: &mut Session,
        response: Option<WatchResponse>,
    ) -> Result<(), Interruption> {
        let response = response.ok_or_else(|| Interruption::Closed("etcd closed it".to_owned()))?;
        if response.compact_revision > 0 {
            return Err(Interruption::Compacted(response.compact_revision));
        }
        if response.canceled {
            return Err(Interruption::Closed(response.cancel_reason));
        }

        let now_ms = self.log.context.env.clock.now_ms();
        let revisions = session.assembler.add(response.events, response.fragment)?;
        // The agent was paused, or has waited for its spool.
        if let Some(last) = revisions.last()
            && session.marked.elapsed() > 2 * (self.log.config.recovery_point + MAX_DELAY)
        {
            self.late_through(last.main);
        }
        let events = revisions.iter().flat_map(|revision| &revision.events);
        let earlier = session.lacks_leases.then(|| self.used_leases.keys().copied());
        // A lease is asked for once in each object, and again after a deletion, which may have been
        // its revocation.
        let has_deletion = events.clone().any(|event| event.is_delete());
        let used = events.map(|event| stored(event).lease);
        let new = used.clone().filter(|id| has_deletion || !self.current_leases.contains(id));
        let ids = new.chain(earlier.into_iter().flatten());
        // The TTLs are asked for at once, because a lease may end soon.
        let learned = timeout(MAX_DELAY, leases::learn(member, &self.leases, ids)).await;
        session.lacks_leases = !matches!(learned, Ok(Ok(())));
        if used
            .filter_map(|id| self.leases.borrow().get(&id).copied())
            .any(|lease| lease.ttl_seconds <= 0)
        {
            self.log.pace.borrow_mut().miss_lease(Instant::now().into_std());
        }
        for revision in &revisions {
            self.add(revision, now_ms);
            if self.is_full() {
                self.seal_and_wait().await?;
            }
        }
        session.heard = Instant::now();
        Ok(())
    }
}

/// The requests of a watch on all keys.
pub(super) fn all_keys_from(
    start_revision: i64,
    fragment: bool,
) -> impl Stream<Item = WatchRequest> {
    let (key, range_end) = (vec![0], vec![0]);
    let create =
        WatchCreateRequest { key, range_end, start_revision, fragment, ..Default::default() };
    let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    stream::iter([request]).chain(stream::pending())
}

fn is_too_large(status: &tonic::Status) -> bool {
    status.code() == tonic::Code::OutOfRange
}

/// Takes a mark at each interval `every`. `compacted` is the compaction revision known so far.
fn marks(
    member: &Member,
    clock: &WallClock,
    every: Duration,
    compacted: i64,
) -> impl Stream<Item = Result<Mark, ClientError>> {
    let mut ticks = tokio::time::interval(every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    stream::try_unfold((ticks, compacted), move |(mut ticks, compacted)| async move {
        ticks.tick().await;
        let (time_ms, asked) = (clock.now_ms(), Instant::now());
        let ResponseHeader { revision, raft_term, .. } =
            without_pauses(member.linearizable_header()).await?;
        let compact_revision =
            without_pauses(compact_revision(member, compacted, revision)).await?;
        Ok(Some((
            Mark { revision, raft_term, compact_revision, time_ms, asked },
            (ticks, compact_revision),
        )))
    })
}

/// The list of all leases, again and again. A long list is asked for less often.
fn lease_lists(
    member: &Member,
    known: &RefCell<KnownLeases>,
    every: Duration,
) -> impl Stream<Item = LeaseList> {
    stream::unfold(0, move |count: usize| async move {
        loop {
            tokio::time::sleep(every.max(Duration::from_millis(5 * count as u64))).await;
            match without_pauses(leases::list(member, known)).await {
                Ok(list) => {
                    let count = list.leases.len();
                    return Some((list, count));
                }
                Err(error) => tracing::debug!(%error, "Cannot list the leases."),
            }
        }
    })
}
