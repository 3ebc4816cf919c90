//! Creates deleted objects again through an API server.
//!
//! ```text
//! scope     what went with the named objects
//!  └ live      reads what the plan asks about: each object is found, absent or unreadable
//!    └ planner    decides, without I/O: context, rules, exclusions; storage, needs, nodes, helm;
//!      │          versions, webhooks, operators
//!      └ execute    retains the disks, creates in stages or overwrites; then owners
//!        └ verify     reads everything again, then gives back the field managers
//! ```
//!
//! Objects get new UIDs, and the garbage collector deletes whatever names an old one. So owners are
//! set last. Until an object is complete, [`MANAGER`] is among its field managers. That is all the
//! state there is: a retry and a second run both look at the cluster and go on from what they find.

pub(crate) mod cluster;
mod context;
mod exclusions;
mod execute;
mod fields;
mod helm;
mod live;
mod needs;
mod nodes;
mod operators;
pub(crate) mod overwrite;
mod owners;
mod plan;
mod planner;
pub(crate) mod present;
mod report;
mod rules;
mod scope;
mod stateful;
mod storage;
#[cfg(test)]
mod tests;
pub(crate) mod verify;
mod versions;
mod webhooks;
mod workloads;

use std::time::Duration;

pub use cluster::{Identity, Loss, first_loss, identity};
pub use exclusions::{Exclusion, ExclusionError};
pub use plan::{Action, Plan, Step};
pub use report::{Report, Verdict};
pub use rules::portable;
pub(crate) use stateful::is_claim_of;
pub(crate) use storage::volume_of;
pub use {context::Request, present::is_current};

use crate::Object;

/// The field manager of the objects that are not complete.
pub const MANAGER: &str = "holdfast-undelete";
/// The same for objects that existed and were overwritten, which keep their status.
const OVERWRITER: &str = "holdfast-overwrite";
/// The number of requests at a time.
const AT_ONCE: usize = 8;

/// What becomes of a claim whose PersistentVolume is gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LostVolumes {
    /// The volume's object is created again, for a disk that still exists.
    Recreate,
    /// The claim asks for a new volume.
    Empty,
}

/// What the operator has allowed.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// The roots were named one by one, so none of them may be skipped.
    pub has_names: bool,
    /// The named objects get their old content if they exist.
    pub overwrite: bool,
    /// How to change the command so that it means the same after another deletion of its objects.
    /// `None`: it does already.
    pub repeat_advice: Option<String>,
    /// `None`: such a claim is not created.
    pub lost_volumes: Option<LostVolumes>,
    /// Objects are created even if fields are lost.
    pub drop_unknown_fields: bool,
    /// Workloads are created even if other objects of their namespace are missing.
    pub keep_going: bool,
    /// What is left out.
    pub exclude: Vec<Exclusion>,
    /// The plan and the report list every object.
    pub is_verbose: bool,
    /// How long to keep trying, and then how long to wait until objects are ready.
    pub wait: Duration,
    /// The time in milliseconds since 1970.
    pub now_ms: i64,
}

/// The objects that the pods of a workload use.
pub fn used_by(workload: &Object) -> Vec<crate::layout::Place> {
    workloads::references(workload).collect()
}

/// Whether an undelete has begun with this object and not finished.
pub fn is_unfinished(object: &Object) -> bool {
    has_manager(object, MANAGER) || has_manager(object, OVERWRITER)
}

fn has_manager(object: &Object, name: &str) -> bool {
    object.list("/metadata/managedFields").iter().any(|it| it["manager"] == name)
}
