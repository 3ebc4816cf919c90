//! Serves `/metrics`, `/healthz` and `/livez` over plain HTTP.
//!
//! A client cannot cost the agent much: only GET and HEAD, no request body, headers within 8 KiB
//! and 5 seconds, one request for each connection, at most 16 connections, 10 seconds for each.
//! The pages hold no secrets: only counts, times and reasons.

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{ALLOW, CONTENT_TYPE, HeaderValue};
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;

/// Connections served at once; more wait in the kernel's queue.
pub const CONNECTIONS: usize = 16;

const HEADER_BYTES: usize = 8 << 10;
const HEADER_TIMEOUT: Duration = Duration::from_secs(5);
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);
const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";
const PLAIN: &str = "text/plain; charset=utf-8";

/// The content of the pages.
pub trait Pages: Send + Sync + 'static {
    /// The metrics; an error is answered with status 500.
    fn metrics(&self) -> Result<String, String>;
    /// Whether the cluster is protected, and the page with the reasons.
    fn health(&self) -> (bool, String);
    /// Whether the daemon's main loop still runs.
    fn alive(&self) -> bool;
}

/// The port cannot be opened.
#[derive(Debug, thiserror::Error)]
#[error(
    "{address}: cannot listen for /metrics and /healthz: {source}; choose another `listen` address"
)]
pub struct ListenError {
    /// The address as it is configured.
    pub address: SocketAddr,
    /// The system's error.
    pub source: std::io::Error,
}

/// Opens the port.
///
/// # Errors
/// The address is in use or does not belong to this machine.
pub async fn listen(address: SocketAddr) -> Result<TcpListener, ListenError> {
    TcpListener::bind(address).await.map_err(|source| ListenError { address, source })
}

/// Serves until the future is dropped.
pub async fn serve(listener: TcpListener, pages: Arc<dyn Pages>) {
    let room = Arc::new(Semaphore::new(CONNECTIONS));
    loop {
        let Ok(permit) = room.clone().acquire_owned().await else { return };
        match listener.accept().await {
            Ok((stream, _)) => {
                let pages = pages.clone();
                tokio::spawn(async move {
                    connection(stream, pages).await;
                    drop(permit);
                });
            }
            Err(error) => {
                // Most likely there is no free file descriptor. Other connections get time to end.
                tracing::warn!(%error, "Cannot accept a connection on the metrics port.");
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        }
    }
}

async fn connection(stream: TcpStream, pages: Arc<dyn Pages>) {
    let service = service_fn(move |request| {
        let answer = answer(&request, &*pages);
        async move { Ok::<_, Infallible>(answer) }
    });
    let serving = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .max_buf_size(HEADER_BYTES)
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), service);
    if let Ok(Err(error)) = tokio::time::timeout(CONNECTION_TIMEOUT, serving).await {
        tracing::debug!(%error, "A request to the metrics port failed.");
    }
}

fn answer(request: &Request<Incoming>, pages: &dyn Pages) -> Response<Full<Bytes>> {
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        let mut response = page(StatusCode::METHOD_NOT_ALLOWED, PLAIN, "GET and HEAD only\n");
        response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
        return response;
    }
    let status = |ok: bool| if ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    match request.uri().path() {
        "/metrics" => match pages.metrics() {
            Ok(text) => page(StatusCode::OK, PROMETHEUS, text),
            Err(text) => page(StatusCode::INTERNAL_SERVER_ERROR, PLAIN, text),
        },
        "/healthz" => {
            let (ok, text) = pages.health();
            page(status(ok), PLAIN, text)
        }
        "/livez" => {
            let alive = pages.alive();
            let text = if alive { "ok\n" } else { "the agent's main loop is stuck\n" };
            page(status(alive), PLAIN, text)
        }
        _ => page(StatusCode::NOT_FOUND, PLAIN, "/metrics, /healthz, /livez\n"),
    }
}

fn page(
    status: StatusCode,
    content_type: &'static str,
    text: impl Into<Bytes>,
) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(text.into()));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    struct Fixed(bool);

    impl Pages for Fixed {
        fn metrics(&self) -> Result<String, String> {
            if self.0 { Ok("up 1\n".into()) } else { Err("no metrics".into()) }
        }

        fn health(&self) -> (bool, String) {
            (self.0, "a reason\n".into())
        }

        fn alive(&self) -> bool {
            self.0
        }
    }

    async fn start(ok: bool) -> SocketAddr {
        let listener = listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(serve(listener, Arc::new(Fixed(ok))));
        address
    }

    async fn ask(address: SocketAddr, request: &str) -> String {
        let mut stream = TcpStream::connect(address).await.unwrap();
        // The server may close the connection before everything was sent.
        let _ = stream.write_all(request.as_bytes()).await;
        let mut answer = Vec::new();
        let _ = stream.read_to_end(&mut answer).await;
        String::from_utf8_lossy(&answer).into_owned()
    }

    async fn get(address: SocketAddr, path: &str) -> String {
        ask(address, &format!("GET {path} HTTP/1.1\r\nhost: x\r\n\r\n")).await
    }

    #[tokio::test]
    async fn each_page_has_its_status_code() {
        let (good, bad) = (start(true).await, start(false).await);
        let metrics = get(good, "/metrics").await;
        assert!(metrics.starts_with("HTTP/1.1 200") && metrics.ends_with("up 1\n"));
        assert!(metrics.contains("text/plain; version=0.0.4"));
        assert!(get(good, "/healthz").await.ends_with("\r\n\r\na reason\n"));
        assert!(get(good, "/livez").await.starts_with("HTTP/1.1 200"));
        assert!(get(bad, "/metrics").await.starts_with("HTTP/1.1 500"));
        let health = get(bad, "/healthz").await;
        assert!(health.starts_with("HTTP/1.1 503") && health.ends_with("a reason\n"));
        assert!(get(bad, "/livez").await.starts_with("HTTP/1.1 503"));
        assert!(get(good, "/").await.starts_with("HTTP/1.1 404"));
    }

    #[tokio::test]
    async fn large_and_malformed_requests_are_refused() {
        let address = start(true).await;
        let post = "POST /metrics HTTP/1.1\r\nhost: x\r\ncontent-length: 999999999\r\n\r\n";
        assert!(ask(address, post).await.starts_with("HTTP/1.1 405"));
        let long =
            format!("GET /metrics HTTP/1.1\r\nhost: x\r\nx: {}\r\n\r\n", "a".repeat(64 << 10));
        assert!(!ask(address, &long).await.contains(" 200 "));
        assert!(!ask(address, "\0\0garbage\r\n\r\n").await.contains(" 200 "));
        assert!(get(address, "/metrics").await.contains(" 200 "));
    }

    #[tokio::test]
    async fn a_port_in_use_is_named_in_the_error() {
        let taken = start(true).await;
        let error = listen(taken).await.unwrap_err().to_string();
        assert!(error.contains(&taken.to_string()) && error.contains("listen"), "{error}");
    }
}
