//! Selects a snapshot: the latest, or by number, revision or time.
//!
//! This is a pure function of the catalogue's entries, the selector and the current time.
//!
//! Snapshots are ordered by number, never by time. A date more than [`RESTORE_FUTURE_MS`] in the
//! future means that some clock is wrong: it gives a caveat, and no time selects that snapshot.
//! A snapshot can be restored at every revision from its compaction revision to its own:
//! newer records are dropped, but leases and users are those of the snapshot, and a note says so.
//! Timelines can use the same revisions, so the newest timeline takes precedence, and a note says
//! if an older one is used.

use std::fmt;
use std::str::FromStr;

use crate::support::origin::Origin;
use crate::support::text;
use holdfast_policies::clocks::RESTORE_FUTURE_MS;
use holdfast_policies::outcome::{Caveat, Kind, Noted};
use holdfast_vault::log::LogTail;

/// How many snapshots an error lists.
const LISTED: usize = 5;

/// Which snapshot to select.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Selector {
    /// The newest snapshot by number.
    #[default]
    Latest,
    /// The snapshot of this number.
    Number(u64),
    /// The state at this main revision.
    Revision(i64),
    /// The newest snapshot taken at or before this time, milliseconds since 1970.
    Time(i64),
}

/// The parts of a catalogue entry that the selection needs.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Candidate {
    /// Its number, which is that of the commit that created it.
    pub number: u64,
    /// The timeline it belongs to.
    pub timeline: [u8; 16],
    /// Its revision.
    pub revision: i64,
    /// Its compaction revision; -1 for none.
    pub compact_revision: i64,
    /// When the stream from the source began, milliseconds since 1970.
    pub taken_ms: i64,
    /// The highest level that was verified; `None` if none was.
    pub proven_level: Option<u32>,
    /// Whether members had different data in some of its records.
    pub contested: bool,
}

/// The selected snapshot.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Selected {
    /// The snapshot's number.
    pub number: u64,
    /// Drop records above this revision; `None` keeps all.
    pub trim_to: Option<i64>,
    /// The revisions that the log adds to it.
    pub log: Option<LogTail>,
    /// Whether the log shows that the cluster had this state later than at its snapshot.
    pub is_after_snapshot: bool,
    /// Whether an earlier history has another revision of the number that was asked for.
    pub is_ambiguous: bool,
    /// Why it was selected.
    pub reason: String,
    /// What a plan says of it.
    pub notes: Vec<String>,
}

/// No snapshot can be selected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SelectError {
    /// The vault has no snapshots.
    #[error("the vault has no snapshot yet: first run `holdfast backup` on a control-plane node")]
    Empty,
    /// No snapshot has this number.
    #[error("there is no snapshot {number}; {existing}")]
    NoNumber {
        /// The requested number.
        number: u64,
        /// A clause that names the newest snapshots.
        existing: String,
    },
    /// No snapshot contains this revision.
    #[error("no snapshot contains revision {revision}; {ranges}")]
    NoRevision {
        /// The requested revision.
        revision: i64,
        /// The revisions that the snapshots contain.
        ranges: String,
    },
    /// All snapshots are newer than the requested time.
    #[error(
        "no snapshot was taken at or before {time}; the vault has {count}, the oldest is {oldest}"
    )]
    NoTime {
        /// The requested time.
        time: String,
        /// How many snapshots there are.
        count: String,
        /// The oldest one.
        oldest: String,
    },
}

/// An invalid snapshot number.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a snapshot: give a number from `holdfast snapshots`, or `latest`")]
pub struct InvalidSelector(String);

impl FromStr for Selector {
    type Err = InvalidSelector;

    /// Reads `latest` or a number.
    fn from_str(text: &str) -> Result<Self, InvalidSelector> {
        match text.trim() {
            "latest" => Ok(Selector::Latest),
            number => {
                number.parse().map(Selector::Number).map_err(|_| InvalidSelector(text.to_owned()))
            }
        }
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Selector::Latest => f.write_str("the latest snapshot"),
            Selector::Number(number) => write!(f, "snapshot {number}"),
            Selector::Revision(revision) => write!(f, "revision {revision}"),
            Selector::Time(time) => write!(f, "the state at {}", text::time(*time)),
        }
    }
}

impl fmt::Display for Candidate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Candidate { number, revision, .. } = self;
        write!(f, "{number} (revision {revision}, {})", text::time(self.taken_ms))
    }
}

impl Selected {
    /// The revision that is read, given the snapshot's own.
    pub fn revision(&self, snapshot: i64) -> i64 {
        self.log.as_ref().map(|tail| tail.through).or(self.trim_to).unwrap_or(snapshot)
    }
}

impl Candidate {
    /// Whether it can be restored at `revision`.
    pub fn contains(&self, revision: i64) -> bool {
        self.compact_revision.max(1) <= revision && revision <= self.revision
    }

    /// Whether it is dated too far after `now_ms`.
    pub fn is_future(&self, now_ms: i64) -> bool {
        self.taken_ms > now_ms.saturating_add(RESTORE_FUTURE_MS)
    }
}

/// Selects a snapshot. The order of `catalogue` does not matter.
///
/// # Errors
/// See [`SelectError`].
pub fn select(
    catalogue: &[Candidate],
    selector: Selector,
    now_ms: i64,
) -> Result<Noted<Selected>, SelectError> {
    select_from(Origin::Vault, catalogue, selector, now_ms)
}

/// [`select`], with errors that name the origin.
pub(super) fn select_from(
    origin: Origin,
    catalogue: &[Candidate],
    selector: Selector,
    now_ms: i64,
) -> Result<Noted<Selected>, SelectError> {
    let mut newest_first: Vec<&Candidate> = catalogue.iter().collect();
    newest_first.sort_by_key(|candidate| std::cmp::Reverse(candidate.number));
    let Some(head) = newest_first.first() else {
        return Err(SelectError::Empty);
    };
    let selected = match selector {
        Selector::Latest => latest(head, now_ms),
        Selector::Number(number) => numbered(origin, &newest_first, number, now_ms)?,
        Selector::Revision(revision) => at_revision(origin, &newest_first, revision)?,
        Selector::Time(time_ms) => at_time(&newest_first, time_ms, now_ms)?,
    };
    let found = newest_first.iter().find(|candidate| candidate.number == selected.peek().number);
    let chosen = found.expect("the selected snapshot is one of the candidates");
    Ok(selected.map(|mut selected| {
        selected.notes.extend(description(chosen, head));
        selected
    }))
}

fn description(chosen: &Candidate, newest: &Candidate) -> Vec<String> {
    let mut notes = Vec::new();
    if chosen.timeline != newest.timeline {
        notes.push(format!(
            "snapshot {} belongs to an older timeline: the cluster's history was replaced since \
             then, for example by a restore",
            chosen.number
        ));
    }
    notes.push(match chosen.proven_level {
        Some(level) => {
            format!("verified up to level {}", holdfast_policies::level::explained(level))
        }
        None => "this snapshot was not verified by a drill yet".to_owned(),
    });
    notes
}

fn latest(newest: &Candidate, now_ms: i64) -> Noted<Selected> {
    let reason = "the newest snapshot".to_owned();
    let selected = Noted::new(Selected { number: newest.number, reason, ..Selected::default() });
    selected.with(newest.is_future(now_ms).then(|| {
        let text = format!(
            "snapshot {newest} is dated in the future: check this machine's clock, which says {}",
            text::time(now_ms)
        );
        Caveat::new(Kind::DatedInFuture, text)
    }))
}

fn numbered(
    origin: Origin,
    newest_first: &[&Candidate],
    number: u64,
    now_ms: i64,
) -> Result<Noted<Selected>, SelectError> {
    let found = newest_first.iter().find(|candidate| candidate.number == number);
    let Some(chosen) = found else {
        return Err(SelectError::NoNumber { number, existing: existing(origin, newest_first) });
    };
    let mut notes = Vec::new();
    if chosen.is_future(now_ms) {
        notes.push(format!("it is dated in the future: {}", text::time(chosen.taken_ms)));
    }
    let reason = "selected by its number".to_owned();
    Ok(Noted::new(Selected { number, reason, notes, ..Selected::default() }))
}

fn at_revision(
    origin: Origin,
    newest_first: &[&Candidate],
    revision: i64,
) -> Result<Noted<Selected>, SelectError> {
    let newest_timeline = newest_first.first().map(|head| head.timeline);
    // The lowest revision above the requested one: its leases and users are the closest.
    let order = |candidate: &&&Candidate| {
        let older_timeline = Some(candidate.timeline) != newest_timeline;
        let proven = candidate.proven_level.map_or(0, |level| level + 1);
        (older_timeline, candidate.revision, std::cmp::Reverse((proven, candidate.number)))
    };
    let chosen = newest_first.iter().filter(|one| one.contains(revision)).min_by_key(order);
    let Some(chosen) = chosen else {
        return Err(SelectError::NoRevision { revision, ranges: ranges(origin, newest_first) });
    };
    if chosen.revision == revision {
        let reason = format!("taken at exactly revision {revision}");
        return Ok(Noted::new(Selected { number: chosen.number, reason, ..Selected::default() }));
    }
    let reason = format!(
        "the nearest snapshot that contains revision {revision}; it has the revisions from {} to {}",
        chosen.compact_revision.max(1),
        chosen.revision
    );
    let notes = vec![format!(
        "records above revision {revision} are dropped; leases, users and roles are those of \
         revision {}",
        chosen.revision
    )];
    Ok(Noted::new(Selected {
        number: chosen.number,
        trim_to: Some(revision),
        reason,
        notes,
        ..Selected::default()
    }))
}

/// The backups of two agents may overlap by this much.
const CLOCK_TOLERANCE_MS: i64 = 60_000;

fn at_time(
    newest_first: &[&Candidate],
    time_ms: i64,
    now_ms: i64,
) -> Result<Noted<Selected>, SelectError> {
    let fits = |one: &&&Candidate| one.taken_ms <= time_ms && !one.is_future(now_ms);
    // Printed times are rounded up to seconds. Such a time selects the snapshot it was printed for,
    // even if a later one has an earlier time because a clock was changed.
    let shown =
        |one: &&&Candidate| text::whole_second(one.taken_ms).saturating_mul(1000) == time_ms;
    let fitting = || newest_first.iter().filter(fits);
    let Some(chosen) = fitting().find(shown).or_else(|| fitting().next()) else {
        let oldest = newest_first.iter().min_by_key(|candidate| candidate.taken_ms);
        let oldest = oldest.map(|candidate| candidate.to_string()).unwrap_or_default();
        let count = text::count(newest_first.len(), "snapshot");
        return Err(SelectError::NoTime { time: text::time(time_ms), count, oldest });
    };
    let others: Vec<String> = fitting()
        .filter(shown)
        .filter(|one| one.number != chosen.number && shown(&chosen))
        .map(|one| one.number.to_string())
        .collect();
    let mut notes = Vec::new();
    if !others.is_empty() {
        notes.push(format!(
            "also taken in this second: snapshot {}; select it with `--snapshot {}`",
            others.join(", "),
            others[0]
        ));
    }
    let is_later = |one: &&&Candidate| {
        let after_ms = time_ms.min(chosen.taken_ms.saturating_add(CLOCK_TOLERANCE_MS));
        one.number < chosen.number && one.taken_ms > after_ms && !one.is_future(now_ms)
    };
    let set_back = newest_first.iter().find(is_later).map(|earlier| {
        let text = format!(
            "a clock was set back: snapshot {earlier} is older than snapshot {}, so times are \
             ambiguous; choose by `--snapshot` or `--revision`",
            chosen.number
        );
        Caveat::new(Kind::ClockWrong, text)
    });
    let reason = format!(
        "the newest one taken at or before {} ({} earlier)",
        text::time(time_ms),
        text::span(time_ms.saturating_sub(chosen.taken_ms))
    );
    let selected = Selected { number: chosen.number, reason, notes, ..Selected::default() };
    Ok(Noted::new(selected).with(set_back))
}

fn existing(origin: Origin, newest_first: &[&Candidate]) -> String {
    format!("the {origin} has {}", listed(newest_first))
}

/// The newest snapshots, for error messages.
fn listed(newest_first: &[&Candidate]) -> String {
    let mut names: Vec<String> =
        newest_first.iter().take(LISTED).map(|candidate| candidate.to_string()).collect();
    if newest_first.len() > LISTED {
        names.push(format!("and {} more", newest_first.len() - LISTED));
    }
    names.join(", ")
}

/// The revisions that the snapshots contain, as ascending ranges without overlaps.
fn ranges(origin: Origin, candidates: &[&Candidate]) -> String {
    let mut spans: Vec<(i64, i64)> =
        candidates.iter().map(|one| (one.compact_revision.max(1), one.revision)).collect();
    spans.sort_unstable();
    let mut joined: Vec<(i64, i64)> = Vec::new();
    for (low, high) in spans {
        match joined.last_mut() {
            Some(last) if low <= last.1 => last.1 = last.1.max(high),
            _ => joined.push((low, high)),
        }
    }
    let skipped = joined.len().saturating_sub(LISTED);
    let texts: Vec<String> =
        joined.iter().skip(skipped).map(|(low, high)| format!("{low} to {high}")).collect();
    let more = if skipped > 0 {
        format!(" (and {} before)", text::count(skipped, "range"))
    } else {
        String::new()
    };
    format!("the {origin} has the revisions {}{more}", texts.join(" and "))
}

#[cfg(test)]
mod tests;
