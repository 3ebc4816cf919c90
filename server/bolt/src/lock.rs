//! A lock on a file with flock(2), the one that bbolt takes on its database: shared for readers,
//! exclusive for a writer.
//!
//! What must hold: the lock ends when this process drops its last use of the file, even if a child
//! process that is being started at that moment has inherited the descriptor.

use std::fs::File;
use std::io;
use std::ops::Deref;

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

/// How a file is locked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lock {
    Shared,
    Exclusive,
}

/// A file under its lock.
#[derive(Debug)]
pub struct LockedFile {
    file: File,
}

impl LockedFile {
    /// Takes the exclusive lock without waiting; `None` if the file is locked.
    ///
    /// # Errors
    /// The file system has no locks.
    pub fn exclusive(file: File) -> io::Result<Option<LockedFile>> {
        LockedFile::new(file, Lock::Exclusive)
    }

    /// Takes a reader's lock without waiting; `None` if a writer has the file.
    ///
    /// # Errors
    /// The file system has no locks.
    pub fn shared(file: File) -> io::Result<Option<LockedFile>> {
        LockedFile::new(file, Lock::Shared)
    }

    /// Locks a file without waiting; `None` if another process holds the lock.
    pub(crate) fn new(file: File, lock: Lock) -> io::Result<Option<LockedFile>> {
        let operation = match lock {
            Lock::Shared => FlockOperation::NonBlockingLockShared,
            Lock::Exclusive => FlockOperation::NonBlockingLockExclusive,
        };
        match flock(&file, operation) {
            Ok(()) => Ok(Some(LockedFile { file })),
            Err(Errno::WOULDBLOCK) => Ok(None),
            Err(errno) => Err(errno.into()),
        }
    }
}

impl Deref for LockedFile {
    type Target = File;

    fn deref(&self) -> &File {
        &self.file
    }
}

impl Drop for LockedFile {
    fn drop(&mut self) {
        // Closing the descriptor also unlocks, unless a copy of it is open.
        let _ = flock(&self.file, FlockOperation::Unlock);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_ends_although_a_copy_of_the_descriptor_is_open() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let lock = || LockedFile::exclusive(file.reopen().unwrap()).unwrap();
        let first = lock().unwrap();
        let _inherited = first.try_clone().unwrap();
        assert!(lock().is_none());
        drop(first);
        assert!(lock().is_some());
    }
}
