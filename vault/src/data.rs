//! An open [`vault`] and what it holds: snapshots, the revision log, the files of nodes and the
//! agent's status. [`restorable`] says which states they add up to.

pub(crate) mod agent_policy;
pub mod agents;
pub mod care;
pub mod files;
pub mod log;
pub mod nodes;
pub mod readable;
pub mod reports;
pub mod restorable;
pub mod snapshot;
pub mod status;
pub mod vault;
