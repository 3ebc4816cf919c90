//! The Watch service: many watches on one stream.
//!
//! A task reads the client's requests. The connection takes responses from the queue when it can
//! send them.
//!
//! Invariants:
//! - `created` comes before a watch's events, `canceled` after them.
//! - When a stream ends, its watches end too.
//! - A client that doesn't read fills its own queue and delays nobody else.

mod wire;

use std::collections::{HashMap, VecDeque};
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use holdfast_api::etcdserverpb::watch_create_request::FilterType;
use holdfast_api::etcdserverpb::watch_request::RequestUnion;
use holdfast_api::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use holdfast_core::auth::Access;
use holdfast_core::watch::{
    Delivery, Filters, SharedEvents, StreamWatches, WatchRange, WatchSpec, WatcherId, fragments,
};
use http::HeaderMap;
use tokio::task::AbortHandle;
use tokio::time::{Instant, interval_at};
use tonic::{Request, Status, Streaming};

use crate::engine::handle::Handle;
use crate::engine::machine::status;
use crate::engine::watching::{Item, Queue};
use crate::grpc::metadata::Peer;
use crate::grpc::{Refusal, go_error};
use crate::locks::read;
use wire::Outgoing;

pub(crate) use wire::WatchService;

/// The id in responses that concern no watch, or all of them.
const NO_WATCH: i64 = -1;
/// gRPC's overhead around a message of the largest size: as upstream.
const OVERHEAD_BYTES: usize = 512 << 10;

/// A client's stream.
struct Stream {
    handle: Handle,
    queue: Arc<Queue>,
    headers: HeaderMap,
    peer: Option<Peer>,
    watches: Mutex<Watches>,
}

#[derive(Default)]
struct Watches {
    ids: StreamWatches,
    options: HashMap<i64, Options>,
    /// Why the client's requests cannot be read any more.
    failed: Option<Status>,
}

/// The client's options for one watch.
#[derive(Debug, Clone, Copy)]
struct Options {
    prev_kv: bool,
    fragment: bool,
    /// Whether to send progress notifications, and whether events were sent since the last one.
    progress_notify: bool,
    had_events: bool,
}

/// The response stream; its watches end with it.
pub(crate) struct Answers {
    stream: Arc<Stream>,
    /// Fragments of a response that was too large for one message.
    pieces: VecDeque<WatchResponse>,
    receiving: AbortHandle,
}

impl Handle {
    /// Serves a stream of requests.
    fn watch(&self, request: Request<Streaming<WatchRequest>>) -> Answers {
        let stream = Arc::new(Stream {
            handle: self.clone(),
            queue: Arc::default(),
            headers: request.metadata().clone().into_headers(),
            peer: request.extensions().get::<Peer>().cloned(),
            watches: Mutex::default(),
        });
        self.inner.request_metrics.watch_streams.add(1.0);
        let (requests, receiver) = (request.into_inner(), Arc::clone(&stream));
        let receiving = tokio::spawn(async move {
            receiver.receive(requests).await;
            receiver.end();
        });
        Answers { stream, pieces: VecDeque::new(), receiving: receiving.abort_handle() }
    }
}

impl futures::Stream for Answers {
    type Item = Result<Outgoing, Status>;

    fn poll_next(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Outgoing, Status>>> {
        loop {
            if let Some(head) = self.pieces.pop_front() {
                return Poll::Ready(Some(Ok(Outgoing { head, events: Bytes::new() })));
            }
            let Some((item, has_room)) = ready!(self.stream.queue.poll_next(context)) else {
                return Poll::Ready(self.stream.lock().failed.take().map(Err));
            };
            if has_room {
                self.stream.has_room();
            }
            match item {
                Item::Response(head) => {
                    let events = Bytes::new();
                    return Poll::Ready(Some(Ok(Outgoing { head: *head, events })));
                }
                Item::Delivery(id, _, Delivery::Events { revision, events }) => {
                    match self.stream.events(id, revision, &events) {
                        Ok(answer) => return Poll::Ready(Some(Ok(answer))),
                        Err(pieces) => self.pieces = pieces.into(),
                    }
                }
                Item::Delivery(id, watcher, Delivery::Compacted { revision }) => {
                    self.stream.compacted(id, watcher, revision);
                }
            }
        }
    }
}

impl Drop for Answers {
    fn drop(&mut self) {
        self.stream.handle.inner.request_metrics.watch_streams.add(-1.0);
        self.receiving.abort();
        self.stream.end();
    }
}

impl Stream {
    fn lock(&self) -> std::sync::MutexGuard<'_, Watches> {
        self.watches.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads requests until the connection fails. A client that only closes its sending side keeps
    /// its watches; the gateway does so after its one request.
    async fn receive(&self, mut requests: Streaming<WatchRequest>) {
        let every = self.handle.inner.progress_interval;
        // Not `interval`: waiting for its first tick would delay the first watch by a millisecond,
        // in which it would miss puts from other connections.
        let mut progress = interval_at(Instant::now() + every, every);
        let mut is_open = true;
        loop {
            let request = tokio::select! {
                request = requests.message(), if is_open => request,
                _ = progress.tick() => {
                    self.send_progress();
                    continue;
                }
            };
            match request {
                Ok(Some(WatchRequest { request_union: Some(request) })) => self.take(request).await,
                Ok(Some(WatchRequest { request_union: None })) => {}
                Ok(None) => is_open = false,
                Err(status) => {
                    self.lock().failed = Some(status);
                    return;
                }
            }
        }
    }

    async fn take(&self, request: RequestUnion) {
        match request {
            RequestUnion::CreateRequest(create) => self.create(create).await,
            RequestUnion::CancelRequest(cancel) => self.cancel(cancel.watch_id),
            RequestUnion::ProgressRequest(_) => {
                let watches = self.lock();
                self.handle.inner.watching.progress(&watches.ids, &self.queue, |revision| {
                    WatchResponse { watch_id: NO_WATCH, ..self.response(revision) }
                });
            }
        }
    }

    fn response(&self, revision: i64) -> WatchResponse {
        WatchResponse { header: Some(self.handle.header_at(revision)), ..WatchResponse::default() }
    }

    async fn create(&self, create: WatchCreateRequest) {
        if create.start_revision < 0 {
            // As upstream: checked first, and with the server's error text, unlike a watch that a
            // compaction ends.
            return self.refuse(NO_WATCH, Refusal::Compacted.text().to_owned());
        }
        if let Err(refusal) = self.may_watch(&create).await {
            return self.refuse(NO_WATCH, go_error(&refusal));
        }
        let range = match WatchRange::of_request(&create.key, &create.range_end) {
            Ok(range) => range,
            Err(reason) => return self.refuse(NO_WATCH, reason.to_string()),
        };
        let mut watches = self.lock();
        let id = match watches.ids.choose_id(create.watch_id) {
            Ok(id) => id,
            Err(reason) => {
                drop(watches);
                return self.refuse(NO_WATCH, reason.to_string());
            }
        };
        let wants = |filter: FilterType| create.filters.contains(&(filter as i32));
        let filters =
            Filters { no_put: wants(FilterType::Noput), no_delete: wants(FilterType::Nodelete) };
        let spec = WatchSpec { range, start_revision: create.start_revision, filters };
        let options = Options {
            prev_kv: create.prev_kv,
            fragment: create.fragment,
            progress_notify: create.progress_notify,
            had_events: false,
        };
        watches.options.insert(id, options);
        let watcher = self.handle.inner.watching.begin(id, spec, &self.queue, |revision| {
            WatchResponse { watch_id: id, created: true, ..self.response(revision) }
        });
        watches.ids.insert(id, watcher);
    }

    async fn may_watch(&self, create: &WatchCreateRequest) -> Result<(), Status> {
        let identity = self.handle.identity_of(&self.headers, self.peer.as_ref()).await;
        let identity = identity.map_err(watch_refusal)?;
        // An empty key stands for the lowest key.
        let key: &[u8] = if create.key.is_empty() { &[0] } else { &create.key };
        let auth = read(&self.handle.inner.shared.auth);
        auth.check_range(&identity, key, &create.range_end, Access::Read)
            .map_err(|refusal| watch_refusal(status(refusal)))
    }

    /// Refuses a watch. Upstream sends one response that says both created and canceled.
    fn refuse(&self, id: i64, reason: String) {
        let revision = self.handle.inner.store.revision();
        self.queue.push(WatchResponse {
            watch_id: id,
            created: true,
            canceled: true,
            cancel_reason: reason,
            ..self.response(revision)
        });
    }

    /// Cancels a watch for its client. A watch that a compaction already ended gets the response
    /// again, as in upstream, because Go's client then cancels it and waits for the response.
    fn cancel(&self, id: i64) {
        let mut watches = self.lock();
        let Some(watcher) = watches.ids.cancel(id) else { return };
        watches.options.remove(&id);
        let revision = self.handle.inner.store.revision();
        let last = WatchResponse { watch_id: id, canceled: true, ..self.response(revision) };
        match watcher {
            Some(watcher) => self.handle.inner.watching.end(watcher, Some((&self.queue, last))),
            None => self.queue.push(last),
        }
    }

    /// Ends a watch whose events have been compacted. As in upstream, the response has neither a
    /// reason nor a revision in its header, only the compact revision.
    fn compacted(&self, id: i64, watcher: WatcherId, compact_revision: i64) {
        let mut watches = self.lock();
        if watches.ids.compact(id, watcher) {
            watches.options.remove(&id);
            let canceled = WatchResponse { watch_id: id, canceled: true, ..self.response(0) };
            let last = WatchResponse { compact_revision, ..canceled };
            self.handle.inner.watching.end(watcher, Some((&self.queue, last)));
        }
    }

    fn send_progress(&self) {
        let mut watches = self.lock();
        let Watches { ids, options, .. } = &mut *watches;
        for (id, options) in options.iter_mut().filter(|(_, options)| options.progress_notify) {
            if std::mem::take(&mut options.had_events) {
                continue;
            }
            let Some(watcher) = ids.get(*id) else { continue };
            self.handle.inner.watching.progress_of(watcher, &self.queue, |revision| {
                WatchResponse { watch_id: *id, ..self.response(revision) }
            });
        }
    }

    /// Lets the watchers that found the queue full continue.
    fn has_room(&self) {
        let watchers: Vec<WatcherId> = self.lock().ids.iter().map(|(_, watcher)| watcher).collect();
        self.handle.inner.watching.has_room(watchers.into_iter());
    }

    /// The response with these events. `Err` has the fragments if it is too large for one message,
    /// or nothing if the watch has ended.
    fn events(
        &self,
        id: i64,
        revision: i64,
        events: &Arc<SharedEvents>,
    ) -> Result<Outgoing, Vec<WatchResponse>> {
        let options = {
            let mut watches = self.lock();
            // The watch may have been cancelled while the events waited.
            let Some(options) = watches.options.get_mut(&id) else { return Err(Vec::new()) };
            options.had_events = true;
            *options
        };
        self.handle.inner.request_metrics.events_sent.inc_by(events.events().len() as u64);
        let events = if options.prev_kv {
            events.with_previous(|events| {
                // Previous values that have been compacted are left out, as in upstream.
                let _ = self.handle.inner.store.reader().add_previous(events);
            })
        } else {
            events
        };
        let head = WatchResponse { watch_id: id, ..self.response(revision) };
        let most_bytes = self.handle.inner.limits.request_bytes + OVERHEAD_BYTES;
        if options.fragment && events.exceeds(&head, most_bytes) {
            let whole = WatchResponse { events: events.events().to_vec(), ..head };
            return Err(fragments(whole, most_bytes));
        }
        Ok(Outgoing { head, events: events.encoded().clone() })
    }

    fn end(&self) {
        let mut watches = self.lock();
        for (_, watcher) in std::mem::take(&mut watches.ids).iter() {
            self.handle.inner.watching.end(watcher, None);
        }
        self.queue.close();
    }
}

/// The error for a refused watch: an invalid identity is reported as such, anything else as
/// permission denied.
fn watch_refusal(refusal: Status) -> Status {
    let known = [Refusal::InvalidAuthToken, Refusal::AuthOldRevision, Refusal::UserEmpty];
    if known.iter().any(|known| known.text() == refusal.message()) {
        refusal
    } else {
        Refusal::PermissionDenied.into()
    }
}
