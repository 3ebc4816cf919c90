//! Keys and values with their history. In etcd this is the mvcc store.
//!
//! ```text
//! entry ─► Store (one writer: the apply thread) ─► index, backend's pending layer, events
//! read  ─► Handle::reader (any thread) ─► Reader: a revision, a view, the index behind its lock
//! ```
//!
//! Invariants:
//! - The main revision increases by one with each transaction that changes something, the sub
//!   revision by one with each record in it. The bytes in the bucket `key` are the same as etcd's.
//! - A [`Reader`] shows one consistent state: its revision and its view belong together. Readers
//!   never wait for the writer's disk, and the writer waits for readers at most for one slice of
//!   the index.
//! - A write either succeeds, or fails before it changes anything, or makes the store unusable
//!   ([`MvccError::is_fatal`]). A transaction is never applied partially.
//! - Compaction depends only on the index and the record. So it can stop after any batch and
//!   continue after a restart.

mod auto;
mod check;
mod compact;
mod counts;
mod error;
mod hash;
mod history;
mod index;
mod open;
mod range;
mod reader;
mod store;
mod txn;
mod write;

pub use auto::{AutoCompaction, ByRevision, Periodic};
pub use check::{check_delete_range, check_put, check_range, check_range_stream, check_txn};
pub use compact::{CompactionBatch, CompactionProgress, CompactionScan};
pub use error::{Code, MvccError};
pub use hash::KvHash;
pub use index::KeyRange;
pub use open::{OpenError, Restored};
pub use range::RangeStream;
pub use reader::{HistoryBatch, HistoryLimits, Reader};
pub use store::{Applied, Handle, Store};
pub use txn::{is_read_only, is_serializable};
pub use write::WriteTxn;

#[cfg(test)]
mod tests;
#[cfg(test)]
pub(crate) use tests::{Model, Op, TestStores, op};
