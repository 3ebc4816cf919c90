//! Brings a StatefulSet or DaemonSet back with the versions that its pods ran.
//!
//! A new one starts every pod from its template, even behind a partition or with the strategy
//! OnDelete. So if some pods ran an older version, the pods are created first, as they were, and it
//! adopts them. A Deployment needs none of this, since its ReplicaSets hold the versions.

use std::collections::HashMap;

use serde_json::json;

use super::execute::Setback;
use super::live::Live;
use super::plan::{Action, Plan, Step};
use super::planner::Planner;
use super::rules::{MADE, Stage};
use super::stateful::{ordinal, ordinals};
use crate::Object;
use crate::client::Method;
use crate::layout::Place;

const REVISION: &str = "controller-revision-hash";

fn is_observed(workload: &Object) -> bool {
    workload.number("/status/observedGeneration") >= workload.number("/metadata/generation")
}

/// The number of its pods that do not have its template.
fn outdated(workload: &Object) -> i64 {
    let (all, updated) = match workload.built_in_kind() {
        "Deployment" | "StatefulSet" => ("/status/replicas", "/status/updatedReplicas"),
        "DaemonSet" => ("/status/currentNumberScheduled", "/status/updatedNumberScheduled"),
        _ => return 0,
    };
    workload.number(all) - workload.number(updated)
}

/// Pods that are ready may still be those of the version that an overwrite has replaced.
pub(super) fn unfinished_rollout(old: &Object, live: &Object) -> Option<String> {
    let was_ready = old.number("/status/readyReplicas") + old.number("/status/numberReady") > 0;
    let is_due =
        was_ready && ["Deployment", "StatefulSet", "DaemonSet"].contains(&old.built_in_kind());
    match outdated(live) {
        _ if !is_due => None,
        _ if !is_observed(live) => Some("its controller has not seen it yet".to_owned()),
        count if count > outdated(old).max(0) => {
            Some(format!("pods with another version: {count}"))
        }
        _ => None,
    }
}

/// The revision of the pods that a StatefulSet had not updated.
fn held_revision(set: &Object) -> Option<&str> {
    let current = set.text("/status/currentRevision");
    (![set.text("/status/updateRevision"), ""].contains(&current)).then_some(current)
}

/// The first pod behind the partition that is not among these.
fn first_unknown(set: &Object, pods: &[(usize, Object)]) -> Option<String> {
    let partition = set.number("/spec/updateStrategy/rollingUpdate/partition");
    let behind = ordinals(set).take(usize::try_from(partition).unwrap_or(0));
    let mut names = behind.map(|ordinal| format!("{}-{ordinal}", set.name()));
    held_revision(set)?;
    names.find(|name| pods.iter().all(|(_, pod)| pod.name() != name))
}

impl Planner<'_> {
    /// Adds the pods that must be there before their controller. Returns whether there are any.
    pub(super) fn keep_versions(&mut self, live: &Live) -> bool {
        let mut dependents = HashMap::<_, Vec<_>>::new();
        for (at, step) in self.steps.iter().enumerate() {
            if step.place.folder == "pods"
                && (step.action == Action::Skip(MADE) || step.is_excluded())
            {
                step.old_owners
                    .iter()
                    .for_each(|uid| dependents.entry(uid.clone()).or_default().push(at));
            }
        }
        let mut has_added = false;
        for at in 0..self.steps.len() {
            let step = &self.steps[at];
            let is_set = ["statefulsets", "daemonsets"].contains(&&*step.place.folder);
            let Some(set) =
                (is_set && step.is_new()).then(|| self.context.old(step).ok()).flatten()
            else {
                continue;
            };
            let pods = dependents.remove(set.uid()).unwrap_or_default().into_iter();
            let pods = pods.filter_map(|at| Some((at, self.context.old(&self.steps[at]).ok()?)));
            let is_wanted = |pod: &Object| {
                set.kind() == "DaemonSet"
                    || ordinal(&set, pod.name()).is_some_and(|it| ordinals(&set).contains(&it))
            };
            let pods = Vec::from_iter(pods.filter(|(_, pod)| is_wanted(pod)));
            has_added |= self.keep_versions_of(at, &set, &pods, live);
        }
        has_added
    }

    fn keep_versions_of(
        &mut self,
        at: usize,
        set: &Object,
        pods: &[(usize, Object)],
        live: &Live,
    ) -> bool {
        let is_older = |(_, pod): &(usize, Object)| match set.kind() {
            "StatefulSet" => pod.label(REVISION) != set.text("/status/updateRevision"),
            _ => outdated(set) > 0,
        };
        let unknown = first_unknown(set, pods).filter(|_| self.steps[at].is_missing());
        if unknown.is_none() && !pods.iter().any(|pod| is_older(pod) || !is_observed(set)) {
            return false;
        }
        let is_excluded = |pod: &(usize, Object)| self.steps[pod.0].is_excluded();
        if pods.iter().any(is_excluded) || self.excludes_type("pods") {
            let note = "its pods are excluded, so all of them start with its NEWEST version";
            self.steps[at].notes.push(note.to_owned());
            return false;
        }
        if let Some(pod) = unknown {
            self.steps[at].action = Action::Blocked(format!(
                "its partition held pod {pod} at an older version, but that pod did not exist at \
                 this moment; choose another moment, or give --exclude pods to update all pods"
            ));
            return false;
        }
        for (position, pod) in pods {
            let action =
                match pod.unknown.first().filter(|_| !self.context.options.drop_unknown_fields) {
                    Some(field) => Action::Blocked(field.to_string()),
                    None => Action::Create,
                };
            let mut step = self.steps[*position].clone();
            step.is_adopted = true;
            (step.action, step.stage) = (action, Stage::ReplicaSet);
            let step = self.look(step, live);
            self.steps[at].needs.push(step.place.clone());
            // A controller that is back has replaced the pods that are missing.
            if self.steps[at].is_missing() || !step.is_missing() {
                self.steps[*position] = step;
            }
        }
        let note =
            "some pods ran an older version than its template, so its pods return as they were";
        self.steps[at].notes.push(note.to_owned());
        true
    }
}

impl Plan<'_> {
    /// A StatefulSet replaces a pod behind its partition from `status.currentRevision`. The
    /// controller may overwrite our write with what it had computed before. So we also clear
    /// `observedGeneration`, and wait until the controller has set that and kept the revision.
    pub(super) async fn hold_revision(
        &self,
        step: &Step,
        old: &Object,
        live: &Object,
    ) -> Result<(), Setback> {
        let Some(revision) = held_revision(old).filter(|_| !step.needs.is_empty()) else {
            return Ok(());
        };
        let history = Place::new("controllerrevisions", old.namespace(), revision);
        let is_back = self.steps.iter().any(|it| it.place == history && !it.is_excluded());
        let is_held = live.text("/status/currentRevision") == revision;
        let is_updated = live.number("/status/updatedReplicas") >= live.number("/spec/replicas");
        if !is_back || is_observed(live) && (is_held || is_updated) {
            return Ok(());
        }
        if !is_held {
            let status = json!({"status": {"currentRevision": revision, "observedGeneration": 0}});
            self.write(Method::PATCH, &format!("{}/status", step.path()), &status).await?;
        }
        Err(Setback::Passing(format!("its controller has not taken over revision {revision} yet")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deployment(observed: i64, replicas: i64) -> Object {
        let status = json!({"observedGeneration": observed, "replicas": replicas, "updatedReplicas": 2, "readyReplicas": 2});
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"generation": 3}, "status": status}).into()
    }

    #[test]
    fn ready_pods_of_another_version_are_no_success() {
        let (settled, rolling) = (deployment(3, 2), deployment(3, 3));
        assert_eq!(unfinished_rollout(&settled, &settled), None);
        assert_eq!(unfinished_rollout(&rolling, &rolling), None);
        assert!(unfinished_rollout(&settled, &rolling).is_some());
        assert!(unfinished_rollout(&settled, &deployment(2, 2)).is_some());
    }
}
