//! Turns a stream of records into a database: a member's ([`rebuild`]) or a plain snapshot file
//! ([`export`]). [`inspect`] checks such a file.

pub(crate) mod bump;
pub(crate) mod compaction;
pub mod export;
pub(crate) mod inspect;
pub(crate) mod leases;
pub mod rebuild;
pub(crate) mod sample;
pub(crate) mod writeback;
