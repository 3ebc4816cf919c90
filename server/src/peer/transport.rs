//! The set of peers, which follows the cluster's members.
//!
//! A member that lags can have a leader whose addition it has not applied yet. So a sender with
//! the right cluster id is answered at the URLs that it names, unless it is known to be removed.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_bolt::{FilePages, ReadTx};
use holdfast_core::ids::hex;
use holdfast_core::membership::{Cluster, Connections, Member};
use holdfast_core::raft::Message;
use serde_json::json;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::admission::Admission;
use super::client::PeerClient;
use super::link::Link;
use super::local::Local;
use super::{pipeline, queries, snapshot, streams};
use crate::locks::lock;

/// How long a peer must be connected to count for strict reconfiguration checks: as upstream.
const SETTLED_AFTER: Duration = Duration::from_secs(5);
/// Senders that are answered although they are not known as members.
const MAX_UNKNOWN_SENDERS: usize = 16;
/// Snapshots that arrive at the same time: one, and one of a former leader that has stalled.
const MAX_INCOMING_SNAPSHOTS: usize = 2;
/// Posted messages that are read at the same time.
const MAX_INCOMING_POSTS: usize = 32;
const PROBE_INTERVAL: Duration = Duration::from_secs(30);
/// A larger difference between two members' clocks is logged.
const MAX_CLOCK_DIFFERENCE: Duration = Duration::from_secs(1);

/// A link and its tasks, which end with it.
struct RunningLink {
    link: Arc<Link>,
    tasks: JoinSet<()>,
}

impl Drop for RunningLink {
    fn drop(&mut self) {
        self.link.close();
    }
}

#[derive(Default)]
struct Peers {
    links: HashMap<u64, RunningLink>,
    removed: HashSet<u64>,
}

/// The connections to all peers. Cheap to clone, and usable from any thread.
#[derive(Clone)]
pub(crate) struct Transport {
    pub(super) local: Arc<Local>,
    pub(super) incoming_snapshots: Arc<Semaphore>,
    pub(super) incoming_posts: Arc<Semaphore>,
    peers: Arc<Mutex<Peers>>,
    runtime: tokio::runtime::Handle,
}

impl Transport {
    /// Without peers. Its tasks will run on the caller's runtime.
    pub(crate) fn new(local: Local) -> Transport {
        Transport {
            local: Arc::new(local),
            incoming_snapshots: Arc::new(Semaphore::new(MAX_INCOMING_SNAPSHOTS)),
            incoming_posts: Arc::new(Semaphore::new(MAX_INCOMING_POSTS)),
            peers: Arc::default(),
            runtime: tokio::runtime::Handle::current(),
        }
    }

    /// For requests that are not raft messages.
    pub(crate) fn client(&self) -> &PeerClient {
        &self.local.client
    }

    /// Decides whose raft messages pass.
    pub(crate) fn admission(&self) -> &Admission {
        &self.local.admission
    }

    /// Connects to the cluster's members and disconnects from removed ones.
    pub(crate) fn follow(&self, cluster: &Cluster) {
        self.connect(cluster.members());
        let Peers { links, removed } = &mut *lock(&self.peers);
        removed.extend(cluster.removed());
        links.retain(|id, _| !removed.contains(id));
        if removed.contains(&self.local.id) {
            self.local.recipient.removed();
        }
    }

    /// Connects to these members, or updates their URLs.
    pub(crate) fn connect<'a>(&self, members: impl Iterator<Item = &'a Member>) {
        let links = &mut lock(&self.peers).links;
        for member in members {
            if member.id == self.local.id {
                self.local.set_urls(&member.peer_urls);
                continue;
            }
            match links.get(&member.id).filter(|known| known.link.is_member) {
                Some(known) => known.link.set_urls(&member.peer_urls),
                None => drop(
                    links.insert(member.id, self.start(member.id, member.peer_urls.clone(), true)),
                ),
            }
        }
    }

    /// The link to the sender of a request; `None` if it was removed.
    pub(super) fn sender(&self, id: u64, urls: &str) -> Option<Arc<Link>> {
        let Peers { links, removed } = &mut *lock(&self.peers);
        if removed.contains(&id) {
            return None;
        }
        if !links.contains_key(&id)
            && links.values().filter(|it| !it.link.is_member).count() >= MAX_UNKNOWN_SENDERS
        {
            links.retain(|_, it| it.link.is_member);
        }
        let named: Vec<String> = urls.split(',').map(str::to_owned).collect();
        let link = &links.entry(id).or_insert_with(|| self.start(id, named.clone(), false)).link;
        if !link.is_member && !named.contains(&link.url()) {
            link.set_urls(&named);
        }
        link.has_dialled.store(true, Ordering::Relaxed);
        Some(Arc::clone(link))
    }

    /// Whether a request of that peer has arrived.
    pub(crate) fn is_dialled_by(&self, id: u64) -> bool {
        lock(&self.peers)
            .links
            .get(&id)
            .is_some_and(|it| it.link.has_dialled.load(Ordering::Relaxed))
    }

    fn start(&self, id: u64, urls: Vec<String>, is_member: bool) -> RunningLink {
        let (link, to_post) = Link::new(Arc::clone(&self.local), id, urls, is_member);
        let (link, mut tasks) = (Arc::new(link), JoinSet::new());
        tasks.spawn_on(pipeline::keep_posting(Arc::clone(&link), to_post), &self.runtime);
        if is_member {
            for (kind, path) in streams::STREAMS {
                tasks.spawn_on(streams::keep_reading(Arc::clone(&link), kind, path), &self.runtime);
            }
            tasks.spawn_on(keep_probing(Arc::clone(&link)), &self.runtime);
        }
        RunningLink { link, tasks }
    }

    /// Queues a message; false if it was dropped.
    pub(crate) fn send(&self, message: Message) -> bool {
        if self.local.admission.is_isolated() {
            return false;
        }
        lock(&self.peers).links.get(&message.to).is_some_and(|it| it.link.send(message))
    }

    /// Begins to send a snapshot. [`super::Recipient::snapshot_sent`] follows.
    pub(crate) fn send_snapshot(&self, message: Message, database: ReadTx<FilePages>) {
        match lock(&self.peers).links.get_mut(&message.to) {
            Some(RunningLink { link, tasks }) => {
                while tasks.try_join_next().is_some() {}
                tasks.spawn_on(snapshot::send(Arc::clone(link), message, database), &self.runtime);
            }
            None => self.local.recipient.snapshot_sent(message.to, false),
        }
    }

    /// For how long a peer has been reachable, if it is.
    fn active_for(&self, id: u64) -> Option<Duration> {
        Some(lock(&self.peers).links.get(&id)?.link.active_since()?.elapsed())
    }

    /// Ends all connections.
    pub(crate) fn close(&self) {
        lock(&self.peers).links.clear();
    }
}

impl Connections for Transport {
    fn is_settled(&self, id: u64) -> bool {
        self.active_for(id) >= Some(SETTLED_AFTER)
    }

    fn is_active(&self, id: u64) -> bool {
        self.active_for(id).is_some()
    }
}

/// Measures the round trip to a peer and compares the clocks.
async fn keep_probing(link: Arc<Link>) {
    loop {
        if let Ok((took, difference)) = queries::probe(&link.local.client, &link.url()).await {
            link.metrics.round_trip.observe(took.as_secs_f64());
            if difference > MAX_CLOCK_DIFFERENCE + took {
                let fields = [
                    ("remote-peer-id", json!(hex(link.id))),
                    ("clock-drift", json!(format!("{difference:?}"))),
                ];
                link.local.logger.warn("a peer's clock differs from this member's", &fields);
            }
        }
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
}
