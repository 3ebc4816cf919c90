//! Restores a cluster from a vault, adds members to it, reads snapshots, and tests them.
//!
//! Each folder uses only those before it, which `tests/tidy` checks:
//! - `support`: text and private temporary files.
//! - [`node`]: how a machine runs etcd and Kubernetes.
//! - `database`: writes records into a database file.
//! - `read`: chooses a state of the vault and reads it.
//! - `member`: restores one member.
//! - [`grow`]: adds the other members.
//! - [`objects`]: the Kubernetes objects in a vault.
//! - [`revert`]: makes keys in a running etcd what they were.
//! - [`salvage`]: rescues the data of a damaged member.
//! - [`recover`]: brings a whole node back.
//! - `verify`: says whether a restore would work.
//!
//! Other crates name the modules without their folders.

mod database;
pub mod grow;
mod member;
pub mod node;
pub mod objects;
mod read;
pub mod recover;
pub mod revert;
pub mod salvage;
mod support;
mod verify;

pub use database::sample::Sampled;
pub use database::{export, rebuild};
pub use member::{check, plan, restore, swap};
pub use node::{control_plane, server, start};
pub use read::{browse, fetch, past, point, select, state, users};
pub use read::{candidates, usage};
pub use support::origin::Origin;
pub use support::{spool, text};
pub use verify::promise;
pub use verify::{accepted, drill, evidence, readiness};
