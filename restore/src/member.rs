//! Restores one member.
//!
//! [`plan`] decides what to do, [`restore`] does it, [`check`] verifies the database, and [`swap`]
//! puts the data directory in place and can undo that.

pub mod check;
pub mod plan;
pub mod restore;
pub mod swap;
