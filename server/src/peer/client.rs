//! HTTP/1.1 connections to the peer ports of other members, over TCP or Unix sockets, with TLS.
//!
//! Invariant: every wait has a time limit, except that for the response on a connection of the
//! caller's own ([`PeerClient::open`]).

use std::collections::HashMap;
use std::io::{Error, ErrorKind, Result};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::header::HOST;
use http::{HeaderMap, Method, Request, Response};
use http_body_util::{BodyExt, Limited};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpSocket, TcpStream, UnixStream, lookup_host};
use tokio::task::JoinSet;
use tonic::body::Body;

use crate::config::{Config, MemberUrl};
use crate::http::body;
use crate::locks::lock;
use crate::tls::PeerTls;

/// Limit of a response. The largest is the list of a lease's keys; upstream has the same limit.
const MAX_RESPONSE_BYTES: usize = 100 << 20;
/// Idle connections that are kept for each URL: enough for the keep-alives of one busy stream.
const MAX_IDLE: usize = 64;
/// Upstream closes a connection after 5 idle seconds; a request at that moment would be lost.
const MAX_IDLE_TIME: Duration = Duration::from_secs(3);

/// A request with a short body.
#[derive(Default)]
pub(crate) struct Call<'a> {
    pub(crate) method: Method,
    pub(crate) path: &'a str,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

/// A connection. Dropping it closes the socket.
pub(super) struct Connection {
    sender: SendRequest<Body>,
    host: String,
    _driver: JoinSet<hyper::Result<()>>,
}

/// Idle connections by URL, each with the time of its last use.
type Pool = HashMap<String, Vec<(Connection, Instant)>>;

/// Connects to peers. Clones share idle connections.
#[derive(Clone)]
pub(crate) struct PeerClient {
    tls: PeerTls,
    dial_timeout: Duration,
    request_timeout: Duration,
    /// The source address, with the feature gate `SetMemberLocalAddr`.
    source: Option<IpAddr>,
    idle: Arc<Mutex<Pool>>,
}

impl PeerClient {
    /// With the member's peer certificates.
    pub(crate) fn new(config: &Config) -> PeerClient {
        let mut own =
            config.advertise_peer_urls.iter().filter_map(|url| url.host_name().parse().ok());
        let source = own.find(|ip: &IpAddr| !ip.is_loopback() && !ip.is_unspecified());
        PeerClient {
            tls: PeerTls::new(config),
            dial_timeout: Duration::from_secs(1) + config.election,
            request_timeout: config.request_timeout(),
            source: source.filter(|_| config.gates.enabled("SetMemberLocalAddr")),
            idle: Arc::default(),
        }
    }

    pub(crate) fn with_timeout(&self, request_timeout: Duration) -> PeerClient {
        PeerClient { request_timeout, ..self.clone() }
    }

    /// Asks a member's URLs in turn, until one answers.
    pub(crate) async fn call_any(
        &self,
        urls: &[String],
        call: &Call<'_>,
    ) -> Result<Response<Bytes>> {
        let mut outcome = Err(Error::other("the member has no peer URL"));
        for url in urls {
            outcome = self.call(url, call).await;
            if outcome.is_ok() {
                break;
            }
        }
        outcome
    }

    /// Sends a request once and reads the whole response.
    pub(crate) async fn call(&self, url: &str, call: &Call<'_>) -> Result<Response<Bytes>> {
        let exchange = async {
            let mut connection = match self.take_idle(url) {
                Some(connection) => connection,
                None => self.open(url).await?,
            };
            let (head, body) = connection.send(call, body(call.body.clone())).await?.into_parts();
            let body = read_body(body, MAX_RESPONSE_BYTES).await?;
            let mut pool = lock(&self.idle);
            let idle = pool.entry(url.to_owned()).or_default();
            if idle.len() < MAX_IDLE {
                idle.push((connection, Instant::now()));
            }
            Ok(Response::from_parts(head, body))
        };
        within(self.request_timeout, exchange).await
    }

    fn take_idle(&self, url: &str) -> Option<Connection> {
        let mut pool = lock(&self.idle);
        pool.retain(|_, idle| {
            idle.retain(|(it, used)| used.elapsed() < MAX_IDLE_TIME && !it.sender.is_closed());
            !idle.is_empty()
        });
        pool.get_mut(url)?.pop().map(|(connection, _)| connection)
    }

    /// Opens a new connection.
    pub(super) async fn open(&self, url: &str) -> Result<Connection> {
        let url = MemberUrl::parse(url).map_err(Error::other)?;
        let connecting = async {
            match url.socket() {
                Some(path) => self.handshake(&url, UnixStream::connect(path).await?).await,
                None => self.handshake(&url, self.dial(&url).await?).await,
            }
        };
        Box::pin(within(self.request_timeout, connecting)).await
    }

    async fn dial(&self, url: &MemberUrl) -> Result<TcpStream> {
        let mut outcome = Err(Error::other(format!("{} has no address", url.host_name())));
        for address in lookup_host(url.address()).await? {
            let connecting = async {
                let socket =
                    if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
                socket.set_nodelay(true)?;
                if let Some(source) = self.source {
                    socket.bind(SocketAddr::new(source, 0))?;
                }
                socket.connect(address).await
            };
            outcome = within(self.dial_timeout, connecting).await;
            if outcome.is_ok() {
                break;
            }
        }
        outcome
    }

    async fn handshake<S>(&self, url: &MemberUrl, stream: S) -> Result<Connection>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        if url.is_secure() {
            Connection::over(url, self.tls.connect(url.host_name(), stream).await?).await
        } else {
            Connection::over(url, stream).await
        }
    }
}

impl Connection {
    async fn over<S>(url: &MemberUrl, stream: S) -> Result<Connection>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let (sender, io) = http1::handshake(TokioIo::new(stream)).await.map_err(root_cause)?;
        let mut driver = JoinSet::new();
        driver.spawn(io);
        let host = if url.socket().is_some() { "localhost".to_owned() } else { url.address() };
        Ok(Connection { sender, host, _driver: driver })
    }

    /// Sends the call with this body and waits for the head of the response.
    pub(super) async fn send(&mut self, call: &Call<'_>, body: Body) -> Result<Response<Body>> {
        let request =
            Request::builder().method(&call.method).uri(call.path).header(HOST, &self.host);
        let mut request = request.body(body).map_err(Error::other)?;
        request.headers_mut().extend(call.headers.clone());
        self.sender.ready().await.map_err(root_cause)?;
        Ok(self.sender.send_request(request).await.map_err(root_cause)?.map(Body::new))
    }
}

/// Reads a whole body of at most `max_bytes`.
pub(crate) async fn read_body(body: Body, max_bytes: usize) -> Result<Bytes> {
    if hyper::body::Body::size_hint(&body).lower() > max_bytes as u64 {
        return Err(Error::other(format!("the body is larger than {max_bytes} bytes")));
    }
    Ok(Limited::new(body, max_bytes).collect().await.map_err(Error::other)?.to_bytes())
}

/// The next bytes of a body; `None` at its end. Fails if nothing arrives for `limit`.
pub(super) async fn next_chunk(body: &mut Body, limit: Duration) -> Result<Option<Bytes>> {
    let frame = within(limit, async { body.frame().await.transpose().map_err(root_cause) }).await?;
    Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
}

/// Gives an operation a time limit.
pub(super) async fn within<T>(limit: Duration, work: impl Future<Output = Result<T>>) -> Result<T> {
    let late = |_| Error::new(ErrorKind::TimedOut, format!("no answer within {limit:?}"));
    tokio::time::timeout(limit, work).await.map_err(late)?
}

/// The error for a response that is not the expected one.
pub(super) fn unexpected(status: http::StatusCode, body: &[u8]) -> Error {
    let text = String::from_utf8_lossy(&body[..body.len().min(500)]);
    Error::other(format!("the peer answered {status}: {}", text.trim()))
}

/// The innermost error, which is the one that names the cause.
fn root_cause(error: impl std::error::Error + 'static) -> Error {
    let mut cause: &(dyn std::error::Error + 'static) = &error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    Error::other(
        cause
            .downcast_ref()
            .map_or_else(|| cause.to_string(), |io| crate::tls::go_error_text(io).0),
    )
}
