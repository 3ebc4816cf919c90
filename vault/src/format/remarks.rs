//! Numbers that a stored message carries as `name=value` in one of its texts.
//!
//! A new field would break programs that build or take apart these messages, and an earlier
//! version would drop it with its next commit. A text survives both. Only faults are recorded, so
//! the texts of a healthy cluster have no remark.

use crate::proto::{CatalogueEntry, Facts, LogEpoch};
use holdfast_policies::clocks::{Agreement, Clocks, Skew};
use std::str::FromStr;

const CLOCK_AHEAD: &str = " clock_ahead_ms=";
const FIRST_MISSING: &str = "first_missing_revision=";
/// Some agents have recorded only how many revisions lack records.
const MISSING_COUNT: &str = "missing_revisions=";
const WHOLE_SNAPSHOT: &str = "whole_snapshot=";
/// How every version records a record that the source has lost since the snapshot before.
const VANISHED: &str = "Vanished(";

/// The text, and the skew of these clocks if that is over ten minutes.
pub(crate) fn with_skew(text: &str, clocks: Clocks) -> String {
    match clocks.agreement() {
        Agreement::Stop(skew) => format!("{text}{CLOCK_AHEAD}{}", skew.ahead_ms),
        Agreement::Agree | Agreement::Warn(_) => text.to_owned(),
    }
}

fn split_skew(text: &str) -> (&str, Option<Skew>) {
    match text.rsplit_once(CLOCK_AHEAD).map(|(own, value)| (own, i64::from_str(value))) {
        Some((own, Ok(ahead_ms))) => (own, Some(Skew { ahead_ms })),
        _ => (text, None),
    }
}

impl CatalogueEntry {
    /// `source_version` without a remark.
    pub fn etcd_version(&self) -> &str {
        split_skew(&self.source_version).0
    }

    /// How far the writer's clock was from the store's, if that is recorded and over ten minutes.
    pub fn clock_skew(&self) -> Option<Skew> {
        split_skew(&self.source_version).1
    }
}

impl LogEpoch {
    /// `host` without a remark.
    pub fn host_name(&self) -> &str {
        split_skew(&self.host).0
    }

    /// How far the writer's clock was from the store's, if that is recorded and over ten minutes.
    pub fn clock_skew(&self) -> Option<Skew> {
        split_skew(&self.host).1
    }
}

impl Facts {
    /// `alarms` without the remarks.
    pub fn plain_alarms(&self) -> impl Iterator<Item = &String> {
        let remarks = [FIRST_MISSING, MISSING_COUNT, WHOLE_SNAPSHOT];
        self.alarms.iter().filter(move |alarm| !remarks.iter().any(|name| alarm.starts_with(name)))
    }

    /// The lowest revision above the compaction that may lack records in the source.
    pub fn first_missing_revision(&self) -> Option<i64> {
        let first = i64::try_from(self.remark(FIRST_MISSING)).ok().filter(|revision| *revision > 0);
        first.or((self.remark(MISSING_COUNT) > 0).then(|| self.compact_revision.max(0) + 1))
    }

    /// Sets [`Facts::first_missing_revision`].
    pub fn set_first_missing_revision(&mut self, revision: Option<i64>) {
        self.set_remark(FIRST_MISSING, revision.map_or(0, i64::unsigned_abs));
    }

    /// Whether its source lacked a record that the snapshot before it has.
    pub(crate) fn has_vanished_record(&self) -> bool {
        self.alarms.iter().any(|alarm| alarm.starts_with(VANISHED))
    }

    /// Whether its source is known to have lost records, now or earlier.
    pub fn shows_loss(&self) -> bool {
        self.first_missing_revision().is_some()
            || self.whole_snapshot() > 0
            || self.has_vanished_record()
    }

    /// The last snapshot that is known to be from before the source lost records; 0: none.
    pub fn whole_snapshot(&self) -> u64 {
        self.remark(WHOLE_SNAPSHOT)
    }

    pub(crate) fn set_whole_snapshot(&mut self, number: u64) {
        self.set_remark(WHOLE_SNAPSHOT, number);
    }

    fn remark(&self, name: &str) -> u64 {
        self.alarms.iter().find_map(|alarm| alarm.strip_prefix(name)?.parse().ok()).unwrap_or(0)
    }

    fn set_remark(&mut self, name: &str, value: u64) {
        self.alarms.retain(|alarm| !alarm.starts_with(name));
        self.alarms.extend((value > 0).then(|| format!("{name}{value}")));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_skew_changes_a_text() {
        let entry = |own_ms| CatalogueEntry {
            source_version: with_skew("3.6.5", Clocks { own_ms, store_ms: Some(9_000_000) }),
            ..CatalogueEntry::default()
        };
        assert_eq!(entry(9_060_000).source_version, "3.6.5");
        assert_eq!(entry(9_060_000).clock_skew(), None);
        let behind = entry(1_800_000);
        assert_eq!(behind.source_version, "3.6.5 clock_ahead_ms=-7200000");
        assert_eq!(behind.etcd_version(), "3.6.5");
        assert_eq!(behind.clock_skew(), Some(Skew { ahead_ms: -7_200_000 }));
    }

    #[test]
    fn a_count_of_missing_revisions_is_a_loss_too() {
        let alarms = vec!["missing_revisions=5".into()];
        let facts = Facts { alarms, compact_revision: 40, ..Facts::default() };
        assert_eq!((facts.first_missing_revision(), facts.plain_alarms().count()), (Some(41), 0));
    }

    #[test]
    fn a_remark_replaces_the_one_before_and_leaves_the_alarms() {
        let mut facts = Facts { alarms: vec!["NOSPACE on member 7".into()], ..Facts::default() };
        facts.set_first_missing_revision(Some(5));
        facts.set_whole_snapshot(2);
        facts.set_whole_snapshot(3);
        assert_eq!(facts.alarms[1..], ["first_missing_revision=5", "whole_snapshot=3"]);
        assert_eq!((facts.first_missing_revision(), facts.whole_snapshot()), (Some(5), 3));
        assert_eq!(Vec::from_iter(facts.plain_alarms()), ["NOSPACE on member 7"]);
        facts.set_first_missing_revision(None);
        assert_eq!((facts.first_missing_revision(), facts.alarms.len()), (None, 2));
    }
}
