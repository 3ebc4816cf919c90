//! Gives the Kubernetes objects in a vault to `holdfast_kube`, which knows no vault.
//!
//! [`keys`] finds what opens them, [`state`] reads those of one moment, [`deletions`] finds those
//! that were deleted, and [`moment`] chooses the state from which they come back.

pub mod deletions;
pub mod keys;
pub mod moment;
pub mod state;

use holdfast_kube::deletions::Mark;
use holdfast_kube::state::Reader;
use holdfast_kube::{Object, ReadError};

use crate::browse::{KeyChange, KeyEntry};

/// The object in a key.
///
/// # Errors
/// See [`ReadError`].
pub fn object(reader: &Reader, entry: &KeyEntry) -> Result<Object, ReadError> {
    Object::read(&entry.key, &entry.value, entry.mod_revision, &reader.keyring)
}

fn mark(change: &KeyChange) -> Mark {
    Mark { revision: change.entry.mod_revision, time_ms: change.time_ms }
}
