//! Keeps a watch on all keys, and decides when an object is sealed.
//!
//! Once in each `recoveryPoint` a linearizable read gives the cluster's revision. The object is
//! sealed when the watch has reached it. That proves up to which time the log is complete, and
//! shows a member that has fallen silent. A new watch begins with the last revision that the log
//! has already: a cluster that was rolled back has other records there.

use super::events::{Assembler, WatchFault, revision_of, stored};
use super::recorder::{Recorder, digest};
use super::{Incident, leases};
use crate::background::Outage;
use crate::survey::{ConnectError, connect_with_limit, linearizable_header};
use futures::{Stream, StreamExt, stream};
use holdfast_api::client::{ClientError, Member};
use holdfast_api::etcdserverpb::watch_request::RequestUnion;
use holdfast_api::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use holdfast_vault::chain::ChainError;
use holdfast_vault::clock::{Clock, SystemClock};
use holdfast_vault::proto::LeaseList;
use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, timeout};

/// etcd does not split what it has queued before it confirmed the watch.
const MESSAGE_LIMIT_BYTES: usize = 64 << 20;
/// How long revisions wait beyond their time for a read or for a lease.
const PATIENCE: Duration = Duration::from_millis(500);
/// After this many faults at one revision, it counts as lost.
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
    #[error("{0}")]
    OtherHistory(String),
    #[error(transparent)]
    Seal(#[from] ChainError),
}

/// Everything that etcd had acknowledged at this time has at most this revision.
#[derive(Clone, Copy)]
struct Mark {
    revision: i64,
    time_ms: i64,
    asked: Instant,
}

/// One watch.
struct Session {
    assembler: Assembler,
    /// The revision that it sends although the log has it; `None` once it has passed that.
    repeated: Option<i64>,
    /// Whether that revision has the log's last record; `None` before its first event.
    confirmed: Option<bool>,
    heard: Instant,
    /// Whether the last questions about leases were not all answered.
    lacks_leases: bool,
}

impl Recorder<'_> {
    /// Records until sealing fails, or until a new lineage has begun because etcd left this one.
    pub(super) async fn run(&mut self) -> Result<(), ChainError> {
        let mut outage = Outage::new(self.log.context, "cannot follow etcd's revisions");
        let mut faults = (0, 0);
        for attempt in 0.. {
            let Err(error) = self.follow(attempt, &mut outage).await;
            if self.has_news() {
                self.seal()?;
            }
            self.log.spool.has_room().await;
            let (text, next) = (error.to_string(), self.through() + 1);
            match error {
                Interruption::Seal(error) => return Err(error),
                Interruption::OtherHistory(_) => {
                    self.log.leave_lineage(self.writer.last().lineage_id.clone(), &text).await;
                    break;
                }
                // A compaction may have removed records of its own revision too.
                Interruption::Compacted(revision) => self.skip_to(
                    revision.max(next),
                    "etcd compacted them before they were read".to_owned(),
                )?,
                Interruption::Fault(_) => {
                    faults = (next, if faults.0 == next { faults.1 + 1 } else { 1 });
                    match faults.1 {
                        1 => self.log.report(Incident::until(next - 1, text.clone())),
                        FAULTS.. if self.object.served_revision >= next => {
                            self.skip_to(self.object.served_revision, text.clone())?;
                        }
                        _ => {}
                    }
                }
                _ => {}
            }
            outage.failed(text).await;
        }

        Ok(())
    }

    async fn follow(
        &mut self,
        attempt: usize,
        outage: &mut Outage<'_>,
    ) -> Result<Infallible, Interruption> {
        let (etcd, every) = (&self.log.context.config.etcd, self.log.config.recovery_point);
        let client = connect_with_limit(etcd, MESSAGE_LIMIT_BYTES)?;
        let member = &client.members()[attempt % client.members().len()];
        let (mut session, mut responses) = self.begin(member).await?;
        let (mut marks, mut lists) = (pin!(marks(member, every)), pin!(lease_lists(member, every)));
        let (mut wanted, mut due) = (self.log.link().wanted.subscribe(), None::<Mark>);
        loop {
            let latest = self.unsealed_since.unwrap_or_else(Instant::now) + every + PATIENCE;
            tokio::select! {
                response = responses.message() => {
                    let response = member.check("Watch", response.map(tonic::Response::new))?;
                    self.receive(member, &mut session, response).await?;
                }
                Some(mark) = marks.next() => due = Some(self.next_mark(due, mark?, &session)?),
                Some(list) = lists.next() => self.add_leases(list),
                _ = wanted.changed() => {}
                () = tokio::time::sleep_until(latest) => {}
            }
            let (after, through) = (self.object.after_revision, self.through());
            let is_wanted = (after + 1..=through).contains(&wanted.borrow());
            let mut seals = is_wanted || self.has_news() && Instant::now() >= latest;
            if let Some(mark) = due.take_if(|mark| mark.revision <= through) {
                outage.ended();
                self.object.complete_ms = mark.time_ms;
                let is_first = self.writer.last().number == 0;
                seals |= is_first
                    || self.has_news()
                    || self.sealed_at.elapsed() + PATIENCE >= self.log.config.heartbeat();
            }
            if seals {
                self.seal_and_wait().await?;
            }
        }
    }

    /// While the spool is full, etcd keeps the revisions, until it compacts them.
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
    ) -> Result<(Session, tonic::Streaming<WatchResponse>), Interruption> {
        let (header, through, ours) =
            (linearizable_header(member).await?, self.through(), self.object.etcd_cluster_id);
        if let Some(reason) = other_cluster(ours, header.cluster_id) {
            return Err(Interruption::OtherHistory(reason));
        }
        if header.revision < through {
            return Err(Interruption::OtherHistory(format!(
                "it is at revision {} and was at {through}",
                header.revision
            )));
        }
        self.object.etcd_cluster_id = header.cluster_id;
        self.object.served_revision = self.object.served_revision.max(header.revision);
        let repeated = (!self.object.last_record_digest.is_empty()).then_some(through);
        let create = WatchCreateRequest {
            key: vec![0],
            range_end: vec![0],
            start_revision: repeated.unwrap_or(through + 1),
            fragment: true,
            ..WatchCreateRequest::default()
        };
        let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let responses =
            member.watch().watch(stream::iter([request]).chain(stream::pending())).await;
        let session = Session {
            assembler: Assembler::new(through + 1),
            repeated,
            confirmed: None,
            heard: Instant::now(),
            lacks_leases: false,
        };
        Ok((session, member.check("Watch", responses)?))
    }

    async fn receive(
        &mut self,
        member: &Member,
        session: &mut Session,
        response: Option<WatchResponse>,
    ) -> Result<(), Interruption> {
        let mut response =
            response.ok_or_else(|| Interruption::Closed("etcd closed it".to_owned()))?;
        if response.compact_revision > 0 {
            return Err(Interruption::Compacted(response.compact_revision));
        }
        if response.canceled {
            return Err(Interruption::Closed(response.cancel_reason));
        }
        session.skip_repeated(&mut response, &self.object.last_record_digest)?;
        let now_ms = SystemClock.now_ms();
        let revisions = session.assembler.add(response.events, response.fragment)?;
        let events = revisions.iter().flat_map(|revision| &revision.events);
        let earlier = session.lacks_leases.then(|| self.used_leases.keys().copied());
        let ids = events.map(|event| stored(event).lease).chain(earlier.into_iter().flatten());
        // At once, because a lease may end soon. Without an answer a restore creates the lease.
        let learned = timeout(PATIENCE, leases::learn(member, &mut self.leases, ids)).await;
        session.lacks_leases = !matches!(learned, Ok(Ok(())));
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

impl Session {
    /// Removes the events of the repeated revision, and compares them with the log's last record.
    fn skip_repeated(
        &mut self,
        response: &mut WatchResponse,
        expected: &[u8],
    ) -> Result<(), Interruption> {
        let Some(revision) = self.repeated.filter(|_| !response.events.is_empty()) else {
            return Ok(());
        };
        let count =
            response.events.iter().take_while(|event| revision_of(event) == revision).count();
        for event in response.events.drain(..count) {
            *self.confirmed.get_or_insert(false) |= digest(&stored(&event).to_bytes()) == expected;
        }
        if !response.fragment || !response.events.is_empty() {
            self.repeated = None;
            if self.confirmed == Some(false) {
                return Err(Interruption::OtherHistory(format!(
                    "its revision {revision} has other records"
                )));
            }
        }
        Ok(())
    }
}

/// Why a cluster with the id `found` does not continue a log; `logged` is 0 if it is unknown.
pub(super) fn other_cluster(logged: u64, found: u64) -> Option<String> {
    (logged != 0 && logged != found)
        .then(|| format!("its cluster id is {found:x} and was {logged:x}"))
}

fn marks(member: &Member, every: Duration) -> impl Stream<Item = Result<Mark, ClientError>> {
    let mut ticks = tokio::time::interval(every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    stream::unfold(ticks, move |mut ticks| async move {
        ticks.tick().await;
        let (time_ms, asked) = (SystemClock.now_ms(), Instant::now());
        let header = linearizable_header(member).await;
        Some((header.map(|header| Mark { revision: header.revision, time_ms, asked }), ticks))
    })
}

/// The list of all leases whenever it has changed. A long list is asked for less often.
fn lease_lists(member: &Member, every: Duration) -> impl Stream<Item = LeaseList> {
    stream::unfold(
        (leases::KnownLeases::new(), Vec::new()),
        move |(mut known, before)| async move {
            loop {
                tokio::time::sleep(every.max(Duration::from_millis(5 * known.len() as u64))).await;
                match leases::list(member, &mut known).await {
                    Ok(list) if list.leases == before => {}
                    Ok(list) => return Some((list.clone(), (known, list.leases))),
                    Err(error) => tracing::debug!(%error, "Cannot list the leases."),
                }
            }
        },
    )
}
