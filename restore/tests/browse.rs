//! Compares `get`, `list` and `diff` with a model, using random histories, compactions and
//! snapshots.

use crate::sources::options_of_vault;
use holdfast_core::record::KeyValue;
use holdfast_restore::browse::diff::{Change, diff};
use holdfast_restore::browse::{KeyEntry, Listing, Values, get, list};
use holdfast_restore::fetch;
use holdfast_restore::select::Selector;
use holdfast_vault::format::SeededEntropy;
use holdfast_vault::init::VaultOptions;
use holdfast_vault::proto::Facts;
use holdfast_vault::snapshot::{
    Outcome, SnapshotOptions, Source, SourceBucket, SourceError, SourceRecord, WalkResult,
};
use holdfast_vault::vault::Vault;
use holdfast_vault::{Store, StoreOptions};
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use tempfile::TempDir;

type State = BTreeMap<Vec<u8>, KeyEntry>;

/// A model of an etcd, with the state at every revision.
#[derive(Debug, Clone, Default)]
struct Model {
    records: Vec<(Vec<u8>, i64, bool, Vec<u8>)>,
    states: BTreeMap<i64, State>,
    revision: i64,
    compacted: i64,
    term: u64,
    index: u64,
}

impl Model {
    fn new() -> Model {
        let states = BTreeMap::from([(1, State::new())]);
        Model { states, revision: 1, compacted: -1, term: 2, ..Model::default() }
    }

    fn write(&mut self, key: &[u8], value: Option<Vec<u8>>) {
        let mut state = self.states.last_key_value().unwrap().1.clone();
        if value.is_none() && !state.contains_key(key) {
            return;
        }
        self.revision += 1;
        let revision = self.revision;
        let tombstone = value.is_none();
        let message = match value {
            Some(value) => {
                let old = state.get(key);
                let entry = KeyEntry {
                    key: key.to_vec(),
                    create_revision: old.map_or(revision, |old| old.create_revision),
                    mod_revision: revision,
                    version: old.map_or(1, |old| old.version + 1),
                    lease: 0,
                    value_bytes: value.len() as u64,
                    value,
                };
                let message = KeyValue {
                    key,
                    create_revision: entry.create_revision,
                    mod_revision: revision,
                    version: entry.version,
                    value: &entry.value,
                    lease: 0,
                }
                .to_bytes();
                state.insert(key.to_vec(), entry);
                message
            }
            None => {
                state.remove(key);
                KeyValue { key, ..KeyValue::default() }.to_bytes()
            }
        };
        self.records.push((key.to_vec(), revision, tombstone, message));
        self.states.insert(revision, state);
    }

    /// The records that the compaction leaves, and whether each is superseded.
    fn alive(&self) -> Vec<Alive> {
        let (mut kept, mut newest) = (BTreeMap::new(), BTreeMap::new());
        for (key, revision, ..) in &self.records {
            if *revision <= self.compacted {
                kept.insert(key, *revision);
            }
            newest.insert(key, *revision);
        }
        let lives = |(key, revision, tombstone, _): &&(Vec<u8>, i64, bool, Vec<u8>)| {
            *revision > self.compacted
                || (kept[key] == *revision && (!tombstone || *revision == self.compacted))
        };
        let alive = self.records.iter().filter(lives).cloned();
        alive
            .map(|(key, at, gone, value)| {
                let superseded = newest[&key] != at;
                (key, at, gone, value, superseded)
            })
            .collect()
    }

    fn source(&self) -> Box<dyn Source> {
        Box::new(ModelSource { model: self.clone(), alive: self.alive(), next: 0 })
    }
}

/// Key, revision, whether it is a deletion, value, and whether a newer record replaced it.
type Alive = (Vec<u8>, i64, bool, Vec<u8>, bool);

struct ModelSource {
    model: Model,
    alive: Vec<Alive>,
    next: usize,
}

impl Source for ModelSource {
    fn rewind(&mut self) -> Result<(), SourceError> {
        self.next = 0;
        Ok(())
    }

    fn facts(&self) -> Facts {
        let Model { revision, compacted, term, index, .. } = self.model;
        Facts {
            revision,
            last_record_revision: revision,
            scheduled_compact_revision: compacted,
            finished_compact_revision: compacted,
            compact_revision: compacted,
            raft_index: index,
            raft_term: term,
            // Without it, a store whose few keys were all replaced counts as another cluster.
            etcd_cluster_id: 1,
            taken_ms: 1,
            ..Facts::default()
        }
    }

    fn next_record(&mut self) -> Result<Option<SourceRecord<'_>>, SourceError> {
        let Some((key, main, tombstone, value, superseded)) = self.alive.get(self.next) else {
            return Ok(None);
        };
        self.next += 1;
        Ok(Some(SourceRecord {
            main: *main,
            sub: 0,
            tombstone: *tombstone,
            key,
            value,
            superseded: *superseded,
            sensitive: key.starts_with(b"s"),
        }))
    }

    fn next_bucket(&mut self) -> Result<Option<SourceBucket>, SourceError> {
        Ok(None)
    }

    fn next_entry(&mut self) -> Result<Option<(&[u8], &[u8])>, SourceError> {
        Ok(None)
    }

    fn finish(&mut self, _: &WalkResult, _: &mut Facts) -> Result<(), SourceError> {
        Ok(())
    }
}

#[derive(Debug, Clone)]
enum Op {
    Put(Vec<u8>, usize),
    Delete(Vec<u8>),
    Compact(i64),
    Snapshot,
}

fn ops() -> impl Strategy<Value = Vec<Op>> {
    let key = || {
        let one = prop_oneof![Just(b's'), Just(b'a'), Just(b'/'), Just(0xff), Just(0)];
        proptest::collection::vec(one, 1..4)
    };
    let op = prop_oneof![
        12 => (key(), 0usize..400).prop_map(|(key, length)| Op::Put(key, length)),
        4 => key().prop_map(Op::Delete),
        1 => (0i64..8).prop_map(Op::Compact),
        2 => Just(Op::Snapshot),
    ];
    proptest::collection::vec(op, 1..120)
}

async fn vault_in(folder: &TempDir) -> Vault {
    let options = StoreOptions { create: true, ..StoreOptions::default() };
    let store = Store::open(folder.path().to_str().unwrap(), options).unwrap();
    let entropy = Box::new(SeededEntropy::new(1));
    Vault::init(store, VaultOptions { entropy, ..options_of_vault() }).await.unwrap()
}

async fn snapshot(vault: &mut Vault, model: &mut Model) -> u64 {
    model.index += 1000;
    match vault.snapshot(model.source(), &SnapshotOptions::default()).await.unwrap() {
        Outcome::Committed(summary) => summary.number,
        other => panic!("{other:?}"),
    }
}

async fn listed(vault: &mut Vault, selector: Selector, prefix: &[u8]) -> Vec<KeyEntry> {
    let selected = select_in(vault.chain(), selector).unwrap();
    let reader = vault.reader(selected.number).await.unwrap();
    let (prefix, up_to) = (prefix.to_vec(), selected.trim_to);
    let found = Arc::new(Mutex::new(Vec::new()));
    let into = found.clone();
    let each = move |entry: Option<KeyEntry>| {
        into.lock().unwrap().extend(entry);
        Ok(())
    };
    let values = Values::Whole;
    let count = list(&reader, Listing { prefix, up_to, values }, each).await.unwrap();
    let found = std::mem::take(&mut *found.lock().unwrap());
    assert_eq!(count, found.len() as u64);
    found
}

fn expected_changes(a: &State, b: &State) -> BTreeMap<Vec<u8>, Change> {
    let keys: BTreeSet<&Vec<u8>> = a.keys().chain(b.keys()).collect();
    let changes = keys.into_iter().filter_map(|key| {
        let change = match (a.get(key), b.get(key)) {
            (None, Some(_)) => Change::Added,
            (Some(_), None) => Change::Removed,
            (a, b) if a != b => Change::Changed,
            _ => return None,
        };
        Some((key.clone(), change))
    });
    changes.collect()
}

async fn compare(ops: Vec<Op>) {
    let folder = TempDir::new().unwrap();
    let (mut vault, mut model) = (vault_in(&folder).await, Model::new());
    let mut taken: Vec<(u64, i64, i64)> = Vec::new();
    for op in ops.into_iter().chain([Op::Snapshot]) {
        match op {
            Op::Put(key, length) => {
                let fill = u8::try_from(model.revision % 250).unwrap();
                model.write(&key, Some(vec![fill; length]));
            }
            Op::Delete(key) => model.write(&key, None),
            Op::Compact(below) => {
                model.compacted = model.compacted.max(model.revision - below);
            }
            Op::Snapshot => {
                let number = snapshot(&mut vault, &mut model).await;
                taken.push((number, model.revision, model.compacted));
            }
        }
    }
    for (number, revision, compacted) in &taken {
        let whole: Vec<KeyEntry> = model.states[revision].values().cloned().collect();
        assert_eq!(listed(&mut vault, Selector::Number(*number), b"").await, whole);
        let below: Vec<KeyEntry> =
            whole.iter().filter(|entry| entry.key.starts_with(b"a")).cloned().collect();
        assert_eq!(listed(&mut vault, Selector::Number(*number), b"a").await, below);
        let earlier = (compacted.max(&1) + revision) / 2;
        let selected = [
            (select_in(vault.chain(), Selector::Number(*number)).unwrap(), *revision),
            (select_in(vault.chain(), Selector::Revision(earlier)).unwrap(), earlier),
        ];
        let keys: BTreeSet<&Vec<u8>> = model.records.iter().map(|record| &record.0).collect();
        let mut chain = holdfast_vault::chain::Chain::open(vault.access().clone()).await.unwrap();
        for (selected, revision) in selected {
            for key in &keys {
                let found = get(&mut chain, &selected, key).await.unwrap();
                assert_eq!(found.as_ref(), model.states[&revision].get(*key), "{key:?}");
            }
            for (other, its_revision, _) in taken.iter().rev().take(2) {
                let other = select_in(&chain, Selector::Number(*other)).unwrap();
                let (one, two) = ((&selected, revision), (&other, *its_revision));
                for (a, b) in [(one, two), (two, one)] {
                    let found = diff(&mut chain, (a.0, b.0), b"").await.unwrap();
                    let expected = expected_changes(&model.states[&a.1], &model.states[&b.1]);
                    assert_eq!(found, expected, "{a:?} {b:?}");
                }
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(8))]

    #[test]
    fn get_list_and_diff_match_the_model(ops in ops()) {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        runtime.block_on(compare(ops));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshots_without_a_common_key_match_the_model() {
    let put = |key: &str| Op::Put(key.into(), 1);
    let delete = Op::Delete("a".into());
    compare(vec![put("a"), Op::Snapshot, delete, put("s"), Op::Compact(0)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn diff_of_two_timelines_compares_contents_not_revisions() {
    let folder = TempDir::new().unwrap();
    let (mut vault, mut model) = (vault_in(&folder).await, Model::new());
    for key in 0..50u8 {
        model.write(&[b'k', key], Some(vec![key; 30]));
    }
    let before = snapshot(&mut vault, &mut model).await;
    let old = model.states.last_key_value().unwrap().1.clone();
    // The cluster was restored to revision 41 outside of Holdfast and has other writes since then.
    model.records.retain(|record| record.1 <= 41);
    model.states.retain(|revision, _| *revision <= 41);
    (model.revision, model.term) = (41, 3);
    for key in [3u8, 45, 200] {
        model.write(&[b'k', key], Some(vec![key; 30]));
    }
    model.index += 1000;
    let options = SnapshotOptions {
        linearizable: true,
        new_timeline: Some("restored elsewhere".to_owned()),
        ..SnapshotOptions::default()
    };
    let outcome = vault.snapshot(model.source(), &options).await.unwrap();
    let Outcome::Committed(summary) = outcome else { panic!("{outcome:?}") };
    let select = |number| select_in(vault.chain(), Selector::Number(number)).unwrap();
    let (first, second) = (select(before), select(summary.number));
    let mut chain = holdfast_vault::chain::Chain::open(vault.access().clone()).await.unwrap();
    let found = diff(&mut chain, (&first, &second), b"k").await.unwrap();
    assert_eq!(found, expected_changes(&old, model.states.last_key_value().unwrap().1));
}

fn select_in(
    chain: &holdfast_vault::chain::Chain,
    selector: Selector,
) -> Result<holdfast_restore::select::Selected, holdfast_restore::select::SelectError> {
    Ok(holdfast_policies::outcome::Outcome::new(false).take(fetch::select_in(chain, selector)?))
}
