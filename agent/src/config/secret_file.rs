//! Reads files with keys or passwords. A pipe, as in `--keys <(COMMAND)`, gives its content only
//! once, so that is kept for the process.

use holdfast_policies::document::LONGEST_BYTES;
use std::collections::BTreeMap;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use zeroize::Zeroizing;

type Secret = Zeroizing<Vec<u8>>;

static PIPES: Mutex<BTreeMap<PathBuf, Secret>> = Mutex::new(BTreeMap::new());

/// Reads up to one byte more than a document may have, so that a file that is too long shows.
pub(crate) fn read(path: &Path) -> io::Result<Secret> {
    let facts = path.metadata()?;
    if facts.is_file() {
        return read_once(path, facts.len());
    }
    let (mut pipes, name) =
        (PIPES.lock().unwrap_or_else(PoisonError::into_inner), std::path::absolute(path)?);
    if let Some(known) = pipes.get(&name) {
        return Ok(known.clone());
    }
    let secret = read_once(path, LONGEST_BYTES)?;
    pipes.insert(name, secret.clone());
    Ok(secret)
}

fn read_once(path: &Path, length: u64) -> io::Result<Secret> {
    // The buffer gets its full size at once, because a growing one leaves copies in memory.
    let capacity = usize::try_from(length.min(LONGEST_BYTES) + 2).unwrap_or_default();
    let mut bytes = Zeroizing::new(Vec::with_capacity(capacity));
    std::fs::File::open(path)?.take(LONGEST_BYTES + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}
