//! The resources of a cluster, and the names by which kubectl's users know them.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use serde_json::Value;

use crate::Object;
use crate::schema::SCHEMA;

/// The plural, and the folder where it is another one.
const FOLDERS: [(&str, &str); 7] = [
    ("apiservices", "apiregistration.k8s.io/apiservices"),
    ("customresourcedefinitions", crate::layout::DEFINITIONS),
    ("endpoints", "services/endpoints"),
    ("ingresses", "ingress"),
    ("nodes", "minions"),
    ("replicationcontrollers", "controllers"),
    ("services", "services/specs"),
];
/// The plural, and its short names.
const SHORT_NAMES: &str = "certificatesigningrequests:csr configmaps:cm cronjobs:cj \
    customresourcedefinitions:crd customresourcedefinitions:crds daemonsets:ds deployments:deploy \
    endpoints:ep events:ev horizontalpodautoscalers:hpa ingresses:ing ipaddresses:ip \
    limitranges:limits namespaces:ns networkpolicies:netpol nodes:no persistentvolumeclaims:pvc \
    persistentvolumes:pv poddisruptionbudgets:pdb pods:po priorityclasses:pc replicasets:rs \
    replicationcontrollers:rc resourcequotas:quota serviceaccounts:sa services:svc \
    statefulsets:sts storageclasses:sc volumeattributesclasses:vac";
/// The category `all`.
const ALL: &str = "pods replicationcontrollers services daemonsets deployments replicasets \
    statefulsets horizontalpodautoscalers cronjobs jobs";
/// Groups whose objects are stored as those of another group.
const SECOND_NAMES: [&str; 2] = ["events.k8s.io", "extensions"];

static BUILT_IN: LazyLock<Resources> = LazyLock::new(built_in);

/// A collection of objects of one kind.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Resource {
    /// Empty for the core group.
    pub group: String,
    /// The versions in which its objects can be shown, the preferred one first.
    pub versions: Vec<String>,
    /// The kind of its objects.
    pub kind: String,
    /// Its name in URLs.
    pub plural: String,
    /// Its name for one object.
    pub singular: String,
    /// Such as `deploy`.
    pub short_names: Vec<String>,
    /// Such as `all`.
    pub categories: Vec<String>,
    /// Whether its objects belong to namespaces.
    pub is_namespaced: bool,
    /// Its folder in etcd.
    pub folder: String,
    /// Whether a CustomResourceDefinition describes it.
    pub is_custom: bool,
    /// That definition's `additionalPrinterColumns`, by version.
    pub columns: BTreeMap<String, Value>,
}

/// The resources of one cluster: the built-in ones first.
#[derive(Debug, Clone)]
pub struct Resources(Vec<Arc<Resource>>);

/// The order in which Kubernetes prefers versions: v2, v1, v2beta1, v1alpha1, and then others.
pub(crate) fn preference(version: &str) -> impl Ord + use<> {
    let number = |text: &str| text.parse::<u32>().ok();
    let parsed = version.strip_prefix('v').and_then(|rest| {
        let stage = |(word, rank): (&str, u8)| {
            let (major, minor) = rest.split_once(word)?;
            Some((rank, number(major)?, number(minor)?))
        };
        let stable = number(rest).map(|major| (2, major, 0));
        stable.or_else(|| [("beta", 1), ("alpha", 0)].into_iter().find_map(stage))
    });
    (Reverse(parsed), version.to_owned())
}

fn built_in() -> Resources {
    let mut found = BTreeMap::<(&str, &str), Resource>::new();
    for ((api_version, kind), entry) in &SCHEMA.kinds {
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        let Some(is_namespaced) = entry.is_namespaced else { continue };
        if !SECOND_NAMES.contains(&group) && *kind != "ComponentStatus" {
            let new = || Resource { is_namespaced, ..Resource::of_kind(group, kind) };
            found.entry((group, kind)).or_insert_with(new).versions.push(version.to_owned());
        }
    }
    let mut all = Vec::from_iter(found.into_values());
    all.iter_mut().for_each(|it| it.versions.sort_by_key(|version| preference(version)));
    Resources(all.into_iter().map(Arc::new).collect())
}

impl Resource {
    fn of_kind(group: &str, kind: &str) -> Resource {
        let singular = kind.to_lowercase();
        let plural = match singular.strip_suffix('y') {
            Some(stem) => format!("{stem}ies"),
            None if singular.ends_with("ss") => format!("{singular}es"),
            None if singular.ends_with('s') => singular.clone(),
            None => format!("{singular}s"),
        };
        let short = SHORT_NAMES.split(' ').filter_map(|pair| pair.split_once(':'));
        let is_extension = group.starts_with("api") || group.starts_with("admission");
        let category = match ALL.split(' ').any(|it| it == plural) {
            true => Some("all"),
            false => is_extension.then_some("api-extensions"),
        };
        Resource {
            group: group.to_owned(),
            kind: kind.to_owned(),
            short_names: short.filter(|it| it.0 == plural).map(|it| it.1.to_owned()).collect(),
            categories: Vec::from_iter(category.map(str::to_owned)),
            folder: FOLDERS.iter().find(|it| it.0 == plural).map_or(&*plural, |it| it.1).to_owned(),
            plural,
            singular,
            ..Resource::default()
        }
    }

    /// The resource that a CustomResourceDefinition describes. Only a webhook could convert objects
    /// whose versions differ in more than their names, so then it has only the stored version.
    pub fn of_definition(definition: &Object) -> Resource {
        let words = |pointer| {
            let list = definition.list(pointer).iter();
            list.filter_map(|it| it.as_str().map(str::to_owned)).collect()
        };
        let needs_webhook = definition.text("/spec/conversion/strategy") == "Webhook";
        let mut columns = BTreeMap::new();
        for version in definition.list("/spec/versions") {
            if version[if needs_webhook { "storage" } else { "served" }] == true {
                let name = version["name"].as_str().unwrap_or_default().to_owned();
                columns.insert(name, version["additionalPrinterColumns"].clone());
            }
        }
        let mut versions = Vec::from_iter(columns.keys().cloned());
        versions.sort_by_key(|version| preference(version));
        let (group, plural) =
            (definition.text("/spec/group"), definition.text("/spec/names/plural"));
        Resource {
            group: group.to_owned(),
            versions,
            kind: definition.text("/spec/names/kind").to_owned(),
            plural: plural.to_owned(),
            singular: definition.text("/spec/names/singular").to_owned(),
            short_names: words("/spec/names/shortNames"),
            categories: words("/spec/names/categories"),
            is_namespaced: definition.text("/spec/scope") == "Namespaced",
            folder: format!("{group}/{plural}"),
            is_custom: true,
            columns,
        }
    }

    /// What a folder's name and perhaps one of its objects say about a resource that nothing else
    /// describes.
    pub fn of_folder(folder: &str, is_namespaced: bool, example: Option<&Object>) -> Resource {
        let (group, plural) = folder.split_once('/').unwrap_or(("", folder));
        let version = example.and_then(|it| it.api_version().rsplit('/').next());
        Resource {
            group: example.map_or(group, Object::group).to_owned(),
            versions: Vec::from_iter(version.map(str::to_owned)),
            kind: example.map_or("", Object::kind).to_owned(),
            plural: plural.to_owned(),
            singular: example.map_or(plural, Object::kind).to_lowercase(),
            is_namespaced,
            folder: folder.to_owned(),
            ..Resource::default()
        }
    }

    /// Group and version, as in `apiVersion`.
    pub fn api_version(&self, version: &str) -> String {
        if self.group.is_empty() { version.to_owned() } else { format!("{}/{version}", self.group) }
    }

    /// One of its names with the group after it, as in `deployment.apps`.
    pub fn qualified(&self, name: &str) -> String {
        if self.group.is_empty() { name.to_owned() } else { format!("{name}.{}", self.group) }
    }

    /// Whether `NAME`, `NAME.GROUP` or `NAME.VERSION.GROUP` means it.
    fn has_name(&self, word: &str, is_short: bool) -> bool {
        let (name, group) = word.split_once('.').unwrap_or((word, &self.group));
        let after_version = |version: &String| group.strip_prefix(version)?.strip_prefix('.');
        let is_group = group == self.group
            || self.versions.iter().any(|it| after_version(it) == Some(&self.group));
        let is_it = |it: &String| it.eq_ignore_ascii_case(name);
        is_group
            && match is_short {
                true => self.short_names.iter().any(is_it),
                false => [&self.plural, &self.singular, &self.kind].into_iter().any(is_it),
            }
    }
}

impl Resources {
    /// Those of all supported Kubernetes releases.
    pub fn built_in() -> &'static Resources {
        &BUILT_IN
    }

    /// Adds one, unless its folder has one.
    pub fn add(&mut self, resource: Resource) {
        if self.in_folder(&resource.folder).is_none() {
            self.0.push(Arc::new(resource));
        }
    }

    /// All of them.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Resource>> {
        self.0.iter()
    }

    /// The one that is stored in a folder.
    pub fn in_folder(&self, folder: &str) -> Option<&Arc<Resource>> {
        self.iter().find(|it| it.folder == folder)
    }

    /// The one with objects of this `apiVersion` and kind.
    pub fn of_kind(&self, api_version: &str, kind: &str) -> Option<&Arc<Resource>> {
        let group = api_version.split_once('/').map_or("", |(group, _)| group);
        self.iter().find(|it| it.group == group && it.kind == kind)
    }

    /// The first one with this name.
    pub fn named(&self, word: &str) -> Option<&Arc<Resource>> {
        [false, true]
            .into_iter()
            .find_map(|is_short| self.iter().find(|it| it.has_name(word, is_short)))
    }

    /// That one, or else those of the category.
    pub(crate) fn meant_by(&self, word: &str) -> Vec<Arc<Resource>> {
        let members = self.iter().filter(|it| it.categories.iter().any(|it| it == word));
        self.named(word).map_or_else(|| members.cloned().collect(), |it| vec![it.clone()])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resource_has_the_names_that_kubectl_takes() {
        let folder = |word| Resources::built_in().named(word).map(|it| it.folder.as_str());
        for word in ["deploy", "Deployment", "deployments.apps", "deployments.v1.apps"] {
            assert_eq!(folder(word), Some("deployments"), "{word}");
        }
        assert_eq!([folder("no"), folder("ing")], [Some("minions"), Some("ingress")]);
        assert_eq!([folder("deployments.example.com"), folder("all"), folder("")], [None; 3]);
        assert_eq!(Resources::built_in().meant_by("all").len(), 10);
    }

    #[test]
    fn stable_versions_are_preferred() {
        let mut versions = ["other", "v1alpha1", "v1", "v10beta1", "v2", "v2beta2", "v2beta1"];
        versions.sort_by_key(|it| preference(it));
        assert_eq!(versions, ["v2", "v1", "v10beta1", "v2beta2", "v2beta1", "v1alpha1", "other"]);
    }
}
