//! Gives an object that exists its old content, and finds out whether that content stays.
//!
//! That the API server took a write proves little. An admission webhook may have changed it, and a
//! controller may change it back a moment later.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::fields::{self, Field, content, differing, is_empty};
use super::rules::{PLACEHOLDER, is_token, portable, remove};
use super::storage::snapshots;
use super::{MANAGER, OVERWRITER, cluster, nodes};
use crate::Object;
use crate::client::{ApiError, Client, Method};

/// How often a write may collide with one of the status.
pub(crate) const MAX_ATTEMPTS: usize = 10;
/// How the fields begin in which controllers count an object's versions.
const COUNTERS: [&str; 2] = [
    "metadata.annotations.deployment.kubernetes.io/",
    "metadata.annotations.deprecated.daemonset.template.generation",
];
/// The field managers of Kubernetes itself. In k3s all of its programs have one name.
pub(crate) const CONTROL_PLANE: [&str; 5] = [
    "kube-controller-manager",
    "clusterrole-aggregation-controller",
    "kube-scheduler",
    "kubelet",
    "k3s",
];

/// Why an object is left as it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Untouched {
    /// An overwrite is not meant for such objects.
    Exempt(&'static str),
    /// It was asked for, and needs the operator's hand.
    Refused(&'static str),
    /// The API server does not let it change, so only a new object can have the content.
    Fixed(&'static str),
}

/// Who writes, and how.
#[derive(Clone, Copy)]
pub(crate) struct Writer<'a> {
    pub(crate) client: &'a Client,
    /// The field manager.
    pub(crate) manager: &'a str,
    /// Otherwise a field that the cluster does not know fails the request.
    pub(crate) drops_unknown_fields: bool,
    /// The manager is recorded even if the write only removes fields.
    pub(crate) leaves_trace: bool,
    /// The API server stores nothing.
    pub(crate) is_dry_run: bool,
}

/// Why an overwrite has written nothing.
pub(crate) enum Unwritten {
    Api(ApiError),
    /// The object is gone or going.
    Deleted,
    /// It is not as the plan has seen it.
    Changed,
}

/// The values that an overwrite has changed. It has no `Debug`, since they may be a Secret's.
#[derive(Clone)]
pub(crate) struct Written {
    manager: String,
    changed: Vec<(Field, Value)>,
    /// The fields that kept their value although the request had another.
    refused: Vec<Field>,
}

impl Writer<'_> {
    pub(crate) async fn send(
        &self,
        method: Method,
        path: &str,
        body: &Value,
    ) -> Result<Object, ApiError> {
        let validation = if self.drops_unknown_fields { "Ignore" } else { "Strict" };
        let dry_run = if self.is_dry_run { "&dryRun=All" } else { "" };
        let path =
            format!("{path}?fieldManager={}&fieldValidation={validation}{dry_run}", self.manager);
        Ok(self.client.call(method, &path, Some(body)).await?.into())
    }

    /// The field managers of an object, and this one. The API server drops a manager without a
    /// field, so it gets an annotation that the object does not have.
    fn with_own_entry(&self, live: &Object) -> Value {
        let others = live.list("/metadata/managedFields").iter();
        let own = json!({"manager": self.manager, "operation": "Update",
            "apiVersion": live.api_version(), "time": format!("{:.0}", jiff::Timestamp::now()),
            "fieldsType": "FieldsV1",
            "fieldsV1": {"f:metadata": {"f:annotations": {"f:holdfast.io/reverted": {}}}}});
        others.filter(|entry| entry["manager"] != self.manager).cloned().chain([own]).collect()
    }

    /// Replaces the content of an object, and returns the result. `wanted` gets the present object,
    /// and gives the content, or `None` if the plan does not hold for that object.
    pub(crate) async fn overwrite(
        &self,
        path: &str,
        wanted: impl Fn(&Object) -> Option<Object>,
    ) -> Result<(Object, Written), Unwritten> {
        for _ in 0..MAX_ATTEMPTS {
            let live = cluster::get(self.client, path).await.map_err(Unwritten::Api)?;
            let live = live.filter(|live| !live.is_terminating()).ok_or(Unwritten::Deleted)?;
            let sent = for_replacement(&wanted(&live).ok_or(Unwritten::Changed)?, &live).into();
            let Object { mut json, .. } = Object::clone(&sent);
            if self.leaves_trace {
                json["metadata"]["managedFields"] = self.with_own_entry(&live);
            }
            let result = match self.send(Method::PUT, path, &json).await {
                Err(error) if error.code == 409 => continue,
                answer => answer.map_err(Unwritten::Api)?,
            };
            let mut written = Written::new(self.manager, &live, &sent, &result);
            written
                .refused
                .retain(|field| !self.drops_unknown_fields || !field.of(&live.json).is_null());
            return Ok((result, written));
        }
        Err(Unwritten::Changed)
    }
}

/// Gives the fields of an object to these managers. With a `version`, only if it still has that.
pub(crate) async fn set_managers(
    client: &Client,
    path: &str,
    managers: Vec<Value>,
    version: Option<&str>,
) -> Result<Object, ApiError> {
    // An empty list would change nothing; one empty entry clears it.
    let managers = if managers.is_empty() { json!([{}]) } else { managers.into() };
    let mut metadata = json!({"managedFields": managers, "annotations": {PLACEHOLDER: null}});
    if let Some(version) = version {
        metadata["resourceVersion"] = version.into();
    }
    // Under another manager, since an empty map of annotations would count as its field.
    let (path, patch) = (format!("{path}?fieldManager=holdfast"), json!({"metadata": metadata}));
    client.call(Method::PATCH, &path, Some(&patch)).await.map(Object::from)
}

impl Written {
    fn new(manager: &str, before: &Object, sent: &Object, result: &Object) -> Written {
        let [before, sent, result] = [before, sent, result].map(content);
        let changes = |after: &Value| {
            let is_counter = |field: &Field| COUNTERS.iter().any(|start| field.starts_with(start));
            differing(&before, after).into_iter().filter(move |field| !is_counter(field))
        };
        let with_value = |field: Field| (field.clone(), field.of(&result).clone());
        // The API server fills in what a request leaves out.
        let is_refused =
            |field: &Field| !is_empty(field.of(&sent)) && field.of(&result) == field.of(&before);
        Written {
            manager: manager.to_owned(),
            changed: changes(&result).map(with_value).collect(),
            refused: changes(&sent).filter(is_refused).collect(),
        }
    }

    /// Says which of the values `live` does not have, and which field manager has changed them.
    /// `None` if it has them all.
    pub(crate) fn reversal(&self, live: &Object) -> Option<String> {
        let now = content(live);
        let lost =
            self.changed.iter().filter(|(field, value)| field.differs(value, field.of(&now)));
        let lost = Vec::from_iter(lost.map(|(field, _)| field));
        if !lost.is_empty() {
            return Some(blame(&lost, live, &self.manager));
        }
        let refused = fields::named(&self.refused).join(", ");
        (!refused.is_empty())
            .then(|| format!("the API server or an admission webhook did not take {refused}"))
    }
}

/// The same for an object that was created. Its labels and annotations, what its owner or
/// Kubernetes itself sets, and an autoscaler's number of replicas are expected to change.
pub(super) fn replaced_values(old: &Object, live: &Object) -> Option<String> {
    let is_foreign = |entry: &&Value| {
        let manager = entry["manager"].as_str().unwrap_or_default();
        ![MANAGER, OVERWRITER].contains(&manager)
            && !CONTROL_PLANE.contains(&manager)
            && entry["subresource"].is_null()
    };
    let was = content(old);
    let mut found = differing(&was, &content(live));
    found.retain(|field| {
        !field.starts_with("metadata.")
            && !is_empty(field.of(&was))
            && field.managers(live).iter().any(is_foreign)
    });
    (!found.is_empty() && old.controller().is_none())
        .then(|| blame(&Vec::from_iter(&found), live, MANAGER))
}

fn blame(lost: &[&Field], live: &Object, own: &str) -> String {
    let last_writer = |field: &&Field| {
        let others = field.managers(live).into_iter().filter(|entry| entry["manager"] != own);
        others.max_by_key(|entry| entry["time"].as_str())?["manager"].as_str()
    };
    let managers = BTreeSet::from_iter(lost.iter().filter_map(last_writer));
    let names = fields::named(lost.iter().copied()).join(", ");
    match Vec::from_iter(managers.iter().map(|name| format!("{name:?}"))).join(" and ") {
        // A write that only removes fields leaves no trace.
        managers if managers.is_empty() => format!("something has changed {names} again"),
        managers => format!("the field manager {managers} has changed {names} again"),
    }
}

/// Why an object that exists keeps its content.
pub(crate) fn reason_not_to_overwrite(old: &Object, live: &Object) -> Option<Untouched> {
    let policy = old.text("/spec/persistentVolumeClaimRetentionPolicy/whenScaled");
    let replicas = |set: &Object| set.json["spec"]["replicas"].as_i64();
    let loses_pods = replicas(old) < replicas(live)
        || old.json["spec"]["ordinals"] != live.json["spec"]["ordinals"];
    let is_headless = |it: &Object| it.text("/spec/clusterIP") == "None";
    match old.built_in_kind() {
        "PersistentVolume" | "PersistentVolumeClaim" => {
            Some(Untouched::Exempt("volumes and PVCs are never overwritten"))
        }
        "" if snapshots::is_snapshot_or_content(old) => {
            Some(Untouched::Exempt("snapshots of volumes are never overwritten"))
        }
        "StatefulSet" if policy == "Delete" && loses_pods => {
            Some(Untouched::Refused("its old number of replicas could have PVCs deleted"))
        }
        "Pod" | "Job" => Some(Untouched::Exempt("pods and Jobs cannot be changed")),
        "ConfigMap" | "Secret" if live.json["immutable"] == true => {
            Some(Untouched::Fixed("it is immutable"))
        }
        "Secret" if is_token(old) => {
            Some(Untouched::Exempt("its token belongs to the present account"))
        }
        "Service" if is_headless(old) != is_headless(live) => {
            Some(Untouched::Fixed("a Service cannot become headless, or stop being so"))
        }
        _ => None,
    }
}

/// What is sent to replace the content of `live`. It keeps its identity, owners and addresses.
fn for_replacement(old: &Object, live: &Object) -> Value {
    let mut new = portable(old);
    for name in ["uid", "resourceVersion", "ownerReferences", "finalizers"] {
        new["metadata"][name] = live.json["metadata"][name].clone();
    }
    if let Some(status) = live.json.get("status") {
        new["status"] = status.clone();
    }
    if old.built_in_kind() == "Service" {
        remove(&mut new, "/spec", &["clusterIP", "clusterIPs"]);
    }
    for name in nodes::NETWORK_FIELDS.into_iter().filter(|_| old.built_in_kind() == "Node") {
        new["spec"][name] = live.json["spec"][name].clone();
    }
    new
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deployment(image: &str, revision: &str, manager: &str) -> Object {
        let container = json!({"k:{\"name\":\"c\"}": {"f:image": {}}});
        let other = json!({"k:{\"name\":\"other\"}": {"f:image": {}}});
        let entry = |manager: &str, time: &str, containers: Value| {
            let fields = json!({"f:spec": {"f:containers": containers}});
            json!({"manager": manager, "time": time, "fieldsV1": fields})
        };
        Object::from(json!({"apiVersion": "apps/v1", "kind": "Deployment",
            "metadata": {"annotations": {"deployment.kubernetes.io/revision": revision},
                "managedFields": [entry(manager, "1", container), entry("bystander", "2", other)]},
            "spec": {"containers": [{"name": "other", "image": "x"}, {"name": "c", "image": image}]}}))
    }

    #[test]
    fn a_reversal_names_the_manager_of_the_field_and_ignores_counters() {
        let (bad, good) = (deployment("bad", "2", "flux"), deployment("good", "1", "ours"));
        let written = Written::new("ours", &bad, &good, &good);
        assert_eq!(written.reversal(&deployment("good", "3", "ours")), None);
        assert_eq!(
            written.reversal(&bad).unwrap(),
            "the field manager \"flux\" has changed spec.containers[1].image again"
        );
        let mutated = Written::new("ours", &bad, &good, &bad).reversal(&bad).unwrap();
        assert!(mutated.ends_with("did not take spec.containers[1].image"), "{mutated}");
    }

    #[test]
    fn a_created_object_may_be_changed_only_by_kubernetes() {
        let old = deployment("good", "1", "helm");
        assert!(replaced_values(&old, &deployment("bad", "1", "flux")).is_some());
        for manager in [MANAGER, "kube-controller-manager"] {
            assert_eq!(replaced_values(&old, &deployment("other", "2", manager)), None);
        }
    }
}
