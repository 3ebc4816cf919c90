//! Keeps the claims of a StatefulSet from harm. Its controller makes an empty claim for each one
//! that is missing, and may delete those beyond its replicas.

use std::ops::Range;

use super::plan::{Action, Plan};
use crate::Object;
use crate::client::Method;

fn ordinals(set: &Object) -> Range<i64> {
    let spec = &set.json["spec"];
    let start = spec["ordinals"]["start"].as_i64().unwrap_or(0);
    start..start.saturating_add(spec["replicas"].as_i64().unwrap_or(1))
}

fn ordinal(set: &Object, pod: &str) -> Option<i64> {
    pod.strip_prefix(set.name())?.strip_prefix('-')?.parse::<u32>().ok().map(i64::from)
}

/// Whether one of a StatefulSet's pods mounts the claim of this name.
pub(super) fn needs_claim(set: &Object, claim: &str) -> bool {
    set.list("/spec/volumeClaimTemplates").iter().any(|template| {
        let prefix = template["metadata"]["name"].as_str().unwrap_or_default();
        let pod = claim.strip_prefix(prefix).and_then(|it| it.strip_prefix('-'));
        pod.and_then(|it| ordinal(set, it)).is_some_and(|it| ordinals(set).contains(&it))
    })
}

impl Plan<'_> {
    /// Blocks a StatefulSet that would adopt pods, remove them and delete their claims.
    pub(super) async fn check_scaling(&mut self) {
        for at in 0..self.steps.len() {
            let policy = "/spec/persistentVolumeClaimRetentionPolicy/whenScaled";
            let old = self.missing(at, "statefulsets").filter(|it| it.text(policy) == "Delete");
            let Some(old) = old else { continue };
            let path = format!("/api/v1/namespaces/{}/pods", old.namespace());
            let pods = match self.client.call(Method::GET, &path, None).await {
                Ok(mut list) => list["items"].take(),
                Err(error) => {
                    let reason = format!("it could delete the claims of pods that exist: {error}");
                    self.steps[at].action = Action::Blocked(reason);
                    continue;
                }
            };
            let mut pods = pods.as_array().into_iter().flatten().map(|it| Object::from(it.clone()));
            let is_surplus = |pod: &Object| {
                !pod.is_terminating()
                    && ordinal(&old, pod.name()).is_some_and(|it| !ordinals(&old).contains(&it))
            };
            if let Some(pod) = pods.find(is_surplus) {
                self.steps[at].action = Action::Blocked(format!(
                    "with its old number of replicas it would delete the claims of pod {}; choose \
                     another moment, or delete that pod",
                    pod.name()
                ));
            }
        }
    }
}
