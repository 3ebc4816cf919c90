//! A model of an etcd cluster, without raft: a member that runs has all that was committed.

use super::history::{History, State};
use bytes::Bytes;
use holdfast_api::etcdserverpb::*;
use holdfast_bolt::fault::MemoryDisk;
use holdfast_bolt::{BuildOptions, Builder};
use holdfast_core::buckets::{self, SmallBuckets};
use holdfast_core::meta::{self, Restored};
use holdfast_core::revision::Revision;
use prost::Message;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::Status;

const QUOTA_BYTES: i64 = 64 << 20;

/// What the members have on their disks.
#[derive(Debug, Clone)]
pub(super) struct Disk {
    pub(super) cluster_id: u64,
    /// The last byte of the first member's address.
    pub(super) address: usize,
    pub(super) history: History,
    /// The TTL of each lease, and when it expires.
    pub(super) leases: BTreeMap<i64, (i64, Instant)>,
    pub(super) restored: Option<Restored>,
    pub(super) index: u64,
    pub(super) term: u64,
    /// The free pages in each member's file.
    pub(super) free_bytes: Vec<i64>,
    pub(super) is_full: bool,
}

#[derive(Debug)]
pub(super) struct Etcd {
    pub(super) disk: Disk,
    /// When each member's process started, in milliseconds since 1970; `None`: it is down.
    pub(super) started_ms: Vec<Option<i64>>,
    pub(super) leader: Option<usize>,
    /// Each state that it has had, and since when.
    pub(super) states: Vec<(Instant, State)>,
    /// Wakes the watches.
    pub(super) changed: watch::Sender<()>,
}

fn compacted() -> Status {
    Status::out_of_range("etcdserver: mvcc: required revision has been compacted")
}

impl Disk {
    pub(super) fn new(cluster_id: u64, members: usize, history: History) -> Disk {
        let (leases, free_bytes) = (BTreeMap::new(), vec![0; members]);
        let (restored, index, term, is_full) = (None, 1, 1, false);
        Disk { cluster_id, address: 1, history, leases, restored, index, term, free_bytes, is_full }
    }
}

impl Etcd {
    /// Its members are down.
    pub(super) fn new(disk: Disk) -> Etcd {
        let (started_ms, changed) = (vec![None; disk.free_bytes.len()], watch::Sender::new(()));
        let mut etcd = Etcd { disk, started_ms, leader: None, states: Vec::new(), changed };
        etcd.commit();
        etcd
    }

    /// The address is reserved for documentation, and no socket is opened to it.
    pub(super) fn client_url(&self, member: usize) -> String {
        format!("http://192.0.2.{}:2379", self.disk.address + member % self.started_ms.len())
    }

    /// The running member that a request's URL leads to.
    pub(super) fn member_at(&self, url: &str) -> Option<usize> {
        let mut running = (0..self.started_ms.len()).filter(|it| self.started_ms[*it].is_some());
        running.find(|member| url.starts_with(&self.client_url(*member)))
    }

    /// Starts and stops the members, and holds an election if need be.
    pub(super) fn run(&mut self, is_up: impl Fn(usize) -> bool, now_ms: i64) {
        for (member, started) in self.started_ms.iter_mut().enumerate() {
            *started = is_up(member).then(|| started.unwrap_or(now_ms));
        }
        let up = Vec::from_iter((0..self.started_ms.len()).filter(|member| is_up(*member)));
        if up.len() * 2 <= self.started_ms.len() {
            self.leader = None;
        } else if self.leader.is_none_or(|leader| !is_up(leader)) {
            self.elect(up[0]);
        }
        self.changed.send_replace(());
    }

    pub(super) fn elect(&mut self, leader: usize) {
        (self.leader, self.disk.term) = (Some(leader), self.disk.term + 1);
        Vec::from_iter(self.disk.leases.keys().copied())
            .into_iter()
            .for_each(|id| _ = self.renew(id));
        self.commit();
    }

    /// Ends an entry of the raft log.
    pub(super) fn commit(&mut self) {
        self.disk.index += 1;
        if self.states.last().is_none_or(|(_, last)| last.0 != self.disk.history.revision) {
            self.states.push((Instant::now(), self.disk.history.state()));
            self.changed.send_replace(());
        }
    }

    pub(super) fn fill(&mut self) {
        (self.disk.free_bytes, self.disk.is_full) =
            (vec![QUOTA_BYTES; self.started_ms.len()], true);
    }

    pub(super) fn free(&mut self) {
        (self.disk.free_bytes, self.disk.is_full) = (vec![0; self.started_ms.len()], false);
    }

    pub(super) fn expire_leases(&mut self) {
        let is_over = |(_, (_, end)): &(&i64, &(i64, Instant))| *end <= Instant::now();
        while let Some((&id, _)) = self.leader.and_then(|_| self.disk.leases.iter().find(is_over)) {
            self.revoke(id);
        }
    }

    pub(super) fn revoke(&mut self, id: i64) {
        let keys = self.disk.history.live.values().filter(|kv| kv.lease == id);
        let deletions = Vec::from_iter(keys.map(|kv| (kv.key.clone(), None)));
        self.disk.history.write(deletions);
        self.disk.leases.remove(&id);
        self.commit();
    }

    /// Gives the lease's TTL; 0: there is none.
    pub(super) fn renew(&mut self, id: i64) -> i64 {
        let Some((ttl, end)) = self.disk.leases.get_mut(&id) else { return 0 };
        *end = Instant::now() + Duration::from_secs(ttl.unsigned_abs());
        *ttl
    }

    pub(super) fn grant(&mut self, id: i64, ttl: i64) -> Result<i64, Status> {
        let id =
            if id == 0 { (self.disk.index << 16 | self.disk.cluster_id).cast_signed() } else { id };
        if self.disk.is_full {
            return Err(Status::resource_exhausted("etcdserver: mvcc: database space exceeded"));
        } else if self.disk.leases.contains_key(&id) {
            return Err(Status::failed_precondition("etcdserver: lease already exists"));
        }
        self.disk.leases.insert(id, (ttl, Instant::now()));
        self.renew(id);
        self.commit();
        Ok(id)
    }

    /// The revision that a request means.
    pub(super) fn readable(&self, revision: i64) -> Result<i64, Status> {
        match &self.disk.history {
            history if revision <= 0 => Ok(history.revision),
            history if revision < history.compacted => Err(compacted()),
            history if revision > history.revision => Err(Status::out_of_range(
                "etcdserver: mvcc: required revision is a future revision",
            )),
            _ => Ok(revision),
        }
    }

    pub(super) fn compact(&mut self, revision: i64) -> Result<(), Status> {
        if self.readable(revision)? == self.disk.history.compacted {
            return Err(compacted());
        }
        self.disk.history.compact(revision);
        self.commit();
        Ok(())
    }

    pub(super) fn range(
        &self,
        member: usize,
        asked: &RangeRequest,
    ) -> Result<RangeResponse, Status> {
        let (revision, history) = (self.readable(asked.revision)?, &self.disk.history);
        let mut answer = RangeResponse { header: self.header(member), ..RangeResponse::default() };
        if asked.key == [0] && asked.range_end.is_empty() {
            return Ok(answer);
        }
        answer.kvs.extend(history.at(revision).into_values().filter(|kv| {
            match &asked.range_end[..] {
                [] => kv.key == asked.key,
                [0] => kv.key >= asked.key,
                end => kv.key >= asked.key && kv.key < end,
            }
        }));
        answer.count = answer.kvs.len().try_into().unwrap();
        if asked.count_only || asked.limit > 0 {
            answer.more = !asked.count_only && answer.count > asked.limit;
            answer.kvs.truncate(if asked.count_only { 0 } else { asked.limit.try_into().unwrap() });
        }
        answer.kvs.iter_mut().filter(|_| asked.keys_only).for_each(|kv| kv.value.clear());
        Ok(answer)
    }

    pub(super) fn member_id(&self, member: usize) -> u64 {
        self.disk.cluster_id << 4 | member as u64
    }

    pub(super) fn header(&self, member: usize) -> Option<ResponseHeader> {
        let Disk { cluster_id, term: raft_term, .. } = self.disk;
        let (member_id, revision) = (self.member_id(member), self.disk.history.revision);
        Some(ResponseHeader { cluster_id, member_id, revision, raft_term })
    }

    pub(super) fn members(&self) -> Vec<Member> {
        let listed = |member| Member {
            id: self.member_id(member),
            name: format!("cp-{member}"),
            peer_urls: vec![self.client_url(member).replace("2379", "2380")],
            client_urls: vec![self.client_url(member)],
            is_learner: false,
        };
        (0..self.started_ms.len()).map(listed).collect()
    }

    pub(super) fn status(&self, member: usize) -> StatusResponse {
        let in_use = 20_480 + 100 * i64::try_from(self.disk.history.changes.len()).unwrap();
        let alarm =
            self.disk.is_full.then(|| format!("memberID:{} alarm:NOSPACE", self.member_id(0)));
        StatusResponse {
            header: self.header(member),
            version: "3.6.16".to_owned(),
            db_size: in_use + self.disk.free_bytes[member],
            db_size_in_use: in_use,
            db_size_quota: QUOTA_BYTES,
            leader: self.leader.map_or(0, |leader| self.member_id(leader)),
            raft_index: self.disk.index,
            raft_applied_index: self.disk.index,
            raft_term: self.disk.term,
            errors: Vec::from_iter(alarm),
            ..StatusResponse::default()
        }
    }

    pub(super) fn metrics(&self, member: usize) -> String {
        let (id, started) = (self.member_id(member), self.started_ms[member].unwrap_or(0) / 1000);
        let disk = ["wal_fsync", "backend_commit"].map(|step| {
            let name = format!("etcd_disk_{step}_duration_seconds");
            format!("{name}_count 1\n{name}_bucket{{le=\"0.512\"}} 1\n")
        });
        format!(
            "etcd_server_id{{server_id=\"{id:x}\"}} 1\nprocess_start_time_seconds {started}\n\
             etcd_server_leader_changes_seen_total 1\n{}",
            disk.concat()
        )
    }

    /// The database, and its digest.
    pub(super) fn snapshot(&self) -> [Bytes; 2] {
        let mut file = Builder::new(MemoryDisk::new(), BuildOptions::default()).unwrap();
        self.small_buckets().write(&mut file).unwrap();
        file.begin_bucket(buckets::KEY).unwrap();
        for change in &self.disk.history.changes {
            file.push(&change.at.encode(), &change.kv.encode_to_vec()).unwrap();
        }
        file.end_bucket().unwrap();
        let file = file.finish().unwrap().0.into_bytes();
        let digest = Sha256::digest(&file).to_vec();
        [file.into(), digest.into()]
    }

    fn small_buckets(&self) -> SmallBuckets {
        let (mut small, disk) = (SmallBuckets::empty(), &self.disk);
        small.put(buckets::META, meta::CONSISTENT_INDEX, disk.index.to_be_bytes());
        small.put(buckets::META, meta::TERM, disk.term.to_be_bytes());
        small.put(buckets::META, meta::STORAGE_VERSION, "3.6.0");
        small.put(buckets::CLUSTER, b"clusterVersion", "3.6.0");
        small.put(buckets::AUTH, b"authRevision", 1u64.to_be_bytes());
        if disk.history.compacted > 0 {
            for mark in [meta::SCHEDULED_COMPACT_REV, meta::FINISHED_COMPACT_REV] {
                small.put(buckets::META, mark, Revision::new(disk.history.compacted, 0).encode());
            }
        }
        for (&id, &(ttl_seconds, _)) in &disk.leases {
            let lease = buckets::Lease { id, ttl_seconds, remaining_ttl_seconds: 0 };
            small.put(buckets::LEASE, &buckets::Lease::bucket_key(id), lease.to_bytes());
        }
        for Member { id, name, peer_urls, client_urls, is_learner } in self.members() {
            let member =
                holdfast_core::membership::Member { id, name, peer_urls, client_urls, is_learner };
            small.put(buckets::MEMBERS, format!("{id:x}").as_bytes(), member.to_json());
        }
        disk.restored.iter().for_each(|restored| restored.write(&mut small));
        small
    }
}
