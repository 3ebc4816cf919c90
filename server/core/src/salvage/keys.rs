//! Checks the records of an attempt's result, and names the keys that are doubtful.

use std::collections::BTreeSet;

use super::attempt::Attempt;
use super::audit::made_up_lease;
use super::base::Base;
use super::checkpoint::Checkpoint;
use super::database::Pages;
use super::files::{Link, Located, Place};
use super::judge::{Finding, weigh};
use super::{Doubt, SalvageError, ValueCheck};
use crate::buckets::{LEASE, Lease};
use crate::compaction::{LivenessBuilder, RecordState, TombstoneRule};
use crate::record::Record;

pub(super) const NEWEST: RecordState = RecordState::Live { superseded: false };

/// The age of the other versions of branches that stand in for lost ones.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Branches {
    /// Nothing shows that they are from before the last compaction.
    Current,
    /// They are, and the WAL has the deletions that they lack.
    Audited,
    Outdated,
}

impl Attempt<'_> {
    /// For each record: whether a compaction keeps it, and what its value's format shows.
    pub(super) fn read_records(
        &self,
        compacted: i64,
    ) -> Result<(Vec<RecordState>, Vec<ValueCheck>), SalvageError> {
        let mut builder = LivenessBuilder::new(compacted, TombstoneRule::KeepAtCompaction);
        let (records, mut checks) = (&self.history.records, Vec::new());
        for record in records {
            let bytes = self.remains.files.read(record)?;
            builder.observe(&Record { at: record.key(), raw_key: &[], raw_value: &bytes })?;
            let content = record.content(&bytes)?;
            checks.push(match self.is_compared(record) {
                true => ValueCheck::Opaque,
                false => self.remains.files.check(&content),
            });
        }
        let liveness = builder.finish();
        let mut rescan = liveness.rescan();
        let state = |record: &Located| {
            rescan.next(&Record { at: record.key(), raw_key: &[], raw_value: &[] })
        };
        Ok((records.iter().map(state).collect::<Result<_, _>>()?, checks))
    }

    fn is_compared(&self, record: &Located) -> bool {
        record.place != Place::Database || self.remains.log.puts.contains_key(&record.fingerprint)
    }

    /// Finds the damage that well-formed pages hide.
    pub(super) fn compare_tree(&mut self, states: &[RecordState]) {
        let database = &self.remains.database;
        if !database.is_tree_sound {
            return;
        }
        let (found, compacted) = (database.revision(), database.compacted(Pages::Linked));
        let due = self.stored_revision.unwrap_or(found);
        self.report.is_in_step = self.stored_revision == Some(found) && !self.is_contradicted;
        let (mut missing, mut altered, mut kept) = (0, 0, 0);
        for (record, _) in
            self.history.records.iter().zip(states).filter(|(_, state)| state.is_live())
        {
            let is_due = record.main <= due && !(record.is_tombstone && record.main <= compacted);
            missing += u64::from(is_due && record.link != Link::Linked);
            altered += u64::from(record.link == Link::Linked && record.is_replaced);
            kept += u64::from(record.link == Link::Linked);
        }
        let is_short =
            missing > 0 || self.report.contradicts_tree || !self.report.lost_revisions.is_empty();
        let findings = [
            (due != found).then(|| {
                format!("it has revision {found}, but its consistent index stands for {due}")
            }),
            is_short.then(|| {
                format!(
                    "its tree is well-formed, but its {kept} records are not all that it should \
                     have"
                )
            }),
            (altered > 0).then(|| format!("records have wrong bytes: {altered}")),
        ];
        self.report.contradicts_tree |= due != found || is_short;
        self.report
            .damage
            .extend(findings.into_iter().flatten().map(|text| format!("database: {text}")));
    }

    /// A branch from before the last compaction has keys whose tombstones are gone. Only an audit
    /// of all entries since the compaction before has removed them.
    fn branches(&self, states: &[RecordState]) -> Branches {
        let floor = self.history.floor;
        let all = self.history.records.iter().zip(states);
        let mut relinked =
            all.filter(|(record, _)| record.link == Link::Relinked && record.main <= floor);
        let requested = self.remains.log.compactions.iter().map(|(_, revision)| *revision);
        let previous = requested.filter(|revision| *revision < floor).max();
        let is_audited =
            self.audited_from.zip(previous).is_some_and(|(from, previous)| from <= previous);
        let is_old = self.remains.database.has_lost_old_pages
            && self.remains.database.holes.is_empty()
            || relinked.clone().any(|(record, state)| record.is_compacted || !state.is_live());
        let revives = relinked.any(|(record, state)| record.is_compacted && *state == NEWEST);
        match self.base {
            Base::Database(_) if is_old && is_audited && !revives => Branches::Audited,
            Base::Database(_) if is_old => Branches::Outdated,
            _ => Branches::Current,
        }
    }

    pub(super) fn check_keys(
        &mut self,
        states: &[RecordState],
        checks: &[ValueCheck],
        checkpoint: &mut Checkpoint,
    ) -> Result<(), SalvageError> {
        let branches = self.branches(states);
        let page_size = self.remains.database.page_size;
        let has_lost_old_pages =
            self.remains.database.has_lost_old_pages || branches != Branches::Current;
        let last_lost = self.report.lost_revisions.last().map_or(0, |lost| *lost.end());
        let first_lost = self.report.lost_revisions.first().map_or(i64::MAX, |lost| *lost.start());
        let (mut leases, mut damaged) = (BTreeSet::new(), 0);
        for ((record, state), check) in self.history.records.iter().zip(states).zip(checks) {
            if *state != NEWEST || record.is_tombstone || record.len == 0 {
                continue;
            }
            let is_compared = self.is_compared(record);
            let is_unlinked = match record.link {
                Link::Linked => {
                    self.pages == Pages::All
                        && record.is_compacted
                        && record.main <= self.history.floor
                }
                Link::Relinked => {
                    branches == Branches::Outdated && record.main <= self.history.floor
                }
                Link::Loose => !is_compared && record.main <= last_lost,
            };
            let is_cleared = record.is_damaged() && record.place == Place::Database && is_compared;
            let doubt = match check {
                ValueCheck::Damaged => Some(Doubt::Damaged),
                _ if is_cleared => (record.link != Link::Linked).then_some(Doubt::FreedPage),
                _ => record.doubt.or(is_unlinked.then_some(Doubt::FreedPage)),
            };
            let has_whole_page = record.offset.next_multiple_of(page_size) + page_size
                <= record.offset + u64::from(record.len);
            let is_at_risk = has_lost_old_pages
                && has_whole_page
                && !is_compared
                && *check == ValueCheck::Opaque;
            // With a key missing, a replay may have taken the wrong branch of a transaction.
            let is_unconfirmed = record.place == Place::Scratch && record.main > first_lost;
            let doubt = doubt
                .or(is_at_risk.then_some(Doubt::Unchecked))
                .or(is_unconfirmed.then_some(Doubt::FromWal));
            let report = &mut self.report;
            report.keys += 1;
            *match check {
                _ if doubt == Some(Doubt::Damaged) => &mut damaged,
                _ if is_compared => &mut report.compared_values,
                ValueCheck::Opaque | ValueCheck::Damaged => &mut report.unchecked_values,
                ValueCheck::Decoded => &mut report.decoded_values,
            } += 1;
            if doubt.is_some() || record.has_lease {
                let bytes = self.remains.files.read(record)?;
                let content = record.content(&bytes)?;
                doubt.into_iter().for_each(|doubt| report.doubt_key(content.key, doubt));
                leases.extend(
                    Some(content.lease).filter(|id| *id != 0 && !checkpoint.has_lease(*id)),
                );
            }
        }
        if damaged > 0 {
            self.report.damage.push(format!("database: values look damaged: {damaged}"));
        }
        // Some releases of etcd leave such keys in a sound database too.
        if !leases.is_empty() && (self.pages == Pages::All || !checkpoint.lost.is_empty()) {
            for id in &leases {
                checkpoint.small.put(LEASE, &Lease::bucket_key(*id), made_up_lease(*id));
            }
            weigh(Finding::LostLeases(leases.len()), &mut self.report);
        }
        Ok(())
    }
}
