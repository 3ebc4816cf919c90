//! Saves the disks first. With the policy Delete, Kubernetes destroys a disk as soon as its claim
//! is gone, and a snapshot as soon as its VolumeSnapshot is. A plan may have to wait for just that.
//!
//! The policy stays Retain afterwards, since whatever deleted the claim may do so again.

use std::collections::{BTreeMap, BTreeSet};

use futures::StreamExt;
use serde_json::json;

use super::cluster::{self, get_at, path_of};
use super::execute::{Setback, repeated};
use super::plan::Plan;
use super::report::Outcome;
use super::snapshots::{self, CONTENTS, SNAPSHOTS};
use super::volumes::volume_of;
use super::{AT_ONCE, workloads};
use crate::Object;
use crate::client::Method;
use crate::layout::{CLAIMS, NAMESPACES, Place, VOLUMES};
use crate::print::title;

/// A PersistentVolume or VolumeSnapshotContent whose data Kubernetes is about to destroy.
#[derive(Debug, Clone)]
pub(super) struct Risk {
    pub(super) place: Place,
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
    pub(super) fn describe(&self) -> String {
        let Terms { policy_name, data, .. } = terms(&self.place);
        format!(
            "its {policy_name} {} destroys the {data} once {} is gone, so it is set to Retain first",
            self.was,
            title(&self.user)
        )
    }
}

impl Plan<'_> {
    /// Finds the volumes at risk, whatever the plan does with their claims.
    pub(super) async fn find_risks(&mut self) {
        let doomed = self.doomed();
        let candidates = self.storage_in_question(&doomed).await;
        let looks = candidates.into_iter().map(async |place| {
            let live = get_at(self.client, self.state, &place).await;
            let risk = match &live {
                Ok(Some(storage)) => self.risk(&place, storage, &doomed).await,
                Ok(None) => None,
                Err(_) => self.risk_by_backup(&place, &doomed).await,
            };
            Some((risk?, live.err()))
        });
        let found: Vec<_> = futures::stream::iter(looks).buffered(AT_ONCE).collect().await;
        let mut may_patch = BTreeMap::new();
        for (risk, error) in found.into_iter().flatten() {
            let folder = risk.place.folder.clone();
            if !may_patch.contains_key(&folder) {
                let resource = self.state.resource(&folder);
                let missing = cluster::missing_verb(self.client, &resource, "", &["patch"]).await;
                may_patch.insert(folder.clone(), missing.is_none());
            }
            if error.is_none() && may_patch[&folder] {
                self.risks.push(risk);
                continue;
            }
            let Terms { policy_name, data, .. } = terms(&risk.place);
            self.warnings.push(format!(
                "{} has the {policy_name} {}, which destroys the {data} once {} is gone, and \
                 Holdfast cannot change that: {}. Have an administrator run now: {}",
                title(&risk.place),
                risk.was,
                title(&risk.user),
                error.map_or("the kubeconfig's user may not patch it".into(), |it| it.message),
                command(&risk.place, "Retain")
            ));
        }
    }

    /// The volumes and contents of the plan, of the claims that its pods mount, and of all that is
    /// in a terminating namespace, even if that is newer than the backup.
    async fn storage_in_question(&self, doomed: &BTreeSet<Place>) -> BTreeSet<Place> {
        let (mut users, mut storage) = (BTreeSet::new(), BTreeSet::new());
        for step in &self.steps {
            match &*step.place.folder {
                CLAIMS | SNAPSHOTS => drop(users.insert(step.place.clone())),
                VOLUMES | CONTENTS => drop(storage.insert(step.place.clone())),
                _ if step.is_missing() && step.stage.has_pods() => {
                    let Ok(old) = self.old(step) else { continue };
                    users.extend(workloads::references(&old).filter(|it| it.folder == CLAIMS));
                }
                _ => {}
            }
        }
        storage.extend(users.iter().filter_map(|user| storage_of(&self.state.object(user)?)));
        for namespace in doomed.iter().filter(|place| place.folder == NAMESPACES) {
            for folder in [CLAIMS, SNAPSHOTS] {
                let live = cluster::list(self.client, self.state, folder, &namespace.name).await;
                storage.extend(live.unwrap_or_default().iter().filter_map(storage_of));
            }
        }
        storage
    }

    async fn risk(
        &self,
        place: &Place,
        storage: &Object,
        doomed: &BTreeSet<Place>,
    ) -> Option<Risk> {
        let Terms { policy, reference, user_folder, .. } = terms(place);
        let text = |name: &str| storage.text(&format!("/spec/{reference}/{name}"));
        let was = storage.text(&format!("/spec/{policy}")).to_owned();
        if !["Delete", "Recycle"].contains(&&*was) || text("uid").is_empty() {
            return None;
        }
        let user = Place::new(user_folder, text("namespace"), text("name"));
        let stays = async |place: &Place, uid: Option<&str>| {
            let is_there =
                |it: Object| !it.is_terminating() && uid.is_none_or(|uid| uid == it.uid());
            !doomed.contains(place)
                && get_at(self.client, self.state, place)
                    .await
                    .map_or(true, |it| it.is_some_and(is_there))
        };
        let is_safe = !storage.is_terminating()
            && stays(&user, Some(text("uid"))).await
            && stays(&Place::new(NAMESPACES, "", &user.namespace), None).await;
        (!is_safe).then(|| Risk { place: place.clone(), user, was })
    }

    /// For a user who may not read volumes.
    async fn risk_by_backup(&self, place: &Place, doomed: &BTreeSet<Place>) -> Option<Risk> {
        self.risk(place, &self.state.object(place)?, doomed).await
    }

    /// Says which pods keep a terminating claim, since the plan would wait for them in vain.
    pub(super) async fn name_users_of_claims(&mut self) {
        let (doomed, mut pods) = (self.doomed(), BTreeMap::new());
        let is_held = |place: &Place| {
            place.folder == CLAIMS
                && doomed.contains(place)
                && !doomed.contains(&Place::new(NAMESPACES, "", &place.namespace))
        };
        for step in self.steps.iter_mut().filter(|step| is_held(&step.place)) {
            let namespace = &step.place.namespace;
            if !pods.contains_key(namespace) {
                let listed = cluster::list(self.client, self.state, "pods", namespace).await;
                pods.insert(namespace.clone(), listed.unwrap_or_default());
            }
            let holds = |pod: &&Object| {
                !pod.is_terminating()
                    && !pod.text("/spec/nodeName").is_empty()
                    && workloads::references(pod).any(|place| place == step.place)
            };
            step.advice = advice(&Vec::from_iter(pods[namespace].iter().filter(holds)));
        }
    }

    /// Sets the policies to Retain.
    pub(super) async fn retain(&self, tell: &dyn Fn(&str)) -> Vec<(Place, Outcome, Vec<String>)> {
        let each = self.risks.iter().map(async |Risk { place, was, .. }| {
            let Terms { policy, policy_name, .. } = terms(place);
            let path = path_of(self.state, place) + "?fieldManager=holdfast";
            let patch = json!({"spec": {policy: "Retain"}});
            let set = repeated(async || {
                match self.client.call(Method::PATCH, &path, Some(&patch)).await {
                    Ok(result) if result["spec"][policy] == "Retain" => Ok(()),
                    Ok(_) => Err(Setback::Final("the API server did not take it".to_owned())),
                    Err(error) if error.code == 404 => Err(Setback::Final("it is gone".to_owned())),
                    Err(error) => Err(error.into()),
                }
            });
            let outcome = match set.await {
                Ok(()) => {
                    tell(&format!("{} has the {policy_name} Retain now.", title(place)));
                    let back = command(place, was);
                    Outcome::Retained(format!("to set it back once it is bound again: {back}"))
                }
                Err(setback) => {
                    let reason = format!("it was not set to Retain: {}", setback.reason());
                    tell(&format!("WARNING: {}: {reason}", title(place)));
                    Outcome::Failed(reason)
                }
            };
            (place.clone(), outcome, Vec::new())
        });
        futures::stream::iter(each).buffered(AT_ONCE).collect().await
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
