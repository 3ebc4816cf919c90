//! The documents from which a client learns the version and the resources of a cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};

use crate::State;
use crate::resources::{Resource, preference};

/// The media type of the documents that have all resources, so that a client needs two requests.
pub(super) const AGGREGATED: &str =
    "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
pub(super) const VERBS: [&str; 3] = ["get", "list", "watch"];

type Versions = BTreeMap<String, Vec<Arc<Resource>>>;

/// The resources that are served, by group and version.
pub(super) struct Discovery {
    groups: Vec<(String, Versions)>,
    release: String,
}

impl Discovery {
    /// A built-in resource has the version in which it is stored. Without objects it has its stable
    /// version, if there is one.
    pub(super) fn of(state: &State) -> Discovery {
        let mut groups: Vec<(String, Versions)> = Vec::new();
        for resource in state.resources.iter().filter(|it| !it.kind.is_empty()) {
            let mut versions = resource.versions.clone();
            if !resource.is_custom {
                let example =
                    state.entries(&resource.folder, None).take(8).find_map(|it| it.metadata().ok());
                let stored =
                    example.and_then(|it| it.api_version().rsplit('/').next().map(str::to_owned));
                let is_stable = |it: &String| it.bytes().skip(1).all(|it| it.is_ascii_digit());
                versions = Vec::from_iter(stored.or(versions.into_iter().find(is_stable)));
            }
            for version in versions {
                let at =
                    groups.iter().position(|it| it.0 == resource.group).unwrap_or(groups.len());
                groups.extend(
                    (at == groups.len()).then(|| (resource.group.clone(), BTreeMap::new())),
                );
                groups[at].1.entry(version).or_default().push(resource.clone());
            }
        }
        // kubectl prints a category in the order of discovery.
        let first = ["pods", "replicationcontrollers"];
        let core = groups.iter_mut().flat_map(|it| it.1.values_mut());
        core.for_each(|it| it.sort_by_key(|it| (!first.contains(&&*it.plural), it.plural.clone())));
        // etcd does not have the API server's release. No kubelet is newer than it.
        let nodes = state.entries("minions", None).take(8).filter_map(|it| it.object().ok());
        let kubelet = nodes.map(|it| it.text("/status/nodeInfo/kubeletVersion").to_owned()).max();
        let newest = include_str!("../../schema/releases.txt").lines().last().unwrap_or_default();
        let release =
            kubelet.filter(|it| it.starts_with("v1.")).unwrap_or(newest.replacen("v0", "v1", 1));
        Discovery { groups, release }
    }

    pub(super) fn resources(&self, group: &str, version: &str) -> Option<&[Arc<Resource>]> {
        self.groups.iter().find(|it| it.0 == group)?.1.get(version).map(Vec::as_slice)
    }

    fn group(&self, name: &str) -> Option<Value> {
        let mut versions = Vec::from_iter(self.groups.iter().find(|it| it.0 == name)?.1.keys());
        versions.sort_by_key(|it| preference(it));
        let entry =
            |version| json!({"groupVersion": format!("{name}/{version}"), "version": version});
        let versions = Vec::from_iter(versions.into_iter().map(entry));
        Some(json!({"kind": "APIGroup", "apiVersion": "v1", "name": name,
            "preferredVersion": versions.first(), "versions": versions}))
    }

    fn list(&self, group: &str, version: &str) -> Option<Value> {
        let entry = |it: &Arc<Resource>| {
            json!({"name": it.plural, "singularName": it.singular, "kind": it.kind,
                "namespaced": it.is_namespaced, "shortNames": it.short_names,
                "categories": it.categories, "verbs": VERBS})
        };
        let resources = self.resources(group, version)?;
        Some(json!({"kind": "APIResourceList", "apiVersion": "v1",
            "groupVersion": resources.first()?.api_version(version),
            "resources": Vec::from_iter(resources.iter().map(entry))}))
    }

    /// The [`AGGREGATED`] document at a path, if it has one.
    pub(super) fn aggregated(&self, path: &[&str]) -> Option<Value> {
        let is_core = match path {
            ["api"] => true,
            ["apis"] => false,
            _ => return None,
        };
        let version = |(version, resources): (&String, &Vec<Arc<Resource>>)| {
            let resources = Vec::from_iter(resources.iter().map(|it| {
                json!({"resource": it.plural, "singularResource": it.singular,
                    "responseKind": {"group": it.group, "version": version, "kind": it.kind},
                    "scope": if it.is_namespaced { "Namespaced" } else { "Cluster" },
                    "shortNames": it.short_names, "categories": it.categories, "verbs": VERBS})
            }));
            json!({"version": version, "freshness": "Current", "resources": resources})
        };
        let groups = self.groups.iter().filter(|it| it.0.is_empty() == is_core).map(|(name, all)| {
            let mut all = Vec::from_iter(all);
            all.sort_by_key(|it| preference(it.0));
            json!({"metadata": {"name": name}, "versions": Vec::from_iter(all.into_iter().map(version))})
        });
        Some(json!({"kind": "APIGroupDiscoveryList", "apiVersion": "apidiscovery.k8s.io/v2",
            "items": Vec::from_iter(groups)}))
    }

    /// The document at a path, if it is one of these.
    pub(super) fn document(&self, path: &[&str]) -> Option<Value> {
        match *path {
            // Generated clients, such as Python's, refuse a document without these fields.
            ["version"] => Some(json!({"major": "1", "minor": self.release.split('.').nth(1),
                "gitVersion": self.release, "gitCommit": "", "gitTreeState": "", "buildDate": "",
                "goVersion": "", "compiler": "", "platform": ""})),
            ["api"] => Some(
                json!({"kind": "APIVersions", "versions": ["v1"], "serverAddressByClientCIDRs": []}),
            ),
            ["api", version] => self.list("", version),
            ["apis"] => {
                let named = self.groups.iter().filter(|it| !it.0.is_empty());
                let groups = Vec::from_iter(named.filter_map(|it| self.group(&it.0)));
                Some(json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": groups}))
            }
            ["apis", group] => self.group(group),
            ["apis", group, version] => self.list(group, version),
            _ => None,
        }
    }
}
