//! Has the disk write a database while the rest of it is still being built. Otherwise the system
//! keeps it all in memory, and the sync at the end takes as long as the whole build.
//!
//! This makes nothing durable that the builder's own syncs would not. But a sync that fails here
//! may be the only one to see the error, so it fails the build.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use holdfast_bolt::{DiskError, DiskOperation};

/// A file is synced whenever it has grown by this much.
const STEP_BYTES: u64 = 32 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A thread that syncs a growing file. It also ends when this is dropped.
pub(crate) struct Writeback {
    path: PathBuf,
    stop: Sender<()>,
    thread: JoinHandle<io::Result<()>>,
}

impl Writeback {
    pub(crate) fn start(path: &Path) -> Result<Writeback, DiskError> {
        let (stop, stopped) = channel();
        let thread = File::open(path).and_then(|file| {
            let work = move || follow(&stopped, || Ok(file.metadata()?.len()), || file.sync_data());
            std::thread::Builder::new().name("writeback".to_owned()).spawn(work)
        });
        let thread = thread.map_err(|source| failed(DiskOperation::Open, path, source))?;
        Ok(Writeback { path: path.to_owned(), stop, thread })
    }

    /// Ends the thread, and gives the error of its last sync.
    pub(crate) fn finish(self) -> Result<(), DiskError> {
        drop(self.stop);
        let synced = self.thread.join().unwrap_or_else(|_| Err(io::Error::other("internal error")));
        synced.map_err(|source| failed(DiskOperation::SyncData, &self.path, source))
    }
}

fn follow(
    stopped: &Receiver<()>,
    length: impl Fn() -> io::Result<u64>,
    mut sync: impl FnMut() -> io::Result<()>,
) -> io::Result<()> {
    let mut synced = 0;
    while stopped.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        let written = length()?;
        if written >= synced + STEP_BYTES {
            sync()?;
            synced = written;
        }
    }
    Ok(())
}

fn failed(operation: DiskOperation, path: &Path, source: io::Error) -> DiskError {
    DiskError::Failed { operation, place: path.display().to_string(), source }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[test]
    fn a_file_is_synced_in_steps_and_never_after_a_failure() {
        let ((_stop, stopped), length, mut synced) = (channel(), Cell::new(0), Vec::new());
        let grow = || Ok(length.replace(length.get() + STEP_BYTES / 2));
        let result = follow(&stopped, grow, || {
            synced.push(length.get() / STEP_BYTES);
            if synced.len() < 3 { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) }
        });
        assert_eq!(
            (result.unwrap_err().kind(), synced),
            (io::ErrorKind::StorageFull, vec![1, 2, 3])
        );
    }
}
