//! Keeps examples of the live values that an API server must read, while records pass: some for
//! each folder and each of its keys, and for the values in clear.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use holdfast_vault::access::sha256;

use holdfast_kube::encryption::Key;
use holdfast_kube::key_ids::key_id;
use holdfast_kube::layout::Layout;

/// A value that the API server has written.
#[derive(Debug, Clone)]
pub struct Example {
    /// The folder of its resource; empty below an unusual prefix.
    pub folder: String,
    /// The id of its key; `None` if it is in clear.
    pub id: Option<String>,
    /// Its etcd key.
    pub key: Vec<u8>,
    /// Empty if it is in clear.
    pub value: Vec<u8>,
}

impl Example {
    /// Whether this key opens it.
    pub fn opens_with(&self, key: &Key) -> bool {
        key.opens(&self.key, &self.value)
    }
}

/// The most examples that are kept for a folder and an id.
const MOST: usize = 8;
/// The most such pairs.
const MOST_GROUPS: usize = 4_096;

/// The oldest and the last live values of each group. One name may stand for several secrets.
#[derive(Default)]
pub struct Examples {
    layout: Layout,
    groups: Vec<Group>,
    /// The place in `groups` of each folder and id.
    places: BTreeMap<(String, Option<String>), usize>,
    /// The same for the digest of each live etcd key.
    uses: HashMap<[u8; 32], usize>,
}

struct Group {
    live: Vec<Example>,
    /// It stands in if all of those are gone, while others live.
    first: Example,
}

impl Examples {
    /// Takes the next record; a deletion has an empty value.
    pub fn add(&mut self, key: &[u8], value: &[u8]) {
        let digest = sha256(key);
        if let Some(at) = self.uses.remove(&digest) {
            self.groups[at].live.retain(|it| it.key != key);
        }
        let (folder, id) = (self.layout.parts(key).map_or("", |it| it[0]), key_id(value));
        if value.is_empty() || folder.is_empty() && id.is_none() {
            return;
        }
        let value = if id.is_some() { value.to_vec() } else { Vec::new() };
        let example = Example { folder: folder.to_owned(), id, key: key.to_vec(), value };
        let name = (example.folder.clone(), example.id.clone());
        if !self.places.contains_key(&name) && self.groups.len() < MOST_GROUPS {
            self.places.insert(name.clone(), self.groups.len());
            self.groups.push(Group { live: Vec::new(), first: example.clone() });
        }
        let Some(&at) = self.places.get(&name) else { return };
        self.groups[at].live.truncate(MOST - 1);
        self.groups[at].live.push(example);
        self.uses.insert(digest, at);
    }

    /// Those of the groups that have a live value.
    pub fn finish(self) -> Vec<Example> {
        let live = BTreeSet::from_iter(self.uses.into_values());
        let used = self.groups.into_iter().enumerate().filter(|it| live.contains(&it.0));
        used.flat_map(|(_, it)| if it.live.is_empty() { vec![it.first] } else { it.live }).collect()
    }
}

/// The ids of these values, each once.
pub(crate) fn ids_of<'a>(values: impl IntoIterator<Item = &'a Example>) -> Vec<String> {
    Vec::from_iter(BTreeSet::from_iter(values.into_iter().filter_map(|it| it.id.clone())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deleted_value_is_no_example() {
        let mut examples = Examples::default();
        for (key, id) in [("a", "one"), ("b", "one"), ("c", "two")] {
            examples.add(key.as_bytes(), format!("k8s:enc:aescbc:v1:{id}:x").as_bytes());
        }
        examples.add(b"b", b"");
        examples.add(b"c", b"plain");
        assert_eq!(Vec::from_iter(examples.finish().into_iter().map(|it| it.key)), [b"a"]);
    }

    #[test]
    fn each_folder_has_examples_of_its_own() {
        let (mut examples, sealed) = (Examples::default(), "k8s:enc:aescbc:v1:k:x");
        let mut add = |key: &str, value: &str| {
            examples.add(format!("/registry/{key}").as_bytes(), value.as_bytes());
        };
        add("pods/a/b", "k8s");
        add("secrets/a/b", "k8s");
        for number in 0..4 * MOST {
            let key =
                if number == 2 * MOST { "secrets/a/b".into() } else { format!("jobs/a/{number}") };
            add(&key, sealed);
        }
        let groups = examples.finish().into_iter().map(|it| (it.folder, it.id.is_some()));
        let expected = [("jobs", true), ("pods", false), ("secrets", true)];
        assert_eq!(BTreeSet::from_iter(groups), expected.map(|it| (it.0.into(), it.1)).into());
    }
}
