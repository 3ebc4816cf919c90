//! Why a snapshot file cannot be imported, and what to do about it.

use crate::snapshot::whole::ReaderError;
use holdfast_bolt::ReadError;
use holdfast_restore::text;
use std::io;
use std::path::PathBuf;

/// A file that cannot be imported.
#[derive(Debug, thiserror::Error)]
#[error("{}: {problem}{}", path.display(), problem.way_out())]
pub struct ImportError {
    /// The file.
    pub path: PathBuf,
    /// Why.
    pub problem: Problem,
}

/// What is wrong with a file. Names from archives are escaped.
#[derive(Debug, thiserror::Error)]
pub enum Problem {
    /// The system's error.
    #[error("cannot read it: {0}")]
    Read(io::Error),
    /// A directory.
    #[error(
        "this is a directory. Give the snapshot in it, or member/snap/db of a data directory; a \
         vault is read with --from"
    )]
    IsDirectory,
    /// A pipe or a device.
    #[error("this is not a regular file: save it to one first")]
    NotRegular,
    /// It has no bytes.
    #[error("the file is empty, so the backup that wrote it has failed")]
    Empty,
    /// A server has locked it.
    #[error(
        "a running etcd has this database open: stop it, or take a snapshot with `holdfast ctl \
         snapshot save`"
    )]
    InUse,
    /// Something else than a snapshot.
    #[error("this is no snapshot of etcd, neither plain nor in gzip, zlib, zstd, zip or tar")]
    Unknown,
    /// The file must first be unpacked with this program.
    #[error("this was written by {0}: unpack it with that program first")]
    Foreign(&'static str),
    /// The database of kine; the text says where.
    #[error(
        "{0} is a database of SQLite, as k0s and k3s keep without etcd; only snapshots of etcd can \
         be read"
    )]
    Sqlite(String),
    /// An archive without a snapshot. The text lists its files.
    #[error("the archive has no snapshot of etcd; it has {0}")]
    NoSnapshot(String),
    /// An archive with several snapshots, of which these are the first two.
    #[error("the archive has several snapshots, {0} and {1}: unpack it, and give one")]
    Several(String, String),
    /// The archive is damaged, with the decoder's error.
    #[error("the archive is truncated or damaged ({0}): copy it again, or use another backup")]
    Archive(String),
    /// The archive exceeds this limit.
    #[error("the archive has {0}. If you trust it, unpack it and give the snapshot itself")]
    Limit(String),
    /// The temporary directory is too small.
    #[error(
        "not enough disk space to unpack it: {} has {} free; set TMPDIR to another directory",
        directory.display(), text::bytes(*free_bytes)
    )]
    Space {
        /// The directory.
        directory: PathBuf,
        /// Its free space before the unpacking began.
        free_bytes: u64,
    },
    /// The temporary directory cannot be used.
    #[error(
        "cannot make a temporary file in {}: {source}; set TMPDIR to another directory",
        directory.display()
    )]
    Directory {
        /// The directory.
        directory: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// This many bytes follow the database's pages, which is not the length of a SHA-256.
    #[error(
        "the snapshot is truncated, or something was appended: {0} bytes follow the database, \
         where its SHA-256 has 32; copy it again"
    )]
    Rest(u64),
    /// Its SHA-256 is wrong.
    #[error("the snapshot is damaged: the SHA-256 at its end does not match; use another copy")]
    Checksum,
    /// The first fault of its pages.
    #[error("the database is damaged: {0}; use another copy")]
    Structure(String),
    /// It is truncated, or its pages cannot be read.
    #[error(transparent)]
    Pages(#[from] ReadError),
    /// It is not etcd's, or its records are damaged.
    #[error("{0}")]
    Records(String),
    /// The temporary vault cannot be written.
    #[error("cannot import it: {0}")]
    Vault(String),
}

impl Problem {
    fn way_out(&self) -> &'static str {
        match self {
            Problem::Rest(_)
            | Problem::Checksum
            | Problem::Structure(_)
            | Problem::Pages(_)
            | Problem::Records(_) => ". `holdfast salvage` saves what is left in a damaged file",
            Problem::Unknown | Problem::Empty => {
                ". If it is a damaged member's database, run `holdfast salvage` on its data directory"
            }
            _ => "",
        }
    }

    pub(super) fn of_vault(error: impl std::fmt::Display) -> Problem {
        Problem::Vault(error.to_string())
    }
}

impl From<ReaderError> for Problem {
    fn from(error: ReaderError) -> Problem {
        Problem::Records(error.to_string())
    }
}
