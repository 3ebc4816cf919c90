//! The changes of one key, or of several, newest first.
//!
//! The history is read backwards, so that a recent change is found without reading the whole
//! window, and the log's key indexes leave out what changes other keys. Where the log has nothing,
//! the later snapshot gives the changes that etcd had not compacted yet, without their times.

use std::collections::VecDeque;
use std::sync::Arc;

use futures::future::RemoteHandle;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use holdfast_core::record::KeyValue;
use holdfast_policies::outcome::{Caveat, Kind};
use holdfast_vault::chain::{Chain, ChainError};
use holdfast_vault::format::{OpenedLog, OwnedRecord, Record};
use holdfast_vault::log::{KeyFilter, Obstacle, Writes};
use holdfast_vault::proto::{CatalogueEntry, LogLease};
use holdfast_vault::restorable::{RecoveryPoint, Restorable, Span};
use holdfast_vault::snapshot::view::SnapshotView;
use holdfast_vault::snapshot::{ReadOptions, SnapshotReader};

use super::{BrowseError, KeyEntry, Lifecycle, Values};
use crate::read::fetch::blocking;

/// Whose changes are wanted.
#[derive(Clone)]
pub enum Keys {
    /// All changes of this key.
    Exact(Vec<u8>),
    /// Those of the keys with this prefix. Snapshots give only deletions and terminating objects.
    Prefix(Vec<u8>),
    /// The writes that a filter chooses.
    Chosen(KeyFilter),
}

/// One change of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyChange {
    /// The key after it, with the first bytes of the value or all of it.
    pub entry: KeyEntry,
    /// Whether it deleted the key.
    pub deleted: bool,
    /// What the whole value says about its deletion.
    pub lifecycle: Lifecycle,
    /// When the agent received it; `None`: it is known from a snapshot.
    pub time_ms: Option<i64>,
    /// The earliest and the latest time at which etcd may have served it.
    pub served_ms: (i64, i64),
    /// The key's lease, as the log knows it.
    pub lease: Option<LogLease>,
    /// The history that it belongs to.
    pub timeline: Vec<u8>,
}

/// Revisions whose changes may be missing.
struct Unknown<'a> {
    first: i64,
    /// The snapshot that follows them.
    next: &'a CatalogueEntry,
}

/// Reads the changes.
pub struct KeyHistory<'a> {
    chain: &'a Chain,
    restorable: &'a Restorable,
    wanted: Wanted,
    /// What is still to be read, oldest first.
    parts: Vec<Part<'a>>,
    /// The parts that end before this time are left out when their turn comes.
    skipped_before_ms: i64,
    /// How far back the caller will read; `None`: it may stop anywhere.
    goal: Option<RecoveryPoint>,
    /// What was read and not returned yet, oldest first.
    changes: Vec<KeyChange>,
    unknown: Vec<Unknown<'a>>,
    obstacles: Vec<String>,
}

type Objects = BoxStream<'static, Result<(OpenedLog, Vec<OwnedRecord>), ChainError>>;

type Scan = RemoteHandle<Result<Vec<KeyChange>, BrowseError>>;

enum Part<'a> {
    /// A snapshot's records after a point.
    Snapshot(&'a CatalogueEntry, RecoveryPoint, Option<Scan>),
    /// The log of a span up to a revision.
    Log(&'a Span, i64, Option<Objects>),
}

#[derive(Clone)]
struct Wanted {
    keys: Keys,
    values: Values,
    /// The most changes that are taken from one snapshot.
    limit: usize,
}

impl Keys {
    fn writes(&self, key: &[u8]) -> Writes {
        match self {
            // The empty key marks a raised revision.
            _ if key.is_empty() => Writes::None,
            Keys::Exact(wanted) if key == wanted => Writes::All,
            Keys::Prefix(prefix) if key.starts_with(prefix) => Writes::All,
            Keys::Chosen(filter) => filter(key),
            _ => Writes::None,
        }
    }
}

impl Wanted {
    fn change(
        &self,
        record: &Record<'_>,
        timeline: &[u8],
        served_ms: (i64, i64),
    ) -> Option<KeyChange> {
        let content =
            KeyValue::decode(record.value).ok().filter(|one| match self.keys.writes(one.key) {
                Writes::None => false,
                Writes::Deletions => record.tombstone,
                Writes::All => true,
            })?;
        let start = self.values.of(content.value);
        let entry = KeyEntry {
            mod_revision: record.main,
            value_bytes: content.value.len() as u64,
            ..KeyEntry::of(&KeyValue { value: start, ..content })
        };
        Some(KeyChange {
            entry,
            deleted: record.tombstone,
            lifecycle: Lifecycle::of(content.value),
            time_ms: None,
            served_ms,
            lease: None,
            timeline: timeline.to_vec(),
        })
    }
}

impl KeyChange {
    /// Whether it can be compared with an earlier change: no restore or creation lies between.
    pub fn continues(&self, earlier: &KeyChange) -> bool {
        earlier.timeline == self.timeline && self.entry.version != 1
    }

    /// Whether it deletes the key, or belongs to its deletion.
    pub fn is_of_deletion(&self) -> bool {
        self.deleted || self.lifecycle == Lifecycle::Terminating
    }
}

impl<'a> KeyHistory<'a> {
    /// Begins at the end of the newest timeline.
    pub fn new(chain: &'a Chain, restorable: &'a Restorable, keys: Keys) -> KeyHistory<'a> {
        let mut parts = Vec::new();
        for spans in restorable.spans.chunk_by(|a, b| a.base.timeline_id == b.base.timeline_id) {
            let mut reached = RecoveryPoint { revision: 1, time_ms: 0 };
            for (at, span) in spans.iter().enumerate() {
                if reached.revision < span.base.revision {
                    parts.push(Part::Snapshot(&span.base, reached, None));
                }
                let next = spans.get(at + 1).map_or(i64::MAX, |next| next.base.revision);
                parts.push(Part::Log(span, next, None));
                reached = span.end();
            }
        }
        let obstacles = restorable.problem.iter().cloned().collect();
        KeyHistory {
            chain,
            restorable,
            wanted: Wanted { keys, values: Values::Start, limit: usize::MAX },
            parts,
            skipped_before_ms: i64::MIN,
            goal: None,
            changes: Vec::new(),
            unknown: Vec::new(),
            obstacles,
        }
    }

    /// Makes the changes carry whole values.
    #[must_use]
    pub fn with_values(mut self) -> KeyHistory<'a> {
        self.wanted.values = Values::Whole;
        self
    }

    /// Takes only the newest `limit` changes of each snapshot, which are held in memory. If that
    /// leaves some out, an obstacle says so.
    #[must_use]
    pub fn with_limit(mut self, limit: usize) -> KeyHistory<'a> {
        self.wanted.limit = limit;
        self
    }

    /// A sentence about the revisions so far that the vault lacks.
    pub fn gap_note(&self) -> Option<String> {
        self.unknown.first().map(Unknown::note)
    }

    /// What a list of the changes from `since_ms` on may lack. `last` is the oldest change in it,
    /// if the caller has wanted no more.
    pub fn caveats(&self, since_ms: i64, last: Option<&KeyChange>) -> Vec<Caveat> {
        let is_listed = |gap: &&Unknown<'_>| {
            let is_older = |last: &KeyChange| {
                last.timeline == gap.next.timeline_id && last.entry.mod_revision > gap.last()
            };
            gap.next.time_ms >= since_ms && !last.is_some_and(is_older)
        };
        let (holes, others): (Vec<_>, Vec<_>) = (self.unknown.iter().filter(is_listed))
            .partition(|gap| is_in_window(&self.restorable.spans, gap.next));
        let holes = holes.iter().map(|gap| {
            format!("the revision log lacks the revisions {} to {}", gap.first, gap.last())
        });
        let hidden = self.obstacles.iter().cloned().chain(holes).map(|it| changes_hidden(&it));
        hidden
            .chain(others.first().map(|gap| Caveat::new(Kind::SnapshotsOnly, gap.note())))
            .collect()
    }

    /// What was lost or damaged so far, and may have had changes.
    pub fn obstacles(&self) -> &[String] {
        &self.obstacles
    }

    /// Leaves out the parts of the vault that end before this time. An earlier time brings back
    /// those that were not passed yet.
    pub(crate) fn skip_before(&mut self, time_ms: i64) {
        self.skipped_before_ms = time_ms;
    }

    /// Leaves out the parts of the vault that begin after this time.
    pub(crate) fn skip_after(&mut self, time_ms: i64) {
        self.parts.retain(|part| match part {
            Part::Snapshot(_, after, _) => after.time_ms <= time_ms,
            Part::Log(span, ..) => span.base.moment_ms() <= time_ms,
        });
    }

    fn is_skipped(&self, part: &Part<'_>) -> bool {
        match part {
            Part::Snapshot(entry, ..) => entry.time_ms < self.skipped_before_ms,
            Part::Log(span, ..) => {
                span.end().time_ms < self.skipped_before_ms && span.route.complete_ms != 0
            }
        }
    }

    /// Leaves out the other histories, and the parts of this one that end below a revision.
    pub(crate) fn skip_below(&mut self, timeline: &[u8], revision: i64) {
        self.parts.retain(|part| match part {
            Part::Snapshot(entry, ..) => {
                entry.timeline_id == timeline && entry.revision >= revision
            }
            Part::Log(span, ..) => {
                span.base.timeline_id == timeline && span.route.through >= revision
            }
        });
    }

    /// Leaves out the earlier histories, and the parts of this one that end by a revision.
    pub(crate) fn skip_through(&mut self, timeline: &[u8], revision: i64) {
        let end = |part: &Part<'_>| match part {
            Part::Snapshot(entry, ..) => (entry.timeline_id == timeline).then_some(entry.revision),
            Part::Log(span, through, _) => {
                (span.base.timeline_id == timeline).then_some(span.route.through.min(*through))
            }
        };
        let first = self.parts.iter().position(|part| end(part).is_some()).unwrap_or(0);
        let ended = self.parts[first..].iter().map_while(end).take_while(|end| *end <= revision);
        self.parts.drain(..first + ended.count());
    }

    /// For a caller who will go back to the revision or the time of `goal`: asks for much of the
    /// log at once, and reads the next snapshot beside the log that follows it.
    pub fn read_ahead(&mut self, goal: RecoveryPoint) {
        self.goal = Some(goal);
        let is_due = |part: &Part<'_>| matches!(part, Part::Snapshot(..)) && !self.is_skipped(part);
        let next = self.parts.iter().rposition(is_due);
        if let Some(at) = next
            && let Part::Snapshot(entry, after, None) = self.parts[at]
        {
            self.parts[at] = Part::Snapshot(entry, after, Some(self.scan(entry, after)));
        }
        // The newest span has only the log after the last snapshot.
        if let [.., older @ Part::Log(span, through, None), Part::Log(_, _, None)] = &self.parts[..]
            && !self.is_skipped(older)
        {
            let at = self.parts.len() - 2;
            self.parts[at] = Part::Log(span, *through, Some(self.log_of(span)));
        }
    }

    fn log_of(&self, span: &Span) -> Objects {
        let keys = self.wanted.keys.clone();
        let start = RecoveryPoint { revision: span.base.revision, time_ms: span.base.moment_ms() };
        let percent = self.goal.map_or(0, |goal| percent_after(goal, start, span.end()));
        self.restorable.log.backward(&span.route, Arc::new(move |key| keys.writes(key)), percent)
    }

    /// The change before the last one.
    ///
    /// # Errors
    /// See [`BrowseError`].
    pub async fn next(&mut self) -> Result<Option<KeyChange>, BrowseError> {
        while self.changes.is_empty()
            && let Some(part) = self.parts.pop()
        {
            match part {
                _ if self.is_skipped(&part) => {}
                Part::Snapshot(entry, after, scan) => {
                    self.read_snapshot(entry, after, scan).await?;
                }
                Part::Log(span, through, objects) => {
                    self.check_audit(span);
                    let mut objects = objects.unwrap_or_else(|| self.log_of(span));
                    match objects.next().await {
                        None => continue,
                        Some(Ok((log, records))) => self.take(span, through, &log, &records),
                        Some(Err(error)) if !error.is_lost_or_unavailable() => {
                            return Err(error.into());
                        }
                        Some(Err(error)) if self.obstacles.len() < 10 => {
                            self.obstacles.push(error.to_string());
                        }
                        Some(Err(_)) => {}
                    }
                    self.parts.push(Part::Log(span, through, Some(objects)));
                }
            }
        }
        Ok(self.changes.pop())
    }

    fn check_audit(&mut self, Span { base, route }: &Span) {
        let (head, after) = (self.chain.head(), base.revision);
        if route.through > after && head.has_failed_audit(&base.timeline_id, after, route.through) {
            let text = format!("the log after revision {after} did not give etcd's HashKV");
            if !self.obstacles.contains(&text) {
                self.obstacles.push(text);
            }
        }
    }

    fn take(&mut self, span: &Span, through: i64, log: &OpenedLog, records: &[OwnedRecord]) {
        let mut times = log.times().peekable();
        for record in records.iter().filter(|record| record.revision.0 <= through) {
            while times.next_if(|(revision, _)| *revision < record.revision.0).is_some() {}
            let time_ms = times.peek().map_or(0, |(_, time_ms)| *time_ms);
            let is_late = record.revision.0 <= log.late_through();
            let served_ms = (if is_late { log.message.late_since_ms } else { time_ms }, time_ms);
            let change = self.wanted.change(&record.as_record(), &span.base.timeline_id, served_ms);
            let Some(change) = change else { continue };
            let lease = log.message.used_leases.iter().find(|lease| lease.id == change.entry.lease);
            self.changes.push(KeyChange {
                time_ms: Some(time_ms),
                lease: lease.copied().filter(|lease| !lease.is_unanswered),
                ..change
            });
        }
    }

    async fn read_snapshot(
        &mut self,
        entry: &'a CatalogueEntry,
        reached @ RecoveryPoint { revision: after, time_ms }: RecoveryPoint,
        scan: Option<Scan>,
    ) -> Result<(), BrowseError> {
        if after + 1 < entry.compact_revision {
            self.unknown.push(Unknown { first: after + 1, next: entry });
        }
        if let Keys::Exact(key) = &self.wanted.keys {
            let (keys, mut found) = (&self.wanted, Vec::new());
            let is_known = |record: &Record<'_>| {
                let change = keys.change(record, &entry.timeline_id, (time_ms, entry.time_ms));
                found.extend(change.filter(|_| record.main > after));
                record.main <= after
            };
            let view = SnapshotView::open(self.chain, entry.number).await?;
            view.newest(self.chain.access(), (key, i64::MAX), is_known).await?;
            self.changes.extend(found.into_iter().rev());
            return Ok(());
        }
        self.changes = scan.unwrap_or_else(|| self.scan(entry, reached)).await?;
        if self.changes.len() > self.wanted.limit {
            let (number, limit) = (entry.number, self.wanted.limit);
            self.changes.remove(0);
            self.obstacles.push(format!("snapshot {number} has more than {limit} of them"));
        }
        Ok(())
    }

    /// Begins to read the records that a snapshot has after a point.
    fn scan(&self, entry: &CatalogueEntry, reached: RecoveryPoint) -> Scan {
        let (mut chain, number, keys) = (self.chain.clone(), entry.number, self.wanted.clone());
        let (timeline, served_ms) = (entry.timeline_id.clone(), (reached.time_ms, entry.time_ms));
        let after = reached.revision.max(entry.compact_revision - 1);
        let scan = async move {
            let reader = SnapshotReader::open(&mut chain, number).await?;
            let mut stream = reader.records_after(after, ReadOptions::default());
            // The thread ends soon after this future is dropped.
            let waiting = Arc::new(());
            let waiter = Arc::downgrade(&waiting);
            blocking(move || {
                let mut found = VecDeque::new();
                while waiter.strong_count() > 0
                    && let Some(record) = stream.next()?
                {
                    let change =
                        keys.change(&record, &timeline, served_ms).filter(|_| record.main > after);
                    let is_prefix = matches!(keys.keys, Keys::Prefix(_));
                    found.extend(change.filter(|change| !is_prefix || change.is_of_deletion()));
                    // One more than the limit shows that it was exceeded.
                    if found.len().saturating_sub(1) > keys.limit {
                        found.pop_front();
                    }
                }
                Ok(found.into())
            })
            .await
        };
        let (task, handle) = scan.remote_handle();
        tokio::spawn(task);
        handle
    }
}

impl Unknown<'_> {
    fn last(&self) -> i64 {
        self.next.compact_revision - 1
    }

    fn note(&self) -> String {
        let last = self.last();
        format!(
            "Changes up to revision {last} may be missing: the vault has only snapshots of that \
             time."
        )
    }
}

/// The caveat for a part of the vault that is lost or damaged.
pub(crate) fn changes_hidden(part: &str) -> Caveat {
    Caveat::new(Kind::ChangesHidden, format!("changes may be missing: {part}"))
}

/// Whether the revision log should lead up to a snapshot. It need not before it was switched on, or
/// where it has expired.
pub(crate) fn is_in_window(spans: &[Span], next: &CatalogueEntry) -> bool {
    let is_before =
        |span: &&Span| span.base.timeline_id == next.timeline_id && span.base.number < next.number;
    let verdict = |Span { base, route }: &Span| match route.obstacle {
        Some(Obstacle::BeginsAfter(_)) => Some(false),
        Some(_) => Some(true),
        None => {
            (route.through > base.revision || route.complete_ms > base.moment_ms()).then_some(true)
        }
    };
    spans.iter().filter(is_before).rev().find_map(verdict).unwrap_or(false)
}

/// How much of the way from `start` to `end` is after both the revision and the time of `goal`.
fn percent_after(goal: RecoveryPoint, start: RecoveryPoint, end: RecoveryPoint) -> usize {
    let percent = |goal: i64, start: i64, end: i64| match goal <= start {
        true => 100,
        false => end.saturating_sub(goal).saturating_mul(100) / end.saturating_sub(start).max(1),
    };
    let of_revisions = percent(goal.revision, start.revision, end.revision);
    of_revisions.min(percent(goal.time_ms, start.time_ms, end.time_ms)).try_into().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearer_of_revision_and_time_limits_a_search() {
        let point = |(revision, time_ms)| RecoveryPoint { revision, time_ms };
        let percent = |goal, end| percent_after(point(goal), point((100, 1000)), point(end));
        let goals = [(0, 0), (150, 0), (0, 1900), (150, 1200), (201, 0), (0, i64::MAX)];
        assert_eq!(goals.map(|goal| percent(goal, (200, 2000))), [100, 50, 10, 50, 0, 0]);
        assert_eq!(goals.map(|goal| percent(goal, (100, 1000))), [100, 0, 0, 0, 0, 0]);
    }
}
