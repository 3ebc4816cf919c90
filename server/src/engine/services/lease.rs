//! The Lease service: grant, revoke, keep alive, time to live, list.

use bytes::Bytes;
use futures::stream::{BoxStream, StreamExt};
use holdfast_api::etcdserverpb::lease_server::Lease;
use holdfast_api::etcdserverpb::{
    InternalRaftRequest, LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest,
    LeaseKeepAliveResponse, LeaseLeasesRequest, LeaseLeasesResponse, LeaseRevokeRequest,
    LeaseRevokeResponse, LeaseStatus, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use holdfast_api::leasepb::{LeaseInternalRequest, LeaseInternalResponse};
use holdfast_core::auth::{Access, Identity};
use http::{Method, StatusCode};
use prost::Message;

use tonic::{Request, Response, Status, Streaming};

use super::kv::unexpected;
use crate::engine::handle::Handle;
use crate::engine::machine::{Answer, status};
use crate::engine::peer_requests::{RENEW_PATH, TIME_TO_LIVE_PATH};
use crate::locks::read;
use crate::peer::Call;

/// What a lease counts against the quota: as upstream.
const LEASE_BYTES: usize = 64;
/// Keep-alives of one stream that wait for the leader at the same time.
const MAX_CONCURRENT_KEEP_ALIVES: usize = 64;

impl Handle {
    fn check_authenticated(&self, identity: &Identity) -> Result<(), Status> {
        read(&self.inner.shared.auth).check_authenticated(identity).map_err(status)
    }

    fn check_lease_access(
        &self,
        identity: &Identity,
        id: i64,
        access: Access,
    ) -> Result<(), Status> {
        let (auth, leases) = (read(&self.inner.shared.auth), read(&self.inner.shared.leases));
        auth.check_lease(identity, &leases, id, access).map_err(status)
    }

    /// The TTL after a keep-alive; 0 if the lease doesn't exist.
    async fn keep_alive(&self, id: i64) -> Result<i64, Status> {
        let parse = |response: http::Response<Bytes>| {
            Ok(match response.status() {
                StatusCode::OK => {
                    LeaseKeepAliveResponse::decode(response.into_body()).ok().map(|it| it.ttl)
                }
                StatusCode::NOT_FOUND => Some(0),
                _ => None,
            })
        };
        self.ask_leader(
            || self.renew_as_leader(id),
            &post(RENEW_PATH, &LeaseKeepAliveRequest { id }),
            parse,
        )
        .await
    }

    async fn time_to_live(
        &self,
        request: LeaseTimeToLiveRequest,
    ) -> Result<LeaseTimeToLiveResponse, Status> {
        let parse = |response: http::Response<Bytes>| {
            Ok(match response.status() {
                StatusCode::OK => LeaseInternalResponse::decode(response.into_body())
                    .ok()
                    .and_then(|it| it.lease_time_to_live_response),
                StatusCode::NOT_FOUND => {
                    Some(LeaseTimeToLiveResponse { id: request.id, ttl: -1, ..Default::default() })
                }
                _ => None,
            })
        };
        let call = post(
            TIME_TO_LIVE_PATH,
            &LeaseInternalRequest { lease_time_to_live_request: Some(request) },
        );
        self.ask_leader(|| self.time_to_live_as_leader(request), &call, parse).await
    }
}

fn post(path: &'static str, request: &impl Message) -> Call<'static> {
    Call { method: Method::POST, path, body: request.encode_to_vec().into(), ..Call::default() }
}

#[tonic::async_trait]
impl Lease for Handle {
    type LeaseKeepAliveStream = BoxStream<'static, Result<LeaseKeepAliveResponse, Status>>;

    async fn lease_grant(
        &self,
        request: Request<LeaseGrantRequest>,
    ) -> Result<Response<LeaseGrantResponse>, Status> {
        let identity = self.identity(&request).await?;
        self.check_authenticated(&identity)?;
        let mut grant = request.into_inner();
        if grant.id == 0 {
            grant.id = self.inner.ids.next_lease();
        }
        self.check_quota(LEASE_BYTES).await?;
        let request = InternalRaftRequest { lease_grant: Some(grant), ..Default::default() };
        match self.propose(&identity, request).await? {
            (Answer::LeaseGrant(id, ttl), revision) => Ok(Response::new(LeaseGrantResponse {
                header: Some(self.header_at(revision)),
                id,
                ttl,
                error: String::new(),
            })),
            _ => Err(unexpected()),
        }
    }

    async fn lease_revoke(
        &self,
        request: Request<LeaseRevokeRequest>,
    ) -> Result<Response<LeaseRevokeResponse>, Status> {
        let identity = self.identity(&request).await?;
        self.check_authenticated(&identity)?;
        let revoke = request.into_inner();
        let request = InternalRaftRequest { lease_revoke: Some(revoke), ..Default::default() };
        let (_, revision) = self.propose(&identity, request).await?;
        Ok(Response::new(LeaseRevokeResponse { header: Some(self.header_at(revision)) }))
    }

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        let identity = self.identity(&request).await?;
        let handle = self.clone();
        let answers = request.into_inner().map(move |request| {
            let (handle, identity) = (handle.clone(), identity.clone());
            async move {
                let LeaseKeepAliveRequest { id } = request?;
                // Taken before the renewal, as upstream, so that its revision isn't above that of a
                // deletion that follows.
                let header = Some(handle.header());
                handle.check_authenticated(&identity)?;
                handle.check_lease_access(&identity, id, Access::Write)?;
                Ok(LeaseKeepAliveResponse { header, id, ttl: handle.keep_alive(id).await? })
            }
        });
        // In the order of the requests. The first error ends the call.
        Ok(Response::new(answers.buffered(MAX_CONCURRENT_KEEP_ALIVES).boxed()))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<LeaseTimeToLiveRequest>,
    ) -> Result<Response<LeaseTimeToLiveResponse>, Status> {
        let identity = self.identity(&request).await?;
        self.check_authenticated(&identity)?;
        let found = self.time_to_live(request.into_inner()).await?;
        // The leader's list of keys counts: this member's own may be out of date.
        let auth = read(&self.inner.shared.auth);
        for key in &found.keys {
            auth.check_range(&identity, key, &[], Access::Read).map_err(status)?;
        }
        drop(auth);
        Ok(Response::new(LeaseTimeToLiveResponse { header: Some(self.header()), ..found }))
    }

    async fn lease_leases(
        &self,
        request: Request<LeaseLeasesRequest>,
    ) -> Result<Response<LeaseLeasesResponse>, Status> {
        let identity = self.identity(&request).await?;
        self.check_authenticated(&identity)?;
        self.wait_until_current().await?;
        let ids = read(&self.inner.shared.leases).list();
        for id in &ids {
            self.check_lease_access(&identity, *id, Access::Read)?;
        }
        let leases = ids.into_iter().map(|id| LeaseStatus { id }).collect();
        Ok(Response::new(LeaseLeasesResponse { header: Some(self.header()), leases }))
    }
}
