//! Keeps a vault sound: prunes, copies, checks, new wraps and object locks.

mod bridge;
pub mod check;
pub mod copy;
pub mod hidden;
pub mod locks;
mod needs;
pub mod prune;
pub mod rewrap;
pub mod stats;
