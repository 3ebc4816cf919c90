//! The records with which an attempt begins.

use std::collections::HashMap;
use std::ops::Range;

use super::anchor::Anchor;
use super::checkpoint::Checkpoint;
use super::database::{Database, Pages};
use super::files::{Files, Link, Located, Place, find, split_after};
use super::log::{Kind, Log};
use super::{Backup, Doubt, Remains, SalvageError};
use crate::revision::Revision;

/// Histories that have parted never meet again, so their newest common records decide.
const COMPARED_RECORDS: usize = 16;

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

/// The content of a backup.
pub(super) struct Snapshot {
    pub(super) database: Database,
    pub(super) revision: i64,
    anchor: Option<Anchor>,
}

/// A member's history, as far as it is known.
pub(super) struct History {
    /// In order. Above `floor` there may be gaps.
    pub(super) records: Vec<Located>,
    /// Up to this revision, all records that are still needed are there, except in `holes`.
    pub(super) floor: i64,
    /// In order.
    pub(super) holes: Vec<Range<Revision>>,
    /// States before this revision cannot be told from the records.
    pub(super) compacted: i64,
    /// The entries and revisions that the databases give as their own.
    pub(super) claims: Vec<Anchor>,
    /// The best first.
    pub(super) checkpoints: Vec<Checkpoint>,
}

impl Snapshot {
    pub(super) fn read(files: &Files, backup: &Backup) -> Result<Snapshot, SalvageError> {
        let mut database = Database::read(files, Place::Backup, &Log::default())?;
        database.records.retain(|record| record.link == Link::Linked);
        database.checkpoints.iter_mut().for_each(|checkpoint| checkpoint.has_user_pages = false);
        let (index, revision) = (database.applied_index, database.revision());
        let anchor = backup.has_exact_index.then_some(Anchor { index, revision });
        Ok(Snapshot { database, revision, anchor })
    }

    /// Why it cannot be taken for an earlier state of this member.
    pub(super) fn objection(&self, remains: &Remains) -> Option<String> {
        if !self.database.is_tree_sound {
            return Some("it is damaged too".to_owned());
        }
        let pages = if remains.database.is_tree_sound { Pages::Linked } else { Pages::All };
        let own = remains.database.records(pages).rev().filter(|own| !own.is_damaged());
        let common =
            own.filter_map(|own| Some((own, find(&self.database.records, own.revision())?)));
        let mut has_equal = false;
        for (own, stored) in common.take(COMPARED_RECORDS) {
            // Below an equal record, or in an overflow page, other bytes are damage.
            let is_alike = (own.fingerprint.key, own.len) == (stored.fingerprint.key, stored.len);
            has_equal |= own.has_content_of(stored);
            if !is_alike || !has_equal && !own.overflows {
                return Some(format!("its revision {} is of another history", own.main));
            }
        }
        if has_equal {
            return None;
        }
        let log = &remains.log;
        let newest = self.database.records.iter().rfind(|record| !record.is_tombstone);
        let is_logged = newest.is_some_and(|record| log.puts.contains_key(&record.fingerprint));
        (!is_logged && !self.precedes(log))
            .then(|| "nothing shows that it is of the same history".to_owned())
    }

    /// Whether it has the WAL's member, and one of its entries from before the first write.
    fn precedes(&self, log: &Log) -> bool {
        let (Some(checkpoint), Some(ids)) = (self.database.checkpoints.first(), log.metadata)
        else {
            return false;
        };
        let id = crate::ids::hex(ids.node_id);
        let mut before = log.entries().take_while(|entry| entry.index <= checkpoint.index);
        checkpoint.small.get(crate::buckets::MEMBERS, id.as_bytes()).is_some()
            && log.entry(checkpoint.index + 1).is_some()
            && log.entry(1).is_none()
            && before.all(|entry| entry.kind != Kind::Keys)
    }

    /// Its copy of a record, with what the member's database has of it.
    fn beside(stored: &Located, own: Option<&Located>) -> Located {
        let is_replaced = own.is_some_and(|own| own.is_replaced || !own.has_content_of(stored));
        Located { link: own.map_or(Link::Loose, |own| own.link), is_replaced, ..*stored }
    }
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
            compacted: -1,
            claims: Vec::from_iter((pages == Pages::Linked && claim.index > 0).then_some(claim)),
            checkpoints: own.checkpoints.clone(),
        };
        match base {
            Base::Empty => {
                history.claims.insert(0, Anchor { index: 0, revision: 1 });
                history.checkpoints.insert(0, Checkpoint::empty());
            }
            Base::Backup(Snapshot { database, revision, anchor }) => {
                let beside =
                    |stored| Snapshot::beside(stored, find(&own.records, stored.revision()));
                history.records.extend(database.records.iter().map(beside));
                (history.floor, history.compacted) = (*revision, database.compacted(Pages::Linked));
                history.claims.splice(0..0, *anchor);
                history.checkpoints.splice(0..0, database.checkpoints.clone());
            }
            Base::Database(backup) => {
                history.compacted = own.compacted(pages);
                history.floor = history.compacted.max(1);
                history.take_compacted_part(remains, backup, pages)?;
            }
        }
        history.records.extend(own.records(pages).filter(|record| record.main > history.floor));
        if history.checkpoints.is_empty() {
            history.checkpoints.push(Checkpoint::unknown());
        }
        Ok(history)
    }

    /// Whether a hole has the revision.
    pub(super) fn has_hole_at(&self, at: Revision) -> bool {
        let later = self.holes.partition_point(|hole| hole.end <= at);
        self.holes.get(later).is_some_and(|hole| hole.contains(&at))
    }

    /// The tree's records up to the compaction, and guesses for its holes.
    fn take_compacted_part(
        &mut self,
        remains: &Remains,
        backup: Option<&Snapshot>,
        pages: Pages,
    ) -> Result<(), SalvageError> {
        let own = split_after(&remains.database.records, self.floor).0;
        let stored = backup.map_or(&[][..], |backup| &backup.database.records);
        let stored_through = backup.map_or(0, |backup| backup.revision);
        let in_tree = if pages == Pages::All { Link::Relinked } else { Link::Linked };
        if pages == Pages::All {
            self.holes.clone_from(&remains.database.holes);
        }
        let mut guesses = Vec::new();
        for record in own {
            let copy = find(stored, record.revision());
            if record.link <= in_tree {
                self.records
                    .push(copy.map_or(*record, |copy| Snapshot::beside(copy, Some(record))));
            } else if record.main > stored_through && self.has_hole_at(record.revision()) {
                guesses.push(Located { doubt: record.doubt.or(Some(Doubt::FreedPage)), ..*record });
            }
        }
        for copy in stored.iter().filter(|copy| self.has_hole_at(copy.revision())) {
            let own = find(own, copy.revision());
            if own.is_none_or(|own| own.link > in_tree) {
                let is_compacted = own.is_some_and(|own| own.is_compacted);
                let doubt = Some(Doubt::FromBackup);
                guesses.push(Located { is_compacted, doubt, ..Snapshot::beside(copy, own) });
            }
        }
        self.records.extend(still_possible(&remains.files, guesses, own)?);
        self.records.sort_unstable_by_key(Located::revision);
        for hole in &mut self.holes {
            hole.start = hole.start.max(Revision::new(stored_through + 1, 0));
        }
        self.holes.retain(|hole| !hole.is_empty());
        self.checkpoints
            .extend(backup.iter().flat_map(|backup| backup.database.checkpoints.clone()));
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
