//! Clients that read, write and watch a new cluster without pause, and record a [`History`].
//!
//! Each client stays with its member, so that a member that is cut off keeps being asked. Half of
//! the clients only read: they would wait in a write just when a stale read is possible.

use crate::contents;
use crate::history::{Call, History, PREFIX, Request, Response, Version};
use crate::objects::Random;
use futures::{StreamExt, stream};
use holdfast_api::client::Client;
use holdfast_api::etcdserverpb::compare::{CompareTarget, TargetUnion};
use holdfast_api::etcdserverpb::watch_request::RequestUnion;
use holdfast_api::etcdserverpb::{self as pb, request_op, response_op};
use holdfast_api::mvccpb::KeyValue;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};
use tokio::sync::{RwLock, RwLockWriteGuard};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const KEYS: u64 = 16;
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(20);
/// The limit of every wait: long, because the machine may be busy.
const DEADLINE: Duration = Duration::from_secs(120);

struct Target {
    client: Client,
    /// Read-locked during each call.
    in_use: RwLock<()>,
    /// The next revision of its watcher.
    watching: AtomicI64,
}

struct Shared {
    targets: Vec<Target>,
    history: Mutex<History>,
    began: Instant,
    answered: AtomicUsize,
    stopping: AtomicBool,
}

/// Running clients. Dropping it ends them.
pub struct Workload {
    shared: Arc<Shared>,
    callers: JoinSet<()>,
    _watchers: JoinSet<()>,
}

/// Repeats an attempt until it succeeds.
///
/// # Panics
/// It has failed for two minutes; with the last error.
pub async fn eventually<T, E: std::fmt::Debug>(
    mut attempt: impl AsyncFnMut() -> Result<T, E>,
) -> T {
    let end = Instant::now() + DEADLINE;
    loop {
        match attempt().await {
            Ok(found) => return found,
            Err(error) => assert!(Instant::now() < end, "timed out: {error:?}"),
        }
        sleep(PAUSE).await;
    }
}

/// Waits until a condition holds; see [`eventually`].
pub async fn until(what: &str, holds: impl Fn() -> bool) {
    eventually(async || holds().then_some(()).ok_or(what)).await;
}

impl Workload {
    /// Starts a watcher and `each` clients for each member.
    pub fn start(members: impl IntoIterator<Item = Client>, each: usize) -> Workload {
        let target = |client| Target { client, in_use: RwLock::default(), watching: 2.into() };
        let targets = members.into_iter().map(target).collect();
        let shared = Arc::new(Shared {
            targets,
            history: Mutex::default(),
            began: Instant::now(),
            answered: 0.into(),
            stopping: false.into(),
        });
        let (mut callers, mut watchers) = (JoinSet::new(), JoinSet::new());
        for member in 0..shared.targets.len() {
            watchers.spawn(Arc::clone(&shared).keep_watching(member));
            for number in member * each..(member + 1) * each {
                callers.spawn(Arc::clone(&shared).keep_calling(member, number as u64));
            }
        }
        Workload { shared, callers, _watchers: watchers }
    }

    /// The number of calls that were answered so far.
    pub fn answered(&self) -> usize {
        self.shared.answered.load(SeqCst)
    }

    /// A revision up to which the history may be compacted without hiding anything from the check.
    pub fn watched_revision(&self) -> i64 {
        self.shared.history().watched_revision()
    }

    /// Waits until this many more revisions are written.
    pub async fn advance(&self, revisions: i64) {
        let goal = self.watched_revision() + revisions;
        until("the cluster takes writes", || self.watched_revision() >= goal).await;
    }

    /// Keeps calls away from a member, as a load balancer does before a planned stop.
    pub async fn drain(&self, member: usize) -> RwLockWriteGuard<'_, ()> {
        self.shared.targets[member].in_use.write().await
    }

    /// Stops the clients, and checks the history and that all members have the same HashKV.
    ///
    /// # Panics
    /// A check fails, or a member doesn't catch up.
    pub async fn finish(self) -> History {
        let Workload { shared, callers, _watchers } = self;
        shared.stopping.store(true, SeqCst);
        callers.join_all().await;
        let last = eventually(async || contents::revision(&shared.targets[0].client).await).await;
        let mut hashes = Vec::new();
        for target in &shared.targets {
            until("each watcher catches up", || target.watching.load(SeqCst) > last).await;
            hashes.extend(eventually(async || contents::hashes(&target.client, last).await).await);
        }
        let history = shared.history().clone();
        assert_eq!(history.check(), Ok(()));
        assert!(hashes.iter().all(|it| (it.1, it.2) == (hashes[0].1, hashes[0].2)), "{hashes:?}");
        history
    }
}

impl Shared {
    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().expect("no recorder panics")
    }

    async fn keep_calling(self: Arc<Self>, member: usize, number: u64) {
        let (target, mut random) = (&self.targets[member], Random::new(number));
        let (mut key, mut seen) = (PREFIX.as_bytes().to_vec(), 0);
        for count in (0u64..).take_while(|_| !self.stopping.load(SeqCst)) {
            let value = format!("{number}-{count:0>100}").into_bytes();
            let request = match random.below(8) {
                _ if number % 2 == 1 || count == 0 => Request::Get,
                0 => Request::Get,
                1 => Request::Delete(value),
                2 | 3 => Request::Swap(value, seen),
                _ => Request::Put(value),
            };
            if !matches!(request, Request::Swap(..)) {
                key = format!("{PREFIX}{}", random.below(KEYS)).into();
            }
            let in_use = target.in_use.read().await;
            let began = self.began.elapsed();
            let response =
                timeout(CALL_TIMEOUT, send(&target.client, key.clone(), request.clone()))
                    .await
                    .ok()
                    .flatten();
            let call =
                Call { key: key.clone(), request, began, ended: self.began.elapsed(), response };
            drop(in_use);
            match &call.response {
                None => sleep(PAUSE).await,
                Some(response) => {
                    seen = if response.wrote { response.revision } else { response.found.1 };
                    self.answered.fetch_add(1, SeqCst);
                }
            }
            self.history().calls.push(call);
        }
    }

    async fn keep_watching(self: Arc<Self>, member: usize) {
        loop {
            self.watch(&self.targets[member]).await;
            sleep(PAUSE).await;
        }
    }

    async fn watch(&self, target: &Target) -> Option<()> {
        let mut next = target.watching.load(SeqCst);
        let create = pb::WatchCreateRequest {
            key: vec![0],
            range_end: vec![0],
            start_revision: next,
            ..Default::default()
        };
        let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let requests = stream::iter([request]).chain(stream::pending());
        let mut responses = target.client.watch().watch(requests).await.ok()?.into_inner();
        loop {
            let response = responses.message().await.ok()??;
            self.history().observe(&mut next, &response.events);
            target.watching.store(next.max(response.compact_revision + 1), SeqCst);
            if response.canceled {
                return None;
            }
        }
    }
}

async fn send(client: &Client, key: Vec<u8>, request: Request) -> Option<Response> {
    use request_op::Request::{RequestDeleteRange, RequestPut, RequestRange};
    let version = |kv: Option<&KeyValue>| {
        kv.map_or_else(Version::default, |kv| (kv.value.to_vec(), kv.mod_revision))
    };
    let get = pb::RangeRequest { key: key.clone(), ..Default::default() };
    let put = |key, value| pb::PutRequest { key, value, prev_kv: true, ..Default::default() };
    let (compare, writes) = match request {
        Request::Get => {
            let answer = client.kv().range(get).await.ok()?.into_inner();
            return Some(Response {
                revision: answer.header?.revision,
                wrote: false,
                found: version(answer.kvs.first()),
            });
        }
        Request::Put(value) => {
            let answer = client.kv().put(put(key, value)).await.ok()?.into_inner();
            return Some(Response {
                revision: answer.header?.revision,
                wrote: true,
                found: version(answer.prev_kv.as_ref()),
            });
        }
        Request::Swap(value, expected) => {
            let (target, target_union) =
                (CompareTarget::Mod.into(), Some(TargetUnion::ModRevision(expected)));
            (
                vec![pb::Compare { key: key.clone(), target, target_union, ..Default::default() }],
                vec![RequestPut(put(key, value))],
            )
        }
        Request::Delete(value) => {
            let delete = pb::DeleteRangeRequest { key, ..Default::default() };
            (vec![], vec![RequestDeleteRange(delete), RequestPut(put(PREFIX.into(), value))])
        }
    };
    let after_get = |writes| {
        std::iter::once(RequestRange(get.clone()))
            .chain(writes)
            .map(|it| pb::RequestOp { request: Some(it) })
            .collect()
    };
    let txn = pb::TxnRequest { compare, success: after_get(writes), failure: after_get(vec![]) };
    let answer = client.kv().txn(txn).await.ok()?.into_inner();
    let Some(response_op::Response::ResponseRange(read)) = &answer.responses[0].response else {
        panic!("{answer:?}")
    };
    Some(Response {
        revision: answer.header?.revision,
        wrote: answer.succeeded,
        found: version(read.kvs.first()),
    })
}
