//! The gRPC services of the running member. Each method checks the user, the rights and the
//! request, then reads or proposes, then completes the response header.
//!
//! Unlike upstream, an invalid put over the quota is reported as invalid, not as NOSPACE; a put
//! with `ignore_value` in a range that its transaction deletes gives `key not found`; leases, their
//! keys and alarms are listed in ascending order; progress requests are answered after a compaction
//! has ended one of the stream's watches; a keep-alive stream with an unknown token is refused
//! before its first message; an unknown alarm action gets an empty response.

mod auth;
mod cluster;
mod concurrency;
mod downgrade;
mod election;

mod kv;
mod lease;
mod lock;
mod maintenance;
mod watch;

use std::sync::Arc;

use holdfast_api::etcdserverpb::auth_server::AuthServer;
use holdfast_api::etcdserverpb::cluster_server::ClusterServer;
use holdfast_api::etcdserverpb::kv_server::KvServer;
use holdfast_api::etcdserverpb::lease_server::LeaseServer;
use holdfast_api::etcdserverpb::maintenance_server::MaintenanceServer;
use holdfast_api::health::health_server::HealthServer;
use holdfast_api::v3electionpb::election_server::ElectionServer;
use holdfast_api::v3lockpb::lock_server::LockServer;
use holdfast_core::auth::Identity;
use tonic::codec::CompressionEncoding;
use tonic::service::Routes;
use tonic::{Request, Status};

use watch::WatchService;

use super::handle::Handle;
use crate::grpc::metadata::Peer;
use crate::grpc::{HealthService, Services};
use crate::member::Member;

impl Handle {
    /// The user that sent a request.
    pub(super) async fn identity<T>(&self, request: &Request<T>) -> Result<Identity, Status> {
        let peer = request.extensions().get::<Peer>();
        self.identity_of(request.metadata().as_ref(), peer).await
    }
}

/// The gRPC services. All of them refuse messages above `most` bytes, compressed or not. Responses
/// are never compressed: every client that accepts compressed ones accepts plain ones too.
pub(super) fn services(handle: &Handle, most: usize) -> Services {
    macro_rules! limited {
        ($server:ident of $service:expr) => {
            $server::new($service)
                .max_decoding_message_size(most)
                .accept_compressed(CompressionEncoding::Gzip)
        };
    }
    let routes = Routes::new(limited!(KvServer of handle.clone()))
        .add_service(WatchService::new(handle.clone(), most))
        .add_service(limited!(LeaseServer of handle.clone()))
        .add_service(limited!(ClusterServer of handle.clone()))
        .add_service(limited!(AuthServer of handle.clone()))
        .add_service(limited!(MaintenanceServer of handle.clone()))
        .add_service(limited!(LockServer of handle.clone()))
        .add_service(limited!(ElectionServer of handle.clone()))
        .add_service(limited!(HealthServer of HealthService::new(handle.serving())));
    Services { routes, fast_path: Some(Arc::new(handle.clone())) }
}
