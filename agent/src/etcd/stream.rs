//! Writes a member's snapshot stream into the spool and checks its SHA-256.
//!
//! The stream is the database, `high water mark × page size` bytes in blobs of 32 KiB, followed by
//! its SHA-256, 32 bytes. Upstream sends the digest as a last message of its own; this code takes
//! the last 32 bytes, however they are divided. So the length of a complete stream is a multiple of
//! 512, plus 32.
//!
//! - The stream is drained as fast as it arrives: a bounded channel leads to a thread that hashes,
//!   encrypts and writes, with nothing in between. While the stream runs, the member holds a read
//!   transaction open.
//! - A stall means "no bytes", not "no messages": upstream may send empty blobs for ever when its
//!   copy fails.
//! - A stream that is cut, stalls, fails or does not match its digest gives no spool, and each case
//!   has its own error.

use crate::env::WallClock;
use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use futures::{Stream, StreamExt};
use holdfast_api::etcdserverpb::SnapshotResponse;
use holdfast_restore::spool::{Spool, SpoolError, SpoolWriter};
use holdfast_vault::blocking;
use std::pin::pin;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::Status;

/// Blobs that may wait for the writer: 2 MiB at upstream's 32 KiB each.
const BLOBS_IN_FLIGHT: usize = 64;
const DIGEST_BYTES: usize = 32;
/// The smallest page size, and so the unit of a database's length.
const UNIT_BYTES: u64 = 512;

/// How long a stream may take.
#[derive(Debug, Clone, Copy)]
pub struct Deadlines {
    /// The longest time without a new byte.
    pub stall: Duration,
    /// The longest time for the whole stream.
    pub whole: Duration,
}

/// A complete stream.
#[derive(Debug)]
pub struct Received {
    /// The database, without the digest at the stream's end.
    pub spool: Spool,
    /// The stream's digest, which matches the received bytes.
    pub sha256: [u8; DIGEST_BYTES],
    /// The storage version in the stream's messages; empty with etcd 3.5.
    pub storage_version: String,
    /// From the request to the last byte.
    pub elapsed: Duration,
    /// When the member's first message came, in milliseconds since 1970. Until then, later writes
    /// can become part of the snapshot.
    pub answered_ms: i64,
}

/// Why a stream gave no snapshot.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// The member ended the stream with an error.
    #[error(
        "the member ended the snapshot stream with an error after {received_bytes} bytes: \
         {status}; check its log"
    )]
    Failed {
        /// Bytes received until then.
        received_bytes: u64,
        /// The member's error.
        status: Box<Status>,
    },
    /// No byte arrived for too long.
    #[error(
        "the snapshot stream stalled: no byte for {seconds} s after {received_bytes} bytes, \
         {empty_blobs} empty messages; check the member's disk and log"
    )]
    Stalled {
        /// The deadline.
        seconds: u64,
        /// Bytes received until then.
        received_bytes: u64,
        /// Empty messages since the last byte.
        empty_blobs: u64,
    },
    /// The stream continued, but did not end in time.
    #[error(
        "the snapshot stream took more than {seconds} s and was stopped after {received_bytes} \
         bytes; raise etcd.snapshotTimeout, or check the network"
    )]
    TooSlow {
        /// The deadline.
        seconds: u64,
        /// Bytes received until then.
        received_bytes: u64,
    },
    /// The stream ended too early.
    #[error("the snapshot stream was cut after {received_bytes} bytes: {reason}")]
    Cut {
        /// Bytes received until then.
        received_bytes: u64,
        /// Why it is known to be incomplete.
        reason: String,
    },
    /// The received bytes do not match the digest.
    #[error(
        "the snapshot stream fails its SHA-256 (over {database_bytes} bytes): it was changed in \
         transit, or the member's disk returns wrong data; nothing was stored"
    )]
    Digest {
        /// The database's length, without the digest.
        database_bytes: u64,
    },
    /// The spool failed.
    #[error(transparent)]
    Spool(#[from] SpoolError),
    /// The writing thread panicked.
    #[error("the spool's thread panicked: {0}")]
    Thread(String),
}

/// Writes `stream` into `spool`.
///
/// # Errors
/// See [`SourceError`]. The spool is deleted then.
pub async fn receive(
    stream: impl Stream<Item = Result<SnapshotResponse, Status>>,
    spool: SpoolWriter,
    deadlines: Deadlines,
    clock: &WallClock,
) -> Result<Received, SourceError> {
    let (started, answered_ms) = (Instant::now(), LazyLock::new(|| clock.now_ms()));
    let stream = stream.inspect(|_| _ = *answered_ms);
    let (blobs, queue) = mpsc::channel(BLOBS_IN_FLIGHT);
    let writing = Assembly::new(spool).take_all(queue);
    let (drained, assembly) = tokio::join!(drain(stream, blobs, deadlines), writing);
    // The writer's error is the more precise one.
    let assembly = assembly?;
    let drained = drained?;
    let elapsed = started.elapsed();
    let (spool, sha256) = assembly.finish(&drained)?;
    Ok(Received {
        spool,
        sha256,
        storage_version: drained.version,
        elapsed,
        answered_ms: *answered_ms,
    })
}

/// What the receiving side counted.
struct Drained {
    bytes: u64,
    remaining_bytes: u64,
    version: String,
}

async fn drain(
    stream: impl Stream<Item = Result<SnapshotResponse, Status>>,
    blobs: mpsc::Sender<Bytes>,
    deadlines: Deadlines,
) -> Result<Drained, SourceError> {
    let mut stream = pin!(stream);
    let mut seen = Drained { bytes: 0, remaining_bytes: 0, version: String::new() };
    let end = Instant::now() + deadlines.whole;
    let (mut progress, mut empty_blobs) = (Instant::now(), 0);
    loop {
        let deadline = end.min(progress + deadlines.stall);
        let message = tokio::time::timeout_at(deadline, stream.next()).await;
        // If messages are always available, the timeout never fires, so the clock is checked as
        // well.
        let now = Instant::now();
        let message = match message {
            Ok(None) => return Ok(seen),
            Ok(Some(Err(status))) => {
                let (received_bytes, status) = (seen.bytes, Box::new(status));
                return Err(SourceError::Failed { received_bytes, status });
            }
            Ok(Some(Ok(message))) if now < end => message,
            _ if now >= end => {
                let (seconds, received_bytes) = (deadlines.whole.as_secs(), seen.bytes);
                return Err(SourceError::TooSlow { seconds, received_bytes });
            }
            _ => return Err(stalled(deadlines, &seen, empty_blobs)),
        };
        seen.remaining_bytes = message.remaining_bytes;
        if !message.version.is_empty() {
            seen.version = message.version;
        }
        if message.blob.is_empty() {
            empty_blobs += 1;
            if now >= progress + deadlines.stall {
                return Err(stalled(deadlines, &seen, empty_blobs));
            }
            continue;
        }
        seen.bytes += message.blob.len() as u64;
        crate::etcd::progress::report(seen.bytes, seen.remaining_bytes);
        if blobs.send(message.blob).await.is_err() {
            // The writer has failed; its result holds the error.
            return Ok(seen);
        }
        (progress, empty_blobs) = (Instant::now(), 0);
    }
}

fn stalled(deadlines: Deadlines, seen: &Drained, empty_blobs: u64) -> SourceError {
    let seconds = deadlines.stall.as_secs();
    SourceError::Stalled { seconds, received_bytes: seen.bytes, empty_blobs }
}

/// The writing side: hashes and spools everything but the last 32 bytes.
struct Assembly {
    spool: SpoolWriter,
    hash: Context,
    /// The bytes that are held back because they may contain the digest: the last blob, and the end
    /// of the one before if that blob is shorter than a digest.
    held: Bytes,
}

impl Assembly {
    fn new(spool: SpoolWriter) -> Assembly {
        Assembly { spool, hash: Context::new(&SHA256), held: Bytes::new() }
    }

    async fn take_all(mut self, mut queue: mpsc::Receiver<Bytes>) -> Result<Assembly, SourceError> {
        let mut blobs = Vec::new();
        while queue.recv_many(&mut blobs, BLOBS_IN_FLIGHT).await > 0 {
            let mut batch = std::mem::take(&mut blobs).into_iter();
            let written =
                blocking::run(move || batch.try_for_each(|it| self.take(it)).map(|()| self));
            self = written.await.map_err(|error| SourceError::Thread(error.to_string()))??;
        }
        Ok(self)
    }

    fn take(&mut self, blob: Bytes) -> Result<(), SpoolError> {
        if blob.len() >= DIGEST_BYTES {
            let database = std::mem::replace(&mut self.held, blob);
            return self.write(&database);
        }
        let keep = (DIGEST_BYTES - blob.len()).min(self.held.len());
        let database = self.held.split_to(self.held.len() - keep);
        self.held = [&self.held[..], &blob[..]].concat().into();
        self.write(&database)
    }

    /// Hashes and spools bytes that do not belong to the digest.
    fn write(&mut self, bytes: &[u8]) -> Result<(), SpoolError> {
        self.hash.update(bytes);
        self.spool.write(bytes)
    }

    fn finish(mut self, drained: &Drained) -> Result<(Spool, [u8; DIGEST_BYTES]), SourceError> {
        let digest = self.held.split_off(self.held.len().saturating_sub(DIGEST_BYTES));
        let last = std::mem::take(&mut self.held);
        self.write(&last)?;
        let database_bytes = self.spool.size_bytes();
        let cut = |reason: String| SourceError::Cut { received_bytes: drained.bytes, reason };
        if drained.remaining_bytes > 0 {
            return Err(cut(format!(
                "the member announced {} more bytes",
                drained.remaining_bytes
            )));
        }
        let Ok(digest) = <[u8; DIGEST_BYTES]>::try_from(&digest[..]) else {
            return Err(cut("it is shorter than a digest".to_owned()));
        };
        if database_bytes == 0 || !database_bytes.is_multiple_of(UNIT_BYTES) {
            return Err(cut(format!(
                "the {database_bytes} bytes before the digest are not whole pages"
            )));
        }
        assert_eq!(
            database_bytes + DIGEST_BYTES as u64,
            drained.bytes,
            "every byte is accounted for"
        );
        if self.hash.finish().as_ref() != digest {
            return Err(SourceError::Digest { database_bytes });
        }
        Ok((self.spool.finish()?, digest))
    }
}

#[cfg(test)]
mod tests;
