//! Turns a stream of records into a database: a member's ([`rebuild`]) or a plain snapshot file
//! ([`export`]).

pub(crate) mod compaction;
pub mod export;
mod leases;
pub mod rebuild;
pub(crate) mod sample;
