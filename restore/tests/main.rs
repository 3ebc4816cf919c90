//! Tests restores, growth and drills with real servers, and reading a vault without a restore.

#![allow(missing_docs, clippy::unwrap_used, clippy::too_many_lines)]

mod audits;
mod browse;
mod drills;
mod forgery;
mod grows;
mod peers;
mod restores;
mod sockets;
mod sources;
mod watchdog;
