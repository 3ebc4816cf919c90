//! Saves the disks first. With the policy Delete, Kubernetes destroys a disk as soon as its claim
//! is gone, and a snapshot as soon as its VolumeSnapshot is. A plan may have to wait for just that.
//!
//! The policy stays Retain afterwards, since whatever deleted the claim may do so again.

use std::collections::BTreeSet;

use futures::StreamExt;
use holdfast_policies::outcome::{Caveat, Kind, Permit};
use serde_json::json;

use super::snapshots::{self, CONTENTS, SNAPSHOTS};
use super::volumes::volume_of;
use crate::Object;
use crate::client::Method;
use crate::layout::{CLAIMS, NAMESPACES, Place, VOLUMES};
use crate::print::title;
use crate::undelete::cluster::path_of;
use crate::undelete::execute::{Setback, repeated};
use crate::undelete::live::{Live, Lookup};
use crate::undelete::plan::{Action, Plan};
use crate::undelete::planner::Planner;
use crate::undelete::report::{Report, Verdict};
use crate::undelete::rules::MADE;
use crate::undelete::{AT_ONCE, workloads};

const MAY_NOT_PATCH: &str = "the kubeconfig's user may not patch it";

/// A PersistentVolume or VolumeSnapshotContent whose data Kubernetes is about to destroy.
#[derive(Debug, Clone)]
pub(in crate::undelete) struct Risk {
    pub(in crate::undelete) place: Place,
    /// The claim or VolumeSnapshot.
    user: Place,
    /// Delete, or Recycle, which empties the disk.
    was: String,
}

/// How the two kinds differ.
struct Terms {
    policy: &'static str,
    /// The reference to the user, and the user's folder.
    reference: &'static str,
    user_folder: &'static str,
    policy_name: &'static str,
    data: &'static str,
    type_name: &'static str,
}

fn terms(place: &Place) -> Terms {
    match &*place.folder {
        CONTENTS => Terms {
            policy: "deletionPolicy",
            reference: "volumeSnapshotRef",
            user_folder: SNAPSHOTS,
            policy_name: "deletion policy",
            data: "snapshot",
            type_name: "volumesnapshotcontent",
        },
        _ => Terms {
            policy: "persistentVolumeReclaimPolicy",
            reference: "claimRef",
            user_folder: CLAIMS,
            policy_name: "reclaim policy",
            data: "disk",
            type_name: "pv",
        },
    }
}

/// The kubectl command that sets the policy.
fn command(place: &Place, value: &str) -> String {
    let Terms { policy, type_name, .. } = terms(place);
    let patch = json!({"spec": {policy: value}});
    format!("kubectl patch {type_name} {} --type merge -p '{patch}'", place.name)
}

/// Where the data of a claim or VolumeSnapshot is.
fn storage_of(user: &Object) -> Option<Place> {
    volume_of(user).or_else(|| snapshots::content_of(user))
}

impl Risk {
    /// For the plan.
    pub(in crate::undelete) fn describe(&self) -> String {
        let Terms { policy_name, data, .. } = terms(&self.place);
        format!(
            "its {policy_name} {} destroys the {data} once {} is gone, so it is set to Retain first",
            self.was,
            title(&self.user)
        )
    }
}

/// The risk to a volume or content, unless its user is known to stay.
fn risk(place: &Place, storage: &Object, live: &Live, doomed: &BTreeSet<Place>) -> Option<Risk> {
    let Terms { policy, reference, user_folder, .. } = terms(place);
    let text = |name: &str| storage.text(&format!("/spec/{reference}/{name}"));
    let was = storage.text(&format!("/spec/{policy}")).to_owned();
    if !["Delete", "Recycle"].contains(&&*was) || text("uid").is_empty() {
        return None;
    }
    let user = Place::new(user_folder, text("namespace"), text("name"));
    let namespace = Place::new(NAMESPACES, "", &user.namespace);
    let user_stays = match live.object(&user) {
        Lookup::Found(present) => !present.is_terminating() && present.uid() == text("uid"),
        Lookup::Absent | Lookup::Unreadable(_) => false,
    };
    let namespace_stays = match live.object(&namespace) {
        Lookup::Found(present) => !present.is_terminating(),
        Lookup::Absent => false,
        // Its deletion would show in the user within seconds.
        Lookup::Unreadable(_) => true,
    };
    let is_doomed =
        storage.is_terminating() || doomed.contains(&user) || doomed.contains(&namespace);
    (is_doomed || !user_stays || !namespace_stays).then(|| Risk { place: place.clone(), user, was })
}

impl Planner<'_> {
    /// Finds the volumes at risk, whatever the plan does with their claims.
    pub(super) fn find_risks(&mut self, live: &Live, doomed: &BTreeSet<Place>) {
        for place in self.storage_in_question(live, doomed) {
            let (found, obstacle) = match live.object(&place) {
                Lookup::Found(storage) => (risk(&place, storage, live, doomed), None),
                Lookup::Absent => continue,
                Lookup::Unreadable(why) => {
                    let newest = self.context.newest.and_then(|newest| newest.object(&place));
                    let stored = newest.or_else(|| self.context.state.object(&place));
                    (stored.and_then(|own| risk(&place, &own, live, doomed)), Some(why))
                }
            };
            let Some(risk) = found else { continue };
            let denial = || live.is_denied("patch", &place).then_some(MAY_NOT_PATCH);
            let Some(obstacle) = obstacle.or_else(denial) else {
                self.risks.push(risk);
                continue;
            };
            let Terms { policy_name, data, .. } = terms(&place);
            self.caveats.push(Caveat::new(
                Kind::DiskAtRisk,
                format!(
                    "{} has the {policy_name} {}, which destroys the {data} once {} is gone, and \
                 Holdfast cannot change that: {obstacle}. Have an administrator run now: {}",
                    title(&place),
                    risk.was,
                    title(&risk.user),
                    command(&place, "Retain")
                ),
            ));
        }
    }

    /// The volumes and contents of the plan, of the claims that its pods mount, and of all that is
    /// in a terminating namespace, even if that is newer than the backup.
    fn storage_in_question(&mut self, live: &Live, doomed: &BTreeSet<Place>) -> BTreeSet<Place> {
        let (mut users, mut storage) = (BTreeSet::new(), BTreeSet::new());
        for step in &self.steps {
            match &*step.place.folder {
                CLAIMS | SNAPSHOTS => drop(users.insert(step.place.clone())),
                VOLUMES | CONTENTS => drop(storage.insert(step.place.clone())),
                _ if step.stage.has_pods()
                    && step.kept().is_none()
                    && step.action != Action::Skip(MADE) =>
                {
                    let Ok(old) = self.context.old(step) else { continue };
                    users.extend(workloads::references(&old).filter(|it| it.folder == CLAIMS));
                }
                _ => {}
            }
            // A claim that has replaced the old one may be going too.
            storage.extend(step.live.as_ref().and_then(|present| present.volume.clone()));
        }
        storage
            .extend(users.iter().filter_map(|user| storage_of(&self.context.state.object(user)?)));
        if !users.is_empty() {
            let reserved = self.reserved_volumes().into_iter().filter(|own| users.contains(&own.0));
            storage.extend(reserved.flat_map(|(_, volumes)| volumes).map(|(volume, _)| volume));
        }
        for namespace in doomed.iter().filter(|place| place.folder == NAMESPACES) {
            for folder in [CLAIMS, SNAPSHOTS] {
                match live.list(folder, &namespace.name, "") {
                    Ok(all) => storage.extend(all.iter().filter_map(storage_of)),
                    Err(why) => self.caveats.push(Caveat::new(
                        Kind::DiskAtRisk,
                        format!(
                            "disks that are newer than the backup may go with {}: {why}",
                            title(namespace)
                        ),
                    )),
                }
            }
        }
        storage
    }

    /// Says which pods keep a terminating claim, since the plan would wait for them in vain.
    pub(super) fn name_users_of_claims(&mut self, live: &Live, doomed: &BTreeSet<Place>) {
        let is_held = |place: &Place| {
            place.folder == CLAIMS
                && doomed.contains(place)
                && !doomed.contains(&Place::new(NAMESPACES, "", &place.namespace))
        };
        for step in self.steps.iter_mut().filter(|step| is_held(&step.place)) {
            let holds = |pod: &&Object| {
                !pod.is_terminating()
                    && !pod.text("/spec/nodeName").is_empty()
                    && workloads::references(pod).any(|place| place == step.place)
            };
            step.advice = match live.list("pods", &step.place.namespace, "") {
                Ok(pods) => advice(&Vec::from_iter(pods.iter().filter(holds))),
                Err(_) => Some("it stays while a pod uses it".to_owned()),
            };
        }
    }
}

impl Plan<'_> {
    /// The volumes and volume snapshots at risk, each with the reason.
    pub fn risks(&self) -> impl Iterator<Item = (&Place, String)> {
        self.risks.iter().map(|risk| (&risk.place, risk.describe()))
    }

    /// Saves those, and does nothing else.
    pub async fn retain(&self, _: &Permit, tell: &dyn Fn(&str)) -> Report {
        let each = self.risks.iter().map(async |Risk { place, was, .. }| {
            let Terms { policy, policy_name, .. } = terms(place);
            let path = path_of(self.context.state, place) + "?fieldManager=holdfast";
            let patch = json!({"spec": {policy: "Retain"}});
            let set = repeated(async || {
                match self.client.call(Method::PATCH, &path, Some(&patch)).await {
                    Ok(result) if result["spec"][policy] == "Retain" => Ok(()),
                    Ok(_) => Err(Setback::Final("the API server did not take it".to_owned())),
                    Err(error) if error.code == 404 => Err(Setback::Final("it is gone".to_owned())),
                    Err(error) => Err(error.into()),
                }
            });
            let verdict = match set.await {
                Ok(()) => {
                    tell(&format!("{} has the {policy_name} Retain now.", title(place)));
                    let back = command(place, was);
                    Verdict::Retained(format!("to set it back once it is bound again: {back}"))
                }
                Err(setback) => {
                    let reason = format!("it was not set to Retain: {}", setback.reason());
                    tell(&format!("FAILED: {}: {reason}", title(place)));
                    Verdict::Failed(reason)
                }
            };
            (place.clone(), verdict, Vec::new())
        });
        let objects = futures::stream::iter(each).buffered(AT_ONCE).collect().await;
        Report { objects, is_verbose: self.context.options.is_verbose }
    }
}

/// How to free a claim from these pods.
fn advice(pods: &[&Object]) -> Option<String> {
    let first = pods.first()?;
    let (namespace, names) = (first.namespace(), Vec::from_iter(pods.iter().map(|pod| pod.name())));
    let delete = format!("kubectl delete pod {} -n {namespace}", names.join(" "));
    let set = first.controller().filter(|owner| owner["kind"] == "StatefulSet");
    let steps = match set.and_then(|owner| owner["name"].as_str()) {
        // Scaling it down could delete its other claims.
        Some(set) => {
            format!("kubectl delete sts {set} -n {namespace} --cascade=orphan && {delete}")
        }
        None => delete,
    };
    let why = set.map_or("", |_| {
        ", and a StatefulSet would replace it with an empty one, so delete that too and undelete it last"
    });
    Some(format!(
        "it stays while a pod uses it{why}. Once its volume has the policy Retain: {steps}"
    ))
}
