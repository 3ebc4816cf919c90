//! When a write was made, and how far two writes are apart.

use std::cmp::Ordering;

use super::trace::Trace;

/// A write. Marks are ordered by history and revision.
#[derive(Debug, Clone, Copy, Default)]
pub struct Mark {
    /// The cluster's history that has it. Each restore of the cluster begins the next one.
    pub history: usize,
    /// Its revision.
    pub revision: i64,
    /// When the agent received it, in ms since 1970; `None` if only a snapshot tells of it.
    pub time_ms: Option<i64>,
    /// The time in which etcd served it.
    pub served: Period,
}

/// A time in milliseconds since 1970, with both of its ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Period {
    /// The beginning.
    pub since_ms: i64,
    /// The end.
    pub until_ms: i64,
}

/// The longest pause between two deletions that belong together.
#[derive(Debug, Clone, Copy)]
pub struct Pause {
    /// Its length.
    pub ms: i64,
    /// What stands in for the length where the times leave it open.
    revisions: i64,
}

/// Whether two writes are at most a [`Pause`] apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Distance {
    /// The times prove it.
    Near,
    /// The times leave it open, and few revisions lie between them.
    ProbablyNear,
    /// The times leave it open, and many revisions lie between them.
    ProbablyFar,
    /// The times rule it out, or a restore lies between them.
    Far,
}

impl Mark {
    /// A write that etcd served at that time or, without one, at any time.
    pub fn new(history: usize, revision: i64, time_ms: Option<i64>) -> Mark {
        let served = time_ms.map_or(Period::ALWAYS, |ms| Period { since_ms: ms, until_ms: ms });
        Mark { history, revision, time_ms, served }
    }

    /// A write at some time before this one.
    #[must_use]
    pub fn earlier(self, revision: i64) -> Mark {
        Mark { revision, time_ms: None, served: Period { since_ms: 0, ..self.served }, ..self }
    }
}

impl Ord for Mark {
    fn cmp(&self, other: &Mark) -> Ordering {
        (self.history, self.revision).cmp(&(other.history, other.revision))
    }
}

impl PartialOrd for Mark {
    fn partial_cmp(&self, other: &Mark) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Mark {
    fn eq(&self, other: &Mark) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Mark {}

impl Period {
    /// All time.
    pub const ALWAYS: Period = Period { since_ms: 0, until_ms: i64::MAX };

    /// Whether the two share a moment.
    pub fn overlaps(self, other: Period) -> bool {
        self.since_ms <= other.until_ms && other.since_ms <= self.until_ms
    }

    /// Whether all of `other` lies in it.
    pub fn contains(self, other: Period) -> bool {
        self.since_ms <= other.since_ms && other.until_ms <= self.until_ms
    }

    /// The shortest period of whole seconds that overlaps the time of each write.
    pub fn reaching(marks: impl IntoIterator<Item = Mark>) -> Period {
        let ends = |(first, last): (i64, i64), Mark { served, .. }| {
            (first.min(served.until_ms), last.max(served.since_ms))
        };
        let (first, last) = marks.into_iter().fold((i64::MAX, 0), ends);
        // Writes without exact times can share a time. Its edges belong to their neighbours too.
        let (first, last) =
            if first - last > 4000 { (last + 2000, first - 2000) } else { (first, last) };
        let second = |ms: i64| ms - ms.rem_euclid(1000);
        Period { since_ms: second(first.min(last)), until_ms: second(last.saturating_add(999)) }
    }
}

impl Default for Period {
    fn default() -> Period {
        Period::ALWAYS
    }
}

impl Pause {
    /// Between the deletions of one entry in a list.
    pub const ENTRY: Pause = Pause { ms: 2_000, revisions: 20 };
    /// Between deletions that are undone together without being asked for one by one.
    pub const SERIES: Pause = Pause { ms: 60_000, revisions: 600 };
    /// The series of `--before-delete-prefix`.
    pub const KEY_SERIES: Pause = Pause { ms: 60_000, revisions: 100 };
    /// Between deletions that are mentioned or offered together. It changes no plan.
    pub const NEARBY: Pause = Pause { ms: 300_000, revisions: 3_000 };

    /// How far `later` is after `earlier`.
    pub fn distance(self, earlier: Mark, later: Mark) -> Distance {
        let has_times = earlier.time_ms.and(later.time_ms).is_some();
        if later <= earlier {
            Distance::Near
        } else if earlier.history != later.history
            || later.served.since_ms.saturating_sub(earlier.served.until_ms) > self.ms
        {
            Distance::Far
        } else if has_times && later.served.until_ms - earlier.served.since_ms <= self.ms {
            Distance::Near
        } else if later.revision - earlier.revision <= self.revisions {
            Distance::ProbablyNear
        } else {
            Distance::ProbablyFar
        }
    }

    /// Whether the two count as belonging together.
    pub fn joins(self, earlier: Mark, later: Mark) -> bool {
        self.distance(earlier, later) <= Distance::ProbablyNear
    }

    /// Splits items at each longer pause. `span` gives an item's first and last write, and the
    /// items are in the order of their first writes.
    pub fn split<T>(self, items: &[T], span: impl Fn(&T) -> (Mark, Mark)) -> Vec<&[T]> {
        let mut end = Mark::default();
        let is_joined = |earlier: &T, later: &T| {
            end = end.max(span(earlier).1);
            self.joins(end, span(later).0)
        };
        items.chunk_by(is_joined).collect()
    }

    /// Whether some of these deletions belong together only because of the revisions between them.
    pub fn is_guessed<'t>(self, traces: impl IntoIterator<Item = &'t Trace>) -> bool {
        let marks = Vec::from_iter(traces.into_iter().map(|trace| trace.began));
        marks.windows(2).any(|pair| self.distance(pair[0], pair[1]) == Distance::ProbablyNear)
    }
}
