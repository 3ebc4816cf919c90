//! What a recovery must know of the vault's state, from one pass over its records, and how the
//! history of a member compares with it.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use holdfast_core::record::KeyValue;
pub use holdfast_policies::history::Version;
use holdfast_policies::history::{
    self, EQUAL_BY_CHANCE, Evidence, MARKS, Relation, Sample, Versions,
};
use holdfast_vault::access::sha256;
use holdfast_vault::snapshot::{ReadOptions, SnapshotReader};
use serde::Serialize;

use crate::node::control_plane::encrypted::{Example, Examples};
use crate::read::fetch::{FetchError, blocking};

/// The ConfigMaps in which kubeadm keeps its configuration and that of kubelet, and the one that
/// tells pods the cluster's authority.
pub(super) const CONFIG_MAPS: [&str; 3] = [
    "/registry/configmaps/kube-system/kubeadm-config",
    "/registry/configmaps/kube-system/kubelet-config",
    "/registry/configmaps/kube-system/kube-root-ca.crt",
];
/// What an API server and its controllers do not create on an empty etcd.
pub(super) const INSTALLED: [&str; 4] =
    [CONFIG_MAPS[0], "/registry/daemonsets/", "/registry/deployments/", "/registry/secrets/"];

/// Where k3s and rke2 keep their authorities, under a digest of the server token.
pub(super) const BOOTSTRAP: &str = "/bootstrap/";

/// Whether a key is one of [`INSTALLED`].
pub(super) fn shows_installation(key: &[u8]) -> bool {
    INSTALLED.iter().any(|it| key.starts_with(it.as_bytes()))
}

/// The version that a record of this revision gives its key.
pub fn version(revision: i64, record: &KeyValue<'_>) -> Version {
    Version::of(record.create_revision, revision, (record.version, record.lease, record.value))
}

/// The selected state of the vault.
#[derive(Debug, Clone, Default)]
pub struct Contents {
    pub(super) revision: i64,
    /// That of the vault's newest history.
    pub(super) cluster_id: u64,
    pub(super) is_kubernetes: bool,
    /// Whether it has a key of [`INSTALLED`].
    pub(super) is_installed: bool,
    /// The keys under which k3s and rke2 keep what their token opens.
    pub(super) bootstrap: BTreeSet<Vec<u8>>,
    pub(super) sample: Sample,
    /// Values that show which of the API server's keys the live ones need.
    pub(super) examples: Vec<Example>,
    pub(super) config_maps: BTreeMap<Vec<u8>, Vec<u8>>,
}

/// What a member has of the sampled keys.
#[derive(Debug, Clone, Default)]
pub struct Found {
    pub(super) versions: Versions,
    /// Whether they were read at the vault's revision, and not at the member's later one.
    pub(super) is_of_then: bool,
    pub(super) has_keys: bool,
    /// Whether it has a key of [`INSTALLED`].
    pub is_installed: bool,
}

/// A member's history beside the vault's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum History {
    /// They agree as far as both go.
    Same,
    /// They have a common past, and went different ways or cannot be compared any more.
    Diverged,
    /// It has started by itself without data.
    Empty,
    /// It is another cluster's.
    Foreign,
}

impl Contents {
    /// Reads the state at `revision`.
    pub async fn read(reader: &SnapshotReader, revision: i64) -> Result<Contents, FetchError> {
        let (facts, mut stream) = (reader.facts(), reader.records(ReadOptions::default()));
        let mut contents = Contents {
            revision,
            cluster_id: facts.etcd_cluster_id,
            is_kubernetes: facts.kubernetes,
            ..Contents::default()
        };
        blocking(move || {
            let (mut examples, mut installed) = (Examples::default(), HashSet::new());
            while let Some(record) = stream.next()? {
                let content = KeyValue::decode(record.value).unwrap_or_default();
                if record.main <= revision && !content.key.is_empty() {
                    let value = (!record.tombstone).then_some(content.value);
                    contents.sample.add(content.key, version(record.main, &content));
                    contents.add(content.key, value);
                    examples.add(content.key, value.unwrap_or_default());
                    match value {
                        _ if !shows_installation(content.key) => false,
                        Some(_) => installed.insert(sha256(content.key)),
                        None => installed.remove(&sha256(content.key)),
                    };
                }
            }
            stream.finish()?;
            Ok(Contents {
                examples: examples.finish(),
                is_installed: !installed.is_empty(),
                ..contents
            })
        })
        .await
    }

    /// Takes the next record; `value` is `None` for a deletion.
    fn add(&mut self, key: &[u8], value: Option<&[u8]>) {
        self.config_maps.remove(key);
        self.bootstrap.remove(key);
        let Some(value) = value else { return };
        if key.starts_with(BOOTSTRAP.as_bytes()) && self.bootstrap.len() < MARKS.into() {
            self.bootstrap.insert(key.to_vec());
        }
        if CONFIG_MAPS.iter().any(|name| name.as_bytes() == key) {
            self.config_maps.insert(key.to_vec(), value.to_vec());
        }
    }

    /// What the keys of a member that has reached `revision` show.
    pub fn evidence(&self, revision: i64, found: &Found) -> Evidence {
        let at = if found.is_of_then { revision.min(self.revision) } else { revision };
        let (evidence, lead) = self.sample.evidence(self.revision, at, &found.versions);
        let is_empty =
            !found.has_keys || self.is_kubernetes && self.is_installed && !found.is_installed;
        Evidence {
            is_empty,
            is_copy: lead > if is_empty { EQUAL_BY_CHANCE } else { 0 },
            ..evidence
        }
    }

    /// The history of a member of this cluster id that has reached `revision`.
    pub(super) fn compare(&self, cluster_id: u64, revision: i64, found: &Found) -> History {
        let (mut evidence, marks) =
            (self.evidence(revision, found), self.sample.marks().len() as u64);
        let has_lost_keys = evidence.is_empty && (marks > 0 || revision < self.revision);
        if !evidence.is_copy && (cluster_id != self.cluster_id || has_lost_keys) {
            evidence.difference = Some("its oldest records are not the vault's".to_owned());
        }
        let has_lived_on = self.sample.lived_on(&found.versions) > EQUAL_BY_CHANCE.min(marks / 2);
        match history::compare(&evidence).0 {
            Relation::Same | Relation::Behind => History::Same,
            Relation::Unknown if has_lived_on || marks == 0 => History::Same,
            Relation::Unknown | Relation::Forked => History::Diverged,
            // A recovery replaces an empty cluster without asking, so that must have no data.
            Relation::Empty if evidence.is_empty => History::Empty,
            Relation::Empty | Relation::Foreign => History::Foreign,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The state after these writes, each of which takes a revision.
    fn state(writes: &[(String, &str)]) -> (Contents, Found) {
        let (mut contents, mut found) = (Contents::default(), Found::default());
        for (revision, (key, value)) in (2..).zip(writes) {
            contents.sample.add(key.as_bytes(), Version::of(revision, revision, value.as_bytes()));
            found
                .versions
                .insert(key.clone().into(), Version::of(revision, revision, value.as_bytes()));
            contents.revision = revision;
        }
        found.has_keys = !writes.is_empty();
        (Contents { cluster_id: 7, ..contents }, found)
    }

    #[test]
    fn history_is_told_by_records_and_not_by_the_id() {
        let writes = |count, value| Vec::from_iter((0..count).map(|n| (format!("k{n}"), value)));
        let (vault, _) = state(&writes(100, "ours"));
        let of = |vault: &Contents, id, writes: &[(String, &str)]| {
            let (own, found) = state(writes);
            vault.compare(id, own.revision.max(1), &found)
        };
        for (id, count) in [(7, 100), (7, 150), (7, 40), (8, 100), (8, 40)] {
            assert_eq!(of(&vault, id, &writes(count, "ours")), History::Same, "{id} {count}");
        }
        let forked = [writes(90, "ours"), writes(120, "other")[90..].to_vec()].concat();
        assert_eq!(of(&vault, 7, &forked), History::Diverged);
        assert_eq!(of(&vault, 7, &[]), History::Empty);
        assert_eq!(of(&vault, 7, &writes(5, "other")), History::Foreign);
        assert_eq!(of(&vault, 7, &writes(500, "other")), History::Foreign);
        // Compacted beyond the vault: every key has a later value, or is a new one.
        let later = |created: fn(i64) -> i64| {
            let renewed =
                |n: i64| (format!("k{n}").into(), Version::of(created(n + 2), 900, b"later"));
            let (_, found) = state(&writes(100, "ours"));
            let versions = (0..100).map(renewed).collect();
            vault.compare(7, 900, &Found { versions, ..found })
        };
        assert_eq!((later(|same| same), later(|_| 800)), (History::Same, History::Diverged));
        let events = Contents { is_kubernetes: true, ..vault };
        assert_eq!(of(&events, 7, &writes(500, "other")), History::Foreign);
        let kubernetes = Contents { is_installed: true, ..events };
        assert_eq!(of(&kubernetes, 7, &writes(500, "other")), History::Empty);
    }
}
