//! What locks and elections have in common: keys below a prefix, one per lease; the oldest key
//! wins.
//!
//! Invariants:
//! - Each waiting caller has a key of its own, which is deleted if the client goes away while it
//!   waits.
//! - A deleted key wakes one waiter, not all.
//! - Each step runs with the caller's identity, so users have the same rights here as through KV.

use std::sync::Arc;

use holdfast_api::etcdserverpb::kv_server::Kv;
use holdfast_api::etcdserverpb::lease_server::Lease;
use holdfast_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use holdfast_api::etcdserverpb::request_op::Request as Step;
use holdfast_api::etcdserverpb::response_op::Response as Done;
use holdfast_api::etcdserverpb::{
    DeleteRangeRequest, DeleteRangeResponse, InternalRaftRequest, LeaseGrantRequest, PutRequest,
    RangeRequest, RangeResponse, ResponseHeader, TxnRequest, TxnResponse, WatchResponse,
};
use holdfast_api::mvccpb::{Event, KeyValue};
use holdfast_api::txn::{created_at, step};
use holdfast_core::watch::{Delivery, Filters, WatchRange, WatchSpec, WatcherId};
use tonic::metadata::MetadataMap;
use tonic::{Extensions, Request, Status};

use crate::engine::handle::Handle;
use crate::engine::watching::{Item, Queue};
use crate::grpc::Refusal;
use crate::locks::read;

/// TTL in seconds of the lease created for a caller without one: as upstream.
const OWN_LEASE_SECONDS: i64 = 60;

/// How often the key of a caller that has gone is deleted; each attempt may wait for a leader.
const DELETE_ATTEMPTS: usize = 10;

/// The caller of an RPC: its metadata and connection, and the running member.
#[derive(Clone)]
pub(super) struct Caller {
    pub(super) handle: Handle,
    metadata: MetadataMap,
    extensions: Extensions,
}

/// A caller's key in the queue. It is deleted on drop, unless [`QueuedKey::keep`] was called.
pub(super) struct QueuedKey {
    caller: Caller,
    pub(super) key: Vec<u8>,
    /// Its create revision.
    pub(super) revision: i64,
    /// The record that the key already held.
    pub(super) found: Option<KeyValue>,
    pub(super) header: Option<ResponseHeader>,
    kept: bool,
}

/// A watch on keys; it ends when dropped.
pub(super) struct KeyWatch {
    handle: Handle,
    queue: Arc<Queue>,
    watcher: WatcherId,
}

impl Caller {
    /// Splits a request into the caller and the message.
    pub(super) fn of<T>(handle: &Handle, request: Request<T>) -> (Caller, T) {
        let (metadata, extensions, message) = request.into_parts();
        (Caller { handle: handle.clone(), metadata, extensions }, message)
    }

    fn request_for<T>(&self, message: T) -> Request<T> {
        Request::from_parts(self.metadata.clone(), self.extensions.clone(), message)
    }

    pub(super) async fn txn(&self, request: TxnRequest) -> Result<TxnResponse, Status> {
        Ok(self.handle.txn(self.request_for(request)).await.map_err(without_code)?.into_inner())
    }

    pub(super) async fn range(&self, request: RangeRequest) -> Result<RangeResponse, Status> {
        Ok(self.handle.range(self.request_for(request)).await.map_err(without_code)?.into_inner())
    }

    pub(super) async fn delete(
        &self,
        request: DeleteRangeRequest,
    ) -> Result<DeleteRangeResponse, Status> {
        Ok(self
            .handle
            .delete_range(self.request_for(request))
            .await
            .map_err(without_code)?
            .into_inner())
    }

    /// The caller's lease, or a new one.
    pub(super) async fn lease(&self, id: i64) -> Result<i64, Status> {
        if id != 0 {
            return Ok(id);
        }
        let grant = LeaseGrantRequest { id: 0, ttl: OWN_LEASE_SECONDS };
        let granted =
            self.handle.lease_grant(self.request_for(grant)).await.map_err(without_code)?;
        Ok(granted.into_inner().id)
    }

    /// Creates the caller's key below `name`, or finds the one that the lease already has.
    pub(super) async fn join_queue(
        &self,
        name: &[u8],
        lease: i64,
        value: Vec<u8>,
    ) -> Result<QueuedKey, Status> {
        let sign = if lease < 0 { "-" } else { "" };
        let key = [name, format!("/{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat();
        let put = PutRequest { key: key.clone(), value, lease, ..PutRequest::default() };
        let get = RangeRequest { key: key.clone(), ..RangeRequest::default() };
        let response = self
            .txn(TxnRequest {
                compare: vec![created_at(&key, 0)],
                success: vec![step(Step::RequestPut(put))],
                failure: vec![step(Step::RequestRange(get))],
            })
            .await?;
        let found = match response.responses.into_iter().next().and_then(|done| done.response) {
            Some(Done::ResponseRange(range)) => range.kvs.into_iter().next(),
            _ => None,
        };
        let now = response.header.as_ref().map_or(0, |header| header.revision);
        let revision = found.as_ref().map_or(now, |record| record.create_revision);
        let (caller, header) = (self.clone(), response.header);
        // A key that already existed must not be deleted.
        let kept = found.is_some();
        Ok(QueuedKey { caller, key, revision, found, header, kept })
    }

    /// Waits until no key below `name` is older than `revision`. Returns whether it had to wait.
    pub(super) async fn wait_for_turn(&self, name: &[u8], revision: i64) -> Result<bool, Status> {
        let mut waited = false;
        loop {
            let before = RangeRequest {
                max_create_revision: revision - 1,
                sort_order: SortOrder::Descend as i32,
                ..oldest_key(name)
            };
            let response = self.range(before).await?;
            let Some(record) = response.kvs.first() else { return Ok(waited) };
            waited = true;
            let from = response.header.as_ref().map_or(0, |header| header.revision);
            let range = WatchRange::of_request(&record.key, &[]);
            let range = range.map_err(|error| Status::internal(error.to_string()))?;
            let watch = self.watch(range, from, true);
            // If a compaction ended the watch, the range above decides again.
            watch.next().await?;
        }
    }

    /// Watches from revision `from` on.
    pub(super) fn watch(&self, range: WatchRange, from: i64, only_deletes: bool) -> KeyWatch {
        let filters = Filters { no_put: only_deletes, no_delete: false };
        let spec = WatchSpec { range, start_revision: from, filters };
        let queue = Arc::new(Queue::default());
        let created = |_| WatchResponse::default();
        let watcher = self.handle.inner.watching.begin(0, spec, &queue, created);
        KeyWatch { handle: self.handle.clone(), queue, watcher }
    }
}

/// Upstream's services use an internal client, whose errors keep the text and lose the code.
#[expect(clippy::needless_pass_by_value, reason = "used in `map_err`")]
fn without_code(refused: Status) -> Status {
    Status::unknown(refused.message())
}

impl KeyWatch {
    /// The next events and the store's revision. No events: they have been compacted.
    pub(super) async fn next(&self) -> Result<(i64, Vec<Event>), Status> {
        loop {
            let Some((item, has_room)) = self.queue.next().await else {
                return Err(Refusal::Stopped.into());
            };
            if has_room {
                self.handle.inner.watching.has_room(std::iter::once(self.watcher));
            }
            match item {
                Item::Response(_) => {}
                Item::Delivery(_, _, Delivery::Events { revision, events }) => {
                    return Ok((revision, events.events().to_vec()));
                }
                Item::Delivery(_, _, Delivery::Compacted { revision }) => {
                    return Ok((revision, Vec::new()));
                }
            }
        }
    }
}

impl Drop for KeyWatch {
    fn drop(&mut self) {
        self.handle.inner.watching.end(self.watcher, None);
    }
}

impl QueuedKey {
    /// Keeps the key when this is dropped.
    pub(super) fn keep(mut self) {
        self.kept = true;
    }
}

impl Drop for QueuedKey {
    fn drop(&mut self) {
        if self.kept {
            return;
        }
        let handle = self.caller.handle.clone();
        let txn = Some(delete_if(&self.key, self.revision));
        // With the server's rights, since the caller's login may have ended while it waited. If all
        // attempts fail, the key goes with its lease.
        tokio::spawn(async move {
            for _ in 0..DELETE_ATTEMPTS {
                let root = read(&handle.inner.shared.auth).server_identity();
                let request = InternalRaftRequest { txn: txn.clone(), ..Default::default() };
                if handle.propose(&root, request).await.is_ok() {
                    return;
                }
            }
        });
    }
}

/// The oldest key below `name`.
pub(super) fn oldest_key(name: &[u8]) -> RangeRequest {
    let (key, range_end) = keys_below(name);
    RangeRequest {
        key,
        range_end,
        limit: 1,
        sort_order: SortOrder::Ascend as i32,
        sort_target: SortTarget::Create as i32,
        ..RangeRequest::default()
    }
}

/// The range of the keys `name/…`.
pub(super) fn keys_below(name: &[u8]) -> (Vec<u8>, Vec<u8>) {
    ([name, b"/"].concat(), [name, b"0"].concat())
}

/// Deletes a key if its create revision is still `revision`.
pub(super) fn delete_if(key: &[u8], revision: i64) -> TxnRequest {
    let delete = DeleteRangeRequest { key: key.to_vec(), ..DeleteRangeRequest::default() };
    TxnRequest {
        compare: vec![created_at(key, revision)],
        success: vec![step(Step::RequestDeleteRange(delete))],
        failure: Vec::new(),
    }
}
