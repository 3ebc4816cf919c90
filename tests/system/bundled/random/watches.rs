//! The watch streams of one server, with the events of each watch in their order.
//!
//! How events are grouped into responses, and the order between watches, depends on timing. So the
//! test compares the events of each watch, its beginning and its end.

use futures::channel::mpsc::{UnboundedSender, unbounded};
use holdfast_api::etcdserverpb::watch_client::WatchClient;
use holdfast_api::etcdserverpb::watch_request::RequestUnion;
use holdfast_api::etcdserverpb::{
    WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;
use tonic::{Extensions, Request};

/// The timeout for an answer.
const TIMEOUT: Duration = Duration::from_secs(20);
/// The timeout for a progress response. A server sends none if a watch begins at a future revision.
const PROGRESS: Duration = Duration::from_secs(1);
/// The interval between progress requests. A server does not answer them while a watch lags.
const ASK_AGAIN: Duration = Duration::from_millis(120);
/// The key for the end of the stream.
const THE_STREAM: i64 = i64::MIN;

/// The events of each watch, by stream and watch id.
pub type WatchLog = BTreeMap<(usize, i64), Vec<String>>;

#[derive(Default)]
struct Seen {
    log: BTreeMap<i64, Vec<String>>,
    live: BTreeSet<i64>,
    created: usize,
    progress: usize,
    /// There was no response to the last progress requests.
    silent: bool,
    ended: bool,
}

struct Stream {
    requests: UnboundedSender<WatchRequest>,
    seen: Arc<(Mutex<Seen>, Notify)>,
    reader: JoinHandle<()>,
}

pub struct Watches {
    client: WatchClient<Channel>,
    streams: BTreeMap<usize, Stream>,
}

impl Seen {
    fn line(&mut self, id: i64, line: String) {
        self.log.entry(id).or_default().push(line);
    }

    fn take(&mut self, answer: WatchResponse) {
        let id = answer.watch_id;
        let revision = answer.header.as_ref().map_or(0, |header| header.revision);
        if answer.created || answer.canceled {
            self.created += usize::from(answer.created);
            if answer.canceled {
                self.live.remove(&id);
            } else {
                self.live.insert(id);
            }
            self.line(id, format!("{answer:?}"));
        } else if answer.events.is_empty() && id == -1 {
            self.progress += 1;
        } else {
            let plain = answer.compact_revision == 0 && answer.cancel_reason.is_empty();
            if !plain || answer.events.is_empty() || !self.live.contains(&id) {
                self.line(id, format!("odd: {answer:?}"));
            }
            for event in answer.events {
                if event.kv.as_ref().is_none_or(|kv| kv.mod_revision > revision) {
                    self.line(id, "a header behind its events".to_owned());
                }
                self.line(id, format!("{event:?}"));
            }
        }
    }
}

impl Stream {
    fn open(mut client: WatchClient<Channel>, metadata: MetadataMap) -> Stream {
        let (requests, sent) = unbounded();
        let seen: Arc<(Mutex<Seen>, Notify)> = Arc::default();
        let shared = Arc::clone(&seen);
        let reader = tokio::spawn(async move {
            let request = Request::from_parts(metadata, Extensions::default(), sent);
            let end = match client.watch(request).await {
                Err(status) => super::side::describe_error(&status),
                Ok(answers) => {
                    let mut answers = answers.into_inner();
                    loop {
                        match answers.message().await {
                            Ok(Some(answer)) => shared.0.lock().unwrap().take(answer),
                            Ok(None) => break "the end".to_owned(),
                            Err(status) => break super::side::describe_error(&status),
                        }
                        shared.1.notify_one();
                    }
                }
            };
            let mut seen = shared.0.lock().unwrap();
            seen.ended = true;
            seen.line(THE_STREAM, end);
            drop(seen);
            shared.1.notify_one();
        });
        Stream { requests, seen, reader }
    }

    fn send(&self, request: RequestUnion) {
        // An ended stream has recorded its end.
        let _ = self.requests.unbounded_send(WatchRequest { request_union: Some(request) });
    }

    /// Waits until the condition holds, at most for `limit`. Returns whether it holds.
    async fn until(&self, limit: Duration, holds: impl Fn(&Seen) -> bool) -> bool {
        let deadline = Instant::now() + limit;
        loop {
            if holds(&self.seen.0.lock().unwrap()) {
                return true;
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() || timeout(left, self.seen.1.notified()).await.is_err() {
                return holds(&self.seen.0.lock().unwrap());
            }
        }
    }

    /// Waits for a progress response, which says that all watches of the stream are up to date.
    async fn catch_up(&self) {
        let (before, was_silent) = {
            let seen = self.seen.0.lock().unwrap();
            (seen.progress, seen.silent)
        };
        let deadline = Instant::now() + if was_silent { ASK_AGAIN } else { PROGRESS };
        let is_complete =
            |seen: &Seen| seen.ended || seen.live.is_empty() || seen.progress > before;
        while Instant::now() < deadline && !is_complete(&self.seen.0.lock().unwrap()) {
            self.send(RequestUnion::ProgressRequest(WatchProgressRequest {}));
            self.until(ASK_AGAIN, is_complete).await;
        }
        let mut seen = self.seen.0.lock().unwrap();
        seen.silent = !is_complete(&seen);
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.reader.abort();
    }
}

impl Watches {
    pub fn new(client: WatchClient<Channel>) -> Watches {
        Watches { client, streams: BTreeMap::new() }
    }

    /// Creates a watch and waits for the answer. Opens the stream if necessary.
    pub async fn create(&mut self, at: usize, opening: &MetadataMap, create: WatchCreateRequest) {
        let stream = self
            .streams
            .entry(at)
            .or_insert_with(|| Stream::open(self.client.clone(), opening.clone()));
        let before = stream.seen.0.lock().unwrap().created;
        stream.send(RequestUnion::CreateRequest(create));
        stream.until(TIMEOUT, |seen| seen.ended || seen.created > before).await;
    }

    /// Cancels a watch, and waits for the answer if it exists.
    pub async fn cancel(&mut self, at: usize, watch_id: i64) {
        let Some(stream) = self.streams.get(&at) else { return };
        stream.send(RequestUnion::CancelRequest(WatchCancelRequest { watch_id }));
        stream.until(TIMEOUT, |seen| seen.ended || !seen.live.contains(&watch_id)).await;
    }

    /// Waits until all watches are up to date.
    pub async fn catch_up(&self) {
        for stream in self.streams.values() {
            stream.catch_up().await;
        }
    }

    /// The events of all watches so far.
    pub fn log(&self) -> WatchLog {
        let of = |(at, stream): (&usize, &Stream)| {
            let log = stream.seen.0.lock().unwrap().log.clone();
            log.into_iter().map(|(id, lines)| ((*at, id), lines)).collect::<Vec<_>>()
        };
        self.streams.iter().flat_map(of).collect()
    }
}
