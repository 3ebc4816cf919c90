//! Brings the history of one base as far as the WAL leads.

use std::ops::{Range, RangeInclusive};

use super::anchor::{self, Anchor};
use super::audit::Audit;
use super::base::{Base, History};
use super::checkpoint::Checkpoint;
use super::database::Pages;
use super::files::{self, Located, Place};
use super::log::{self, Entry, Kind};
use super::replay::{Outcome, replay};
use super::scan::FIRST_ESTIMATED_SUB;
use super::{Doubt, Remains, Report, SalvageError, Salvaged};
use crate::revision::Revision;

/// Each replay reads the records and the entries before its anchor again.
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
    /// The revision from which the first audit had all entries.
    pub(super) audited_from: Option<i64>,
    /// The revision that the database must have by its consistent index.
    pub(super) stored_revision: Option<i64>,
    /// Whether revisions were added on the word of the database's consistent index alone.
    pub(super) relies_on_index: bool,
}

pub(super) fn run(
    remains: &Remains,
    base: Base<'_>,
    pages: Pages,
) -> Result<Salvaged, SalvageError> {
    let mut attempt = Attempt {
        remains,
        base,
        pages,
        history: History::of(remains, base, pages)?,
        report: Report::default(),
        replays: Vec::new(),
        audited_from: None,
        stored_revision: None,
        relies_on_index: false,
    };
    let runs = &remains.log.runs;
    for run in &runs[runs.len().saturating_sub(MAX_RUNS)..] {
        attempt.follow(run)?;
    }
    attempt.conclude()
}

impl Attempt<'_> {
    fn follow(&mut self, run: &[Entry]) -> Result<(), SalvageError> {
        let mut anchors = anchor::find(self.remains, &self.history.records, run)?;
        self.suspect_unlogged(&anchors);
        let (logged_from, floor) =
            (anchors.first().map(|first| first.revision), self.history.floor);
        let claims = self.history.claims.iter().filter(|claim| reaches(run, claim.index));
        let mut claims = Vec::from_iter(claims.copied());
        let mut lowest =
            self.history.compacted.max(self.replays.last().map_or(0, |last| last.end.revision));
        // The earliest anchor checks the most records. After a contradiction, the last one before
        // the next gap relies on the fewest.
        let mut wanted = floor;
        if !matches!(self.base, Base::Database(_)) {
            anchors.extend(claims.first().filter(|claim| claim.revision == floor));
            anchors.sort_by_key(|anchor| anchor.revision);
        }
        if let Some(&claim) = claims.last() {
            claims
                .insert(0, anchor::before_claim(self.remains, &self.history.records, run, claim)?);
        }
        let access = Vec::from_iter(run.iter().filter(|entry| entry.kind == Kind::Access).copied());
        let mut contradiction = None;
        for _ in 0..MAX_REPLAYS_PER_RUN {
            let usable = |anchor: &Anchor| {
                let checkpoint = self.checkpoint_for(*anchor, run, &access)?;
                (anchor.revision >= lowest).then_some((*anchor, checkpoint))
            };
            let (before, after) =
                anchors.split_at(anchors.partition_point(|anchor| anchor.revision <= wanted));
            let chosen = before.iter().rev().chain(after).chain(&claims).find_map(usable);
            let Some((anchor, checkpoint)) = chosen else { break };
            let checkpoint = checkpoint.clone();
            let Some((revision, is_confirmed)) = self.replay_from(anchor, checkpoint, run)? else {
                let has_added =
                    self.replays.last().is_some_and(|last| last.end.revision > anchor.revision);
                self.relies_on_index |= has_added && !anchors.contains(&anchor);
                contradiction.take_if(|(_, is_certain): &mut (i64, bool)| !*is_certain);
                break;
            };
            // One anchor may be a failed request that only looks like its record's.
            contradiction =
                Some(contradiction.map_or((revision, is_confirmed), |(first, _)| (first, true)));
            lowest = if is_confirmed { revision } else { anchor.revision + 1 };
            if contradiction.is_some_and(|(_, is_certain)| is_certain) {
                let gap = self.gaps().find(|gap| *gap.start() > revision);
                wanted = gap.map_or(i64::MAX, |gap| gap.start() - 1);
            }
        }
        if let Some((revision, _)) = contradiction {
            self.report.contradicts_tree = true;
            self.report.doubts.push(format!(
                "the WAL does not lead to the stored records of revision {revision}, so an earlier \
                 record is missing or wrong"
            ));
        }
        self.audited_from = self.audited_from.or(logged_from.filter(|_| !self.replays.is_empty()));
        Ok(())
    }

    /// A record from the time of these anchors that no entry puts has wrong bytes. The first
    /// anchor alone proves nothing.
    fn suspect_unlogged(&mut self, anchors: &[Anchor]) {
        let ([_, first, .., last], log) = (anchors, &self.remains.log) else { return };
        for record in &mut self.history.records {
            if (first.revision..last.revision).contains(&record.main)
                && record.place == Place::Database
                && !record.is_tombstone
                && !log.puts.contains_key(&record.fingerprint)
                && !log.kept_values.contains(&record.fingerprint.key)
            {
                record.doubt = Some(Doubt::Damaged);
            }
        }
    }

    /// The checkpoint that gives the users at an anchor. Changes of users cannot be undone, so a
    /// later checkpoint must have none in between.
    fn checkpoint_for(
        &self,
        anchor: Anchor,
        run: &[Entry],
        access: &[Entry],
    ) -> Option<&Checkpoint> {
        let next_change = log::split_after(access, anchor.index).1.first();
        let all = &self.history.checkpoints;
        let mut reached =
            all.iter().filter(|checkpoint| checkpoint.index + 1 >= run[0].index).peekable();
        if reached.peek().is_none() {
            return all.iter().max_by_key(|checkpoint| checkpoint.index);
        }
        reached.find(|checkpoint| next_change.is_none_or(|next| next.index > checkpoint.index))
    }

    /// After a contradiction, returns its revision and whether a record had confirmed the anchor.
    fn replay_from(
        &mut self,
        anchor: Anchor,
        mut checkpoint: Checkpoint,
        run: &[Entry],
    ) -> Result<Option<(i64, bool)>, SalvageError> {
        checkpoint.is_outdated |= checkpoint.index + 1 < run[0].index;
        let has_losses = !self.history.holes.is_empty()
            || self.history.records.iter().any(|record| record.doubt == Some(Doubt::FromBackup))
            || self.gaps().next().is_some_and(|gap| *gap.start() <= anchor.revision);
        let audit = Audit { remains: self.remains, history: &self.history, anchor, has_losses };
        let audited = audit.run(run, &checkpoint)?;
        let entries = log::split_after(run, anchor.index).1;
        let replayed = replay(self.remains, &self.history.records, (anchor, &audited), entries)?;
        let contradiction = match replayed.outcome {
            Outcome::Contradicted(revision) if replayed.confirmed == 0 => {
                return Ok(Some((revision, false)));
            }
            Outcome::Contradicted(revision) => Some((revision, true)),
            Outcome::Finished(small) => {
                self.history
                    .checkpoints
                    .insert(0, Checkpoint { index: replayed.end.index, small, ..checkpoint });
                None
            }
        };
        for (key, doubt) in &audited.absent {
            self.report.doubt_key(key, *doubt);
        }
        if replayed.has_other_versions && !has_losses {
            self.report
                .doubts
                .push("the WAL gives a key another version than the database has".into());
        }
        self.report.contradicts_tree |= replayed.has_other_versions
            || audited.corrections.iter().any(|record| record.sub >= FIRST_ESTIMATED_SUB);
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
