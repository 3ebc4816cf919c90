//! Decides whether a backup is an earlier state of the member, and how much of it counts.
//!
//! Ids prove little: a cluster that is set up again or restored by etcdutl gets its old ones, and
//! counts its entries from 1 again.

use super::anchor::Anchor;
use super::checkpoint::Checkpoint;
use super::database::{Database, Pages};
use super::files::{Files, Link, Located, Place, find, split_after};
use super::log::{Kind, Log};
use super::scan::MAX_REVISION;
use super::{Backup, Doubt, Remains, SalvageError};
use crate::buckets::MEMBERS;
use crate::meta::Meta;

/// The content of a backup.
pub(super) struct Snapshot {
    pub(super) records: Vec<Located>,
    pub(super) revision: i64,
    pub(super) compacted: i64,
    pub(super) checkpoint: Checkpoint,
    /// Its place in the member's WAL.
    pub(super) anchor: Option<Anchor>,
    /// Whether nothing but the operator's word ties it to the WAL of a restored member.
    pub(super) is_assumed_source: bool,
    is_sound: bool,
}

impl Snapshot {
    pub(super) fn read(files: &Files, backup: &Backup) -> Result<Snapshot, SalvageError> {
        let mut database = Database::read(files, Place::Backup, &Log::default())?;
        database.records.retain(|record| record.link == Link::Linked);
        let (index, revision) = (database.applied_index, database.revision());
        Ok(Snapshot {
            revision,
            compacted: database.compacted(Pages::Linked),
            checkpoint: database.checkpoints.pop().unwrap_or_else(Checkpoint::unknown),
            anchor: backup.has_exact_index.then_some(Anchor { index, revision }),
            is_assumed_source: false,
            is_sound: database.damage.is_empty(),
            records: database.records,
        })
    }

    /// Keeps what the member is known to have had, or says why that is nothing.
    pub(super) fn fit(mut self, remains: &Remains) -> Result<Snapshot, String> {
        if !self.is_sound {
            return Err("it is damaged too".to_owned());
        }
        let (log, common) = (&remains.log, self.newest_common(remains)?);
        let logged = self.records.iter().rfind(|record| log.only_put(record).is_some());
        let known = remains.database.records(remains.database.pages()).next_back();
        // A later record can equal a put in the WAL by chance.
        let logged = logged.filter(|record| known.is_none_or(|known| record.main <= known.main));
        let shared = common.or(logged.map(|record| record.main));
        let newest = self.records.iter().rfind(|record| !record.is_tombstone);
        let is_newest_logged =
            newest.is_some_and(|record| log.puts.contains_key(&record.fingerprint));
        let is_related = shared.is_some() || is_newest_logged || self.is_before_writes(log);
        if self.has_index_in(remains) && is_related {
            return Ok(self);
        }
        let first = log.entries().next().filter(|first| first.index == 1 && log.is_restored);
        if first.is_some() && known.is_none() && !is_newest_logged {
            let start = Anchor { index: 0, revision: self.revision };
            (self.anchor, self.checkpoint.index, self.is_assumed_source) = (Some(start), 0, true);
            return Ok(self);
        }
        let shared = shared.ok_or("nothing shows that it is of the same history")?;
        // Its index counts other entries, or ones that the WAL does not have.
        (self.anchor, self.checkpoint.index, self.checkpoint.is_outdated) = (None, 0, true);
        if known.is_none_or(|known| known.main < self.revision) {
            if shared < self.compacted {
                return Err(format!(
                    "it has revision {}, which this member does not reach",
                    self.revision
                ));
            }
            self.records.truncate(split_after(&self.records, shared).0.len());
            self.revision = shared;
        }
        Ok(self)
    }

    /// Takes it for the source of a restore that has raised the revision by this much.
    pub(super) fn raise_revision(&mut self, offset: i64) {
        self.revision = self.revision.saturating_add(offset).min(MAX_REVISION);
        self.compacted = self.revision;
        self.anchor = Some(Anchor { index: 0, revision: self.revision });
    }

    /// Whether it shows that another leader has gone on after the member's last recorded commit.
    pub(super) fn has_later_term(&self, Remains { database, log, .. }: &Remains) -> bool {
        self.lists_member(log)
            && Meta::read(&self.checkpoint.small).is_ok_and(|meta| meta.term > log.last_entry.0)
            && self.checkpoint.index > log.commit
            && self.revision >= database.revision()
            && !log.is_restored
    }

    /// The highest revision that the entries which it does not explain can lead to.
    pub(super) fn upper_bound(&self, remains: &Remains) -> i64 {
        let log = &remains.log;
        let has_index = self.has_index_in(remains) || self.lists_member(log) && !log.is_restored;
        let newest = self.records.iter().rfind(|record| !record.is_tombstone);
        let logged = newest.and_then(|put| log.only_put(put));
        let explained = match (has_index, self.anchor) {
            (true, Some(anchor)) => anchor.index,
            (true, None) => logged.unwrap_or(0).max(self.checkpoint.index),
            (false, _) => logged.unwrap_or(0),
        };
        let logged = self.revision.saturating_add(log.writes_after(explained));
        logged.saturating_add(remains.unlogged_writes_after(explained))
    }

    fn lists_member(&self, log: &Log) -> bool {
        let lists = |id| self.checkpoint.small.get(MEMBERS, crate::ids::hex(id).as_bytes());
        log.metadata.is_some_and(|ids| lists(ids.node_id).is_some())
    }

    /// Whether it can have records although the WAL has no write up to its index. After a restore
    /// it then has more revisions than entries.
    fn is_before_writes(&self, log: &Log) -> bool {
        let index = self.checkpoint.index;
        let is_restored = log.is_restored && self.revision.unsigned_abs() > index + 1;
        let mut before = log.entries().take_while(|entry| entry.index <= index);
        (log.entry(1).is_none() || is_restored) && before.all(|entry| entry.kind != Kind::Keys)
    }

    /// The last revision of which the database has an equal record; an error if it has others.
    fn newest_common(
        &self,
        Remains { database, log, .. }: &Remains,
    ) -> Result<Option<i64>, String> {
        let marks = database.root.filter(|_| database.is_tree_sound).map(|root| root.marks);
        let has_all = marks.is_some_and(|marks| self.compacted <= marks.finished.unwrap_or(-1));
        let mut common = None;
        for own in database.records(database.pages()).rev().filter(|own| !own.is_damaged()) {
            let is_other = match find(&self.records, own.revision()) {
                Some(stored) if stored.has_content_of(own) => {
                    common = common.or(Some(own.main));
                    false
                }
                // Histories that have parted never meet again, so this is damage.
                Some(_) if common.is_some() && (own.overflows || own.link == Link::Loose) => false,
                Some(stored) => {
                    (own.fingerprint.key, own.len) != (stored.fingerprint.key, stored.len)
                        || common.is_none() && !own.overflows
                }
                None => {
                    let may_be_outdated = own.is_tombstone
                        || own.has_lease
                        || log.keys.contains(&own.fingerprint.key);
                    has_all
                        && own.main <= self.revision
                        && !may_be_outdated
                        && log.ranges.is_empty()
                }
            };
            if is_other {
                return Err(format!("its revision {} is of another history", own.main));
            }
        }
        Ok(common)
    }

    /// Whether its consistent index is that of an entry in the member's WAL.
    fn has_index_in(&self, Remains { database, log, .. }: &Remains) -> bool {
        let Checkpoint { index, ref small, .. } = self.checkpoint;
        // A snapshot that was made from the revision log has the term of an earlier one.
        let term = self.anchor.and(Meta::read(small).ok()).map_or(0, |meta| meta.term);
        let has_term = match log.term_at(index) {
            Some(logged) => [0, logged].contains(&term),
            None => log.entry(index + 1).is_some(),
        };
        let is_before = |record: &Located| log.only_put(record).is_some_and(|put| put <= index);
        let later = split_after(&database.records, self.revision).1;
        let next = later.iter().filter(|record| log.only_put(record).is_some()).take(3);
        // One or two can equal an earlier put by chance.
        let too_early = next.filter(|record| is_before(record)).count();
        self.lists_member(log)
            && has_term
            && match log.is_restored {
                true => {
                    too_early == 0
                        && (self.records.iter().any(is_before) || self.is_before_writes(log))
                }
                false => too_early < 3,
            }
    }
}

/// The backup's copy of a record, with what the member's database has of it.
pub(super) fn beside(remains: &Remains, stored: &Located, own: Option<&Located>) -> Located {
    let Some(own) = own else { return Located { link: Link::Loose, ..*stored } };
    let (differs, is_logged) = (!own.has_content_of(stored), |record: &Located| {
        remains.log.puts.contains_key(&record.fingerprint)
    });
    if differs && is_logged(own) {
        return *own;
    }
    // A backup can be of a member that was damaged then.
    let is_explained = own.is_damaged()
        || own.link == Link::Loose
        || own.overflows && !remains.database.is_tree_sound
        || is_logged(stored);
    let doubt = (differs && !is_explained).then_some(Doubt::Differs);
    Located { link: own.link, is_replaced: own.is_replaced || differs, doubt, ..*stored }
}
