//! The long-lived streams: `GET /raft/stream/{message,msgapp}/<id of the reader>`.

use std::convert::Infallible;
use std::io::{Error, Result};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use holdfast_core::ids::hex;
use holdfast_core::raft::stream::{Decoder, Encoder, StreamKind};
use http_body_util::StreamBody;
use hyper::body::Frame;
use tokio::time::timeout;
use tonic::body::Body;

use super::client::{Call, next_chunk, within};
use super::link::Link;
use super::local::{TO, set_header};

/// The streams and the paths under which they are served.
pub(super) const STREAMS: [(StreamKind, &str); 2] = [
    (StreamKind::Messages, "/raft/stream/message/"),
    (StreamKind::Appends, "/raft/stream/msgapp/"),
];
/// An idle stream shows this often that it is alive. Readers give up after 5 s at the earliest.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// No further message is added to a write of this size.
const WRITE_BYTES: usize = 256 << 10;
/// The pause between two attempts to connect doubles from the first value to the second.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

/// The body of the response to a peer that opens a stream. All waiting messages go into one write.
pub(super) fn write(link: &Link, kind: StreamKind) -> Body {
    let state = (link.attach(kind), Encoder::new(kind), link.metrics.sent_bytes.clone());
    let frames = futures::stream::unfold(state, |(mut queue, mut encoder, sent)| async move {
        let mut out = Vec::new();
        match timeout(HEARTBEAT_INTERVAL, queue.recv()).await {
            Ok(first) => encoder.message(first?.0, &mut out),
            Err(_) => encoder.heartbeat(&mut out),
        }
        while out.len() < WRITE_BYTES
            && let Ok((message, _)) = queue.try_recv()
        {
            encoder.message(message, &mut out);
        }
        sent.inc_by(out.len() as u64);
        Some((Ok::<_, Infallible>(Frame::data(Bytes::from(out))), (queue, encoder, sent)))
    });
    Body::new(StreamBody::new(frames))
}

/// Reads a peer's stream, and connects again whenever it ends.
pub(super) async fn keep_reading(link: Arc<Link>, kind: StreamKind, prefix: &str) {
    let path = format!("{prefix}{}", hex(link.local.id));
    let mut pause = BACKOFF.0;
    loop {
        let mut call = Call { path: &path, headers: link.local.headers(), ..Call::default() };
        set_header(&mut call.headers, TO, &hex(link.id));
        let (url, began, dialled) = (link.url(), Instant::now(), link.dialled.notified());
        let Err(error) = read(&link, kind, &url, &call).await;
        link.failed(&url, &error);
        pause = if began.elapsed() > BACKOFF.1 { BACKOFF.0 } else { (pause * 2).min(BACKOFF.1) };
        tokio::time::sleep(BACKOFF.0).await;
        let _ = timeout(pause - BACKOFF.0, dialled).await;
    }
}

async fn read(link: &Link, kind: StreamKind, url: &str, call: &Call<'_>) -> Result<Infallible> {
    let local = &link.local;
    let mut connection = local.client.open(url).await?;
    let (head, mut body) =
        within(local.read_timeout, connection.send(call, Body::empty())).await?.into_parts();
    if !head.status.is_success() {
        let text = next_chunk(&mut body, local.read_timeout).await?.unwrap_or_default();
        local.check_response(head.status, &head.headers, &text)?;
    }
    let mut decoder = Decoder::new(kind, link.id, local.id, local.max_message_bytes);
    loop {
        link.succeeded();
        while let Some(message) = decoder.next_message().map_err(Error::other)? {
            if local.deliver(link.id, message).await.is_err() {
                link.count("etcd_network_peer_received_failures_total");
            }
        }
        let chunk = next_chunk(&mut body, local.read_timeout).await?;
        let chunk = chunk.ok_or_else(|| Error::other("the peer ended the stream"))?;
        link.metrics.received_bytes.inc_by(chunk.len() as u64);
        decoder.push(&chunk);
    }
}
