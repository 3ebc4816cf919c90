//! All decisions about claims, volumes and volume snapshots.
//!
//! What must hold: no plan has a disk or a snapshot destroyed, or gives one up because it could not
//! be read. The operator is advised to delete something only if the old object can then return.

mod retention;
pub(super) mod snapshots;
pub(super) mod volumes;

use std::collections::BTreeSet;

pub(super) use retention::Risk;
pub(super) use volumes::Binding;
pub(crate) use volumes::volume_of;

use super::live::Live;
use super::planner::Planner;
use crate::layout::Place;

impl Planner<'_> {
    /// `doomed` are the objects that exist, but are about to go.
    pub(super) fn decide_storage(&mut self, live: &Live, doomed: &BTreeSet<Place>) {
        self.find_risks(live, doomed);
        self.name_users_of_claims(live, doomed);
        self.check_destroyed_volumes();
        self.bind_claims(live);
        self.judge_kept_claims(live);
        self.check_earlier_volumes(live);
        self.check_scaling(live);
        self.bind_snapshots(live);
    }
}
