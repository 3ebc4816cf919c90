//! Gives the Kubernetes objects in a vault to `holdfast_kube`, which knows no vault.
//!
//! [`keys`] finds what opens them, and [`state`] reads those of one moment. [`search`] finds the
//! deletions that an undelete means, and [`choice`] reads the objects as they were before.
//! `checks` looks for what a plan leaves missing. [`edits`] finds the last change of an object.
//! [`deleted`] lists deletions, and [`history`] describes the changes of one object.

mod checks;
pub mod choice;
pub mod deleted;
pub mod edits;
pub mod history;
pub mod keys;
mod revisions;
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
