//! Keeps the replicas and the node's files up to date, and watches what each store can restore.

pub(crate) mod files;
pub(crate) mod findings;
pub(crate) mod locks;
pub(crate) mod monitor;
pub(crate) mod replica;
