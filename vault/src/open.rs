//! Creates a vault, finds a cluster's chain in it, and opens that chain.

pub(crate) mod clusters;
pub mod init;
pub mod relief;
pub(crate) mod root;
