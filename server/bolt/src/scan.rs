//! Finds the nodes of a damaged file without following a pointer: every branch and leaf begins with
//! its own page number. Freed nodes are found too, until their pages are used again.
//!
//! What must hold: one node and one megabyte are in memory, and no file is read more than
//! [`MAX_PASSES`] times over.

use std::borrow::Cow;
use std::ops::Range;

use crate::db::{Db, meta_at, newest_meta, read};
use crate::error::{Damage, ReadError};
use crate::layout::{
    BUCKET_HEADER_BYTES, BucketHeader, ELEMENT_BYTES, FLAG_BRANCH, FLAG_FREELIST, FLAG_LEAF,
    FREELIST_NOT_STORED, Meta, MetaDamage, PAGE_HEADER_BYTES, PageHeader,
};
use crate::node::Node;
use crate::source::PageSource;

/// The page sizes of the machines that run etcd, the most common last.
const PAGE_SIZES: [u32; 4] = [65_536, 16_384, 8192, 4096];
/// How many pages of each size are looked at if no meta gives the size.
const SAMPLED_PAGES: u64 = 4096;
const WINDOW_BYTES: u64 = 1 << 20;
/// A leaf has up to four large values, and etcd warns of requests above 10 MiB.
const MAX_NODE_BYTES: u64 = 256 << 20;
/// Freed nodes overlap, but only in a forged file do they cover it this often.
const MAX_PASSES: u64 = 32;

/// A file whose metas and pointers may be wrong.
#[derive(Debug)]
pub struct RawFile<S> {
    source: S,
    page_size: u32,
}

/// A branch or leaf, whether or not a tree refers to it.
#[derive(Debug)]
pub struct RawNode<'a> {
    node: Node<'a>,
    bytes: &'a [u8],
    offset: u64,
}

impl<S: PageSource> RawFile<S> {
    /// Finds the page size: that of a meta, or else the one with which most pages name themselves.
    ///
    /// # Errors
    /// The source cannot be read.
    pub fn open(source: S) -> Result<RawFile<S>, ReadError> {
        match newest_meta(&source) {
            Ok(meta) => return Ok(RawFile { source, page_size: meta.page_size }),
            Err(ReadError::NoMeta { .. }) => {}
            Err(error) => return Err(error),
        }
        let (mut page_size, mut most) = (0, 0);
        for size in PAGE_SIZES {
            let (pages, mut found) = (source.size_bytes() / u64::from(size), 0);
            for page in (2..pages).step_by(length(pages / SAMPLED_PAGES) | 1) {
                let bytes = read(&source, page * u64::from(size), PAGE_HEADER_BYTES)?;
                found += u64::from(names_itself(&bytes, page));
            }
            if found >= most {
                (page_size, most) = (size, found);
            }
        }
        Ok(RawFile { source, page_size })
    }

    /// Page size in bytes.
    pub fn page_size(&self) -> usize {
        self.page_size as usize
    }

    /// The number of whole pages.
    pub fn pages(&self) -> u64 {
        self.source.size_bytes() / u64::from(self.page_size)
    }

    /// The metas in pages 0 and 1.
    ///
    /// # Errors
    /// The source cannot be read.
    pub fn metas(&self) -> Result<[Result<Meta, MetaDamage>; 2], ReadError> {
        Ok([meta_at(&self.source, 0)?, meta_at(&self.source, self.page_size.into())?])
    }

    /// The database whose root bucket begins at this page.
    pub fn with_root(&self, root: u64) -> Db<&S> {
        let meta = Meta {
            page_size: self.page_size,
            root: BucketHeader { root, sequence: 0 },
            freelist: FREELIST_NOT_STORED,
            high_water: self.pages(),
            txid: 0,
        };
        Db::at(&self.source, meta)
    }

    /// Visits all well-formed nodes in the order of their pages. Overflow pages beyond the end of
    /// the file read as zeros.
    ///
    /// # Errors
    /// The source cannot be read, the nodes overlap beyond the limit, or `visit` fails.
    pub fn scan<E: From<ReadError>>(
        &self,
        mut visit: impl FnMut(&RawNode<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let (size, page_size) = (self.source.size_bytes(), u64::from(self.page_size));
        let mut budget = size.saturating_mul(MAX_PASSES);
        let mut window = Window::default();
        for page in 2..self.pages() {
            let offset = page * page_size;
            let first = window.read(&self.source, offset, page_size)?;
            let bytes = (u64::from(PageHeader::parse(first).overflow) + 1) * page_size;
            if !names_itself(first, page) || bytes > MAX_NODE_BYTES.min(size) {
                continue;
            }
            budget = budget.checked_sub(bytes).ok_or(ReadError::damaged(page, Damage::Shared))?;
            let bytes = window.read(&self.source, offset, bytes)?;
            if let Ok(node) = Node::parse(page, bytes.into()) {
                visit(&RawNode { node, bytes, offset })?;
            }
        }
        Ok(())
    }
}

impl RawNode<'_> {
    /// Its first page; for an inline bucket, that of the leaf around it.
    pub fn page(&self) -> u64 {
        self.node.page()
    }

    /// Where its bytes begin in the file.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Its bytes, from the header to the end of its last page.
    pub fn bytes(&self) -> &[u8] {
        self.bytes
    }

    /// Whether it is a leaf.
    pub fn is_leaf(&self) -> bool {
        self.node.is_leaf()
    }

    /// Each key, and where in [`RawNode::bytes`] its value is. A branch has empty values.
    pub fn elements(&self) -> impl Iterator<Item = (&[u8], Range<usize>)> {
        let bounds = (0..self.node.count()).map(|index| self.node.bounds(index));
        bounds.map(|[start, middle, end]| (&self.bytes[start..middle], middle..end))
    }

    /// The keys and child pages of a branch.
    pub fn children(&self) -> impl Iterator<Item = (&[u8], u64)> {
        let count = if self.is_leaf() { 0 } else { self.node.count() };
        (0..count).map(|index| self.node.branch(index))
    }

    /// The leaf of the bucket `name`, if that lies inline in this leaf.
    pub fn inline_bucket(&self, name: &[u8]) -> Option<RawNode<'_>> {
        let (index, (_, value)) = self.elements().enumerate().find(|(_, (key, _))| *key == name)?;
        let (header, bytes) = self.bytes[value.clone()].split_at_checked(BUCKET_HEADER_BYTES)?;
        let is_inline = self.node.leaf(index).is_bucket && BucketHeader::parse(header).root == 0;
        if !is_inline || bytes.len() < PAGE_HEADER_BYTES {
            return None;
        }
        let node = Node::parse_inline(self.page(), bytes.into()).ok()?;
        let offset = self.offset + (value.start + BUCKET_HEADER_BYTES) as u64;
        Some(RawNode { node, bytes, offset })
    }

    /// Whether keys and values follow the table and each other without a gap, as bolt writes them.
    pub fn is_packed(&self) -> bool {
        let mut end = PAGE_HEADER_BYTES + self.node.count() * ELEMENT_BYTES;
        self.elements()
            .all(|(key, value)| std::mem::replace(&mut end, value.end) + key.len() == value.start)
    }

    /// Where the first overflow page begins that cannot be this node's: it is the first page of
    /// another node, or has other bytes than zeros after the last value.
    pub fn foreign_from(&self, page_size: usize) -> Option<usize> {
        let used = if self.is_packed() { self.node.used_bytes() } else { self.bytes.len() };
        let mut starts = (0..self.bytes.len()).step_by(page_size).zip(self.page()..).skip(1);
        let found = starts.find(|&(start, page)| {
            let end = self.bytes.len().min(start + page_size);
            names_itself(&self.bytes[start..], page)
                || self.bytes[used.clamp(start, end)..end].iter().fold(0, |all, byte| all | byte)
                    > 0
        });
        found.map(|(start, _)| start)
    }
}

fn names_itself(bytes: &[u8], page: u64) -> bool {
    bytes.get(..PAGE_HEADER_BYTES).map(PageHeader::parse).is_some_and(|header| {
        header.id == page && [FLAG_BRANCH, FLAG_LEAF, FLAG_FREELIST].contains(&header.flags)
    })
}

fn length(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

/// The part of a file that was read last.
#[derive(Default)]
struct Window<'s> {
    offset: u64,
    bytes: Cow<'s, [u8]>,
}

impl<'s> Window<'s> {
    /// `offset` lies in the file, and never decreases.
    fn read<S: PageSource>(
        &mut self,
        source: &'s S,
        offset: u64,
        len: u64,
    ) -> Result<&[u8], ReadError> {
        if offset + len > self.offset + self.bytes.len() as u64 {
            let present = len.max(WINDOW_BYTES).min(source.size_bytes() - offset);
            *self = Window { offset, bytes: read(source, offset, length(present))? };
            if present < len {
                self.bytes.to_mut().resize(length(len), 0);
            }
        }
        Ok(&self.bytes[length(offset - self.offset)..][..length(len)])
    }
}
