//! Whether the log's times tell which revisions etcd had at some moment.
//!
//! A revision has the time at which the agent received it, by the agent's clock. That is when etcd
//! served it only if an agent was following and its clock ran evenly.

use crate::format::OpenedLog;
use crate::proto::{ClockStep, LogObject};

/// Times may go back by this much, since two agents' clocks differ.
const TOLERANCE_MS: i64 = 2_000;
/// The same between a snapshot and the log after it.
const SNAPSHOT_TOLERANCE_MS: i64 = 60_000;
/// A clock that was set back may have run on for this long after its last time in the log: an idle
/// log gets an object every minute.
const SILENCE_MS: i64 = 120_000;

/// Why the state that was found for a time may not be the one that etcd had then.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimeDoubt {
    /// No agent followed etcd at that time. The next revisions were received later.
    Unfollowed {
        /// The log is complete up to this time; 0: unknown.
        since_ms: i64,
        /// When an agent received the next revision.
        until_ms: i64,
        /// The last revision whose time is unknown.
        through: i64,
    },
    /// The agent's clock went back.
    ClockStep {
        /// The first revision after the step.
        revision: i64,
        /// The last time before it.
        from_ms: i64,
        /// The first time after it.
        to_ms: i64,
    },
}

/// Follows a writer's times, and remembers where they last went back.
#[derive(Debug, Default)]
pub(super) struct WriterClock {
    /// The time of the last revision.
    received_ms: i64,
    complete_ms: i64,
    step: Option<ClockStep>,
}

impl WriterClock {
    pub(super) fn after(object: &LogObject) -> WriterClock {
        let complete_ms = object.complete_ms;
        WriterClock { received_ms: complete_ms, complete_ms, step: object.clock_step }
    }

    /// Takes the next object, and gives the last step.
    pub(super) fn follow(&mut self, object: &LogObject) -> Option<ClockStep> {
        let mut time_ms = 0i64;
        for (revision, delta) in (object.after_revision + 1..).zip(&object.time_deltas_ms) {
            time_ms = time_ms.saturating_add(*delta);
            let from_ms = std::mem::replace(&mut self.received_ms, time_ms);
            self.note(revision, from_ms, time_ms);
        }
        if object.complete_ms > 0 {
            let from_ms = std::mem::replace(&mut self.complete_ms, object.complete_ms);
            self.note(object.after_revision + 1, from_ms, object.complete_ms);
        }
        self.step
    }

    fn note(&mut self, revision: i64, from_ms: i64, to_ms: i64) {
        if to_ms < from_ms - TOLERANCE_MS {
            self.step = Some(match self.step.filter(|earlier| earlier.from_ms >= to_ms) {
                Some(earlier) => ClockStep {
                    from_ms: earlier.from_ms.max(from_ms),
                    to_ms: earlier.to_ms.min(to_ms),
                    ..earlier
                },
                None => ClockStep { revision, from_ms, to_ms },
            });
        }
    }
}

impl ClockStep {
    /// The doubt, if the clock showed this time twice.
    pub(super) fn doubt(self, moment_ms: i64) -> Option<TimeDoubt> {
        let ClockStep { revision, from_ms, to_ms } = self;
        (to_ms..=from_ms).contains(&moment_ms).then_some(TimeDoubt::ClockStep {
            revision,
            from_ms,
            to_ms,
        })
    }
}

impl OpenedLog {
    /// Its revisions up to this one were received an unknown time after etcd served them.
    pub fn late_through(&self) -> i64 {
        match self.message.compact_revision {
            // This writer did not record what it received late. That was at least what it found
            // when it took over.
            0 if self.message.previous.is_none() => self.through(),
            _ => self.message.late_through,
        }
    }
}

/// Follows the times of consecutive revisions up to a moment.
pub(super) struct TimeSearch {
    moment_ms: i64,
    /// The snapshot's time, which only the first revision is compared with.
    taken_ms: i64,
    is_first: bool,
    /// The latest time so far.
    latest_ms: i64,
    /// The log so far is complete up to this time.
    complete_ms: i64,
    pub(super) doubt: Option<TimeDoubt>,
}

impl TimeSearch {
    /// From a snapshot that was taken at `taken_ms`.
    pub(super) fn new(taken_ms: i64, moment_ms: i64) -> TimeSearch {
        TimeSearch {
            moment_ms,
            taken_ms,
            is_first: true,
            latest_ms: 0,
            complete_ms: taken_ms,
            doubt: None,
        }
    }

    /// Whether the next revision, which is in `object`, came after the moment.
    pub(super) fn is_after(&mut self, object: &OpenedLog, revision: i64, time_ms: i64) -> bool {
        let (from_ms, tolerance_ms) = match std::mem::replace(&mut self.latest_ms, time_ms) {
            latest_ms if latest_ms < self.taken_ms - SNAPSHOT_TOLERANCE_MS && self.is_first => {
                (self.taken_ms, SNAPSHOT_TOLERANCE_MS)
            }
            latest_ms => (latest_ms, TOLERANCE_MS),
        };
        self.is_first = false;
        if time_ms < from_ms - tolerance_ms {
            self.doubt = Some(TimeDoubt::ClockStep { revision, from_ms, to_ms: time_ms });
            if self.moment_ms <= from_ms + SILENCE_MS {
                return true;
            }
        }
        if time_ms <= self.moment_ms {
            return false;
        }
        let through = object.late_through();
        let since_ms = self.complete_ms.max(object.message.late_since_ms);
        if revision <= through && since_ms < self.moment_ms {
            self.doubt = Some(TimeDoubt::Unfollowed { since_ms, until_ms: time_ms, through });
        }
        true
    }

    /// All revisions of this object came before the moment.
    pub(super) fn passed(&mut self, object: &OpenedLog) {
        self.complete_ms = self.complete_ms.max(object.message.complete_ms);
        self.latest_ms = self.latest_ms.max(object.message.complete_ms);
    }
}
