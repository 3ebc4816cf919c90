//! Decides from the counts of a comparison whether a source belongs to the cluster that the vault
//! holds.
//!
//! etcd's cluster id is not enough for that: it is a hash of peer URLs and token. The records
//! decide. All records are compared before the decision, and nothing is committed before it. A
//! source with a lower raft index or revision than the newest snapshot is never committed to the
//! same lineage.

/// The facts about the base snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BaseFacts {
    /// Its logical revision.
    pub revision: i64,
    /// Its consistent index.
    pub raft_index: u64,
    /// Its raft term.
    pub raft_term: u64,
    /// etcd's cluster id of the snapshot's source; 0: unknown.
    pub cluster_id: u64,
}

/// The facts about the source, and the counts from comparing it with the base.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SourceFacts {
    /// Logical revision of the source.
    pub revision: i64,
    /// Compaction revision C of the source; -1: none.
    pub compact_revision: i64,
    /// Its consistent index.
    pub raft_index: u64,
    /// Its raft term.
    pub raft_term: u64,
    /// Records that are equal in both.
    pub common: u64,
    /// Revisions that exist in both with different records.
    pub changed: u64,
    /// The highest revision whose record is equal in both.
    pub highest_common: i64,
    /// The lowest revision whose record differs; `i64::MAX`: none.
    pub lowest_changed: i64,
    /// Records that are live in the base, above C, and missing in the source.
    pub vanished: u64,
    /// The lowest revision of these; `i64::MAX`: none.
    pub lowest_vanished: i64,
    /// Live records in the base.
    pub base_live: u64,
    /// Records of the source at or below the base's revision that are missing in the base.
    pub appeared: u64,
    /// Keys (up to 4,096) whose records in the base were compacted, counted while no record was
    /// equal.
    pub gone_keys: u64,
    /// How many of these keys have records in the source.
    pub shared_keys: u64,
    /// etcd's cluster id; 0: unknown.
    pub cluster_id: u64,
    /// Whether a linearizable read showed, before the source was read, that its member is not
    /// behind; and whether the base was known before that read.
    pub linearizable: bool,
}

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
    /// The histories share revisions up to `fork` and differ after that: a new lineage.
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

impl SourceFacts {
    /// The highest revision that both histories certainly share. It is below the first record that
    /// differs or is missing; records above that may be equal by chance.
    pub fn fork(&self) -> i64 {
        let differs = self.lowest_changed.min(self.lowest_vanished);
        self.highest_common.min(differs.saturating_sub(1))
    }
}

/// Up to this many differing records are taken for corruption; more may mean another history. If
/// the base has fewer records than this, its keys are not enough to decide.
const MINORITY: u64 = 10;

/// Entries that change nothing, such as the first one of a new leader, may be missing in a member's
/// file. So a member's raft index may be lower by this much although the member is not behind.
const IDLE_ENTRIES: u64 = 16;

/// An API server begins every empty etcd with the same few records.
pub const EQUAL_BY_CHANCE: u64 = 3;

/// Whether the source has begun anew, and shares only its very first records with a full base.
fn has_begun_anew(base: &BaseFacts, source: &SourceFacts) -> bool {
    let is_lower = source.revision < base.revision && (source.linearizable || source.changed > 0);
    (1..=EQUAL_BY_CHANCE).contains(&source.common)
        && source.highest_common.unsigned_abs() <= MINORITY
        && source.base_live >= 10 * MINORITY
        && (is_lower || source.changed > MINORITY)
}

/// Why a source that shares next to nothing with the base is another cluster; `None`: it may be the
/// same.
fn unrelated_reason(base: &BaseFacts, source: &SourceFacts) -> Option<String> {
    if has_begun_anew(base, source) {
        return Some(format!(
            "only its first records, up to revision {}, are equal",
            source.highest_common
        ));
    }
    if source.common > 0 || source.base_live == 0 {
        return None;
    }
    let differ = source.changed + source.vanished + source.appeared;
    if differ > 0 {
        return Some(format!("none of the {differ} records that could be compared is equal"));
    }
    // All records of the base were compacted. Then the source must have newer records of the same
    // keys.
    let (ours, theirs) = (base.cluster_id, source.cluster_id);
    let known = ours != 0 && theirs != 0;
    if known && ours != theirs {
        return Some(format!(
            "no record is equal, and its cluster id is {theirs:x} instead of {ours:x}"
        ));
    }
    // Keys may be short-lived. So it is enough that the same cluster has come further.
    let has_advanced = source.raft_index >= base.raft_index && source.revision >= base.revision;
    let is_same = known && (has_advanced || source.base_live < MINORITY);
    let (gone, shared) = (source.gone_keys, source.shared_keys);
    (!is_same && shared * 2 < gone)
        .then(|| format!("no record is equal, and it has only {shared} of {gone} keys"))
}

/// Why the records that differ are another history, and no corruption.
fn rewritten_reason(source: &SourceFacts) -> Option<String> {
    let SourceFacts { changed, common, lowest_changed, .. } = *source;
    if changed > MINORITY && changed > common / 10 {
        return Some(format!(
            "{changed} records differ and {common} are equal; the first difference is at \
             revision {lowest_changed}"
        ));
    }
    // Corruption strikes here and there. After a rollback, all from some revision on differs.
    (changed > 0 && lowest_changed > source.highest_common).then(|| {
format!("all its records from revision {lowest_changed} on differ: it was rolled back and went on")
})
}

/// Decides how the source's history relates to the base's.
pub fn compare(base: &BaseFacts, source: &SourceFacts) -> HistoryMatch {
    if let Some(reason) = unrelated_reason(base, source) {
        return HistoryMatch::Unrelated { reason };
    }
    let behind = source.raft_index < base.raft_index;
    let fork = source.fork();
    let (ours, theirs) = (base.cluster_id, source.cluster_id);
    if ours != 0 && theirs != 0 && ours != theirs {
        let reason = format!(
            "its cluster id is {theirs:x} and was {ours:x}: the cluster was restored from elsewhere"
        );
        return HistoryMatch::Diverged { fork, reason };
    }
    // In one history, index and revision grow together.
    let (index, revision) = (source.raft_index, source.revision);
    let jumped = behind && revision > base.revision;
    let fell = !behind && revision < base.revision;
    if jumped || fell {
        let reason = format!(
            "raft index {index} (term {}) at revision {revision} cannot follow raft index {} (term \
             {}) at revision {}: the cluster was restored from elsewhere",
            source.raft_term, base.raft_index, base.raft_term, base.revision
        );
        return HistoryMatch::Diverged { fork, reason };
    }
    if !behind && source.raft_term != 0 && source.raft_term < base.raft_term {
        let reason = format!(
            "raft index {index} has term {}, but the older index {} had term {} already: the \
             cluster was restored from elsewhere",
            source.raft_term, base.raft_index, base.raft_term
        );
        return HistoryMatch::Diverged { fork, reason };
    }
    let far_behind = base.raft_index.saturating_sub(source.raft_index) > IDLE_ENTRIES;
    if far_behind && source.linearizable {
        let reason = format!(
            "raft index {} is below the last snapshot's {}, though the member is up to date: raft \
             was started anew",
            source.raft_index, base.raft_index
        );
        return HistoryMatch::Diverged { fork, reason };
    }
    if let Some(reason) = rewritten_reason(source) {
        return HistoryMatch::Diverged { fork, reason };
    }
    if behind {
        let reason = format!(
            "revision {} and raft index {} are below the last snapshot's {} and {}",
            source.revision, source.raft_index, base.revision, base.raft_index
        );
        return HistoryMatch::Late { reason };
    }
    let many_gone = source.vanished > MINORITY && source.vanished > source.common / 10;
    if many_gone || source.appeared > MINORITY {
        let reason = format!(
            "{} records above the compaction revision are missing, and {} old ones appeared",
            source.vanished, source.appeared
        );
        return HistoryMatch::Diverged { fork, reason };
    }
    HistoryMatch::Same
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
    fn a_restored_cluster_is_a_new_lineage_after_a_linearizable_read() {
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
    fn a_restore_with_a_revision_bump_is_a_new_lineage() {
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
    fn a_history_that_diverged_is_a_new_lineage() {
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
    fn another_cluster_id_or_a_lower_term_is_a_new_lineage() {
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
