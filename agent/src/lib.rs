//! The agent: scheduled snapshots, prunes and drills, and their reports.
//!
//! In the order of a round: [`cycle`] decides what to do next, [`survey`] and [`member`] choose the
//! member that gives the snapshot, [`source`] writes its stream into the [`spool`], [`reader`]
//! reads it, [`round`] stores it in the vault and [`verify`] reads it back. Around it: [`config`],
//! [`state`], [`metrics`], [`health`], [`http`], the main loop in [`daemon`], and the reports in
//! [`hooks`], [`socket`] and [`status`].
//!
//! Between rounds [`revision_log`] follows every revision, `audit` proves that log and makes
//! snapshots of it, and `replicas` copies the vault to other stores.
//!
//! The agent never harms etcd: it changes no key, takes one stream at a time, drains it fast, and
//! takes none while the store cannot be reached.

pub mod alarm;
mod audit;
mod background;
pub mod changes;
pub mod config;
pub mod contested;
pub mod credentials;
pub mod cycle;
pub mod daemon;
pub mod damage;
pub mod drill;
pub mod encryption_keys;
pub mod failures;
pub mod hash;
pub mod health;
pub mod hooks;
pub mod http;
pub mod jobs;
pub mod machine;
pub mod member;
pub mod metrics;
pub mod progress;
pub mod reader;
mod replicas;
pub mod reports;
pub mod revision_log;
pub mod round;
pub mod run;
pub mod socket;
pub mod source;
pub mod spool;
pub mod state;
pub mod status;
pub mod stop;
pub mod summary;
pub mod survey;
pub mod vaults;
pub mod verify;

pub use config::{Config, ConfigError};
pub use run::{AgentError, Mode, Outcome, Parts, run};
