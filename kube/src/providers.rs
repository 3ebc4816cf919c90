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
}

/// The entries of one file.
pub struct Providers(Vec<Entry>);

/// The names of the resources that are stored in a folder, as far as they are known.
fn names(folder: &str) -> Vec<String> {
    match (Resources::built_in().in_folder(folder), folder.split_once('/')) {
        _ if folder == "events" => vec!["events".into(), "events.events.k8s.io".into()],
        (Some(resource), _) => vec![resource.qualified(&resource.plural)],
        (None, Some((group, plural))) => vec![format!("{plural}.{group}")],
        (None, None) => Vec::new(),
    }
}

impl Providers {
    /// Reads a file; one that cannot be read has no entries.
    pub fn of(content: &[u8]) -> Providers {
        let entry = |entry: &Node| Entry {
            resources: resources_of(entry),
            keys: keys_of(entry),
            has_identity: entry
                .field("providers")
                .items()
                .iter()
                .any(|it| matches!(it.field("identity"), Node::Map(_))),
        };
        let entries = |root: &Node| root.field("resources").items().iter().map(entry).collect();
        Providers(read_document(content).map(|it| entries(&it.root)).unwrap_or_default())
    }

    /// A resource that stands after a wildcard which covers it. No API server starts with that.
    pub fn masked(&self) -> Option<&str> {
        let all = Vec::from_iter(self.0.iter().flat_map(|it| &it.resources));
        let is_masked = |(at, name): &(usize, &&String)| {
            all[..*at].iter().any(|earlier| earlier.starts_with("*.") && covers(earlier, name))
        };
        all.iter().enumerate().find(is_masked).map(|it| it.1.as_str())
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
        let (names, is_encrypted) = (names(folder), value.starts_with(MARK));
        let reads = |name: &String| match self.entries_for(name) {
            all if is_encrypted => {
                all.iter().flat_map(|it| &it.keys).any(|it| it.opens(key, value))
            }
            all => all.is_empty() || all.iter().any(|it| it.has_identity),
        };
        let name = names.first().filter(|_| !names.iter().any(reads))?;
        Some(match key_id(value) {
            Some(id) => format!("the key {id} for {name}"),
            None => format!("the provider identity for {name}"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
        assert_eq!((exempt.masked(), twice.masked()), (None, None));
        assert_eq!(file(&[("*.", PLUGIN), ("secrets", CLEAR)]).masked(), Some("secrets"));
    }
}
