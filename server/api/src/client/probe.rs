//! What a member's ports tell outside of gRPC. Each call makes a new connection, and has no time
//! limit of its own.

use super::config::{ClientConfig, Tls};
use super::{socket, tls};
use http::{Request, Response, Uri, header};
use http_body_util::{BodyExt, Empty, Limited};
use hyper_util::rt::TokioIo;
use std::io;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;
use tokio::task::JoinSet;
use tonic::body::Body;

/// Upstream's page has about 200 KiB.
const MAX_PAGE_BYTES: usize = 8 << 20;

/// The page `/metrics` of a client URL.
///
/// # Errors
/// The port does not answer, or serves only gRPC.
pub async fn metrics(config: &ClientConfig, endpoint: &str) -> io::Result<String> {
    if let Some(network) = &config.network {
        let request = Request::get(format!("{endpoint}/metrics")).body(Body::empty());
        let answer = network.send(request.map_err(io::Error::other)?).await;
        return page(answer.map_err(io::Error::other)?).await;
    }
    if let Some(path) = socket::path(endpoint) {
        return get_metrics(UnixStream::connect(path).await?, "localhost").await;
    }
    let uri: Uri = endpoint.parse().map_err(io::Error::other)?;
    let host = uri.authority().map_or("", |authority| authority.as_str());
    match &config.tls {
        Some(settings) => get_metrics(tls::connect_http1(settings, &uri).await?, host).await,
        None => get_metrics(tls::dial(&uri, &Default::default()).await?.1, host).await,
    }
}

async fn get_metrics(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    host: &str,
) -> io::Result<String> {
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.map_err(io::Error::other)?;
    // Dropping the set closes the connection.
    let mut task = JoinSet::new();
    task.spawn(connection);
    let request = Request::get("/metrics").header(header::HOST, host);
    let request = request.body(Empty::<bytes::Bytes>::new()).map_err(io::Error::other)?;
    page(sender.send_request(request).await.map_err(io::Error::other)?.map(Body::new)).await
}

async fn page(answer: Response<Body>) -> io::Result<String> {
    if !answer.status().is_success() {
        return Err(io::Error::other(format!("the answer is {}", answer.status())));
    }
    let body = Limited::new(answer.into_body(), MAX_PAGE_BYTES).collect().await;
    Ok(String::from_utf8_lossy(&body.map_err(io::Error::other)?.to_bytes()).into_owned())
}

/// The certificates that a port shows, in DER and its own first. They are not verified, and no
/// request follows. The client's certificate is offered, because etcd logs each refused handshake.
///
/// # Errors
/// The port does not answer, or does not speak TLS.
pub async fn certificates(config: &ClientConfig, url: &str) -> io::Result<Vec<Vec<u8>>> {
    let identity = config.tls.as_ref().and_then(|settings| settings.identity.clone());
    let uri = url.parse().map_err(io::Error::other)?;
    tls::shown_certificates(&Tls { identity, ..Tls::unverified() }, &uri).await
}
