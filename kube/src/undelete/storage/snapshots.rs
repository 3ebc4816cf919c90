//! How a VolumeSnapshot gets its data back.
//!
//! Created as it was, it would take a new snapshot of its claim under the old name. Its old content
//! cannot serve it either: the source of a content is immutable, and the snapshot controller binds
//! only one that names a handle. So it gets a new content with the old handle and the policy
//! Retain. Neither gets a status from us: only the storage driver knows whether the data exists.

use std::collections::HashSet;

use serde_json::{Value, json};

use crate::Object;
use crate::client::{ApiError, Method};
use crate::layout::Place;
use crate::undelete::LostVolumes;
use crate::undelete::cluster::collection;
use crate::undelete::live::{Live, Lookup};
use crate::undelete::plan::{Action, Plan, Step};
use crate::undelete::planner::Planner;
use crate::undelete::rules::{portable, remove};

const GROUP: &str = "snapshot.storage.k8s.io";
pub(super) const SNAPSHOTS: &str = "snapshot.storage.k8s.io/volumesnapshots";
pub(super) const CONTENTS: &str = "snapshot.storage.k8s.io/volumesnapshotcontents";
const OTHER: &str = "it is another snapshot";
const DESTROYED: &str = "the deletion policy Delete has probably destroyed the snapshot. If the \
    storage system still has it, give --lost-volumes recreate; otherwise exclude it";

fn is_kind(object: &Object, kind: &str) -> bool {
    object.group() == GROUP && object.kind() == kind
}

pub(in crate::undelete) fn is_snapshot_or_content(object: &Object) -> bool {
    is_kind(object, "VolumeSnapshot") || is_content(object)
}

pub(in crate::undelete) fn is_content(object: &Object) -> bool {
    is_kind(object, "VolumeSnapshotContent")
}

fn first_text<'o>(object: &'o Object, pointers: [&str; 2]) -> Option<&'o str> {
    pointers.into_iter().map(|pointer| object.text(pointer)).find(|text| !text.is_empty())
}

/// The content of a VolumeSnapshot; `None` if it is none, or has none.
pub(super) fn content_of(snapshot: &Object) -> Option<Place> {
    let names =
        ["/status/boundVolumeSnapshotContentName", "/spec/source/volumeSnapshotContentName"];
    let name = first_text(snapshot, names).filter(|_| is_kind(snapshot, "VolumeSnapshot"))?;
    Some(Place::new(CONTENTS, "", name))
}

/// The storage system's name for the snapshot.
fn handle(content: &Object) -> Option<&str> {
    first_text(content, ["/status/snapshotHandle", "/spec/source/snapshotHandle"])
}

/// A content that stands for the same snapshot, and can neither take nor destroy one.
pub(in crate::undelete) fn imported(content: &Object) -> Value {
    let mut new = portable(content);
    let marks = ["deleted", "created"]
        .map(|verb| format!("snapshot.storage.kubernetes.io/volumesnapshot-being-{verb}"));
    remove(&mut new, "/metadata/annotations", &[&marks[0], &marks[1]]);
    if new["spec"].is_object() {
        new["spec"]["source"] = json!({"snapshotHandle": handle(content)});
        new["spec"]["deletionPolicy"] = "Retain".into();
    }
    new
}

/// Whether a VolumeSnapshot has data of its own, and not that of an earlier one.
pub(in crate::undelete) fn is_taken_anew(snapshot: &Object) -> bool {
    !snapshot.text("/spec/source/persistentVolumeClaimName").is_empty()
}

/// What `live` lacks of the readiness that `old` had.
pub(in crate::undelete) fn unready(old: &Object, live: &Object) -> Option<String> {
    let is_ready = |object: &Object| object.json["status"]["readyToUse"] == true;
    Some(match live.text("/status/error/message") {
        _ if !is_ready(old) => return None,
        _ if is_taken_anew(live) => OTHER.to_owned(),
        _ if is_ready(live) => return None,
        "" => "the snapshot controller has not reported it ready".to_owned(),
        message => format!("it is not ready: {message}"),
    })
}

impl Planner<'_> {
    /// Finds the data of each VolumeSnapshot that is created, or blocks it.
    pub(super) fn bind_snapshots(&mut self, live: &Live) {
        let is_replaced = |step: &&Step| {
            step.place.folder == SNAPSHOTS
                && (step.is_missing()
                    || step.live.as_ref().is_some_and(|it| it.uid != step.old_uid))
        };
        let replaced = self.steps.iter().filter(is_replaced);
        let replaced: HashSet<_> =
            replaced.filter_map(|it| content_of(&self.context.old(it).ok()?)).collect();
        for at in 0..self.steps.len() {
            if let Some(old) = self.missing(at, SNAPSHOTS) {
                let found = self.content_for(&old, live);
                let step = &mut self.steps[at];
                match found {
                    Ok(Some(content)) => {
                        let name = content["metadata"]["name"].as_str().unwrap_or_default();
                        step.notes.push(format!(
                            "it gets its data through a new content {name}, with the policy Retain"
                        ));
                        step.content = Some(content);
                    }
                    Ok(None) => step.notes.push("it had no data, and is taken now".to_owned()),
                    Err(reason) => step.action = Action::Blocked(reason),
                }
            } else if let Some(advice) = self.advice_for_other_snapshot(&self.steps[at], live) {
                self.steps[at].shortfall = Some(advice);
            } else if let Some(old) = self.missing(at, CONTENTS) {
                let step = &self.steps[at];
                self.steps[at].action = match () {
                    () if replaced.contains(&step.place) => {
                        Action::Skip("its VolumeSnapshot gets a new one")
                    }
                    () if handle(&old).is_none() => Action::Skip("it had no data"),
                    () if step.live.is_none() && self.is_destroyed(&old) => {
                        Action::Blocked(DESTROYED.to_owned())
                    }
                    () => continue,
                };
            }
        }
    }

    /// The snapshot that has taken the name may be the only one that is left.
    fn advice_for_other_snapshot(&self, step: &Step, live: &Live) -> Option<String> {
        step.kept().filter(|present| present.unready.as_deref() == Some(OTHER))?;
        let obstacle = match self.content_for(&self.context.old(step).ok()?, live) {
            Err(reason) => Some(format!("keep it, since the old one could not return: {reason}")),
            Ok(_) if live.is_denied("create", &Place::new(CONTENTS, "", "")) => {
                Some("keep it, since the kubeconfig's user may not create a content".to_owned())
            }
            Ok(_) => self.obstacle_to_switch(step, live),
        };
        Some(match obstacle {
            Some(obstacle) => format!("{OTHER}; {obstacle}"),
            None => format!(
                "{OTHER}. To switch, give its content the deletion policy Retain, delete it, and {}",
                self.repetition()
            ),
        })
    }

    /// For a content that is gone.
    fn is_destroyed(&self, content: &Object) -> bool {
        content.text("/spec/deletionPolicy") == "Delete"
            && self.context.options.lost_volumes != Some(LostVolumes::Recreate)
    }

    /// The content to create for a VolumeSnapshot; `None` if it had not been taken.
    fn content_for(&self, snapshot: &Object, live: &Live) -> Result<Option<Value>, String> {
        let Some(place) = content_of(snapshot) else { return Ok(None) };
        let (content, is_gone) = match live.object(&place) {
            Lookup::Found(content) => (Some(content.clone()), false),
            Lookup::Absent => (self.context.state.object(&place), true),
            Lookup::Unreadable(why) => return Err(format!("its content cannot be read: {why}")),
        };
        let name = &place.name;
        let content =
            content.ok_or(format!("its content {name} is gone, and not in the backup"))?;
        let user = |field: &str| content.text(&format!("/spec/volumeSnapshotRef/{field}"));
        if (user("namespace"), user("name")) != (snapshot.namespace(), snapshot.name()) {
            return Err(format!("its content {name} has gone to another VolumeSnapshot"));
        }
        if is_gone && self.is_destroyed(&content) {
            return Err(format!("its content {name} was deleted too, and {DESTROYED}"));
        }
        if handle(&content).is_none() {
            return Err(format!("its content {name} names no snapshot in the storage system"));
        }
        let mut new = imported(&content);
        new["metadata"]["name"] = format!("snapcontent-{}-undeleted", snapshot.uid()).into();
        remove(&mut new, "/spec/volumeSnapshotRef", &["uid", "resourceVersion"]);
        Ok(Some(new))
    }
}

impl Plan<'_> {
    /// Creates the content of a VolumeSnapshot, and makes the snapshot ask for it.
    pub(in crate::undelete) async fn create_content(
        &self,
        content: &Value,
        snapshot: &mut Value,
    ) -> Result<(), ApiError> {
        let version = content["apiVersion"].as_str().unwrap_or_default();
        let path = collection(&self.context.state.resource(CONTENTS), version, "")
            + "?fieldManager=holdfast";
        match self.client.call(Method::POST, &path, Some(content)).await {
            // Otherwise an earlier attempt has created it.
            Err(error) if error.code != 409 => return Err(error),
            _ => {}
        }
        snapshot["spec"]["source"] =
            json!({"volumeSnapshotContentName": content["metadata"]["name"]});
        Ok(())
    }
}
