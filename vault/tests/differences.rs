//! A source that sends only what the vault doesn't have, compared with one that sends every record.
//! Both must give the same records, the same digest and the same findings.

use crate::support::{Etcd, Hook, Plain, hook, options, over, read_inline};
use hmac::{Hmac, KeyInit, Mac};
use holdfast_vault::proto::Facts;
use holdfast_vault::snapshot::{
    Differences, Finding, LiveTotals, Outcome, SnapshotError, SnapshotOptions, Source,
    SourceBucket, SourceError, SourceItem, SourceRecord, Summary, WalkResult,
};
use holdfast_vault::vault::Vault;
use object_store::ObjectStoreExt;
use object_store::memory::InMemory;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

type Rev = (i64, i64);
/// What the source sends for a revision: a record with its key and whether it is superseded; `None`
/// if the record is gone.
type Sent = (Rev, Option<(Vec<u8>, Plain, bool)>);

/// The digest as the protocol defines it, implemented independently: the first four bytes of an
/// HMAC-SHA-256.
fn digest(key: &[u8; 32], record: &Plain) -> u32 {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).unwrap();
    mac.update(&record.rev.0.to_le_bytes());
    mac.update(&record.rev.1.to_le_bytes());
    mac.update(&[u8::from(record.tombstone)]);
    mac.update(&record.value);
    let full = mac.finalize().into_bytes();
    u32::from_le_bytes([full[0], full[1], full[2], full[3]])
}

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

/// The differences that `etcd` sends to a vault that names its records.
async fn difference_source(vault: &Vault, etcd: &Etcd) -> DifferenceSource {
    let mut naming = vault.naming(&BTreeSet::new()).await.unwrap().unwrap();
    let number = naming.number();
    let (mut names, mut keys, mut last) = (BTreeMap::new(), Vec::new(), (0, -1));
    loop {
        let batch = naming.next(7).await.unwrap();
        keys.extend(naming.fresh_keys());
        for name in &batch {
            assert!(name.rev > last, "names ascend");
            last = name.rev;
            names.insert(name.rev, (name.key, name.digest));
        }
        if batch.len() < 7 {
            break;
        }
    }
    let mut sent: BTreeMap<Rev, Option<(Vec<u8>, Plain, bool)>> = BTreeMap::new();
    for (key, record, superseded) in etcd.alive() {
        let named = names.remove(&record.rev);
        if named.is_none_or(|(key, known)| digest(&keys[key as usize], &record) != known) {
            sent.insert(record.rev, Some((key, record, superseded)));
        }
    }
    sent.extend(names.into_keys().map(|rev| (rev, None)));
    let totals = totals(&etcd.plain());
    let differences = Differences { number, named: Arc::new(naming.finish()), totals };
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
async fn take_differences(
    vault: &mut Vault,
    etcd: &Etcd,
) -> Result<(Summary, usize), SnapshotError> {
    let source = difference_source(vault, etcd).await;
    let sent = source.sent.len();
    Ok((take(vault, Box::new(source)).await?, sent))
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
            let (part, _) = take_differences(&mut few, &etcd).await.unwrap();
            assert!(part.findings.is_empty() && whole.findings.is_empty());
            assert_eq!(part.counts, whole.counts, "the comparison has the same counts");
            assert_eq!(part.entry.record_count, whole.entry.record_count);
            assert_holds(&mut few, part.number, &etcd).await;
        }
    }
}

#[tokio::test]
async fn a_source_of_differences_sends_little_more_than_new_records() {
    let (mut vault, _) = vault(1).await;
    let mut etcd = Etcd::filled(400, 100);
    take(&mut vault, etcd.source()).await.unwrap();
    // Small segments are copied forward in some rounds, and then all of their records are sent. So
    // the smallest of four rounds counts.
    let mut least = usize::MAX;
    for _ in 0..4 {
        etcd.put_keys(5, 100);
        let (summary, sent) = take_differences(&mut vault, &etcd).await.unwrap();
        least = least.min(sent);
        assert_holds(&mut vault, summary.number, &etcd).await;
    }
    assert!((5..=10).contains(&least), "{least} of {} were sent", etcd.records.len());
}

/// Records of segments that are due to be copied forward must not be named, or segments would never
/// be merged.
#[tokio::test]
async fn small_segments_are_merged_in_rounds_of_differences_too() {
    let (mut vault, _) = vault(7).await;
    let mut etcd = Etcd::filled(400, 100);
    take(&mut vault, etcd.source()).await.unwrap();
    let (mut copied, mut most) = (0, 0);
    for _ in 0..30 {
        etcd.put_keys(3, 100);
        let (summary, _) = take_differences(&mut vault, &etcd).await.unwrap();
        copied += u64::from(summary.copied_bytes > 0);
        most = most.max(summary.segments);
    }
    assert!((1..15).contains(&copied), "{copied} of 30 rounds copied forward");
    assert!(most < 30, "{most} segments");
    let latest = newest(&vault);
    assert_holds(&mut vault, latest, &etcd).await;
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
    let (summary, _) = take_differences(&mut vault, &bad).await.unwrap();
    assert_eq!(summary.findings, [Finding::Changed((21, 0)), Finding::Vanished((41, 0))]);
    assert!(summary.entry.contested && summary.number > good.number);
    let (records, verified) = read_inline(&mut vault, summary.number).await.unwrap();
    assert_eq!(records, etcd.plain(), "the previous versions are kept");
    assert!(!verified.digest_compared);
    etcd.raft_index += 9;
    let (healed, _) = take_differences(&mut vault, &etcd).await.unwrap();
    assert!(healed.findings.is_empty());
    assert_holds(&mut vault, healed.number, &etcd).await;
}

#[tokio::test]
async fn differences_from_another_snapshot_are_refused() {
    let (mut vault, _) = vault(3).await;
    let mut etcd = Etcd::filled(20, 100);
    take(&mut vault, etcd.source()).await.unwrap();
    etcd.put("new", 10);
    let mut stale = difference_source(&vault, &etcd).await;
    take(&mut vault, etcd.source()).await.unwrap();
    etcd.put("newer", 10);
    stale.all = etcd.source();
    let before = vault.snapshots().len();
    let error = take(&mut vault, Box::new(stale)).await.unwrap_err();
    assert!(matches!(error, SnapshotError::Unfit { .. }), "{error}");
    // A source that leaves out a record which it should send.
    let mut source = difference_source(&vault, &etcd).await;
    source.sent.pop().unwrap();
    let error = take(&mut vault, Box::new(source)).await.unwrap_err();
    assert!(matches!(error, SnapshotError::Unfit { .. }), "{error}");
    // A source that reports a record as gone which was not named to it.
    let mut source = difference_source(&vault, &etcd).await;
    source.sent.push(((etcd.revision + 5, 0), None));
    let error = take(&mut vault, Box::new(source)).await.unwrap_err();
    assert!(matches!(error, SnapshotError::NotNamed(_)), "{error}");
    assert_eq!(vault.snapshots().len(), before, "nothing was committed");
    take_differences(&mut vault, &etcd).await.unwrap();
    // A record that is stored in the vault but no longer live is not named either.
    etcd.put("k0", 10);
    etcd.compact(etcd.revision);
    take_differences(&mut vault, &etcd).await.unwrap();
    let mut source = difference_source(&vault, &etcd).await;
    source.sent.insert(0, ((1, 0), None));
    let error = take(&mut vault, Box::new(source)).await.unwrap_err();
    assert!(matches!(error, SnapshotError::NotNamed(ref it) if it.0 == (1, 0)), "{error}");
}

#[tokio::test]
async fn records_of_a_lost_segment_are_sent_in_full() {
    let (mut vault, store) = vault(4).await;
    let mut etcd = Etcd::filled(200, 100);
    let first = take(&mut vault, etcd.source()).await.unwrap();
    let largest = first.uploaded.iter().max_by_key(|object| object.size_bytes).unwrap();
    store.delete(&object_store::path::Path::from(largest.name.as_str())).await.unwrap();
    etcd.put("new", 10);
    let (summary, sent) = take_differences(&mut vault, &etcd).await.unwrap();
    assert!(matches!(summary.findings[..], [Finding::Lost(_)]), "{:?}", summary.findings);
    assert!(sent > 1);
    assert_holds(&mut vault, summary.number, &etcd).await;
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
    let mut source = difference_source(&vault, &etcd).await;
    source.hook = Some(other_writer(77, &store, &behind));
    let error = take(&mut vault, Box::new(source)).await.unwrap_err();
    assert!(matches!(error, SnapshotError::Unfit { .. }), "{error}");
    assert_eq!(vault.snapshots().len(), 2, "the first one and the other writer's");
    let latest = newest(&vault);
    assert_holds(&mut vault, latest, &behind).await;
    let (summary, _) = take_differences(&mut vault, &etcd).await.unwrap();
    assert_holds(&mut vault, summary.number, &etcd).await;
    // The other writer's snapshot is as new, so nothing is left to do.
    etcd.put("newest", 10);
    let mut source = difference_source(&vault, &etcd).await;
    source.hook = Some(other_writer(78, &store, &etcd));
    let taking = SnapshotOptions { inline: true, ..SnapshotOptions::default() };
    let outcome = vault.snapshot(Box::new(source), &taking).await.unwrap();
    let Outcome::Covered { number } = outcome else { panic!("{outcome:?}") };
    assert_holds(&mut vault, number, &etcd).await;
}

#[tokio::test]
async fn a_segment_lost_after_naming_makes_the_round_read_everything() {
    let (mut vault, store) = vault(6).await;
    let mut etcd = Etcd::filled(200, 100);
    let first = take(&mut vault, etcd.source()).await.unwrap();
    etcd.put("new", 10);
    let source = difference_source(&vault, &etcd).await;
    let largest = first.uploaded.iter().max_by_key(|object| object.size_bytes).unwrap();
    store.delete(&object_store::path::Path::from(largest.name.as_str())).await.unwrap();
    let error = take(&mut vault, Box::new(source)).await.unwrap_err();
    assert!(matches!(error, SnapshotError::Unfit { .. }), "{error}");
    assert_eq!(vault.snapshots().len(), 1, "nothing was committed");
    let summary = take(&mut vault, etcd.source()).await.unwrap();
    assert!(matches!(summary.findings[..], [Finding::Lost(_)]), "{:?}", summary.findings);
    assert_holds(&mut vault, summary.number, &etcd).await;
}
