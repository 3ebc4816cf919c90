//! The records of the model of etcd.

use bytes::Bytes;
use holdfast_api::mvccpb::event::EventType;
use holdfast_api::mvccpb::{Event, KeyValue};
use holdfast_core::compaction::ScanError;
use holdfast_core::hashkv::{HashScope, RecordSource, hashkv};
use holdfast_core::record::Record;
use holdfast_core::revision::{BucketKey, Revision};
use prost::Message;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

/// A revision, and a digest of the keys that exist at it.
pub(super) type State = (i64, u64);

/// A record of the bucket `key`.
#[derive(Debug, Clone)]
pub(super) struct Change {
    pub(super) at: BucketKey,
    pub(super) kv: KeyValue,
}

#[derive(Debug, Clone)]
pub(super) struct History {
    pub(super) changes: Vec<Change>,
    pub(super) live: BTreeMap<Bytes, KeyValue>,
    pub(super) revision: i64,
    /// -1: never.
    pub(super) compacted: i64,
}

impl Change {
    pub(super) fn new(main: i64, sub: i64, tombstone: bool, kv: KeyValue) -> Change {
        Change { at: BucketKey { revision: Revision::new(main, sub), tombstone }, kv }
    }

    fn apply(&self, live: &mut BTreeMap<Bytes, KeyValue>) {
        if self.at.tombstone {
            live.remove(&self.kv.key);
        } else if !self.kv.key.is_empty() {
            live.insert(self.kv.key.clone(), self.kv.clone());
        }
    }

    fn event(&self) -> Event {
        let kind = if self.at.tombstone { EventType::Delete } else { EventType::Put };
        let kv = KeyValue { mod_revision: self.at.revision.main, ..self.kv.clone() };
        Event { r#type: kind.into(), kv: Some(kv), prev_kv: None }
    }
}

impl History {
    pub(super) fn new(changes: Vec<Change>, revision: i64) -> History {
        let mut history = History { changes, live: BTreeMap::new(), revision, compacted: -1 };
        history.live = history.at(revision);
        history
    }

    pub(super) fn at(&self, revision: i64) -> BTreeMap<Bytes, KeyValue> {
        let mut live = BTreeMap::new();
        let earlier = self.changes.iter().take_while(|it| it.at.revision.main <= revision);
        earlier.for_each(|change| change.apply(&mut live));
        live
    }

    pub(super) fn state(&self) -> State {
        let mut digest = DefaultHasher::new();
        self.live.values().for_each(|kv| kv.encode_to_vec().hash(&mut digest));
        (self.revision, digest.finish())
    }

    /// One revision that gives each key a value and a lease, or deletes it.
    pub(super) fn write(
        &mut self,
        writes: impl IntoIterator<Item = (Bytes, Option<(Bytes, i64)>)>,
    ) {
        let (main, mut sub) = (self.revision + 1, 0);
        for (key, content) in writes {
            let (old, tombstone) = (self.live.get(&key), content.is_none());
            let kv = match (content, old) {
                (None, None) => continue,
                (None, Some(_)) => KeyValue { key, ..KeyValue::default() },
                (Some((value, lease)), _) => {
                    let (create_revision, version) =
                        old.map_or((main, 1), |old| (old.create_revision, old.version + 1));
                    KeyValue { key, create_revision, mod_revision: main, version, value, lease }
                }
            };
            let change = Change::new(main, sub, tombstone, kv);
            change.apply(&mut self.live);
            self.changes.push(change);
            (self.revision, sub) = (main, sub + 1);
        }
    }

    /// As a restore does.
    pub(super) fn bump(&mut self, revision: i64) {
        self.changes.push(Change::new(revision, 0, false, KeyValue::default()));
        self.revision = revision;
        self.compact(revision);
    }

    pub(super) fn compact(&mut self, revision: i64) {
        let kept = self.at(revision);
        self.changes.retain(|Change { at, kv }| {
            at.revision.main > revision
                || at.revision.main == revision && (at.tombstone || kv.key.is_empty())
                || !at.tombstone && kept.get(&kv.key) == Some(kv)
        });
        self.compacted = revision;
    }

    pub(super) fn events_from(&self, revision: i64) -> Vec<Event> {
        let first = self.changes.partition_point(|it| it.at.revision.main < revision);
        self.changes[first..].iter().map(Change::event).collect()
    }

    pub(super) fn hash(&self, revision: i64) -> u32 {
        hashkv(self, HashScope { revision, compact_revision: self.compacted }).unwrap()
    }
}

impl RecordSource for History {
    type Error = ScanError;

    fn scan(
        &self,
        visit: &mut dyn FnMut(Record<'_>) -> Result<(), ScanError>,
    ) -> Result<(), ScanError> {
        self.changes.iter().try_for_each(|Change { at, kv }| {
            visit(Record { at: *at, raw_key: &at.encode(), raw_value: &kv.encode_to_vec() })
        })
    }
}
