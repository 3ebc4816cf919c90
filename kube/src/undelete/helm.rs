//! Keeps Helm's records of a release consistent.

use std::collections::BTreeMap;

use super::plan::{Action, Plan, Step};
use crate::Object;
use crate::client::{ApiError, Method};
use crate::deletions::{is_going, is_release_record, recorded_release};
use crate::layout::Place;

/// Whether `helm uninstall --keep-history` has marked the record since.
pub(super) fn was_uninstalled(old: &Object, live: &Object) -> bool {
    is_release_record(live) && live.label("status") == "uninstalled" && !is_going(old)
}

fn release(step: &Step) -> Option<&str> {
    let Place { folder, namespace, name } = &step.place;
    recorded_release([folder, namespace, name])
}

impl Plan<'_> {
    /// Blocks the records of a release whose name another one has taken. Helm would take them for
    /// versions of that one, and roll it back with its next upgrade.
    pub(super) async fn check_releases(&mut self) {
        let mut known = BTreeMap::new();
        for at in 0..self.steps.len() {
            let step = &self.steps[at];
            let Some(name) = release(step).filter(|_| step.action.writes()) else { continue };
            let query = format!("{}?labelSelector=owner%3Dhelm", step.collection());
            let question = (query, name.to_owned());
            if !known.contains_key(&question) {
                known.insert(question.clone(), self.is_replaced(step, &question.0).await);
            }
            let reason = match &known[&question] {
                Ok(false) => continue,
                Ok(true) => {
                    "Helm has another release of this name; uninstall that first".to_owned()
                }
                Err(error) => format!("Helm may have another release of this name: {error}"),
            };
            self.steps[at].action = Action::Blocked(reason);
        }
    }

    async fn is_replaced(&self, step: &Step, query: &str) -> Result<bool, ApiError> {
        let list = self.client.call(Method::GET, query, None).await?;
        let Place { folder, namespace, .. } = &step.place;
        Ok(list["items"].as_array().into_iter().flatten().map(|it| Object::from(it.clone())).any(
            |live| {
                let old = self.state.object(&Place::new(folder, namespace, live.name()));
                recorded_release([folder, namespace, live.name()]) == release(step)
                    && !is_going(&live)
                    && old.is_none_or(|old| old.json["data"] != live.json["data"])
            },
        ))
    }
}
