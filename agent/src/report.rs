//! What the agent knows about itself, and how operators learn it.

pub mod alarm;
pub(crate) mod care;
pub mod health;
pub mod hooks;
pub mod http;
pub mod metrics;
pub mod notes;
pub(crate) mod outage;
pub mod shared;
pub mod state;
pub mod status;
