//! Retention: decides for each snapshot whether to keep it, with all reasons.
//!
//! - Snapshots are ordered by number, never by time. Each rule keeps the newest snapshot, by
//!   number, of each of its newest periods.
//! - Never forgotten: the newest snapshot, the newest restorable one, the newest of those with the
//!   highest proven level, and pinned ones. The newest snapshot of each older timeline is also kept
//!   for a while.
//! - A snapshot that is not restorable does not count for any rule. It is kept as long as it would
//!   be if it were whole, so known damage never makes a policy forget more. If no snapshot is
//!   restorable, nothing is forgotten.
//! - A snapshot from the future (later than the clocks allow, see [`Clocks::latest_ms`]) is kept,
//!   and does not count for any rule until its time has come.
//! - `now` is the earlier clock. If the clocks are more than ten minutes apart, nothing is
//!   forgotten.
//! - Evaluating the kept snapshots again keeps all of them. A newer snapshot never brings a
//!   forgotten one back.
//! - The rules with a count keep at most the sum of their counts.

mod flood;
mod policy;
mod reasons;

pub use flood::{keep_through_flood, without_backdating};
pub use policy::{LINEAGES, RECENT, RetentionPolicy};
pub use reasons::{ForgetReason, KeepReason, Outcome, RetentionDecision, Rule};

use crate::clocks::{Agreement, Clocks};
use crate::duration::millis;
use crate::zone::Zone;
use jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet};

/// Facts about one snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotFact {
    /// The number of its commit, which defines the order of snapshots.
    pub number: u64,
    /// The time of its commit, milliseconds since 1970-01-01T00:00:00Z.
    pub time_ms: i64,
    /// Its logical revision; only for output.
    pub revision: i64,
    /// The highest proven level, L0 to L7, if any.
    pub proven_level: Option<u8>,
    /// Its timeline; empty if unknown.
    pub timeline: Vec<u8>,
    /// Whether it can be restored: no missing or damaged part is known.
    pub restorable: bool,
    /// The operator's pin, if there is one.
    pub pin: Option<Pin>,
}

/// A pin: an operator's request to keep a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pin {
    /// The operator's reason.
    pub reason: String,
    /// The end of the pin, milliseconds since 1970-01-01T00:00:00Z; `None` if it has none.
    pub expires_ms: Option<i64>,
}

/// Decides for all snapshots. The decisions are sorted by number, whatever the order of
/// `snapshots`.
pub fn evaluate(
    snapshots: &[SnapshotFact],
    policy: &RetentionPolicy,
    clocks: Clocks,
    zone: &Zone,
) -> Vec<RetentionDecision> {
    let mut ordered: Vec<&SnapshotFact> = snapshots.iter().collect();
    ordered.sort_by_key(|fact| fact.number);
    let mut evaluation = Evaluation::evaluate(&ordered, policy, clocks, zone);
    if snapshots.iter().any(|fact| !fact.restorable) {
        let whole = |fact: &&SnapshotFact| SnapshotFact { restorable: true, ..(*fact).clone() };
        let whole: Vec<SnapshotFact> = ordered.iter().map(whole).collect();
        let whole: Vec<&SnapshotFact> = whole.iter().collect();
        evaluation.spare_damaged(Evaluation::evaluate(&whole, policy, clocks, zone));
    }
    let decisions = evaluation.decisions();
    assert_eq!(decisions.len(), snapshots.len(), "each snapshot has one decision");
    assert!(
        decisions.is_empty() || decisions.iter().any(RetentionDecision::is_kept),
        "at least one snapshot is always kept"
    );
    decisions
}

/// The reasons collected for one snapshot.
#[derive(Default)]
struct Collected {
    keep: Vec<KeepReason>,
    forget: Vec<ForgetReason>,
}

struct Evaluation<'a> {
    ordered: &'a [&'a SnapshotFact],
    policy: &'a RetentionPolicy,
    now_ms: i64,
    /// Snapshots with a later time are from the future.
    latest_ms: i64,
    collected: Vec<Collected>,
    /// Positions in `ordered` of the snapshots that count for rules, newest first.
    counted: Vec<usize>,
}

impl<'a> Evaluation<'a> {
    fn new(ordered: &'a [&'a SnapshotFact], policy: &'a RetentionPolicy, clocks: Clocks) -> Self {
        let (now_ms, latest_ms) = (clocks.now_ms(), clocks.latest_ms());
        let counts = |at: &usize| ordered[*at].restorable && ordered[*at].time_ms <= latest_ms;
        let counted = (0..ordered.len()).rev().filter(counts).collect();
        let collected = ordered.iter().map(|_| Collected::default()).collect();
        Evaluation { ordered, policy, now_ms, latest_ms, collected, counted }
    }

    /// Applies all rules.
    fn evaluate(
        ordered: &'a [&'a SnapshotFact],
        policy: &'a RetentionPolicy,
        clocks: Clocks,
        zone: &Zone,
    ) -> Self {
        let mut evaluation = Evaluation::new(ordered, policy, clocks);
        evaluation.protect(clocks);
        evaluation.pins();
        evaluation.older_timelines();
        evaluation.rules(zone);
        evaluation
    }

    /// Keeps damaged snapshots for the reasons that apply in `whole`, where no snapshot is damaged.
    /// The lost object may exist in another copy of the store, and the rest of the snapshot can
    /// still be read.
    fn spare_damaged(&mut self, whole: Evaluation<'_>) {
        for (at, collected) in whole.collected.into_iter().enumerate() {
            if let Some(reason) = collected.keep.into_iter().next()
                && !self.ordered[at].restorable
                && self.collected[at].keep.is_empty()
            {
                self.keep(at, KeepReason::Damaged { otherwise: Box::new(reason) });
            }
        }
    }

    fn keep(&mut self, at: usize, reason: KeepReason) {
        self.collected[at].keep.push(reason);
    }

    fn forget(&mut self, at: usize, reason: ForgetReason) {
        self.collected[at].forget.push(reason);
    }

    /// Applies the protections that do not depend on the policy.
    fn protect(&mut self, clocks: Clocks) {
        let restorable = |at: &usize| self.ordered[*at].restorable;
        let all = || (0..self.ordered.len()).rev();
        let newest = all().next();
        let last_restorable = all().find(restorable);
        let last_of_the_past = self.counted.first().copied();
        let proven = all()
            .rev()
            .filter(restorable)
            .filter_map(|at| self.ordered[at].proven_level.map(|level| (level, at)))
            // L7 depends on the keys that a drill was given, so it outranks no later L6.
            .max_by_key(|(level, at)| ((*level).min(6), *at));
        if let Some(at) = newest {
            self.keep(at, KeepReason::Newest);
        }
        for at in last_restorable.into_iter().chain(last_of_the_past) {
            if !self.collected[at].keep.contains(&KeepReason::LastRestorable) {
                self.keep(at, KeepReason::LastRestorable);
            }
        }
        if let Some((level, at)) = proven {
            self.keep(at, KeepReason::Proven { level });
        }
        for at in 0..self.ordered.len() {
            let time_ms = self.ordered[at].time_ms;
            if time_ms > self.latest_ms {
                let ahead_ms = time_ms.saturating_sub(self.now_ms);
                self.keep(at, KeepReason::Future { ahead_ms });
            }
            if let Agreement::Stop(skew) = clocks.agreement() {
                self.keep(at, KeepReason::ClocksDisagree(skew));
            }
            if last_restorable.is_none() {
                self.keep(at, KeepReason::NoneRestorable);
            }
            if !self.ordered[at].restorable {
                self.forget(at, ForgetReason::NotRestorable);
            }
        }
    }

    fn pins(&mut self) {
        for at in 0..self.ordered.len() {
            let Some(pin) = self.ordered[at].pin.clone() else { continue };
            match pin.expires_ms {
                Some(expired_ms) if expired_ms <= self.now_ms => {
                    let ago_ms = self.now_ms.saturating_sub(expired_ms);
                    self.forget(at, ForgetReason::PinExpired { reason: pin.reason, ago_ms });
                }
                expires_ms => {
                    self.keep(at, KeepReason::Pinned { reason: pin.reason, expires_ms });
                }
            }
        }
    }

    /// Keeps the newest restorable snapshot of each older timeline for a while.
    fn older_timelines(&mut self) {
        let kept = self.policy.lineages;
        let mut seen: BTreeSet<&[u8]> = BTreeSet::new();
        seen.extend(self.ordered.last().map(|newest| &newest.timeline[..]));
        for at in (0..self.ordered.len()).rev() {
            let fact = self.ordered[at];
            let age_ms = self.now_ms.saturating_sub(fact.time_ms);
            if fact.restorable && seen.insert(&fact.timeline) && age_ms < millis(kept) {
                self.keep(at, KeepReason::OlderTimeline { age_ms, kept });
            }
        }
    }

    fn rules(&mut self, zone: &Zone) {
        self.last();
        self.within();
        for rule in Rule::ALL {
            self.buckets(rule, zone);
        }
    }

    fn last(&mut self) {
        let of = self.policy.last;
        for (at, position) in self.counted.clone().into_iter().zip(1u32..) {
            if position <= of {
                self.keep(at, KeepReason::Last { position, of });
            } else if of > 0 {
                self.forget(at, ForgetReason::BeyondLast { of });
            }
        }
    }

    fn within(&mut self) {
        let Some(within) = self.policy.within else { return };
        for at in 0..self.ordered.len() {
            if self.ordered[at].time_ms > self.latest_ms {
                continue;
            }
            let age_ms = self.now_ms.saturating_sub(self.ordered[at].time_ms).max(0);
            if age_ms < millis(within) {
                self.keep(at, KeepReason::Within { age_ms, within });
            } else {
                self.forget(at, ForgetReason::Older { age_ms, within });
            }
        }
    }

    fn buckets(&mut self, rule: Rule, zone: &Zone) {
        let count = rule.count(self.policy) as usize;
        if count == 0 {
            return;
        }
        let mut taken: BTreeMap<String, u64> = BTreeMap::new();
        for at in self.counted.clone() {
            let fact = self.ordered[at];
            let label = rule.label(clamped(fact.time_ms), zone);
            if let Some(by) = taken.get(&label) {
                let by = *by;
                self.forget(at, ForgetReason::Outranked { rule, label, by });
            } else if taken.len() < count {
                taken.insert(label.clone(), fact.number);
                self.keep(at, KeepReason::Bucket { rule, label });
            } else {
                self.forget(
                    at,
                    ForgetReason::BeyondBuckets { rule, count: rule.count(self.policy) },
                );
            }
        }
    }

    fn decisions(self) -> Vec<RetentionDecision> {
        let outcome = |collected: Collected| {
            if collected.keep.is_empty() {
                Outcome::Forget(collected.forget)
            } else {
                Outcome::Keep(collected.keep)
            }
        };
        let facts = self.ordered.iter().zip(self.collected);
        facts
            .map(|(fact, collected)| RetentionDecision {
                number: fact.number,
                outcome: outcome(collected),
            })
            .collect()
    }
}

/// Converts a time. Times outside of the supported range become its ends.
fn clamped(time_ms: i64) -> Timestamp {
    let end = if time_ms < 0 { Timestamp::MIN } else { Timestamp::MAX };
    Timestamp::from_millisecond(time_ms).unwrap_or(end)
}

#[cfg(test)]
mod tests;
