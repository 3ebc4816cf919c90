//! An HTTP proxy on loopback that makes a store seem far away, and keeps a list of the requests.

use crate::figures::Result;
use http::{Method, Request, Response, header};
use http_body_util::{BodyExt, Either, Full};
use hyper::body::{Bytes, Incoming};
use hyper_util::rt::TokioIo;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::JoinSet;

/// What is added to the time that the server takes for an answer.
pub(crate) const DELAY: Duration = Duration::from_millis(100);
const ALIAS: &str = "alias-";

/// The method and the target of each request, with the bytes of its answer's body so far, and the
/// time at which it arrived.
type Requests = Arc<Mutex<Vec<(Method, String, Arc<AtomicU64>, Instant)>>>;

/// Answers by method, target and range.
type Cache = Arc<Mutex<HashMap<String, Response<Bytes>>>>;
type Answer<B> = std::result::Result<Response<B>, Box<dyn std::error::Error + Send + Sync>>;

/// A running proxy. Dropping it ends it.
pub(crate) struct Proxy {
    address: SocketAddr,
    requests: Requests,
    _task: JoinSet<()>,
}

impl Proxy {
    /// Starts it in front of the server at this URL.
    pub(crate) fn start(server: &str) -> Result<Proxy> {
        Proxy::with_cache(server, None)
    }

    /// The same, but it asks the server only once for the same thing.
    pub(crate) fn caching(server: &str) -> Result<Proxy> {
        Proxy::with_cache(server, Some(Cache::default()))
    }

    fn with_cache(server: &str, cache: Option<Cache>) -> Result<Proxy> {
        let server: SocketAddr = server.trim_start_matches("http://").parse()?;
        let socket = TcpSocket::new_v4()?;
        socket.bind(([127, 0, 0, 1], 0).into())?;
        // With a short queue, some of the connections that come at once would wait for a second.
        let (listener, requests, mut task) =
            (socket.listen(1024)?, Requests::default(), JoinSet::new());
        let address = listener.local_addr()?;
        task.spawn(serve(listener, server, requests.clone(), cache));
        Ok(Proxy { address, requests, _task: task })
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// The method and the target of each request since the last call.
    pub(crate) fn take_requests(&self) -> Vec<(Method, String)> {
        self.take_with_bytes().into_iter().map(|(method, target, _)| (method, target)).collect()
    }

    /// The same, each with the bytes of its answer's body.
    pub(crate) fn take_with_bytes(&self) -> Vec<(Method, String, u64)> {
        let all = std::mem::take(&mut *self.requests.lock().expect("no panic while it is held"));
        let all = all.into_iter();
        all.map(|(method, target, bytes, _)| (method, target, bytes.load(Ordering::Relaxed)))
            .collect()
    }

    /// When the first of some requests arrived, among those that were not taken yet.
    pub(crate) fn first(&self, is_wanted: impl Fn(&Method, &str) -> bool) -> Option<Instant> {
        let all = self.requests.lock().expect("no panic while it is held");
        all.iter().find(|(method, target, ..)| is_wanted(method, target)).map(|request| request.3)
    }
}

/// A folder for which a caching proxy repeats the answers that it has for `alias(0)`.
pub(crate) fn alias(number: u64) -> String {
    format!("{ALIAS}{number:06}")
}

async fn serve(
    listener: TcpListener,
    server: SocketAddr,
    requests: Requests,
    cache: Option<Cache>,
) {
    while let Ok((client, _)) = listener.accept().await {
        let (requests, cache) = (requests.clone(), cache.clone());
        let service = hyper::service::service_fn(move |request: Request<Incoming>| {
            let downloaded = Arc::<AtomicU64>::default();
            let (method, target) = (request.method().clone(), request.uri().to_string());
            let line = (method, target, downloaded.clone(), Instant::now());
            requests.lock().expect("no panic while it is held").push(line);
            let cache = cache.clone();
            async move {
                let response = match cache {
                    Some(cache) => {
                        recall(&cache, request, server).await?.map(Full::new).map(Either::Left)
                    }
                    None => forward(request, server).await?.map(Either::Right),
                };
                tokio::time::sleep(DELAY).await;
                Answer::Ok(response.map(|body| {
                    body.map_frame(move |frame| {
                        let bytes = frame.data_ref().map_or(0, Bytes::len);
                        downloaded.fetch_add(bytes as u64, Ordering::Relaxed);
                        frame
                    })
                }))
            }
        });
        _ = client.set_nodelay(true);
        let builder = hyper::server::conn::http1::Builder::new();
        tokio::spawn(builder.serve_connection(TokioIo::new(client), service));
    }
}

/// The request goes on unchanged, so its signature stays valid.
async fn forward(request: Request<Incoming>, server: SocketAddr) -> Answer<Incoming> {
    let stream = TcpStream::connect(server).await?;
    stream.set_nodelay(true)?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    let mut response = sender.send_request(request).await?;
    // The client keeps its connection, as it does with S3.
    response.headers_mut().remove(header::CONNECTION);
    Ok(response)
}

async fn recall(cache: &Cache, request: Request<Incoming>, server: SocketAddr) -> Answer<Bytes> {
    let cache = || cache.lock().expect("no panic while it is held");
    let range = request.headers().get(header::RANGE);
    let key = format!("{} {} {range:?}", request.method(), request.uri());
    let first = alias(0);
    let own = key.find(ALIAS).and_then(|at| key.get(at..at + first.len())).unwrap_or(&first);
    let known = cache().get(&key.replace(own, &first)).cloned();
    if let Some(known) = known {
        return Ok(known.map(|body| match std::str::from_utf8(&body) {
            Ok(listing) if own != first => listing.replace(&first, own).into(),
            _ => body,
        }));
    }
    let (head, body) = forward(request, server).await?.into_parts();
    let response = Response::from_parts(head, body.collect().await?.to_bytes());
    cache().extend((!response.status().is_server_error()).then(|| (key, response.clone())));
    Ok(response)
}
