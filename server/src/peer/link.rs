//! One peer: its URLs, the queues of messages for it, and whether it is reachable.

use std::io::Error;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use holdfast_core::ids::hex;
use holdfast_core::raft::stream::StreamKind;
use holdfast_core::raft::{Message, MessageKind};
use serde_json::json;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc};

use super::local::{Local, QUEUE_BYTES, weight};
use crate::locks::lock;
use crate::metrics::{Counter, Gauge, Histogram};

/// Messages that may wait to be posted one by one.
const PIPELINE_MESSAGES: usize = 64;

/// The receiving end of a stream's queue.
pub(super) type StreamQueue = mpsc::UnboundedReceiver<(Message, OwnedSemaphorePermit)>;

/// The sending end of a stream's queue, which `room` limits in bytes.
struct OpenStream {
    queue: mpsc::UnboundedSender<(Message, OwnedSemaphorePermit)>,
    room: Arc<Semaphore>,
}

#[derive(Default)]
struct LinkState {
    /// The first one is in use.
    urls: Vec<String>,
    streams: [Option<OpenStream>; 2],
    active_since: Option<Instant>,
    /// The last failure that was logged, so that a peer that is down doesn't fill the log.
    logged: String,
}

/// A peer's series on the metrics page.
pub(super) struct LinkMetrics {
    pub(super) sent_bytes: Counter,
    pub(super) received_bytes: Counter,
    pub(super) round_trip: Histogram,
    known: Gauge,
    active: Gauge,
}

/// See the file's header.
pub(super) struct Link {
    pub(super) id: u64,
    pub(super) local: Arc<Local>,
    pub(super) metrics: LinkMetrics,
    /// False for a sender whose addition this member has not applied yet.
    pub(super) is_member: bool,
    /// Signalled when the peer dials this member, which shows that it is back.
    pub(super) dialled: Notify,
    /// Whether any request of the peer has arrived.
    pub(super) has_dialled: AtomicBool,
    pipeline: mpsc::Sender<Message>,
    state: Mutex<LinkState>,
}

impl Link {
    /// A link without connections, and the queue of the messages to post.
    pub(super) fn new(
        local: Arc<Local>,
        id: u64,
        urls: Vec<String>,
        is_member: bool,
    ) -> (Link, mpsc::Receiver<Message>) {
        let (pipeline, to_post) = mpsc::channel(PIPELINE_MESSAGES);
        let (page, own, peer) = (&local.metrics, hex(local.id), hex(id));
        // Only members are on the page.
        let shown = |name| if is_member { name } else { "" };
        let counter = |name| page.counter_with(shown(name), &[&peer]);
        let gauge = |name| page.gauge_with(shown(name), &[&own, &peer]);
        let metrics = LinkMetrics {
            sent_bytes: counter("etcd_network_peer_sent_bytes_total"),
            received_bytes: counter("etcd_network_peer_received_bytes_total"),
            round_trip: page
                .histogram_with(shown("etcd_network_peer_round_trip_time_seconds"), &[&peer]),
            known: gauge("etcd_network_known_peers"),
            active: gauge("etcd_network_active_peers"),
        };
        metrics.known.set(1.0);
        let state = Mutex::new(LinkState { urls, ..LinkState::default() });
        let (dialled, has_dialled) = Default::default();
        (Link { id, local, metrics, is_member, dialled, has_dialled, pipeline, state }, to_post)
    }

    /// Queues a message; false if it was dropped.
    pub(super) fn send(&self, message: Message) -> bool {
        let state = lock(&self.state);
        let open = |kind: StreamKind| {
            state.streams[kind as usize].as_ref().filter(|it| !it.queue.is_closed())
        };
        let appends = open(StreamKind::Appends).filter(|_| message.kind == MessageKind::Append);
        let is_queued = match appends.or_else(|| open(StreamKind::Messages)) {
            Some(stream) => Arc::clone(&stream.room)
                .try_acquire_many_owned(weight(&message))
                .is_ok_and(|room| stream.queue.send((message, room)).is_ok()),
            None => self.pipeline.try_send(message).is_ok(),
        };
        if !is_queued {
            self.count("etcd_network_peer_sent_failures_total");
        }
        is_queued
    }

    /// The queue for a stream that the peer has opened. An earlier stream of that kind ends.
    pub(super) fn attach(&self, kind: StreamKind) -> StreamQueue {
        let (queue, messages) = mpsc::unbounded_channel();
        let room = Arc::new(Semaphore::new(QUEUE_BYTES as usize));
        lock(&self.state).streams[kind as usize] = Some(OpenStream { queue, room });
        self.dialled.notify_waiters();
        messages
    }

    /// Ends the streams to the peer, after the messages that are queued.
    pub(super) fn close(&self) {
        lock(&self.state).streams = Default::default();
        self.metrics.known.set(0.0);
        self.metrics.active.set(0.0);
    }

    /// The URL to dial.
    pub(super) fn url(&self) -> String {
        lock(&self.state).urls.first().cloned().unwrap_or_default()
    }

    pub(super) fn set_urls(&self, urls: &[String]) {
        lock(&self.state).urls = urls.to_vec();
    }

    /// Since when the peer has been reachable without a failure.
    pub(super) fn active_since(&self) -> Option<Instant> {
        lock(&self.state).active_since
    }

    /// Notes a sign of life.
    pub(super) fn succeeded(&self) {
        let mut state = lock(&self.state);
        if state.active_since.is_none() {
            (state.active_since, state.logged) = (Some(Instant::now()), String::new());
            drop(state);
            self.metrics.active.set(1.0);
            self.local.logger.info("peer became active", &[("peer-id", json!(hex(self.id)))]);
        }
    }

    /// Notes that `url` failed; the next attempt uses another one.
    pub(super) fn failed(&self, url: &str, error: &Error) {
        let (mut state, error) = (lock(&self.state), error.to_string());
        if state.urls.first().is_some_and(|first| first == url) {
            state.urls.rotate_left(1);
        }
        let was_active = state.active_since.take().is_some();
        let is_new = std::mem::replace(&mut state.logged, error.clone()) != error;
        drop(state);
        if was_active && self.is_member {
            self.metrics.active.set(0.0);
            let labels = [&*hex(self.local.id), &*hex(self.id)];
            self.local.metrics.counter_with("etcd_network_disconnected_peers_total", &labels).inc();
        }
        if is_new {
            let fields =
                [("peer-id", json!(hex(self.id))), ("url", json!(url)), ("error", json!(error))];
            self.local.logger.warn("cannot reach a peer; will keep trying", &fields);
        }
    }

    /// The peer's label in metrics. Unknown senders share one, so that the series stay few.
    pub(super) fn label(&self) -> String {
        hex(if self.is_member { self.id } else { 0 })
    }

    /// Increments the peer's series of a counter.
    pub(super) fn count(&self, family: &str) {
        self.local.metrics.counter_with(family, &[&self.label()]).inc();
    }
}
