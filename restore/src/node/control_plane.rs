//! What a control-plane node needs beside etcd's data: certificate authorities, manifests, keys.
//!
//! [`layout`] reads from [`files`] how a node runs etcd and Kubernetes. That works alike on a
//! machine and on what the vault has of it. [`collect`] chooses what the agent stores, and
//! [`coverage`] says whether that is enough for a recovery.

pub mod certificate;
pub mod collect;
pub mod coverage;
pub mod encrypted;
pub mod files;
pub mod identity;
pub mod layout;
pub mod unit;

/// The released name of [`identity`].
pub use identity as succession;

#[cfg(test)]
pub(crate) mod tests;
