//! Keeps examples of the live values of each of the API server's keys, while records pass.

use std::collections::{BTreeSet, HashMap};

use holdfast_vault::access::sha256;

use holdfast_kube::encryption::Key;
use holdfast_kube::key_ids::{LIMIT, MARK, key_id};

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

/// The ids of these values, each once.
pub fn ids_of<'a>(values: impl IntoIterator<Item = &'a Encrypted>) -> Vec<String> {
    Vec::from_iter(BTreeSet::from_iter(values.into_iter().map(|it| it.id.clone())))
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
}
