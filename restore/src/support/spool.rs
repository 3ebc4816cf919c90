//! The spool: a temporary file that only this process can read, for a snapshot stream or for keys
//! that are sorted.
//!
//! It is an unlinked temporary file (mode 0600, `O_TMPFILE` if the file system supports it). The
//! data is divided into blocks of [`BLOCK_BYTES`], each encrypted with AES-256-GCM under a key that
//! exists in memory only:
//!
//! ```text
//! block n stands at n * (BLOCK_BYTES + 16)
//! block n = ciphertext (BLOCK_BYTES; the last one shorter) | tag (16)
//! nonce   = 4 zero bytes | n, big-endian, 8 bytes
//! ```
//!
//! - A key encrypts one spool only and each block once, so no nonce repeats.
//! - Nothing can be read before [`SpoolWriter::finish`].
//! - Memory is one run of [`RUN_BLOCKS`], whatever the snapshot's size.
//! - A full disk has its own error.
//! - Dropping a spool, or the end of the process, frees the disk space.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use holdfast_vault::ownership::create_private_folders;
use std::borrow::Cow;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use zeroize::Zeroizing;

/// Plain bytes in a block: the size of a database page on most machines. Pages are read in the
/// order of their keys, which differs from their order in the file. With blocks of 64 KiB, each
/// block of a 1.2 GB file was decrypted four times, whatever the cache.
pub const BLOCK_BYTES: usize = 4 << 10;
/// Blocks that are written and read at once.
pub(crate) const RUN_BLOCKS: usize = 64;

const TAG_BYTES: usize = 16;
/// Bytes of an encrypted block.
const SEALED_BYTES: usize = BLOCK_BYTES + TAG_BYTES;
/// The largest bolt node that is read at once. etcd limits a request to 1.5 MiB by default.
const NODE_LIMIT_BYTES: u64 = 256 << 20;

/// Why a snapshot cannot be spooled.
#[derive(Debug, thiserror::Error)]
pub enum SpoolError {
    /// The file cannot be created.
    #[error("{}: the spool cannot be created: {source}; check that the directory exists and is \
        writable", directory.display())]
    Create {
        /// The spool directory.
        directory: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// The disk is full.
    #[error("{}: the disk is full after {written_bytes} bytes of the snapshot; free space there, \
        or set spool.directory to a larger disk", directory.display())]
    DiskFull {
        /// The spool directory.
        directory: PathBuf,
        /// Plain bytes written so far.
        written_bytes: u64,
    },
    /// The snapshot is larger than configured.
    #[error(
        "the snapshot is larger than spool.sizeLimit ({limit_bytes} bytes); raise the limit or \
         defragment the member"
    )]
    TooLarge {
        /// The limit.
        limit_bytes: u64,
    },
    /// Another error of the file.
    #[error("{}: the spool cannot be written: {source}", directory.display())]
    Io {
        /// The spool directory.
        directory: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// The system gives no random bytes.
    #[error("the system gave no random bytes: {0}")]
    Random(getrandom::Error),
}

/// A spool that is being written, from the first byte to the last.
pub struct SpoolWriter {
    file: File,
    key: LessSafeKey,
    directory: PathBuf,
    limit_bytes: u64,
    /// The beginning of a block that is not complete yet.
    begun: Zeroizing<Vec<u8>>,
    /// Encrypted blocks that will be written together.
    run: Vec<u8>,
    /// The number of bytes in `run`.
    filled: usize,
    /// The number of encrypted blocks so far.
    blocks: u64,
    size_bytes: u64,
}

/// A finished spool. It can be read in any order.
pub struct Spool {
    file: File,
    key: LessSafeKey,
    size_bytes: u64,
    opened: Mutex<Opened>,
}

/// Buffers for reading, and the last decrypted block. A node's first page is read once alone and
/// once with the following pages.
#[derive(Default)]
struct Opened {
    sealed: Vec<u8>,
    block: Option<u64>,
    plain: Zeroizing<Vec<u8>>,
}

impl SpoolWriter {
    /// Creates the file and a new key. Creates `directory` if it is missing.
    ///
    /// # Errors
    /// [`SpoolError::Create`] and [`SpoolError::Random`].
    pub fn create(directory: &Path, limit_bytes: u64) -> Result<SpoolWriter, SpoolError> {
        let file = create_private_folders(directory)
            .and_then(|()| tempfile::tempfile_in(directory))
            .map_err(|source| SpoolError::Create { directory: directory.to_owned(), source })?;
        Ok(SpoolWriter {
            file,
            key: fresh_key()?,
            directory: directory.to_owned(),
            limit_bytes,
            begun: Zeroizing::new(Vec::with_capacity(BLOCK_BYTES)),
            run: vec![0; RUN_BLOCKS * SEALED_BYTES],
            filled: 0,
            blocks: 0,
            size_bytes: 0,
        })
    }

    /// Appends bytes.
    ///
    /// # Errors
    /// [`SpoolError::DiskFull`], [`SpoolError::TooLarge`], [`SpoolError::Io`].
    pub fn write(&mut self, mut bytes: &[u8]) -> Result<(), SpoolError> {
        if self.size_bytes + bytes.len() as u64 > self.limit_bytes {
            return Err(SpoolError::TooLarge { limit_bytes: self.limit_bytes });
        }
        self.size_bytes += bytes.len() as u64;
        if !self.begun.is_empty() {
            let room = BLOCK_BYTES - self.begun.len();
            let (now, later) = bytes.split_at(room.min(bytes.len()));
            self.begun.extend_from_slice(now);
            bytes = later;
            if self.begun.len() == BLOCK_BYTES {
                self.seal_begun()?;
            }
        }
        // Whole blocks are encrypted without a copy.
        let (whole, rest) = bytes.as_chunks::<BLOCK_BYTES>();
        for block in whole {
            self.seal(block)?;
        }
        self.begun.extend_from_slice(rest);
        Ok(())
    }

    /// Plain bytes so far.
    pub fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    /// Ends writing, so that the spool can be read. The file is not synced, because it is useless
    /// after the process has ended.
    ///
    /// # Errors
    /// As [`SpoolWriter::write`].
    pub fn finish(mut self) -> Result<Spool, SpoolError> {
        if !self.begun.is_empty() {
            self.seal_begun()?;
        }
        self.flush()?;
        assert_eq!(self.blocks, self.size_bytes.div_ceil(BLOCK_BYTES as u64), "every block sealed");
        let opened = Mutex::new(Opened::default());
        Ok(Spool { file: self.file, key: self.key, size_bytes: self.size_bytes, opened })
    }

    fn seal_begun(&mut self) -> Result<(), SpoolError> {
        let mut begun = std::mem::take(&mut self.begun);
        let sealed = self.seal(&begun);
        begun.clear();
        self.begun = begun;
        sealed
    }

    /// Encrypts a block and adds it to the run; writes the run when it is full.
    fn seal(&mut self, plain: &[u8]) -> Result<(), SpoolError> {
        let room = &mut self.run[self.filled..self.filled + plain.len() + TAG_BYTES];
        let (text, tag) = room.split_at_mut(plain.len());
        self.key
            .seal_out_of_place_scatter(nonce(self.blocks), Aad::empty(), plain, text, b"", tag)
            .expect("a block is far below the cipher's limit");
        self.filled += plain.len() + TAG_BYTES;
        self.blocks += 1;
        if self.filled == self.run.len() { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<(), SpoolError> {
        let waiting = self.filled.div_ceil(SEALED_BYTES) as u64;
        let place = (self.blocks - waiting) * SEALED_BYTES as u64;
        self.file.write_all_at(&self.run[..self.filled], place).map_err(|source| {
            let directory = self.directory.clone();
            match source.kind() {
                io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                    SpoolError::DiskFull { directory, written_bytes: place }
                }
                _ => SpoolError::Io { directory, source },
            }
        })?;
        self.filled = 0;
        Ok(())
    }
}

impl Spool {
    /// The number of plain bytes.
    pub fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    /// Fills `out` with the bytes at `offset`. The range must lie within the spool.
    fn read_into(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let mut opened = self.opened.lock().unwrap_or_else(PoisonError::into_inner);
        let mut done = 0;
        while done < out.len() {
            let at = offset + done as u64;
            let block = at / BLOCK_BYTES as u64;
            let skip = place_in_block(at);
            let left = &mut out[done..];
            let whole = left.len() / BLOCK_BYTES;
            if skip == 0 && whole > 0 && opened.block != Some(block) {
                let blocks = whole.min(RUN_BLOCKS);
                self.open_run(block, &mut left[..blocks * BLOCK_BYTES], &mut opened.sealed)?;
                done += blocks * BLOCK_BYTES;
                if blocks == 1 {
                    opened.keep(block, &out[done - BLOCK_BYTES..done]);
                }
                continue;
            }
            self.open_one(block, &mut opened)?;
            let count = left.len().min(opened.plain.len() - skip);
            left[..count].copy_from_slice(&opened.plain[skip..skip + count]);
            done += count;
        }
        Ok(())
    }

    /// Decrypts a block into `opened`, unless it is there already.
    fn open_one(&self, block: u64, opened: &mut Opened) -> io::Result<()> {
        if opened.block == Some(block) {
            return Ok(());
        }
        let plain = (self.size_bytes - block * BLOCK_BYTES as u64).min(BLOCK_BYTES as u64);
        let plain = usize::try_from(plain).map_err(io::Error::other)?;
        // Cleared first, so that a failure leaves no wrong block behind.
        opened.block = None;
        opened.plain.resize(plain, 0);
        self.open_run(block, &mut opened.plain, &mut opened.sealed)?;
        opened.block = Some(block);
        Ok(())
    }

    /// Reads blocks from `first` on with one call and decrypts them into `out`: whole blocks, or
    /// the last one of the spool.
    fn open_run(&self, first: u64, out: &mut [u8], sealed: &mut Vec<u8>) -> io::Result<()> {
        let blocks = out.len().div_ceil(BLOCK_BYTES);
        let length = out.len() + blocks * TAG_BYTES;
        // The buffer never shrinks, or it would be filled with zeros again for each longer run.
        sealed.resize(sealed.len().max(length), 0);
        let sealed = &mut sealed[..length];
        self.file.read_exact_at(sealed, first * SEALED_BYTES as u64)?;
        let numbered = (first..).zip(sealed.chunks(SEALED_BYTES));
        for ((number, sealed), plain) in numbered.zip(out.chunks_mut(BLOCK_BYTES)) {
            let (text, tag) = sealed.split_at(plain.len());
            let opened =
                self.key.open_separate_gather(nonce(number), Aad::empty(), text, tag, plain);
            opened.map_err(|_| {
                let text =
                    format!("block {number} of the spool was changed on the disk; check the disk");
                io::Error::new(io::ErrorKind::InvalidData, text)
            })?;
        }
        Ok(())
    }
}

impl Opened {
    fn keep(&mut self, block: u64, plain: &[u8]) {
        self.plain.clear();
        self.plain.extend_from_slice(plain);
        self.block = Some(block);
    }
}

impl holdfast_bolt::PageSource for Spool {
    fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    fn read_at(&self, offset: u64, len: usize) -> io::Result<Cow<'_, [u8]>> {
        let end = offset.checked_add(len as u64).filter(|end| *end <= self.size_bytes);
        end.ok_or(io::ErrorKind::UnexpectedEof)?;
        let mut out = vec![0; len];
        self.read_into(offset, &mut out)?;
        Ok(Cow::Owned(out))
    }

    fn node_limit_bytes(&self) -> u64 {
        NODE_LIMIT_BYTES
    }
}

impl std::fmt::Debug for Spool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Spool").field("size_bytes", &self.size_bytes).finish_non_exhaustive()
    }
}

impl std::fmt::Debug for SpoolWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SpoolWriter").field("size_bytes", &self.size_bytes).finish_non_exhaustive()
    }
}

fn place_in_block(at: u64) -> usize {
    usize::try_from(at % BLOCK_BYTES as u64).expect("below a block's length")
}

fn nonce(block: u64) -> Nonce {
    let mut bytes = [0; NONCE_LEN];
    bytes[4..].copy_from_slice(&block.to_be_bytes());
    Nonce::assume_unique_for_key(bytes)
}

fn fresh_key() -> Result<LessSafeKey, SpoolError> {
    let mut key = Zeroizing::new([0u8; 32]);
    getrandom::fill(key.as_mut_slice()).map_err(SpoolError::Random)?;
    let key = UnboundKey::new(&AES_256_GCM, key.as_slice()).expect("32 bytes are its key");
    Ok(LessSafeKey::new(key))
}

#[cfg(test)]
mod tests;
