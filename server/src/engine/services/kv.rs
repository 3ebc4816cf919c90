//! The KV service: range, put, delete, transaction, compaction.
//!
//! Invalid requests are refused before the user is checked, as in upstream.

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_api::etcdserverpb::kv_server::Kv;
use holdfast_api::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse,
    InternalRaftRequest, PutRequest, PutResponse, RangeRequest, RangeResponse, RangeStreamResponse,
    TxnRequest, TxnResponse,
};
use holdfast_core::auth::{Access, Identity};
use holdfast_core::mvcc::{self, RangeStream};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use crate::engine::handle::Handle;
use crate::engine::machine::{Answer, status};
use crate::grpc::fast_path::{FastPath, answer};
use crate::grpc::{Method, Refusal};
use crate::locks::read;

/// Approximate size of one part of a streamed range; a large record may exceed it.
const PIECE_BYTES: usize = 1 << 20;
/// Parts that may wait for a slow client.
const MAX_WAITING_PIECES: usize = 2;
/// What a put counts against the quota besides key and value: as upstream.
const PUT_OVERHEAD_BYTES: usize = 256;

impl Handle {
    fn check_read(&self, identity: &Identity, request: &RangeRequest) -> Result<(), Status> {
        let auth = read(&self.inner.shared.auth);
        auth.check_range(identity, &request.key, &request.range_end, Access::Read).map_err(status)
    }

    fn check_not_stale(&self, identity: &Identity) -> Result<(), Status> {
        read(&self.inner.shared.auth).check_fresh(identity).map_err(status)
    }

    async fn read_range(&self, request: &Request<RangeRequest>) -> Result<RangeResponse, Status> {
        let identity = self.identity(request).await?;
        let request = request.get_ref();
        if !request.serializable {
            if read(&self.inner.cluster).is_local_learner() {
                return Err(Refusal::NotSupportedForLearner.into());
            }
            self.wait_until_current().await?;
        }
        if !request.range_end.is_empty() {
            // Reading many keys takes time and must not block the connection's other requests.
            tokio::task::yield_now().await;
        }
        self.check_read(&identity, request)?;
        let began = self.now();
        let found = self.inner.store.range(request);
        self.inner.request_metrics.record_range(self.now().saturating_sub(began), found.is_ok());
        let response = found.map_err(status)?;
        self.check_not_stale(&identity)?;
        Ok(response)
    }

    async fn read_txn(&self, request: &Request<TxnRequest>) -> Result<TxnResponse, Status> {
        let identity = self.identity(request).await?;
        let request = request.get_ref();
        if !mvcc::is_serializable(request) {
            self.wait_until_current().await?;
        }
        tokio::task::yield_now().await;
        self.check_txn_allowed(&identity, request)?;
        let response = self.inner.store.read_txn(request).map_err(status)?;
        self.inner.request_metrics.record_txn(&response);
        self.check_not_stale(&identity)?;
        Ok(response)
    }

    fn check_txn_allowed(&self, identity: &Identity, request: &TxnRequest) -> Result<(), Status> {
        let (auth, leases) = (read(&self.inner.shared.auth), read(&self.inner.shared.leases));
        auth.check_txn(identity, request, &leases).map_err(status)
    }
}

#[tonic::async_trait]
impl Kv for Handle {
    type RangeStreamStream = ReceiverStream<Result<RangeStreamResponse, Status>>;

    async fn range(
        &self,
        request: Request<RangeRequest>,
    ) -> Result<Response<RangeResponse>, Status> {
        mvcc::check_range(request.get_ref()).map_err(status)?;
        let reading = self.inner.slow_requests.start_read(request.get_ref());
        let found = self.read_range(&request).await;
        reading.done(&found);
        let mut response = found?;
        self.fill(&mut response.header);
        Ok(Response::new(response))
    }

    async fn range_stream(
        &self,
        request: Request<RangeRequest>,
    ) -> Result<Response<Self::RangeStreamStream>, Status> {
        mvcc::check_range(request.get_ref()).map_err(status)?;
        mvcc::check_range_stream(request.get_ref()).map_err(status)?;
        let identity = self.identity(&request).await?;
        let request = request.into_inner();
        if !request.serializable {
            self.wait_until_current().await?;
        }
        self.check_read(&identity, &request)?;
        let (pieces, stream) = tokio::sync::mpsc::channel(MAX_WAITING_PIECES);
        let handle = self.clone();
        tokio::task::spawn_blocking(move || {
            let reader = handle.inner.store.reader();
            for piece in RangeStream::new(reader, request, PIECE_BYTES) {
                let piece = piece.map_err(status).map(|mut response| {
                    if response.header.is_some() {
                        handle.fill(&mut response.header);
                    }
                    RangeStreamResponse { range_response: Some(response) }
                });
                let is_last = piece.is_err();
                if pieces.blocking_send(piece).is_err() || is_last {
                    return;
                }
            }
        });
        Ok(Response::new(ReceiverStream::new(stream)))
    }

    async fn put(&self, request: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        mvcc::check_put(request.get_ref()).map_err(status)?;
        let identity = self.identity(&request).await?;
        let request = request.into_inner();
        self.check_quota(put_bytes(&request)).await?;
        let request = InternalRaftRequest { put: Some(request), ..Default::default() };
        let (Answer::Put(mut response), _) = self.propose(&identity, request).await? else {
            return Err(unexpected());
        };
        self.fill(&mut response.header);
        Ok(Response::new(response))
    }

    async fn delete_range(
        &self,
        request: Request<DeleteRangeRequest>,
    ) -> Result<Response<DeleteRangeResponse>, Status> {
        mvcc::check_delete_range(request.get_ref()).map_err(status)?;
        let identity = self.identity(&request).await?;
        let request = request.into_inner();
        let request = InternalRaftRequest { delete_range: Some(request), ..Default::default() };
        let (Answer::DeleteRange(mut response), _) = self.propose(&identity, request).await? else {
            return Err(unexpected());
        };
        self.fill(&mut response.header);
        Ok(Response::new(response))
    }

    async fn txn(&self, request: Request<TxnRequest>) -> Result<Response<TxnResponse>, Status> {
        mvcc::check_txn(request.get_ref(), self.inner.limits.txn_ops).map_err(status)?;
        let mut response = if mvcc::is_read_only(request.get_ref()) {
            let reading = self.inner.slow_requests.start_read(request.get_ref());
            let found = self.read_txn(&request).await;
            reading.done(&found);
            found?
        } else {
            let identity = self.identity(&request).await?;
            let request = request.into_inner();
            self.check_quota(txn_bytes(&request)).await?;
            let request = InternalRaftRequest { txn: Some(request), ..Default::default() };
            match self.propose(&identity, request).await? {
                (Answer::Txn(response), _) => response,
                _ => return Err(unexpected()),
            }
        };
        self.fill(&mut response.header);
        Ok(Response::new(response))
    }

    async fn compact(
        &self,
        request: Request<CompactionRequest>,
    ) -> Result<Response<CompactionResponse>, Status> {
        let identity = self.identity(&request).await?;
        self.check_admin(&identity)?;
        let request = request.into_inner();
        let request = InternalRaftRequest { compaction: Some(request), ..Default::default() };
        let (answer, mut revision) = self.propose(&identity, request).await?;
        // As in upstream, only the client limits this wait: a large store takes minutes.
        if let Answer::Compacting(on_disk, refusal) = answer {
            on_disk.await.map_err(|_| Refusal::Timeout)?;
            refusal.map_or(Ok(()), Err)?;
            revision = self.inner.store.revision();
        }
        Ok(Response::new(CompactionResponse { header: Some(self.header_at(revision)) }))
    }
}

impl FastPath for Handle {
    fn serves(&self, method: &Method) -> bool {
        method.service == "etcdserverpb.KV"
            && matches!(method.name.as_str(), "Range" | "Put" | "DeleteRange" | "Txn")
    }

    fn answer(
        &self,
        method: &Method,
        request: Request<Bytes>,
    ) -> BoxFuture<'_, Result<Bytes, Status>> {
        match method.name.as_str() {
            "Range" => Box::pin(answer(request, |request| self.range(request))),
            "Put" => Box::pin(answer(request, |request| self.put(request))),
            "DeleteRange" => Box::pin(answer(request, |request| self.delete_range(request))),
            "Txn" => Box::pin(answer(request, |request| self.txn(request))),
            name => {
                let text = format!("internal error: method {name} is not on the fast path");
                Box::pin(std::future::ready(Err(Refusal::Other(text).into())))
            }
        }
    }
}

/// What a put counts against the quota.
fn put_bytes(request: &PutRequest) -> usize {
    PUT_OVERHEAD_BYTES + request.key.len() + request.value.len()
}

/// What the larger branch of a transaction counts against the quota: 0 if neither branch can put.
fn txn_bytes(request: &TxnRequest) -> usize {
    use holdfast_api::etcdserverpb::RequestOp;
    use holdfast_api::etcdserverpb::request_op::Request as Step;
    let of = |steps: &[RequestOp]| -> usize {
        steps
            .iter()
            .map(|step| match &step.request {
                Some(Step::RequestPut(put)) => put_bytes(put),
                Some(Step::RequestTxn(nested)) => txn_bytes(nested),
                _ => 0,
            })
            .sum()
    };
    of(&request.success).max(of(&request.failure))
}

/// The apply thread's answer has the wrong type.
pub(super) fn unexpected() -> Status {
    Refusal::Other("internal error: the answer does not match the type of the request".to_owned())
        .into()
}
