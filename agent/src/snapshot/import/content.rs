//! Bytes that can be read in any order: a file in its place, or what was unpacked from one.

use holdfast_bolt::PageSource;
use holdfast_restore::spool::Spool;
use std::borrow::Cow;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;

/// The largest bolt node that is read at once, as in a spool.
const NODE_LIMIT_BYTES: u64 = 256 << 20;

/// A database or a zip archive. A file is not mapped, since its owner may shorten it meanwhile.
#[derive(Debug)]
pub(super) enum Content {
    InPlace { file: File, size_bytes: u64 },
    Unpacked(Box<Spool>),
}

impl PageSource for Content {
    fn size_bytes(&self) -> u64 {
        match self {
            Content::InPlace { size_bytes, .. } => *size_bytes,
            Content::Unpacked(spool) => spool.size_bytes(),
        }
    }

    fn read_at(&self, offset: u64, len: usize) -> io::Result<Cow<'_, [u8]>> {
        match self {
            Content::InPlace { file, .. } => {
                let mut bytes = vec![0; len];
                file.read_exact_at(&mut bytes, offset).map(|()| bytes.into())
            }
            Content::Unpacked(spool) => spool.read_at(offset, len),
        }
    }

    fn node_limit_bytes(&self) -> u64 {
        NODE_LIMIT_BYTES
    }
}

/// Reads a content like a file.
pub(super) struct Reader<'a> {
    content: &'a Content,
    position: u64,
}

impl Content {
    pub(super) fn reader(&self) -> Reader<'_> {
        Reader { content: self, position: 0 }
    }
}

impl Read for Reader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let left = self.content.size_bytes().saturating_sub(self.position);
        let length = buffer.len().min(left.try_into().unwrap_or(usize::MAX));
        if length > 0 {
            buffer[..length].copy_from_slice(&self.content.read_at(self.position, length)?);
            self.position += length as u64;
        }
        Ok(length)
    }
}

impl Seek for Reader<'_> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let position = match to {
            SeekFrom::Start(position) => Some(position),
            SeekFrom::End(by) => self.content.size_bytes().checked_add_signed(by),
            SeekFrom::Current(by) => self.position.checked_add_signed(by),
        };
        self.position = position.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.position)
    }
}
