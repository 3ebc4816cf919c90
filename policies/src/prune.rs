//! Pruning: decides which objects of a vault may be deleted.
//!
//! - An object that was added with commit a and removed with commit r is needed by a kept snapshot
//!   k exactly if a ≤ k < r. An object without an end is in the live set and is never condemned. A
//!   removed object never comes back.
//! - Snapshots are first forgotten, then their objects are condemned, then swept. The grace period
//!   starts with the condemning commit. When it ends, the need for the object is checked again.
//!   Only condemned objects are swept.
//! - The grace period is the configured one (default 72 h) or twice the longest restore measured so
//!   far, whichever is longer.
//! - Deletions are ordered: log, segments, spills, bodies, chain objects, reports, sealing keys,
//!   commits. A crash in between leaves garbage, but never a reference to a missing object.
//! - A sealing key is deleted only if no existing object or commit names it, no writer uses it, and
//!   it is a week old.
//! - Commits are deleted only from the oldest on, below the floor that the head already has. The
//!   floor never passes the newest 256 commits, commits younger than 7 days, or the newest ledger.
//! - `now` is the earlier clock. If the clocks are more than ten minutes apart, nothing is
//!   condemned or swept and the floor stays.

mod floor;
mod pinned;
mod reasons;

pub use floor::{CommitFact, KEPT_COMMITS, next_floor};
pub use pinned::{PinnedBytes, pinned_bytes};
pub use reasons::{CondemnReason, SweepReason, WaitReason};

use crate::clocks::{Agreement, Clocks, Skew};
use crate::duration::millis;
use std::collections::BTreeSet;
use std::time::Duration;

/// The id of an object or a sealing key: 16 random bytes.
pub type Id = [u8; 16];

/// The default grace period.
pub const GRACE: Duration = Duration::from_secs(72 * 3_600);
/// Sealing keys younger than this are kept, since a writer may have sealed data with them and not
/// committed yet. A backup takes six hours at most, so none loses its data key in the middle.
pub const KEPT_KEYS_MS: i64 = 7 * 86_400_000;

/// Kinds of objects, in the order in which they are swept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ObjectKind {
    /// `log/`.
    Log,
    /// `pack/`: merged log objects, needed by the log's window and not by a snapshot.
    Pack,
    /// `seg/`.
    Segment,
    /// `spill/`.
    Spill,
    /// `files/`.
    Files,
    /// `body/`.
    Body,
    /// `page/`: part of the catalogue, needed by the chain and not by a snapshot.
    Page,
    /// `ledger/`: needed by the chain and not by a snapshot.
    Ledger,
    /// `report/`.
    Report,
}

/// Facts about one existing object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectFact {
    /// Its id.
    pub id: Id,
    /// Its kind.
    pub kind: ObjectKind,
    /// Its size as stored.
    pub sealed_bytes: u64,
    /// The commit that added it.
    pub added: u64,
    /// The commit that removed it; `None` if it is in the live set.
    pub removed: Option<u64>,
    /// The time of the commit that condemned it, if it is condemned.
    pub condemned_ms: Option<i64>,
    /// The store does not allow deleting it before this time.
    pub locked_until_ms: Option<i64>,
    /// The keys that it is sealed with.
    pub sealing_keys: Vec<Id>,
}

/// Facts about one sealing key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SealingKeyAge {
    /// Its id.
    pub id: Id,
    /// The time of its creation.
    pub created_ms: i64,
    /// Whether a writer may still seal data with it.
    pub in_use: bool,
}

/// A hold: keeps the objects of a snapshot for a drill or an investigation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hold {
    /// The snapshot.
    pub snapshot: u64,
    /// The end of the hold.
    pub expires_ms: i64,
}

/// Facts from the head of the chain.
#[derive(Debug, Clone, Copy)]
pub struct ChainFacts<'a> {
    /// Numbers of the snapshots that stay in the catalogue.
    pub kept: &'a [u64],
    /// Holds.
    pub holds: &'a [Hold],
    /// All existing objects except commits and sealing keys.
    pub objects: &'a [ObjectFact],
    /// Sealing keys of the chain.
    pub sealing_keys: &'a [SealingKeyAge],
    /// Existing commits, including those below the floor.
    pub commits: &'a [CommitFact],
    /// The floor in the head: the lowest commit number that has to exist.
    pub floor: u64,
    /// The commit of the newest ledger.
    pub ledger: Option<u64>,
    /// How many of the newest commits are kept: [`KEPT_COMMITS`], fewer only in simulations.
    pub kept_commits: u64,
}

/// How long condemned objects are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Grace {
    /// From the configuration.
    pub configured: Duration,
    /// The longest restore that was ever measured for this vault.
    pub longest_restore: Option<Duration>,
}

/// The plan. It only describes what to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PrunePlan {
    /// Objects to condemn with the next commit.
    pub condemn: Vec<Condemned>,
    /// Items to delete now, in this order, after reading the head again.
    pub sweep: Vec<Swept>,
    /// Condemned objects that must still be kept.
    pub waiting: Vec<Waiting>,
    /// The floor for the next commit. Commits below it can be deleted after that commit.
    pub floor: u64,
    /// Set if the clocks are too far apart. Then the plan is empty.
    pub stopped: Option<Skew>,
}

/// An object to condemn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Condemned {
    /// The object.
    pub id: Id,
    /// Its kind.
    pub kind: ObjectKind,
    /// Its size.
    pub sealed_bytes: u64,
    /// The reason.
    pub reason: CondemnReason,
}

/// An item to delete.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    /// An object.
    Object(ObjectKind, Id),
    /// A sealing key's wraps.
    SealingKey(Id),
    /// A commit.
    Commit(u64),
}

/// An item to delete, with the reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Swept {
    /// The item.
    pub target: Target,
    /// Its size, if it is known.
    pub sealed_bytes: u64,
    /// The reason.
    pub reason: SweepReason,
}

/// A condemned object that must still be kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Waiting {
    /// The object.
    pub id: Id,
    /// Its kind.
    pub kind: ObjectKind,
    /// Its size.
    pub sealed_bytes: u64,
    /// The reason.
    pub reason: WaitReason,
}

impl Default for Grace {
    fn default() -> Grace {
        Grace { configured: GRACE, longest_restore: None }
    }
}

impl Grace {
    /// The configured grace period or twice the longest restore, whichever is longer.
    pub fn length(&self) -> Duration {
        let twice =
            self.longest_restore.map_or(Duration::ZERO, |longest| longest.saturating_mul(2));
        self.configured.max(twice)
    }
}

/// Decides what to condemn and what to sweep.
pub fn plan(chain: ChainFacts<'_>, grace: Grace, clocks: Clocks) -> PrunePlan {
    let mut plan = PrunePlan {
        condemn: Vec::new(),
        sweep: Vec::new(),
        waiting: Vec::new(),
        floor: chain.floor,
        stopped: None,
    };
    if let Agreement::Stop(skew) = clocks.agreement() {
        plan.stopped = Some(skew);
        return plan;
    }
    let now_ms = clocks.now_ms();
    let needs = NeededSnapshots::new(chain, now_ms);
    for object in chain.objects {
        decide(object, &needs, millis(grace.length()), now_ms, &mut plan);
    }
    let going: BTreeSet<Target> = plan.sweep.iter().map(|swept| swept.target).collect();
    assert!(going.len() == plan.sweep.len(), "an object is listed twice");
    plan.sweep.extend(sealing_keys(chain, now_ms));
    plan.sweep.extend(commits(chain));
    plan.sweep.sort_by_key(|swept| swept.target);
    plan.floor = next_floor(&chain, now_ms);
    plan
}

fn decide(
    object: &ObjectFact,
    needs: &NeededSnapshots,
    grace_ms: i64,
    now_ms: i64,
    plan: &mut PrunePlan,
) {
    let ObjectFact { id, kind, sealed_bytes, added, .. } = *object;
    let needed = needs.by(object);
    let Some(condemned_ms) = object.condemned_ms else {
        if let (Some(removed), None) = (object.removed, needed) {
            let reason = match kind {
                ObjectKind::Page | ObjectKind::Ledger => CondemnReason::Superseded { removed },
                _ => CondemnReason::NoKeptSnapshot { added, removed },
            };
            plan.condemn.push(Condemned { id, kind, sealed_bytes, reason });
        }
        return;
    };
    let due_ms = condemned_ms.saturating_add(grace_ms);
    let locked_ms = object.locked_until_ms.filter(|until| *until > now_ms);
    let wait = match (needed, locked_ms) {
        (Some(snapshot), _) => Some(WaitReason::Needed { snapshot }),
        (None, _) if object.removed.is_none() => Some(WaitReason::InLiveSet),
        // No grace needs no clock: that of a bucket has whole seconds.
        (None, _) if grace_ms > 0 && due_ms > now_ms => {
            Some(WaitReason::Grace { left_ms: due_ms - now_ms })
        }
        (None, Some(until_ms)) => Some(WaitReason::Locked { until_ms }),
        (None, None) => None,
    };
    match wait {
        Some(reason) => plan.waiting.push(Waiting { id, kind, sealed_bytes, reason }),
        None => {
            let reason = SweepReason::GraceOver { since_ms: now_ms.saturating_sub(condemned_ms) };
            let target = Target::Object(kind, id);
            plan.sweep.push(Swept { target, sealed_bytes, reason });
        }
    }
}

/// The snapshots whose objects are needed: kept ones and those with a hold.
struct NeededSnapshots {
    numbers: Vec<u64>,
}

impl NeededSnapshots {
    fn new(chain: ChainFacts<'_>, now_ms: i64) -> NeededSnapshots {
        let held = chain.holds.iter().filter(|hold| hold.expires_ms > now_ms);
        let mut numbers: Vec<u64> = chain.kept.to_vec();
        numbers.extend(held.map(|hold| hold.snapshot));
        numbers.sort_unstable();
        numbers.dedup();
        NeededSnapshots { numbers }
    }

    /// The first snapshot that needs the object.
    fn by(&self, object: &ObjectFact) -> Option<u64> {
        if matches!(object.kind, ObjectKind::Page | ObjectKind::Ledger | ObjectKind::Pack) {
            return None;
        }
        let at = self.numbers.partition_point(|number| *number < object.added);
        let first = self.numbers.get(at).copied()?;
        object.removed.is_none_or(|removed| first < removed).then_some(first)
    }
}

/// Sealing keys that no object or commit names. Objects that are deleted in the same plan still
/// count.
fn sealing_keys(chain: ChainFacts<'_>, now_ms: i64) -> Vec<Swept> {
    let by_objects = chain.objects.iter().flat_map(|object| object.sealing_keys.iter().copied());
    let by_commits = chain.commits.iter().map(|commit| commit.index_key);
    let named: BTreeSet<Id> = by_objects.chain(by_commits).collect();
    let goes = |key: &&SealingKeyAge| {
        let old = now_ms.saturating_sub(key.created_ms) >= KEPT_KEYS_MS;
        !key.in_use && old && !named.contains(&key.id)
    };
    let swept = |key: &SealingKeyAge| Swept {
        target: Target::SealingKey(key.id),
        sealed_bytes: 0,
        reason: SweepReason::NothingNames,
    };
    chain.sealing_keys.iter().filter(goes).map(swept).collect()
}

/// Commits below the floor in the head.
fn commits(chain: ChainFacts<'_>) -> Vec<Swept> {
    let newest = chain.commits.iter().map(|commit| commit.number).max().unwrap_or(0);
    let goes = |commit: &&CommitFact| {
        commit.number < chain.floor && commit.number.saturating_add(chain.kept_commits) <= newest
    };
    let swept = |commit: &CommitFact| Swept {
        target: Target::Commit(commit.number),
        sealed_bytes: commit.sealed_bytes,
        reason: SweepReason::BelowFloor { floor: chain.floor },
    };
    chain.commits.iter().filter(goes).map(swept).collect()
}

#[cfg(test)]
mod tests;
