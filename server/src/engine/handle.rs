//! What RPC handlers use of the running member: proposals, linearizable reads, response headers.
//!
//! Invariants:
//! - A write is answered once, after this member has applied its entry.
//! - A linearizable read sees everything that was acknowledged before it began.
//! - Every wait has a deadline.

use std::future::Future;

use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, RwLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use holdfast_api::etcdserverpb::alarm_request::AlarmAction;
use holdfast_api::etcdserverpb::{
    AlarmRequest, AlarmType, InternalRaftRequest, RequestHeader, ResponseHeader,
};
use holdfast_core::auth::{Identity, token};
use holdfast_core::membership::Cluster;
use holdfast_core::mvcc;
use holdfast_core::raftpb::ConfChange;
use http::HeaderMap;
use prost::Message;
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;
use tonic::Status;

use super::applied::AppliedIndex;
use super::apply_thread::{Reply, Work};
use super::database::Database;
use super::identity::Authenticator;
use super::machine::{Answer, Shared};
use super::raft_thread::{Content, Input, Proposal};
use super::raft_view::RaftView;
use super::request_ids::RequestIds;
use super::request_metrics::RequestMetrics;
use super::slow_requests::SlowRequestLog;
use super::waiters::Waiters;
use super::watching::WatchRegistry;
use crate::grpc::Refusal;
use crate::grpc::deadline::waiting_for_proposal;
use crate::grpc::metadata::{self, Peer};
use crate::locks::read;
use crate::metrics::Metrics;
use crate::peer::Transport;

/// Requests are refused while more than this many committed entries are not applied: as upstream.
const MAX_UNAPPLIED: u64 = 5_000;

/// Limits for requests.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    /// `--max-request-bytes`.
    pub(crate) request_bytes: usize,
    /// `--max-txn-ops`.
    pub(crate) txn_ops: usize,
    /// `--quota-backend-bytes`.
    pub(crate) quota_bytes: u64,
    /// `--strict-reconfig-check`.
    pub(crate) strict_reconfig: bool,
    /// How long a proposal may take: 5 s and two election timeouts, as upstream.
    pub(crate) request_timeout: Duration,
    /// `--election-timeout`.
    pub(crate) election: Duration,
}

/// The running member, for RPC handlers. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Handle {
    pub(crate) inner: Arc<Inner>,
}

/// State that all RPC handlers share.
pub(crate) struct Inner {
    pub(crate) member_id: u64,
    pub(crate) cluster_id: u64,
    pub(crate) ids: RequestIds,
    pub(crate) waiters: Waiters<Reply>,
    pub(crate) raft: Sender<Input>,
    pub(crate) work: Sender<Work>,
    pub(crate) view: Arc<RaftView>,
    pub(crate) applied: Arc<AppliedIndex>,
    pub(crate) store: mvcc::Handle,
    pub(crate) shared: Arc<Shared>,
    pub(crate) cluster: Arc<RwLock<Cluster>>,
    pub(crate) authenticator: Arc<Authenticator>,
    pub(crate) watching: WatchRegistry,
    pub(crate) limits: Limits,
    pub(crate) peers: Transport,
    pub(crate) metrics: Metrics,
    /// The last term in which this member started the leases' clocks, and when it last asked for a
    /// confirmation of its leadership that it got.
    pub(crate) lease_term: Mutex<(u64, Duration)>,
    pub(crate) started_at: Instant,
    /// `--initial-cluster-token`.
    pub(crate) cluster_token: String,
    /// `--watch-progress-notify-interval`.
    pub(crate) progress_interval: Duration,
    /// Whether RPCs are served.
    pub(crate) serving: watch::Sender<bool>,
    /// `--bcrypt-cost`.
    pub(crate) bcrypt_cost: u32,
    /// Metrics of requests.
    pub(crate) request_metrics: RequestMetrics,
    /// Logs slow reads.
    pub(crate) slow_requests: SlowRequestLog,
    /// The database's file, for sizes and snapshots.
    pub(crate) database: Arc<Database>,
    /// Held during a defragmentation, so that only one runs at a time.
    pub(crate) defragmenting: tokio::sync::Mutex<()>,
    /// `--feature-gates=StopGRPCServiceOnDefrag=true`.
    pub(crate) stops_serving_on_defrag: bool,
}

impl Handle {
    /// Time since the member's start.
    pub(crate) fn now(&self) -> Duration {
        self.inner.started_at.elapsed()
    }

    /// The header of an answer at `revision`.
    pub(crate) fn header_at(&self, revision: i64) -> ResponseHeader {
        ResponseHeader {
            cluster_id: self.inner.cluster_id,
            member_id: self.inner.member_id,
            revision,
            raft_term: self.inner.view.term(),
        }
    }

    /// The header of an answer at the current revision.
    pub(crate) fn header(&self) -> ResponseHeader {
        self.header_at(self.inner.store.revision())
    }

    /// Completes a header that has only a revision.
    pub(crate) fn fill(&self, header: &mut Option<ResponseHeader>) {
        let revision = header.as_ref().map_or(0, |known| known.revision);
        *header = Some(self.header_at(revision));
    }

    /// Proposes a request and waits until this member has applied it. The request is encoded at
    /// once, because it takes two kilobytes, which every waiting future would otherwise hold.
    pub(crate) fn propose<'a>(
        &'a self,
        identity: &Identity,
        request: InternalRaftRequest,
    ) -> impl Future<Output = Result<(Answer, i64), Status>> + Send + use<'a> {
        self.submit(self.encode(identity, request, Content::Request))
    }

    /// Proposes a request of the server itself, unless this member has stopped leading in `term`.
    pub(crate) fn propose_as_leader(
        &self,
        term: u64,
        request: InternalRaftRequest,
    ) -> impl Future<Output = Result<(Answer, i64), Status>> + Send + use<'_> {
        let root = read(&self.inner.shared.auth).server_identity();
        self.submit(self.encode(&root, request, |data| Content::AsLeader(data, term)))
    }

    /// A request's id, and the request encoded for the log.
    fn encode(
        &self,
        identity: &Identity,
        mut request: InternalRaftRequest,
        content: impl FnOnce(Bytes) -> Content,
    ) -> Result<Proposal, Status> {
        let inner = &self.inner;
        if inner.view.committed() > inner.applied.index() + MAX_UNAPPLIED {
            return Err(Refusal::RequestTooManyRequests.into());
        }
        let id = inner.ids.next();
        let (username, auth_revision) = (identity.user.clone(), identity.revision);
        request.header = Some(RequestHeader { id, username, auth_revision });
        let data = request.encode_to_vec();
        if data.len() > inner.limits.request_bytes {
            return Err(Refusal::RequestTooLarge.into());
        }
        Ok(Proposal { id, content: content(data.into()) })
    }

    /// Refuses a request that adds up to `bytes` bytes if that exceeds the quota, and raises the
    /// NOSPACE alarm; if that fails, the next request tries again. A request of 0 bytes always
    /// passes, so a full database can still be emptied.
    pub(crate) async fn check_quota(&self, bytes: usize) -> Result<(), Status> {
        let quota = self.inner.limits.quota_bytes;
        if bytes == 0
            || quota == 0
            || self.inner.database.stats().size_bytes.saturating_add(bytes as u64) < quota
        {
            return Ok(());
        }
        let nospace = AlarmType::Nospace;
        let raised = read(&self.inner.shared.alarms).list(nospace as i32);
        if !raised.iter().any(|alarm| alarm.member_id == self.inner.member_id) {
            let _ = self.raise_alarm(nospace, self.inner.member_id).await;
        }
        Err(Refusal::NoSpace.into())
    }

    /// Raises an alarm for a member, with the server's own rights.
    pub(crate) fn raise_alarm(
        &self,
        kind: AlarmType,
        member_id: u64,
    ) -> impl Future<Output = Result<(Answer, i64), Status>> + Send + '_ {
        let alarm =
            AlarmRequest { action: AlarmAction::Activate as i32, member_id, alarm: kind as i32 };
        let root = read(&self.inner.shared.auth).server_identity();
        self.propose(&root, InternalRaftRequest { alarm: Some(alarm), ..Default::default() })
    }

    /// The user that sent a request with these headers over this connection.
    pub(crate) async fn identity_of(
        &self,
        headers: &HeaderMap,
        peer: Option<&Peer>,
    ) -> Result<Identity, Status> {
        let inner = &self.inner;
        let identify = || inner.authenticator.identify(headers, peer, &inner.shared, self.now());
        let applied = inner.applied.index();
        let found = identify();
        // The login may have been answered by a member that is ahead of this one.
        if found.is_err() && metadata::token(headers).and_then(token::index_of) >= Some(applied) {
            Box::pin(self.wait_until_current()).await.map_err(|_| Refusal::InvalidAuthToken)?;
            return identify();
        }
        found
    }

    /// Proposes a membership change and waits until this member has applied it.
    pub(crate) async fn change_members(
        &self,
        change: impl FnOnce(u64) -> ConfChange,
    ) -> Result<(Answer, i64), Status> {
        let id = self.inner.ids.next();
        self.submit(Ok(Proposal { id, content: Content::Members(change(id)) })).await
    }

    async fn submit(&self, proposal: Result<Proposal, Status>) -> Result<(Answer, i64), Status> {
        let (inner, proposal) = (&self.inner, proposal?);
        let (waiter, _proposing) = (inner.waiters.register(proposal.id), waiting_for_proposal());
        let (term, mut failure) = (inner.view.term(), Unanswered(Some(&inner.request_metrics)));
        inner.raft.send(Input::Propose(proposal)).map_err(|_| Refusal::Stopped)?;
        // Never "no leader": clients take that to mean that nothing was written.
        let refusal = match timeout(inner.limits.request_timeout, waiter.answer()).await {
            Ok(Some((answer, revision))) => {
                failure.0 = None;
                return answer.map(|answer| (answer, revision));
            }
            Ok(None) => Refusal::Stopped,
            Err(_) if inner.view.term() != term => Refusal::TimeoutDueToLeaderFail,
            Err(_) => Refusal::Timeout,
        };
        Err(refusal.into())
    }

    /// Waits until everything applied so far is in the database's file. This takes as long as the
    /// disk, and a running defragmentation, take; it ends early only if the caller cancels.
    pub(crate) async fn flush(&self) -> Result<(), Status> {
        let (done, flushed) = oneshot::channel();
        self.inner.work.send(Work::Flush(done)).map_err(|_| Refusal::Stopped)?;
        flushed.await.map_err(|_| Refusal::Stopped.into())
    }

    /// Defragments the database. Continues if the caller goes away.
    pub(crate) async fn defragment(&self) -> Result<(), Status> {
        let handle = self.clone();
        let defragmenting = tokio::spawn(async move {
            let inner = &handle.inner;
            let _alone = inner.defragmenting.lock().await;
            let (done, defragmented) = oneshot::channel();
            // Set before it starts, so that health checks never report serving during a
            // defragmentation.
            inner.serving.send_replace(!inner.stops_serving_on_defrag);
            let asked = inner.work.send(Work::Defragment(done));
            let outcome = defragmented.await;
            inner.serving.send_replace(true);
            asked.map_err(|_| Refusal::Stopped)?;
            outcome.map_err(|_| Refusal::Stopped)?.map_err(Status::unknown)
        });
        defragmenting.await.map_err(|_| Status::from(Refusal::Stopped))?
    }

    /// Waits until this member has applied everything that was acknowledged before the call.
    pub(crate) async fn wait_until_current(&self) -> Result<(), Status> {
        let inner = &self.inner;
        let alone = inner.view.local_read_index();
        if alone.is_some_and(|index| inner.applied.index() >= index) {
            return Ok(());
        }
        let caught_up = async {
            let index = match alone {
                Some(index) => index,
                None => {
                    let (reader, index) = oneshot::channel();
                    inner.raft.send(Input::Read(reader)).map_err(|_| Refusal::Stopped)?;
                    index.await.map_err(|_| Refusal::Stopped)?
                }
            };
            if inner.applied.wait(index).await { Ok(()) } else { Err(Refusal::Stopped) }
        };
        match timeout(inner.limits.request_timeout, caught_up).await {
            Ok(outcome) => outcome.map_err(Status::from),
            Err(_) => {
                inner.metrics.counter("etcd_server_read_indexes_failed_total").inc();
                Err(Refusal::Timeout.into())
            }
        }
    }
}

/// Counts a proposal as failed when it is dropped, so also if its client has given up.
struct Unanswered<'m>(Option<&'m RequestMetrics>);

impl Drop for Unanswered<'_> {
    fn drop(&mut self) {
        if let Some(metrics) = self.0 {
            metrics.proposals_failed.inc();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A waiting future must not hold the request itself, which is large.
    #[test]
    fn waiting_future_is_smaller_than_a_request() {
        fn size<F>(_: impl FnOnce(&'static Handle, &Identity, InternalRaftRequest) -> F) -> usize {
            std::mem::size_of::<F>()
        }
        let request = std::mem::size_of::<InternalRaftRequest>();
        let waiting = size(|handle, identity, request| handle.propose(identity, request));
        assert!(waiting < request, "{waiting} bytes to wait, {request} a request");
    }
}
