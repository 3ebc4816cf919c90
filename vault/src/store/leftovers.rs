//! Removes the temporary files that crashed writes leave in a local directory. They are named like
//! the object, with `#` and a number (as in object_store 0.14). Listings omit such files, so they
//! are neither taken for objects nor found by users.
//!
//! Only files with such names whose modification time is old enough are removed. If a writer is
//! still using one, its write fails at the end and has created nothing.

use super::{Store, StoreError};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// Levels of folders that are searched below a cluster's folder: `c/<cluster>/keys/<key>`.
const DEPTH: u32 = 3;

impl Store {
    /// Removes the temporary files in the store's own folder and below `prefix` that are older than
    /// `before_ms`. Returns their number and bytes. Only directories have such files.
    pub(crate) async fn sweep_leftovers(
        &self,
        prefix: &str,
        before_ms: i64,
    ) -> Result<(usize, u64), StoreError> {
        let Some(directory) = self.directory.clone() else { return Ok((0, 0)) };
        let folders = [(directory.clone(), 0), (directory.join(prefix), DEPTH)];
        let swept = tokio::task::spawn_blocking(move || {
            let mut total = (0, 0);
            for (folder, depth) in folders {
                sweep(&folder, depth, before_ms, &mut total)?;
            }
            Ok(total)
        });
        let failed = |detail: String| StoreError::Unreachable { name: prefix.to_owned(), detail };
        let swept: std::io::Result<(usize, u64)> =
            swept.await.map_err(|error| failed(error.to_string()))?;
        swept.map_err(|error| failed(error.to_string()))
    }
}

fn sweep(
    folder: &Path,
    depth: u32,
    before_ms: i64,
    total: &mut (usize, u64),
) -> std::io::Result<()> {
    let entries = match std::fs::read_dir(folder) {
        Ok(entries) => entries,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
    };
    for entry in entries {
        let entry = entry?;
        let kind = entry.file_type()?;
        if kind.is_dir() && depth > 0 {
            sweep(&entry.path(), depth - 1, before_ms, total)?;
        } else if kind.is_file() && is_leftover(&entry.path()) {
            let meta = entry.metadata()?;
            if time_ms(meta.modified()?) < before_ms {
                remove(entry.path())?;
                *total = (total.0 + 1, total.1 + meta.len());
            }
        }
    }
    Ok(())
}

/// A file's time in milliseconds since 1970.
fn time_ms(time: SystemTime) -> i64 {
    let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    holdfast_policies::duration::millis(since)
}

/// `<name>#<digits>`.
fn is_leftover(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    name.rsplit_once('#').is_some_and(|(object, number)| {
        !object.is_empty() && !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit())
    })
}

fn remove(path: PathBuf) -> std::io::Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}
