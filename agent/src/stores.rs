//! Keeps the replicas up to date, and watches what each store can restore.

pub(crate) mod locks;
pub(crate) mod monitor;
pub(crate) mod replica;
