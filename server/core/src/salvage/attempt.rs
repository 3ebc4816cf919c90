//! One attempt at a salvage: starts from a base (the damaged database, or a backup) and replays the
//! WAL on it as far as that is possible.
//!
//! WAL entries have raft indexes and no revisions. An *anchor* ties one index to one revision, and
//! a replay counts on from there. A *run* is a sequence of entries without a hole. The *floor* is
//! the revision up to which the base's records are taken as they are.

use std::ops::{Range, RangeInclusive};

use super::access::Access;
use super::anchor::{self, Anchor};
use super::audit::Audit;
use super::base::{Base, History};
use super::checkpoint::Checkpoint;
use super::database::Pages;
use super::files::{self, Located, Place};
use super::judge::{Finding, weigh};
use super::log::{self, Entry};
use super::replay::{Outcome, Replay, Replayed};
use super::scan::FIRST_ESTIMATED_SUB;
use super::{Doubt, Remains, Report, SalvageError, Salvaged};
use crate::buckets::{AUTH_ROLES, AUTH_USERS, LEASE, SmallBuckets};
use crate::revision::Revision;

/// These limit the time, since each replay reads the records and the entries before its anchor
/// again.
const MAX_RUNS: usize = 16;
const MAX_REPLAYS_PER_RUN: usize = 8;

pub(super) struct Attempt<'a> {
    pub(super) remains: &'a Remains,
    pub(super) base: Base<'a>,
    pub(super) pages: Pages,
    pub(super) history: History,
    pub(super) report: Report,
    /// Where each replay began and ended, in order.
    pub(super) replays: Vec<Range<Anchor>>,
    /// The first revision from which records could be compared with WAL entries.
    pub(super) audited_from: Option<i64>,
    /// The revision that the database must have by its consistent index.
    pub(super) stored_revision: Option<i64>,
    /// Whether only one matching record, or the consistent index, ties added revisions to entries.
    pub(super) has_weak_anchor: bool,
    /// Whether any replay has given a record that differs from a surviving one.
    pub(super) is_contradicted: bool,
    /// The last entry whose revision is known from a surviving record or a database's consistent
    /// index.
    pub(super) last_match: Option<Anchor>,
    /// The state before the entries that nothing confirms as committed.
    pub(super) before_unconfirmed: Option<(Anchor, SmallBuckets)>,
}

/// The entries of one run that a single replay may apply: all, or those between two changes of
/// term.
#[derive(Clone, Copy)]
struct Stretch<'a> {
    entries: &'a [Entry],
    /// The whole run, and the anchors that were found in it.
    run: &'a [Entry],
    anchors: &'a [Anchor],
}

/// A replay that a surviving record has stopped.
#[derive(Clone, Copy)]
struct Contradiction {
    at: Anchor,
    /// Whether the replay's anchor is known to be right. A wrong anchor can come from a failed
    /// request that has the same key and value as a record.
    is_certain: bool,
    /// Whether a wrongly guessed permission can be the cause.
    has_guessed: bool,
}

pub(super) fn run(
    remains: &Remains,
    base: Base<'_>,
    pages: Pages,
) -> Result<Salvaged, SalvageError> {
    let (mut attempt, runs) = (Attempt::new(remains, base, pages)?, &remains.log.runs);
    for run in &runs[runs.len().saturating_sub(MAX_RUNS)..] {
        attempt.replay_run(run)?;
    }
    attempt.conclude()
}

impl<'a> Attempt<'a> {
    fn new(
        remains: &'a Remains,
        base: Base<'a>,
        pages: Pages,
    ) -> Result<Attempt<'a>, SalvageError> {
        Ok(Attempt {
            remains,
            base,
            pages,
            history: History::of(remains, base, pages)?,
            report: Report::default(),
            replays: Vec::new(),
            audited_from: None,
            stored_revision: None,
            has_weak_anchor: false,
            is_contradicted: false,
            last_match: None,
            before_unconfirmed: None,
        })
    }

    /// Whether the base is the member's database with an intact B+tree. Its records are then right
    /// even where a replay gives other ones.
    fn has_intact_database(&self) -> bool {
        self.pages == Pages::Linked && self.history.is_from_database
    }

    /// Replays one run. An intact database may have applied entries that the WAL has lost at the
    /// end of a term, so each term that the database has applied is replayed separately.
    fn replay_run(&mut self, run: &[Entry]) -> Result<(), SalvageError> {
        let anchors = &anchor::find(self.remains, &self.history.records, run)?;
        self.mark_unlogged_records(anchors);
        let applied =
            if self.has_intact_database() { self.remains.database.applied_index } else { 0 };
        let starts = self.remains.log.term_starts(applied);
        let terms =
            Vec::from_iter(run.chunk_by(|_, next| starts.binary_search(&next.index).is_err()));
        for &entries in &terms[terms.len().saturating_sub(MAX_RUNS)..] {
            self.replay_stretch(Stretch { entries, run, anchors })?;
        }
        let logged_from = anchors.first().map(|first| first.revision);
        self.audited_from = self.audited_from.or(logged_from.filter(|_| !self.replays.is_empty()));
        Ok(())
    }

    /// Replays from one anchor after another, until a replay ends without a contradiction.
    fn replay_stretch(&mut self, stretch: Stretch<'_>) -> Result<(), SalvageError> {
        let (run, floor) = (stretch.entries, self.history.floor);
        let is_inside =
            |anchor: &Anchor| anchor.index >= run[0].index && reaches(run, anchor.index);
        let mut anchors = Vec::from_iter(stretch.anchors.iter().copied().filter(is_inside));
        let mut claims =
            self.history.claims.iter().copied().filter(|claim| reaches(run, claim.index));
        let is_from_backup = !self.history.is_from_database;
        // Two anchors among the backup's records show that the WAL belongs to the same history.
        let is_base_proven =
            is_from_backup && anchors.get(1).is_some_and(|second| second.revision <= floor);
        let backup_anchor =
            claims.clone().next().filter(|claim| is_from_backup && claim.revision == floor);
        anchors.extend(backup_anchor);
        anchors.sort_by_key(|anchor| anchor.revision);
        let claim = claims
            .next_back()
            .map(|claim| anchor::before_claim(self.remains, &self.history.records, run, claim));
        let claim = claim.transpose()?;

        // The first replay starts at the earliest anchor, and so checks the most records. After a
        // contradiction, the last anchor before the next gap needs the fewest entries to be right.
        let replayed = self.replays.last().map_or(0, |last| last.end.revision);
        let (mut lowest, mut wanted) = (self.history.compacted.max(replayed), floor);
        let mut first: Option<Contradiction> = None;
        for _ in 0..MAX_REPLAYS_PER_RUN {
            let (before, after) =
                anchors.split_at(anchors.partition_point(|anchor| anchor.revision <= wanted));
            let mut all = before.iter().rev().chain(after).chain(&claim);
            let Some(&anchor) = all.find(|anchor| anchor.revision >= lowest) else { break };
            let Some(found) = self.replay_from(anchor, stretch)? else {
                let has_added =
                    self.replays.last().is_some_and(|last| last.end.revision > anchor.revision);
                self.has_weak_anchor |= has_added
                    && backup_anchor != Some(anchor)
                    && (anchors.len().max(stretch.anchors.len()) < 2 || !anchors.contains(&anchor));
                first.take_if(|first| !first.is_certain);
                break;
            };
            self.is_contradicted = true;
            if found.has_guessed {
                (lowest, wanted) = (found.at.revision, i64::MAX);
                continue;
            }
            let is_certain = found.is_certain || first.is_some();
            first.get_or_insert(found).is_certain = is_certain;
            if is_from_backup && anchor.revision <= floor && (found.is_certain || is_base_proven) {
                self.report.diverges_at_index = Some(found.at.index);
                break;
            }
            lowest = if found.is_certain { found.at.revision } else { anchor.revision + 1 };
            if is_certain {
                let gap = self.gaps().find(|gap| *gap.start() > found.at.revision);
                wanted = gap.map_or(i64::MAX, |gap| gap.start() - 1);
            }
        }
        if let Some(Contradiction { at: Anchor { revision, .. }, .. }) = first {
            self.report.contradicts_tree = true;
            weigh(Finding::Contradicted(revision), &mut self.report);
        }
        Ok(())
    }

    /// Marks a record as damaged if its revision lies between the anchors, but no entry has its key
    /// and value. The first anchor may be wrong, so the range begins at the second. Near a change
    /// of term nothing is marked, since an intact database may have the record from a lost entry.
    fn mark_unlogged_records(&mut self, anchors: &[Anchor]) {
        let ([_, first, .., last], log) = (anchors, &self.remains.log) else { return };
        let applied =
            if self.pages == Pages::Linked { self.remains.database.applied_index } else { 0 };
        let is_near_new_term = |revision: i64| {
            let next = anchors.partition_point(|anchor| anchor.revision < revision).max(1);
            let terms = |anchor: &Anchor| log.term_starts(anchor.index.min(applied)).len();
            terms(&anchors[next - 1]) != terms(&anchors[next])
        };
        for record in &mut self.history.records {
            if (first.revision..last.revision).contains(&record.main)
                && record.place == Place::Database
                && !record.is_tombstone
                && !log.puts.contains_key(&record.fingerprint)
                && !log.kept_values.contains(&record.fingerprint.key)
                && !is_near_new_term(record.main)
            {
                record.doubt = Some(Doubt::Damaged);
            }
        }
    }

    /// The leases and users from which a replay starts: the first checkpoint that the run continues
    /// without a hole, or else the latest one, marked as outdated.
    fn checkpoint_for(&self, run: &[Entry]) -> Checkpoint {
        let all = &self.history.checkpoints;
        let is_reached = |checkpoint: &&Checkpoint| {
            !checkpoint.is_outdated && checkpoint.index + 1 >= run[0].index
        };
        all.iter().find(is_reached).cloned().unwrap_or_else(|| {
            let latest = all.iter().max_by_key(|checkpoint| checkpoint.index).cloned();
            Checkpoint { is_outdated: true, ..latest.unwrap_or_else(Checkpoint::unknown) }
        })
    }

    fn access(&self, checkpoint: &Checkpoint) -> Result<Access, SalvageError> {
        let Remains { log, database, .. } = self.remains;
        let mut access = Access::of(log, checkpoint)?;
        if self.has_intact_database() {
            let last_start = log.term_starts(database.applied_index).last();
            access.complete_from = last_start.copied().unwrap_or(0);
        }
        Ok(access)
    }

    /// Replays the entries after an anchor, and merges the resulting records into the history.
    fn replay_from(
        &mut self,
        anchor: Anchor,
        Stretch { entries, run, anchors }: Stretch<'_>,
    ) -> Result<Option<Contradiction>, SalvageError> {
        let (Remains { log, database, .. }, checkpoint) = (self.remains, self.checkpoint_for(run));
        let access = &self.access(&checkpoint)?;
        let has_losses = !self.history.holes.is_empty()
            || self.history.records.iter().any(|record| record.doubt == Some(Doubt::FromBackup))
            || self.gaps().next().is_some_and(|gap| *gap.start() <= anchor.revision);
        let is_sound = self.pages == Pages::Linked || !self.history.is_from_database;
        let term_starts = log.term_starts(if is_sound { anchor.index + 1 } else { 0 });
        let (remains, history) = (self.remains, &self.history);
        let audit = Audit { remains, history, anchor, access, has_losses, anchors, term_starts };
        let audited = audit.run(run, &checkpoint)?;
        let is_complete = self.pages == Pages::Linked;
        let replay = Replay {
            remains: self.remains,
            survivors: &self.history.records,
            is_complete,
            checks_compares: !self.has_intact_database(),
            checkpoint: &checkpoint,
            access,
        };
        let mut replayed =
            replay.run(anchor, &audited, log::split_after(entries, anchor.index).1)?;
        let has_guessed = replayed.has_guessed;
        let last_index = |entries: &[Entry]| entries.last().map(|last| last.index);
        let is_last_term = last_index(entries) == last_index(run);
        let outcome = std::mem::replace(&mut replayed.outcome, Outcome::Contradicted(anchor));
        let contradiction = match outcome {
            Outcome::Contradicted(at) if replayed.confirmed == 0 => {
                return Ok(Some(Contradiction { at, is_certain: false, has_guessed }));
            }
            Outcome::Contradicted(at) => Some(Contradiction { at, is_certain: true, has_guessed }),
            Outcome::Finished(_) if !is_last_term => {
                // The database must have every revision that an earlier term has written.
                let reached = replayed.end.revision;
                replayed.stored_revision = (reached > database.revision()).then_some(reached);
                None
            }
            Outcome::Finished(small) => {
                self.history
                    .checkpoints
                    .insert(0, Checkpoint { index: replayed.end.index, small, ..checkpoint });
                None
            }
        };
        for (key, doubt) in audited.absent.iter().chain(&replayed.skipped) {
            self.report.doubt_key(key, *doubt);
        }
        let mut added =
            audited.corrections.iter().filter(|record| record.sub >= FIRST_ESTIMATED_SUB);
        self.report.contradicts_tree |= replayed.has_other_versions || added.clone().count() > 0;
        if !has_losses && (replayed.has_other_versions || added.any(|record| !record.is_tombstone))
        {
            weigh(Finding::MissingRecords, &mut self.report);
        }
        if audited.unexplained > 0 && is_last_term {
            weigh(Finding::ChangedAtRestart(audited.unexplained), &mut self.report);
        }
        self.report_unconfirmed(&mut replayed);
        if replayed.end.revision > anchor.revision {
            let (first, last) = (anchor.revision + 1, replayed.end.revision);
            let equal = match (replayed.confirmed, replayed.records.len()) {
                (0, _) => String::new(),
                (equal, all) => format!("; {equal} of their {all} records are stored, and equal"),
            };
            self.report.evidence.push(format!("the WAL gives revisions {first} to {last}{equal}"));
        }
        self.merge(audited.corrections.into_iter().chain(replayed.records));
        self.stored_revision = replayed.stored_revision.or(self.stored_revision);
        self.replays.push(anchor..replayed.end);
        Ok(contradiction)
    }

    /// Reports the doubts about the revisions after the last one that a surviving record confirms.
    fn report_unconfirmed(&mut self, replayed: &mut Replayed) {
        if let Some(first) = replayed.unknown.first() {
            let (index, revision) = (first.index, first.revision);
            weigh(Finding::UnknownRevision { index, revision }, &mut self.report);
            self.report.revision_offset = first.offset;
        }
        for unknown in &replayed.unknown {
            self.report.doubt_key(&unknown.key, Doubt::Outdated);
        }
        if let Some(small) =
            replayed.stored_small.as_ref().filter(|_| !self.history.is_from_database)
        {
            self.compare_buckets(small);
        }
        self.last_match = Some(replayed.last_match);
        self.before_unconfirmed = replayed.before_unconfirmed.take();
    }

    /// A lost entry that has changed only a lease or a user shifts no revision. Then the buckets of
    /// a replay differ from those that the database has for the same entry.
    fn compare_buckets(&mut self, replayed: &SmallBuckets) {
        let database = &self.remains.database;
        let is_current = |stored: &&Checkpoint| {
            stored.index == database.applied_index && stored.lost.is_empty() && !stored.is_outdated
        };
        let Some(Checkpoint { small: stored, .. }) = database.checkpoints.iter().find(is_current)
        else {
            return;
        };
        // etcd 3.4 salts a password anew with each replay, so only the names are compared.
        let has_other_names = |bucket| {
            let [one, other] = [replayed, stored].map(|small| small.entries(bucket));
            one.map(|(name, _)| name).ne(other.map(|(name, _)| name))
        };
        if has_other_names(AUTH_USERS)
            || replayed.entries(AUTH_ROLES).ne(stored.entries(AUTH_ROLES))
        {
            weigh(Finding::OutdatedUsers, &mut self.report);
        } else if has_other_names(LEASE) {
            weigh(Finding::OtherLeases, &mut self.report);
        }
    }

    /// Adds records to the history. Each replaces the one with the same revision.
    fn merge(&mut self, new: impl Iterator<Item = Located>) {
        let (records, mut added) = (&mut self.history.records, Vec::new());
        for record in new {
            match records.binary_search_by_key(&record.revision(), Located::revision) {
                Ok(place) => records[place] = record,
                Err(_) => added.push(record),
            }
        }
        records.reserve_exact(added.len());
        records.extend(added);
        records.sort_unstable_by_key(Located::revision);
    }

    /// The revisions above the floor that lack records.
    pub(super) fn gaps(&self) -> impl Iterator<Item = RangeInclusive<i64>> {
        let mut previous = Revision::new(self.history.floor, 0);
        let later = files::split_after(&self.history.records, self.history.floor).1;
        later.iter().filter(|record| record.sub < FIRST_ESTIMATED_SUB).filter_map(move |record| {
            let at = record.revision();
            let Revision { main, sub } = std::mem::replace(&mut previous, at);
            let follows = [Revision::new(main, sub + 1), Revision::new(main + 1, 0)].contains(&at);
            (!follows).then(|| at.main.min(main + 1)..=at.main - i64::from(at.sub == 0))
        })
    }
}

/// Whether a run has the entries after `index`, or ends there.
fn reaches(run: &[Entry], index: u64) -> bool {
    (run[0].index - 1..run[0].index + run.len() as u64).contains(&index)
}
