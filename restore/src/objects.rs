//! Gives the Kubernetes objects in a vault to `holdfast_kube`, which knows no vault.
//!
//! [`keys`] finds what opens them, [`state`] reads those of one moment, [`deletions`] finds those
//! that were deleted, with `breaks` where there is no log, and [`moment`] chooses the state from
//! which they come back. [`emptied`] adds to it what went just before, and [`later`] what was
//! written just after. [`losses`] tells what an object that exists has lost. [`search`] uses all of
//! these to find what an undelete means.

mod breaks;
pub mod deletions;
pub mod edits;
pub mod emptied;
pub mod keys;
pub mod later;
pub mod losses;
pub mod moment;
pub mod search;
pub mod state;

use holdfast_kube::state::Reader;
use holdfast_kube::{Object, ReadError};

use crate::read::browse::KeyEntry;

/// The object in a key.
///
/// # Errors
/// See [`ReadError`].
pub fn object(reader: &Reader, entry: &KeyEntry) -> Result<Object, ReadError> {
    Object::read(&entry.key, &entry.value, entry.mod_revision, &reader.keyring)
}
