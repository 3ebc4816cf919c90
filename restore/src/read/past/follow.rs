//! Follows each deletion back to the last version before it: through the recorded writes, and
//! through states for what was not written in that time.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use holdfast_kube::deletions::{Mark, Period, Trace, Version};
use holdfast_vault::log::Writes;

use super::{Past, Wanted};
use crate::read::browse::Keys;
use crate::read::point::PointError;

/// The most states that are read. A deletion that needs more keeps an unknown beginning.
const MAX_STATES: usize = 512;

impl Past<'_> {
    /// Gives each trace the writes before it, back to a time. The earlier writes of a key whose
    /// traces are complete are not fetched.
    pub(super) async fn follow_writes(
        &self,
        traces: &mut [Trace],
        since_ms: i64,
    ) -> Result<(), PointError> {
        // For each key, its traces that still take writes.
        let mut open = HashMap::<Box<[u8]>, Vec<usize>>::new();
        for (at, trace) in traces.iter().enumerate().filter(|(_, trace)| !trace.is_complete) {
            open.entry(trace.key.clone()).or_default().push(at);
        }
        let only = open.keys().next().filter(|_| open.len() == 1).map(|key| key.to_vec());
        let open = Arc::new(Mutex::new(open));
        let lock = || open.lock().unwrap_or_else(PoisonError::into_inner);
        let shared = Arc::clone(&open);
        let filter = move |key: &[u8]| {
            let is_open = shared.lock().unwrap_or_else(PoisonError::into_inner).contains_key(key);
            if is_open { Writes::All } else { Writes::None }
        };
        let mut history =
            self.history(only.map_or(Keys::Chosen(Arc::new(filter)), Keys::Exact), since_ms);
        while !lock().is_empty()
            && let Some((written, change)) = self.next(&mut history, since_ms).await?
        {
            let key = &change.entry.key[..];
            let Some(mut own) = lock().get(key).filter(|_| !change.deleted).cloned() else {
                continue;
            };
            let version = self.values.version(&change.entry, change.lifecycle);
            own.retain(|at| self.offer(&mut traces[*at], written, &version));
            match own.is_empty() {
                true => lock().remove(key),
                false => lock().insert(key.into(), own),
            };
        }
        Ok(())
    }

    /// Gives a trace a write of its key. Returns whether it can use earlier ones.
    fn offer(&self, trace: &mut Trace, written: Mark, version: &Version) -> bool {
        let next = self.breaks.with_state_before(trace.began);
        if written >= next {
            // A state has told of this write, but not of its time.
            if written == next && next.revision == trace.began.revision {
                trace.ended = if trace.ended == trace.began { written } else { trace.ended };
                trace.began = written;
            }
            return true;
        }
        // A break or a damaged part of the log may hide a later version.
        let follows = |later: &Version| next != trace.began || later.number == version.number + 1;
        let is_last = self.breaks.stretch(written) == self.breaks.stretch(next)
            && trace.version.as_ref().is_none_or(follows);
        if is_last {
            trace.go_back(next, written, version.clone());
        }
        is_last && !trace.is_complete
    }

    /// Completes the other traces. One state serves all of a stretch, since no write of them was
    /// found in between. A version that is terminating again needs the state just before it.
    pub(super) async fn follow_states(&self, traces: &mut [Trace]) {
        let next = |trace: &Trace| self.breaks.with_state_before(trace.began);
        let (mut open, mut count) = (Vec::from_iter(traces), 0);
        while !open.is_empty() && count < MAX_STATES {
            open.retain(|trace| !trace.is_complete && next(trace) > self.breaks.first);
            open.sort_by_key(|trace| next(trace));
            let is_first = count == 0;
            let shares_state = |a: Mark, b: Mark| {
                let were_read = is_first && ![a.served, b.served].contains(&Period::ALWAYS);
                a == b || were_read && self.breaks.stretch(a) == self.breaks.stretch(b)
            };
            for part in open.chunk_by_mut(|a, b| shares_state(next(a), next(b))).take(MAX_STATES) {
                count += 1;
                let wanted = Wanted::among(part.iter().map(|trace| trace.key.clone()));
                let read = async {
                    self.versions(&self.state_before(next(part[0])).await?, &wanted, None).await
                };
                let versions = self.or_damage(read.await);
                for trace in part {
                    let next = next(trace);
                    match versions.get(&trace.key) {
                        Some(last) => {
                            trace.go_back(next, next.earlier(last.revision), last.clone());
                        }
                        None => trace.is_complete = true,
                    }
                }
            }
        }
    }
}
