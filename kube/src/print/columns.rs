//! The columns that `kubectl get` shows for each kind.

mod cells;
mod pod;

use serde_json::Value;

use super::jsonpath::{Path, text};
use crate::Object;
use crate::resources::Resource;
pub(crate) use cells::pairs;
use cells::*;

/// Where the text of a cell comes from. Most have a JSON pointer.
#[derive(Clone)]
enum Cell {
    /// The value, or else this text.
    Field(&'static str, &'static str),
    /// The entries of some lists or maps.
    Count(&'static [&'static str]),
    /// The time since a timestamp, or else this text.
    Since(&'static str, &'static str),
    Labels(&'static str),
    Selector(&'static str),
    /// This field of each container of the pod template.
    Containers(&'static str),
    /// Gets the time from which ages are counted.
    Computed(fn(&Object, i64) -> String),
    /// A column of a custom resource, and whether it is a date.
    Custom(Path, bool),
}

use Cell::{Computed, Containers, Count, Field, Labels, Selector, Since};

/// A heading and its cell. `+` before a heading means that only `-o wide` shows it.
type Row = (&'static str, Cell);

const NAME: Row = ("Name", Field("/metadata/name", ""));
const AGE: Row = ("Age", Since("/metadata/creationTimestamp", "<unknown>"));
const CONTAINERS: Row = ("+Containers", Containers("name"));
const IMAGES: Row = ("+Images", Containers("image"));
const SELECTOR: Row = ("+Selector", Selector("/spec/selector"));
const STORAGE_CLASS: Row = ("StorageClass", Computed(storage_class));
const ATTRIBUTES: Row =
    ("VolumeAttributesClass", Field("/spec/volumeAttributesClassName", "<unset>"));
const VOLUME_MODE: Row = ("+VolumeMode", Field("/spec/volumeMode", "<unset>"));

/// Kinds, and their columns.
#[rustfmt::skip]
const KINDS: &[(&str, &[Row])] = &[
    ("Pod", &[NAME, ("Ready", Computed(pod::ready)), ("Status", Computed(pod::status)),
        ("Restarts", Computed(pod::restarts)), AGE, ("+IP", Field("/status/podIP", "<none>")),
        ("+Node", Field("/spec/nodeName", "<none>")),
        ("+Nominated Node", Field("/status/nominatedNodeName", "<none>")),
        ("+Readiness Gates", Computed(pod::gates))]),
    ("Deployment", &[NAME, ("Ready", Computed(ready_replicas)),
        ("Up-to-date", Field("/status/updatedReplicas", "0")),
        ("Available", Field("/status/availableReplicas", "0")), AGE, CONTAINERS, IMAGES, SELECTOR]),
    ("ReplicaSet ReplicationController", &[NAME, ("Desired", Field("/spec/replicas", "0")),
        ("Current", Field("/status/replicas", "0")), ("Ready", Field("/status/readyReplicas", "0")),
        AGE, CONTAINERS, IMAGES, SELECTOR]),
    ("StatefulSet", &[NAME, ("Ready", Computed(ready_replicas)), AGE, CONTAINERS, IMAGES]),
    ("DaemonSet", &[NAME, ("Desired", Field("/status/desiredNumberScheduled", "0")),
        ("Current", Field("/status/currentNumberScheduled", "0")),
        ("Ready", Field("/status/numberReady", "0")),
        ("Up-to-date", Field("/status/updatedNumberScheduled", "0")),
        ("Available", Field("/status/numberAvailable", "0")),
        ("Node Selector", Labels("/spec/template/spec/nodeSelector")),
        AGE, CONTAINERS, IMAGES, SELECTOR]),
    ("Job", &[NAME, ("Status", Computed(job_status)), ("Completions", Computed(completions)),
        ("Duration", Computed(job_duration)), AGE, CONTAINERS, IMAGES, SELECTOR]),
    ("CronJob", &[NAME, ("Schedule", Field("/spec/schedule", "")),
        ("Timezone", Field("/spec/timeZone", "<none>")), ("Suspend", Computed(suspend)),
        ("Active", Count(&["/status/active"])),
        ("Last Schedule", Since("/status/lastScheduleTime", "<none>")), AGE, CONTAINERS, IMAGES,
        ("+Selector", Selector("/spec/jobTemplate/spec/selector"))]),
    ("ControllerRevision", &[NAME, ("Controller", Computed(controller)),
        ("Revision", Field("/revision", "0")), AGE]),
    ("HorizontalPodAutoscaler", &[NAME, ("Reference", Computed(scale_target)),
        ("Targets", Computed(metrics)), ("MinPods", Field("/spec/minReplicas", "<unset>")),
        ("MaxPods", Field("/spec/maxReplicas", "0")),
        ("Replicas", Field("/status/currentReplicas", "0")), AGE]),
    ("PodDisruptionBudget", &[NAME, ("Min Available", Field("/spec/minAvailable", "N/A")),
        ("Max Unavailable", Field("/spec/maxUnavailable", "N/A")),
        ("Allowed Disruptions", Field("/status/disruptionsAllowed", "0")), AGE]),
    ("Service", &[NAME, ("Type", Field("/spec/type", "")),
        ("Cluster-IP", Field("/spec/clusterIP", "<none>")), ("External-IP", Computed(external_ips)),
        ("Port(s)", Computed(service_ports)), AGE, ("+Selector", Labels("/spec/selector"))]),
    ("Endpoints", &[NAME, ("Endpoints", Computed(endpoints)), AGE]),
    ("EndpointSlice", &[NAME, ("AddressType", Field("/addressType", "")),
        ("Ports", Computed(slice_ports)), ("Endpoints", Computed(slice_addresses)), AGE]),
    ("Ingress", &[NAME, ("Class", Field("/spec/ingressClassName", "<none>")),
        ("Hosts", Computed(hosts)), ("Address", Computed(balancers)),
        ("Ports", Computed(ingress_ports)), AGE]),
    ("NetworkPolicy", &[NAME, ("Pod-Selector", Selector("/spec/podSelector")), AGE]),
    ("ConfigMap", &[NAME, ("Data", Count(&["/data", "/binaryData"])), AGE]),
    ("Secret", &[NAME, ("Type", Field("/type", "")), ("Data", Count(&["/data"])), AGE]),
    ("ServiceAccount", &[NAME, ("Secrets", Count(&["/secrets"])), AGE]),
    ("Namespace", &[NAME, ("Status", Field("/status/phase", "")), AGE]),
    ("ResourceQuota", &[NAME, ("Request", Computed(|it, _| quota(it, false))),
        ("Limit", Computed(|it, _| quota(it, true))), AGE]),
    ("Node", &[NAME, ("Status", Computed(node_status)), ("Roles", Computed(roles)), AGE,
        ("Version", Field("/status/nodeInfo/kubeletVersion", "")),
        ("+Internal-IP", Computed(|it, _| node_address(it, "InternalIP"))),
        ("+External-IP", Computed(|it, _| node_address(it, "ExternalIP"))),
        ("+OS-Image", Field("/status/nodeInfo/osImage", "<unknown>")),
        ("+Kernel-Version", Field("/status/nodeInfo/kernelVersion", "<unknown>")),
        ("+Container-Runtime", Field("/status/nodeInfo/containerRuntimeVersion", "<unknown>"))]),
    ("PersistentVolume", &[NAME, ("Capacity", Field("/spec/capacity/storage", "")),
        ("Access Modes", Computed(|it, _| access_modes(it.list("/spec/accessModes")))),
        ("Reclaim Policy", Field("/spec/persistentVolumeReclaimPolicy", "")),
        ("Status", Computed(phase)), ("Claim", Computed(claim)), STORAGE_CLASS, ATTRIBUTES,
        ("Reason", Field("/status/reason", "")), AGE, VOLUME_MODE]),
    ("PersistentVolumeClaim", &[NAME, ("Status", Computed(phase)),
        ("Volume", Field("/spec/volumeName", "")), ("Capacity", Computed(claimed_capacity)),
        ("Access Modes", Computed(|it, _| access_modes(it.list("/status/accessModes")))),
        STORAGE_CLASS, ATTRIBUTES, AGE, VOLUME_MODE]),
    ("StorageClass", &[("Name", Computed(class_name)), ("Provisioner", Field("/provisioner", "")),
        ("ReclaimPolicy", Field("/reclaimPolicy", "Delete")),
        ("VolumeBindingMode", Field("/volumeBindingMode", "Immediate")),
        ("AllowVolumeExpansion", Field("/allowVolumeExpansion", "false")), AGE]),
    ("Event", &[("Last Seen", Computed(last_seen)), ("Type", Field("/type", "")),
        ("Reason", Field("/reason", "")), ("Object", Computed(involved)),
        ("+Subobject", Field("/involvedObject/fieldPath", "")), ("+Source", Computed(source)),
        ("Message", Computed(|it, _| it.text("/message").trim().to_owned())),
        ("+First Seen", Computed(first_seen)), ("+Count", Computed(event_count)),
        ("+Name", Field("/metadata/name", ""))]),
    ("RoleBinding ClusterRoleBinding", &[NAME, ("Role", Computed(role)), AGE,
        ("+Users", Computed(|it, _| subjects(it, "User"))),
        ("+Groups", Computed(|it, _| subjects(it, "Group"))),
        ("+ServiceAccounts", Computed(|it, _| subjects(it, "ServiceAccount")))]),
    ("Role ClusterRole CustomResourceDefinition LimitRange",
        &[NAME, ("Created At", Field("/metadata/creationTimestamp", ""))]),
    ("Lease", &[NAME, ("Holder", Field("/spec/holderIdentity", "")), AGE]),
    ("PriorityClass", &[NAME, ("Value", Field("/value", "0")),
        ("Global-Default", Field("/globalDefault", "false")), AGE,
        ("PreemptionPolicy", Field("/preemptionPolicy", ""))]),
    ("MutatingWebhookConfiguration ValidatingWebhookConfiguration",
        &[NAME, ("Webhooks", Count(&["/webhooks"])), AGE]),
];

/// One column.
pub(crate) struct Column {
    pub(crate) name: String,
    /// Only `-o wide` shows it.
    pub(crate) is_wide: bool,
    cell: Cell,
}

/// The columns of one resource.
pub(crate) struct Columns(Vec<Column>);

impl Columns {
    pub(crate) fn of(resource: &Resource, version: &str) -> Columns {
        let column = |(name, cell): &Row| Column {
            name: name.trim_start_matches('+').to_owned(),
            is_wide: name.starts_with('+'),
            cell: cell.clone(),
        };
        let custom = |it: &Value| {
            let path = it["jsonPath"].as_str()?.parse().ok()?;
            let (name, is_wide) =
                (it["name"].as_str()?.to_owned(), it["priority"].as_i64() > Some(0));
            Some(Column { name, is_wide, cell: Cell::Custom(path, it["type"] == "date") })
        };
        if let Some(Value::Array(own)) = resource.columns.get(version) {
            return Columns(
                [column(&NAME)].into_iter().chain(own.iter().filter_map(custom)).collect(),
            );
        }
        let is_own =
            |kinds: &str| !resource.is_custom && kinds.split(' ').any(|it| it == resource.kind);
        let rows = KINDS.iter().find(|it| is_own(it.0)).map_or(&[NAME, AGE][..], |it| it.1);
        Columns(rows.iter().map(column).collect())
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Column> {
        self.0.iter()
    }

    /// The row of an object, with ages counted from `now_ms`.
    pub(crate) fn cells(&self, object: &Object, now_ms: i64) -> Vec<String> {
        let at = |pointer| object.json.pointer(pointer).unwrap_or(&Value::Null);
        let cell = |column: &Column| match &column.cell {
            Field(pointer, unset) => or(shown(at(pointer)), unset),
            Count(pointers) => {
                let maps = pointers.iter().filter_map(|it| at(it).as_object().map(|it| it.len()));
                maps.chain(pointers.iter().map(|it| object.list(it).len()))
                    .sum::<usize>()
                    .to_string()
            }
            Since(pointer, unset) => or(since(at(pointer), now_ms), unset),
            Labels(pointer) => pairs(at(pointer)),
            Selector(pointer) if object.kind() == "ReplicationController" => pairs(at(pointer)),
            Selector(pointer) => selector(at(pointer)),
            Containers(field) => {
                let spec = if object.kind() == "CronJob" { "/spec/jobTemplate" } else { "" };
                each(object.list(&format!("{spec}/spec/template/spec/containers")), field).join(",")
            }
            Computed(compute) => compute(object, now_ms),
            Cell::Custom(path, is_date) => match path.find(&object.json).first() {
                Some(date) if *is_date => or(since(date, now_ms), "<invalid>"),
                found => found.map(|it| text(it)).unwrap_or_default(),
            },
        };
        self.iter().map(cell).collect()
    }
}
