//! The pods that an object starts, and what they use.

use serde_json::Value;

use super::stateful;
use crate::Object;
use crate::layout::{ACCOUNTS, CLAIMS, Place};

/// In a volume, a source of a projected volume, or a container's `env` and `envFrom`: where the
/// name of another object is, and the folder of that object.
const NAMES: [(&str, &str); 8] = [
    ("/persistentVolumeClaim/claimName", CLAIMS),
    ("/secret/secretName", "secrets"),
    ("/secret/name", "secrets"),
    ("/secretRef/name", "secrets"),
    ("/valueFrom/secretKeyRef/name", "secrets"),
    ("/configMap/name", "configmaps"),
    ("/configMapRef/name", "configmaps"),
    ("/valueFrom/configMapKeyRef/name", "configmaps"),
];

/// The metadata and spec of its pods; `None` if it starts none.
fn template(object: &Object) -> Option<&Value> {
    object.json.pointer(match object.built_in_kind() {
        "Pod" => "",
        "CronJob" => "/spec/jobTemplate/spec/template",
        "Deployment"
        | "StatefulSet"
        | "DaemonSet"
        | "Job"
        | "ReplicaSet"
        | "ReplicationController" => "/spec/template",
        _ => return None,
    })
}

pub(super) fn pod_spec(object: &Object) -> Option<&Value> {
    template(object)?.get("spec")
}

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// The service account of its pods.
pub(super) fn account(object: &Object) -> Option<Place> {
    let name = pod_spec(object)?["serviceAccountName"].as_str().filter(|name| !name.is_empty());
    Some(Place::new(ACCOUNTS, object.namespace(), name.unwrap_or("default")))
}

/// Something that pods use.
pub(super) struct Need {
    pub(super) place: Place,
    pub(super) usage: Use,
}

/// What happens without it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Use {
    /// The pods do not start.
    Required,
    /// They start without it.
    Optional,
    /// A StatefulSet makes an empty claim for a pod that had one.
    StartedClaim,
    /// It makes one for a pod that had not started yet.
    NewClaim,
}

/// Whether writing it can start a pod. A Job returns finished or suspended.
pub(super) fn starts_pods(object: &Object) -> bool {
    let spec = &object.json["spec"];
    spec["replicas"] != 0 && spec["suspend"] != true && object.built_in_kind() != "Job"
}

/// The Secrets, ConfigMaps, claims and the account that its pods use, each once.
pub(super) fn needs(object: &Object) -> Vec<Need> {
    let spec = pod_spec(object).unwrap_or(&Value::Null);
    let projected = items(&spec["volumes"]).flat_map(|it| items(&it["projected"]["sources"]));
    let containers = items(&spec["initContainers"]).chain(items(&spec["containers"]));
    let variables = containers.flat_map(|it| items(&it["env"]).chain(items(&it["envFrom"])));
    let named = items(&spec["volumes"]).chain(projected).chain(variables).flat_map(|source| {
        NAMES.iter().filter_map(|(pointer, folder)| {
            let (reference, field) = pointer.rsplit_once('/')?;
            let reference = source.pointer(reference)?;
            let usage = if reference["optional"] == true { Use::Optional } else { Use::Required };
            Some((*folder, &reference[field], usage))
        })
    });
    let pulled =
        items(&spec["imagePullSecrets"]).map(|own| ("secrets", &own["name"], Use::Optional));
    let mut all = Vec::from_iter(named.chain(pulled).filter_map(|(folder, name, usage)| {
        Some((Place::new(folder, object.namespace(), name.as_str()?), usage))
    }));
    all.extend(account(object).filter(|own| own.name != "default").map(|own| (own, Use::Required)));
    if object.built_in_kind() == "StatefulSet" {
        let started = object.number("/status/replicas");
        let usage = |before| if before < started { Use::StartedClaim } else { Use::NewClaim };
        all.extend(stateful::claims(object).map(|(before, claim)| (claim, usage(before))));
    }
    all.sort();
    all.dedup_by(|later, first| later.0 == first.0);
    all.into_iter().map(|(place, usage)| Need { place, usage }).collect()
}

/// Where those are.
pub(super) fn references(object: &Object) -> impl Iterator<Item = Place> + use<> {
    needs(object).into_iter().map(|need| need.place)
}

/// Whether a Service selects its pods.
pub(super) fn serves(object: &Object, service: &Object) -> bool {
    let selector = service.json["spec"]["selector"].as_object().filter(|it| !it.is_empty());
    let Some((template, selector)) = template(object).zip(selector) else { return false };
    object.namespace() == service.namespace()
        && selector.iter().all(|(name, value)| template["metadata"]["labels"][name] == *value)
}
