//! The records with which an attempt begins.

use std::collections::HashMap;
use std::ops::Range;

use super::anchor::Anchor;
use super::audit::VANISHED_KEYS;
use super::backup::{Snapshot, beside};
use super::checkpoint::Checkpoint;
use super::database::{Pages, is_in_hole};
use super::files::{Files, Link, Located, find, split_after};
use super::writes::Ranges;
use super::{Doubt, Remains, SalvageError};
use crate::revision::Revision;

/// Where the oldest records come from.
#[derive(Clone, Copy)]
pub(super) enum Base<'a> {
    /// The backup has all of them. The database's are only compared.
    Backup(&'a Snapshot),
    /// There are none, because the WAL begins with the cluster.
    Empty,
    /// The database has them, and the backup fills its holes.
    Database(Option<&'a Snapshot>),
}

/// A member's history, as far as it is known.
pub(super) struct History {
    /// In order. Above `floor` there may be gaps.
    pub(super) records: Vec<Located>,
    /// Up to this revision, all records that are still needed are there, except in `holes`.
    pub(super) floor: i64,
    /// In order.
    pub(super) holes: Vec<Range<Revision>>,
    /// Whether the records up to `floor` are from the damaged database.
    pub(super) is_from_database: bool,
    /// States before this revision cannot be told from the records.
    pub(super) compacted: i64,
    /// The entries and revisions that the databases give as their own.
    pub(super) claims: Vec<Anchor>,
    /// The best first.
    pub(super) checkpoints: Vec<Checkpoint>,
}

impl History {
    pub(super) fn of(
        remains: &Remains,
        base: Base<'_>,
        pages: Pages,
    ) -> Result<History, SalvageError> {
        let own = &remains.database;
        let claim = Anchor { index: own.applied_index, revision: own.revision() };
        let mut history = History {
            records: Vec::with_capacity(own.records.len()),
            floor: 1,
            holes: Vec::new(),
            is_from_database: matches!(base, Base::Database(_)),
            compacted: -1,
            claims: Vec::from_iter((pages == Pages::Linked && claim.index > 0).then_some(claim)),
            checkpoints: own.checkpoints.clone(),
        };
        match base {
            Base::Empty => {
                history.claims.insert(0, Anchor { index: 0, revision: 1 });
                let mut empty = Checkpoint::empty();
                remains.members.store(&mut empty.small);
                history.checkpoints.insert(0, empty);
            }
            Base::Backup(backup) => {
                let merged = |stored: &Located| {
                    beside(remains, stored, find(&own.records, stored.revision()))
                };
                history.records.extend(backup.records.iter().map(merged));
                (history.floor, history.compacted) = (backup.revision, backup.compacted);
                history.claims.splice(0..0, backup.anchor);
                history.checkpoints.insert(0, backup.checkpoint.clone());
            }
            Base::Database(backup) => {
                history.compacted = own.compacted(pages);
                history.floor = history.compacted.max(1);
                history.take_compacted_part(remains, backup, pages)?;
            }
        }
        let backup = if let Base::Database(backup) = base { backup } else { None };
        let compared = |record: &Located| {
            let copy = backup.and_then(|backup| find(&backup.records, record.revision()));
            copy.map_or(*record, |copy| beside(remains, copy, Some(record)))
        };
        let floor = history.floor;
        history.records.extend(own.records(pages).filter(|own| own.main > floor).map(compared));
        backup.map_or(Ok(()), |backup| history.add_vanished(remains, backup))?;
        if history.checkpoints.is_empty() {
            history.checkpoints.push(Checkpoint::unknown());
        }
        Ok(history)
    }

    /// Whether a hole has the revision.
    pub(super) fn has_hole_at(&self, at: Revision) -> bool {
        is_in_hole(&self.holes, at)
    }

    /// Adds the backup's keys that the database lacks although no entry since then names them. A
    /// few may have gone by an entry that the WAL has lost.
    fn add_vanished(&mut self, remains: &Remains, backup: &Snapshot) -> Result<(), SalvageError> {
        let (log, since) = (&remains.log, backup.checkpoint.index);
        let is_reached = log.runs.last().is_some_and(|run| run[0].index <= since + 1)
            && (1..=log.last_entry.1).contains(&since)
            && remains.database.applied_index <= log.last_entry.1;
        let last = self.records.last().map_or(0, |record| record.main);
        if !is_reached || last < backup.revision {
            return Ok(());
        }
        let mut newest = HashMap::<u32, &Located>::new();
        newest.extend(backup.records.iter().map(|record| (record.fingerprint.key, record)));
        for record in &self.records {
            newest.remove(&record.fingerprint.key);
        }
        let (ranges, mut vanished) = (Ranges::of(&log.ranges), Vec::new());
        for (key, record) in newest {
            let may_be_deleted = record.is_tombstone || record.has_lease || log.keys.contains(&key);
            if !may_be_deleted
                && record.len > 0
                && find(&self.records, record.revision()).is_none()
                && !ranges.contains(&remains.files.user_key(record)?)
            {
                let doubt = Some(Doubt::FromBackup);
                vanished.push(Located { link: Link::Loose, doubt, ..*record });
            }
        }
        if vanished.len() >= VANISHED_KEYS {
            self.records.extend(vanished);
            self.records.sort_unstable_by_key(Located::revision);
        }
        Ok(())
    }

    /// The tree's records up to the compaction, and guesses for its holes.
    fn take_compacted_part(
        &mut self,
        remains: &Remains,
        backup: Option<&Snapshot>,
        pages: Pages,
    ) -> Result<(), SalvageError> {
        let own = split_after(&remains.database.records, self.floor).0;
        let stored = backup.map_or(&[][..], |backup| &backup.records);
        let stored_through = backup.map_or(0, |backup| backup.revision);
        let in_tree = if pages == Pages::All { Link::Relinked } else { Link::Linked };
        if pages == Pages::All {
            self.holes.clone_from(&remains.database.holes);
        }
        let mut guesses = Vec::new();
        for record in own {
            let copy = find(stored, record.revision());
            if record.link <= in_tree {
                self.records.push(copy.map_or(*record, |copy| beside(remains, copy, Some(record))));
            } else if record.main > stored_through && self.has_hole_at(record.revision()) {
                guesses.push(Located { doubt: record.doubt.or(Some(Doubt::FreedPage)), ..*record });
            }
        }
        for copy in stored.iter().filter(|copy| self.has_hole_at(copy.revision())) {
            let own = find(own, copy.revision());
            if own.is_none_or(|own| own.link > in_tree) {
                let is_compacted = own.is_some_and(|own| own.is_compacted);
                let doubt = Some(Doubt::FromBackup);
                guesses.push(Located { is_compacted, doubt, ..beside(remains, copy, own) });
            }
        }
        self.records.extend(still_possible(&remains.files, guesses, own)?);
        self.records.sort_unstable_by_key(Located::revision);
        for hole in &mut self.holes {
            hole.start = hole.start.max(Revision::new(stored_through + 1, 0));
        }
        self.holes.retain(|hole| !hole.is_empty());
        self.checkpoints.extend(backup.map(|backup| backup.checkpoint.clone()));
        Ok(())
    }
}

/// Drops the guesses that a compaction has removed, as any later record of their key shows.
fn still_possible(
    files: &Files,
    guesses: Vec<Located>,
    all: &[Located],
) -> Result<Vec<Located>, SalvageError> {
    let mut newest: HashMap<u32, Option<&Located>> =
        guesses.iter().map(|guess| (guess.fingerprint.key, None)).collect();
    for record in all {
        newest.entry(record.fingerprint.key).and_modify(|newest| *newest = Some(record));
    }
    let mut possible = Vec::new();
    for guess in guesses.into_iter().filter(|guess| guess.is_tombstone || !guess.is_compacted) {
        match newest[&guess.fingerprint.key].filter(|later| later.revision() > guess.revision()) {
            Some(later) if files.user_key(later)? == files.user_key(&guess)? => {}
            _ => possible.push(guess),
        }
    }
    Ok(possible)
}
