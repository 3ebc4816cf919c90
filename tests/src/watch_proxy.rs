//! A gRPC proxy in front of etcd. It changes the events of watches, as etcd's known bugs did, or
//! delays the answers to one method, as an overloaded etcd does.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use holdfast_api::etcdserverpb::WatchResponse;
use holdfast_api::mvccpb::Event;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

type Change = Arc<dyn Fn(&mut Vec<Event>) + Send + Sync>;

/// The end of a method's path, and the time for which its answers are held back.
type Delay = Option<(&'static str, watch::Receiver<Duration>)>;

/// Starts a proxy that changes events. It ends with the test's runtime, and gives its endpoint.
///
/// # Panics
/// There is no free port.
pub async fn start(
    target: &str,
    change: impl Fn(&mut Vec<Event>) + Send + Sync + 'static,
) -> String {
    listen(target, Arc::new(change), None).await
}

/// Starts a proxy that can hold back each answer to `method`. Gives its endpoint, and the setting
/// of that delay, which begins at zero.
///
/// # Panics
/// There is no free port.
pub async fn delaying(target: &str, method: &'static str) -> (String, watch::Sender<Duration>) {
    let (setting, delay) = watch::channel(Duration::ZERO);
    (listen(target, Arc::new(|_| ()), Some((method, delay))).await, setting)
}

async fn listen(target: &str, change: Change, delay: Delay) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let endpoint = format!("http://{}", listener.local_addr().expect("its address"));
    let target = target.trim_start_matches("http://").to_owned();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(serve(client, target.clone(), change.clone(), delay.clone()));
        }
    });
    endpoint
}

async fn serve(
    client: TcpStream,
    target: String,
    change: Change,
    delay: Delay,
) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let server = TcpStream::connect(target).await?;
    server.set_nodelay(true).and(client.set_nodelay(true))?;
    let (sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(server)).await?;
    tokio::spawn(connection);
    let forward = move |request: http::Request<Incoming>| {
        let change = request.uri().path().ends_with("/Watch").then(|| change.clone());
        let delay = delay.as_ref().filter(|(method, _)| request.uri().path().ends_with(method));
        let delay = delay.map(|(_, delay)| *delay.borrow());
        let (answer, mut pending) = (sender.clone().send_request(request), BytesMut::new());
        let mut pass = move |data: Bytes| match &change {
            Some(change) => {
                pending.put(data);
                rewrite(&mut pending, change)
            }
            None => data,
        };
        async move {
            if let Some(delay) = delay {
                tokio::time::sleep(delay).await;
            }
            answer.await.map(|answer| {
                answer.map(|body| body.map_frame(move |frame| frame.map_data(&mut pass)))
            })
        }
    };
    let builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
    Ok(builder.serve_connection(TokioIo::new(client), hyper::service::service_fn(forward)).await?)
}

/// Takes the whole messages out of `pending`.
fn rewrite(pending: &mut BytesMut, change: &Change) -> Bytes {
    let mut out = BytesMut::new();
    while let Some(length) = pending.get(1..5).map(|mut head| head.get_u32() as usize)
        && pending.len() >= 5 + length
    {
        let mut response =
            WatchResponse::decode(&pending.split_to(5 + length)[5..]).expect("etcd's answer");
        change(&mut response.events);
        out.put_uint(response.encoded_len() as u64, 5);
        out.put_slice(&response.encode_to_vec());
    }
    out.freeze()
}
