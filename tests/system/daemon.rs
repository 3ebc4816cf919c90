//! The agent as a daemon: signals, systemd, its HTTP pages, an unreachable store or key service,
//! renewed certificates, protected memory, the revision log and replicas.
//!
//! Every wait is for a condition, with a deadline. Dropping an agent kills it by its process id.

mod clouds;
mod faults;
mod handover;
mod keyless;
pub(crate) mod logged;
mod monitor;
mod points;
mod process;
mod replicas;
pub(crate) mod running;
mod secured;
mod store;
mod succession;
mod watch_bugs;
