//! The restore journal next to a data directory: a JSON file that is replaced atomically.
//!
//! It is written before each step and again after it. An empty journal is removed.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::{DirectoryOps, LogMove, SwapError};

const VERSION: u32 = 1;
/// A journal normally has a few hundred bytes.
const MAX_BYTES: u64 = 1 << 20;
/// Number of restores that can be undone. The directories of older ones are kept, but not listed.
const MAX_DONE: usize = 64;

/// Finished and running steps at one data directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Journal {
    version: u32,
    /// Restores that can be undone, newest last.
    pub done: Vec<Done>,
    /// A step that was started and may have been interrupted.
    pub pending: Option<Pending>,
    /// The write-ahead log that this step moves, if it is outside the data directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log: Option<LogMove>,
}

/// A finished restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Done {
    /// The previous directory; `None` if there was none.
    pub aside: Option<PathBuf>,
    /// The write-ahead log that was moved, if it is outside the data directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log: Option<LogMove>,
}

/// A running step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Pending {
    /// The new directory is being built.
    Building,
    /// The new directory is complete and is being put in place.
    Swapping {
        /// The new path of the previous directory; `None` if there is none.
        aside: Option<PathBuf>,
    },
    /// The last restore is being undone.
    Undoing {
        /// The new path of the restored directory.
        undone: PathBuf,
    },
}

impl Journal {
    /// Reads a journal; a missing one is empty.
    ///
    /// # Errors
    /// The journal cannot be read, or a newer version wrote it.
    pub fn read(path: &Path) -> Result<Journal, SwapError> {
        let bad = |reason: String| SwapError::Journal { journal: path.to_owned(), reason };
        match fs::metadata(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Journal::default()),
            Err(error) => return Err(bad(error.to_string())),
            Ok(meta) if !meta.is_file() => return Err(bad("it is not a file".to_owned())),
            Ok(meta) if meta.len() > MAX_BYTES => return Err(bad("it is too large".to_owned())),
            Ok(_) => {}
        }
        let bytes = fs::read(path).map_err(|error| bad(error.to_string()))?;
        let journal: Journal =
            serde_json::from_slice(&bytes).map_err(|error| bad(error.to_string()))?;
        if journal.version > VERSION {
            return Err(bad(format!(
                "it has version {}, but this program only reads up to version {VERSION}",
                journal.version
            )));
        }
        Ok(journal)
    }

    /// Writes it durably, or removes it if it is empty.
    ///
    /// # Errors
    /// [`SwapError::Io`].
    pub fn write(&self, path: &Path, ops: &mut dyn DirectoryOps) -> Result<(), SwapError> {
        let skipped = self.done.len().saturating_sub(MAX_DONE);
        let done = self.done[skipped..].to_vec();
        let (pending, log) = (self.pending.clone(), self.log.clone());
        let log = log.filter(|_| pending.is_some());
        let journal = Journal { version: VERSION, done, pending, log };
        let written = if journal.done.is_empty() && journal.pending.is_none() {
            ops.remove_file(path)
        } else {
            let bytes = serde_json::to_vec_pretty(&journal).map_err(io::Error::other);
            bytes.and_then(|bytes| ops.replace_file(path, &bytes))
        };
        written.map_err(|source| SwapError::Io { what: "write", path: path.to_owned(), source })
    }
}
