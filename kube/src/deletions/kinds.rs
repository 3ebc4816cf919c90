//! What Kubernetes and Helm do when objects of certain kinds are deleted.

use serde_json::Value;

use crate::Object;
use crate::layout::{ACCOUNTS, CLAIMS, DEFINITIONS, NAMESPACES, Place, SERVICES};

/// How the names of Helm's records begin.
const RECORD: &str = "sh.helm.release.v1.";
/// Folders whose objects come and go by themselves.
const SHORT_LIVED: [&str; 6] = [
    "events",
    "leases",
    "leasecandidates",
    "ipaddresses",
    "certificatesigningrequests",
    "volumeattachments",
];

/// Folders from which controllers delete all day.
pub const REPLACED: [&str; 6] =
    ["pods", "replicasets", "controllerrevisions", "jobs", "endpointslices", "services/endpoints"];

/// Whether the objects in a folder come and go by themselves.
pub fn is_short_lived(folder: &str) -> bool {
    SHORT_LIVED.contains(&folder)
}

/// Whether the objects in a folder take others with them, and may be terminating for long.
pub fn is_container(folder: &str) -> bool {
    [NAMESPACES, DEFINITIONS].contains(&folder)
}

/// Whether an object lies in a namespace, or is of a definition.
pub fn is_inside(container: &Place, [folder, namespace, _]: [&str; 3]) -> bool {
    match &*container.folder {
        NAMESPACES => namespace == container.name,
        DEFINITIONS => folder
            .split_once('/')
            .is_some_and(|(group, plural)| container.name.split_once('.') == Some((plural, group))),
        _ => false,
    }
}

/// The Helm release that an object belongs to or records, as its namespace and name.
pub(crate) fn release_of(object: &Object) -> Option<(String, String)> {
    let names = match is_release_record(object) {
        true => (object.namespace(), object.label("name")),
        // Controllers copy annotations to what they make.
        false if object.controller().is_some() => return None,
        false => (
            object.annotation("meta.helm.sh/release-namespace"),
            object.annotation("meta.helm.sh/release-name"),
        ),
    };
    (!names.1.is_empty()).then(|| (names.0.to_owned(), names.1.to_owned()))
}

/// Whether it is a Secret or ConfigMap in which Helm keeps one version of a release.
pub(crate) fn is_release_record(object: &Object) -> bool {
    object.label("owner") == "helm" && object.name().starts_with(RECORD)
}

/// The Helm release of which a key names a version.
pub fn recorded_release(parts: [&str; 3]) -> Option<&str> {
    recorded_version(parts).map(|it| it.0)
}

/// The Helm release and the version that a key names.
pub(crate) fn recorded_version([folder, _, name]: [&str; 3]) -> Option<(&str, u64)> {
    let (release, version) = name.strip_prefix(RECORD)?.rsplit_once(".v")?;
    ["secrets", "configmaps"].contains(&folder).then_some((release, version.parse().ok()?))
}

/// Whether its deletion has begun. Helm notes that in a release's record before it deletes.
pub fn is_going(object: &Object) -> bool {
    object.is_terminating() || is_uninstalled(object)
}

/// Whether an owner is the pod that a StatefulSet removes along with this claim. Nothing makes such
/// a claim again. That of an ephemeral volume begins with the pod's name, and has no lasting files.
pub(crate) fn is_scaled_down_pod(object: &Object, owner: &Value) -> bool {
    let pod = owner["name"].as_str().filter(|_| owner["kind"] == "Pod");
    object.built_in_kind() == "PersistentVolumeClaim"
        && pod.is_some_and(|pod| object.name().ends_with(&format!("-{pod}")))
}

pub(crate) fn is_finished_pod(object: &Object) -> bool {
    object.built_in_kind() == "Pod"
        && ["Succeeded", "Failed"].contains(&object.text("/status/phase"))
}

/// The controller of Endpoints leaves no owner, but names a pod beside each address.
pub(crate) fn has_manual_addresses(object: &Object) -> bool {
    let has_no_pod = |subset: &Value| {
        let lists = [&subset["addresses"], &subset["notReadyAddresses"]];
        lists.into_iter().filter_map(Value::as_array).flatten().any(|it| it["targetRef"].is_null())
    };
    match object.built_in_kind() {
        "EndpointSlice" => object.controller().is_none(),
        "Endpoints" => object.list("/subsets").iter().any(has_no_pod),
        _ => false,
    }
}

/// The Service or the account that needs an object without being its owner.
pub(super) fn part_of(object: &Object) -> Option<Place> {
    let (folder, name) = match object.built_in_kind() {
        "Secret" => (ACCOUNTS, object.annotation("kubernetes.io/service-account.name")),
        _ if !has_manual_addresses(object) => return None,
        "Endpoints" => (SERVICES, object.name()),
        _ => (SERVICES, object.label("kubernetes.io/service-name")),
    };
    (!name.is_empty()).then(|| Place::new(folder, object.namespace(), name))
}

pub(super) fn is_uninstalled(object: &Object) -> bool {
    is_release_record(object) && object.label("status").starts_with("uninstall")
}

/// The claim with whose deletion Kubernetes destroys the disk of this volume.
pub(crate) fn destroyed_with(volume: &Object) -> Option<Place> {
    let claim = |field: &str| volume.text(&format!("/spec/claimRef/{field}"));
    let policy = volume.text("/spec/persistentVolumeReclaimPolicy");
    let is_destroyed = ["Delete", "Recycle"].contains(&policy) && !claim("name").is_empty();
    (volume.built_in_kind() == "PersistentVolume" && is_destroyed)
        .then(|| Place::new(CLAIMS, claim("namespace"), claim("name")))
}
