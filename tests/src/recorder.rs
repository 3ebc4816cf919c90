//! Writes a revision log of a real etcd with the vault's public writer.
//!
//! The agent seals at most one object a second, at the time of its own clock. This recorder seals
//! one whenever it is asked, so that a day's log takes minutes. It records no leases.

use crate::contents;
use bytes::Bytes;
use futures::{StreamExt, stream};
use holdfast_api::client::Client;
use holdfast_api::etcdserverpb::watch_request::RequestUnion;
use holdfast_api::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use holdfast_api::mvccpb::{Event, KeyValue};
use holdfast_vault::format::{LogRecords, Record};
use holdfast_vault::keys::{Providers, Sealing, parse_encryption_config};
use holdfast_vault::log::{Bundler, LogWriter, NewEpoch, record_digest};
use holdfast_vault::proto::{LogObject, Status};
use holdfast_vault::{Store, StoreOptions, Vault, VaultOptions, status};
use prost::Message;
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The agent's default.
const ZSTD_LEVEL: i32 = 3;

/// The writer of a log. Every method panics if etcd or the vault fails.
pub struct Recorder {
    /// Its vault.
    pub vault: Vault,
    /// If set, it stores bundles too, as an agent does in a bucket.
    pub bundler: Option<Bundler>,
    epoch: NewEpoch,
    writer: LogWriter,
    client: Client,
    responses: tonic::Streaming<WatchResponse>,
    events: VecDeque<Event>,
    /// The next object, as far as it follows from the one before.
    next: LogObject,
}

/// The keys in this file, or a panic.
pub fn providers(keys: &Path) -> Providers {
    let keys = std::fs::read_to_string(keys).expect("the key file");
    let keys = parse_encryption_config(&keys).expect("an EncryptionConfiguration");
    Providers::from_config(&keys, Sealing::Required, &mut |_| panic!("a KMS plugin"))
}

/// Opens the vault in `folder`, or panics.
pub async fn open(folder: &Path, keys: &Path) -> Vault {
    let store = Store::open(&folder.to_string_lossy(), StoreOptions::default());
    Vault::open(store.expect("a store"), VaultOptions::new(providers(keys))).await.expect("a vault")
}

impl Recorder {
    /// Begins an epoch after the newest snapshot of the vault in `folder`.
    pub async fn begin(folder: &Path, keys: &Path, client: Client, window: Duration) -> Recorder {
        Recorder::of(open(folder, keys).await, client, window).await
    }

    /// The same for an open vault.
    pub async fn of(mut vault: Vault, client: Client, window: Duration) -> Recorder {
        let base = vault.snapshots().pop().expect("a snapshot");
        let epoch = NewEpoch {
            timeline_id: base.timeline_id,
            after_revision: base.revision,
            window_ms: window.as_millis().try_into().expect("a window of days"),
            ..NewEpoch::default()
        };
        let writer = vault.begin_epoch(&epoch).await.expect("an epoch");
        let create = WatchCreateRequest {
            key: vec![0],
            range_end: vec![0],
            start_revision: base.revision + 1,
            ..WatchCreateRequest::default()
        };
        let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let requests = stream::iter([request]).chain(stream::pending());
        let responses = client.watch().watch(requests).await.expect("a watch").into_inner();
        let next = LogObject {
            after_revision: base.revision,
            unbroken_after: base.revision,
            compact_revision: base.compact_revision,
            ..LogObject::default()
        };
        let (bundler, events) = (None, VecDeque::new());
        Recorder { vault, bundler, epoch, writer, client, responses, events, next }
    }

    /// The epoch that it writes.
    pub fn epoch(&self) -> u64 {
        self.vault.head().epoch
    }

    /// Names the log's end in the status, as an agent does.
    pub async fn write_status(&self) {
        let last = status::read(self.vault.access()).await.unwrap_or_default();
        let status = Status { log_end: Some(self.writer.last().clone()), ..last };
        self.vault.write_status(&status).await.expect("a status");
    }

    /// Goes on in a new epoch, as an agent that takes over.
    pub async fn take_over(&mut self) {
        self.vault.refresh().await.expect("the chain");
        self.epoch.after_revision = self.next.after_revision;
        self.writer = self.vault.begin_epoch(&self.epoch).await.expect("an epoch");
    }

    /// Compacts etcd at the last recorded revision. The next object says so.
    pub async fn compact(&mut self) {
        self.next.compact_revision = self.next.after_revision;
        contents::compact(&self.client, self.next.compact_revision).await.expect("a compaction");
    }

    /// Marks the revisions up to `through` as served at some time after `since_ms`.
    pub fn late(&mut self, through: i64, since_ms: i64) {
        (self.next.late_through, self.next.late_since_ms) = (through, since_ms);
    }

    /// Stores the revisions up to `through` as one object, received now. Returns its file, or
    /// without a folder its name.
    pub async fn record(&mut self, through: i64) -> PathBuf {
        self.record_at(through, jiff::Timestamp::now().as_millisecond()).await
    }

    /// The same, received at another time.
    pub async fn record_at(&mut self, through: i64, time_ms: i64) -> PathBuf {
        let mut object = self.next.clone();
        let (mut records, mut digest) = (LogRecords::default(), object.after_record_digest.clone());
        for main in object.after_revision + 1..=through {
            for (sub, event) in (0..).zip(self.events_of(main).await) {
                let (tombstone, mut kv) = (event.is_delete(), event.kv.expect("a record"));
                if tombstone {
                    kv = KeyValue { key: kv.key, ..KeyValue::default() };
                }
                let value = kv.encode_to_vec();
                records.push(&Record { main, sub, tombstone, value: &value }, &kv.key, false);
                digest = record_digest(&value);
            }
            object.time_deltas_ms.push(if object.time_deltas_ms.is_empty() { time_ms } else { 0 });
        }
        (object.complete_ms, object.served_revision) = (time_ms, through);
        object.last_record_digest = digest.clone();
        (self.next.after_revision, self.next.after_record_digest) = (through, digest);
        let sealed = self.writer.seal(object, &records, ZSTD_LEVEL).expect("a sealed object");
        let (names, place) =
            (self.vault.access().names(), (sealed.position.epoch, sealed.position.number));
        if let Some(bundle) = self.bundler.as_mut().and_then(|own| own.add(place, &sealed.bytes)) {
            let epoch = self.vault.head().log_epochs().last().expect("its epoch");
            write(self.vault.store(), &names.bundle(epoch, place.1), bundle).await;
        }
        write(self.vault.store(), &names.log(place.0, place.1), sealed.bytes).await
    }

    /// A watch without fragments gives each revision in one response.
    async fn events_of(&mut self, revision: i64) -> Vec<Event> {
        while self.events.is_empty() {
            let response = self.responses.message().await.expect("the watch").expect("a response");
            assert!(!response.canceled, "{response:?}");
            self.events.extend(response.events);
        }
        let is_own =
            |event: &&Event| event.kv.as_ref().is_some_and(|kv| kv.mod_revision == revision);
        let count = self.events.iter().take_while(is_own).count();
        self.events.drain(..count).collect()
    }
}

/// Writes a file without the store's fsync.
async fn write(store: &Store, name: &str, bytes: Bytes) -> PathBuf {
    let Some(file) = store.local_file(name) else {
        store.put(name, bytes).await.expect("the store");
        return name.into();
    };
    std::fs::create_dir_all(file.parent().expect("its folder")).expect("the object's folder");
    std::fs::write(&file, bytes).expect("the object's file");
    file
}
