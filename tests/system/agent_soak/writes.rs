//! The soak's load, and the state at any revision, computed from the acknowledged writes alone.
//!
//! Each transaction also puts its writer's marker, on the condition that the marker is unchanged.
//! So it can be repeated after an error, and the marker shows the revision that it got.

use crate::daemon::logged::{State, delete, grant, put};
use holdfast_api::client::Client;
use holdfast_api::etcdserverpb::compare::{CompareTarget, TargetUnion};
use holdfast_api::etcdserverpb::request_op::Request;
use holdfast_api::etcdserverpb::response_op::Response;
use holdfast_api::etcdserverpb::{Compare, LeaseRevokeRequest, RangeRequest, TxnRequest};
use holdfast_api::mvccpb::KeyValue;
use holdfast_api::txn::step;
use holdfast_tests::contents::Contents;
use holdfast_tests::etcd::Etcd;
use holdfast_tests::objects::Random;
use holdfast_tests::workload::eventually;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinSet;

const WRITERS: u64 = 25;
const WRITE_EVERY: Duration = Duration::from_millis(WRITERS * 1000 / 500);

#[derive(Default)]
pub(super) struct Acknowledged {
    /// The time and the steps of each revision.
    writes: BTreeMap<i64, (i64, Vec<Request>)>,
    leases: BTreeMap<i64, i64>,
}

#[derive(Default)]
struct Shared {
    acknowledged: Mutex<Acknowledged>,
    stop: AtomicBool,
}

pub(super) struct Writers {
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
    passing_lease: Option<i64>,
}

impl Shared {
    fn record(&self, revision: i64, steps: Vec<Request>) {
        let before = self
            .acknowledged
            .lock()
            .unwrap()
            .writes
            .insert(revision, (jiff::Timestamp::now().as_millisecond(), steps));
        assert!(before.is_none(), "revision {revision} was acknowledged twice");
    }

    async fn grant(&self, client: &Client) -> i64 {
        let ttl = 100_000 + i64::try_from(self.acknowledged.lock().unwrap().leases.len()).unwrap();
        let id = grant(client, ttl).await;
        self.acknowledged.lock().unwrap().leases.insert(id, ttl);
        id
    }

    /// `steps` put the key `marker`, which has this version before.
    async fn write(&self, client: &Client, (marker, version): (&str, i64), steps: Vec<Request>) {
        let unchanged = Compare {
            target: CompareTarget::Version.into(),
            key: marker.into(),
            target_union: Some(TargetUnion::Version(version)),
            ..Compare::default()
        };
        let read = Request::RequestRange(RangeRequest { key: marker.into(), ..Default::default() });
        let request = TxnRequest {
            compare: vec![unchanged],
            success: steps.iter().cloned().map(step).collect(),
            failure: vec![step(read)],
        };
        let client = client.clone();
        let answer = eventually(move || {
            let (mut kv, request) = (client.kv(), request.clone());
            async move { kv.txn(request).await }
        })
        .await
        .into_inner();
        match &answer.responses[0].response {
            Some(Response::ResponseRange(marker)) => self.record(marker.kvs[0].mod_revision, steps),
            _ => self.record(answer.header.unwrap().revision, steps),
        }
    }

    async fn keep_writing(self: Arc<Self>, client: Client, lease: i64, mut random: Random) {
        let (marker, mut ticks) = (format!("writer/{lease}"), tokio::time::interval(WRITE_EVERY));
        for version in 0.. {
            ticks.tick().await;
            if self.stop.load(Ordering::Relaxed) {
                return;
            }
            let (key, value) =
                (format!("key/{}", random.below(2000)), format!("{:0200}", random.next()));
            let change = match random.below(5) {
                0 => delete(&key),
                1 => put(&key, &value, lease),
                _ => put(&key, &value, 0),
            };
            self.write(&client, (&marker, version), vec![put(&marker, "", 0), change]).await;
        }
    }
}

impl Writers {
    pub(super) async fn start(etcd: &Etcd, seed: u64) -> Writers {
        let (shared, client, mut tasks) = (Arc::<Shared>::default(), etcd.client(), JoinSet::new());
        shared.record(2, vec![put("first", "1", 0)]);
        for writer in 0..WRITERS {
            tasks.spawn(shared.clone().keep_writing(
                client.clone(),
                shared.grant(&client).await,
                Random::new(seed * WRITERS + writer),
            ));
        }
        Writers { shared, tasks, passing_lease: None }
    }

    pub(super) fn revision(&self) -> i64 {
        self.shared.acknowledged.lock().unwrap().last()
    }

    /// Revokes a lease with its key, and grants the next.
    pub(super) async fn replace_lease(&mut self, client: &Client) {
        let new = self.shared.grant(client).await;
        if let Some(id) = self.passing_lease.replace(new) {
            let revoked = client.lease().lease_revoke(LeaseRevokeRequest { id }).await.unwrap();
            self.shared
                .record(revoked.into_inner().header.unwrap().revision, vec![delete("passing")]);
        }
        self.shared.write(client, ("passing", 0), vec![put("passing", "", new)]).await;
    }

    pub(super) async fn finish(self) -> Acknowledged {
        self.shared.stop.store(true, Ordering::Relaxed);
        self.tasks.join_all().await;
        std::mem::take(&mut self.shared.acknowledged.lock().unwrap())
    }
}

impl Acknowledged {
    pub(super) fn last(&self) -> i64 {
        *self.writes.last_key_value().unwrap().0
    }

    pub(super) fn time_ms(&self, revision: i64) -> i64 {
        self.writes[&revision].0
    }

    pub(super) fn states(&self, revisions: &BTreeSet<i64>) -> Vec<State> {
        let (mut records, mut states) = (BTreeMap::<Vec<u8>, KeyValue>::new(), Vec::new());
        for (&revision, (_, steps)) in &self.writes {
            for request in steps {
                match request {
                    Request::RequestPut(put) => {
                        let new = KeyValue {
                            key: put.key.clone().into(),
                            create_revision: revision,
                            ..KeyValue::default()
                        };
                        let record = records.entry(put.key.clone()).or_insert(new);
                        (record.mod_revision, record.lease) = (revision, put.lease);
                        (record.version, record.value) =
                            (record.version + 1, put.value.clone().into());
                    }
                    Request::RequestDeleteRange(delete) => drop(records.remove(&delete.key)),
                    other => panic!("{other:?} is no write"),
                }
            }
            if revisions.contains(&revision) {
                let leases = records
                    .values()
                    .filter_map(|record| Some((record.lease, *self.leases.get(&record.lease)?)))
                    .collect();
                states.push(State {
                    contents: Contents { revision, records: records.clone() },
                    leases,
                });
            }
        }
        states
    }
}
