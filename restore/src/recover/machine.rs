//! This machine's addresses, programs and processes, and calls to members.

pub(super) mod addresses;
pub mod leader;
mod others;
pub(super) mod probe;
pub mod services;
pub(super) mod settings;
pub(super) mod stage;
