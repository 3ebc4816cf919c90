//! A damaged member's file. It is not mapped, so that a bad sector is one more hole.

use std::borrow::Cow;
use std::fs::{File, Metadata, TryLockError};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use aws_lc_rs::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use holdfast_bolt::PageSource;
use rustix::io::Errno;

use super::{RescueError, at};

/// The kernel reads a file in such blocks.
const BLOCK_BYTES: usize = 4096;

/// A file's inode, its size, and the time of its last change.
type Version = (u64, u64, i64, i64);

fn version(metadata: &Metadata) -> Version {
    (metadata.ino(), metadata.len(), metadata.ctime(), metadata.ctime_nsec())
}

pub(super) struct InputFile {
    file: File,
    path: PathBuf,
    size_bytes: u64,
    version: Version,
    read_bytes: Arc<AtomicU64>,
    has_bad_blocks: AtomicBool,
}

impl InputFile {
    /// Opens and locks a file. What is read of it is added to `read_bytes`.
    pub(super) fn open(
        path: &Path,
        read_bytes: &Arc<AtomicU64>,
    ) -> Result<Arc<InputFile>, RescueError> {
        // Opening a pipe would wait for its writer.
        if !path.metadata().map_err(at(path))?.is_file() {
            return Err(at(path)(io::Error::other("it is not a regular file")));
        }
        let file = File::open(path).map_err(at(path))?;
        let metadata = file.metadata().map_err(at(path))?;
        let opened = InputFile {
            size_bytes: metadata.len(),
            version: version(&metadata),
            file,
            path: path.to_owned(),
            read_bytes: read_bytes.clone(),
            has_bad_blocks: AtomicBool::new(false),
        };
        match opened.lock() {
            true => Ok(Arc::new(opened)),
            false => Err(RescueError::InUse(path.to_owned())),
        }
    }

    /// `false`: a server uses it.
    pub(super) fn lock(&self) -> bool {
        !matches!(self.file.try_lock_shared(), Err(TryLockError::WouldBlock))
            && !holdfast_core::wal::is_locked(&self.file)
    }

    pub(super) fn unlock(&self) {
        let _ = self.file.unlock();
    }

    /// Whether its path still names the file as it was opened.
    pub(super) fn is_unchanged(&self) -> bool {
        self.path.metadata().is_ok_and(|now| version(&now) == self.version)
    }

    pub(super) fn read_errors(&self) -> Option<String> {
        let text = || format!("the disk cannot read parts of {}", self.path.display());
        self.has_bad_blocks.load(Ordering::Relaxed).then(text)
    }

    /// `None` unless it is a snapshot, which has whole sectors and their SHA-256.
    pub(super) fn has_right_digest(&self) -> io::Result<Option<bool>> {
        const STEP: usize = 1 << 20;
        if self.size_bytes % 512 != SHA256_OUTPUT_LEN as u64 {
            return Ok(None);
        }
        let (mut digest, end) = (Context::new(&SHA256), self.size_bytes / 512 * 512);
        for offset in (0..end).step_by(STEP) {
            digest.update(
                &self.read_at(offset, STEP.min((end - offset).try_into().unwrap_or(STEP)))?,
            );
        }
        Ok(Some(*self.read_at(end, SHA256_OUTPUT_LEN)? == *digest.finish().as_ref()))
    }

    /// Blocks that the disk cannot read are zeros.
    fn fill(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        match self.file.read_exact_at(bytes, offset) {
            Err(error) if Errno::from_io_error(&error) == Some(Errno::IO) => {}
            other => return other,
        }
        let middle = (offset + bytes.len() as u64 / 2 + 1).next_multiple_of(BLOCK_BYTES as u64);
        let first = (offset + 1).next_multiple_of(BLOCK_BYTES as u64);
        let inside = |at: u64| usize::try_from(at - offset).ok().filter(|at| *at < bytes.len());
        let Some(split) = inside(middle).or(inside(first)) else {
            bytes.fill(0);
            self.has_bad_blocks.store(true, Ordering::Relaxed);
            return Ok(());
        };
        self.fill(&mut bytes[..split], offset)?;
        self.fill(&mut bytes[split..], offset + split as u64)
    }
}

impl PageSource for InputFile {
    fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    fn read_at(&self, offset: u64, len: usize) -> io::Result<Cow<'_, [u8]>> {
        let mut bytes = vec![0; len];
        self.fill(&mut bytes, offset)?;
        self.read_bytes.fetch_add(len as u64, Ordering::Relaxed);
        Ok(bytes.into())
    }

    fn node_limit_bytes(&self) -> u64 {
        256 << 20
    }
}

impl Drop for InputFile {
    fn drop(&mut self) {
        // A child process that is being started has a copy of the descriptor, and with it the lock.
        self.unlock();
    }
}
