//! The names that a StatefulSet gives to its pods and claims.

use std::ops::Range;

use crate::Object;
use crate::layout::{CLAIMS, Place};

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
pub(crate) fn is_claim_of(set: &Object, claim: &Place) -> bool {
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
