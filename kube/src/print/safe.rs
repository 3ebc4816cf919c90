//! The fields of an object that can be shown to anybody who may know its name.
//!
//! A field is safe only if it belongs to a built-in kind and holds no free text: a number, a
//! quantity, a time, or a text that [`TEXTS`] lists. All else may hold a credential, also the
//! fields that a later Kubernetes adds.

use serde_json::{Map, Value};

use super::secret::harmless_fields;
use crate::schema::{Field, Rule, SCHEMA, Shape, Type};

/// Names, addresses and choices from a fixed set. `Message.field` is safe only in that message.
const TEXTS: &str = "\
    name namespace uid kind apiVersion apiGroup group version resource key operator effect type \
    status phase protocol appProtocol scope scopes scopeName strategy \
    Container.image EphemeralContainerCommon.image ContainerStatus.image imagePullPolicy \
    restartPolicy dnsPolicy preemptionPolicy concurrencyPolicy podManagementPolicy completionMode \
    terminationMessagePolicy terminationMessagePath schedule timeZone qosClass add drop \
    serviceAccount serviceAccountName nodeName schedulerName priorityClassName runtimeClassName \
    secretName claimName serviceName containerName volumeName ingressClassName \
    matchLabels nodeSelector ServiceSpec.selector ReplicationControllerSpec.selector \
    LabelSelectorRequirement.values NodeSelectorRequirement.values Taint.value Toleration.value \
    topologyKey whenUnsatisfiable namespaces ObjectFieldSelector.fieldPath \
    mountPath medium storageClassName accessModes volumeMode volumeBindingMode reclaimPolicy \
    persistentVolumeReclaimPolicy provisioner driver fsType whenDeleted whenScaled \
    clusterIP clusterIPs externalIPs loadBalancerIP loadBalancerSourceRanges ipFamilies \
    ipFamilyPolicy sessionAffinity externalTrafficPolicy internalTrafficPolicy ip podIP hostIP \
    podCIDR podCIDRs cidr except policyTypes pathType IngressRule.host IngressTLS.hosts \
    verbs apiGroups apiVersions resources resourceNames nonResourceURLs operations \
    failurePolicy matchPolicy sideEffects plural singular shortNames listKind storedVersions \
    kubeletVersion";
/// Beside those that are harmless even on a Secret.
const LABELS: &str = "pod-template-hash controller-revision-hash kubernetes.io/metadata.name \
    kubernetes.io/hostname kubernetes.io/os kubernetes.io/arch topology.kubernetes.io/zone \
    topology.kubernetes.io/region pod-security.kubernetes.io/enforce";
const ANNOTATIONS: &str = "deployment.kubernetes.io/revision kubectl.kubernetes.io/restartedAt";
/// The types that hold no free text. The text of an `IntOrString` names a port or a percentage.
const SCALARS: &str = "bool int32 int64 Quantity IntOrString Time MicroTime";
const MAX_NAME_BYTES: usize = 63;
/// As in `sha256`. Tokens have more.
const MAX_DIGITS_IN_NAME: usize = 3;

/// A place in an object. The items of a list are in the place of the list.
#[derive(Clone, Copy)]
pub struct Position(Part);

#[derive(Clone, Copy)]
enum Part {
    /// An object, with its message if its kind is built in.
    Object(Option<usize>),
    Metadata,
    /// Labels or annotations: the two lists of those with safe values.
    Entries([&'static str; 2]),
    Message(usize),
    /// The entries of a ConfigMap, whose names the API server checks.
    Files,
    Safe,
    Unknown,
}

fn lists(list: &str, word: &str) -> bool {
    list.split(' ').any(|own| own == word)
}

impl Position {
    /// The top of an object.
    pub fn of(object: &Value) -> Position {
        let names = object["apiVersion"].as_str().zip(object["kind"].as_str());
        Position(Part::Object(names.and_then(|names| SCHEMA.message_of(names))))
    }

    /// A field of the map that is here.
    #[must_use]
    pub fn field(self, name: &str) -> Position {
        let harmless = |path: &[&str]| harmless_fields(path).unwrap_or_default();
        let safe_if = |is_safe| if is_safe { Part::Safe } else { Part::Unknown };
        Position(match (self.0, name) {
            (Part::Object(_), "apiVersion" | "kind") | (Part::Safe, _) => Part::Safe,
            (Part::Object(_), "metadata") => Part::Metadata,
            (Part::Object(Some(message)) | Part::Message(message), _) => {
                find(message, name).map_or(Part::Unknown, |(owner, field)| part(owner, field))
            }
            (Part::Metadata, "labels") => Part::Entries([harmless(&["metadata", name]), LABELS]),
            (Part::Metadata, "annotations") => {
                Part::Entries([harmless(&["metadata", name]), ANNOTATIONS])
            }
            (Part::Metadata, _) => safe_if(lists(harmless(&["metadata"]), name)),
            (Part::Entries(safe), _) => safe_if(safe.iter().any(|list| lists(list, name))),
            (Part::Object(None) | Part::Files | Part::Unknown, _) => Part::Unknown,
        })
    }

    /// Whether a value that is no map or list may be shown here.
    pub fn shows(self, value: &Value) -> bool {
        matches!(self.0, Part::Safe) || value.is_null()
    }

    /// Whether the names of a map may be shown here. Elsewhere they must look like those of fields,
    /// since a map can also have tokens or URLs as its names.
    pub fn shows_names(self, fields: &Map<String, Value>) -> bool {
        let is_plain = |name: &String| {
            name.len() <= MAX_NAME_BYTES
                && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_./".contains(&byte))
                && name.bytes().filter(u8::is_ascii_digit).count() <= MAX_DIGITS_IN_NAME
        };
        let is_known = |name: &String| match self.0 {
            Part::Entries(_) | Part::Files | Part::Safe => true,
            Part::Object(Some(message)) | Part::Message(message) => find(message, name).is_some(),
            _ => false,
        };
        fields.keys().all(|name| is_plain(name) || is_known(name))
    }
}

/// A field, and the name of the message that declares it.
fn find(message: usize, name: &str) -> Option<(&'static str, &'static Field)> {
    let message = SCHEMA.message(message);
    message.fields.iter().find_map(|field| match (field.rule, field.of) {
        (Rule::Inline, Type::Message(inner)) => find(inner, name),
        _ => (field.name == name).then(|| (short_name(message.name), field)),
    })
}

fn short_name(message: &str) -> &str {
    message.rsplit('.').next().unwrap_or(message)
}

fn part(owner: &str, field: &Field) -> Part {
    let is_listed = lists(TEXTS, field.name) || lists(TEXTS, &format!("{owner}.{}", field.name));
    match (field.shape == Shape::Map, field.of) {
        (_, Type::Named(of)) if lists(SCALARS, of) || of == "string" && is_listed => Part::Safe,
        (true, _) if owner == "ConfigMap" => Part::Files,
        (true, _) | (false, Type::Named(_)) => Part::Unknown,
        (false, Type::Message(inner)) => match short_name(SCHEMA.message(inner).name) {
            "ObjectMeta" => Part::Metadata,
            _ => Part::Message(inner),
        },
    }
}
