//! Decides how the history of a cluster, the source, relates to a state of the vault, the base.
//!
//! Ids and revisions prove nothing: a wiped member gets its old id, and gives the same revisions to
//! other writes. Nor do the first records, since an application writes them into every empty etcd.
//! So a source that differs is judged by how many of the base's keys stem from the past that both
//! share. That number does not grow, however long the source runs.

pub mod descent;
mod sample;

pub use sample::{MARKS, Sample, Version, Versions};

/// Up to this many differing records are taken for corruption, and lost keys for a rollback.
pub const MINORITY: u64 = 10;
/// An API server begins every empty etcd with the same few records.
pub const EQUAL_BY_CHANCE: u64 = 3;
/// A member's file may lack this many entries that change nothing, such as a new leader's first.
const IDLE_ENTRIES: u64 = 16;

/// The facts about the base: a state of the vault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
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

/// What a comparison of all records, or of a [`Sample`], has found. A default means "not known".
#[derive(Debug, Clone, Default)]
pub struct Evidence {
    /// The state of the vault.
    pub base: BaseFacts,
    /// The cluster.
    pub source: SourceFacts,
    /// A difference that is certain already, such as one in the base's last records.
    pub difference: Option<String>,
    /// The revisions that created the base's keys, or an even sample of them.
    pub created: Vec<i64>,
    /// A revision up to which another comparison has found a shared past.
    pub shared_through: i64,
    /// The revision of the vault's first snapshot that has records.
    pub first_snapshot: Option<i64>,
    /// The source's oldest records are the vault's, and it cannot have written them anew.
    pub is_copy: bool,
    /// The source has no keys, or only those that an API server creates by itself.
    pub is_empty: bool,
    /// No state of the vault has a record.
    pub is_vault_empty: bool,
}

/// How the source's history relates to the base's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Relation {
    /// The same history, at or after the base.
    Same,
    /// The same history at an older state: the member lags.
    Behind,
    /// The source continues a state of the vault in another way: it was restored or rolled back.
    Forked,
    /// The source has begun anew, and shares at most its first records.
    Empty,
    /// The source has data, and shares nothing.
    Foreign,
    /// Nothing differs, but the source has compacted the base's last records.
    Unknown,
}

/// The relation and, unless it is `Same`, the reason.
pub fn compare(evidence: &Evidence) -> (Relation, String) {
    let Evidence { base, source, .. } = evidence;
    let Some(reason) = difference(base, source).or_else(|| evidence.difference.clone()) else {
        return if source.raft_index < base.raft_index || source.revision < base.revision {
            (Relation::Behind, positions(base, source))
        } else if source.compact_revision > base.revision && source.highest_common < base.revision {
            (Relation::Unknown, format!("it has compacted revision {}", base.revision))
        } else {
            (Relation::Same, String::new())
        };
    };
    let (fork, (kept, lost)) = (evidence.fork(), evidence.kept_and_lost());
    let holds_snapshot = evidence.first_snapshot.is_some_and(|revision| revision <= fork);
    let may_lack = if holds_snapshot { kept.max(MINORITY) } else { kept };
    let relation = match () {
        () if evidence.is_vault_empty || evidence.is_copy => Relation::Forked,
        () if evidence.is_empty => Relation::Empty,
        () if fork == 0 && source.common == 0 => Relation::Foreign,
        () if lost > may_lack => Relation::Empty,
        () => Relation::Forked,
    };
    (relation, reason)
}

/// Why an unknown relation may hide a loss of data.
#[derive(Debug, Clone, Copy, Default)]
pub struct Doubts {
    /// This agent has seen the source differ, and has not backed it up since.
    pub has_differed: bool,
    /// An agent has refused a cluster with the source's id since the last backup.
    pub was_refused: bool,
    /// The source has fewer than half as many keys as the base.
    pub has_shrunk: bool,
    /// It cannot have begun anew without a difference that shows.
    pub has_old_data: bool,
}

/// What a backup does with a relation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Admission {
    /// It continues the timeline.
    Continue,
    /// It does so too, but keeps the base and raises an alarm.
    Suspect,
    /// The refusal stays, for this reason.
    Refuse(String),
    /// The source needs a new timeline for this reason, which only a fork gets.
    Differs(String),
}

/// Decides what a backup does with a cluster. If the relation is unknown, the keys from the shared
/// past are counted: a refused cluster that has too few of them stays refused. Any other cluster is
/// backed up, since an application may replace most of its keys.
pub fn admit(evidence: &Evidence, doubts: Doubts) -> Admission {
    let Doubts { has_differed, was_refused, has_shrunk, has_old_data } = doubts;
    let ((relation, reason), (kept, lost)) = (compare(evidence), evidence.kept_and_lost());
    let may_be_new = relation == Relation::Unknown && lost > kept && !has_old_data;
    let has_other_keys = evidence.source.has_other_keys();
    match relation {
        Relation::Same if has_other_keys => Admission::Suspect,
        Relation::Same => Admission::Continue,
        _ if may_be_new && (has_differed || was_refused) => Admission::Refuse(reason),
        _ if may_be_new && has_shrunk && lost > 2 * MINORITY => Admission::Suspect,
        Relation::Unknown if has_other_keys && !has_differed => Admission::Suspect,
        Relation::Unknown | Relation::Behind if !has_differed => Admission::Continue,
        _ => Admission::Differs(reason),
    }
}

/// Why the source does not have the base's history.
fn difference(base: &BaseFacts, source: &SourceFacts) -> Option<String> {
    let SourceFacts { common, changed, vanished, appeared, lowest_changed, .. } = *source;
    let (ours, theirs) = (base.cluster_id, source.cluster_id);
    let (has_ids, lag) =
        (ours != 0 && theirs != 0, base.raft_index.saturating_sub(source.raft_index));
    let is_lower = source.revision < base.revision;
    // In one history, index, term and revision grow together.
    let is_out_of_step = match lag {
        0 => is_lower && base.raft_index > 0 || (1..base.raft_term).contains(&source.raft_term),
        _ => source.revision > base.revision,
    };
    let is_many = |count| count > MINORITY.max(common / 10);
    let shares_nothing = common == 0 && source.base_live > 0;
    Some(if has_ids && ours != theirs {
        format!("its cluster id is {theirs:x} and was {ours:x}")
    } else if is_out_of_step || source.linearizable && (is_lower || lag > IDLE_ENTRIES) {
        positions(base, source)
    } else if shares_nothing && changed + vanished + appeared > 0 {
        "none of the records that could be compared is equal".to_owned()
    } else if shares_nothing && !has_ids && source.shared_keys * 2 < source.gone_keys {
        format!("it has only {} of {} keys", source.shared_keys, source.gone_keys)
    } else if is_many(changed) || changed > 0 && lowest_changed > source.highest_common {
        // Corruption strikes here and there. After a rollback, all from some revision on differs.
        format!("it has other records from revision {lowest_changed} on")
    } else if changed > 0 && changed + appeared > common {
        "most of the records that could be compared differ".to_owned()
    } else if lag == 0 && (is_many(vanished) || appeared > MINORITY) {
        format!("{vanished} uncompacted records are missing, and {appeared} old ones appeared")
    } else {
        return None;
    })
}

fn positions(base: &BaseFacts, source: &SourceFacts) -> String {
    let text = |revision, index, term| match index {
        0 => format!("revision {revision}"),
        _ => format!("revision {revision} (raft index {index}, term {term})"),
    };
    let now = text(source.revision, source.raft_index, source.raft_term);
    format!("it is at {now} and was at {}", text(base.revision, base.raft_index, base.raft_term))
}

impl Evidence {
    fn fork(&self) -> i64 {
        self.source.fork().max(self.shared_through)
    }

    /// How many of the base's keys stem from the shared past, and how many do not.
    fn kept_and_lost(&self) -> (u64, u64) {
        let kept = self.created.iter().filter(|created| **created <= self.fork()).count();
        (kept as u64, (self.created.len() - kept) as u64)
    }
}

impl SourceFacts {
    /// Whether the source has no record of the base, and hardly any of its many keys.
    pub(crate) fn has_other_keys(&self) -> bool {
        self.common == 0 && self.gone_keys > (2 * MINORITY).max(10 * self.shared_keys)
    }

    /// The highest revision that both histories certainly share. It is below the first record that
    /// differs or is missing; records above that may be equal by chance.
    pub fn fork(&self) -> i64 {
        let differs = self.lowest_changed.min(self.lowest_vanished);
        self.highest_common.min(differs.saturating_sub(1))
    }
}

#[cfg(test)]
mod tests;
