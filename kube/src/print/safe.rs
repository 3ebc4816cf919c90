//! The fields of an object that can be shown to anybody who may know its name.
//!
//! A field is safe only if it belongs to a built-in kind and holds no free text: a number, a
//! quantity, a time, or a text that [`TEXTS`] lists. All else may hold a credential, also the
//! fields that a later Kubernetes adds.
//!
//! A map can have tokens as its names. So a name is safe only if a schema declares it, or if it
//! looks like that of a field and lies just below one that is known.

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
pub struct Position<'a>(Part<'a>);

#[derive(Clone, Copy)]
enum Part<'a> {
    /// An object of a built-in kind, with its message.
    BuiltIn(usize),
    /// Another object, with its OpenAPI schema or null.
    Custom(&'a Value),
    Metadata,
    /// Labels or annotations: the two lists of those with safe values.
    Entries([&'static str; 2]),
    Message(usize),
    /// The entries of a ConfigMap, whose names the API server checks.
    Files,
    Safe,
    /// The image of a container, which people mistype with a password in it.
    Image,
    /// A field whose value is not safe. It has an OpenAPI schema or null, and may be the first of
    /// which nothing else is known.
    Unsafe {
        schema: &'a Value,
        is_first: bool,
    },
}

const UNKNOWN: Part<'static> = Part::Unsafe { schema: &Value::Null, is_first: true };

fn lists(list: &str, word: &str) -> bool {
    list.split(' ').any(|own| own == word)
}

impl<'a> Position<'a> {
    /// The top of an object. `definition` is the CustomResourceDefinition of its kind, or null.
    pub fn of(object: &Value, definition: &'a Value) -> Position<'a> {
        let names = object["apiVersion"].as_str().zip(object["kind"].as_str());
        let version = names.and_then(|(version, _)| version.rsplit('/').next());
        let mut versions = definition["spec"]["versions"].as_array().into_iter().flatten();
        let declared = versions.find(|own| own["name"].as_str() == version).unwrap_or(&Value::Null);
        let custom = Part::Custom(&declared["schema"]["openAPIV3Schema"]);
        Position(names.and_then(|names| SCHEMA.message_of(names)).map_or(custom, Part::BuiltIn))
    }

    /// A field of the map that is here.
    #[must_use]
    pub fn field(self, name: &str) -> Position<'a> {
        let harmless = |path: &[&str]| harmless_fields(path).unwrap_or_default();
        let safe_if = |is_safe| if is_safe { Part::Safe } else { UNKNOWN };
        Position(match (self.0, name) {
            (Part::BuiltIn(_) | Part::Custom(_), "apiVersion" | "kind") | (Part::Safe, _) => {
                Part::Safe
            }
            (Part::BuiltIn(_) | Part::Custom(_), "metadata") => Part::Metadata,
            (Part::BuiltIn(message) | Part::Message(message), _) => {
                find(message, name).map_or(UNKNOWN, |(owner, field)| part(owner, field))
            }
            (Part::Custom(schema), _) => {
                Part::Unsafe { schema: property(schema, name), is_first: true }
            }
            (Part::Unsafe { schema, .. }, _) => {
                Part::Unsafe { schema: property(schema, name), is_first: false }
            }
            (Part::Metadata, "labels") => Part::Entries([harmless(&["metadata", name]), LABELS]),
            (Part::Metadata, "annotations") => {
                Part::Entries([harmless(&["metadata", name]), ANNOTATIONS])
            }
            (Part::Metadata, _) => safe_if(lists(harmless(&["metadata"]), name)),
            (Part::Entries(safe), _) => safe_if(safe.iter().any(|list| lists(list, name))),
            (Part::Files | Part::Image, _) => UNKNOWN,
        })
    }

    /// Whether a value that is no map or list may be shown here.
    pub fn shows(self, value: &Value) -> bool {
        match (self.0, value) {
            (Part::Image, Value::String(image)) => {
                image.split('@').skip(1).all(|digest| digest.starts_with("sha256:"))
            }
            _ => matches!(self.0, Part::Safe) || value.is_null(),
        }
    }

    /// Whether the names of a map may be shown here.
    pub fn shows_names(self, fields: &Map<String, Value>) -> bool {
        let is_plain = |name: &str| {
            name.len() <= MAX_NAME_BYTES
                && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_./".contains(&byte))
                && name.bytes().filter(u8::is_ascii_digit).count() <= MAX_DIGITS_IN_NAME
        };
        fields.keys().all(|name| match self.0 {
            Part::Entries(_) | Part::Files | Part::Safe => true,
            Part::BuiltIn(message) | Part::Message(message) => {
                is_plain(name) || find(message, name).is_some()
            }
            Part::Unsafe { schema, is_first } => {
                !property(schema, name).is_null() || is_first && is_plain(name)
            }
            Part::Custom(_) | Part::Metadata | Part::Image => is_plain(name),
        })
    }
}

/// The schema of a field of a map, or of the maps in a list; null if it is not declared.
fn property<'a>(schema: &'a Value, name: &str) -> &'a Value {
    schema.get("items").map_or(&schema["properties"][name], |items| property(items, name))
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

fn part(owner: &str, field: &Field) -> Part<'static> {
    let is_listed = lists(TEXTS, field.name) || lists(TEXTS, &format!("{owner}.{}", field.name));
    match (field.shape == Shape::Map, field.of) {
        _ if is_listed && field.name == "image" => Part::Image,
        (_, Type::Named(of)) if lists(SCALARS, of) || of == "string" && is_listed => Part::Safe,
        (true, _) if owner == "ConfigMap" => Part::Files,
        (true, _) | (false, Type::Named(_)) => UNKNOWN,
        (false, Type::Message(inner)) => match short_name(SCHEMA.message(inner).name) {
            "ObjectMeta" => Part::Metadata,
            _ => Part::Message(inner),
        },
    }
}
