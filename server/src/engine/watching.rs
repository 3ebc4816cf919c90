//! All watches of the member: the watch hub, the queues of the streams, and the thread that reads
//! history for watchers that are behind.
//!
//! Invariants:
//! - Each stream's queue is bounded in bytes. A watcher that finds it full continues from the
//!   history later, without blocking others.
//! - Responses are queued under the hub's lock, so they keep the hub's order: a watch's `created`
//!   comes before its events.

use std::collections::{HashMap, VecDeque};
use std::future::poll_fn;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::thread::JoinHandle;

use holdfast_api::etcdserverpb::WatchResponse;
use holdfast_api::mvccpb::Event;
use holdfast_core::mvcc::{self, HistoryLimits, MvccError};
use holdfast_core::watch::{Delivery, Hub, Outbox, StreamWatches, WatchSpec, WatcherId};

/// Bytes that may wait in a stream's queue; one more delivery may exceed this.
const QUEUE_BYTES: usize = 8 << 20;
/// The least that a delivery counts.
const DELIVERY_BYTES: usize = 64;
/// Capacity that an empty queue keeps.
const MAX_IDLE_ITEMS: usize = 16;

/// An item to send on a stream.
#[derive(Debug)]
pub(crate) enum Item {
    /// A response to send as it is; its header is completed when it is sent.
    Response(Box<WatchResponse>),
    /// Events or the end of a watch, with its id on the stream. Other watches may use the same id
    /// before and after it.
    Delivery(i64, WatcherId, Delivery),
}

/// The items that wait to be sent on a stream.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    state: Mutex<QueueState>,
}

#[derive(Debug, Default)]
struct QueueState {
    items: VecDeque<(usize, Item)>,
    bytes: usize,
    overflowed: bool,
    closed: bool,
    /// The task that waits for the next item.
    waiter: Option<Waker>,
}

/// All watches of a member. Cheap to clone.
#[derive(Clone)]
pub(crate) struct WatchRegistry {
    inner: Arc<Inner>,
}

struct Inner {
    state: Mutex<WatchState>,
    wake: Condvar,
    store: mvcc::Handle,
}

struct WatchState {
    hub: Hub,
    streams: HashMap<WatcherId, (i64, Arc<Queue>)>,
    stopped: bool,
}

struct Queues<'a>(&'a mut HashMap<WatcherId, (i64, Arc<Queue>)>);

impl Outbox for Queues<'_> {
    fn offer(&mut self, watcher: WatcherId, delivery: Delivery) -> bool {
        let Some((id, queue)) = self.0.get(&watcher) else { return true };
        queue.offer(*id, watcher, delivery)
    }
}

impl Queue {
    fn lock(&self) -> MutexGuard<'_, QueueState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the state and wakes the waiting task if something changed.
    fn change(&self, change: impl FnOnce(&mut QueueState) -> bool) -> bool {
        let mut state = self.lock();
        let changed = change(&mut state);
        let waiter = if changed { state.waiter.take() } else { None };
        drop(state);
        if let Some(waiter) = waiter {
            waiter.wake();
        }
        changed
    }

    /// Queues a control response. These are never refused, because the client's own requests limit
    /// their number.
    pub(crate) fn push(&self, response: WatchResponse) {
        self.change(|state| {
            state.items.push_back((0, Item::Response(Box::new(response))));
            true
        });
    }

    fn offer(&self, id: i64, watcher: WatcherId, delivery: Delivery) -> bool {
        let weight = match &delivery {
            Delivery::Events { events, .. } => events.size_bytes(),
            Delivery::Compacted { .. } => 0,
        };
        let weight = weight.max(DELIVERY_BYTES);
        self.change(|state| {
            let has_room = state.bytes < QUEUE_BYTES;
            if has_room {
                state.bytes += weight;
                state.items.push_back((weight, Item::Delivery(id, watcher, delivery)));
            } else {
                state.overflowed = true;
            }
            has_room
        })
    }

    /// The next item, and whether watchers that found the queue full can continue. `None`: the
    /// queue is closed. Only one task may wait at a time.
    pub(crate) fn poll_next(&self, context: &mut Context<'_>) -> Poll<Option<(Item, bool)>> {
        let mut state = self.lock();
        if let Some((weight, item)) = state.items.pop_front() {
            state.bytes -= weight;
            let has_room = state.overflowed && state.bytes < QUEUE_BYTES / 2;
            state.overflowed &= !has_room;
            // An idle queue holds no memory.
            if state.items.is_empty() && state.items.capacity() > MAX_IDLE_ITEMS {
                state.items = VecDeque::new();
            }
            return Poll::Ready(Some((item, has_room)));
        }
        if state.closed {
            return Poll::Ready(None);
        }
        match &mut state.waiter {
            Some(waiter) => waiter.clone_from(context.waker()),
            none => *none = Some(context.waker().clone()),
        }
        Poll::Pending
    }

    /// As [`Queue::poll_next`].
    pub(crate) async fn next(&self) -> Option<(Item, bool)> {
        poll_fn(|context| self.poll_next(context)).await
    }

    /// Closes the queue; nothing more is added.
    pub(crate) fn close(&self) {
        self.change(|state| {
            state.closed = true;
            true
        });
    }
}

impl WatchRegistry {
    /// Starts the thread that reads history. No watches exist yet.
    ///
    /// # Errors
    /// The system refuses to start a thread.
    pub(crate) fn start(
        store: mvcc::Handle,
        failed: impl FnOnce(MvccError) + Send + 'static,
    ) -> std::io::Result<(WatchRegistry, JoinHandle<()>)> {
        let hub = Hub::new(store.revision());
        let state = Mutex::new(WatchState { hub, streams: HashMap::new(), stopped: false });
        let inner = Arc::new(Inner { state, wake: Condvar::new(), store });
        let watching = WatchRegistry { inner };
        let own = watching.clone();
        let work = move || {
            if let Err(error) = own.read_history() {
                failed(error);
            }
        };
        let thread = std::thread::Builder::new().name("watch".to_owned()).spawn(work)?;
        Ok((watching, thread))
    }

    fn lock(&self) -> MutexGuard<'_, WatchState> {
        self.inner.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends the events of a revision to the watchers of their keys.
    pub(crate) fn publish(&self, revision: i64, events: &[Event]) {
        let mut state = self.lock();
        let WatchState { hub, streams, .. } = &mut *state;
        hub.publish(revision, events, &mut Queues(streams));
        if hub.slow() > 0 {
            self.inner.wake.notify_one();
        }
    }

    /// The store was replaced by the leader's; watchers read what they missed from its history.
    pub(crate) fn store_replaced(&self, revision: i64) {
        self.lock().hub.replaced(revision);
        self.inner.wake.notify_one();
    }

    /// Starts a watch with the stream's id `id`; `created` is queued before its events.
    pub(crate) fn begin(
        &self,
        id: i64,
        spec: WatchSpec,
        queue: &Arc<Queue>,
        created: impl FnOnce(i64) -> WatchResponse,
    ) -> WatcherId {
        let mut state = self.lock();
        // The lock keeps events out of the queue until both steps are done.
        queue.push(created(state.hub.revision()));
        let watcher = state.hub.watch(spec);
        state.streams.insert(watcher, (id, Arc::clone(queue)));
        if state.hub.slow() > 0 {
            self.inner.wake.notify_one();
        }
        watcher
    }

    /// Ends a watch; `last` is queued after all its events.
    pub(crate) fn end(&self, watcher: WatcherId, last: Option<(&Queue, WatchResponse)>) {
        let mut state = self.lock();
        state.hub.cancel(watcher);
        state.streams.remove(&watcher);
        if let Some((queue, response)) = last {
            queue.push(response);
        }
    }

    /// These watchers' queue has room again, so they can continue.
    pub(crate) fn has_room(&self, watchers: impl Iterator<Item = WatcherId>) {
        let mut state = self.lock();
        watchers.for_each(|watcher| state.hub.unblock(watcher));
        self.inner.wake.notify_one();
    }

    /// If all of a stream's watches are up to date, queues the response of `say` for that revision.
    pub(crate) fn progress(
        &self,
        watches: &StreamWatches,
        queue: &Queue,
        say: impl FnOnce(i64) -> WatchResponse,
    ) {
        let state = self.lock();
        if let Some(revision) = watches.progress(&state.hub) {
            queue.push(say(revision));
        }
    }

    /// If the watcher is up to date, queues the response of `say` for the current revision.
    pub(crate) fn progress_of(
        &self,
        watcher: WatcherId,
        queue: &Queue,
        say: impl FnOnce(i64) -> WatchResponse,
    ) {
        let state = self.lock();
        if state.hub.is_caught_up(watcher) {
            queue.push(say(state.hub.revision()));
        }
    }

    /// The number of watchers, and how many of them are behind.
    pub(crate) fn counts(&self) -> (usize, usize) {
        let state = self.lock();
        (state.hub.len(), state.hub.slow())
    }

    /// The number of events that wait in the streams' queues.
    pub(crate) fn pending_events(&self) -> usize {
        let queues: HashMap<*const Queue, Arc<Queue>> =
            self.lock().streams.values().map(|(_, it)| (Arc::as_ptr(it), Arc::clone(it))).collect();
        let events = |(_, item): &(usize, Item)| match item {
            Item::Delivery(_, _, Delivery::Events { events, .. }) => events.events().len(),
            _ => 0,
        };
        queues.values().map(|queue| queue.lock().items.iter().map(events).sum::<usize>()).sum()
    }

    /// Stops the thread.
    pub(crate) fn stop(&self) {
        self.lock().stopped = true;
        self.inner.wake.notify_one();
    }

    fn read_history(&self) -> Result<(), MvccError> {
        let limits = HistoryLimits::default();
        let mut state = self.lock();
        loop {
            if state.stopped {
                return Ok(());
            }
            let plan = {
                let WatchState { hub, streams, .. } = &mut *state;
                hub.plan(self.inner.store.reader(), limits, &mut Queues(streams))
            };
            let Some(plan) = plan else {
                state = self.inner.wake.wait(state).unwrap_or_else(PoisonError::into_inner);
                continue;
            };
            drop(state);
            let read = match plan.run(limits) {
                // The history was compacted during the read; the next plan cancels the watchers
                // that need it.
                Err(MvccError::Compacted) => None,
                other => Some(other?),
            };
            state = self.lock();
            if let Some(read) = read {
                let WatchState { hub, streams, .. } = &mut *state;
                hub.caught_up(read, &mut Queues(streams));
            }
        }
    }
}

#[cfg(test)]
mod tests;
