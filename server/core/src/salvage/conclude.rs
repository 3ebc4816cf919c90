//! Ends an attempt: compacts its history, and names the revisions and entries that are lost.

use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use super::anchor::Anchor;
use super::attempt::Attempt;
use super::audit::set_marks;
use super::base::Base;
use super::checkpoint::Checkpoint;
use super::database::Pages;
use super::files::{Located, Place, find};
use super::judge::{Finding, weigh};
use super::keys::NEWEST;
use super::log::Entry;
use super::scan::FIRST_ESTIMATED_SUB;
use super::writes::Writes;
use super::{Doubt, Remains, Report, SalvageError, Salvaged, Unconfirmed};
use crate::buckets::{META, SmallBuckets};
use crate::compaction::RecordState;
use crate::meta::{CONSISTENT_INDEX, CompactionMarks};
use crate::revision::Revision;

impl Attempt<'_> {
    pub(super) fn conclude(mut self) -> Result<Salvaged, SalvageError> {
        let files = self.remains.files.clone();
        if !self.has_state() {
            let diverges_at_index = self.report.diverges_at_index;
            return Ok(Salvaged {
                report: Report { diverges_at_index, ..Report::default() },
                small: SmallBuckets::empty(),
                records: Arc::default(),
                through: 0,
                confirmed_small: None,
                files,
            });
        }
        let last = self.history.records.last().map_or(1, |record| record.main);
        self.report.revision = last.max(self.history.floor);
        self.describe_base();
        self.find_lost_revisions();
        let mut checkpoint = self.last_checkpoint();
        self.check_newest_records(&checkpoint);
        let marked = CompactionMarks::read(&checkpoint.small).unwrap_or_default().effective();
        let own = self.remains.database.compacted(self.pages);
        let mut compacted = marked.max(self.history.compacted).max(own).min(self.report.revision);
        let (states, checks) = self.read_records(compacted)?;
        self.compare_tree(&states);
        self.check_keys(&states, &checks, &mut checkpoint)?;
        self.report.is_mixed =
            self.report.doubtful_count > 0 || !self.report.lost_revisions.is_empty();
        self.find_lost_entries(&checkpoint)?;

        // Nobody must read or watch a history with wrong or missing records.
        let Attempt { remains, mut report, history, before_unconfirmed, .. } = self;
        let mut records = history.records;
        let is_flawed =
            |(record, state): (&Located, &RecordState)| state.is_live() && record.doubt.is_some();
        let drops_history = !report.is_consistent() || records.iter().zip(&states).any(is_flawed);
        if drops_history {
            compacted = report.revision;
            report.notes.push(format!("the result has no history before revision {compacted}"));
        }
        let mut states = states.into_iter();
        records.retain(|record| match states.next() {
            Some(state) if !drops_history => state.is_live(),
            state => state == Some(NEWEST) && (!record.is_tombstone || record.main == compacted),
        });
        number_estimates(&mut records);
        let stamped = |mut small: SmallBuckets, index: u64| {
            set_marks(&mut small, Some(compacted));
            small.put(META, CONSISTENT_INDEX, index.to_be_bytes());
            small
        };
        let small = stamped(checkpoint.small, checkpoint.index);
        report.unconfirmed = before_unconfirmed.as_ref().map(|(end, _)| {
            let later = remains.log.entries().filter(|entry| entry.index > end.index);
            let requests = later.filter(|entry| entry.changes_data()).count() as u64;
            Unconfirmed { after_revision: end.revision, requests }
        });
        let confirmed = before_unconfirmed.filter(|(end, _)| compacted <= end.revision);
        let confirmed_small = confirmed.map(|(end, small)| stamped(small, end.index));
        report.doubtful_keys.sort_unstable();
        let named = report.doubtful_keys.len();
        report.doubtful_keys.dedup_by(|one, other| one.0 == other.0);
        report.doubtful_count -= (named - report.doubtful_keys.len()) as u64;
        report.doubtful_keys.sort_by_key(|(_, doubt)| *doubt);
        let (records, through) = (Arc::new(records), i64::MAX);
        Ok(Salvaged { report, small, records, through, confirmed_small, files })
    }

    /// How far the replays lead from a revision without a break.
    fn replayed_from(&self, revision: i64) -> i64 {
        let reach = |proven: i64, replay: &Range<Anchor>| {
            if replay.start.revision <= proven { proven.max(replay.end.revision) } else { proven }
        };
        self.replays.iter().fold(revision, reach)
    }

    fn has_state(&self) -> bool {
        let database = &self.remains.database;
        match self.base {
            Base::Database(_) => {
                !self.history.records.is_empty()
                    || database.is_tree_sound && database.applied_index > 0
            }
            // The database cannot continue from before its compaction.
            _ if self.replayed_from(self.history.floor) < database.compacted(self.pages) => false,
            Base::Empty => !self.replays.is_empty(),
            Base::Backup(_) => true,
        }
    }

    fn describe_base(&mut self) {
        let floor = self.history.floor;
        let text = match self.base {
            Base::Backup(backup) if backup.is_assumed_source => {
                weigh(Finding::AssumedSource, &mut self.report);
                format!("the WAL begins with a restore, taken to be at revision {floor}")
            }
            Base::Backup(_) => format!("the backup has the same history, up to revision {floor}"),
            Base::Empty => "the WAL begins with the cluster's first entry".to_owned(),
            Base::Database(_) if self.pages == Pages::Linked => {
                let revision = self.remains.database.revision();
                format!("the database's tree is whole, up to revision {revision}")
            }
            Base::Database(_) if floor > 1 && self.remains.database.holes.is_empty() => {
                format!("the database's tree is whole up to the compaction at revision {floor}")
            }
            Base::Database(None) => {
                "the database's readable pages give the older records".to_owned()
            }
            Base::Database(Some(backup)) => format!(
                "the backup fills the database's holes up to revision {}, but the WAL does not \
                 continue it",
                backup.revision
            ),
        };
        self.report.evidence.insert(0, text);
        self.report.has_backup_base = matches!(self.base, Base::Backup(_));
    }

    fn find_lost_revisions(&mut self) {
        let is_lost = |at: &&Revision| {
            let has = |replay: &Range<Anchor>| {
                (replay.start.revision + 1..=replay.end.revision).contains(&at.main)
            };
            self.pages == Pages::All
                && (self.history.floor + 1..=self.report.revision).contains(&at.main)
                && find(&self.history.records, **at).is_none()
                && !self.replays.iter().any(has)
        };
        let cut = self.remains.database.continuations.iter().filter(is_lost);
        let mut gaps = Vec::from_iter(self.gaps().chain(cut.map(|at| at.main..=at.main)));
        gaps.sort_by_key(|gap| *gap.start());
        self.report.contradicts_tree |= !gaps.is_empty();
        let holes = self.history.holes.iter();
        let holes =
            holes.map(|hole| hole.start.main..=hole.end.main - i64::from(hole.end.sub == 0));
        let mut lost: Vec<RangeInclusive<i64>> = Vec::new();
        for next in holes.chain(gaps) {
            match lost.last_mut() {
                Some(last) if *next.start() <= last.end() + 1 => {
                    *last = *last.start()..=*next.end().max(last.end());
                }
                _ => lost.push(next),
            }
        }
        self.report.lost_revisions = lost;
    }

    /// The last commits are those that a disk loses, and an earlier version of the last leaf is as
    /// well-formed as the right one.
    fn check_newest_records(&mut self, checkpoint: &Checkpoint) {
        let (Remains { log, database, .. }, revision) = (self.remains, self.report.revision);
        let from = match (self.base, self.replays.first()) {
            (Base::Database(_), first) => first.map_or(0, |first| first.start.revision),
            _ => self.history.floor,
        };
        let is_unconfirmed = self.pages == Pages::All && self.replayed_from(from) < revision;
        let is_sound = log.damage.is_empty()
            && log.entries().next_back().is_none_or(|last| last.index >= database.applied_index)
            && database.damage.is_empty()
            && self.pages == Pages::Linked;
        let is_guessed = self.has_weak_anchor && (!is_sound || database.has_later_root);
        // Releases before 3.6 may compact away the last record, if that is a tombstone.
        let last = self.history.records.last().map_or(1, |record| record.main);
        let lacks_last = last < revision
            && !(checkpoint.is_before_3_6() && is_sound)
            && !self.report.has_backup_base;
        // A snapshot's freed pages can have later records, and so can a member restored from it.
        let is_snapshot =
            !self.remains.files.database(Place::Database).size_bytes().is_multiple_of(512);
        let has_later = !is_snapshot
            && !log.is_restored
            && database.records.last().is_some_and(|record| record.main > revision);
        self.report.contradicts_tree |= has_later || lacks_last && !is_sound;
        if is_unconfirmed || is_guessed || lacks_last || has_later {
            weigh(Finding::UnconfirmedNewestRecords, &mut self.report);
        }
    }

    fn last_checkpoint(&mut self) -> Checkpoint {
        let all = std::mem::take(&mut self.history.checkpoints).into_iter().rev();
        let last =
            all.max_by_key(|checkpoint| checkpoint.index).unwrap_or_else(Checkpoint::unknown);
        if last.lacks_users() {
            weigh(Finding::LostUsers, &mut self.report);
        } else if last.is_outdated {
            weigh(Finding::OutdatedUsers, &mut self.report);
        }
        if last.lacks_leases() {
            weigh(Finding::RebuiltLeases, &mut self.report);
        }
        last
    }

    /// The entries that the result may lack, and the highest revision that they can lead to.
    fn find_lost_entries(&mut self, checkpoint: &Checkpoint) -> Result<(), SalvageError> {
        let (log, revision) = (&self.remains.log, self.report.revision);
        let ends = self.replays.iter().map(|replay| &replay.end).chain(&self.history.claims);
        let reached = ends.filter(|end| end.revision == revision).map(|end| end.index).max();
        if reached.is_none() && self.report.is_consistent() && log.commit > 0 {
            weigh(Finding::UnknownLastEntry, &mut self.report);
        }
        let reached = reached.unwrap_or(checkpoint.index);
        let (writing, harmless): (Vec<&Entry>, Vec<&Entry>) = log
            .entries()
            .filter(|entry| entry.index > reached)
            .partition(|entry| entry.changes_data());
        let last = log.entries().next_back().map_or(0, |last| last.index).max(log.commit);
        self.report.lost_entries = last.saturating_sub(reached + harmless.len() as u64);
        let refused = self.last_match.filter(|_| !self.report.is_consistent());
        self.report.highest_revision = revision
            .saturating_add_unsigned(self.report.lost_entries)
            .max(refused.map_or(0, |known| known.revision + log.writes_after(known.index)));
        for entry in writing {
            for (write, _) in Writes::of(&log.request(entry)?.request).writes {
                self.report.doubt_key(write.range().0, Doubt::Outdated);
            }
        }
        if log.unproven_end.is_none() && (1..reached).contains(&log.last_entry.1) {
            self.report.is_wal_behind = true;
            self.report.notes.push(format!(
                "the WAL has lost its last entries, so writes may have followed revision {revision}"
            ));
        }
        Ok(())
    }
}

/// Gives estimated records the sub revisions that follow the others of their main revision.
fn number_estimates(records: &mut [Located]) {
    for revision in records.chunk_by_mut(|one, next| one.main == next.main) {
        let mut next = 0;
        for record in revision {
            record.sub = if record.sub < FIRST_ESTIMATED_SUB { record.sub } else { next };
            next = record.sub + 1;
        }
    }
}
