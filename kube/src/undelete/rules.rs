//! What each kind needs so that it comes back and stays: its turn, its form, or to be left to a
//! controller. Each rule answers something that the API server or a controller does otherwise.

use serde_json::{Value, json};

use super::fields::is_empty;
use super::storage::snapshots;
use super::{Options, operators};
use crate::deletions::{is_finished_pod, is_scaled_down_pod};
use crate::layout::{Place, SERVICES};
use crate::{Object, State};

/// Gives [`super::MANAGER`] a field in an object that has none.
pub(super) const PLACEHOLDER: &str = "holdfast.io/undeleting";
/// Why most objects are skipped.
pub(super) const MADE: &str = "a controller makes it";
/// A finished Job with less time to live is not created.
const SHORTEST_LIFE_MS: i64 = 300_000;

/// The order of creation. What a controller would make anew comes before that controller's object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    Definition,
    Namespace,
    /// Before any pod that a policy is to protect, and any token of an account.
    Policy,
    /// Before bindings, which only one who has a role's rights may make without it.
    Role,
    Volume,
    Data,
    /// Before the pods that they limit, but after the data, which may be older than a limit.
    Limit,
    History,
    ReplicaSet,
    Workload,
    /// An operator finds all that it had made.
    Custom,
    /// An operator must not see its custom resources without their status.
    OperatorReplicaSet,
    Operator,
    Autoscaler,
    /// These call services, which must be there.
    Extension,
}

impl Stage {
    pub(super) fn has_pods(self) -> bool {
        matches!(self, Stage::ReplicaSet | Stage::Workload) || self.is_of_operators()
    }

    pub(super) fn is_of_operators(self) -> bool {
        matches!(self, Stage::OperatorReplicaSet | Stage::Operator)
    }
}

pub(super) fn stage(old: &Object) -> Stage {
    match old.built_in_kind() {
        "CustomResourceDefinition" => Stage::Definition,
        "Namespace" => Stage::Namespace,
        "NetworkPolicy" | "ServiceAccount" => Stage::Policy,
        "Role" | "ClusterRole" => Stage::Role,
        "PersistentVolume" => Stage::Volume,
        "ControllerRevision" => Stage::History,
        "ReplicaSet" | "ReplicationController" => Stage::ReplicaSet,
        "Pod" | "Deployment" | "StatefulSet" | "DaemonSet" | "Job" | "CronJob" => Stage::Workload,
        "" => Stage::Custom,
        "ResourceQuota" | "LimitRange" => Stage::Limit,
        "HorizontalPodAutoscaler" => Stage::Autoscaler,
        "APIService" => Stage::Extension,
        kind if kind.ends_with("WebhookConfiguration") || kind.ends_with("PolicyBinding") => {
            Stage::Extension
        }
        _ => Stage::Data,
    }
}

pub(super) fn is_finished(job: &Object) -> bool {
    job.has_condition("Complete") || job.has_condition("Failed")
}

fn has_expired(job: &Object, now_ms: i64) -> bool {
    let times =
        job.list("/status/conditions").iter().filter_map(|it| it["lastTransitionTime"].as_str());
    let ended = times.filter_map(|it| it.parse::<jiff::Timestamp>().ok()).max();
    let life = job.json["spec"]["ttlSecondsAfterFinished"].as_i64();
    ended.zip(life).is_some_and(|(ended, life)| {
        ended.as_millisecond().saturating_add(life.saturating_mul(1000)) < now_ms + SHORTEST_LIFE_MS
    })
}

/// Why an object is not created.
pub(super) fn reason_to_skip(
    old: &Object,
    state: &State,
    options: &Options,
) -> Option<&'static str> {
    let controller = old.controller().and_then(|it| it["kind"].as_str());
    let has_selector = || {
        let service = state.object(&Place::new(SERVICES, old.namespace(), old.name()));
        service.is_some_and(|it| it.json["spec"]["selector"].is_object())
    };
    Some(match old.built_in_kind() {
        _ if old.is_terminating() => "it was being deleted already",
        "Event"
        | "Lease"
        | "LeaseCandidate"
        | "CertificateSigningRequest"
        | "PodCertificateRequest" => "it is short-lived",
        _ if is_finished_pod(old) => "it had finished",
        "Pod" | "EndpointSlice" if controller.is_some() => MADE,
        "VolumeAttachment" | "IPAddress" | "CSIStorageCapacity" | "CSINode" | "ResourceSlice" => {
            MADE
        }
        "ConfigMap" if old.name() == "kube-root-ca.crt" => MADE,
        "Endpoints" if has_selector() => MADE,
        _ if old.owners().iter().any(|it| {
            it["kind"] == "Pod" && it["apiVersion"] == "v1" && !is_scaled_down_pod(old, it)
        }) && is_of_lost_pod(old, state) =>
        {
            MADE
        }
        "Job" if is_finished(old) && has_expired(old, options.now_ms) => "its time to live is over",
        "Job" if !is_finished(old) && controller == Some("CronJob") => {
            "its CronJob starts the next one"
        }
        _ => return None,
    })
}

/// Whether it is made for a pod: such claims and addresses are made again with the pod.
fn is_of_lost_pod(old: &Object, state: &State) -> bool {
    let pod =
        |owner: &Value| state.object(&Place::new("pods", old.namespace(), owner["name"].as_str()?));
    let is_made = old.controller().is_some() || old.built_in_kind().is_empty();
    is_made || old.owners().iter().filter_map(pod).any(|pod| pod.controller().is_some())
}

pub(super) fn remove(object: &mut Value, pointer: &str, names: &[&str]) -> bool {
    let Some(Value::Object(fields)) = object.pointer_mut(pointer) else { return false };
    names.iter().filter(|name| fields.remove(**name).is_some()).count() > 0
}

/// Whether someone had written `spec.nodeName`. The scheduler's choice has no field manager.
fn is_pinned(pod: &Object) -> bool {
    pod.list("/metadata/managedFields")
        .iter()
        .any(|it| it["fieldsV1"]["f:spec"].get("f:nodeName").is_some())
}

pub(super) fn is_token(secret: &Object) -> bool {
    secret.built_in_kind() == "Secret"
        && secret.text("/type") == "kubernetes.io/service-account-token"
}

/// The labels that have a Job's UID.
pub(super) const JOB_LABELS: [&str; 2] = ["controller-uid", "batch.kubernetes.io/controller-uid"];

/// An object without what its cluster gave it, so that it can be created or applied.
pub fn portable(old: &Object) -> Value {
    let mut new = old.json.clone();
    let given = ["uid", "resourceVersion", "generation", "creationTimestamp", "selfLink"];
    remove(&mut new, "/metadata", &given);
    remove(&mut new, "/metadata", &["deletionTimestamp", "deletionGracePeriodSeconds"]);
    remove(&mut new, "/metadata", &["ownerReferences", "managedFields"]);
    remove(&mut new, "", &["status"]);
    let annotations = "/metadata/annotations";
    remove(&mut new, annotations, &[PLACEHOLDER]);
    match old.built_in_kind() {
        "Pod" => {
            remove(&mut new, "/spec", &["ephemeralContainers", "priority"]);
            remove(&mut new, "/spec", if is_pinned(old) { &[] } else { &["nodeName"] });
        }
        // With these the claim counts as one that has lost its volume.
        "PersistentVolumeClaim" => {
            remove(
                &mut new,
                annotations,
                &["pv.kubernetes.io/bind-completed", "pv.kubernetes.io/bound-by-controller"],
            );
        }
        // A volume that names a claim which is gone is released, and its driver may destroy it.
        "PersistentVolume" if new["spec"].is_object() => {
            remove(&mut new, "/spec/claimRef", &["uid", "resourceVersion"]);
            new["spec"]["persistentVolumeReclaimPolicy"] = "Retain".into();
        }
        "Secret" if is_token(old) => {
            remove(&mut new, annotations, &["kubernetes.io/service-account.uid"]);
            remove(&mut new, "/data", &["token", "ca.crt"]);
        }
        "Job" if old.json["spec"]["manualSelector"] != true => {
            remove(&mut new, "/spec", &["selector"]);
            for labels in ["/metadata/labels", "/spec/template/metadata/labels"] {
                remove(&mut new, labels, &JOB_LABELS);
            }
        }
        _ => {}
    }
    new
}

/// What is sent to create an object.
pub(super) fn for_creation(old: &Object) -> Value {
    let mut new = portable(old);
    match (old.built_in_kind(), old.json.get("status")) {
        // It must not run before it has its status.
        ("Job", _) if new["spec"].is_object() => new["spec"]["suspend"] = true.into(),
        ("", _) if snapshots::is_content(old) => new = snapshots::imported(old),
        // Without a status subresource, the status is a field like any other.
        ("", Some(status)) if operators::has_status(old) => new["status"] = status.clone(),
        _ => {}
    }
    let has_content = |(name, value): (&String, &Value)| {
        !["apiVersion", "kind", "metadata", "status"].contains(&&**name) && !is_empty(value)
    };
    if !new.as_object().into_iter().flatten().any(has_content) {
        let mut annotations =
            new["metadata"]["annotations"].as_object().cloned().unwrap_or_default();
        annotations.insert(PLACEHOLDER.to_owned(), json!("true"));
        new["metadata"]["annotations"] = annotations.into();
    }
    new
}

/// Takes from a Service the addresses that the API server's message calls taken, and says which.
pub(super) fn give_up_address(service: &mut Value, message: &str) -> Option<&'static str> {
    let names = |field: &str| message.contains(&format!("spec.{field}"));
    if names("clusterIP") && remove(service, "/spec", &["clusterIP", "clusterIPs"]) {
        return Some("its cluster IP is not free, so it has a new one");
    }
    if message.contains("requested HealthCheck NodePort")
        && remove(service, "/spec", &["healthCheckNodePort"])
    {
        return Some("its health check port is not free, so it has a new one");
    }
    let count = service["spec"]["ports"].as_array().map_or(0, Vec::len);
    let taken = (0..count).find(|at| names(&format!("ports[{at}].nodePort")))?;
    let number = service["spec"]["ports"][taken].get("nodePort")?.clone();
    // TCP and UDP can share one, and the message names only the first.
    for at in 0..count {
        if service["spec"]["ports"][at].get("nodePort") == Some(&number) {
            remove(service, &format!("/spec/ports/{at}"), &["nodePort"]);
        }
    }
    Some("a node port is not free, so it has a new one")
}

/// What the operator should know of an object that is created.
pub(super) fn note(old: &Object) -> Option<String> {
    Some(match old.built_in_kind() {
        "Job" if !is_finished(old) && old.json["spec"]["suspend"] != true => format!(
            "it had not finished, and stays suspended; to run it from its start: kubectl -n {} \
             patch job {} -p '{{\"spec\":{{\"suspend\":false}}}}'",
            old.namespace(),
            old.name()
        ),
        "Secret" if is_token(old) => "it gets a new token; the old one is refused".to_owned(),
        "Service" if old.text("/spec/type") == "LoadBalancer" => {
            "its load balancer may get a new address".to_owned()
        }
        "" if snapshots::is_content(old) && old.text("/spec/deletionPolicy") != "Retain" => {
            "its deletion policy becomes Retain".to_owned()
        }
        "PersistentVolume" if old.text("/spec/persistentVolumeReclaimPolicy") != "Retain" => {
            "its reclaim policy becomes Retain".to_owned()
        }
        _ => return None,
    })
}

/// What `live` still lacks of the readiness that `old` had.
pub(super) fn unready(old: &Object, live: &Object) -> Option<String> {
    let (ready, wanted) = match old.built_in_kind() {
        "Deployment" | "StatefulSet" | "ReplicaSet" | "ReplicationController" => {
            ("/status/readyReplicas", live.number("/spec/replicas"))
        }
        "DaemonSet" => {
            ("/status/numberReady", live.number("/status/desiredNumberScheduled").max(1))
        }
        "Pod" if old.has_condition("Ready") && !live.has_condition("Ready") => {
            return Some(format!("it is {} and not ready", live.text("/status/phase")));
        }
        "PersistentVolumeClaim" | "PersistentVolume" if old.text("/status/phase") == "Bound" => {
            // A claim for a new volume may wait for its first pod.
            let is_bound = live.text("/status/phase") == "Bound";
            let is_new = old.built_in_kind() != "PersistentVolume"
                && live.text("/spec/volumeName").is_empty();
            return (!is_bound && !is_new)
                .then(|| format!("it is {}, not Bound", live.text("/status/phase")));
        }
        "" if snapshots::is_snapshot_or_content(old) => return snapshots::unready(old, live),
        "" if old.has_condition("Ready") && !live.has_condition("Ready") => {
            return Some("its condition Ready is not true".to_owned());
        }
        "APIService" if old.has_condition("Available") && !live.has_condition("Available") => {
            return Some("it is not available".to_owned());
        }
        _ => return None,
    };
    let (has, had) = (live.number(ready), old.number(ready).min(wanted));
    (has < had).then(|| format!("{has} of {had} pods are ready"))
}
