//! Finds the last snapshot from before a member lost records.

use crate::proto::{CatalogueEntry, Facts};

/// The value of [`Facts::whole_snapshot`] for a new snapshot. `before`: the facts of the last of
/// `entries`, unless they are lost.
///
/// A compaction hides a loss but does not end it, so it lasts until another member or another
/// timeline gives a snapshot. Earlier versions record no gaps, so a snapshot counts as whole only
/// if it ends before the gap, or if the loss is known to have come after it.
pub(super) fn whole_snapshot<'a>(
    entries: impl DoubleEndedIterator<Item = &'a CatalogueEntry>,
    before: Option<&Facts>,
    facts: &Facts,
    is_new_timeline: bool,
) -> u64 {
    let known = before.map_or(0, Facts::whole_snapshot);
    let Some(first_missing) = facts.first_missing_revision() else {
        let is_same_member = facts.is_from_log()
            || before.is_some_and(|before| before.etcd_member_id == facts.etcd_member_id);
        return if is_same_member && !is_new_timeline { known } else { 0 };
    };
    if known > 0 {
        return known;
    }
    let is_new = before.is_some_and(|before| !before.shows_loss())
        && (is_new_timeline || facts.has_vanished_record());
    entries
        .rev()
        .find(|entry| is_new || entry.revision < first_missing)
        .map_or(0, |last| last.number)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data::snapshot::walk::Finding;

    fn facts(alarms: &[&str]) -> Facts {
        Facts { alarms: alarms.iter().map(ToString::to_string).collect(), ..Facts::default() }
    }

    #[test]
    fn a_snapshot_without_a_remark_is_not_taken_for_whole_without_evidence() {
        let entries = [(2, 300), (4, 350), (5, 358)].map(|(number, revision)| CatalogueEntry {
            number,
            revision,
            ..CatalogueEntry::default()
        });
        let vanished = &*format!("{:?}", Finding::Vanished((341, 0)));
        let (gap, late_gap) = ("first_missing_revision=341", "first_missing_revision=359");
        let cases: [(&[&str], &[&str], bool, u64); 9] = [
            (&[], &[], false, 0),
            (&[], &[late_gap], false, 5),
            (&[], &[gap], false, 2),
            (&[], &[gap], true, 5),
            (&[], &[gap, vanished], false, 5),
            (&[vanished], &[gap, vanished], false, 2),
            (&[], &["first_missing_revision=3"], false, 0),
            (&[gap, "whole_snapshot=4"], &[], false, 4),
            (&[gap, "whole_snapshot=4"], &[], true, 0),
        ];
        for (before, own, is_new_timeline, expected) in cases {
            let found =
                whole_snapshot(entries.iter(), Some(&facts(before)), &facts(own), is_new_timeline);
            assert_eq!(found, expected, "{before:?}, then {own:?}");
        }
    }
}
