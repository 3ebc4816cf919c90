//! Builds a snapshot's database in a file without a name, and checks it for level L3.

use std::path::{Path, PathBuf};

use holdfast_bolt::Db;
use holdfast_core::hashkv::HashScope;
use holdfast_core::schema::Findings;
use holdfast_vault::proto::HashKv;
use holdfast_vault::snapshot::{ReadOptions, SnapshotReader, VerifiedSnapshot};

use crate::database::export::{Export, ExportError};
pub use crate::database::inspect::{
    OpenError, check_database, faults_line, hashkv_of, open_database,
};
use crate::read::fetch::{FetchError, blocking};
use crate::read::state::{StateReader, source_hash};

/// A snapshot that could not be checked.
#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    /// The snapshot cannot be read, or its database cannot be written.
    #[error(transparent)]
    Fetch(#[from] FetchError),
    /// The database cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The directory cannot be used.
    #[error("cannot use the directory {}: {source}; choose another one", folder.display())]
    Folder {
        /// Where.
        folder: PathBuf,
        /// Why.
        source: std::io::Error,
    },
}

/// The result of checking a snapshot's database.
#[derive(Debug, Clone)]
pub struct SnapshotCheck {
    /// Faults, warnings and notes of structure and schema.
    pub findings: Findings,
    /// Whether HashKV equals the source's; `None` if the source returned none.
    pub hash_equal: Option<bool>,
    /// What the reader verified.
    pub verified: VerifiedSnapshot,
}

/// Builds a snapshot's database in `folder` and checks it. The file has no name, so no end of
/// this process leaves it behind.
///
/// # Errors
/// The snapshot cannot be read, or the file cannot be written. Faults in the database are not
/// errors; they are in the result.
pub async fn check_snapshot(
    reader: SnapshotReader,
    folder: &Path,
    options: ReadOptions,
) -> Result<SnapshotCheck, CheckError> {
    let state = StateReader::new(reader, None).await?;
    let begun = Export::begin_stream(folder, state.small_buckets().await?, None);
    let mut export = begun.map_err(|error| match error {
        ExportError::Path { path, source } => CheckError::Folder { folder: path, source },
        error => FetchError::from(error).into(),
    })?;
    let path = folder.to_owned();
    let records = state.records(options);
    blocking(move || {
        let verified = records.copy_to(&mut export)?.verified;
        let pages = export.finish_as_pages().map_err(FetchError::from)?;
        let db = Db::open(pages).map_err(|source| OpenError::Read { path, source })?;
        let hash_equal = match source_hash(&verified.facts) {
            Some(HashKv { revision, compact_revision, hash }) => {
                Some(hashkv_of(&db, HashScope { revision, compact_revision })? == hash)
            }
            None => None,
        };
        Ok::<_, CheckError>(SnapshotCheck { findings: check_database(&db), hash_equal, verified })
    })
    .await
}
