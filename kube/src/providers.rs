//! Which providers an API server tries on the values of a resource, by its EncryptionConfiguration.
//!
//! It takes the entries that name the resource, else those with `*.GROUP`, else those with `*.*`.
//! A value in clear needs `identity` among their providers, unless there is no such entry.

use holdfast_policies::document::{Node, read_document};

use crate::encryption::{Key, covers, keys_of, resources_of};
use crate::key_ids::{MARK, key_id};
use crate::resources::Resources;

struct Entry {
    resources: Vec<String>,
    keys: Vec<Key>,
    has_identity: bool,
    fault: Option<&'static str>,
}

/// The entries of one file.
pub struct Providers(Vec<Entry>);

/// The name of the resource that is stored in a folder, if it is known.
fn resource_in(folder: &str) -> Option<String> {
    match Resources::built_in().in_folder(folder) {
        Some(resource) => Some(resource.qualified(&resource.plural)),
        None => folder.split_once('/').map(|(group, plural)| format!("{plural}.{group}")),
    }
}

/// The common mistakes in an entry.
fn fault(entry: &Node) -> Option<&'static str> {
    let (providers, names) = (entry.field("providers").items(), resources_of(entry));
    let overlaps = |name: &String| names.iter().filter(|it| covers(it, name)).count() > 1;
    let has_cache = |kms: &Node| {
        kms.field("apiVersion").scalar() == Some("v2") && kms.field("cachesize").scalar().is_some()
    };
    if providers.iter().any(|it| matches!(it, Node::Map(fields) if fields.len() > 1)) {
        Some("an item of `providers` has several providers")
    } else if providers.iter().any(|it| has_cache(it.field("kms"))) {
        Some("a KMS v2 provider has a cachesize")
    } else if names.iter().any(overlaps) {
        Some("the resources of an entry overlap")
    } else {
        keys_of(entry)
            .iter()
            .any(|it| !it.is_sound())
            .then_some("a secret has a wrong length or is not base64")
    }
}

impl Providers {
    /// Reads a file; one that cannot be read has no entries.
    pub fn of(content: &[u8]) -> Providers {
        let entry = |entry: &Node| Entry {
            resources: resources_of(entry),
            keys: keys_of(entry),
            fault: fault(entry),
            has_identity: entry
                .field("providers")
                .items()
                .iter()
                .any(|it| matches!(it.field("identity"), Node::Map(_))),
        };
        let entries = |root: &Node| root.field("resources").items().iter().map(entry).collect();
        Providers(read_document(content).map(|it| entries(&it.root)).unwrap_or_default())
    }

    /// Why no API server starts with this file, as far as that is known here.
    pub fn fault(&self) -> Option<String> {
        let all = Vec::from_iter(self.0.iter().flat_map(|it| &it.resources));
        let is_masked = |(at, name): &(usize, &&String)| {
            all[..*at].iter().any(|earlier| earlier.starts_with("*.") && covers(earlier, name))
        };
        let masked = all.iter().enumerate().find(is_masked);
        let masked = masked.map(|it| format!("{:?} stands after a wildcard that covers it", it.1));
        self.0.iter().find_map(|it| it.fault).map(str::to_owned).or(masked)
    }

    fn entries_for(&self, name: &str) -> Vec<&Entry> {
        let group = format!("*.{}", name.split_once('.').map_or("", |it| it.1));
        let with = |pattern: &str| {
            Vec::from_iter(self.0.iter().filter(|it| it.resources.iter().any(|it| it == pattern)))
        };
        [name, &group, "*.*"].into_iter().map(with).find(|it| !it.is_empty()).unwrap_or_default()
    }

    /// What the file lacks for the value of this etcd key, which lies in `folder`.
    pub fn lacking(&self, folder: &str, key: &[u8], value: &[u8]) -> Option<String> {
        let name = resource_in(folder)?;
        let all = self.entries_for(&name);
        match value.starts_with(MARK) {
            true if all.iter().flat_map(|it| &it.keys).any(|it| it.opens(key, value)) => None,
            true => Some(format!("the key {} for {name}", key_id(value).unwrap_or_default())),
            false => lacks_identity(&all).then(|| format!("the provider identity for {name}")),
        }
    }

    /// The providers that this file must also list for a folder, whose values name this key or are
    /// in clear.
    ///
    /// # Errors
    /// The id, if it is that of a KMS plugin in another entry. A plugin may stand only once.
    pub fn to_add(&self, folder: &str, id: Option<&str>) -> Result<Vec<Key>, String> {
        let Some(name) = resource_in(folder) else { return Ok(Vec::new()) };
        let own = self.entries_for(&name);
        let Some(id) = id else {
            return Ok(Vec::from_iter(
                lacks_identity(&own).then(|| Key::identity().only_for(&name)),
            ));
        };
        let listed = Vec::from_iter(own.iter().flat_map(|it| &it.keys).filter(|it| it.has_id(id)));
        let all =
            self.0.iter().flat_map(|it| &it.keys).filter(|it| it.has_id(id) && listed.is_empty());
        all.map(|it| it.plugin.is_none().then(|| it.only_for(&name)).ok_or_else(|| id.to_owned()))
            .collect()
    }
}

fn lacks_identity(entries: &[&Entry]) -> bool {
    !entries.is_empty() && !entries.iter().any(|it| it.has_identity)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encryption::{keys_in, with_keys};

    const PLUGIN: &str = "{kms: {apiVersion: v2, name: p}}";
    const CLEAR: &str = "{identity: {}}";

    fn file(entries: &[(&str, &str)]) -> Providers {
        let entry = |(name, providers): &(&str, &str)| {
            format!("- {{resources: ['{name}'], providers: [{providers}]}}\n")
        };
        Providers::of(
            format!("resources:\n{}", String::from_iter(entries.iter().map(entry))).as_bytes(),
        )
    }

    #[test]
    fn only_the_most_specific_entries_count() {
        let sealed =
            |it: &Providers, folder| it.lacking(folder, b"", b"k8s:enc:kms:v2:p:").is_none();
        let clear = |it: &Providers, folder| it.lacking(folder, b"", b"k8s\0").is_none();
        let exempt = file(&[("configmaps", CLEAR), ("*.apps", CLEAR), ("*.*", PLUGIN)]);
        for (folder, is_sealed) in
            [("configmaps", false), ("deployments", false), ("secrets", true), ("a.b/cs", true)]
        {
            assert_eq!((sealed(&exempt, folder), clear(&exempt, folder)), (is_sealed, !is_sealed));
        }
        let twice = file(&[("secrets", PLUGIN), ("secrets", CLEAR)]);
        assert!(sealed(&twice, "secrets") && clear(&twice, "secrets"));
        assert!(clear(&twice, "pods") && !sealed(&twice, "pods") && !sealed(&twice, "events"));
        assert_eq!((exempt.fault(), twice.fault()), (None, None));
    }

    #[test]
    fn common_mistakes_are_found() {
        for (entries, fault) in [
            (&[("*.", PLUGIN), ("secrets", CLEAR)][..], "stands after a wildcard"),
            (&[("secrets', '*.*", CLEAR)], "overlap"),
            (&[("secrets", "{kms: {apiVersion: v2, cachesize: 1}}")], "cachesize"),
            (&[("secrets", "{kms: {name: p}, identity: {}}")], "several providers"),
            (&[("secrets", "{aesgcm: {keys: [{name: k, secret: c2hvcnQ=}]}}")], "wrong length"),
        ] {
            assert!(file(entries).fault().is_some_and(|it| it.contains(fault)), "{fault}");
        }
    }

    #[test]
    fn a_file_gets_the_providers_that_earlier_values_need() {
        let key = "{aesgcm: {keys: [{name: k, secret: c2VjcmV0}]}}";
        let content = format!(
            "resources: [{{resources: [secrets], providers: [{key}]}}, \
        {{resources: [jobs.batch], providers: [{PLUGIN}]}}]"
        );
        let needs = [("secrets", None), ("pods", None), ("configmaps", Some("aesgcm:v1:k"))];
        let more = |content: &str| {
            let file = Providers::of(content.as_bytes());
            Vec::from_iter(needs.iter().flat_map(|it| file.to_add(it.0, it.1).unwrap()))
        };
        assert_eq!(more(&content).len(), 2);
        assert!(more(&with_keys(content.as_bytes(), &more(&content)).unwrap()).is_empty());
        assert!(Providers::of(content.as_bytes()).to_add("pods", Some("kms:v2:p:1")).is_err());
    }

    #[test]
    fn an_added_plugin_stands_in_the_entry_of_its_own_resources() {
        let old = format!("resources: [{{resources: ['*.*'], providers: [{PLUGIN}]}}]");
        let new = format!("resources: [{{resources: [secrets], providers: [{CLEAR}]}}]");
        let merged = with_keys(new.as_bytes(), &keys_in(old.as_bytes())).unwrap();
        assert_eq!(
            Providers::of(merged.as_bytes()).lacking("pods", b"", b"k8s:enc:kms:v2:p:"),
            None
        );
    }
}
