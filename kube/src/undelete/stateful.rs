//! Keeps the claims of a StatefulSet from harm. Its controller makes an empty claim for each one
//! that is missing, and may delete those beyond its replicas.

use std::ops::Range;

use super::LostVolumes;
use super::cluster::{get_at, list};
use super::plan::{Action, Plan};
use crate::Object;
use crate::layout::{CLAIMS, Place};
use crate::print::title;

/// A cluster has fewer pods.
const MOST_REPLICAS: usize = 200_000;

pub(super) fn ordinals(set: &Object) -> Range<i64> {
    let spec = &set.json["spec"];
    let start = spec["ordinals"]["start"].as_i64().unwrap_or(0);
    start..start.saturating_add(spec["replicas"].as_i64().unwrap_or(1))
}

pub(super) fn ordinal(set: &Object, pod: &str) -> Option<i64> {
    pod.strip_prefix(set.name())?.strip_prefix('-')?.parse::<u32>().ok().map(i64::from)
}

/// Whether a claim has a name that this StatefulSet would give it.
pub fn is_claim_of(set: &Object, claim: &Place) -> bool {
    let pod = |prefix: &str| claim.name.strip_prefix(prefix)?.strip_prefix('-');
    claim.folder == CLAIMS
        && claim.namespace == set.namespace()
        && templates(set).filter_map(pod).any(|pod| ordinal(set, pod).is_some())
}

fn templates(set: &Object) -> impl Iterator<Item = &str> {
    let all = set.list("/spec/volumeClaimTemplates").iter();
    all.map(|it| it["metadata"]["name"].as_str().unwrap_or_default())
}

/// The claims that the pods of a StatefulSet mount, each with the number of pods before its own.
pub(super) fn claims(set: &Object) -> impl Iterator<Item = (i64, Place)> {
    (0..).zip(ordinals(set)).take(MOST_REPLICAS).flat_map(move |(before, ordinal)| {
        templates(set).map(move |prefix| {
            let name = format!("{prefix}-{}-{ordinal}", set.name());
            (before, Place::new(CLAIMS, set.namespace(), &name))
        })
    })
}

impl Plan<'_> {
    /// Blocks a StatefulSet whose pods had lost their claims before it went.
    pub(super) async fn check_claims(&mut self) {
        for at in 0..self.steps.len() {
            let old = self.missing(at, "statefulsets");
            let Some(old) = old.filter(|_| self.options.lost_volumes != Some(LostVolumes::Empty))
            else {
                continue;
            };
            let started = old.json["status"]["replicas"].as_i64().unwrap_or(0);
            for (_, claim) in claims(&old).take_while(|it| it.0 < started) {
                if self.state.get(&claim).is_none()
                    && !get_at(self.client, self.state, &claim).await.is_ok_and(|it| it.is_some())
                {
                    self.steps[at].action = Action::Blocked(format!(
                        "{} is gone and not in this plan; undelete that first, or give \
                         --lost-volumes empty",
                        title(&claim)
                    ));
                    break;
                }
            }
        }
    }

    /// Blocks a StatefulSet that would adopt pods, remove them and delete their claims.
    pub(super) async fn check_scaling(&mut self) {
        for at in 0..self.steps.len() {
            let policy = "/spec/persistentVolumeClaimRetentionPolicy/whenScaled";
            let old = self.missing(at, "statefulsets").filter(|it| it.text(policy) == "Delete");
            let Some(old) = old else { continue };
            let pods = match list(self.client, self.state, "pods", old.namespace()).await {
                Ok(pods) => pods,
                Err(error) => {
                    let reason = format!("it could delete the PVCs of pods that exist: {error}");
                    self.steps[at].action = Action::Blocked(reason);
                    continue;
                }
            };
            let is_surplus = |pod: &Object| {
                !pod.is_terminating()
                    && ordinal(&old, pod.name()).is_some_and(|it| !ordinals(&old).contains(&it))
            };
            if let Some(pod) = pods.into_iter().find(is_surplus) {
                self.steps[at].action = Action::Blocked(format!(
                    "with its old number of replicas it would delete the PVCs of pod {}; choose \
                     another moment, or delete that pod",
                    pod.name()
                ));
            }
        }
    }
}
