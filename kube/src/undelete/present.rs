//! Compares the object that has a name now with the one that the backup has. Pure.

use std::hash::{DefaultHasher, Hash, Hasher};

use serde_json::{Map, Value, json};

use super::context::Context;
use super::fields::{self, content, differing};
use super::overwrite::{Untouched, reason_not_to_overwrite};
use super::storage::{snapshots, volume_of, volumes};
use super::{MANAGER, has_manager, helm, is_unfinished, rules, workloads};
use crate::Object;
use crate::deletions::has_manual_addresses;
use crate::layout::{CLAIMS, Place};
use crate::revert::Controllers;

/// All that a plan needs of an object in the cluster.
#[derive(Debug, Clone, Default)]
pub(super) struct Present {
    pub(super) uid: String,
    pub(super) owners: Vec<String>,
    /// The revision of its last write.
    pub(super) revision: Option<i64>,
    /// What holds it, if it is terminating.
    pub(super) terminating: Option<String>,
    /// An earlier run has created it, and not finished.
    pub(super) is_begun: bool,
    /// An earlier run has created or overwritten it, and not finished.
    pub(super) is_unfinished: bool,
    /// The backup's newest state has this version.
    pub(super) is_saved: bool,
    /// It changes with each edit, but not with what controllers write.
    pub(super) edit_digest: u64,
    /// Set if it is a claim with a volume.
    pub(super) volume: Option<Place>,
    /// The first fields in which it differs from the old object.
    pub(super) differences: Vec<String>,
    /// It has another UID and other content.
    pub(super) is_replacement: bool,
    /// It is a record of Helm, which has marked it as uninstalled since.
    pub(super) is_uninstalled: bool,
    /// It or the old object has a controller.
    pub(super) is_controlled: bool,
    pub(super) untouched: Option<Untouched>,
    /// What it lacks of the old object's readiness.
    pub(super) unready: Option<String>,
    /// Set if it is a workload with another spec: the claims that its pods mount.
    pub(super) claims: Option<Vec<Place>>,
}

impl Present {
    pub(super) fn of(
        context: &Context<'_>,
        place: &Place,
        old: Option<&Object>,
        live: &Object,
    ) -> Present {
        let own = Present {
            uid: live.uid().to_owned(),
            owners: owner_uids(live),
            revision: live.text("/metadata/resourceVersion").parse().ok(),
            terminating: live.is_terminating().then(|| what_holds(live)),
            is_begun: has_manager(live, MANAGER),
            is_unfinished: is_unfinished(live),
            is_saved: context.is_saved(place, live),
            edit_digest: digest(&Controllers::default().edited_fields(live)),
            volume: volume_of(live),
            ..Present::default()
        };
        let Some(old) = old else { return own };
        let (old, is_other) = (&context.served(place, old), old.uid() != live.uid());
        let has_other_spec =
            workloads::pod_spec(live).is_some() && old.json["spec"] != live.json["spec"];
        let claims = || {
            let all = workloads::needs(live).into_iter().map(|need| need.place);
            all.filter(|place| place.folder == CLAIMS && workloads::starts_pods(live)).collect()
        };
        let digests = content_digest(old).zip(content_digest(live)).filter(|_| {
            is_other && !context.restored.contains(&(old.uid().to_owned(), live.uid().to_owned()))
        });
        Present {
            differences: fields::differences(old, live),
            is_replacement: digests.is_some_and(|(old, new)| old != new),
            is_uninstalled: helm::was_uninstalled(old, live),
            is_controlled: old.controller().or(live.controller()).is_some(),
            untouched: reason_not_to_overwrite(old, live),
            unready: rules::unready(old, live).filter(|_| is_other),
            claims: has_other_spec.then(claims),
            ..own
        }
    }
}

pub(super) fn owner_uids(object: &Object) -> Vec<String> {
    object.owners().iter().filter_map(|owner| Some(owner["uid"].as_str()?.to_owned())).collect()
}

/// What keeps a terminating object.
fn what_holds(live: &Object) -> String {
    let conditions = live.list("/status/conditions").iter().filter(|it| it["status"] == "True");
    let is_namespace = live.built_in_kind() == "Namespace";
    let messages = conditions.filter(|_| is_namespace).filter_map(|it| it["message"].as_str());
    let finalizers = live.list("/metadata/finalizers").iter().filter_map(|it| it.as_str());
    let reasons = Vec::from_iter(
        messages.map(str::to_owned).chain(finalizers.map(|it| format!("finalizer {it}"))),
    );
    let reasons =
        if reasons.is_empty() { String::new() } else { format!(" ({})", reasons.join("; ")) };
    format!("the old one is still terminating{reasons}")
}

/// For comparisons within this process.
pub(crate) fn digest(value: &Value) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// What an object must have in common with a deleted one to count as that one. Lists and plans both
/// go by this. `None`: any object of its name counts, or its volume decides.
pub(crate) fn content_digest(object: &Object) -> Option<u64> {
    compared_content(object).map(|content| digest(&fields::without_empty(content)))
}

/// The content without what the cluster allocates or counts.
fn compared_content(object: &Object) -> Option<Value> {
    let mut own = match object.built_in_kind() {
        "PersistentVolume" => return Some(volumes::disk(object)),
        "PersistentVolumeClaim" | "ControllerRevision" => return None,
        "Pod" | "Job" | "ReplicaSet" | "EndpointSlice" if object.controller().is_some() => {
            return None;
        }
        "Endpoints" if !object.list("/subsets").is_empty() && !has_manual_addresses(object) => {
            return None;
        }
        "Endpoints" => return Some(object.json["subsets"].clone()),
        // Admission and the scheduler change much else.
        "Pod" | "Job" => {
            let containers = workloads::items(&workloads::pod_spec(object)?["containers"]);
            let program = |own: &Value| json!([own["image"], own["command"], own["args"]]);
            return Some(containers.map(program).collect());
        }
        "" if snapshots::is_snapshot_or_content(object) => {
            return snapshots::is_taken_anew(object).then(|| object.uid().into());
        }
        _ => content(object),
    };
    let metadata = own["metadata"].take();
    let annotations = metadata["annotations"].as_object().into_iter().flatten();
    let annotations = annotations.filter(|(name, _)| !crate::revert::is_bookkeeping(name));
    let annotations = Map::from_iter(annotations.map(|(name, text)| (name.clone(), text.clone())));
    own["labels"] = metadata["labels"].as_object().cloned().unwrap_or_default().into();
    own["annotations"] = annotations.into();
    match object.built_in_kind() {
        "Service" if object.text("/spec/clusterIP") != "None" => {
            rules::remove(&mut own, "/spec", &["clusterIP", "clusterIPs", "healthCheckNodePort"]);
            for at in 0..object.list("/spec/ports").len() {
                rules::remove(&mut own, &format!("/spec/ports/{at}"), &["nodePort"]);
            }
        }
        "Node" => {
            let is_set_by_hand = |taint: &&Value| {
                !taint["key"].as_str().unwrap_or_default().starts_with("node.kubernetes.io/")
            };
            let taints = object.list("/spec/taints").iter().filter(is_set_by_hand).cloned();
            own = Value::from(vec![own["labels"].take(), taints.collect()]);
        }
        _ if Controllers::default().has_set(object, ["spec", "replicas"]) => {
            rules::remove(&mut own, "/spec", &["replicas"]);
        }
        _ => {}
    }
    Some(own)
}

/// Whether a stored version has all edits of the cluster's object.
///
/// An equal revision alone does not prove that, since a restored etcd gives its revisions out
/// again. But the API server may add defaults when it reads an object.
pub fn is_current(stored: &Object, live: &Object) -> bool {
    let is_same = |field: &str| stored.json["metadata"][field] == live.json["metadata"][field];
    let is_same_write = || {
        let (old, new) = (content(stored), content(live));
        let is_default =
            |field: &fields::Field| field.of(&old).is_null() || field.of(&new).is_null();
        is_same("resourceVersion")
            && is_same("managedFields")
            && differing(&old, &new).iter().all(is_default)
    };
    let is_same_generation =
        stored.json["metadata"]["generation"].is_i64() && is_same("generation");
    is_same("uid")
        && (is_same_write() || is_same_generation && !Controllers::default().is_edit(stored, live))
}
