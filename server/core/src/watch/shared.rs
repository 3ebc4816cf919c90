//! Events that several watchers share: stored once and encoded once.
//!
//! The encoded bytes are field 11 of a watch response for each event, in order, exactly as the
//! whole message would encode them. So a response is its encoded head followed by these bytes.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use holdfast_api::etcdserverpb::WatchResponse;
use holdfast_api::mvccpb::Event;
use prost::Message;

/// Events that several watchers share. Never empty.
#[derive(Debug)]
pub struct SharedEvents {
    events: Vec<Event>,
    size_bytes: usize,
    encoded: OnceLock<Bytes>,
    /// The same events with their previous records.
    with_previous: OnceLock<Arc<SharedEvents>>,
}

impl SharedEvents {
    /// Wraps events.
    pub fn new(events: Vec<Event>) -> Arc<SharedEvents> {
        let size_bytes = events.iter().map(Message::encoded_len).sum();
        let (encoded, with_previous) = (OnceLock::new(), OnceLock::new());
        Arc::new(SharedEvents { events, size_bytes, encoded, with_previous })
    }

    /// The events.
    pub fn events(&self) -> &[Event] {
        &self.events
    }

    /// The encoded size of the events, without the tags and lengths around them in a response.
    pub fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    /// The events, encoded as part of a response.
    pub fn encoded(&self) -> &Bytes {
        self.encoded.get_or_init(|| {
            let around = TAG_BYTES + prost::length_delimiter_len(self.size_bytes);
            let mut all = Vec::with_capacity(self.size_bytes + self.events.len() * around);
            for event in &self.events {
                prost::encoding::message::encode(EVENTS_FIELD, event, &mut all);
            }
            all.into()
        })
    }

    /// The same events with their previous records. The first call looks them up with `add`.
    pub fn with_previous(&self, add: impl FnOnce(&mut Vec<Event>)) -> &Arc<SharedEvents> {
        self.with_previous.get_or_init(|| {
            let mut events = self.events.clone();
            add(&mut events);
            SharedEvents::new(events)
        })
    }

    /// Whether a response with this head and these events has `limit_bytes` or more.
    pub fn exceeds(&self, head: &WatchResponse, limit_bytes: usize) -> bool {
        // An upper bound, computed without encoding the events.
        let around = TAG_BYTES + prost::length_delimiter_len(self.size_bytes);
        let most = head.encoded_len() + self.size_bytes + self.events.len() * around;
        most >= limit_bytes && head.encoded_len() + self.encoded().len() >= limit_bytes
    }
}

impl PartialEq for SharedEvents {
    fn eq(&self, other: &SharedEvents) -> bool {
        self.events == other.events
    }
}

/// The subsets of a revision's events that watchers get. Watchers with the same subset share it.
pub(super) struct Selections<'a> {
    events: &'a [Event],
    made: HashMap<Vec<usize>, Arc<SharedEvents>>,
}

impl<'a> Selections<'a> {
    /// Starts with the events of a revision, without subsets.
    pub(super) fn of(events: &'a [Event]) -> Selections<'a> {
        Selections { events, made: HashMap::new() }
    }

    /// The subset with the events at these positions.
    pub(super) fn take(&mut self, places: Vec<usize>) -> Arc<SharedEvents> {
        let events = self.events;
        let make = |places: &Vec<usize>| {
            SharedEvents::new(places.iter().map(|place| events[*place].clone()).collect())
        };
        Arc::clone(self.made.entry(places).or_insert_with_key(make))
    }
}

/// The number of the field `events` in a response.
const EVENTS_FIELD: u32 = 11;
/// The size of its tag in bytes.
const TAG_BYTES: usize = 1;

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_api::mvccpb::KeyValue;

    fn event(size: usize, kind: i32) -> Event {
        let value = vec![7; size].into();
        let kv = KeyValue { key: "k".into(), value, mod_revision: 300, ..KeyValue::default() };
        Event { r#type: kind, kv: Some(kv), prev_kv: None }
    }

    #[test]
    fn header_and_encoded_events_form_the_whole_response() {
        for sizes in [vec![0], vec![1, 200, 3], vec![20_000, 0, 5]] {
            let events: Vec<Event> =
                sizes.iter().map(|size| event(*size, i32::from(*size == 0))).collect();
            let head = WatchResponse { watch_id: 5, fragment: true, ..WatchResponse::default() };
            let whole = WatchResponse { events: events.clone(), ..head.clone() };
            let shared = SharedEvents::new(events);
            let bytes = [&head.encode_to_vec()[..], &shared.encoded()[..]].concat();
            assert_eq!(bytes, whole.encode_to_vec());
            let size = whole.encoded_len();
            assert!(shared.exceeds(&head, size) && !shared.exceeds(&head, size + 1));
        }
    }

    #[test]
    fn previous_records_are_looked_up_once() {
        let shared = SharedEvents::new(vec![event(1, 0)]);
        let before = event(2, 0).kv;
        let with = shared.with_previous(|events| events[0].prev_kv = before.clone()).clone();
        assert_eq!(with.events()[0].prev_kv, before);
        assert_eq!(shared.events()[0].prev_kv, None, "the original events stay without it");
        let again = shared.with_previous(|_| panic!("it was looked up already"));
        assert!(Arc::ptr_eq(&with, again));
    }
}
