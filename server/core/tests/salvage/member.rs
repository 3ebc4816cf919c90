//! A member in memory with small pages, under a workload that its seed chooses.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_api::authpb::UserAddOptions;
use holdfast_api::etcdserverpb::compare::{CompareTarget, TargetUnion};
use holdfast_api::etcdserverpb::request_op::Request;
use holdfast_api::etcdserverpb::*;
use holdfast_bolt::StoreOptions;
use holdfast_bolt::fault::{MemoryDisk, SharedDisk};
use holdfast_core::auth::Auth;
use holdfast_core::backend::{Backend, BoltBase, Entries};
use holdfast_core::buckets::{self, LEASE, MEMBERS, META};
use holdfast_core::lease::{LeaseConfig, Leases};
use holdfast_core::machine::Shared;
use holdfast_core::meta::CONSISTENT_INDEX;
use holdfast_core::mvcc::Store;
use holdfast_core::raftpb::{Entry, EntryKind, HardState};
use holdfast_core::request::Payload;
use holdfast_core::wal::{WalEncoder, WalMetadata};
use prost::Message;

use crate::random::Random;

pub(super) const PAGE: usize = 1024;

/// Each key with its KeyValue message.
pub(super) type State = BTreeMap<Vec<u8>, Vec<u8>>;

pub(super) struct Commit {
    pub(super) file: Vec<u8>,
    pub(super) index: usize,
    pub(super) revision: i64,
    pub(super) leases: Entries,
    pub(super) users: Entries,
}

pub(super) struct Member {
    pub(super) commits: Vec<Commit>,
    entries: Vec<Vec<u8>>,
    /// Revision, key, and the KeyValue message unless it is deleted.
    changes: Vec<(i64, Vec<u8>, Option<Vec<u8>>)>,
    disk: SharedDisk<MemoryDisk>,
    store: Store,
    shared: Shared,
    random: Random,
    keys: usize,
    values: usize,
    /// The number of kinds of requests; the first ones are those of Kubernetes.
    kinds: usize,
    lease: i64,
    restart: usize,
}

impl Member {
    pub(super) fn run(seed: u64) -> Member {
        Member::run_with_loss(seed, usize::MAX)
    }

    /// The WAL loses an entry that the database has applied, and the next term uses its index.
    pub(super) fn run_with_lost_entry(seed: u64) -> Member {
        let mut member = Member::run(seed);
        member.restart = 20 + member.random.below(600);
        member.entries[member.restart].clear();
        member
    }

    /// The index of the first entry of the second term.
    pub(super) fn new_term_index(&self) -> usize {
        self.restart + 1
    }

    /// After the entry `restart`, the member starts on a database that has only its last records.
    pub(super) fn run_with_loss(seed: u64, restart: usize) -> Member {
        let (mut random, disk) = (Random::new(seed), SharedDisk::new(MemoryDisk::new()));
        let options = StoreOptions { page_size: 1024, ..StoreOptions::default() };
        let file = Arc::new(holdfast_bolt::Store::open(disk.clone(), options).unwrap());
        let backend = Backend::new(Box::new(BoltBase::new(file))).unwrap();
        buckets::ALL.into_iter().for_each(|name| backend.create_bucket(name));
        backend.put(MEMBERS, b"1", r#"{"id":1,"peerURLs":["http://one:2380"]}"#.into());
        let leases = Leases::new(LeaseConfig::default()).into();
        let mut member = Member {
            commits: Vec::new(),
            entries: Vec::new(),
            changes: Vec::new(),
            disk,
            store: Store::open(backend).unwrap().0,
            shared: Shared { leases, auth: Auth::new().0.into(), alarms: Default::default() },
            keys: random.pick(&[3, 30, 400, 400]).unwrap(),
            values: random.pick(&[2, 1_000_000, 1_000_000]).unwrap(),
            kinds: random.pick(&[12, 20]).unwrap(),
            lease: 0,
            restart,
            random,
        };
        let lag = member.random.pick(&[0, 20, 100, 10_000]).unwrap();
        for step in 1..800 {
            let mut request = member.request();
            if step % 130 == 0 {
                let compaction =
                    CompactionRequest { revision: member.store.revision() - lag, physical: false };
                request =
                    InternalRaftRequest { compaction: Some(compaction), ..Default::default() };
            }
            if seed % 8 == 7 {
                member.add_access(step, &mut request);
            }
            member.apply(request);
            if step == restart {
                member.lose_records();
            }
            if member.store.compact_batch(150).unwrap().is_some() || member.random.once_in(3) {
                member.commit();
            }
        }
        member
    }

    fn lose_records(&mut self) {
        self.commit();
        let backend = self.store.backend().clone();
        for (revision, _) in backend.latest().entries(buckets::KEY).unwrap().iter().rev().skip(3) {
            backend.delete(buckets::KEY, revision);
        }
        self.store = Store::open(backend).unwrap().0;
    }

    /// Turns authentication on, and then changes users and alarms. A guest may not write.
    fn add_access(&mut self, step: usize, request: &mut InternalRaftRequest) {
        let (mut change, options) =
            (InternalRaftRequest::default(), Some(UserAddOptions { no_password: true }));
        let user = |name: String| {
            Some(AuthUserAddRequest { name: name.into(), options, ..Default::default() })
        };
        let alarm = |action| Some(AlarmRequest { action, member_id: 1, alarm: 1 });
        match step {
            1 => change.auth_user_add = user("root".into()),
            2 => {
                change.auth_user_grant_role =
                    Some(AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() });
            }
            200 => change.auth_enable = Some(AuthEnableRequest {}),
            400 => change.alarm = alarm(1),
            420 => change.alarm = alarm(2),
            _ if step.is_multiple_of(23) => change.auth_user_add = user(format!("user{step}")),
            _ => change = request.clone(),
        }
        let username = if step % 11 == 3 { "guest" } else { "root" }.into();
        let auth_revision = self.shared.auth.read().unwrap().revision();
        let header = (step > 200).then_some(RequestHeader { id: 1, username, auth_revision });
        *request = InternalRaftRequest { header, ..change };
    }

    fn put(&mut self) -> PutRequest {
        let (key, value) = (self.random.below(self.keys), self.random.below(self.values));
        let lease = if self.random.once_in(8) {
            self.lease - i64::from(self.random.once_in(4)) * 2
        } else {
            0
        };
        let value =
            format!("{:08}", value * 97 + key).repeat([2, 10, 30, 30, 200][(value + key) % 5]);
        PutRequest {
            key: format!("k{key:03}").into(),
            value: value.into(),
            lease: lease.max(0),
            ..Default::default()
        }
    }

    fn request(&mut self) -> InternalRaftRequest {
        let (put, mut request) = (self.put(), InternalRaftRequest::default());
        let key = put.key.clone();
        let delete = DeleteRangeRequest { key: key.clone(), ..Default::default() };
        let step = |request| vec![RequestOp { request: Some(request) }];
        let compare = |target: CompareTarget, with| {
            vec![Compare {
                key: key.clone(),
                target: target.into(),
                target_union: Some(with),
                ..Default::default()
            }]
        };
        let mut seen = self.changes.iter().rev().filter(|change| change.1 == key);
        let seen =
            seen.nth(usize::from(self.random.once_in(10))).filter(|change| change.2.is_some());
        let unchanged = compare(
            CompareTarget::Mod,
            TargetUnion::ModRevision(seen.map_or(0, |change| change.0)),
        );
        let txn = |compare, success, failure| Some(TxnRequest { compare, success, failure });
        match self.random.below(self.kinds) {
            0 if self.random.once_in(2) => {
                self.lease += 1;
                request.lease_grant =
                    Some(LeaseGrantRequest { id: self.lease, ttl: 100 + self.lease });
            }
            0 if self.lease > 2 => {
                request.lease_revoke = Some(LeaseRevokeRequest { id: self.lease - 2 });
            }
            1 | 2 => {
                request.txn = txn(unchanged, step(Request::RequestDeleteRange(delete)), vec![]);
            }
            0..12 => request.txn = txn(unchanged, step(Request::RequestPut(put)), vec![]),
            12 => {
                request.delete_range =
                    Some(DeleteRangeRequest { range_end: [&key[..3], b"5"].concat(), ..delete });
            }
            13 => request.put = Some(PutRequest { key, ignore_value: true, ..Default::default() }),
            14 => {
                let is_new = compare(CompareTarget::Version, TargetUnion::Version(1));
                request.txn = txn(
                    is_new,
                    step(Request::RequestDeleteRange(delete)),
                    step(Request::RequestPut(put)),
                );
            }
            15 => {
                let twin = PutRequest { key: [&key[..], b"/twin"].concat(), ..self.put() };
                request.txn =
                    txn(vec![], [put, twin].map(Request::RequestPut).map(step).concat(), vec![]);
            }
            _ => request.put = Some(put),
        }
        request
    }

    fn apply(&mut self, request: InternalRaftRequest) {
        let data = InternalRaftRequest { id: 1, ..request }.encode_to_vec();
        let Ok(Payload::Request(request)) = Payload::decode(&data) else { panic!("no request") };
        self.entries.push(data);
        let applied = self.shared.apply(&mut self.store, &request, Duration::ZERO);
        for kv in applied.into_iter().flat_map(|(_, events)| events).filter_map(|event| event.kv) {
            self.changes.push((
                kv.mod_revision,
                kv.key.to_vec(),
                (kv.version > 0).then(|| kv.encode_to_vec()),
            ));
        }
    }

    fn commit(&mut self) {
        let (backend, index) = (self.store.backend(), self.entries.len());
        backend.put(META, CONSISTENT_INDEX, index.to_be_bytes().to_vec().into());
        backend.commit().unwrap();
        let file = self.disk.with(|disk| disk.as_slice().to_vec());
        let leases = backend.latest().entries(LEASE).unwrap();
        let users = backend.latest().entries(buckets::AUTH_USERS).unwrap();
        self.commits.push(Commit { file, index, revision: self.store.revision(), leases, users });
    }

    pub(super) fn state_at(&self, revision: i64) -> State {
        let changes = self.changes.iter().filter(|change| change.0 <= revision);
        let last = BTreeMap::from_iter(changes.map(|(_, key, record)| (key, record)));
        last.into_iter().filter_map(|(key, record)| Some((key.clone(), record.clone()?))).collect()
    }

    /// A segment with the entries after the index `after`, up to `last`.
    pub(super) fn wal(&self, after: usize, last: usize) -> Vec<u8> {
        self.wal_of(1, after, last, last)
    }

    /// That of a member which is not the only voter, and has recorded commits up to `commit`.
    pub(super) fn wal_of_follower(&self, after: usize, last: usize, commit: usize) -> Vec<u8> {
        self.wal_of(2, after, last, commit)
    }

    fn wal_of(&self, node_id: u64, after: usize, last: usize, commit: usize) -> Vec<u8> {
        let mut wal = WalEncoder::new(0, WalMetadata { node_id, cluster_id: 1 });
        for (index, data) in (1..).zip(&self.entries).take(last).skip(after) {
            let term = 2 + u64::from(index > self.restart as u64);
            wal.entry(&Entry { kind: EntryKind::Normal, term, index, data });
            wal.hard_state(HardState { term, vote: 1, commit: index.min(commit as u64) });
        }
        wal.bytes().to_vec()
    }
}
