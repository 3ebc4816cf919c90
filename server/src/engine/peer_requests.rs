//! Requests of other members that the engine answers. The rest goes to the transport.
//!
//! | request | body | response |
//! |---|---|---|
//! | `POST /leases` | LeaseKeepAliveRequest | its response; 404 without the lease |
//! | `POST /leases/internal` | LeaseInternalRequest | its response; 404 without the lease |
//! | `POST /members/promote/<decimal id>` | | the members; 404 or 412 with the reason |
//! | `GET /members/hashkv` | the revision as JSON | the hash; 400 with the reason |
//!
//! Invariant: a request that reaches a former leader is refused, not forwarded again.

use bytes::Bytes;
use holdfast_api::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use holdfast_api::leasepb::{LeaseInternalRequest, LeaseInternalResponse};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode};
use prost::Message;
use serde_json::json;
use tonic::body::Body;
use tonic::{Code, Status};

use super::handle::Handle;
use crate::grpc::Refusal;
use crate::http::{error, page, wrong_method};
use crate::locks::read;
use crate::peer::queries::{AtRevision, HASHKV_PATH, PeerHash};
use crate::peer::read_body;

pub(super) const RENEW_PATH: &str = "/leases";
pub(super) const TIME_TO_LIVE_PATH: &str = "/leases/internal";
pub(super) const PROMOTE_PATH: &str = "/members/promote/";
/// Upstream's members recognise this refusal by its text.
pub(super) const NOT_A_LEARNER: &str = "membership: can only promote a learner member";
const MAX_BODY_BYTES: usize = 64 << 10;
const PROTOBUF: HeaderValue = HeaderValue::from_static("application/protobuf");
const JSON: HeaderValue = HeaderValue::from_static("application/json");

type Reply = Result<Response<Body>, Status>;

impl Handle {
    /// Answers a request to the peer port.
    pub(super) async fn answer_peer(self, request: Request<Body>) -> Response<Body> {
        let method = match request.uri().path() {
            HASHKV_PATH => "GET",
            RENEW_PATH | TIME_TO_LIVE_PATH => "POST",
            path if path.starts_with(PROMOTE_PATH) => "POST",
            _ => return self.inner.peers.answer(request).await,
        };
        if request.method() != method {
            return wrong_method(method);
        }
        // Most of these requests name no cluster.
        if request.headers().contains_key("x-etcd-cluster-id")
            && let Some(refusal) = self.inner.peers.refuse_foreign(request.headers())
        {
            return refusal;
        }
        self.dispatch(request).await.unwrap_or_else(|status| {
            let code = match status.code() {
                Code::NotFound => StatusCode::NOT_FOUND,
                Code::FailedPrecondition => StatusCode::PRECONDITION_FAILED,
                Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
                _ => StatusCode::BAD_REQUEST,
            };
            let is_voter = status.message() == Refusal::MemberNotLearner.text();
            error(code, if is_voter { NOT_A_LEARNER } else { status.message() })
        })
    }

    async fn dispatch(&self, request: Request<Body>) -> Reply {
        let (head, body) = request.into_parts();
        let body = tokio::time::timeout(
            self.inner.limits.request_timeout,
            read_body(body, MAX_BODY_BYTES),
        );
        let body = body.await.map_err(invalid)?.map_err(invalid)?;
        match head.uri.path() {
            RENEW_PATH => self.renew_for_peer(body).await,
            TIME_TO_LIVE_PATH => self.time_to_live_for_peer(body).await,
            HASHKV_PATH => self.hash_for_peer(&body).await,
            path => {
                self.promote_for_peer(path.trim_start_matches(PROMOTE_PATH), &head.headers).await
            }
        }
    }

    async fn renew_for_peer(&self, body: Bytes) -> Reply {
        let id = LeaseKeepAliveRequest::decode(body).map_err(invalid)?.id;
        match self.renew_as_leader(id).await?.ok_or(Refusal::LeaderChanged)? {
            0 => Err(Refusal::LeaseNotFound.into()),
            ttl => {
                Ok(page(PROTOBUF, LeaseKeepAliveResponse { header: None, id, ttl }.encode_to_vec()))
            }
        }
    }

    async fn time_to_live_for_peer(&self, body: Bytes) -> Reply {
        let request =
            LeaseInternalRequest::decode(body).map_err(invalid)?.lease_time_to_live_request;
        let found = self
            .time_to_live_as_leader(request.unwrap_or_default())
            .await?
            .ok_or(Refusal::LeaderChanged)?;
        if found.granted_ttl == 0 {
            return Err(Refusal::LeaseNotFound.into());
        }
        Ok(page(
            PROTOBUF,
            LeaseInternalResponse { lease_time_to_live_response: Some(found) }.encode_to_vec(),
        ))
    }

    async fn hash_for_peer(&self, body: &[u8]) -> Reply {
        let AtRevision { revision } = serde_json::from_slice(body).map_err(invalid)?;
        let own = self.hash_records(revision).await?;
        let header = AtRevision { revision: self.inner.store.revision() };
        let answer = PeerHash {
            header,
            hash: own.hash,
            compact_revision: own.compact_revision,
            hash_revision: own.revision,
        };
        Ok(page(JSON, json!(answer).to_string()))
    }

    async fn promote_for_peer(&self, id: &str, headers: &HeaderMap) -> Reply {
        let id = id.parse().map_err(|_| Refusal::MemberNotFound)?;
        self.check_admin(&self.identity_of(headers, None).await?)?;
        self.promote_as_leader(id).await?.ok_or(Refusal::LeaderChanged)?;
        Ok(page(JSON, json!(read(&self.inner.cluster).members().collect::<Vec<_>>()).to_string()))
    }
}

fn invalid(why: impl std::fmt::Display) -> Status {
    Status::invalid_argument(format!("cannot read the request: {why}"))
}
