//! The login: exchanges a user and password for the token that calls send. All waiting calls share
//! one login.
//!
//! All members know etcd's simple tokens, but keep them in memory only. A token is lost when a
//! member restarts, and after five minutes without use. So a refused token is normal, and the
//! client logs in again. A cluster without authentication gives no token, and calls are sent
//! without one.
//!
//! A login is an entry in the cluster's log, so it needs a quorum; a client certificate does not.

use super::config::Credentials;
use super::mark::{Mark, inherit};
use super::route::{Route, send};
use crate::etcdserverpb::AuthenticateRequest;
use crate::etcdserverpb::auth_client::AuthClient;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex as StdMutex, PoisonError};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use tonic::body::Body;
use tonic::codegen::tokio_stream::{self, StreamExt};
use tonic::{Code, Status};
use tower::Service;

/// How long one login may take, since bcrypt is slow on a busy member. Members without a quorum
/// answer after 7 s; a call may take 10 s.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(9);

/// A user's current token.
pub(super) struct Login {
    credentials: Credentials,
    /// The lock is held during a login, so that all calls wait for the same token.
    state: Mutex<Option<Token>>,
    /// Why the last login found no quorum, for calls that timed out while they waited for it.
    no_quorum: StdMutex<Option<Status>>,
}

/// A token, or the fact that none is needed.
#[derive(Clone)]
pub(super) struct Token {
    generation: u64,
    header: Option<HeaderValue>,
    issued: Instant,
}

impl Token {
    /// Whether it is too young to have expired.
    pub(super) fn is_fresh(&self) -> bool {
        self.header.is_none() || self.issued.elapsed() < Duration::from_millis(500)
    }

    /// Adds it to a request as the metadata key `token`.
    pub(super) fn attach(&self, request: &mut Request<Body>) {
        if let Some(header) = &self.header {
            request.headers_mut().insert("token", header.clone());
        }
    }
}

impl Login {
    pub(super) fn new(credentials: Credentials) -> Self {
        Login { credentials, state: Mutex::new(None), no_quorum: StdMutex::default() }
    }

    /// The user's name.
    pub(super) fn user(&self) -> &str {
        &self.credentials.user
    }

    /// The current token. Logs in if there is none yet.
    pub(super) async fn token(&self, routes: &[Route]) -> Result<Token, Status> {
        let mut state = self.state.lock().await;
        match &*state {
            Some(token) => Ok(token.clone()),
            None => self.log_in(routes, 1, &mut state).await,
        }
    }

    /// A token newer than the refused one. Logs in unless another call has done so already.
    pub(super) async fn renew(&self, routes: &[Route], refused: &Token) -> Result<Token, Status> {
        let mut state = self.state.lock().await;
        match &*state {
            Some(token) if token.generation > refused.generation => Ok(token.clone()),
            _ => self.log_in(routes, refused.generation + 1, &mut state).await,
        }
    }

    async fn log_in(
        &self,
        routes: &[Route],
        generation: u64,
        state: &mut Option<Token>,
    ) -> Result<Token, Status> {
        let done = self.ask_for_token(routes, generation, state).await;
        let done = done.map_err(|status| self.explain(status));
        let no_quorum = done.as_ref().err().filter(|status| is_without_quorum(status));
        *self.no_quorum.lock().unwrap_or_else(PoisonError::into_inner) = no_quorum.cloned();
        done
    }

    /// Why the last login found no quorum, if it found none.
    pub(super) fn no_quorum(&self) -> Option<Status> {
        self.no_quorum.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn explain(&self, status: Status) -> Status {
        if !is_without_quorum(&status) {
            return status;
        }
        let (user, words) = (&self.credentials.user, status.message());
        let explained = Status::unavailable(format!(
            "user {user} cannot log in ({words}): a login by password needs the cluster's quorum. A \
             client certificate with the common name root needs none: set etcd.certFile and \
             etcd.keyFile (--cert and --key) and leave out the user"
        ));
        Mark::Advised.on(inherit(explained, &status))
    }

    async fn ask_for_token(
        &self,
        routes: &[Route],
        generation: u64,
        state: &mut Option<Token>,
    ) -> Result<Token, Status> {
        let mut last = Status::unavailable("no endpoint");
        for route in routes {
            let request = AuthenticateRequest {
                name: self.credentials.user.clone().into(),
                password: self.credentials.password.as_bytes().to_vec(),
            };
            let mut client = AuthClient::new(Direct(Arc::new(route.clone())));
            let call = tokio::time::timeout(LOGIN_TIMEOUT, client.authenticate(request));
            let answer = call.await.unwrap_or_else(|_| {
                let message = format!("{}: login takes too long", route.endpoint);
                Err(Mark::LoginTimeout.on(Status::unavailable(message)))
            });
            let header = match answer {
                Ok(answer) => {
                    let token = answer.into_inner().token;
                    let mut header = HeaderValue::try_from(token)
                        .map_err(|_| Status::internal("the token is not a header value"))?;
                    header.set_sensitive(true);
                    Some(header)
                }
                Err(status) if is_off(&status) => None,
                Err(status) if status.code() == Code::Unavailable || is_learner(&status) => {
                    last = status;
                    continue;
                }
                Err(status) => {
                    return Err(Mark::LoginRefused.on(Status::new(
                        status.code(),
                        format!("login at {}: {}", route.endpoint, status.message()),
                    )));
                }
            };
            return Ok(state.insert(Token { generation, header, issued: Instant::now() }).clone());
        }
        Err(last)
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("user", &self.credentials.user).finish_non_exhaustive()
    }
}

/// Whether a login failed because the cluster has no quorum.
fn is_without_quorum(status: &Status) -> bool {
    let text = status.message();
    let signs = ["no leader", "etcdserver: request timed out"];
    Mark::LoginTimeout.is_on(status) || signs.iter().any(|sign| text.contains(sign))
}

/// Whether a learner has refused a call. It was not applied.
pub(super) fn is_learner(status: &Status) -> bool {
    status.message().contains("not supported for learner")
}

fn is_off(status: &Status) -> bool {
    status.code() == Code::FailedPrecondition && status.message().contains("not enabled")
}

/// Why the server refused a request, if another attempt can help. The request was not applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The token is invalid or missing.
    Token,
    /// Users or roles changed while the request was waiting to be applied.
    UsersChanged,
    /// The member is a learner.
    Learner,
}

impl Refusal {
    /// Reads whether an answer is a refusal, and returns the answer unchanged. A refusal has no
    /// messages: its status is in the headers, or in the trailers right behind them if Go's HTTP
    /// server serves gRPC, as it does with TLS.
    pub(super) async fn read(answer: Response<Body>) -> (Option<Refusal>, Response<Body>) {
        if answer.headers().contains_key(Status::GRPC_STATUS) {
            return (Refusal::of(answer.headers()), answer);
        }
        let (head, mut body) = answer.into_parts();
        let first = body.frame().await;
        let trailers = first.as_ref().and_then(|first| first.as_ref().ok()?.trailers_ref());
        let refusal = trailers.and_then(Refusal::of);
        let whole = tokio_stream::iter(first).chain(BodyStream::new(body));
        (refusal, Response::from_parts(head, Body::new(StreamBody::new(whole))))
    }

    fn of(headers: &HeaderMap) -> Option<Refusal> {
        let status = Status::from_header_map(headers)?;
        let text = status.message();
        if text.contains("revision of auth store is old") {
            Some(Refusal::UsersChanged)
        } else if is_learner(&status) {
            Some(Refusal::Learner)
        } else {
            // Maintenance calls of 3.5 have the code Unknown and `auth:` before the message.
            let is_token = status.code() == Code::Unauthenticated
                || text.contains("invalid auth token")
                || text.contains("user name is empty");
            is_token.then_some(Refusal::Token)
        }
    }
}

/// Sends requests to one endpoint without a token.
#[derive(Clone)]
pub(super) struct Direct(pub(super) Arc<Route>);

impl Service<Request<Body>> for Direct {
    type Response = Response<Body>;
    type Error = Status;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Status>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let route = Arc::clone(&self.0);
        Box::pin(async move { send(&route, request).await.map_err(|failure| failure.status) })
    }
}
