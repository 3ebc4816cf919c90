//! Ties entries to revisions.
//!
//! The WAL has requests and no revisions. The database's consistent index says where it stands,
//! but a last leaf that was not written makes that wrong. So a record is matched with the one entry
//! that puts its key and value.
//!
//! If clients only repeat the same few puts, no record can be matched with its entry; a lost
//! repetition then goes unseen, and the last revisions and versions are too low.

use std::collections::HashMap;

use super::files::{self, Link, Located, Place};
use super::log::{self, Entry};
use super::writes::{Condition, Writes};
use super::{Remains, SalvageError};

/// After the entry `index`, the member had `revision`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Anchor {
    pub(super) index: u64,
    pub(super) revision: i64,
}

/// The anchors in a run, in order.
pub(super) fn find(
    remains: &Remains,
    records: &[Located],
    run: &[Entry],
) -> Result<Vec<Anchor>, SalvageError> {
    let (log, indexes) = (&remains.log, run[0].index..run[0].index + run.len() as u64);
    let puts =
        records.iter().filter(|record| !record.is_tombstone && record.place != Place::Scratch);
    let mut counts = HashMap::<_, usize>::new();
    for record in puts.clone().filter(|record| log.puts.contains_key(&record.fingerprint)) {
        *counts.entry(record.fingerprint).or_default() += 1;
    }
    let mut matches = Vec::new();
    for record in puts {
        if let Some(index) = log.only_put(record)
            && indexes.contains(&index)
            && index <= log.commit
            && counts[&record.fingerprint] == 1
            && (record.link != Link::Linked || index <= remains.database.applied_index)
            && can_have_written(remains, index, record)?
        {
            matches.push(Anchor { index, revision: record.main });
        }
    }
    matches.dedup();
    Ok(longest_chain(&matches))
}

/// The last entry up to a database's own anchor that can have written its last record. If the
/// anchor is right, the entries in between change nothing, which a replay then checks.
pub(super) fn before_claim(
    remains: &Remains,
    records: &[Located],
    run: &[Entry],
    claim: Anchor,
) -> Result<Anchor, SalvageError> {
    let last = files::split_after(records, claim.revision).0.last();
    let Some(last) = last.filter(|last| last.main == claim.revision && last.len > 0) else {
        return Ok(claim);
    };
    let key = remains.files.user_key(last)?;
    for entry in
        log::split_after(run, claim.index).0.iter().rev().filter(|entry| entry.changes_data())
    {
        let request = remains.log.request(entry)?.request;
        let revokes = last.is_tombstone && request.lease_revoke.is_some();
        if revokes || Writes::of(&request).can_give(&key, last) {
            return Ok(Anchor { index: entry.index, ..claim });
        }
    }
    Ok(Anchor { index: run[0].index - 1, ..claim })
}

/// A record from before or after the run can equal a put in it. But an entry makes one revision at
/// most, so among true matches the index never loses ground to the revision.
fn longest_chain(matches: &[Anchor]) -> Vec<Anchor> {
    let lead =
        |place: usize| i128::from(matches[place].index) - i128::from(matches[place].revision);
    // For each length the chain that ends with the least lead, and for each match the one before.
    let (mut ends, mut previous) = (Vec::<usize>::new(), Vec::new());
    for place in 0..matches.len() {
        let length = ends.partition_point(|end| lead(*end) <= lead(place));
        previous.push(ends[..length].last().copied());
        match ends.get_mut(length) {
            Some(end) => *end = place,
            None => ends.push(place),
        }
    }
    let places = std::iter::successors(ends.last().copied(), |place| previous[*place]);
    let mut chain = Vec::from_iter(places.map(|place| matches[place]));
    chain.reverse();
    chain
}

/// A request that has failed can have the same key and value as an earlier one.
fn can_have_written(remains: &Remains, index: u64, record: &Located) -> Result<bool, SalvageError> {
    let entry = remains.log.entry(index).filter(|entry| entry.changes_data());
    let Some(entry) = entry else { return Ok(false) };
    let (request, bytes) = (remains.log.request(entry)?, remains.files.read(record)?);
    let (content, all) = (record.content(&bytes)?, Writes::of(&request.request));
    let mut own = all.writes.iter().filter(|(write, _)| write.range().0 == content.key);
    let is_possible = own.any(|(_, condition)| match condition {
        Condition::Absent => content.version == 1,
        Condition::Revision(before) => (content.create_revision..record.main).contains(before),
        Condition::Always | Condition::Other => true,
    });
    Ok(is_possible && all.puts().any(|put| put.key == content.key && put.value == content.value))
}
