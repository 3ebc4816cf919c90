//! Snapshots, `POST /raft/snapshot`: the raft message as one block, then the database's file.
//!
//! Invariants: only a few pieces of the database are in memory at a time. A transfer may take as
//! long as it needs, but it fails when it stands still.

use std::io::{Error, Result};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use holdfast_bolt::{FilePages, ReadTx};
use holdfast_core::ids::hex;
use holdfast_core::raft::stream::{Decoder, Encoder, StreamKind};
use holdfast_core::raft::{Message, MessageKind};
use http::Method;
use http_body_util::StreamBody;
use hyper::body::Frame;
use serde_json::json;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio_stream::wrappers::ReceiverStream;
use tonic::body::Body;

use super::client::{Call, next_chunk, within};
use super::link::Link;
use crate::metrics::Gauge;

pub(super) const PATH: &str = "/raft/snapshot";
const PIECE_BYTES: usize = 512 << 10;
const WAITING_PIECES: usize = 4;
/// A transfer fails if no byte moves for this long.
const STALL: Duration = Duration::from_secs(15);
/// After the last byte the receiver syncs and reads the file, at no less than this rate.
const SLOWEST_BYTES_PER_SECOND: u64 = 10 << 20;

/// Sends a snapshot and tells raft how that ended.
pub(super) async fn send(link: Arc<Link>, message: Message, database: ReadTx<FilePages>) {
    let logger = &link.local.logger;
    let mut fields = vec![
        ("snapshot-index", json!(message.snapshot.as_ref().map(|it| it.metadata.index))),
        ("remote-peer-id", json!(hex(link.id))),
        ("bytes", json!(database.size_bytes())),
    ];
    logger.info("sending database snapshot", &fields);
    let began = Instant::now();
    let outcome = measured(&link, "send", post(&link, message, database)).await;
    link.local
        .metrics
        .histogram("etcd_disk_backend_snapshot_duration_seconds")
        .observe(began.elapsed().as_secs_f64());
    match &outcome {
        Ok(()) => logger.info("sent database snapshot", &fields),
        Err(error) => {
            fields.push(("error", json!(error.to_string())));
            logger.warn("failed to send database snapshot", &fields);
            // Raft asks again at once; a peer with a full disk must not keep this member busy.
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
    link.local.recipient.snapshot_sent(link.id, outcome.is_ok());
}

async fn post(link: &Link, message: Message, database: ReadTx<FilePages>) -> Result<()> {
    let (local, size) = (&link.local, database.size_bytes());
    let mut connection = local.client.open(&link.url()).await?;
    let mut head = Vec::new();
    Encoder::new(StreamKind::Messages).message(message, &mut head);
    let mut call =
        Call { method: Method::POST, path: PATH, headers: local.headers(), ..Call::default() };
    // With the length, a database that is cut short can't pass for a whole one.
    call.headers.insert(http::header::CONTENT_LENGTH, (head.len() as u64 + size).into());
    let (pieces, body) = mpsc::channel(WAITING_PIECES);
    let response = connection.send(&call, Body::new(StreamBody::new(ReceiverStream::new(body))));
    let mut response = std::pin::pin!(response);
    let reading = spawn_blocking(move || read_database(head, &database, &pieces));
    let response = tokio::select! {
        response = &mut response => response?,
        read = reading => {
            read??;
            within(STALL + Duration::from_secs(size / SLOWEST_BYTES_PER_SECOND), response).await?
        }
    };
    let (head, mut body) = response.into_parts();
    let text = next_chunk(&mut body, STALL).await?.unwrap_or_default();
    local.check_response(head.status, &head.headers, &text)?;
    link.metrics.sent_bytes.inc_by(size);
    Ok(())
}

fn read_database(
    head: Vec<u8>,
    database: &ReadTx<FilePages>,
    pieces: &mpsc::Sender<Result<Frame<Bytes>>>,
) -> Result<()> {
    let (runtime, size) = (tokio::runtime::Handle::current(), database.size_bytes());
    let body = (0..size).step_by(PIECE_BYTES).map(|offset| {
        let mut piece =
            vec![0; usize::try_from(size - offset).unwrap_or(usize::MAX).min(PIECE_BYTES)];
        database.copy_at(offset, &mut piece).map(|_| piece).map_err(Error::other)
    });
    for piece in std::iter::once(Ok(head)).chain(body) {
        let sending = pieces.send(Ok(Frame::data(piece?.into())));
        if !runtime.block_on(within(STALL, async { Ok(sending.await.is_ok()) }))? {
            // The connection has ended, and its response says why.
            break;
        }
    }
    Ok(())
}

/// Takes a posted snapshot.
pub(super) async fn receive(link: &Link, mut body: Body) -> Result<()> {
    let local = Arc::clone(&link.local);
    let mut decoder =
        Decoder::new(StreamKind::Messages, link.id, local.id, local.max_message_bytes);
    let message = loop {
        if let Some(message) = decoder.next_message().map_err(Error::other)? {
            break message;
        }
        let chunk = next_chunk(&mut body, STALL).await?;
        decoder.push(&chunk.ok_or_else(|| Error::other("the raft message is incomplete"))?);
    };
    local.check(link.id, &message)?;
    if message.kind != MessageKind::Snapshot {
        return Err(Error::other("the raft message is not a snapshot"));
    }
    if !local.admission.admits(link.id).await {
        return Err(Error::other("this member has a history that the sender lacks"));
    }
    let received = link.metrics.received_bytes.clone();
    let storing = spawn_blocking(move || {
        let runtime = tokio::runtime::Handle::current();
        let rest =
            std::iter::from_fn(|| runtime.block_on(next_chunk(&mut body, STALL)).transpose());
        let chunks = std::iter::once(Ok(decoder.into_rest())).chain(rest);
        let count =
            |chunk: &Result<Bytes>| received.inc_by(chunk.as_ref().map_or(0, Bytes::len) as u64);
        local.recipient.snapshot(message, &mut chunks.inspect(count))
    });
    measured(link, "receive", async { storing.await? }).await
}

/// Counts a transfer as running until it is dropped.
struct InFlight(Gauge);

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.add(-1.0);
    }
}

/// Runs a transfer and keeps the metrics of its direction.
async fn measured(
    link: &Link,
    direction: &str,
    transfer: impl Future<Output = Result<()>>,
) -> Result<()> {
    let name = |what: &str| format!("etcd_network_snapshot_{direction}_{what}");
    let (metrics, label, began) = (&link.local.metrics, link.label(), Instant::now());
    let running = InFlight(metrics.gauge_with(&name("inflights_total"), &[&label]));
    running.0.add(1.0);
    transfer.await.inspect_err(|_| link.count(&name("failures")))?;
    link.count(&name("success"));
    metrics
        .histogram_with(&name("total_duration_seconds"), &[&label])
        .observe(began.elapsed().as_secs_f64());
    Ok(())
}
