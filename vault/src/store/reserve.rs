//! Keeps the last blocks of a vault's disk for the prune, which must write a commit before it may
//! free anything, and for the pins that decide what it frees.

use std::fs::File;
use std::io::{self, ErrorKind};

/// The reserve is a thousandth of the disk, within these limits.
const LEAST_BYTES: u64 = 256 << 10;
const MOST_BYTES: u64 = 64 << 20;
/// This file system keeps blocks that only root may use.
const EXT4: rustix::fs::FsWord = 0xef53;

tokio::task_local! {
    static IS_ALLOWED: ();
}

/// Runs `work`, whose writes may use the reserve.
pub(crate) async fn with_reserve<T>(work: impl Future<Output = T>) -> T {
    IS_ALLOWED.scope((), work).await
}

/// Whether the caller must leave the reserve alone.
pub(super) fn is_kept() -> bool {
    IS_ALLOWED.try_get().is_err()
}

/// Fails if a file that was just written has taken a part of the reserve.
pub(super) fn check(file: &File) -> io::Result<()> {
    // Some network file systems tell no size.
    let Some(disk) = rustix::fs::fstatvfs(file).ok().filter(|disk| disk.f_blocks > 0) else {
        return Ok(());
    };
    let is_privileged = rustix::process::geteuid().is_root()
        && rustix::fs::fstatfs(file).is_ok_and(|system| system.f_type == EXT4);
    let free = if is_privileged { disk.f_bfree } else { disk.f_bavail };
    let [all, free] = [disk.f_blocks, free].map(|blocks| blocks.saturating_mul(disk.f_frsize));
    if free >= (all / 1024).clamp(LEAST_BYTES, MOST_BYTES) || file.metadata()?.len() == 0 {
        return Ok(());
    }
    let text = "no space is left on its disk but the reserve for `holdfast vault prune`";
    Err(io::Error::new(ErrorKind::StorageFull, text))
}
