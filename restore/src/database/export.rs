//! Writes an unencrypted snapshot file: a database followed by its SHA-256 (32 bytes). This is the
//! format of `etcdctl snapshot save`, which `etcdutl snapshot status` and `restore` read.
//!
//! Members, versions, compaction marks and alarms are copied unchanged; `etcdutl` adapts them. The
//! database is defragmented, so the file differs from the source's, but the records are equal.
//!
//! The file has no name until it is complete and durable, so no end of the process leaves a part of
//! it behind. An existing file is never replaced. Its mode is 0600, because it contains the
//! cluster's secrets. A stream (standard output, a pipe) starts only when the snapshot is complete.

use aws_lc_rs::digest::{Context, SHA256};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};

use holdfast_bolt::{
    BuildOptions, Builder, Disk, DiskError, FileDisk, FilePages, StoreDisk, sync_directory,
};
use holdfast_core::buckets::{KEY, META, SmallBuckets};
use holdfast_core::meta::{CompactionMarks, SCHEDULED_COMPACT_REV};
use holdfast_core::record::Record;
use holdfast_core::revision::{BucketKey, Revision};
use holdfast_vault::format::hex;
use rustix::fs::{AtFlags, CWD};

use crate::database::leases::MissingLeases;
use crate::database::rebuild::{Counts, RebuildError, RecordSink, SourceRecord};
use crate::support::text;

const READ_BYTES: usize = 1 << 20;

/// An export in progress.
#[derive(Debug)]
pub struct Export {
    builder: Option<Builder<FileDisk>>,
    small: SmallBuckets,
    counts: Counts,
    trim_to: Option<i64>,
    bump_to: Option<i64>,
    to: PathBuf,
    /// `None`: the leases stay as they are.
    leases: Option<MissingLeases>,
    file: File,
}

/// A finished export.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct Exported {
    /// The file.
    pub path: PathBuf,
    /// Its length, including the digest at its end.
    pub size_bytes: u64,
    /// The digest at its end, in hex.
    pub sha256: String,
    /// Counts of records.
    pub counts: Counts,
}

/// An export that failed.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    /// The file exists.
    #[error("{0} already exists: choose another name or move the file away")]
    Exists(PathBuf),
    /// The directory does not exist or cannot be used.
    #[error("cannot write {path}: {source}")]
    Path {
        /// The file.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// A snapshot cannot be written to this path.
    #[error("{path} {reason}")]
    Place {
        /// The path.
        path: PathBuf,
        /// Why not.
        reason: &'static str,
    },
    /// The records cannot be written.
    #[error(transparent)]
    Rebuild(#[from] RebuildError),
    /// The disk.
    #[error(transparent)]
    Disk(#[from] DiskError),
}

impl std::fmt::Display for Exported {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Exported { path, size_bytes, counts, sha256 } = self;
        let (records, size) = (text::count(counts.records, "record"), text::bytes(*size_bytes));
        write!(f, "Wrote {}: {records}, {size}, SHA-256 {sha256}", path.display())
    }
}

impl Export {
    /// Begins the file `to`, which must not exist.
    ///
    /// # Errors
    /// See [`ExportError`].
    pub fn begin(
        to: &Path,
        small: SmallBuckets,
        trim_to: Option<i64>,
    ) -> Result<Export, ExportError> {
        if fs::symlink_metadata(to).is_ok() {
            return Err(ExportError::Exists(to.to_owned()));
        }
        Export::begin_at(to.to_owned(), folder_of(to), small, trim_to)
    }

    /// Begins a snapshot for a stream, in a file in `folder`.
    ///
    /// # Errors
    /// See [`ExportError`].
    pub(crate) fn begin_stream(
        folder: &Path,
        small: SmallBuckets,
        trim_to: Option<i64>,
    ) -> Result<Export, ExportError> {
        Export::begin_at(PathBuf::from("-"), folder, small, trim_to)
    }

    fn begin_at(
        to: PathBuf,
        folder: &Path,
        small: SmallBuckets,
        trim_to: Option<i64>,
    ) -> Result<Export, ExportError> {
        let compacted = CompactionMarks::read(&small).map_err(RebuildError::from)?.effective();
        if let Some(trim_to) = trim_to.filter(|trim_to| *trim_to < compacted) {
            return Err(RebuildError::TrimBelowCompaction { trim_to, compacted }.into());
        }
        let unusable = |source| ExportError::Path { path: folder.to_owned(), source };
        let file = tempfile::tempfile_in(folder).map_err(unusable)?;
        file.set_permissions(fs::Permissions::from_mode(0o600)).map_err(unusable)?;
        let name = folder.join(to.file_name().unwrap_or_default());
        let disk = FileDisk::of_file(file.try_clone().map_err(unusable)?, &name)?;
        let mut builder =
            Builder::new(disk, BuildOptions::default()).map_err(RebuildError::from)?;
        builder.begin_bucket(KEY).map_err(RebuildError::from)?;
        Ok(Export {
            builder: Some(builder),
            small,
            counts: Counts::default(),
            trim_to,
            bump_to: None,
            to,
            leases: None,
            file,
        })
    }

    /// Makes it create the missing leases and raise the revision, as a restore does.
    #[must_use]
    pub(crate) fn for_new_cluster(mut self, bump_to: Option<i64>) -> Export {
        (self.leases, self.bump_to) = (Some(MissingLeases::of(&self.small)), bump_to);
        self
    }

    /// Finishes the file and gives it its name.
    ///
    /// # Errors
    /// See [`ExportError`].
    pub fn finish(mut self) -> Result<Exported, ExportError> {
        let mut disk = self.complete()?;
        let size = disk.size_bytes()?;
        let digest = digest_of(&disk, size, &mut io::sink())?;
        disk.write_at(size, &digest)?;
        disk.sync_all()?;
        drop(disk);
        let path_error = |source| ExportError::Path { path: self.to.clone(), source };
        give_name(&self.file, &self.to).map_err(path_error)?;
        sync_directory(folder_of(&self.to))?;
        let (path, counts, sha256) = (self.to.clone(), self.counts, hex(&digest));
        Ok(Exported { path, size_bytes: size + digest.len() as u64, sha256, counts })
    }

    /// Finishes the snapshot and writes it to `out`.
    ///
    /// # Errors
    /// See [`ExportError`]; `out` may have received a part of the snapshot.
    pub(crate) fn finish_into(mut self, out: &mut dyn Write) -> Result<Exported, ExportError> {
        let disk = self.complete()?;
        let size = disk.size_bytes()?;
        let digest = digest_of(&disk, size, out)?;
        let written = out.write_all(&digest).and_then(|()| out.flush());
        written.map_err(stream_error)?;
        let (path, counts, sha256) = (self.to.clone(), self.counts, hex(&digest));
        Ok(Exported { path, size_bytes: size + digest.len() as u64, sha256, counts })
    }

    /// Finishes the database of [`Export::begin_stream`], to be read in place.
    pub(crate) fn finish_as_pages(mut self) -> Result<FilePages, ExportError> {
        let mut disk = self.complete()?;
        let size = disk.size_bytes()?;
        Ok(disk.pages(size, 0)?)
    }

    fn complete(&mut self) -> Result<FileDisk, ExportError> {
        let mut builder = self.builder.take().expect("it is taken only once, at the end");
        if let Some(bump_to) = self.bump_to {
            let raised = Revision::new(bump_to, 0);
            builder.push(&BucketKey::put(raised).encode(), b"").map_err(RebuildError::from)?;
            self.small.put(META, SCHEDULED_COMPACT_REV, raised.encode());
        }
        builder.end_bucket().map_err(RebuildError::from)?;
        if let Some(leases) = &self.leases {
            leases.create_in(&mut self.small);
        }
        self.small.write(&mut builder).map_err(RebuildError::from)?;
        Ok(builder.finish().map_err(RebuildError::from)?.0)
    }
}

fn folder_of(file: &Path) -> &Path {
    file.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Names a finished file, unless the name was taken meanwhile. Some file systems, such as NFS,
/// cannot link a file that has no name, so they get a copy.
fn give_name(mut file: &File, to: &Path) -> io::Result<()> {
    let own = format!("/proc/self/fd/{}", file.as_raw_fd());
    if rustix::fs::linkat(CWD, own, CWD, to, AtFlags::SYMLINK_FOLLOW).is_ok() {
        return file.sync_all();
    }
    let mut copy = tempfile::NamedTempFile::new_in(folder_of(to))?;
    io::copy(&mut file, copy.as_file_mut())?;
    copy.as_file().sync_all()?;
    Ok(copy.persist_noclobber(to).map(drop)?)
}

fn stream_error(source: io::Error) -> ExportError {
    ExportError::Path { path: PathBuf::from("the stream"), source }
}

impl RecordSink for Export {
    fn push(&mut self, record: &SourceRecord<'_>) -> Result<(), RebuildError> {
        let Some(raw_key) = self.counts.admit(record, self.trim_to)? else { return Ok(()) };
        let content = Record::parse(&raw_key, record.value)?.key_value()?;
        let builder = self.builder.as_mut().expect("it is taken only by finish");
        builder.push(&raw_key, record.value)?;
        self.counts.note(record, &content);
        if let Some(leases) = &mut self.leases {
            leases.observe(record.tombstone, &content);
        }
        Ok(())
    }
}

/// Where an export can go.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Destination {
    /// Standard output.
    Output,
    /// A pipe or a character device.
    Stream(PathBuf),
    /// A file that does not exist yet.
    File(PathBuf),
}

impl Destination {
    /// Finds out what kind of destination a path is: `-` is standard output; pipes and `/dev/null`
    /// are written to; existing files are refused.
    ///
    /// # Errors
    /// [`ExportError::Exists`] or [`ExportError::Place`].
    pub fn inspect(to: &Path) -> Result<Destination, ExportError> {
        let outputs = ["-", "/dev/stdout", "/dev/fd/1", "/proc/self/fd/1"];
        if outputs.iter().any(|output| to == Path::new(output)) {
            return Ok(Destination::Output);
        }
        let refused = |reason| Err(ExportError::Place { path: to.to_owned(), reason });
        let Ok(found) = fs::metadata(to) else {
            return match fs::symlink_metadata(to) {
                Ok(_) => refused(
                    "is a symbolic link to a file that does not exist: name the file itself",
                ),
                Err(_) => Ok(Destination::File(to.to_owned())),
            };
        };
        let kind = found.file_type();
        if kind.is_char_device() || kind.is_fifo() {
            return Ok(Destination::Stream(to.to_owned()));
        }
        if kind.is_dir() {
            return refused("is a directory: name a file in it, such as snapshot.db");
        }
        if kind.is_socket() || kind.is_block_device() {
            return refused("is neither a file nor a pipe: name a new file, or `-` for a pipe");
        }
        Err(ExportError::Exists(to.to_owned()))
    }
}

/// Computes the digest of a file and copies the file to `out`.
fn digest_of(disk: &FileDisk, size: u64, out: &mut dyn Write) -> Result<[u8; 32], ExportError> {
    assert!(
        size.is_multiple_of(512),
        "etcdutl detects the digest by the file's length: whole pages and 32 bytes"
    );
    let mut digest = Context::new(&SHA256);
    let mut buffer = vec![0; READ_BYTES];
    let mut offset = 0;
    while offset < size {
        let left = usize::try_from(size - offset).unwrap_or(READ_BYTES);
        let piece = &mut buffer[..left.min(READ_BYTES)];
        disk.read_at(offset, piece)?;
        digest.update(piece);
        out.write_all(piece).map_err(stream_error)?;
        offset += piece.len() as u64;
    }
    let mut sha256 = [0; 32];
    sha256.copy_from_slice(digest.finish().as_ref());
    Ok(sha256)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_export_has_no_name_until_it_is_whole() {
        let folder = tempfile::tempdir().unwrap();
        let (to, names) = (folder.path().join("db"), || fs::read_dir(&folder).unwrap().count());
        let [first, second] = [(); 2].map(|()| Export::begin(&to, SmallBuckets::empty(), None));
        assert_eq!(names(), 0);
        let size_bytes = first.unwrap().finish().unwrap().size_bytes;
        assert!(second.unwrap().finish().is_err(), "the name was taken meanwhile");
        let written = to.metadata().unwrap();
        assert_eq!(
            (names(), written.len(), written.permissions().mode()),
            (1, size_bytes, 0o100_600)
        );

        // As on a file system that has had to name the file for a moment.
        let (mut named, copy) =
            (tempfile::NamedTempFile::new().unwrap(), to.with_extension("copy"));
        named.write_all(b"data").unwrap();
        let unlinked = named.reopen().unwrap();
        drop(named);
        give_name(&unlinked, &copy).unwrap();
        assert_eq!((names(), fs::read(&copy).unwrap()), (2, b"data".to_vec()));
    }

    #[test]
    fn export_writes_to_pipes_and_never_replaces_files() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        fs::write(at("file"), "old").unwrap();
        std::os::unix::fs::symlink(at("file"), at("link")).unwrap();
        std::os::unix::fs::symlink(at("nothing"), at("dangling")).unwrap();
        std::os::unix::fs::symlink("/dev/null", at("null")).unwrap();
        let socket = std::os::unix::net::UnixListener::bind(at("socket")).unwrap();
        let fifo = rustix::fs::Mode::from_raw_mode(0o600);
        rustix::fs::mknodat(rustix::fs::CWD, at("fifo"), rustix::fs::FileType::Fifo, fifo, 0)
            .unwrap();
        for (name, stream) in [("fifo", true), ("null", true), ("new", false)] {
            let want =
                if stream { Destination::Stream(at(name)) } else { Destination::File(at(name)) };
            assert_eq!(Destination::inspect(&at(name)).unwrap(), want);
        }
        for name in ["file", "link"] {
            assert!(
                matches!(Destination::inspect(&at(name)), Err(ExportError::Exists(_))),
                "{name}"
            );
        }
        for name in ["dangling", "socket", "."] {
            let refused = Destination::inspect(&at(name));
            assert!(matches!(refused, Err(ExportError::Place { .. })), "{name}: {refused:?}");
        }
        assert_eq!(Destination::inspect(Path::new("-")).unwrap(), Destination::Output);
        drop(socket);
    }
}
