//! The agent: scheduled snapshots, the revision log, replicas, prunes and drills, and their
//! reports.
//!
//! Each part uses only those above it, which `tests/tidy` checks:
//!
//! | part | what it does |
//! |---|---|
//! | [`stop`] | ends work on other threads |
//! | [`env`] | the clock, randomness, stores, the KMS and threads, as arguments |
//! | [`config`] | reads agent.yaml |
//! | [`etcd`] | asks the members: status, streams, hashes, leases |
//! | [`vaults`] | opens the vault, reads back what was stored, finds damage |
//! | [`report`] | problems, the state file, health, metrics, hooks, the status in the vault |
//! | `admission` | decides whether a cluster may write to the vault |
//! | [`context`] | hands all of the above to the rest, and owns the open vault |
//! | [`log`] | follows every revision |
//! | `stores` | keeps the replicas and the node's files, and watches what each store can restore |
//! | [`snapshot`] | one backup, from its plan to a verified snapshot |
//! | [`failure`] | gives each of the errors above its kind |
//! | `care` | examines the running etcd, and reclaims its space |
//! | [`daemon`] | decides what runs when, and runs it |
//!
//! The agent never harms etcd: it changes no key, takes one stream at a time, drains it fast, and
//! takes none while the store cannot be reached. It compacts and defragments only if `care:` says
//! so.

mod admission;
pub mod care;
pub mod config;
pub mod context;
pub mod daemon;
pub mod env;
pub mod etcd;
pub mod failure;
pub mod log;
pub mod report;
pub mod snapshot;
pub mod stop;
mod stores;
pub mod vaults;

pub use config::{Config, ConfigError};
pub use daemon::run::{AgentError, Mode, Parts, RunEnd, run};
pub use env::Env;
