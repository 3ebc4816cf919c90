//! For the tests of all crates: upstream's programs and ours, ways to run them, and free ports.
//!
//! This crate uses only the standard library, so that the tests of every crate can depend on it. A
//! test that runs and misses a program fails.

mod ports;
mod process;
mod programs;
mod upstream;

pub use ports::free_ports;
pub use process::{is_child, passed_in_child, run, signal, this_test};
pub use programs::{BUNDLED, VERSIONS, holdfast, peer, program, storage_version};
pub use upstream::{any_etcd, each_etcd, with_upstream};
