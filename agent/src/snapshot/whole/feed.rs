//! The second pass over a spooled database, on a thread of its own.
//!
//! Records arrive in order and in batches of [`BATCH_BYTES`], whose buffers are reused. A thread
//! that ends early returns its error. It also ends when the receiver is dropped.

use super::{BATCH_BYTES, BATCHES, ReaderError, Spooled, each_record};
use holdfast_bolt::PageSource;
use holdfast_core::compaction::{RecordState, ScanError};
use holdfast_core::hashkv::{HashScope, KvHasher};
use holdfast_core::record::Record;
use holdfast_kube::key_ids::{self, EncryptionKeys};
use holdfast_vault::snapshot::walk::SourceRecord;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::JoinHandle;

/// The result of the second pass.
#[derive(Debug)]
pub(super) struct SecondPass {
    pub(super) hash: Option<u32>,
    pub(super) keys: EncryptionKeys,
}

/// The thread of the second pass.
#[derive(Debug)]
pub(super) struct Feed {
    pub(super) batches: Receiver<Batch>,
    spent: SyncSender<Batch>,
    pub(super) thread: JoinHandle<Result<SecondPass, ReaderError>>,
}

/// Records that are passed between the threads.
#[derive(Debug, Default)]
pub(super) struct Batch {
    records: Vec<BatchRecord>,
    bytes: Vec<u8>,
}

#[derive(Debug)]
struct BatchRecord {
    main: i64,
    sub: i64,
    tombstone: bool,
    superseded: bool,
    sensitive: bool,
    /// The key's range in the batch's bytes; the value follows it.
    key: (usize, usize),
    end: usize,
}

impl Feed {
    pub(super) fn start<S: PageSource + Send + Sync + 'static>(
        spooled: Arc<Spooled<S>>,
    ) -> std::io::Result<Feed> {
        let (sender, batches) = sync_channel(BATCHES);
        let (spent, free) = sync_channel(BATCHES + 1);
        let thread = std::thread::Builder::new()
            .name("spool-reader".to_owned())
            .spawn(move || second_pass(&spooled, &BatchChannels { sender, free }))?;
        Ok(Feed { batches, spent, thread })
    }

    /// Returns a batch's buffer to the thread.
    pub(super) fn give_back(&self, spent: Batch) {
        // The buffer of a large record is freed. A thread that has ended needs none.
        if spent.bytes.capacity() <= 2 * BATCH_BYTES {
            let _ = self.spent.try_send(spent);
        }
    }
}

/// The channel for batches, and the one for returned buffers.
struct BatchChannels {
    sender: SyncSender<Batch>,
    free: Receiver<Batch>,
}

fn second_pass<S: PageSource>(
    spooled: &Spooled<S>,
    channels: &BatchChannels,
) -> Result<SecondPass, ReaderError> {
    let liveness = &spooled.scan.liveness;
    let mut judge = liveness.rescan();
    let scope = spooled.asked.as_ref().map(|asked| HashScope {
        revision: asked.revision,
        compact_revision: asked.compact_revision,
    });
    let mut hasher = scope.map(|scope| KvHasher::new(scope, liveness)).transpose()?;
    let mut keys = EncryptionKeys::default();
    let mut batch = Batch::default();
    each_record(&spooled.db, &spooled.stop, |record| {
        let verdict = judge.next(record)?;
        if let Some(hasher) = &mut hasher {
            hasher.add(record, verdict);
        }
        let RecordState::Live { superseded } = verdict else { return Ok(()) };
        let kv = record.key_value().map_err(ScanError::from)?;
        keys.observe(kv.value);
        let prefixes = &spooled.sensitive_prefixes;
        let sensitive = key_ids::is_sensitive(kv.key, kv.value, prefixes);
        if batch.bytes.len() + kv.key.len() + record.raw_value.len() > BATCH_BYTES {
            batch.send(channels)?;
        }
        batch.push(record, kv.key, superseded, sensitive);
        Ok(())
    })?;
    judge.finish()?;
    batch.send(channels)?;
    Ok(SecondPass { hash: hasher.map(KvHasher::finish), keys })
}

impl Batch {
    /// The number of records.
    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    fn push(&mut self, record: &Record<'_>, key: &[u8], superseded: bool, sensitive: bool) {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(key);
        let value = self.bytes.len();
        self.bytes.extend_from_slice(record.raw_value);
        let revision = record.at.revision;
        self.records.push(BatchRecord {
            main: revision.main,
            sub: revision.sub,
            tombstone: record.at.tombstone,
            superseded,
            sensitive,
            key: (start, value),
            end: self.bytes.len(),
        });
    }

    /// Sends the batch and starts a new one. If the receiver is gone, the backup was stopped.
    fn send(&mut self, channels: &BatchChannels) -> Result<(), ReaderError> {
        if self.records.is_empty() {
            return Ok(());
        }
        let mut next = channels.free.try_recv().unwrap_or_default();
        next.records.clear();
        next.bytes.clear();
        next.bytes.reserve(BATCH_BYTES);
        channels.sender.send(std::mem::replace(self, next)).map_err(|_| ReaderError::Stopped)
    }

    pub(super) fn record(&self, place: usize) -> SourceRecord<'_> {
        let sent = &self.records[place];
        SourceRecord {
            main: sent.main,
            sub: sent.sub,
            tombstone: sent.tombstone,
            key: &self.bytes[sent.key.0..sent.key.1],
            value: &self.bytes[sent.key.1..sent.end],
            superseded: sent.superseded,
            sensitive: sent.sensitive,
        }
    }
}
