//! The requests of three API servers, each with one connection to a member.
//!
//! Writers update objects of 3 kB on the condition that they have not changed. Each API server
//! watches all of them with their previous values. A list reads one page for each hundred writes,
//! and a compaction follows each 10,000. So every server does the same work, however fast it is.

use crate::cluster::SEED;
use crate::figures::Result;
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_api::client::{Client, ClientConfig};
use holdfast_api::etcdserverpb::compare::{CompareTarget, TargetUnion};
use holdfast_api::etcdserverpb::request_op::Request;
use holdfast_api::etcdserverpb::watch_request::RequestUnion;
use holdfast_api::etcdserverpb::{self as pb, WatchResponse};
use holdfast_api::txn::step;
use holdfast_tests::contents;
use holdfast_tests::etcd::Cluster;
use holdfast_tests::objects::Random;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

const API_SERVERS: usize = 3;
const WRITERS: usize = 60;
const VALUE_BYTES: usize = 3_000;
const PREFIX: &str = "/registry/pods/";
const PREFIX_END: &str = "/registry/pods0";
const PAGE_KEYS: i64 = 500;
const WRITES_PER_PAGE: u64 = 100;
/// A list takes the current revision after so many pages, so that no compaction overtakes it.
const PAGES_PER_REVISION: usize = 20;
const WRITES_PER_COMPACTION: u64 = 10_000;
/// The revisions that a compaction leaves.
const KEPT_REVISIONS: i64 = 5_000;
/// Objects in one transaction while the store is filled.
const BATCH: u64 = 100;

type Called<T> = std::result::Result<T, Status>;

/// A cluster's objects.
pub(super) struct Store {
    clients: Vec<Client>,
    /// The revision at which each object was last written.
    revisions: Arc<[AtomicI64]>,
    /// The key at which the list continues.
    listed_to: Vec<u8>,
    random: Random,
}

/// The duration of a run, and of each request in it.
pub(super) struct Run {
    pub(super) took: Duration,
    pub(super) writes: Vec<Duration>,
    pub(super) pages: Vec<Duration>,
}

fn key(index: u64) -> Vec<u8> {
    format!("{PREFIX}namespace-{:03}/deployment-7d9f8b6c5d-{index:06}", index % 499).into()
}

fn put(index: u64, random: &mut Random) -> pb::RequestOp {
    let value = random.below(u64::MAX).to_le_bytes().repeat(VALUE_BYTES / 8);
    step(Request::RequestPut(pb::PutRequest { key: key(index), value, ..Default::default() }))
}

fn revision_of(header: Option<pb::ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

impl Store {
    /// Creates the objects.
    pub(super) async fn fill(cluster: &Cluster, keys: u64) -> Result<Store> {
        let members = cluster.members.iter().cycle().take(API_SERVERS);
        let patient = |config| ClientConfig { request_timeout: Duration::from_secs(300), ..config };
        let clients = members.map(|member| Client::lazy(patient(member.client_config())));
        let clients = clients.collect::<std::result::Result<Vec<_>, _>>()?;
        let (mut random, client) = (Random::new(SEED), &clients[0]);
        let batches = stream::iter(0..keys / BATCH).map(|batch| {
            let success = (0..BATCH).map(|at| put(batch * BATCH + at, &mut random)).collect();
            async move {
                let answer =
                    client.kv().txn(pb::TxnRequest { success, ..Default::default() }).await;
                answer.map(|answer| revision_of(answer.into_inner().header))
            }
        });
        let written: Vec<i64> = batches.buffered(2).try_collect().await?;
        let revisions =
            written.iter().flat_map(|at| (0..BATCH).map(|_| AtomicI64::new(*at))).collect();
        Ok(Store { clients, revisions, listed_to: PREFIX.into(), random })
    }

    /// Makes so many writes with all that goes with them. It ends when every watcher has them all;
    /// the last compaction is awaited after that.
    pub(super) async fn run(&mut self, writes: u64) -> Result<Run> {
        let first = contents::revision(&self.clients[0]).await?;
        let last = first + i64::try_from(writes)?;
        let mut watchers = Vec::new();
        for client in &self.clients {
            watchers.push(tokio::spawn(follow(watch(client, first + 1).await?, writes)));
        }
        let (began, begun) = (Instant::now(), Arc::new(AtomicU64::new(0)));
        let (page_due, due_pages) = mpsc::channel(API_SERVERS);
        let writers = (0..WRITERS).map(|number| {
            let writer = Writer {
                client: self.clients[number % API_SERVERS].clone(),
                revisions: Arc::clone(&self.revisions),
                number,
                random: Random::new(self.random.below(u64::MAX)),
            };
            tokio::spawn(writer.run(Arc::clone(&begun), writes, page_due.clone()))
        });
        let writers: Vec<_> = writers.collect();
        drop(page_due);
        let pages = self.list(due_pages).await?;
        let mut times = Vec::new();
        for writer in try_join_all(writers).await? {
            times.extend(writer?);
        }
        try_join_all(watchers).await?.into_iter().collect::<Called<()>>()?;
        let took = began.elapsed();
        let compaction = pb::CompactionRequest { revision: last, physical: true };
        self.clients[0].kv().compact(compaction).await?;
        Ok(Run { took, writes: times, pages })
    }

    /// Reads a page whenever one is due. Like an API server, it needs the count of the remaining
    /// keys, which etcd computes for every page.
    async fn list(&mut self, mut due: mpsc::Receiver<()>) -> Result<Vec<Duration>> {
        let (mut times, mut revision) = (Vec::new(), 0);
        while due.recv().await.is_some() {
            if times.len() % PAGES_PER_REVISION == 0 {
                revision = 0;
            }
            let (key, range_end) = (self.listed_to.clone(), PREFIX_END.into());
            let request = pb::RangeRequest {
                key,
                range_end,
                limit: PAGE_KEYS,
                revision,
                ..Default::default()
            };
            let client = &self.clients[times.len() / PAGES_PER_REVISION % API_SERVERS];
            let began = Instant::now();
            let page = client.kv().range(request).await?.into_inner();
            times.push(began.elapsed());
            if revision == 0 {
                revision = revision_of(page.header);
            }
            let next = page.kvs.last().filter(|_| page.count > PAGE_KEYS);
            self.listed_to = next.map_or(PREFIX.into(), |last| [&last.key[..], &[0]].concat());
        }
        Ok(times)
    }
}

/// Updates random objects among those that are its own.
struct Writer {
    client: Client,
    revisions: Arc<[AtomicI64]>,
    number: usize,
    random: Random,
}

impl Writer {
    async fn run(
        mut self,
        begun: Arc<AtomicU64>,
        writes: u64,
        page_due: mpsc::Sender<()>,
    ) -> Called<Vec<Duration>> {
        let (mut times, mut kv) = (Vec::new(), self.client.kv());
        while let turn = begun.fetch_add(1, Relaxed)
            && turn < writes
        {
            if turn.is_multiple_of(WRITES_PER_PAGE) && page_due.send(()).await.is_err() {
                break;
            }
            let own = self.random.below((self.revisions.len() / WRITERS) as u64);
            let index = usize::try_from(own).unwrap_or(0) * WRITERS + self.number;
            let known = &self.revisions[index];
            let request = update(index as u64, known.load(Relaxed), &mut self.random);
            let began = Instant::now();
            let answer = kv.txn(request).await?.into_inner();
            times.push(began.elapsed());
            if !answer.succeeded {
                return Err(Status::unknown("an object has changed that nobody else writes"));
            }
            let revision = revision_of(answer.header);
            known.store(revision, Relaxed);
            if turn > 0 && turn.is_multiple_of(WRITES_PER_COMPACTION) {
                let revision = revision - KEPT_REVISIONS;
                kv.compact(pb::CompactionRequest { revision, physical: false }).await?;
            }
        }
        Ok(times)
    }
}

fn update(index: u64, revision: i64, random: &mut Random) -> pb::TxnRequest {
    let unchanged = pb::Compare {
        key: key(index),
        target: CompareTarget::Mod.into(),
        target_union: Some(TargetUnion::ModRevision(revision)),
        ..Default::default()
    };
    let get =
        step(Request::RequestRange(pb::RangeRequest { key: key(index), ..Default::default() }));
    pb::TxnRequest {
        compare: vec![unchanged],
        success: vec![put(index, random)],
        failure: vec![get],
    }
}

async fn watch(client: &Client, start_revision: i64) -> Called<Streaming<WatchResponse>> {
    let (key, range_end) = (PREFIX.into(), PREFIX_END.into());
    let create = pb::WatchCreateRequest {
        key,
        range_end,
        start_revision,
        prev_kv: true,
        ..Default::default()
    };
    let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let requests = stream::iter([request]).chain(stream::pending());
    Ok(client.watch().watch(requests).await?.into_inner())
}

/// Reads so many events.
async fn follow(mut answers: Streaming<WatchResponse>, mut events: u64) -> Called<()> {
    while events > 0 {
        let answer = answers.message().await?.filter(|answer| !answer.canceled);
        let answer = answer.ok_or_else(|| Status::unknown("a watch has ended early"))?;
        events = events.saturating_sub(answer.events.len() as u64);
    }
    Ok(())
}
