//! The agent as a daemon: signals, systemd, its HTTP pages, an unreachable store or KMS,
//! renewed certificates, protected memory, the revision log and replicas.
//!
//! Every wait is for a condition, with a deadline. Dropping an agent kills it by its process id.

mod alerts;
mod care;
mod clouds;
mod continuation;
mod delegated_checks;
mod deletions;
mod drills;
mod fallback_histories;
mod faults;
mod handover;
mod health;
mod inherited_policy;
mod key_index;
mod keyless;
mod kms_outage;
mod kubernetes_drills;
mod layouts;
mod locks;
mod log_space;
pub(crate) mod logged;
mod majority;
mod monitor;
pub(crate) mod node_files;
mod one_policy;
mod outcomes;
mod pacing;
pub(crate) mod packs;
mod points;
mod process;
mod promise;
pub(crate) mod quota;
pub(crate) mod recorded;
mod reload;
mod replicas;
mod restorable;
mod resumed_log;
mod rotation;
pub(crate) mod running;
mod secured;
mod shared_status;
mod shortfalls;
mod slow_leases;
mod store;
mod succession;
mod trust;
mod two_agents;
mod unfit_nodes;
mod users;
mod versions;
mod watch_bugs;
