//! The Maintenance service: status, alarms, hashes, snapshot stream, defragmentation, leader
//! transfer, downgrade.

use std::time::Instant;

use aws_lc_rs::digest::{Context, SHA256};
use holdfast_api::etcdserverpb as pb;
use holdfast_api::etcdserverpb::maintenance_server::Maintenance;
use holdfast_core::mvcc::KvHash;
use holdfast_core::versions::EtcdVersion;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::kv::unexpected;
use crate::engine::corruption;
use crate::engine::handle::Handle;
use crate::engine::machine::{Answer, status};
use crate::engine::prototext::message;
use crate::grpc::Refusal;
use crate::locks::read;
use crate::version;

type Reply<T> = Result<Response<T>, Status>;

/// Bytes of a snapshot per message. Upstream sends four times as many; larger messages cost both
/// sides memory.
const BLOB_BYTES: usize = 128 << 10;
/// Messages that may wait for a slow client.
const MAX_WAITING_BLOBS: usize = 4;

impl Handle {
    /// The errors in a status response, in upstream's format: a missing leader and raised alarms.
    fn status_errors(&self) -> Vec<String> {
        let alarms = read(&self.inner.shared.alarms).list(pb::AlarmType::None as i32);
        let errors = alarms.iter().map(|alarm| message("etcdserverpb.AlarmMember", alarm));
        let mut errors: Vec<String> = errors.collect();
        if self.inner.view.leader() == holdfast_core::raft::NOBODY {
            errors.insert(0, Refusal::NoLeader.text().to_owned());
        }
        errors
    }

    fn took(&self, histogram: &str, began: Instant) {
        self.inner.metrics.histogram(histogram).observe(began.elapsed().as_secs_f64());
    }

    /// HashKV at a revision, for a client or a peer.
    pub(in crate::engine) async fn hash_records(&self, revision: i64) -> Result<KvHash, Status> {
        let began = Instant::now();
        let hash = corruption::hash(&self.inner.store, revision).await?;
        self.took("etcd_mvcc_hash_rev_duration_seconds", began);
        Ok(hash)
    }

    /// Sends the database as it was when the reader was opened, then its SHA-256.
    fn send_database(&self, blobs: &mpsc::Sender<Result<pb::SnapshotResponse, Status>>) {
        let reader = self.inner.database.read();
        let (size, version) = (reader.size_bytes(), self.storage_version().unwrap_or_default());
        let (mut digest, mut offset) = (Context::new(&SHA256), 0u64);
        let send = |blob: Vec<u8>, remaining_bytes| {
            // No header, as in upstream.
            let answer = pb::SnapshotResponse {
                header: None,
                remaining_bytes,
                blob: blob.into(),
                version: version.clone(),
            };
            blobs.blocking_send(Ok(answer)).is_ok()
        };
        while offset < size {
            let len = usize::try_from(size - offset).unwrap_or(BLOB_BYTES).min(BLOB_BYTES);
            let mut blob = vec![0; len];
            if let Err(error) = reader.copy_at(offset, &mut blob) {
                let _ = blobs.blocking_send(Err(Status::data_loss(error.to_string())));
                return;
            }
            digest.update(&blob);
            offset += len as u64;
            if !send(blob, size - offset) {
                return;
            }
        }
        send(digest.finish().as_ref().to_vec(), 0);
    }
}

#[tonic::async_trait]
impl Maintenance for Handle {
    type SnapshotStream = ReceiverStream<Result<pb::SnapshotResponse, Status>>;

    async fn status(&self, request: Request<pb::StatusRequest>) -> Reply<pb::StatusResponse> {
        let identity = self.identity(&request).await?;
        read(&self.inner.shared.auth).check_authenticated(&identity).map_err(status)?;
        let (stats, view) = (self.inner.database.stats(), &self.inner.view);
        let signed = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
        let downgrade = read(&self.inner.cluster).downgrade().clone();
        Ok(Response::new(pb::StatusResponse {
            header: Some(self.header()),
            version: version::VERSION.to_owned(),
            db_size: signed(stats.size_bytes),
            leader: view.leader(),
            raft_index: view.committed(),
            raft_term: view.term(),
            raft_applied_index: self.inner.applied.index(),
            errors: self.status_errors(),
            db_size_in_use: signed(stats.in_use_bytes()),
            is_learner: read(&self.inner.cluster).is_local_learner(),
            storage_version: self.storage_version().unwrap_or_default(),
            db_size_quota: match self.inner.limits.quota_bytes {
                0 => -1,
                bytes => signed(bytes),
            },
            downgrade_info: Some(pb::DowngradeInfo {
                enabled: downgrade.enabled,
                target_version: downgrade.target_version,
            }),
        }))
    }

    async fn alarm(&self, request: Request<pb::AlarmRequest>) -> Reply<pb::AlarmResponse> {
        let identity = self.identity(&request).await?;

        read(&self.inner.shared.auth).check_authenticated(&identity).map_err(status)?;
        if request.get_ref().action != pb::alarm_request::AlarmAction::Get as i32 {
            self.check_admin(&identity)?;
        }
        let request = pb::InternalRaftRequest {
            alarm: Some(request.into_inner()),
            ..pb::InternalRaftRequest::default()
        };
        match self.propose(&identity, request).await? {
            (Answer::Alarms(alarms), revision) => {
                let header = Some(self.header_at(revision));
                Ok(Response::new(pb::AlarmResponse { header, alarms }))
            }
            _ => Err(unexpected()),
        }
    }

    async fn defragment(
        &self,
        request: Request<pb::DefragmentRequest>,
    ) -> Reply<pb::DefragmentResponse> {
        let identity = self.identity(&request).await?;
        self.check_admin(&identity)?;
        self.defragment().await?;
        // No header, as in upstream.
        Ok(Response::new(pb::DefragmentResponse { header: None }))
    }

    async fn hash(&self, request: Request<pb::HashRequest>) -> Reply<pb::HashResponse> {
        let identity = self.identity(&request).await?;
        self.check_admin(&identity)?;
        let (handle, began) = (self.clone(), Instant::now());
        let hashed =
            tokio::task::spawn_blocking(move || handle.inner.store.reader().view().hash()).await;
        let hash = hashed.map_err(|_| Status::from(Refusal::Stopped))?;
        let hash = hash.map_err(|error| Status::internal(error.to_string()))?;
        self.took("etcd_mvcc_hash_duration_seconds", began);
        Ok(Response::new(pb::HashResponse { header: Some(self.header()), hash }))
    }

    async fn hash_kv(&self, request: Request<pb::HashKvRequest>) -> Reply<pb::HashKvResponse> {
        let identity = self.identity(&request).await?;
        self.check_admin(&identity)?;
        let hash = self.hash_records(request.into_inner().revision).await?;
        Ok(Response::new(pb::HashKvResponse {
            header: Some(self.header()),
            hash: hash.hash,
            compact_revision: hash.compact_revision,
            hash_revision: hash.revision,
        }))
    }

    async fn snapshot(&self, request: Request<pb::SnapshotRequest>) -> Reply<Self::SnapshotStream> {
        let identity = self.identity(&request).await?;
        self.check_admin(&identity)?;
        self.flush().await?;
        let (blobs, stream) = mpsc::channel(MAX_WAITING_BLOBS);
        let handle = self.clone();
        tokio::task::spawn_blocking(move || {
            let began = Instant::now();
            handle.send_database(&blobs);
            handle.took("etcd_disk_backend_snapshot_duration_seconds", began);
        });
        Ok(Response::new(ReceiverStream::new(stream)))
    }

    async fn move_leader(
        &self,
        request: Request<pb::MoveLeaderRequest>,
    ) -> Reply<pb::MoveLeaderResponse> {
        let identity = self.identity(&request).await?;
        self.check_admin(&identity)?;
        if !self.inner.view.leads() {
            return Err(Refusal::NotLeader.into());
        }
        let target = request.into_inner().target_id;
        let is_voter = read(&self.inner.cluster).voters().any(|member| member.id == target);
        if !is_voter {
            return Err(Refusal::BadLeaderTransferee.into());
        }
        self.transfer_leadership(target).await?;
        // No header, as in upstream.
        Ok(Response::new(pb::MoveLeaderResponse::default()))
    }

    async fn downgrade(
        &self,
        request: Request<pb::DowngradeRequest>,
    ) -> Reply<pb::DowngradeResponse> {
        let identity = self.identity(&request).await?;
        self.check_admin(&identity)?;
        self.change_downgrade(request.into_inner()).await?;
        let version = read(&self.inner.cluster).version();
        let named = |version: EtcdVersion| format!("{}.{}", version.major, version.minor);
        let version = version.map(named).unwrap_or_default();
        Ok(Response::new(pb::DowngradeResponse { header: Some(self.header()), version }))
    }
}
