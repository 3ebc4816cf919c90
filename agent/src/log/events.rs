//! Turns the events of a watch on all keys into whole revisions, as etcd stores them. No I/O.
//!
//! A revision is whole when the next one begins, or when a response ends that is no fragment.
//! A response that breaks a rule gives nothing, not even what came before the fault.

use holdfast_api::mvccpb::Event;
use holdfast_core::record::KeyValue;
use holdfast_policies::history::MARKS;
use holdfast_vault::format::Record;
use std::collections::HashSet;

/// The largest revision that the log takes. Only a deletion of very many keys is larger.
const MAX_REVISION_BYTES: usize = 64 << 20;

/// All events of one revision, in the order of their sub revisions.
#[derive(Debug, PartialEq)]
pub(super) struct Revision {
    pub(super) main: i64,
    pub(super) events: Vec<Event>,
}

impl Revision {
    /// Visits each record with its content, and says whether it is among the last [`MARKS`].
    pub(super) fn for_each_record(&self, mut visit: impl FnMut(&Record<'_>, &KeyValue<'_>, bool)) {
        let (mut value, mut left) = (Vec::new(), self.events.len());
        for (sub, event) in (0..).zip(&self.events) {
            let content = stored(event);
            value.clear();
            content.encode(&mut value);
            left -= 1;
            let record =
                Record { main: self.main, sub, tombstone: event.is_delete(), value: &value };
            visit(&record, &content, left < usize::from(MARKS));
        }
    }
}

/// What cannot happen on a sound watch, or cannot be stored.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum WatchFault {
    #[error("the watch sent revision {found} where {expected} was due")]
    Order { expected: i64, found: i64 },
    #[error("the watch sent an event of revision {0} twice")]
    Doubled(i64),
    #[error("revision {0} is larger than 64 MiB")]
    TooLarge(i64),
}

/// The state of one watch.
pub(super) struct Assembler {
    open: Revision,
    open_bytes: usize,
}

impl Assembler {
    /// For a watch whose next revision is `first`.
    pub(super) fn new(first: i64) -> Assembler {
        Assembler { open: Revision { main: first, events: Vec::new() }, open_bytes: 0 }
    }

    /// The revisions that a response completes. After an error the watch must begin anew.
    pub(super) fn add(
        &mut self,
        events: Vec<Event>,
        is_fragment: bool,
    ) -> Result<Vec<Revision>, WatchFault> {
        let mut whole = Vec::new();
        let ends = !is_fragment && !events.is_empty();
        for event in events {
            let found = revision_of(&event);
            if found != self.open.main && !self.open.events.is_empty() {
                whole.push(self.close()?);
            }
            if found != self.open.main {
                return Err(WatchFault::Order { expected: self.open.main, found });
            }
            self.open_bytes += prost::Message::encoded_len(&event);
            if self.open_bytes > MAX_REVISION_BYTES {
                return Err(WatchFault::TooLarge(found));
            }
            self.open.events.push(event);
        }
        if ends {
            whole.push(self.close()?);
        }
        Ok(whole)
    }

    fn close(&mut self) -> Result<Revision, WatchFault> {
        let whole = std::mem::replace(self, Assembler::new(self.open.main + 1)).open;
        // A transaction can put a key and delete it, but not do the same twice in a row.
        let mut last_was = HashSet::new();
        for event in whole.events.iter().filter(|_| whole.events.len() > 1) {
            let key = stored(event).key;
            last_was.remove(&(key, !event.is_delete()));
            if !last_was.insert((key, event.is_delete())) {
                return Err(WatchFault::Doubled(whole.main));
            }
        }
        Ok(whole)
    }
}

fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

/// An event's record as etcd stores it. The record of a deletion has only the key.
pub(super) fn stored(event: &Event) -> KeyValue<'_> {
    match &event.kv {
        Some(kv) if event.is_delete() => KeyValue { key: &kv.key, ..KeyValue::default() },
        Some(kv) => KeyValue {
            key: &kv.key,
            create_revision: kv.create_revision,
            mod_revision: kv.mod_revision,
            version: kv.version,
            value: &kv.value,
            lease: kv.lease,
        },
        None => KeyValue::default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_api::mvccpb;
    use proptest::prelude::*;

    fn put(mod_revision: i64, key: u8) -> Event {
        Event {
            kv: Some(mvccpb::KeyValue {
                key: vec![key].into(),
                mod_revision,
                ..Default::default()
            }),
            ..Event::default()
        }
    }

    fn assemble(sizes: &[u8], fragment: usize) {
        let revision = |(main, size): (i64, &u8)| Revision {
            main,
            events: (0..*size).map(|key| put(main, key)).collect(),
        };
        let sent: Vec<Revision> = (2..).zip(sizes).map(revision).collect();
        let events: Vec<Event> = sent.iter().flat_map(|one| one.events.clone()).collect();
        let (mut assembler, mut found) = (Assembler::new(2), Vec::new());
        let mut parts = events.chunks(fragment).peekable();
        while let Some(part) = parts.next() {
            found.extend(assembler.add(part.to_vec(), parts.peek().is_some()).unwrap());
            assert_eq!(assembler.add(Vec::new(), false), Ok(Vec::new()), "progress ends nothing");
        }
        assert_eq!(found, sent);
    }

    proptest! {
        #[test]
        fn fragments_give_the_same_revisions(
            sizes in prop::collection::vec(1u8..5, 1..20),
            fragment in 1usize..9,
        ) {
            assemble(&sizes, fragment);
        }
    }

    #[test]
    fn jumps_repeats_and_doubles_are_faults() {
        let fault = |events| Assembler::new(2).add(events, false).err();
        assert_eq!(
            fault(vec![put(2, 0), put(4, 0)]),
            Some(WatchFault::Order { expected: 3, found: 4 })
        );
        assert_eq!(
            fault(vec![put(2, 0), put(3, 0), put(2, 1)]),
            Some(WatchFault::Order { expected: 4, found: 2 })
        );
        assert_eq!(fault(vec![put(2, 0), put(2, 1), put(2, 0)]), Some(WatchFault::Doubled(2)));
        assert_eq!(fault(vec![put(2, 0), Event { r#type: 1, ..put(2, 0) }]), None);
    }
}
