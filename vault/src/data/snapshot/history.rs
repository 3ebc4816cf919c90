//! What the comparison of all records with the newest snapshot means for a commit.

use holdfast_policies::history::{self, Evidence, MINORITY, Relation};
pub use holdfast_policies::history::{BaseFacts, EQUAL_BY_CHANCE, SourceFacts};

/// How the source's history relates to the base's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HistoryMatch {
    /// The same history, at or after the base.
    Same,
    /// The same history at an older state: the member is behind. Nothing is committed.
    Late {
        /// Why.
        reason: String,
    },
    /// The histories share revisions up to `fork` and differ after that: a new timeline.
    Diverged {
        /// The highest revision that both certainly share; 0: none.
        fork: i64,
        /// Why.
        reason: String,
    },
    /// Nothing in common: another cluster. It is refused.
    Unrelated {
        /// Why.
        reason: String,
    },
}

/// Decides how the source's history relates to the base's. An unknown relation stops no backup.
pub fn compare(base: &BaseFacts, source: &SourceFacts) -> HistoryMatch {
    // An index does not say when a key was created, so only the plainest case shows here.
    let is_empty = source.common <= EQUAL_BY_CHANCE
        && source.highest_common.unsigned_abs() <= MINORITY
        && source.base_live >= 10 * MINORITY;
    let both = Evidence { base: *base, source: *source, ..Evidence::default() };
    match history::compare(&Evidence { is_empty, is_vault_empty: source.base_live == 0, ..both }) {
        (Relation::Same | Relation::Unknown, _) => HistoryMatch::Same,
        (Relation::Behind, reason) => HistoryMatch::Late { reason },
        (Relation::Forked, reason) => HistoryMatch::Diverged { fork: source.fork(), reason },
        (Relation::Empty | Relation::Foreign, reason) => HistoryMatch::Unrelated { reason },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BASE: BaseFacts =
        BaseFacts { revision: 1000, raft_index: 5000, raft_term: 7, cluster_id: 0xa };

    fn healthy() -> SourceFacts {
        SourceFacts {
            revision: 1100,
            compact_revision: 900,
            raft_index: 5200,
            raft_term: 7,
            common: 500,
            highest_common: 1000,
            lowest_changed: i64::MAX,
            lowest_vanished: i64::MAX,
            base_live: 520,
            ..SourceFacts::default()
        }
    }

    #[test]
    fn the_same_cluster_is_recognised_despite_single_corrupt_records() {
        assert_eq!(compare(&BASE, &healthy()), HistoryMatch::Same);
        let corrupt = SourceFacts { changed: 2, lowest_changed: 40, ..healthy() };
        assert_eq!(
            compare(&BASE, &corrupt),
            HistoryMatch::Same,
            "single different records are corruption"
        );
    }

    #[test]
    fn after_a_full_compaction_common_keys_show_the_same_cluster() {
        let compacted = SourceFacts {
            common: 0,
            highest_common: 0,
            compact_revision: 1050,
            gone_keys: 400,
            shared_keys: 390,
            cluster_id: 0xa,
            ..healthy()
        };
        assert_eq!(compare(&BASE, &compacted), HistoryMatch::Same, "every key has newer records");
        let others = [
            SourceFacts { shared_keys: 0, raft_index: BASE.raft_index - 1, ..compacted },
            SourceFacts { cluster_id: 0xb, ..compacted },
            SourceFacts { cluster_id: 0, shared_keys: 10, ..compacted },
        ];
        for other in others {
            let result = compare(&BASE, &other);
            assert!(matches!(result, HistoryMatch::Unrelated { .. }), "{other:?}: {result:?}");
        }
        let renewed = SourceFacts { shared_keys: 0, ..compacted };
        assert_eq!(compare(&BASE, &renewed), HistoryMatch::Same, "it went on with other keys");
        let tiny = SourceFacts { base_live: 3, gone_keys: 3, shared_keys: 0, ..compacted };
        assert_eq!(compare(&BASE, &tiny), HistoryMatch::Same, "a few keys may all be new");
        let lost = SourceFacts { base_live: 0, gone_keys: 0, shared_keys: 0, ..compacted };
        assert_eq!(compare(&BASE, &lost), HistoryMatch::Same, "there is nothing to compare");
    }

    #[test]
    fn a_member_that_is_behind_is_late() {
        let late = SourceFacts { revision: 990, raft_index: 4990, ..healthy() };
        assert!(matches!(compare(&BASE, &late), HistoryMatch::Late { .. }));
        let idle = SourceFacts { revision: 1000, raft_index: 4999, ..healthy() };
        assert!(matches!(compare(&BASE, &idle), HistoryMatch::Late { .. }));
        let elected = SourceFacts { linearizable: true, ..idle };
        assert!(matches!(compare(&BASE, &elected), HistoryMatch::Late { .. }));
    }

    #[test]
    fn a_restored_cluster_is_a_new_timeline_after_a_linearizable_read() {
        let restored = SourceFacts {
            revision: 1000,
            raft_index: 10,
            raft_term: 2,
            linearizable: true,
            ..healthy()
        };
        assert!(matches!(compare(&BASE, &restored), HistoryMatch::Diverged { fork: 1000, .. }));
    }

    #[test]
    fn a_restore_with_a_revision_bump_is_a_new_timeline() {
        // Its revision is above the last one, and its C explains all missing records. Only raft
        // index and term show the restore.
        let bumped = SourceFacts {
            revision: 1_000_000_900,
            compact_revision: 1_000_000_890,
            raft_index: 20,
            raft_term: 2,
            common: 300,
            highest_common: 880,
            ..healthy()
        };
        assert!(matches!(compare(&BASE, &bumped), HistoryMatch::Diverged { fork: 880, .. }));
    }

    #[test]
    fn a_history_that_diverged_is_a_new_timeline() {
        let parted = SourceFacts {
            changed: 200,
            lowest_changed: 801,
            highest_common: 950,
            raft_index: 6000,
            ..healthy()
        };
        assert!(matches!(compare(&BASE, &parted), HistoryMatch::Diverged { fork: 800, .. }));
    }

    #[test]
    fn another_cluster_id_or_a_lower_term_is_a_new_timeline() {
        let restored = SourceFacts { cluster_id: 0xb, ..healthy() };
        assert!(matches!(compare(&BASE, &restored), HistoryMatch::Diverged { fork: 1000, .. }));
        // A term never falls while the index grows.
        let anew = SourceFacts { raft_term: 3, ..healthy() };
        assert!(matches!(compare(&BASE, &anew), HistoryMatch::Diverged { fork: 1000, .. }));
    }

    #[test]
    fn a_wiped_cluster_is_unrelated_although_its_first_record_is_the_same() {
        let first = SourceFacts { common: 1, highest_common: 2, ..healthy() };
        assert_eq!(compare(&BASE, &first), HistoryMatch::Same, "all others were compacted");
        for (revision, changed) in [(2, 0), (5, 3), (200, 150), (2000, 150)] {
            let wiped =
                SourceFacts { revision, changed, raft_index: 9, linearizable: true, ..first };
            assert!(matches!(compare(&BASE, &wiped), HistoryMatch::Unrelated { .. }), "{wiped:?}");
        }
    }

    #[test]
    fn a_source_without_common_records_is_unrelated() {
        let other = SourceFacts {
            common: 0,
            highest_common: 0,
            changed: 30,
            lowest_changed: 2,
            ..healthy()
        };
        assert!(matches!(compare(&BASE, &other), HistoryMatch::Unrelated { .. }));
    }
}
