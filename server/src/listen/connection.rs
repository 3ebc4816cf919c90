//! Serves one connection with HTTP/1.1 or HTTP/2.

use super::inline_executor::InlineExecutor;
use super::pings::PingLimited;
use super::write_buffer::buffered;
use crate::config::{Config, KeepAlive};
use crate::grpc::metadata::Peer;
use futures::future::BoxFuture;
use http::header::{CONTENT_TYPE, DATE};
use http::{HeaderValue, Request, Response, StatusCode, Version};
use hyper::body::Incoming;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use std::convert::Infallible;
use std::future::{Future, poll_fn};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tonic::body::Body;

/// Timeout for a request's headers, as in upstream.
const HEADER_TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum size of a request's headers in bytes.
const MAX_HEADER_BYTES: u32 = 1024 * 1024;
/// Flow control window in bytes for streams and connections; grpc-go's windows grow to similar
/// sizes.
const WINDOW: u32 = 1024 * 1024;
/// A connection is closed when this many of its calls were cancelled and still wait to be started.
/// An ordinary client exceeds the library's 20 when its deadlines pass while the server stalls.
const MAX_CANCELLED_CALLS: usize = 1024;

/// A function that handles requests.
pub type Handler = Arc<dyn Fn(Request<Body>) -> BoxFuture<'static, Response<Body>> + Send + Sync>;

/// Wraps an async function as a handler.
pub fn handler<F, R>(function: F) -> Handler
where
    F: Fn(Request<Body>) -> R + Send + Sync + 'static,
    R: Future<Output = Response<Body>> + Send + 'static,
{
    Arc::new(move |request| Box::pin(function(request)))
}

/// Passes gRPC requests to `grpc` and all others to `pages`.
pub(super) fn grpc_or_pages(grpc: Handler, pages: Handler) -> Handler {
    let pages = with_date(pages);
    Arc::new(move |request| if is_grpc(&request) { grpc(request) } else { pages(request) })
}

/// Adds a date header over HTTP/2; over HTTP/1.1 hyper adds it.
pub(super) fn with_date(pages: Handler) -> Handler {
    Arc::new(move |request| {
        let is_http2 = request.version() == Version::HTTP_2;
        let response = pages(request);
        Box::pin(async move {
            let mut response = response.await;
            if is_http2 {
                let now = jiff::Timestamp::now().strftime("%a, %d %b %Y %H:%M:%S GMT").to_string();
                let now = HeaderValue::try_from(now);
                response.headers_mut().extend(now.ok().map(|now| (DATE, now)));
            }
            response
        })
    })
}

/// Serves gRPC and refuses everything else.
pub(super) fn grpc_only(grpc: Handler) -> Handler {
    let refuse = |_| async {
        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
        response
    };
    grpc_or_pages(grpc, handler(refuse))
}

fn is_grpc(request: &Request<Body>) -> bool {
    let kind = request.headers().get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    request.version() == Version::HTTP_2
        && kind.is_some_and(|kind| kind.starts_with("application/grpc"))
}

/// HTTP settings for all connections.
pub(super) struct Transport {
    builder: Builder<InlineExecutor>,
    keep_alive: KeepAlive,
}

impl Transport {
    pub(super) fn new(config: &Config) -> Transport {
        let mut builder = Builder::new(InlineExecutor);
        builder.http1().timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT);
        let KeepAlive { interval, timeout, .. } = config.keep_alive;
        let pings = (!interval.is_zero() && !timeout.is_zero()).then_some(interval);
        builder
            .http2()
            // gRPC has no date header. A date would also be a new header to compress every second.
            .auto_date_header(false)
            .timer(TokioTimer::new())
            .max_concurrent_streams(config.max_concurrent_streams)
            .max_pending_accept_reset_streams(MAX_CANCELLED_CALLS)
            .max_header_list_size(MAX_HEADER_BYTES)
            .initial_stream_window_size(WINDOW)
            .initial_connection_window_size(WINDOW)
            .keep_alive_interval(pings)
            .keep_alive_timeout(timeout);
        Transport { builder, keep_alive: config.keep_alive }
    }

    /// Serves a connection until it ends. Errors of the connection are ignored. After `stop`,
    /// running calls may end and no new ones start.
    pub(super) async fn serve<S>(
        &self,
        stream: S,
        peer: Peer,
        handler: &Handler,
        mut stop: watch::Receiver<bool>,
    ) where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let handler = handler.clone();
        let service = hyper::service::service_fn(move |request: Request<Incoming>| {
            let mut request = request.map(Body::new);
            request.extensions_mut().insert(peer.clone());
            let response = handler(request);
            async move { Ok::<_, Infallible>(response.await) }
        });
        let (stream, flusher) = buffered(stream);
        let stream = PingLimited::new(stream, self.keep_alive.min_time);
        let connection = self.builder.serve_connection(TokioIo::new(stream), service);
        let mut connection = std::pin::pin!(connection);
        let stopped = tokio::select! {
            () = poll_fn(|context| flusher.poll_connection(connection.as_mut(), context)) => false,
            _ = stop.wait_for(|stop| *stop) => true,
        };
        if stopped {
            connection.as_mut().graceful_shutdown();
            poll_fn(|context| flusher.poll_connection(connection.as_mut(), context)).await;
        }
    }
}
