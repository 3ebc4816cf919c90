//! Keeps Helm's records of a release consistent.

use std::collections::{BTreeMap, BTreeSet};

use super::live::Live;
use super::plan::{Action, Step};
use super::planner::Planner;
use super::present::digest;
use crate::Object;
use crate::deletions::{is_going, is_release_record, recorded_release, release_of};
use crate::layout::Place;

const REPLACED: &str = "Helm has another release of this name. Try `helm rollback`, or leave this \
    out with --exclude. `helm uninstall` makes room, but deletes that release's objects and PVCs";

/// Whether `helm uninstall --keep-history` has marked the record since.
pub(super) fn was_uninstalled(old: &Object, live: &Object) -> bool {
    is_release_record(live) && live.label("status") == "uninstalled" && !is_going(old)
}

pub(super) fn release(step: &Step) -> Option<&str> {
    recorded_release(step.place.parts())
}

impl Planner<'_> {
    /// Blocks a release whose name another one has taken. Helm would take its records for
    /// versions of that one, and roll it back with its next upgrade.
    pub(super) fn check_releases(&mut self, live: &Live) {
        let (mut asked, mut blocked) = (BTreeSet::new(), BTreeMap::new());
        for step in self.steps.iter().filter(|it| it.action.writes()) {
            let Some(name) = release(step).filter(|it| asked.insert((step.collection(), *it)))
            else {
                continue;
            };
            let reason = match self.is_replaced(step, live) {
                Ok(false) => continue,
                Ok(true) => REPLACED.to_owned(),
                Err(error) => format!("Helm may have another release of this name: {error}"),
            };
            blocked.insert((step.place.namespace.clone(), name.to_owned()), reason);
        }
        for at in (0..self.steps.len()).filter(|_| !blocked.is_empty()) {
            let old =
                self.context.old(&self.steps[at]).ok().filter(|_| self.steps[at].action.writes());
            if let Some(reason) = old.and_then(|it| blocked.get(&release_of(&it)?)) {
                self.steps[at].action = Action::Blocked(reason.clone());
                self.steps[at].notes.clear();
            }
        }
    }

    fn is_replaced<'l>(&self, step: &Step, live: &'l Live) -> Result<bool, &'l str> {
        let Place { folder, namespace, .. } = &step.place;
        Ok(live.list(folder, namespace, "owner=helm")?.iter().any(|record| {
            let old = self.context.state.object(&Place::new(folder, namespace, record.name()));
            let data = |old: Object| old.json.get("data").map(digest);
            recorded_release([folder, namespace, record.name()]) == release(step)
                && !is_going(record)
                && old.is_none_or(|old| data(old) != record.json["data"].as_u64())
        }))
    }
}
