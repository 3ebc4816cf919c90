//! Buckets: named trees in a leaf of the tree above, or inline in that leaf.

use std::borrow::Cow;
use std::fmt;
use std::ops::{Bound, RangeBounds};

use crate::bucket_root::BucketRoot;
use crate::cursor::{Cursor, Range};
use crate::db::Db;
use crate::error::ReadError;
use crate::node::Node;
use crate::source::PageSource;

/// A bucket of an open database.
pub struct Bucket<'d, S: PageSource> {
    db: &'d Db<S>,
    place: BucketRoot<'d>,
    sequence: u64,
}

impl<S: PageSource> Db<S> {
    /// The root bucket: its keys are the names of the top-level buckets.
    pub fn root(&self) -> Bucket<'_, S> {
        Bucket::root(self)
    }

    /// The top-level bucket of that name.
    ///
    /// # Errors
    /// I/O, or damage on the way to it.
    pub fn bucket(&self, name: &[u8]) -> Result<Option<Bucket<'_, S>>, ReadError> {
        self.root().bucket(name)
    }

    /// All top-level buckets by name, in order.
    pub fn buckets(&self) -> Buckets<'_, S> {
        self.root().buckets()
    }
}

impl<'d, S: PageSource> Cursor<'d, S> {
    /// The bucket at the cursor's entry. Call it only if the entry is a bucket.
    ///
    /// # Errors
    /// Damage of the bucket's header.
    ///
    /// # Panics
    /// If the cursor's entry is no bucket.
    pub fn bucket_here(&self) -> Result<Bucket<'d, S>, ReadError> {
        let (leaf, index) = self.leaf_here();
        Bucket::in_leaf(self.db(), leaf, index)
    }
}

impl<'d, S: PageSource> Bucket<'d, S> {
    pub(crate) fn root(db: &'d Db<S>) -> Bucket<'d, S> {
        let root = db.meta().root;
        Bucket { db, place: BucketRoot::Page(root.root), sequence: root.sequence }
    }

    /// The bucket in the leaf element `index` of a node.
    pub(crate) fn in_leaf(
        db: &'d Db<S>,
        node: &Node<'d>,
        index: usize,
    ) -> Result<Bucket<'d, S>, ReadError> {
        let (place, sequence) = BucketRoot::of(node, index)?;
        Ok(Bucket { db, place, sequence })
    }

    /// The bucket's sequence number.
    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// The page at which its tree begins, or the leaf in which it lies inline.
    pub fn page(&self) -> u64 {
        match self.place {
            BucketRoot::Page(page) | BucketRoot::Inline { holder: page, .. } => page,
        }
    }

    /// Whether its only page lies inside the leaf of the bucket above.
    pub fn is_inline(&self) -> bool {
        matches!(self.place, BucketRoot::Inline { .. })
    }

    /// The value of a key; `None` if there is none, or if it is a bucket. Borrowed if the source
    /// returns borrowed bytes.
    ///
    /// # Errors
    /// I/O, or damage on the way to it.
    pub fn get(&self, key: &[u8]) -> Result<Option<Cow<'d, [u8]>>, ReadError> {
        let mut cursor = self.cursor();
        let Some((node, index)) = cursor.find(key)? else { return Ok(None) };
        if node.leaf(index).is_bucket {
            return Ok(None);
        }
        Ok(Some(node.leaf_value(index)))
    }

    /// The bucket of that name inside this one; `None` if there is none, or if it is a plain key.
    ///
    /// # Errors
    /// I/O, or damage on the way to it.
    pub fn bucket(&self, name: &[u8]) -> Result<Option<Bucket<'d, S>>, ReadError> {
        let mut cursor = self.cursor();
        let Some((node, index)) = cursor.find(name)? else { return Ok(None) };
        if !node.leaf(index).is_bucket {
            return Ok(None);
        }
        Bucket::in_leaf(self.db, node, index).map(Some)
    }

    /// A cursor before the first entry.
    pub fn cursor(&self) -> Cursor<'d, S> {
        Cursor::new(self.db, self.place.clone())
    }

    /// The entries with keys in a range, in order.
    pub fn range<'k>(&self, keys: impl RangeBounds<&'k [u8]>) -> Range<'d, S> {
        let owned = |bound: Bound<&&[u8]>| bound.map(|key| key.to_vec());
        Range::new(self.cursor(), owned(keys.start_bound()), owned(keys.end_bound()))
    }

    /// The buckets directly inside this one, with their names, in order. Plain keys are skipped.
    pub fn buckets(&self) -> Buckets<'d, S> {
        Buckets { cursor: self.cursor(), done: false }
    }
}

impl<S: PageSource> Clone for Bucket<'_, S> {
    fn clone(&self) -> Self {
        Bucket { db: self.db, place: self.place.clone(), sequence: self.sequence }
    }
}

impl<S: PageSource> fmt::Debug for Bucket<'_, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut out = f.debug_struct("Bucket");
        match &self.place {
            BucketRoot::Page(page) => out.field("root", page),
            BucketRoot::Inline { holder, .. } => out.field("inline_in", holder),
        };
        out.field("sequence", &self.sequence).finish()
    }
}

/// A bucket with its name.
type Named<'d, S> = (Vec<u8>, Bucket<'d, S>);

/// The buckets directly inside a bucket, by name. Ends after the first error.
#[derive(Debug)]
pub struct Buckets<'d, S: PageSource> {
    cursor: Cursor<'d, S>,
    done: bool,
}

impl<'d, S: PageSource> Buckets<'d, S> {
    fn advance(&mut self) -> Result<Option<Named<'d, S>>, ReadError> {
        while let Some(entry) = self.cursor.next()? {
            if entry.is_bucket {
                let name = entry.key.to_vec();
                return Ok(Some((name, self.cursor.bucket_here()?)));
            }
        }
        Ok(None)
    }
}

impl<'d, S: PageSource> Iterator for Buckets<'d, S> {
    type Item = Result<Named<'d, S>, ReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.done {
            return None;
        }
        let item = self.advance().transpose();
        self.done = !matches!(item, Some(Ok(_)));
        item
    }
}
