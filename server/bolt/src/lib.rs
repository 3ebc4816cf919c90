//! The bbolt file format, version 2: read, check, bulk build, change.
//!
//! Five entry points. All of them check what they read:
//!
//! - [`Db`] over a [`PageSource`] reads: buckets, cursors, ranges. From a memory map
//!   ([`MappedFile`]) nothing is copied; from a source that returns owned bytes at most one node
//!   per tree level is in memory.
//! - [`check()`] walks everything and reports what Go's `bbolt check` would find, and page counts.
//! - [`RawFile`] finds the nodes of a damaged file without following its pointers.
//! - [`Builder`] writes a new file bottom-up from sorted input over a [`Disk`]; [`compact()`] feeds
//!   it from a database.
//! - [`Store`] changes a file in copy-on-write transactions, beside readers that keep their state.
//!
//! What must hold: no input makes this crate panic, loop without end or allocate without bound.
//! Damage is a [`ReadError::Damaged`] with page number and reason. [`mod@layout`] describes the
//! bytes. This crate holds the product's only `unsafe` blocks (`map.rs`).

mod bucket;
mod bucket_root;
mod builder;
mod check;
mod compact;
mod cursor;
mod db;
mod disk;
mod entry;
mod error;
#[cfg(feature = "faults")]
pub mod fault;
mod file_disk;
mod freelist;
mod key_text;
pub mod layout;
mod lock;
mod map;
mod node;
mod ownership;
mod pageset;
mod reach;
mod scan;
mod source;
mod store;

pub use bucket::{Bucket, Buckets};
pub use builder::{BuildError, BuildOptions, Builder, Freelist, Summary};
pub use check::{Fault, FaultKind, Report, check};
pub use compact::{CompactError, compact};
pub use cursor::{Cursor, Entry, Range};
pub use db::Db;
pub use disk::{Disk, DiskError, DiskOperation, StoreDisk, StorePages};
pub use entry::EntryError;
pub use error::{Damage, ReadError};
pub use file_disk::{FileDisk, sync_directory};
pub use freelist::FreeIds;
pub use layout::Meta;
pub use lock::LockedFile;
pub use map::{FilePages, MapError, MappedFile};
pub use ownership::{copy_ownership, give_to_directory_owner};
pub use scan::{RawFile, RawNode};
pub use source::PageSource;
pub use store::{
    CommitTimes, Item, ReadTx, Store, StoreError, StoreOptions, StoreStats, WriteBucket, WriteTx,
};
