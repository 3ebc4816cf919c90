//! Finds out, while records pass, which of the API server's keys the live values need: it keeps
//! examples for each key, and notes in which folders it is used.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use holdfast_vault::access::sha256;

use holdfast_kube::encryption::Key;
use holdfast_kube::key_ids::{LIMIT, MARK, key_id};
use holdfast_kube::layout::Layout;

/// A value that the API server has encrypted.
#[derive(Debug, Clone)]
pub struct Encrypted {
    /// The id of its key.
    pub id: String,
    key: Vec<u8>,
    value: Vec<u8>,
}

impl Encrypted {
    /// Whether this key opens it.
    pub fn opens_with(&self, key: &Key) -> bool {
        key.opens(&self.key, &self.value)
    }
}

/// The most examples that are kept for an id.
const MOST: usize = 8;

/// The oldest and the last live values under each id. One name may stand for several secrets.
#[derive(Default)]
pub struct Examples {
    ids: Vec<OfId>,
    /// For the digest of each etcd key with an encrypted value, its place in `ids`.
    uses: HashMap<[u8; 32], usize>,
}

struct OfId {
    live: Vec<Encrypted>,
    /// It stands in if all of those are gone, while others live.
    first: Encrypted,
}

impl Examples {
    /// Takes the next record; a deletion has an empty value.
    pub fn add(&mut self, key: &[u8], value: &[u8]) {
        if !self.uses.is_empty()
            && let Some(at) = self.uses.remove(&sha256(key))
        {
            self.ids[at].live.retain(|it| it.key != key);
        }
        let Some(id) = value.starts_with(MARK).then(|| key_id(value)).flatten() else { return };
        let at = self.ids.iter().position(|it| it.first.id == id).unwrap_or(self.ids.len());
        let example = Encrypted { id, key: key.to_vec(), value: value.to_vec() };
        if at == self.ids.len() && at < LIMIT {
            self.ids.push(OfId { live: Vec::new(), first: example.clone() });
        }
        let Some(OfId { live, .. }) = self.ids.get_mut(at) else { return };
        live.truncate(MOST - 1);
        live.push(example);
        self.uses.insert(sha256(key), at);
    }

    /// Those of the ids that a live value has.
    pub fn finish(self) -> Vec<Encrypted> {
        let is_used = |(at, _): &(usize, OfId)| self.uses.values().any(|it| it == at);
        let used = self.ids.into_iter().enumerate().filter(is_used);
        used.flat_map(|(_, it)| if it.live.is_empty() { vec![it.first] } else { it.live }).collect()
    }
}

/// A folder, and the id of a key that a value in it names; `None` for a value in clear.
pub type Need = (String, Option<String>);

/// The most needs that are told apart.
const MOST_NEEDS: usize = 16_384;

/// The needs of the live values.
#[derive(Default)]
pub struct Needs {
    layout: Layout,
    numbers: BTreeMap<Need, usize>,
    /// For the digest of each etcd key, the number of its need.
    live: HashMap<[u8; 32], usize>,
}

impl Needs {
    /// Takes the next record; a deletion has an empty value.
    pub fn add(&mut self, key: &[u8], value: &[u8]) {
        let Some([folder, ..]) = self.layout.parts(key) else { return };
        let (need, count) = ((folder.to_owned(), key_id(value)), self.numbers.len());
        if value.is_empty() || count >= MOST_NEEDS && !self.numbers.contains_key(&need) {
            self.live.remove(&sha256(key));
        } else {
            self.live.insert(sha256(key), *self.numbers.entry(need).or_insert(count));
        }
    }

    /// Each of them once.
    pub fn finish(self) -> Vec<Need> {
        let live = BTreeSet::from_iter(self.live.into_values());
        self.numbers.into_iter().filter(|it| live.contains(&it.1)).map(|it| it.0).collect()
    }
}

/// The ids of these values, each once.
pub fn ids_of<'a>(values: impl IntoIterator<Item = &'a Encrypted>) -> Vec<String> {
    Vec::from_iter(BTreeSet::from_iter(values.into_iter().map(|it| it.id.clone())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_live_values_have_needs() {
        let (mut needs, sealed) = (Needs::default(), "k8s:enc:aescbc:v1:k:x");
        for (key, value) in [
            ("secrets/a/b", "k8s"),
            ("secrets/a/b", sealed),
            ("pods/a/b", "k8s"),
            ("jobs/a/b", "k8s"),
            ("jobs/a/b", ""),
        ] {
            needs.add(format!("/registry/{key}").as_bytes(), value.as_bytes());
        }
        assert_eq!(
            needs.finish(),
            [("pods".into(), None), ("secrets".into(), Some("aescbc:v1:k".into()))]
        );
    }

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
}
