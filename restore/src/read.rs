//! Chooses a state of the vault and reads it.
//!
//! [`select`] chooses a snapshot, [`point`] adds the revision log, [`state`] and [`fetch`] read all
//! records, [`browse`] reads single keys, and [`past`] finds deletions.

pub mod browse;
pub mod candidates;
pub mod fetch;
pub mod past;
pub mod point;
pub mod select;
pub mod state;
pub mod usage;
pub mod users;
