//! Computes a [`LiveHash`] on a thread of its own, since one SHA-256 over all records cannot be
//! divided. Without SHA instructions it takes as long as all other work on those records.
//!
//! Records are copied into a few batches, which are used again and zeroized at the end. The first
//! records are hashed by the caller, so a small snapshot needs no thread.

use super::{LiveHash, Record};
use std::sync::mpsc::{Receiver, SyncSender, channel, sync_channel};
use std::thread::JoinHandle;
use zeroize::Zeroizing;

const BATCH_BYTES: usize = 256 << 10;
/// Batches that may wait for the thread.
const WAITING: usize = 4;

/// It never grows, since that would leave a copy behind.
type Batch = Zeroizing<Vec<u8>>;

/// A [`LiveHash`] that does not make its caller wait.
#[derive(Default)]
pub(crate) struct BackgroundHash {
    /// Checks the order of the records, and hashes those for which there is no thread.
    hash: LiveHash,
    /// Their bytes, since the last attempt to start one.
    own_bytes: usize,
    worker: Option<Worker>,
}

struct Worker {
    batch: Batch,
    full: SyncSender<Batch>,
    spent: Receiver<Batch>,
    thread: JoinHandle<LiveHash>,
}

impl BackgroundHash {
    /// Adds the next record; revisions must ascend.
    pub(crate) fn update(&mut self, record: &Record<'_>) {
        if let Some(worker) = &mut self.worker {
            worker.write(&self.hash.next_head(record));
            return worker.write(record.value);
        }
        self.hash.update(record);
        self.own_bytes += record.value.len();
        if self.own_bytes >= BATCH_BYTES {
            (self.own_bytes, self.worker) = (0, Worker::start(self.hash.clone()));
        }
    }

    /// The digest.
    pub(crate) fn finish(self) -> [u8; 32] {
        self.worker.map_or(self.hash, Worker::finish).finish()
    }
}

impl Worker {
    /// `None`: the system starts no more threads.
    fn start(mut hash: LiveHash) -> Option<Worker> {
        let ((full, queue), (give_back, spent)) = (sync_channel::<Batch>(WAITING), channel());
        let thread = std::thread::Builder::new().name("sha256".to_owned()).spawn(move || {
            for mut batch in queue {
                hash.update_encoded(&batch);
                batch.clear();
                drop(give_back.send(batch));
            }
            hash
        });
        Some(Worker { batch: new_batch(), full, spent, thread: thread.ok()? })
    }

    fn write(&mut self, mut bytes: &[u8]) {
        while let Some((part, rest)) = bytes.split_at_checked(BATCH_BYTES - self.batch.len()) {
            self.batch.extend_from_slice(part);
            let next = self.spent.try_recv().unwrap_or_else(|_| new_batch());
            // The thread ends early only by a panic, which `finish` passes on.
            drop(self.full.send(std::mem::replace(&mut self.batch, next)));
            bytes = rest;
        }
        self.batch.extend_from_slice(bytes);
    }

    fn finish(self) -> LiveHash {
        drop(self.full.send(self.batch));
        drop(self.full);
        self.thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

fn new_batch() -> Batch {
    Zeroizing::new(Vec::with_capacity(BATCH_BYTES))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn the_digest_is_that_of_one_thread(
            lengths in prop::collection::vec(0..BATCH_BYTES * 5 / 2, 0..8),
        ) {
            let (mut background, mut plain) = (BackgroundHash::default(), LiveHash::new());
            for (main, length) in (1u8..).zip(lengths) {
                let (value, tombstone) = (vec![main; length], length < 9);
                let record = Record { main: main.into(), sub: 0, tombstone, value: &value };
                background.update(&record);
                plain.update(&record);
            }
            prop_assert_eq!(background.finish(), plain.finish());
        }
    }
}
