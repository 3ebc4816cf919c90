//! Checks that a recorded history of calls and watches is linearizable.
//!
//! No search is needed, because every response names its revision: that is where the call claims to
//! have taken effect. The watches give the changes of each revision. The history is linearizable if
//! 1. all watchers saw the same changes, each in order and without a gap;
//! 2. each change of a workload's key comes from one call, and no call has two;
//! 3. each response is what a map with these changes answers at that revision;
//! 4. a call that began after another had ended did not take effect before it.
//!
//! A write that got no response may have happened or not. If it has, the same rules hold for it.

use holdfast_api::mvccpb::Event;
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

/// The keys of calls begin with this. Other keys may change without a recorded call.
pub const PREFIX: &str = "/history/";

/// A key's value and the revision of its last change; empty and 0 if it doesn't exist.
pub type Version = (Vec<u8>, i64);

/// What was asked. No value is used twice.
#[derive(Debug, Clone)]
pub enum Request {
    /// A linearizable read.
    Get,
    /// Sets the key.
    Put(Vec<u8>),
    /// Sets the key if it was last changed at this revision.
    Swap(Vec<u8>, i64),
    /// Deletes the key. The same transaction puts this value under [`PREFIX`] itself.
    Delete(Vec<u8>),
}

/// What was answered.
#[derive(Debug, Clone)]
pub struct Response {
    /// The revision in the header.
    pub revision: i64,
    /// Whether it says that it has written.
    pub wrote: bool,
    /// The key as the call found it.
    pub found: Version,
}

/// One call. Times count from the start of the history.
#[derive(Debug, Clone)]
pub struct Call {
    /// Its key.
    pub key: Vec<u8>,
    /// What was asked.
    pub request: Request,
    /// Before it was sent.
    pub began: Duration,
    /// After it was answered or given up.
    pub ended: Duration,
    /// `None` for an error or a timeout.
    pub response: Option<Response>,
}

/// Everything that clients have seen.
#[derive(Debug, Clone, Default)]
pub struct History {
    /// All calls, in any order.
    pub calls: Vec<Call>,
    /// The number of revisions that watchers received, counted for each of them.
    pub watched: usize,
    changes: BTreeMap<i64, Vec<Event>>,
    violation: Option<String>,
}

impl Request {
    fn value(&self) -> Option<&[u8]> {
        match self {
            Request::Get => None,
            Request::Put(value) | Request::Swap(value, _) | Request::Delete(value) => Some(value),
        }
    }
}

fn require(holds: bool, violation: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(violation()) }
}

impl History {
    /// Records events of a watcher of all keys that expects the revision `next`.
    pub fn observe(&mut self, next: &mut i64, events: &[Event]) {
        let revision_of = |event: &Event| event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
        for events in events.chunk_by(|a, b| revision_of(a) == revision_of(b)) {
            let revision = revision_of(&events[0]);
            if revision != *next {
                self.violation
                    .get_or_insert(format!("a watcher got revision {revision} in place of {next}"));
            }
            if self.changes.entry(revision).or_insert_with(|| events.to_vec()) != events {
                self.violation
                    .get_or_insert(format!("watchers disagree about revision {revision}"));
            }
            (*next, self.watched) = (revision + 1, self.watched + 1);
        }
    }

    /// The highest revision that a watcher has seen.
    pub fn watched_revision(&self) -> i64 {
        self.changes.last_key_value().map_or(1, |(revision, _)| *revision)
    }

    /// The number of calls without a response.
    pub fn failures(&self) -> usize {
        self.calls.iter().filter(|call| call.response.is_none()).count()
    }

    /// Checks the rules in the file's header.
    ///
    /// # Errors
    /// The first violation.
    pub fn check(&self) -> Result<(), String> {
        self.violation.clone().map_or(Ok(()), Err)?;
        let (mut model, mut written) = (BTreeMap::new(), HashMap::new());
        let records = self.changes.values().flatten().filter_map(|event| event.kv.as_ref());
        for kv in records.filter(|kv| kv.key.starts_with(PREFIX.as_bytes())) {
            model.insert((&kv.key[..], kv.mod_revision), &kv.value[..]);
            let is_first =
                kv.value.is_empty() || written.insert(&kv.value[..], kv.mod_revision).is_none();
            require(is_first, || format!("applied twice: {kv:?}"))?;
        }
        let mut effects = Vec::new();
        for call in &self.calls {
            let at = |revision| match model
                .range((&call.key[..], 0)..=(&call.key[..], revision))
                .next_back()
            {
                Some(((_, changed), value)) if !value.is_empty() => (value.to_vec(), *changed),
                _ => Version::default(),
            };
            let wrote_at = call.request.value().and_then(|value| written.remove(value));
            let Some(revision) = wrote_at.or(call.response.as_ref().map(|it| it.revision)) else {
                continue;
            };
            let before = revision - i64::from(wrote_at.is_some());
            let (must_write, after) = match &call.request {
                Request::Put(value) => (true, (value.clone(), revision)),
                Request::Swap(value, expected) if *expected == at(before).1 => {
                    (true, (value.clone(), revision))
                }
                Request::Delete(_) => (true, Version::default()),
                Request::Get | Request::Swap(..) => (false, at(before)),
            };
            require(must_write == wrote_at.is_some() && after == at(revision), || {
                format!("lost or wrongly applied: {call:?}")
            })?;
            let fits = |it: &Response| {
                (it.revision, it.wrote, &it.found) == (revision, must_write, &at(before))
            };
            require(call.response.as_ref().is_none_or(fits), || {
                format!("wrong response: {call:?}")
            })?;
            effects.push((call, before, revision));
        }
        require(written.is_empty(), || {
            format!("no call wrote the revisions {:?}", written.values())
        })?;
        check_order(effects)
    }
}

/// Rule 4, for calls with the revisions before and after their effect.
fn check_order(mut effects: Vec<(&Call, i64, i64)>) -> Result<(), String> {
    let mut answered: Vec<_> =
        effects.iter().filter(|it| it.0.response.is_some()).map(|it| (it.0.ended, it.2)).collect();
    answered.sort_unstable();
    effects.sort_unstable_by_key(|it| it.0.began);
    let (mut answered, mut known) = (answered.into_iter().peekable(), 0);
    for (call, before, _) in effects {
        while let Some((_, revision)) = answered.next_if(|it| it.0 < call.began) {
            known = known.max(revision);
        }
        require(before >= known, || {
            format!("stale: revision {known} was answered before {call:?}")
        })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_api::mvccpb::KeyValue;

    fn event(value: &'static str, mod_revision: i64) -> Event {
        let kv = KeyValue {
            key: PREFIX.into(),
            value: value.into(),
            mod_revision,
            ..Default::default()
        };
        Event { kv: Some(kv), ..Default::default() }
    }

    fn response(revision: i64, wrote: bool, value: &str, changed: i64) -> Option<Response> {
        Some(Response { revision, wrote, found: (value.into(), changed) })
    }

    /// What the check says about a put, a swap and a get in a row, after `damage`.
    fn verdict(damage: impl FnOnce(&mut History)) -> String {
        let calls = [
            (Request::Put("a".into()), response(2, true, "", 0)),
            (Request::Swap("b".into(), 2), response(3, true, "a", 2)),
            (Request::Get, response(3, false, "b", 3)),
        ];
        let mut history = History::default();
        for (at, (request, response)) in (0..).zip(calls) {
            let [began, ended] = [2 * at, 2 * at + 1].map(Duration::from_secs);
            history.calls.push(Call { key: PREFIX.into(), request, began, ended, response });
        }
        history.observe(&mut 2, &[event("a", 2), event("b", 3)]);
        damage(&mut history);
        history.check().err().unwrap_or_default()
    }

    #[test]
    fn each_kind_of_violation_is_found() {
        assert_eq!(verdict(|_| {}), "");
        assert_eq!(verdict(|it| it.calls[1].response = None), "");
        for (found, expected) in [
            (verdict(|it| it.calls[2].response = response(2, false, "a", 2)), "stale"),
            (verdict(|it| it.calls[2].response = response(3, false, "a", 2)), "wrong response"),
            (verdict(|it| drop(it.changes.remove(&3))), "lost"),
            (verdict(|it| it.calls[1].request = Request::Swap("b".into(), 0)), "wrongly applied"),
            (verdict(|it| it.observe(&mut 4, &[event("a", 4)])), "twice"),
            (verdict(|it| it.observe(&mut 4, &[event("c", 4)])), "no call wrote"),
            (verdict(|it| it.observe(&mut 2, &[event("b", 3)])), "in place of"),
            (verdict(|it| it.observe(&mut 3, &[event("c", 3)])), "disagree"),
        ] {
            assert!(found.contains(expected), "{expected}: {found}");
        }
    }
}
