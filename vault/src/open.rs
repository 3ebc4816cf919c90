//! Creates a vault, finds a cluster's chain in it, and opens that chain.

pub(crate) mod clusters;
pub mod fallback;
pub mod init;
pub(crate) mod root;
