//! The checks before every RPC: whether the method exists, whether a learner may serve it, and
//! whether there is a leader if the client requires one. Also counts calls and bytes.
//!
//! Invariants:
//! - A call ends at its client's deadline.
//! - Every call is counted as handled once, at the latest when its [`Call`] is dropped.
//! - A stream whose client requires a leader ends with `no leader` after three election timeouts
//!   without one.

use super::deadline::{self, Deadline};
use super::fast_path::{self, FastPath};
use super::frames::MessageCounter;
use super::metadata::{self, Peer};
use super::methods::{Method, Shape, methods};
use super::metrics::{ClientVersions, RpcMetrics};
use super::refusal::Refusal;
use crate::log::{Logger, messages};
use crate::member::Member;
use crate::metrics::{Counter, Metrics};
use bytes::Bytes;
use holdfast_core::duration::GoDuration;
use http::{HeaderMap, Request, Response};
use http_body_util::BodyExt;
use hyper::body::{Frame, SizeHint};
use serde_json::json;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tonic::body::Body;
use tonic::service::Routes;
use tonic::{Code, Status};
use tower::ServiceExt;

/// Election timeouts without a leader after which such a stream ends.
const ELECTIONS: u32 = 3;
/// tonic's error for a message above the limit.
const TOO_LARGE: &str = "Error, decoded message length too large: found ";
/// tonic's error for a message that is above the limit after decompression.
const TOO_LARGE_DECOMPRESSED: &str = "Error decompressing: size limit, of ";

/// Settings of the gate.
#[derive(Debug, Clone, Copy)]
pub struct GateConfig {
    /// The election timeout.
    pub election: Duration,
    /// Duration above which a call is logged.
    pub slow: Duration,
    /// Maximum size of a received message, for the error text.
    pub max_receive_bytes: usize,
}

/// The services behind the gate.
#[derive(Clone)]
pub struct Services {
    /// All services.
    pub routes: Routes,
    /// The fast path for some of their methods.
    pub fast_path: Option<Arc<dyn FastPath>>,
}

/// Checks calls and passes them to the services. Cheap to clone.
#[derive(Clone)]
pub struct Gate {
    inner: Arc<Inner>,
    services: Services,
}

struct Inner {
    member: Arc<dyn Member>,
    config: GateConfig,
    client_versions: ClientVersions,
    rpcs: RpcMetrics,
    received_bytes: Counter,
    sent_bytes: Counter,
    logger: Logger,
}

impl Gate {
    /// A gate before `services`.
    pub fn new(
        member: Arc<dyn Member>,
        config: GateConfig,
        metrics: &Metrics,
        rpcs: RpcMetrics,
        logger: Logger,
        mut services: Services,
    ) -> Gate {
        let inner = Inner {
            member,
            config,
            client_versions: ClientVersions::new(metrics),
            rpcs,
            received_bytes: metrics.counter("etcd_network_client_grpc_received_bytes_total"),
            sent_bytes: metrics.counter("etcd_network_client_grpc_sent_bytes_total"),
            logger,
        };
        services.routes = services.routes.prepare();
        Gate { inner: Arc::new(inner), services }
    }

    /// Handles a call.
    pub async fn call(&self, request: Request<Body>) -> Response<Body> {
        let began = Instant::now();
        let deadline = match Deadline::of(&request, began) {
            Ok(deadline) if deadline.has_passed() => return deadline::exceeded().into_http(),
            Ok(deadline) => deadline,
            Err(status) => return deadline::malformed(status),
        };
        let Some(method) = methods().find(request.uri().path()) else {
            return unknown(request.uri().path()).into_http();
        };
        let inner = &self.inner;
        inner.rpcs.started(method);
        let call = Call {
            inner: inner.clone(),
            method,
            began,
            ended: false,
            remote: request.extensions().get::<Peer>().and_then(|peer| peer.address),
            received: Arc::default(),
            sent: 0,
        };
        let headers = request.headers();
        let wants_leader = metadata::wants_leader(headers);
        if let Err(refusal) = inner.check(method, headers, wants_leader) {
            return call.refuse(refusal.into());
        }
        if let Some(fast_path) = &self.services.fast_path
            && fast_path::is_uncompressed(request.headers())
            && fast_path.serves(method)
        {
            return call.answer_on_fast_path(&**fast_path, request, deadline).await;
        }
        // A call on the general path may run for long without waiting, so it must not block its
        // connection's other requests.
        tokio::task::yield_now().await;
        let request = call.count_request(request);
        let routes = self.services.routes.clone();
        let answer = async {
            match routes.oneshot(request).await {
                Ok(response) => Ok(response),
                Err(never) => match never {},
            }
        };
        match deadline.run(answer).await {
            Ok(response) => {
                call.count_response(response, inner.early_end(method, wants_leader, deadline))
            }
            Err(status) => call.refuse(status),
        }
    }
}

impl Inner {
    fn check(
        &self,
        method: &Method,
        headers: &HeaderMap,
        wants_leader: bool,
    ) -> Result<(), Refusal> {
        if self.member.is_learner() && !serves_as_learner(method) {
            return Err(Refusal::NotSupportedForLearner);
        }
        let version = metadata::api_version(headers)?;
        let kind = if method.shape == Shape::Unary { "unary" } else { "stream" };
        self.client_versions.count(version, kind);
        if wants_leader && *self.member.leader().borrow() == 0 {
            return Err(Refusal::NoLeader);
        }
        Ok(())
    }

    /// What can end a stream early, if anything: a lost leader or the deadline.
    fn early_end(
        &self,
        method: &Method,
        wants_leader: bool,
        deadline: Deadline,
    ) -> Option<EarlyEnd> {
        if method.shape == Shape::Unary || !(wants_leader || deadline.is_set()) {
            return None;
        }
        let (leader, limit) = (self.member.leader(), self.config.election * ELECTIONS);
        let lost = async move {
            match wants_leader {
                true => leader_lost(leader, limit).await,
                false => std::future::pending().await,
            }
        };
        Some(Box::pin(async move {
            tokio::select! {
                () = lost => Refusal::NoLeader.into(),
                status = deadline.wait() => status,
            }
        }))
    }
}

/// Resolves to the status with which a stream ends early.
type EarlyEnd = Pin<Box<dyn Future<Output = Status> + Send>>;

/// Methods that a learner serves. The range service itself refuses linearizable ranges.
fn serves_as_learner(method: &Method) -> bool {
    matches!(
        (method.service.as_str(), method.name.as_str()),
        ("etcdserverpb.Maintenance", "Status" | "Snapshot") | ("etcdserverpb.KV", "Range")
    )
}

/// Waits until there has been no leader for `limit`.
async fn leader_lost(mut leader: watch::Receiver<u64>, limit: Duration) {
    loop {
        let ended = leader.wait_for(|leader| *leader == 0).await.is_err();
        if ended {
            // The member stops, and its streams with it.
            return std::future::pending().await;
        }
        let back = tokio::time::timeout(limit, leader.wait_for(|leader| *leader != 0));
        let back = back.await.map(|found| found.is_ok());
        match back {
            Err(_) => return,
            Ok(true) => {}
            Ok(false) => return std::future::pending().await,
        }
    }
}

/// The error of Go's server for an unknown method.
fn unknown(path: &str) -> Status {
    let Some((service, name)) = path.trim_start_matches('/').rsplit_once('/') else {
        return Status::unimplemented(format!("malformed method name: {path:?}"));
    };
    if methods().list().iter().any(|method| method.service == service) {
        Status::unimplemented(format!("unknown method {name} for service {service}"))
    } else {
        Status::unimplemented(format!("unknown service {service}"))
    }
}

/// The text of Go's server if a message was too large.
fn too_large(status: &Status, max_bytes: usize) -> Option<String> {
    let said = status.message();
    match status.code() {
        Code::OutOfRange => said.strip_prefix(TOO_LARGE).map(|sizes| {
            let found = sizes.split(' ').next().unwrap_or_default();
            format!("grpc: received message larger than max ({found} vs. {max_bytes})")
        }),
        Code::ResourceExhausted => said.starts_with(TOO_LARGE_DECOMPRESSED).then(|| {
            format!("grpc: received message after decompression larger than max {max_bytes}")
        }),
        _ => None,
    }
}

/// Replaces the trailers of a stream that refuse a message as too large by those of Go's server.
fn with_go_text(frame: Frame<Bytes>, max_bytes: usize) -> Frame<Bytes> {
    let status = frame.trailers_ref().and_then(Status::from_header_map);
    let Some(text) = status.and_then(|status| too_large(&status, max_bytes)) else { return frame };
    let mut trailers = HeaderMap::new();
    match Status::resource_exhausted(text).add_header(&mut trailers) {
        Ok(()) => Frame::trailers(trailers),
        Err(_) => frame,
    }
}

/// One call, from start to end.
struct Call {
    inner: Arc<Inner>,
    method: &'static Method,
    began: Instant,
    ended: bool,
    remote: Option<SocketAddr>,
    received: Arc<AtomicU64>,
    sent: u64,
}

impl Call {
    /// Counts the request's messages and bytes as they are read.
    fn count_request(&self, request: Request<Body>) -> Request<Body> {
        let (inner, method, bytes) = (self.inner.clone(), self.method, self.received.clone());
        let mut counter = MessageCounter::default();
        request.map(|body| {
            Body::new(body.map_frame(move |frame| {
                if let Some(data) = frame.data_ref() {
                    inner.rpcs.received(method, counter.count(data));
                    inner.received_bytes.inc_by(data.len() as u64);
                    bytes.fetch_add(data.len() as u64, Ordering::Relaxed);
                }
                frame
            }))
        })
    }

    /// Answers a method on the fast path.
    async fn answer_on_fast_path(
        mut self,
        fast_path: &dyn FastPath,
        request: Request<Body>,
        deadline: Deadline,
    ) -> Response<Body> {
        let answer = deadline.run(async {
            let max_bytes = self.inner.config.max_receive_bytes;
            let (request, bytes) = fast_path::receive(request, max_bytes).await?;
            self.inner.rpcs.received(self.method, 1);
            self.inner.received_bytes.inc_by(bytes);
            self.received.store(bytes, Ordering::Relaxed);
            fast_path.answer(self.method, request).await
        });
        match answer.await {
            Ok(frame) => fast_path::response(frame, move |sent| {
                self.inner.rpcs.sent(self.method, 1);
                self.inner.sent_bytes.inc_by(sent.len() as u64);
                self.sent = sent.len() as u64;
                self.end(Code::Ok.into());
            }),
            Err(status) => self.refuse(status),
        }
    }

    fn refuse(mut self, status: Status) -> Response<Body> {
        self.end(status.code().into());
        status.into_http()
    }

    /// Counts the response's messages and bytes as they are sent.
    fn count_response(
        mut self,
        mut response: Response<Body>,
        early_end: Option<EarlyEnd>,
    ) -> Response<Body> {
        if let Some(status) = Status::from_header_map(response.headers()) {
            if let Some(text) = too_large(&status, self.inner.config.max_receive_bytes) {
                return self.refuse(Status::resource_exhausted(text));
            }
            self.end(status.code().into());
        }
        let body = std::mem::take(response.body_mut());
        let counter = MessageCounter::default();
        *response.body_mut() = Body::new(CountedBody { body, counter, call: self, early_end });
        response
    }

    /// Records once that the call has ended, with its code.
    fn end(&mut self, code: i32) {
        if std::mem::replace(&mut self.ended, true) {
            return;
        }
        let took = self.began.elapsed();
        self.inner.rpcs.handled(self.method, code, took.as_secs_f64());
        if self.method.shape == Shape::Unary && took > self.inner.config.slow {
            self.log_slow_call(took);
        }
    }

    fn log_slow_call(&self, took: Duration) {
        let begun = jiff::Timestamp::now().saturating_sub(took).unwrap_or_default();
        self.inner.logger.warn(
            messages::REQUEST_STATS,
            &[
                ("start time", json!(begun.strftime("%Y-%m-%dT%H:%M:%S.%6fZ").to_string())),
                ("time spent", json!(GoDuration::from(took).to_string())),
                ("remote", json!(Peer { address: self.remote, ..Peer::default() }.name())),
                ("response type", json!(format!("/{}/{}", self.method.service, self.method.name))),
                ("request count", json!(-1)),
                ("request size", json!(self.received.load(Ordering::Relaxed))),
                ("response count", json!(-1)),
                ("response size", json!(self.sent)),
                ("request content", json!("")),
            ],
        );
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        // Without a recorded end, the client has cancelled the call.
        self.end(Code::Cancelled.into());
    }
}

/// A response body that is counted and can end early.
struct CountedBody {
    body: Body,
    counter: MessageCounter,
    call: Call,
    early_end: Option<EarlyEnd>,
}

impl hyper::body::Body for CountedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        if this.call.ended && this.early_end.is_none() && this.body.is_end_stream() {
            return Poll::Ready(None);
        }
        if let Some(early_end) = &mut this.early_end
            && let Poll::Ready(status) = early_end.as_mut().poll(context)
        {
            this.early_end = None;
            this.body = Body::empty();
            this.call.end(status.code().into());
            let mut trailers = HeaderMap::new();
            return Poll::Ready(match status.add_header(&mut trailers) {
                Ok(()) => Some(Ok(Frame::trailers(trailers))),
                Err(status) => Some(Err(status)),
            });
        }
        let max_bytes = this.call.inner.config.max_receive_bytes;
        let polled = Pin::new(&mut this.body).poll_frame(context);
        let polled = polled.map_ok(|frame| with_go_text(frame, max_bytes));
        if let Poll::Ready(Some(Ok(frame))) = &polled {
            if let Some(data) = frame.data_ref() {
                let messages = this.counter.count(data);
                this.call.inner.rpcs.sent(this.call.method, messages);
                this.call.inner.sent_bytes.inc_by(data.len() as u64);
                this.call.sent += data.len() as u64;
            } else if let Some(trailers) = frame.trailers_ref() {
                this.early_end = None;
                let status = Status::from_header_map(trailers);
                this.call.end(status.map_or(Code::Unknown, |status| status.code()).into());
            }
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
