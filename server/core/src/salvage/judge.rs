//! Weighs what the attempts have found: which of their results counts, how far it can be trusted,
//! and how much the member may hold beyond it.
//!
//! A WAL that once lost an entry shows that only through the database, or through a transaction
//! that names a later revision; a loss that etcd has run on shows only while the WAL or a backup
//! has the lost keys.

use std::cmp::Reverse;

use super::backup::Snapshot;
use super::base::Base;
use super::database::Pages;
use super::log::UnprovenEnd;
use super::{Remains, Report, SalvageError, Salvaged, attempt};

/// What an attempt has found that concerns no single record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Finding {
    /// A replay gives other records for this revision than those that survive.
    Contradicted(i64),
    /// A replay from a base outside the database was contradicted at this entry.
    Diverged(u64),
    /// An entry compares a key with a revision that the replay does not give that key.
    UnknownRevision {
        index: u64,
        revision: i64,
    },
    /// The WAL shows that keys had records which no page has.
    MissingRecords,
    /// So many keys are not what the entries of earlier terms give.
    ChangedAtRestart(usize),
    /// Nothing shows that the backup is the snapshot from which the member was restored.
    AssumedSource,
    UnconfirmedNewestRecords,
    UnknownLastEntry,
    LostUsers,
    OutdatedUsers,
    /// The bucket of the leases was put together from other pages.
    RebuiltLeases,
    /// The WAL gives other leases than the database has.
    OtherLeases,
    /// So many leases that keys have are lost.
    LostLeases(usize),
}

/// Adds a finding to the report, with its weight.
pub(super) fn weigh(finding: Finding, report: &mut Report) {
    let Report { damage, doubts, notes, .. } = report;
    let (list, text) = match finding {
        Finding::Contradicted(revision) => (
            doubts,
            format!(
                "the WAL does not lead to the stored records of revision {revision}, so an earlier \
                 record is missing or wrong"
            ),
        ),
        Finding::Diverged(index) => {
            damage.push(format!("database: it is not what the WAL's entries up to {index} give"));
            (doubts, "keys that the WAL does not name may be missing".into())
        }
        Finding::UnknownRevision { index, revision } => (
            doubts,
            format!(
                "entry {index} names revision {revision}, which the replay does not give its key. \
                 An earlier write is missing, so later updates may be missing too"
            ),
        ),
        Finding::MissingRecords => (
            doubts,
            "the WAL shows that records are missing, so older keys may be missing too".into(),
        ),
        Finding::ChangedAtRestart(keys) => (
            notes,
            format!(
                "the WAL seems to have lost entries at a restart; keys that it does not explain, \
                 and that stay as they are stored: {keys}"
            ),
        ),
        Finding::AssumedSource => (
            doubts,
            "the member was restored, and this assumes that the backup was its source".into(),
        ),
        Finding::UnconfirmedNewestRecords => (
            doubts,
            "the newest records may be incomplete, and the WAL does not confirm them".into(),
        ),
        Finding::UnknownLastEntry => {
            (doubts, "it is not known which entry has made the last revision".into())
        }
        Finding::LostUsers => (
            doubts,
            "any users and roles are lost, and the result has authentication turned off".into(),
        ),
        Finding::OutdatedUsers => {
            (doubts, "the last changes of leases, users or roles may be missing".into())
        }
        Finding::RebuiltLeases => (
            notes,
            "the leases are from freed pages and the WAL; those without keys may differ".into(),
        ),
        Finding::OtherLeases => {
            (notes, "the leases are from the WAL; those without keys may differ".into())
        }
        Finding::LostLeases(count) => {
            (doubts, format!("leases are lost, and get a TTL of one hour: {count}"))
        }
    };
    if !list.contains(&text) {
        list.push(text);
    }
}

/// The result that loses least. A sound tree gives way only to evidence against it.
pub(super) fn best(remains: &Remains, backup: Option<&Snapshot>) -> Result<Salvaged, SalvageError> {
    let (pages, empty) = (remains.database.pages(), remains.log.is_whole().then_some(Base::Empty));
    let bases = backup.map(Base::Backup).into_iter().chain(empty);
    let mut own = None;
    if pages == Pages::Linked && !remains.log.term_starts(remains.database.applied_index).is_empty()
    {
        let tree = attempt::run(remains, Base::Database(backup), pages)?;
        if tree.report.is_complete() && tree.report.damage.is_empty() {
            // A replay that is in step with the tree has missed no write.
            for base in bases {
                let replayed = attempt::run(remains, base, pages)?;
                if replayed.report.is_in_step && !replayed.report.damage.is_empty() {
                    return Ok(replayed);
                }
            }
            return Ok(tree);
        }
        own = Some(tree);
    }
    let (mut best, mut diverged) = (None::<Salvaged>, None);
    for base in bases {
        let salvaged = attempt::run(remains, base, pages)?;
        if salvaged.report.is_complete() {
            return Ok(salvaged);
        }
        diverged = diverged.or(salvaged.report.diverges_at_index);
        best = Some(best.filter(|best| rank(best) >= rank(&salvaged)).unwrap_or(salvaged));
    }
    let mut own = own.map_or_else(|| attempt::run(remains, Base::Database(backup), pages), Ok)?;
    if pages == Pages::Linked && own.report.contradicts_tree {
        drop(own);
        own = attempt::run(remains, Base::Database(backup), Pages::All)?;
        own.report.contradicts_tree = true;
    }
    let is_preferred = |best: &Salvaged| match best.report.lost_revisions.is_empty() {
        true => rank(best) >= rank(&own),
        false => rank(best) > rank(&own),
    };
    let mut chosen = best.filter(is_preferred).unwrap_or(own);
    if let Some(index) = diverged {
        weigh(Finding::Diverged(index), &mut chosen.report);
    }
    Ok(chosen)
}

/// The later state comes first, and then the one that lacks less.
fn rank(salvaged: &Salvaged) -> impl Ord + use<> {
    let report = &salvaged.report;
    let lost = report.lost_revisions.iter().map(|lost| lost.end() - lost.start() + 1);
    (report.revision, report.is_complete(), report.is_consistent(), Reverse(lost.sum::<i64>()))
}

/// Decides whether the result is proven to be the last state, and how far the member may have come
/// otherwise. `by_backup`: the bound that follows from the writes that a backup does not explain.
pub(super) fn finish(remains: &Remains, by_backup: Option<i64>, report: &mut Report) {
    let Remains { log, database, files, .. } = remains;
    let (revision, end) = (report.revision, log.unproven_end.filter(|_| !files.is_verified));
    report.is_end_unproven = end.is_some();
    if let Some(end) = end.filter(|_| revision > 0) {
        report.notes.push(format!("{end}, so writes may have followed revision {revision}"));
    }
    let by_log = by_backup.unwrap_or_else(|| {
        let logged = if revision == 0 { 1 + log.writes_after(0) } else { report.highest_revision };
        logged.saturating_add(remains.unlogged_writes_after(0))
    });
    let in_pages = database.records.last().map_or(0, |record| record.main);
    let lacks_file = end == Some(UnprovenEnd::Closed) && database.applied_index <= log.last_entry.1;
    report.highest_revision = match () {
        () if lacks_file => i64::MAX,
        () if report.is_complete() => revision,
        () => revision.max(by_log).max(in_pages),
    };
}
