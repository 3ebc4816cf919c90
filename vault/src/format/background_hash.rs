//! Computes a [`LiveHash`] on a thread of its own, since one SHA-256 over all records cannot be
//! divided. Without SHA instructions it takes as long as all other work on those records.
//!
//! Records are copied in batches. The thread starts with the first full batch, so a small snapshot
//! needs none.

use super::{LiveHash, Record};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::JoinHandle;

const BATCH_BYTES: usize = 512 << 10;
/// Batches that may wait for the thread.
const WAITING: usize = 4;

/// A [`LiveHash`] that does not make its caller wait.
#[derive(Default)]
pub(crate) struct BackgroundHash {
    /// Checks the order of the records, and hashes the batches for which there is no thread.
    hash: LiveHash,
    batch: Vec<u8>,
    thread: Option<(SyncSender<Vec<u8>>, JoinHandle<LiveHash>)>,
}

impl BackgroundHash {
    /// Adds the next record; revisions must ascend.
    pub(crate) fn update(&mut self, record: &Record<'_>) {
        self.hash.encode(record, &mut self.batch);
        if self.batch.len() < BATCH_BYTES {
            return;
        }
        let batch = std::mem::replace(&mut self.batch, Vec::with_capacity(BATCH_BYTES * 5 / 4));
        if self.thread.is_none() {
            self.thread = start(self.hash.clone());
        }
        match &self.thread {
            // It ends early only by a panic, which `finish` passes on.
            Some((batches, _)) => drop(batches.send(batch)),
            None => self.hash.update_encoded(&batch),
        }
    }

    /// The digest.
    pub(crate) fn finish(mut self) -> [u8; 32] {
        if let Some((batches, thread)) = self.thread {
            drop(batches);
            self.hash = thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        }
        self.hash.update_encoded(&self.batch);
        self.hash.finish()
    }
}

/// `None`: the system starts no more threads.
fn start(mut hash: LiveHash) -> Option<(SyncSender<Vec<u8>>, JoinHandle<LiveHash>)> {
    let (batches, queue) = sync_channel::<Vec<u8>>(WAITING);
    let thread = std::thread::Builder::new().name("sha256".to_owned()).spawn(move || {
        queue.into_iter().for_each(|batch| hash.update_encoded(&batch));
        hash
    });
    Some((batches, thread.ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn the_digest_is_that_of_one_thread(
            lengths in prop::collection::vec(0..BATCH_BYTES, 0..16),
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
