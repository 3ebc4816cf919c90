//! Restores a cluster from a vault, adds members to it, reads snapshots, and tests them.
//!
//! In the order of a restore: [`select`] chooses a snapshot, [`point`] adds the revision log,
//! [`plan`] decides what to do and prints
//! it, [`state`] reads the records from the vault, [`rebuild`] writes them into a member's
//! database, [`restore`] carries out the plan, [`swap`] puts the data directory in place and can
//! undo that, [`server`] starts etcd on it, [`grow`] adds the other members. [`drill`] does all of
//! this in a sandbox and reports the result. [`export`] writes a plain snapshot file, [`check`]
//! verifies a database file, [`browse`] reads keys without a restore, and [`readiness`] tells
//! whether a recovery would work now. [`control_plane`] knows the files that a node needs beside
//! etcd's data, and [`recover`] brings a whole node back with all of the above.

pub mod browse;
pub mod check;
mod compaction;
pub mod control_plane;
pub mod drill;
pub mod export;
pub mod fetch;
pub mod grow;
mod leases;
pub mod node;
pub mod objects;
pub mod plan;
pub mod point;
pub mod readiness;
pub mod rebuild;
pub mod recover;
pub mod restore;
mod sample;
pub mod select;
pub mod server;
pub mod spool;
pub mod start;
pub mod state;
pub mod swap;
pub mod text;

pub use sample::Sampled;
