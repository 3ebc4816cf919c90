//! Requests below `/raft`: who may send them, and where they go.
//!
//! | status | meaning |
//! |---|---|
//! | 412 | another cluster, another receiver, or a version that needs a newer peer |
//! | 410 for a stream, 403 for a post | the sender was removed; it stops on this answer |
//! | 404 for a stream | the sender is not known yet; it posts its messages meanwhile |
//! | 400 | the body is not a valid message or database |
//!
//! Upstream's members compare the texts of the first row.

use holdfast_core::ids::hex;
use holdfast_core::raft::stream::StreamKind;
use holdfast_core::versions::{EtcdVersion, NEWEST_TAKEN_OVER};
use http::{HeaderMap, Method, Request, Response, StatusCode};
use serde_json::json;
use tonic::body::Body;

use super::local::{
    CLUSTER_ID, FROM, MIN_CLUSTER_VERSION, PEER_URLS, SERVER_VERSION, TO, header, header_id,
    set_header,
};
use super::transport::Transport;
use super::{pipeline, snapshot, streams};
use crate::http::{error, not_found, wrong_method};
use crate::version::VERSION;

impl Transport {
    /// Answers a request to the peer port that no other handler has taken.
    pub(crate) async fn answer(&self, request: Request<Body>) -> Response<Body> {
        let path = request.uri().path();
        let stream = streams::STREAMS
            .iter()
            .find_map(|(kind, prefix)| Some((*kind, path.strip_prefix(prefix)?)));
        let mut response = match (stream, request.method()) {
            (Some((kind, id)), &Method::GET) => self.open_stream(kind, id, request.headers()),
            (Some(_), _) => return wrong_method("GET"),
            _ if path != pipeline::PATH && path != snapshot::PATH => return not_found(),
            (None, &Method::POST) => self.take_post(request).await,
            (None, _) => return wrong_method("POST"),
        };
        set_header(response.headers_mut(), CLUSTER_ID, &hex(self.local.cluster_id));
        set_header(response.headers_mut(), SERVER_VERSION, VERSION);
        response
    }

    /// The refusal for a request of another cluster or of a version that is too new.
    pub(crate) fn refuse_foreign(&self, headers: &HeaderMap) -> Option<Response<Body>> {
        let needed =
            header(headers, MIN_CLUSTER_VERSION).and_then(|it| it.parse::<EtcdVersion>().ok());
        let text = if needed > Some(NEWEST_TAKEN_OVER) {
            "incompatible version"
        } else if header_id(headers, CLUSTER_ID) != Some(self.local.cluster_id) {
            "cluster ID mismatch"
        } else {
            return None;
        };
        let fields = [
            ("error", json!(text)),
            ("local-member-cluster-id", json!(hex(self.local.cluster_id))),
            ("remote-peer-cluster-id", json!(header_id(headers, CLUSTER_ID).map(hex))),
            ("remote-peer-id", json!(header_id(headers, FROM).map(hex))),
        ];
        self.local.logger.warn("refused a request on the peer port", &fields);
        Some(error(StatusCode::PRECONDITION_FAILED, text))
    }

    fn open_stream(&self, kind: StreamKind, id: &str, headers: &HeaderMap) -> Response<Body> {
        if let Some(refusal) = self.refuse_foreign(headers) {
            return refusal;
        }
        let Ok(id) = u64::from_str_radix(id, 16) else { return not_found() };
        match self.sender(id, header(headers, PEER_URLS).unwrap_or_default()) {
            None => error(StatusCode::GONE, "the sender was removed from the cluster"),
            Some(link) if !link.is_member => {
                error(StatusCode::NOT_FOUND, "the sender is not known here yet")
            }
            Some(_) if header_id(headers, TO) != Some(self.local.id) => {
                error(StatusCode::PRECONDITION_FAILED, "another member listens at this URL")
            }
            Some(link) => Response::new(streams::write(&link, kind)),
        }
    }

    async fn take_post(&self, request: Request<Body>) -> Response<Body> {
        let (head, body) = request.into_parts();
        if let Some(refusal) = self.refuse_foreign(&head.headers) {
            return refusal;
        }
        let Some(id) = header_id(&head.headers, FROM) else {
            return error(StatusCode::BAD_REQUEST, "the request names no sender");
        };
        let Some(link) = self.sender(id, header(&head.headers, PEER_URLS).unwrap_or_default())
        else {
            return error(StatusCode::FORBIDDEN, "the sender was removed from the cluster");
        };
        let is_snapshot = head.uri.path() == snapshot::PATH;
        let slots = if is_snapshot { &self.incoming_snapshots } else { &self.incoming_posts };
        let Ok(_slot) = slots.try_acquire() else {
            return error(StatusCode::SERVICE_UNAVAILABLE, "too many requests are arriving");
        };
        let outcome = if is_snapshot {
            snapshot::receive(&link, body).await
        } else {
            pipeline::receive(&link, body).await
        };
        if let Err(why) = outcome {
            link.count("etcd_network_peer_received_failures_total");
            let fields = [
                ("remote-peer-id", json!(hex(id))),
                ("path", json!(head.uri.path())),
                ("error", json!(why.to_string())),
            ];
            self.local.logger.warn("failed to receive a raft message", &fields);
            return error(StatusCode::BAD_REQUEST, &why.to_string());
        }
        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::NO_CONTENT;
        response
    }
}
