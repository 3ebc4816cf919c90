//! What the agent knows about itself, and how operators learn it.

pub(crate) mod attempts;
pub(crate) mod care;
pub mod health;
pub mod hooks;
pub mod http;
pub mod metrics;
pub mod notes;
pub mod problems;
pub mod shared;
pub mod state;
mod state_file;
pub mod status;
