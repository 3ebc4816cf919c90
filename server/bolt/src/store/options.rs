//! How a store is opened, and its sizes.

use crate::builder::Freelist;

/// How a store is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoreOptions {
    /// Page size of a new file in bytes; an existing one has its own.
    pub page_size: u32,
    /// Whether commits store the freelist. etcd does not. Files with and without one can be opened.
    pub freelist: Freelist,
    /// Address space reserved for the first map, in bytes; etcd uses 10 GiB. As in bbolt, it also
    /// affects by how much small files grow.
    pub initial_map_bytes: u64,
    /// Files larger than this grow by this many bytes. Smaller ones double.
    pub growth_step_bytes: u64,
    /// Skips all syncs. A crash of the machine may then destroy the file.
    pub no_sync: bool,
}

impl StoreOptions {
    /// Whether commits store the freelist.
    pub(super) fn stores_freelist(&self) -> bool {
        self.freelist == Freelist::Stored
    }
}

impl Default for StoreOptions {
    /// bbolt's values, except that the freelist is not stored.
    fn default() -> StoreOptions {
        StoreOptions {
            page_size: 4096,
            freelist: Freelist::NotStored,
            initial_map_bytes: 0,
            growth_step_bytes: 16 << 20,
            no_sync: false,
        }
    }
}

/// Sizes of a store after its last commit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StoreStats {
    /// Bytes of all pages that were ever used; etcd calls this the size of the database.
    pub size_bytes: u64,
    /// Bytes of the file.
    pub file_bytes: u64,
    /// Pages that a transaction can write to.
    pub free_pages: u64,
    /// Pages that become free when the readers that can still see them have ended.
    pub pending_pages: u64,
    /// Page size in bytes.
    pub page_size: u32,
}

impl StoreStats {
    /// Bytes of the pages that the last commit refers to; etcd calls this the size in use. Pages
    /// that only readers of older states can see are not counted.
    pub fn in_use_bytes(&self) -> u64 {
        let unused = self.free_pages + self.pending_pages;
        self.size_bytes - unused * u64::from(self.page_size)
    }
}

/// How long the parts of a commit took.
#[derive(Debug, Clone, Copy, Default)]
pub struct CommitTimes {
    /// Merging, splitting and encoding the nodes.
    pub spill: std::time::Duration,
    /// Writing and syncing the pages.
    pub write: std::time::Duration,
}
