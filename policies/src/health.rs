//! Whether a cluster is protected. Checks make observations, on any machine; [`assess`] judges
//! them, and every output shows its result.
//!
//! A failure ends only when the same check passes later on the same subject, when the subject is
//! gone, or when the agent that it is about has stopped renewing it. A check that did not run ends
//! nothing.

mod observation;

pub use observation::{Check, Observation, Outcome, Stamp, Subject};

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// What a vault holds. Other snapshots and objects are gone.
#[derive(Debug, Clone, Default)]
pub struct Inventory {
    /// The numbers of the snapshots.
    pub snapshots: BTreeSet<u64>,
    /// Those of them that the vault has given up, whatever a check finds.
    pub given_up: BTreeSet<u64>,
    /// The observed objects, each with the snapshots that need it.
    pub objects: BTreeMap<String, Range<u64>>,
}

/// The observations that still count.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Verdict {
    /// Whether the newest data can be restored.
    pub recoverable: Outcome,
    /// The cluster is not protected. These fail every output.
    pub problems: Vec<Observation>,
    /// These should be corrected, but endanger no backup yet. They fail only `status`.
    pub warnings: Vec<Observation>,
    /// What is not known, and failures of older states. These fail nothing.
    pub notes: Vec<Observation>,
    /// All damage, also that which only older snapshots suffer from.
    pub damage: Vec<Observation>,
    /// The snapshots that do not restore, and so do not count for retention.
    pub broken: BTreeSet<u64>,
}

impl Verdict {
    /// The problems, and then the warnings.
    pub fn failures(&self) -> impl Iterator<Item = &Observation> {
        self.problems.iter().chain(&self.warnings)
    }

    /// The whole answer, which is no better than any of its lines.
    pub fn outcome(&self) -> Outcome {
        let is_unknown = |note: &Observation| note.outcome == Outcome::Unknown;
        match self.recoverable {
            _ if self.failures().next().is_some() => Outcome::Failed,
            Outcome::Passed if self.notes.iter().any(is_unknown) => Outcome::Unknown,
            outcome => outcome,
        }
    }
}

/// Judges all observations. Of several that say the same, the first is kept.
pub fn assess(observations: &[Observation], inventory: &Inventory, now_ms: i64) -> Verdict {
    let newest = inventory.snapshots.last().copied().unwrap_or_default();
    let mut verdict = Verdict { broken: inventory.given_up.clone(), ..Verdict::default() };
    let mut loss = None;
    for found in standing(observations, now_ms) {
        let needed_by = match &found.subject {
            Subject::Snapshot(number) if !inventory.snapshots.contains(number) => continue,
            Subject::Snapshot(number) => *number..number + 1,
            Subject::Object(id) => match inventory.objects.get(id) {
                Some(needed_by) => needed_by.clone(),
                None => continue,
            },
            _ => 0..0,
        };
        let is_damage = matches!(found.check, Check::Integrity | Check::Rebuild);
        if is_damage {
            verdict.damage.push(found.clone());
            verdict.broken.extend(inventory.snapshots.range(needed_by.clone()));
        }
        match &found.subject {
            Subject::Object(_) if !needed_by.contains(&newest) => {}
            Subject::Snapshot(number) if is_damage && *number == newest => loss = Some(found),
            Subject::Snapshot(_) if is_damage => {}
            Subject::Snapshot(_) => verdict.notes.push(found.clone()),
            _ if found.outcome == Outcome::Unknown => verdict.notes.push(found.clone()),
            _ if found.check >= Check::LastBackup => verdict.warnings.push(found.clone()),
            _ => verdict.problems.push(found.clone()),
        }
    }
    // The last drill, if it was of an older state, is a warning already.
    let last = verdict.warnings.iter().find(|found| found.check == Check::LastDrill);
    verdict
        .notes
        .retain(|note| last.is_none_or(|last| !note.check.is_drill() || note.at != last.at));
    let has = |check| verdict.problems.iter().any(|problem| problem.check == check);
    let was_checked =
        |seen: &Observation| (seen.check, seen.outcome) == (Check::NewestState, Outcome::Passed);
    if loss.is_some() || has(Check::NewestState) {
        // A drill that has found the loss is a problem already.
        verdict.problems.extend(loss.filter(|_| !has(Check::Drill)).cloned());
        verdict.recoverable = Outcome::Failed;
    } else if observations.iter().any(was_checked) && !has(Check::Drill) {
        verdict.recoverable = Outcome::Passed;
    }
    verdict
}

/// What has not passed and has not ended, each once, in the order of the checks.
pub fn standing(observations: &[Observation], now_ms: i64) -> Vec<&Observation> {
    let (passes, open): (Vec<_>, Vec<_>) =
        observations.iter().partition(|seen| seen.outcome == Outcome::Passed);
    let mut kept: Vec<&Observation> = Vec::new();
    for found in open.into_iter().filter(|found| found.stands(passes.iter().copied(), now_ms)) {
        // A backup can find several things in the cluster, but a drill or an object has one result.
        let is_stored = matches!(found.subject, Subject::Object(_) | Subject::Snapshot(_));
        let has_one_result = is_stored
            || found.check.is_drill()
            || matches!(
                found.check,
                Check::History | Check::Backup | Check::LastBackup | Check::LastDrill
            );
        let is_same = |known: &&mut &Observation| {
            (known.check, known.outcome) == (found.check, found.outcome)
                && (has_one_result && known.subject == found.subject
                    || !is_stored && !found.check.is_drill() && known.text == found.text)
        };
        match kept.iter_mut().find(is_same) {
            Some(known) if has_one_result && found.at.is_after(known.at) => *known = found,
            Some(_) => {}
            None => kept.push(found),
        }
    }
    kept.sort_by_key(|found| found.check);
    kept
}

impl Observation {
    /// Whether both have the same check and the same subject.
    pub fn is_same_check(&self, other: &Observation) -> bool {
        self.check == other.check && self.subject == other.subject
    }

    /// Whether it has neither expired nor been ended by one of `others`.
    pub fn stands<'a>(&self, others: impl IntoIterator<Item = &'a Self>, now_ms: i64) -> bool {
        let ends_it = |other: &Observation| {
            other.outcome == Outcome::Passed && other.is_same_check(self)
                && other.at.is_after(self.at)
                // A clock that is ahead must not end what is found until then.
                && (other.at.time_ms <= now_ms || other.at.has_other_commit(self.at))
                // An agent takes its own findings back itself.
                && (other.agent == 0 || other.agent != self.agent)
        };
        self.until_ms.is_none_or(|until_ms| now_ms <= until_ms) && !others.into_iter().any(ends_it)
    }
}

#[cfg(test)]
mod tests;
