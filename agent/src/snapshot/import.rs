//! Imports a snapshot file that another tool wrote into a temporary vault, where every command can
//! read it.
//!
//! ```text
//! find the database, in archives too → compare its SHA-256 beside the first pass
//!   → second pass: into the vault
//! ```
//!
//! What is unpacked, and the vault, lie in files without a name, under keys that exist only in
//! memory. So nothing is left when the process ends, also by SIGKILL. A plain file is read in
//! place.
//!
//! A file knows neither its time, nor its cluster's id, nor that cluster's HashKV. The snapshot
//! gets the file's modification time, the id 0 and no hash.

mod content;
mod error;
mod format;
mod unpack;
mod wal;

pub use error::{ImportError, Problem};
pub use unpack::Packing;

use super::facts::{self, DatabaseCounts, StreamFacts};
use super::whole::{Scan, SpoolReader, Spooled};
use crate::config::VaultConfig;
use crate::env::WallClock;
use crate::stop::{Stop, StopOnDrop};
use aws_lc_rs::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use content::Content;
use holdfast_bolt::{Db, PageSource};
use holdfast_policies::outcome::Noted;
use holdfast_vault::format::{SegmentSettings, SystemEntropy};
use holdfast_vault::init::VaultOptions;
use holdfast_vault::keys::{Providers, RecoveryKey};
use holdfast_vault::proto::Facts;
use holdfast_vault::snapshot::{SnapshotOptions, Source};
use holdfast_vault::{Store, Vault};
use std::fs::{File, TryLockError};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Arc, OnceLock};

/// A database's size is a multiple of this. `etcdctl snapshot save` appends a SHA-256 to it.
const SECTOR_BYTES: u64 = 512;
/// The bytes that are hashed at once.
const HASH_BYTES: u64 = 1 << 20;

/// A file that was imported.
pub struct Import {
    /// The vault with its one snapshot. Its address is the file's path.
    pub vault: Vault,
    /// How the snapshot lay in the file.
    pub packing: Packing,
    /// Whether a SHA-256 followed the database. A wrong one fails the import.
    pub has_checksum: bool,
}

/// Imports the snapshot in the file at `path`. The temporary files are in `directory`.
///
/// # Errors
/// See [`Problem`].
#[holdfast_vault::boxed]
pub async fn import(path: &Path, directory: &Path) -> Result<Noted<Import>, ImportError> {
    let imported = fill_vault(path, directory).await;
    let imported = imported.map_err(|problem| ImportError { path: path.to_owned(), problem })?;
    let entry = imported.vault.chain().catalogue().latest().filter(|_| !imported.has_checksum);
    let doubt = entry.and_then(|entry| wal::doubt(path, entry.raft_index));
    Ok(Noted::new(imported).with(doubt))
}

/// The database of a member that the caller has stopped, as the source of a snapshot. `complete`
/// adds the facts that the file does not record.
///
/// # Errors
/// See [`Problem`].
pub async fn source_of_member(
    path: &Path,
    config: &VaultConfig,
    complete: impl FnOnce(&mut Facts),
) -> Result<Box<dyn Source>, ImportError> {
    let failed = |problem| ImportError { path: path.to_owned(), problem };
    let file =
        (File::open(path).map_err(Problem::Read).map_err(failed)?, WallClock::default().now_ms());
    let reading =
        tokio::task::spawn_blocking(|| read(file, &std::env::temp_dir(), Stop::default()));
    let (mut spooled, ..) = reading.await.map_err(Problem::of_vault).flatten().map_err(failed)?;
    spooled.sensitive_prefixes = config.sensitive_prefixes();
    complete(&mut spooled.facts);
    Ok(Box::new(SpoolReader::new(Arc::new(spooled))))
}

async fn fill_vault(path: &Path, directory: &Path) -> Result<Import, Problem> {
    let store = holdfast_vault::ownership::create_private_folders(directory)
        .and_then(|()| Store::temporary(directory, &path.display().to_string()))
        .map_err(|source| Problem::Directory { directory: directory.to_owned(), source })?;
    let (stop, paths) = (Stop::default(), (path.to_owned(), directory.to_owned()));
    let _guard = StopOnDrop(stop.clone());
    let reading = tokio::task::spawn_blocking(move || read(open(&paths.0)?, &paths.1, stop));
    let (mut spooled, packing, has_checksum) = reading.await.map_err(Problem::of_vault)??;
    spooled.facts.set_first_missing_revision(spooled.scan.missing.map(|missing| missing.first));

    let keys = Providers::from_recovery_key(RecoveryKey::random(&mut SystemEntropy));
    let mut vault = Vault::init(store, VaultOptions::new(keys)).await.map_err(Problem::of_vault)?;
    // The fastest level, because a person waits and the vault is temporary.
    let segment = SegmentSettings { zstd_level: 1, ..SegmentSettings::default() };
    let options = SnapshotOptions { segment, ..SnapshotOptions::default() };
    let source = Box::new(SpoolReader::new(Arc::new(spooled)));
    vault.snapshot(source, &options).await.map_err(Problem::of_vault)?;
    Ok(Import { vault, packing, has_checksum })
}

/// Finds and checks the database, and makes the first pass. The flag says whether it had a SHA-256.
fn read(
    (file, modified_ms): (File, i64),
    directory: &Path,
    stop: Stop,
) -> Result<(Spooled<Content>, Packing, bool), Problem> {
    let (content, packing) = unpack::find_database(file, directory, &stop)?;
    let db = Db::open(content)?;
    let (has_checksum, scan) = std::thread::scope(|threads| {
        let checked = threads.spawn(|| check(&db));
        let scan = Scan::read(&db, &stop);
        (checked.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)), scan)
    });
    let (has_checksum, scan) = (has_checksum?, scan?);
    let counted = DatabaseCounts {
        database: &scan.facts,
        compact_revision: scan.compact_revision(),
        key_count: scan.liveness.alive_keys(),
        source_bytes: db.source().size_bytes(),
    };
    // A date in the future would make the backup look younger than it is.
    let taken_ms = modified_ms.min(WallClock::default().now_ms()).max(1);
    let facts = facts::of_database(&counted, &StreamFacts { taken_ms, ..StreamFacts::default() });
    let (sensitive_prefixes, computed) = (Vec::new(), OnceLock::new());
    let spooled = Spooled { db, scan, facts, asked: None, sensitive_prefixes, stop, computed };
    Ok((spooled, packing, has_checksum))
}

/// The file, and when it was last modified.
fn open(path: &Path) -> Result<(File, i64), Problem> {
    // The type is checked first, because opening a pipe without a writer waits for ever.
    let metadata = path.metadata().map_err(Problem::Read)?;
    if metadata.is_dir() {
        return Err(Problem::IsDirectory);
    } else if !metadata.is_file() {
        return Err(Problem::NotRegular);
    } else if metadata.len() == 0 {
        return Err(Problem::Empty);
    }
    let file = File::open(path).map_err(Problem::Read)?;
    // etcd locks its database. A file system without locks is no obstacle.
    if matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)) {
        return Err(Problem::InUse);
    }
    Ok((file, metadata.mtime().saturating_mul(1000)))
}

/// Compares the SHA-256 after the database, or without one checks its structure. Returns whether
/// there is one.
fn check(db: &Db<Content>) -> Result<bool, Problem> {
    let content = db.source();
    let rest = content.size_bytes() % SECTOR_BYTES;
    let end = content.size_bytes() - rest;
    if rest == 0 {
        let fault = holdfast_bolt::check(&db.without_freelist())?.faults.into_iter().next();
        return fault.map_or(Ok(false), |fault| Err(Problem::Structure(fault.to_string())));
    }
    if rest != SHA256_OUTPUT_LEN as u64 {
        return Err(Problem::Rest(rest));
    }
    let read = |offset, length: u64| {
        content.read_at(offset, length.try_into().unwrap_or(0)).map_err(Problem::Read)
    };
    let (mut hash, mut offset) = (Context::new(&SHA256), 0);
    while offset < end {
        hash.update(&read(offset, HASH_BYTES.min(end - offset))?);
        offset += HASH_BYTES;
    }
    if *read(end, rest)? == *hash.finish().as_ref() { Ok(true) } else { Err(Problem::Checksum) }
}
