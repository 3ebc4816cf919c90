//! A source that sends only what the vault doesn't have, compared with one that sends every record.
//! Both must give the same records, the same digest and the same findings.

use crate::support::{Etcd, Hook, Plain, hook, options, over, read_inline};
use holdfast_vault::format::ObjectId;
use holdfast_vault::proto::Facts;
use holdfast_vault::snapshot::{
    Differences, Finding, LiveTotals, Outcome, SnapshotError, SnapshotOptions, Source,
    SourceBucket, SourceError, SourceItem, SourceRecord, Summary, WalkResult,
};
use holdfast_vault::vault::Vault;
use object_store::ObjectStoreExt;
use object_store::memory::InMemory;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::sync::Arc;

type Rev = (i64, i64);
/// What the source sends for a revision: a record with its key and whether it is superseded; `None`
/// if the record is gone.
type Sent = (Rev, Option<(Vec<u8>, Plain, bool)>);

fn totals(records: &[Plain]) -> LiveTotals {
    let mut sha256 = Sha256::new();
    for record in records {
        sha256.update(record.rev.0.to_le_bytes());
        sha256.update(record.rev.1.to_le_bytes());
        sha256.update([u8::from(record.tombstone)]);
        sha256.update((record.value.len() as u64).to_le_bytes());
        sha256.update(&record.value);
    }
    LiveTotals {
        record_count: records.len() as u64,
        tombstone_count: records.iter().filter(|record| record.tombstone).count() as u64,
        live_bytes: records.iter().map(|record| record.value.len() as u64).sum(),
        live_sha256: Some(sha256.finalize().into()),
    }
}

/// A source of differences. Everything except the records comes from `all`.
struct DifferenceSource {
    all: Box<dyn Source>,
    differences: Differences,
    sent: Vec<Sent>,
    next: usize,
    /// Runs after all records were compared.
    hook: Option<Hook>,
}

impl Source for DifferenceSource {
    fn rewind(&mut self) -> Result<(), SourceError> {
        self.next = 0;
        self.all.rewind()
    }
    fn facts(&self) -> Facts {
        self.all.facts()
    }
    fn next_record(&mut self) -> Result<Option<SourceRecord<'_>>, SourceError> {
        panic!("this source has only differences")
    }
    fn differences(&self) -> Option<Differences> {
        Some(self.differences.clone())
    }
    fn next_item(&mut self) -> Result<Option<SourceItem<'_>>, SourceError> {
        let Some((rev, sent)) = self.sent.get(self.next) else { return Ok(None) };
        self.next += 1;
        let Some((key, record, superseded)) = sent else { return Ok(Some(SourceItem::Gone(*rev))) };
        Ok(Some(SourceItem::Record(SourceRecord {
            main: rev.0,
            sub: rev.1,
            tombstone: record.tombstone,
            key,
            value: &record.value,
            superseded: *superseded,
            sensitive: false,
        })))
    }
    fn next_bucket(&mut self) -> Result<Option<SourceBucket>, SourceError> {
        self.all.next_bucket()
    }
    fn next_entry(&mut self) -> Result<Option<(&[u8], &[u8])>, SourceError> {
        self.all.next_entry()
    }
    fn finish(&mut self, walk: &WalkResult, facts: &mut Facts) -> Result<(), SourceError> {
        if let Some(hook) = self.hook.take() {
            hook();
        }
        self.all.finish(walk, facts)
    }
}

/// The differences between the newest snapshot and `etcd`, as the revision log gives them.
async fn difference_source(vault: &mut Vault, etcd: &Etcd) -> DifferenceSource {
    let number = newest(vault);
    let (records, _) = read_inline(vault, number).await.unwrap();
    let mut stored = BTreeMap::from_iter(records.into_iter().map(|record| (record.rev, record)));
    let mut sent = BTreeMap::new();
    for (key, record, superseded) in etcd.alive() {
        if stored.remove(&record.rev).as_ref() != Some(&record) {
            sent.insert(record.rev, Some((key, record, superseded)));
        }
    }
    sent.extend(stored.into_keys().map(|rev| (rev, None)));
    let base = vault.reader(number).await.unwrap();
    let objects = base.body().segments.iter().filter_map(|segment| segment.object.as_ref());
    let named = objects.map(|object| ObjectId::from_bytes(&object.object_id).unwrap()).collect();
    let differences = Differences { number, named: Arc::new(named), totals: totals(&etcd.plain()) };
    let sent = sent.into_iter().collect();
    DifferenceSource { all: etcd.source(), differences, sent, next: 0, hook: None }
}

async fn vault(seed: u64) -> (Vault, Arc<InMemory>) {
    let store = Arc::new(InMemory::new());
    (Vault::init(over(store.clone()), options(seed)).await.unwrap(), store)
}

async fn take(vault: &mut Vault, source: Box<dyn Source>) -> Result<Summary, SnapshotError> {
    let taking = SnapshotOptions { inline: true, target_bytes: Some(4_000), ..Default::default() };
    match vault.snapshot(source, &taking).await? {
        Outcome::Committed(summary) => Ok(*summary),
        other => panic!("{other:?}"),
    }
}

/// Takes a snapshot from differences; also returns how many were sent.
async fn take_differences(vault: &mut Vault, etcd: &Etcd) -> Result<Summary, SnapshotError> {
    let source = difference_source(vault, etcd).await;
    take(vault, Box::new(source)).await
}

async fn assert_holds(vault: &mut Vault, number: u64, etcd: &Etcd) {
    let (records, verified) = read_inline(vault, number).await.unwrap();
    assert_eq!(records, etcd.plain());
    assert!(verified.digest_compared, "the digest over all live records must be compared");
}

fn work(etcd: &mut Etcd, writes: u64) {
    for _ in 0..writes {
        let key = format!("k{}", etcd.random(30));
        match etcd.random(5) {
            0 => etcd.delete(&key),
            _ => etcd.put(&key, 100),
        }
    }
    if etcd.random(3) > 0 {
        let behind = i64::try_from(etcd.random(20)).unwrap();
        etcd.compact(etcd.revision - behind);
    }
}

#[tokio::test]
async fn snapshots_from_differences_equal_snapshots_from_all_records() {
    for seed in 1..6 {
        let mut etcd = Etcd::new();
        etcd.noise = seed;
        work(&mut etcd, 60);
        let (mut all, _) = vault(seed).await;
        let (mut few, _) = vault(seed + 100).await;
        take(&mut all, etcd.source()).await.unwrap();
        take(&mut few, etcd.source()).await.unwrap();
        for _ in 0..12 {
            let writes = etcd.random(40);
            work(&mut etcd, writes);
            let whole = take(&mut all, etcd.source()).await.unwrap();
            let part = take_differences(&mut few, &etcd).await.unwrap();
            assert!(part.findings.is_empty() && whole.findings.is_empty());
            assert_eq!(part.counts, whole.counts, "the comparison has the same counts");
            assert_eq!(part.entry.record_count, whole.entry.record_count);
            assert_holds(&mut few, part.number, &etcd).await;
        }
    }
}

fn newest(vault: &Vault) -> u64 {
    vault.snapshots().iter().map(|entry| entry.number).max().unwrap()
}

#[tokio::test]
async fn changed_and_missing_old_records_are_found_from_differences() {
    let (mut vault, _) = vault(2).await;
    let mut etcd = Etcd::filled(60, 100);
    let good = take(&mut vault, etcd.source()).await.unwrap();
    etcd.put("new", 10);
    let mut bad = etcd.clone();
    bad.records[20].1.value[30] ^= 1;
    bad.records.remove(40);
    bad.raft_index += 1;
    let summary = take_differences(&mut vault, &bad).await.unwrap();
    assert_eq!(summary.findings, [Finding::Changed((21, 0)), Finding::Vanished((41, 0))]);
    assert!(summary.entry.contested && summary.number > good.number);
    let (records, verified) = read_inline(&mut vault, summary.number).await.unwrap();
    assert_eq!(records, etcd.plain(), "the previous versions are kept");
    assert!(!verified.digest_compared);
    etcd.raft_index += 9;
    let healed = take(&mut vault, etcd.source()).await.unwrap();
    assert!(healed.findings.is_empty());
    assert_holds(&mut vault, healed.number, &etcd).await;
}

#[tokio::test]
async fn differences_from_another_snapshot_are_refused() {
    let (mut vault, _) = vault(3).await;
    let mut etcd = Etcd::filled(20, 100);
    take(&mut vault, etcd.source()).await.unwrap();
    etcd.put("new", 10);
    let mut stale = difference_source(&mut vault, &etcd).await;
    take(&mut vault, etcd.source()).await.unwrap();
    etcd.put("newer", 10);
    stale.all = etcd.source();
    let before = vault.snapshots().len();
    let error = take(&mut vault, Box::new(stale)).await.unwrap_err();
    assert!(matches!(error, SnapshotError::Unfit { .. }), "{error}");
    // A source that leaves out a record which it should send.
    let mut source = difference_source(&mut vault, &etcd).await;
    source.sent.pop().unwrap();
    let error = take(&mut vault, Box::new(source)).await.unwrap_err();
    assert!(matches!(error, SnapshotError::Unfit { .. }), "{error}");
    // A source that reports a record as gone which was not named to it.
    let mut source = difference_source(&mut vault, &etcd).await;
    source.sent.push(((etcd.revision + 5, 0), None));
    let error = take(&mut vault, Box::new(source)).await.unwrap_err();
    assert!(matches!(error, SnapshotError::NotNamed(_)), "{error}");
    assert_eq!(vault.snapshots().len(), before, "nothing was committed");
    take_differences(&mut vault, &etcd).await.unwrap();
    // A record that is stored in the vault but no longer live is not named either.
    etcd.put("k0", 10);
    etcd.compact(etcd.revision);
    take_differences(&mut vault, &etcd).await.unwrap();
    let mut source = difference_source(&mut vault, &etcd).await;
    source.sent.insert(0, ((1, 0), None));
    let error = take(&mut vault, Box::new(source)).await.unwrap_err();
    assert!(matches!(error, SnapshotError::NotNamed(ref it) if it.0 == (1, 0)), "{error}");
}

/// Another writer that takes a snapshot of `etcd` after the records were compared.
fn other_writer(seed: u64, store: &Arc<InMemory>, etcd: &Etcd) -> Hook {
    let (store, etcd) = (store.clone(), etcd.clone());
    hook(move || async move {
        let mut other = Vault::open(over(store), options(seed)).await.unwrap();
        take(&mut other, etcd.source()).await.unwrap();
    })
}

#[tokio::test]
async fn differences_are_not_used_again_after_another_writer_commits() {
    let (mut vault, store) = vault(5).await;
    let mut etcd = Etcd::filled(40, 100);
    take(&mut vault, etcd.source()).await.unwrap();
    etcd.put("new", 10);
    let behind = etcd.clone();
    etcd.put("newer", 10);
    // The other writer's snapshot is older, so this one is still needed, but from new differences.
    let mut source = difference_source(&mut vault, &etcd).await;
    source.hook = Some(other_writer(77, &store, &behind));
    let error = take(&mut vault, Box::new(source)).await.unwrap_err();
    assert!(matches!(error, SnapshotError::Unfit { .. }), "{error}");
    assert_eq!(vault.snapshots().len(), 2, "the first one and the other writer's");
    let latest = newest(&vault);
    assert_holds(&mut vault, latest, &behind).await;
    let summary = take_differences(&mut vault, &etcd).await.unwrap();
    assert_holds(&mut vault, summary.number, &etcd).await;
    // The other writer's snapshot is as new, so nothing is left to do.
    etcd.put("newest", 10);
    let mut source = difference_source(&mut vault, &etcd).await;
    source.hook = Some(other_writer(78, &store, &etcd));
    let taking = SnapshotOptions { inline: true, ..SnapshotOptions::default() };
    let outcome = vault.snapshot(Box::new(source), &taking).await.unwrap();
    let Outcome::Covered { number } = outcome else { panic!("{outcome:?}") };
    assert_holds(&mut vault, number, &etcd).await;
}

#[tokio::test]
async fn a_lost_segment_makes_the_backup_read_everything() {
    let (mut vault, store) = vault(6).await;
    let mut etcd = Etcd::filled(200, 100);
    let first = take(&mut vault, etcd.source()).await.unwrap();
    etcd.put("new", 10);
    let source = difference_source(&mut vault, &etcd).await;
    let largest = first.uploaded.iter().max_by_key(|object| object.size_bytes).unwrap();
    store.delete(&object_store::path::Path::from(largest.name.as_str())).await.unwrap();
    let error = take(&mut vault, Box::new(source)).await.unwrap_err();
    assert!(matches!(error, SnapshotError::Unfit { .. }), "{error}");
    assert_eq!(vault.snapshots().len(), 1, "nothing was committed");
    let summary = take(&mut vault, etcd.source()).await.unwrap();
    assert!(matches!(summary.findings[..], [Finding::Lost(_)]), "{:?}", summary.findings);
    assert_holds(&mut vault, summary.number, &etcd).await;
}
