//! Stores etcd revisions as sealed, verifiable objects in object stores, and reads them back.
//!
//! In the order of the data flow:
//! - [`Store::open`] opens a local directory or an S3-compatible bucket; [`store::doctor::examine`]
//!   tests whether a store is fit for a vault.
//! - [`Vault::init`] creates a vault, [`Vault::open`] opens one. Both take [`VaultOptions`] with
//!   the key [`keys::Providers`], the clocks and the source of randomness.
//! - [`Vault::snapshot`] takes a [`snapshot::Source`] (records in order of revision, small buckets,
//!   facts) and returns a [`snapshot::Outcome`]: committed, covered by another writer, late,
//!   diverged, unrelated.
//! - [`Vault::snapshots`] lists the snapshots, [`Vault::reader`] opens one:
//!   [`SnapshotReader::records`] passes the records in order to a synchronous consumer, `finish`
//!   verifies them and returns a [`VerifiedSnapshot`]; [`SnapshotReader::bucket`] reads the small
//!   buckets.
//! - [`Vault::plan_prune`] and [`Vault::prune`], [`Vault::check`], [`Vault::pin`], [`Vault::hold`],
//!   [`Vault::report`], [`Vault::key_uses`], [`Vault::rewrap`].
//! - [`restorable`] says which revisions and times a store can restore.
//! - [`log`] holds the revisions between snapshots; [`Vault::copy_to`] keeps replicas.
//! - [`locks`] extends S3's object locks; [`hidden`] finds what a versioned bucket hides.
//! - [`Vault::write_status`] and [`Vault::read_status`]: the agent's next run and its problems.
//! - [`Vault::witness`] is the part of the head that an agent's state file keeps; an open with
//!   [`VaultOptions::witness`] fails if the chain is behind it.
//!
//! The crate handles revisions and bytes. It contains no bbolt code and no etcd messages.
//!
//! Each folder uses only those before it, which `tests/tidy` checks: `format`, `store`, `chain`,
//! `data`, `open`, `maintain`. Other crates name the modules without their folders.

#[allow(missing_docs, clippy::all, clippy::pedantic, unreachable_pub)]
pub mod proto {
    //! The messages of proto/vault.proto.
    include!(concat!(env!("OUT_DIR"), "/holdfast.vault.v1.rs"));
}

pub mod chain;
mod data;
pub mod format;
mod maintain;
mod open;
pub mod store;

pub use chain::access;
pub use data::care;
pub use data::nodes;
pub use data::readable;
pub use data::{agents, files, log, reports, restorable, snapshot, status, vault};
pub use format::keys;
pub use maintain::{check, copy, hidden, locks, prune, rewrap, stats};
pub use open::{fallback, init};
pub use store::{blocking, clock, ownership};

/// Makes an `async fn` return a boxed future. For large functions with many callers: otherwise the
/// function and all that it awaits are compiled again for each of them, and become part of each
/// caller's future and stack frame.
pub use async_recursion::async_recursion as boxed;
pub use init::{VaultError, VaultOptions};
pub use snapshot::{SnapshotReader, VerifiedSnapshot};
pub use store::{Store, StoreError, StoreOptions};
pub use vault::Vault;
