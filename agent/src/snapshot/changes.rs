//! Asks a member of Holdfast's own server for the records that the vault does not have.
//!
//! - A member that does not offer this (upstream's etcd) is no failure. The caller then reads the
//!   whole stream of Maintenance.Snapshot, and nothing is read from the store for it before.
//! - The answer is drained as fast as it arrives, however slow the store is: up to 8 MiB
//!   in memory, the rest in an encrypted spool. The member holds its transaction no longer than
//!   that.
//! - An answer that is cut, stalls, is out of order or does not match its digest is refused, each
//!   with its own error.

mod assembly;
mod reader;
#[cfg(test)]
mod tests;

pub use assembly::Answer;
pub use reader::{Changed, ChangesReader};

use crate::etcd::stream::{Deadlines, answer_time};
use assembly::Assembly;
use futures::{Stream, StreamExt};
use holdfast_api::client::Member;
use holdfast_api::holdfast::{ChangesRequest, ChangesResponse};
use holdfast_core::changes::{KnownRecord, KnownWriter};
use holdfast_core::revision::Revision;
use holdfast_restore::spool::SpoolError;
use holdfast_vault::format::ObjectId;
use holdfast_vault::snapshot::{Naming, SnapshotError};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::{Code, Status};

/// Record names in one message.
const NAMES: usize = 4_096;
/// Messages that may wait in each direction.
const WAITING: usize = 16;

/// Why the member's answer gave no snapshot.
#[derive(Debug, thiserror::Error)]
pub enum ChangesError {
    /// The member ended the stream with an error.
    #[error(
        "the member ended the stream of changes with an error after {received_bytes} bytes: \
         {status}; check its log; the next backup reads everything"
    )]
    Failed {
        /// Bytes received until then.
        received_bytes: u64,
        /// The member's error.
        status: Box<Status>,
    },
    /// Nothing arrived for too long.
    #[error(
        "the stream of changes stalled: nothing for {seconds} s after {received_bytes} bytes; \
         check the member's disk and log; the next backup reads everything"
    )]
    Stalled {
        /// The deadline.
        seconds: u64,
        /// Bytes received until then.
        received_bytes: u64,
    },
    /// It did not end in time.
    #[error(
        "the stream of changes took more than {seconds} s and was stopped after {received_bytes} \
         bytes; raise etcd.snapshotTimeout, or check the network"
    )]
    TooSlow {
        /// The deadline.
        seconds: u64,
        /// Bytes received until then.
        received_bytes: u64,
    },
    /// It ended without its last message.
    #[error(
        "the stream of changes was cut after {received_bytes} bytes: it has no trailer; nothing \
         was stored; the next backup reads everything"
    )]
    Cut {
        /// Bytes received until then.
        received_bytes: u64,
    },
    /// The received bytes do not match the digest.
    #[error(
        "the stream of changes fails its SHA-256 (over {received_bytes} bytes): it was changed in \
         transit; nothing was stored; the next backup reads everything"
    )]
    Digest {
        /// Bytes received.
        received_bytes: u64,
    },
    /// It cannot be parsed.
    #[error(
        "the stream of changes cannot be read: {reason}; nothing was stored; the next backup reads \
         everything"
    )]
    Malformed {
        /// What is wrong.
        reason: String,
    },
    /// The spool failed.
    #[error(transparent)]
    Spool(#[from] SpoolError),
    /// The records in the vault cannot be listed.
    #[error(transparent)]
    Naming(#[from] SnapshotError),
    /// A thread or task panicked.
    #[error("a thread of the stream of changes panicked: {0}")]
    Thread(String),
}

/// The result of asking for changes.
#[derive(Debug)]
pub enum ChangesResult {
    /// The complete answer.
    Received(Box<ReceivedChanges>),
    /// The member does not offer changes, or not at the moment, for this reason.
    NotOffered(String),
}

/// An answer, and what was asked.
#[derive(Debug)]
pub struct ReceivedChanges {
    /// The answer.
    pub answer: Answer,
    /// The segments whose records were named.
    pub named: Arc<BTreeSet<ObjectId>>,
    /// How many records were named.
    pub names: u64,
    /// See [`answer_time`].
    pub answered_ms: i64,
}

/// The messages of a member's answer.
trait Messages: Stream<Item = Result<ChangesResponse, Status>> + Unpin {}

impl<S: Stream<Item = Result<ChangesResponse, Status>> + Unpin> Messages for S {}

/// Asks for the records that differ from those that `naming` lists.
///
/// # Errors
/// See [`ChangesError`].
pub async fn ask(
    member: &Member,
    naming: Naming,
    spool: (&Path, u64),
    deadlines: Deadlines,
) -> Result<ChangesResult, ChangesError> {
    let end = Instant::now() + deadlines.whole;
    let (requests, mut queue) = mpsc::channel::<ChangesRequest>(WAITING);
    let queue = futures::stream::poll_fn(move |context| queue.poll_recv(context));
    let mut records = member.records();
    let called = tokio::time::timeout(deadlines.stall, records.changes(queue)).await;
    let stream = match called {
        Ok(Ok(response)) => response.into_inner(),
        Ok(Err(status)) if is_not_offered(status.code()) => {
            return Ok(ChangesResult::NotOffered(status.message().to_owned()));
        }
        Ok(Err(status)) => return Err(failed(0, status)),
        Err(_) => return Err(stalled(deadlines, 0)),
    };
    let naming = tokio::spawn(name_all(naming, requests));
    let answered_ms = answer_time();
    match receive(stream.inspect(|_| _ = *answered_ms), spool, deadlines, end).await {
        // A Go server with TLS sends headers first and refuses after them.
        Err(ChangesError::Failed { received_bytes, status })
            if status.code() == Code::Aborted
                || (received_bytes == 0 && is_not_offered(status.code())) =>
        {
            naming.abort();
            Ok(ChangesResult::NotOffered(status.message().to_owned()))
        }
        Err(error) => {
            if !naming.is_finished() {
                naming.abort();
            }
            match naming.await {
                // The failure of this task caused the other one.
                Ok(Err(own)) => Err(own.into()),
                _ => Err(error),
            }
        }
        Ok(answer) => {
            let ended = naming.await.map_err(|error| ChangesError::Thread(error.to_string()))?;
            let (named, names) = ended?;
            let (named, answered_ms) = (Arc::new(named), *answered_ms);
            let received = ReceivedChanges { answer, named, names, answered_ms };
            Ok(ChangesResult::Received(Box::new(received)))
        }
    }
}

/// Whether a refusal means that the whole stream must be read instead: changes are not offered, or
/// too many clients ask for them.
fn is_not_offered(code: Code) -> bool {
    matches!(code, Code::Unimplemented | Code::ResourceExhausted)
}

fn failed(received_bytes: u64, status: Status) -> ChangesError {
    ChangesError::Failed { received_bytes, status: Box::new(status) }
}

fn stalled(deadlines: Deadlines, received_bytes: u64) -> ChangesError {
    ChangesError::Stalled { seconds: deadlines.stall.as_secs(), received_bytes }
}

/// Sends all names. Gives the segments that they belong to, and their number. If the member has
/// closed the call, the answer's error says why.
async fn name_all(
    mut naming: Naming,
    requests: mpsc::Sender<ChangesRequest>,
) -> Result<(BTreeSet<ObjectId>, u64), SnapshotError> {
    let (mut writer, mut count) = (KnownWriter::default(), 0u64);
    loop {
        let names = naming.next(NAMES).await?;
        let last = names.len() < NAMES;
        count += names.len() as u64;
        for name in names {
            let at = Revision::new(name.rev.0, name.rev.1);
            writer.push(&KnownRecord { at, key: name.key, digest: name.digest });
        }
        let digest_keys = naming.fresh_keys().iter().map(|key| key.to_vec()).collect();
        let request = ChangesRequest { digest_keys, known: writer.take(), last };
        if requests.send(request).await.is_err() {
            return Ok((BTreeSet::new(), count));
        }
        if last {
            return Ok((naming.finish(), count));
        }
    }
}

/// Receives the answer.
async fn receive(
    stream: impl Messages,
    (directory, limit_bytes): (&Path, u64),
    deadlines: Deadlines,
    end: Instant,
) -> Result<Answer, ChangesError> {
    let (messages, mut queue) = mpsc::channel::<ChangesResponse>(WAITING);
    let mut assembly = Assembly::new(directory.to_owned(), limit_bytes);
    let writer = tokio::task::spawn_blocking(move || {
        while let Some(message) = queue.blocking_recv() {
            assembly.take(message)?;
        }
        Ok::<_, ChangesError>(assembly)
    });
    let drained = drain(stream, messages, deadlines, end).await;
    // The channel is closed now, so the thread ends. Its own error is the more precise one.
    let assembly = writer.await.map_err(|error| ChangesError::Thread(error.to_string()))??;
    drained?;
    assembly.finish()
}

async fn drain(
    mut stream: impl Messages,
    messages: mpsc::Sender<ChangesResponse>,
    deadlines: Deadlines,
    end: Instant,
) -> Result<(), ChangesError> {
    let mut received_bytes = 0u64;
    loop {
        let deadline = end.min(Instant::now() + deadlines.stall);
        match tokio::time::timeout_at(deadline, stream.next()).await {
            _ if Instant::now() >= end => {
                let seconds = deadlines.whole.as_secs();
                return Err(ChangesError::TooSlow { seconds, received_bytes });
            }
            Err(_) => return Err(stalled(deadlines, received_bytes)),
            Ok(None) => return Ok(()),
            Ok(Some(Err(status))) => return Err(failed(received_bytes, status)),
            Ok(Some(Ok(message))) => {
                received_bytes += message.payload.len() as u64;
                if messages.send(message).await.is_err() {
                    // The thread has failed; its result holds the error.
                    return Ok(());
                }
            }
        }
    }
}
