//! Some keys of a state of the vault, and what their versions in a member show.

use super::{Evidence, SourceFacts};
use std::collections::{BTreeMap, VecDeque};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

/// How many of the oldest, and of the newest, keys are compared.
pub const MARKS: u16 = 16;
/// How many keys in between are compared, and how many are kept to replace deleted ones.
const SPREAD: usize = 64;
const MAX_SPREAD: usize = 4096;

/// The version that a key has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Version {
    /// The revision that created the key; 0: this is its deletion.
    created: i64,
    revision: i64,
    digest: u64,
}

/// The versions of keys.
pub type Versions = BTreeMap<Vec<u8>, Version>;

impl Version {
    /// `created` is 0 for a deletion, as in etcd's records.
    pub fn of(created: i64, revision: i64, content: impl Hash) -> Version {
        Version { created, revision, digest: digest(content) }
    }
}

pub(super) fn digest(content: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(content)
}

/// The oldest and the newest keys of a state, and others that their hashes choose.
#[derive(Debug, Clone, Default)]
pub struct Sample {
    oldest: Versions,
    newest: VecDeque<(Vec<u8>, Version)>,
    spread: BTreeMap<u64, (Vec<u8>, Version)>,
}

impl Sample {
    /// Takes the next of all records of a state. Only live keys stay.
    pub fn add(&mut self, key: &[u8], version: Version) {
        self.oldest.remove(key);
        if version.created == 0 {
            self.spread.remove(&digest(key));
            return self.newest.retain(|(known, _)| known != key);
        }
        if self.oldest.len() < MARKS.into() {
            self.oldest.insert(key.to_vec(), version);
        }
        self.spread.insert(digest(key), (key.to_vec(), version));
        if self.spread.len() > MAX_SPREAD {
            self.spread.pop_last();
        }
        self.add_newest(key, version);
    }

    /// Takes the next of a state's last records. A deletion stays too.
    pub fn add_newest(&mut self, key: &[u8], version: Version) {
        self.newest.retain(|(known, _)| known != key);
        self.newest.push_front((key.to_vec(), version));
        self.newest.truncate(MARKS.into());
    }

    /// The keys to look up in a member.
    pub fn marks(&self) -> Versions {
        let others = self.spread.values().take(SPREAD).chain(&self.newest).cloned();
        others.chain(self.oldest.clone()).collect()
    }

    /// How many of these keys a member has without having created them anew.
    pub fn lived_on(&self, found: &Versions) -> u64 {
        let created = |key: &[u8]| found.get(key).map(|own| own.created);
        self.marks().iter().filter(|(key, mark)| created(key) == Some(mark.created)).count() as u64
    }

    /// Compares the state, of revision `end`, with the versions that a member had at revision `at`.
    /// That is later only after a compaction. Also gives by how many the oldest keys that are equal
    /// outnumber those that differ.
    pub fn evidence(&self, end: i64, at: i64, found: &Versions) -> (Evidence, u64) {
        let (mut evidence, mut lead, marks) = (Evidence::default(), 0_i64, self.marks());
        let mut source = SourceFacts { revision: at, compact_revision: at, ..evidence.source };
        (source.lowest_changed, source.lowest_vanished) = (i64::MAX, i64::MAX);
        for (key, mark) in marks.iter().filter(|(_, mark)| mark.revision <= at) {
            let differs = found.get(key).map_or(mark.created != 0 && at <= end, |own| {
                own.revision <= end || own.created <= end && own.created != mark.created
            });
            if found.get(key) == Some(mark) {
                source.common += 1;
                source.highest_common = source.highest_common.max(mark.revision);
                lead += i64::from(self.oldest.contains_key(key));
            } else if differs {
                source.changed += 1;
                source.lowest_changed = source.lowest_changed.min(mark.revision);
                lead -= i64::from(self.oldest.contains_key(key));
                if self.newest.iter().any(|(known, _)| known == key) {
                    evidence.difference =
                        Some(format!("its revision {} has other records", mark.revision));
                }
            }
        }
        evidence.created = self.spread.values().map(|(_, mark)| mark.created).collect();
        (evidence.base.revision, evidence.source) = (end, source);
        (evidence, lead.max(0).unsigned_abs())
    }
}
