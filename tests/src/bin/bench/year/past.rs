//! Makes a vault whose log fills a long window, by living through that time with a fast clock.
//!
//! Each hour has a snapshot and a pack. The last 25 hours have a log object in every five seconds,
//! since a store keeps those beside their packs. The earlier ones have one, because the number of
//! objects in a pack makes no difference to the requests.

use crate::figures::Result;
use crate::vault::Vault as Folder;
use bytes::Bytes;
use holdfast_api::client::Client;
use holdfast_api::etcdserverpb::RangeRequest;
use holdfast_core::buckets::META;
use holdfast_core::meta::{FINISHED_COMPACT_REV, SCHEDULED_COMPACT_REV};
use holdfast_core::record::KeyValue;
use holdfast_core::revision::Revision;
use holdfast_policies::retention::RetentionPolicy;
use holdfast_tests::contents;
use holdfast_tests::etcd::Etcd;
use holdfast_tests::objects::Object;
use holdfast_tests::recorder::{self, Recorder};
use holdfast_vault::clock::{Clock, SystemClock};
use holdfast_vault::format::BucketEntry;
use holdfast_vault::log::PackOptions;
use holdfast_vault::proto::Facts;
use holdfast_vault::prune::PruneOptions;
use holdfast_vault::snapshot::{
    Outcome, SnapshotOptions, Source, SourceBucket, SourceError, SourceRecord, WalkResult,
};
use holdfast_vault::store::faults::Clocked;
use holdfast_vault::{Store, StoreOptions, Vault, VaultOptions};
use object_store::memory::InMemory;
use prost::Message;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

/// The only key.
pub(super) const KEY: &str = "/busy";
const HOUR_MS: i64 = 3_600_000;
const DENSE_HOURS: i64 = 25;
/// Before these last hours, one prune a day has the same result as one an hour.
const PRUNED_HOURS: i64 = 96;
/// An agent begins a new epoch after this time at the latest.
const EPOCH_HOURS: i64 = 30 * 24;

struct FastClock(AtomicI64);

impl Clock for FastClock {
    fn now_ms(&self) -> i64 {
        self.0.load(Ordering::SeqCst)
    }

    fn boot_ms(&self) -> i64 {
        self.now_ms()
    }
}

/// A state of the cluster, compacted at its revision.
#[derive(Clone)]
struct State {
    facts: Facts,
    record: Vec<u8>,
    buckets: Vec<(Bytes, Vec<BucketEntry>)>,
    is_record_read: bool,
    /// The next bucket and the next entry.
    next: (usize, usize),
}

/// Changes the key, and returns the revision.
pub(super) async fn write(client: &Client) -> Result<i64> {
    let object = Object { key: KEY.to_owned(), value: b"x".to_vec() };
    contents::put(client, std::iter::once(object), 1).await?;
    Ok(contents::revision(client).await?)
}

/// The objects of a vault that has kept `days` of log until now. `folder` gives the keys.
pub(crate) async fn live(etcd: &Etcd, folder: &Folder, days: u32) -> Result<Arc<InMemory>> {
    let (client, hours) = (etcd.client(), 24 * i64::from(days) + 2);
    contents::compact(&client, write(&client).await?).await?;
    folder.backup()?;
    let template =
        State::of(recorder::open(&folder.path("store"), &folder.path("keys.yaml")).await);
    let template = template.await?;
    let clock = Arc::new(FastClock((SystemClock.now_ms() - hours * HOUR_MS).into()));
    let objects = Arc::new(InMemory::new());
    let backend = Arc::new(Clocked::new(objects.clone(), clock.clone()));
    let options = VaultOptions::new(recorder::providers(&folder.path("keys.yaml")));
    let options = VaultOptions { clock: clock.clone(), packs_log: true, ..options };
    let store = Store::with_backend(backend, "memory", StoreOptions::default());
    let mut vault = Vault::init(store, options).await?;
    template.snapshot(etcd, &mut vault).await?;
    let window = Duration::from_secs(86_400 * u64::from(days));
    let mut recorder = Recorder::of(vault, client.clone(), window).await;
    for left in (0..hours).rev() {
        let count = if left < DENSE_HOURS { 720 } else { 1 };
        for _ in 0..count {
            clock.0.fetch_add(HOUR_MS / count, Ordering::SeqCst);
            recorder.record_at(write(&client).await?, clock.now_ms()).await;
        }
        recorder.compact().await;
        template.snapshot(etcd, &mut recorder.vault).await?;
        if left < PRUNED_HOURS || left % 24 == 0 {
            recorder.vault.prune(&PruneOptions::new(RetentionPolicy::default())).await?;
        }
        let packing = PackOptions { describe: Box::new(describe), zstd_level: 3, wait_ms: 0 };
        recorder.vault.pack(&packing).await?;
        if left % EPOCH_HOURS == EPOCH_HOURS / 2 {
            recorder.take_over().await;
        }
    }
    Ok(objects)
}

fn describe(value: &[u8]) -> (&[u8], bool) {
    (KeyValue::decode(value).map_or(&[], |record| record.key), false)
}

impl State {
    /// From the snapshot that an agent has taken.
    async fn of(mut vault: Vault) -> Result<State> {
        let number = vault.snapshots().pop().ok_or("no snapshot")?.number;
        let (reader, mut buckets) = (vault.reader(number).await?, Vec::new());
        for bucket in reader.buckets() {
            buckets.push((bucket.name.clone(), reader.bucket(bucket).await?));
        }
        let facts = Facts { hash_kv: None, restored_hash_kv: None, ..reader.facts() };
        Ok(State { facts, record: Vec::new(), buckets, is_record_read: false, next: (0, 0) })
    }

    /// Stores the cluster's present state.
    async fn snapshot(&self, etcd: &Etcd, vault: &mut Vault) -> Result<()> {
        let request = RangeRequest { key: KEY.into(), ..RangeRequest::default() };
        let record = etcd.client().kv().range(request).await?.into_inner().kvs.remove(0);
        let (revision, mut state) = (record.mod_revision, self.clone());
        state.record = record.encode_to_vec();
        state.facts = Facts {
            revision,
            last_record_revision: revision,
            scheduled_compact_revision: revision,
            finished_compact_revision: revision,
            compact_revision: revision,
            raft_index: etcd.status().await.raft_applied_index,
            taken_ms: vault.access().clock().now_ms(),
            ..state.facts
        };
        let meta = state.buckets.iter_mut().filter(|(name, _)| name == META);
        for entry in meta.flat_map(|(_, entries)| entries) {
            if [SCHEDULED_COMPACT_REV, FINISHED_COMPACT_REV].contains(&&entry.key[..]) {
                entry.value = Revision::new(revision, 0).encode().to_vec().into();
            }
        }
        match vault.snapshot(Box::new(state), &SnapshotOptions::default()).await? {
            Outcome::Committed(_) => Ok(()),
            other => Err(format!("the snapshot of revision {revision}: {other:?}").into()),
        }
    }
}

type Read<T> = std::result::Result<T, SourceError>;

impl Source for State {
    fn rewind(&mut self) -> Read<()> {
        (self.is_record_read, self.next) = (false, (0, 0));
        Ok(())
    }

    fn facts(&self) -> Facts {
        self.facts.clone()
    }

    fn next_record(&mut self) -> Read<Option<SourceRecord<'_>>> {
        Ok((!std::mem::replace(&mut self.is_record_read, true)).then(|| SourceRecord {
            main: self.facts.revision,
            sub: 0,
            tombstone: false,
            key: KEY.as_bytes(),
            value: &self.record,
            superseded: false,
            sensitive: false,
        }))
    }

    fn next_bucket(&mut self) -> Read<Option<SourceBucket>> {
        self.next = (self.next.0 + 1, 0);
        let bucket = self.buckets.get(self.next.0 - 1);
        Ok(bucket.map(|(name, _)| SourceBucket { name: name.to_vec(), sequence: 0 }))
    }

    fn next_entry(&mut self) -> Read<Option<(&[u8], &[u8])>> {
        self.next.1 += 1;
        let entry = self.buckets[self.next.0 - 1].1.get(self.next.1 - 1);
        Ok(entry.map(|entry| (&entry.key[..], &entry.value[..])))
    }

    fn finish(&mut self, _: &WalkResult, _: &mut Facts) -> Read<()> {
        Ok(())
    }
}
