//! An empty program that `make one` builds beside a crate's tests, for its dependencies' sake.
//!
//! Both build scripts and the product use some crates, such as anyhow. Cargo compiles such a crate
//! with other options when only build scripts need it, and then everything that depends on it
//! again. This program needs those crates as the product does.

fn main() {}
