//! Removes segments and .snap files that are no longer needed.
//!
//! Invariants: a locked segment is never removed. The oldest files are removed first, so that the
//! remaining ones have no gap.

use std::io;
use std::path::{Path, PathBuf};

use super::Wal;
use crate::wal::disk::LogDisk;
use crate::wal::segment_name;

/// A task for another thread: removes old segments or .snap files.
#[derive(Debug)]
pub struct PurgeTask<D: LogDisk> {
    disk: D,
    dir: PathBuf,
    suffix: &'static str,
    keep: usize,
    /// The first segment that is still in use.
    in_use: Option<String>,
}

impl<D: LogDisk> Wal<D> {
    /// Unlocks the segments before the one that contains entry `index - 1`. A purge can then remove
    /// them.
    pub fn release_to(&mut self, index: u64) {
        let above = self.segments.iter().position(|segment| segment.first_index >= index);
        let releasable = above.unwrap_or(self.segments.len()).saturating_sub(1);
        self.segments.drain(..releasable);
    }

    /// The task that removes unlocked segments, except the newest `keep` files. Run it in another
    /// thread, because removing a file of 64 MB can take some time.
    pub fn purge_task(&self, keep: usize) -> PurgeTask<D> {
        let oldest = self.segments.front().expect("a log has a segment");
        PurgeTask {
            disk: self.disk.clone(),
            dir: self.dir.clone(),
            suffix: ".wal",
            keep,
            in_use: Some(segment_name(oldest.sequence, oldest.first_index)),
        }
    }
}

impl<D: LogDisk> PurgeTask<D> {
    /// The task that removes all .snap files in a directory except the newest `keep`.
    pub(crate) fn of_snapshots(disk: D, snap_dir: &Path, keep: usize) -> Self {
        PurgeTask { disk, dir: snap_dir.to_owned(), suffix: ".snap", keep, in_use: None }
    }

    /// Removes the files, oldest first, and returns their names.
    ///
    /// # Errors
    /// I/O. Some files may already be removed.
    pub fn run(self) -> io::Result<Vec<String>> {
        let mut names = self.disk.names(&self.dir)?;
        names.retain(|name| name.ends_with(self.suffix));
        let mut removed = Vec::new();
        let removable = names.len().saturating_sub(self.keep.max(1));
        for name in names.into_iter().take(removable) {
            if self.in_use.as_ref().is_some_and(|first| name >= *first) {
                break;
            }
            self.disk.remove(&self.dir.join(&name))?;
            removed.push(name);
        }
        Ok(removed)
    }
}
