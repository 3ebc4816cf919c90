//! What a control-plane node needs beside etcd's data: certificate authorities, manifests, keys.
//!
//! [`layout`] reads from [`files`] how a node runs etcd and Kubernetes. That works alike on a
//! machine and on what the vault has of it. [`needs`] follows its programs to the files that they
//! read. [`collect`] stores those, and [`coverage`] says whether they are enough for a recovery.

pub mod certificate;
pub mod changes;
pub mod collect;
pub mod coverage;
pub mod encrypted;
pub mod exclude;
pub mod files;
pub(crate) mod folders;
pub mod identity;
pub mod layout;
pub(crate) mod needs;
pub mod rancher;
pub(crate) mod redaction;
mod secrets;
pub mod unit;

#[cfg(test)]
pub(crate) mod tests;
