//! The tower service under the stubs: chooses an endpoint, adds the token, keeps deadlines.
//!
//! What must hold:
//! - A write is sent to another endpoint only if there was no connection, so that it cannot be
//!   applied twice; a read also if the connection broke.
//! - A request that is refused for its token is sent once more with a new one. A request that is
//!   refused because users or roles changed is sent again until it isn't. etcd has not applied such
//!   requests.
//! - A request that a learner refuses goes to the next endpoint.
//! - Bidirectional streams are passed through unchanged. They cannot be sent again, so a read tests
//!   the token before.
//! - The token never appears in an error.

use super::choice::Choice;
use super::identity::Identity;
use super::login::{Login, Refusal, Token};
use super::mark::inherit;
use super::route::{Route, send};
use crate::etcdserverpb::RangeRequest;
use crate::etcdserverpb::kv_client::KvClient;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use std::future::Future;
use std::pin::Pin;

use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;
use tonic::body::Body;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};
use tower::Service;

/// Bidirectional streams: they have no deadline and cannot be sent twice.
const BIDIRECTIONAL: [&str; 2] =
    ["/etcdserverpb.Watch/Watch", "/etcdserverpb.Lease/LeaseKeepAlive"];

/// Calls that read a whole database.
const WALKS: [&str; 3] = [
    "/etcdserverpb.Maintenance/Defragment",
    "/etcdserverpb.Maintenance/Hash",
    "/etcdserverpb.Maintenance/HashKV",
];

/// Calls that change nothing: they may be sent again if it is unknown whether they arrived.
const READS: [&str; 8] = [
    "/etcdserverpb.KV/Range",
    "/etcdserverpb.Cluster/MemberList",
    "/etcdserverpb.Lease/LeaseTimeToLive",
    "/etcdserverpb.Lease/LeaseLeases",
    "/etcdserverpb.Maintenance/Status",
    "/etcdserverpb.Auth/AuthStatus",
    "/etcdserverpb.Auth/UserGet",
    "/etcdserverpb.Auth/RoleGet",
];

/// How long calls may take.
#[derive(Debug, Clone, Copy)]
pub(super) struct Deadlines {
    pub(super) request: Duration,
    pub(super) walk: Duration,
    /// Whether requests that reached no endpoint are tried again until the deadline.
    pub(super) waits_for_connection: bool,
}

/// Sends the stubs' requests to one endpoint, or to several, of which it uses one that
/// serves.
#[derive(Debug, Clone)]
pub struct Transport {
    routes: Arc<[Route]>,
    choice: Arc<Choice>,
    login: Option<Arc<Login>>,
    deadlines: Deadlines,
    /// Why the last attempt reached no endpoint.
    unreached: Arc<Mutex<Option<Status>>>,
}

/// Metadata key of our own statuses for requests that no server has applied.
const NOT_DONE: &str = "holdfast-not-done";
/// How often a request is sent while users or roles keep changing, as in Go's client. The call's
/// deadline also applies.
const MOST_TRIES_WHILE_USERS_CHANGE: usize = 100;
/// Pause between two attempts to reach an endpoint.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

impl Transport {
    pub(super) fn new(
        routes: Arc<[Route]>,
        login: Option<Arc<Login>>,
        deadlines: Deadlines,
    ) -> Self {
        assert!(!routes.is_empty(), "a transport has at least one endpoint");
        Transport { routes, choice: Arc::default(), login, deadlines, unreached: Arc::default() }
    }

    /// The same connections, on which only this member may answer.
    pub(super) fn only(&self, identity: Identity) -> Transport {
        let pinned = |route: &Route| route.only(identity);
        Transport::new(self.routes.iter().map(pinned).collect(), self.login.clone(), self.deadlines)
    }

    /// The connections of this one and of `others`, with the login of this one.
    pub(super) fn with<'a>(&self, others: impl Iterator<Item = &'a Transport>) -> Transport {
        let others = others.flat_map(|other| other.routes.to_vec());
        let routes = self.routes.iter().cloned().chain(others).collect();
        Transport::new(routes, self.login.clone(), self.deadlines)
    }

    /// The same, where an ordinary call may take as long as one that reads a whole database.
    pub(super) fn patient(&self) -> Transport {
        let deadlines = Deadlines { request: self.deadlines.walk, ..self.deadlines };
        Transport { deadlines, ..self.clone() }
    }

    /// The endpoints, as one text for messages.
    pub(super) fn names(&self) -> String {
        let names: Vec<&str> = self.routes.iter().map(|route| route.endpoint.as_str()).collect();
        names.join(", ")
    }

    /// Logs in, unless there is a token already.
    pub(super) async fn log_in(&self, login: &Login) -> Result<(), Status> {
        let call = self.choice.begin_call(&self.routes).await;
        login.token(&self.routes_in_order()).await.map(|_| call.answered())
    }

    /// The place of the endpoint in use.
    pub(super) fn chosen(&self) -> usize {
        self.choice.get()
    }

    /// The endpoints, beginning with the one in use.
    fn routes_in_order(&self) -> Vec<Route> {
        let (earlier, rest) = self.routes.split_at(self.chosen());
        [rest, earlier].concat()
    }

    fn deadline(&self, path: &str) -> Option<Duration> {
        if BIDIRECTIONAL.contains(&path) {
            None
        } else if WALKS.contains(&path) {
            Some(self.deadlines.walk)
        } else {
            Some(self.deadlines.request)
        }
    }

    async fn run(self, request: Request<Body>) -> Result<Response<Body>, Status> {
        let wait = tracing::warn_span!(parent: None, "wait", what = "etcd", at = self.names(), answered = false);
        let answer = self.run_in_time(request).await;
        wait.record("answered", answer.is_ok());
        answer
    }

    async fn run_in_time(self, request: Request<Body>) -> Result<Response<Body>, Status> {
        let path = request.uri().path().to_owned();
        let Some(deadline) = self.deadline(&path) else {
            return self.pass_through(request).await;
        };
        let (names, unreached, login) =
            (self.names(), Arc::clone(&self.unreached), self.login.clone());
        match tokio::time::timeout(deadline, self.run_buffered(request)).await {
            Ok(result) => result,
            Err(_) => {
                let reason = unreached.lock().unwrap_or_else(PoisonError::into_inner).clone();
                let reason = reason.or_else(|| login?.no_quorum());
                let because = reason.as_ref().map(|reason| format!(": {}", reason.message()));
                let (seconds, because) = (deadline.as_secs_f32(), because.unwrap_or_default());
                let what = format!("no answer from {names} within {seconds} s{because}");
                Err(reason.iter().fold(Status::deadline_exceeded(what), inherit))
            }
        }
    }

    /// Sends a bidirectional stream to the endpoint in use, with a token that is valid.
    async fn pass_through(self, mut request: Request<Body>) -> Result<Response<Body>, Status> {
        let call = self.choice.begin_call(&self.routes).await;
        if self.token().await?.is_some_and(|token| !token.is_fresh()) {
            let read = RangeRequest { key: vec![0], serializable: true, ..RangeRequest::default() };
            // It renews the token if need be. Any other error is the stream's to report.
            let _ = KvClient::new(self.clone()).range(read).await;
        }
        self.token().await?.iter().for_each(|token| token.attach(&mut request));
        let answer = send(&self.routes[self.chosen()], request).await;
        answer.map_err(|failure| failure.status).inspect(|_| call.answered())
    }

    async fn run_buffered(&self, request: Request<Body>) -> Result<Response<Body>, Status> {
        let (head, body) = request.into_parts();
        let bytes = body.collect().await?.to_bytes();
        let copy = || {
            let mut copy = Request::new(Body::new(Full::new(bytes.clone())));
            *copy.method_mut() = head.method.clone();
            *copy.uri_mut() = head.uri.clone();
            *copy.version_mut() = head.version;
            *copy.headers_mut() = head.headers.clone();
            copy
        };
        loop {
            let call = self.choice.begin_call(&self.routes).await;
            let answer = self.attempt(&copy).await;
            let Err(status) = &answer else {
                let status = answer
                    .as_ref()
                    .ok()
                    .and_then(|answer| Status::from_header_map(answer.headers()));
                // As from a member that has lost its leader.
                if status.is_none_or(|status| status.code() != Code::Unavailable) {
                    call.answered();
                }
                return answer;
            };
            let again =
                self.deadlines.waits_for_connection && status.metadata().contains_key(NOT_DONE);
            if !again {
                return answer;
            }
            self.note_unreached(status);
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    fn note_unreached(&self, status: &Status) {
        let mut reason = self.unreached.lock().unwrap_or_else(PoisonError::into_inner);
        *reason = Some(status.clone());
    }

    /// Sends a request, and again if a new token or a second attempt can help against a refusal.
    async fn attempt(
        &self,
        copy: &(impl Fn() -> Request<Body> + Sync),
    ) -> Result<Response<Body>, Status> {
        let mut token = self.token().await?;
        let mut tries = 0;
        loop {
            let with_token = || {
                let mut request = copy();
                token.iter().for_each(|token| token.attach(&mut request));
                request
            };
            let answer = self.first_that_connects(with_token).await?;
            let (refusal, answer) = Refusal::read(answer).await;
            tries += 1;
            let Some(refusal) = refusal else { return Ok(answer) };
            let most = match (refusal, &self.login) {
                // Without a login there is no other token.
                (Refusal::Token, None) => 1,
                (Refusal::Token, Some(_)) => 2,
                (Refusal::UsersChanged, _) => MOST_TRIES_WHILE_USERS_CHANGE,
                (Refusal::Learner, _) => self.routes.len(),
            };
            if tries >= most {
                return Ok(answer);
            }
            if refusal == Refusal::Learner {
                self.choice.set((self.chosen() + 1) % self.routes.len());
            } else if let (Some(login), Some(refused)) = (&self.login, &token) {
                token = Some(login.renew(&self.routes_in_order(), refused).await?);
            }
        }
    }

    /// The current token, if there is a login.
    async fn token(&self) -> Result<Option<Token>, Status> {
        let not_done = |status: Status| match status.code() {
            Code::Unavailable => not_done(status),
            _ => status,
        };
        match &self.login {
            None => Ok(None),
            Some(login) => login.token(&self.routes_in_order()).await.map(Some).map_err(not_done),
        }
    }

    /// Sends to the endpoint in use, and to the next ones if it cannot be reached or if the
    /// connection broke during a read.
    async fn first_that_connects(
        &self,
        request: impl Fn() -> Request<Body>,
    ) -> Result<Response<Body>, Status> {
        let start = self.chosen();
        let mut reasons = Vec::new();
        for step in 0..self.routes.len() {
            let at = (start + step) % self.routes.len();
            let request = request();
            let is_read = READS.contains(&request.uri().path());
            match send(&self.routes[at], request).await {
                Ok(answer) => {
                    self.choice.set(at);
                    return Ok(answer);
                }
                Err(failure) if failure.not_sent || is_read => {
                    reasons.push(failure.status);
                }
                Err(failure) => return Err(failure.status),
            }
        }
        let message = Vec::from_iter(reasons.iter().map(Status::message)).join("; ");
        Err(not_done(reasons.iter().fold(Status::unavailable(message), inherit)))
    }
}

/// Marks a status: the request was not applied and may be sent again.
fn not_done(mut status: Status) -> Status {
    status.metadata_mut().insert(NOT_DONE, MetadataValue::from_static("1"));
    status
}

impl Service<Request<Body>> for Transport {
    type Response = Response<Body>;
    type Error = Status;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Status>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        Box::pin(self.clone().run(request))
    }
}
