//! The facts about a chain that the retention and prune rules need, and the decision which
//! snapshots are kept.
//!
//! A snapshot with a hold counts as pinned. Sealing keys are left out, because another rule retires
//! and drops them.

use super::PruneOptions;
use super::expiry::{first_needed, last_base};
use crate::chain::Chain;
use crate::proto::{self, CatalogueEntry, ObjectKind, ObjectRef};
use holdfast_policies::clocks::Clocks;
use holdfast_policies::prune::{
    ChainFacts, CommitFact, Hold, ObjectFact, ObjectKind as PolicyKind,
};
use holdfast_policies::retention::{
    KeepReason, Pin, RetentionDecision, RetentionPolicy, SnapshotFact, evaluate,
    keep_through_flood, without_backdating,
};
use holdfast_policies::zone::Zone;
use std::time::Duration;

/// The facts that the prune rules need.
pub(super) struct Facts {
    pub(super) objects: Vec<ObjectFact>,
    holds: Vec<Hold>,
}

impl Facts {
    pub(super) fn of(chain: &Chain) -> Facts {
        let sealing_keys = |object: &ObjectRef| {
            let ids = [&object.data_key_id, &object.index_key_id];
            ids.into_iter().filter_map(|id| id[..].try_into().ok()).collect()
        };
        let objects = chain.state().objects().iter().filter_map(|(id, stored)| {
            Some(ObjectFact {
                id: *id.as_bytes(),
                kind: policy_kind(stored.object.kind())?,
                sealed_bytes: stored.object.size_bytes,
                added: stored.added,
                removed: stored.removed,
                condemned_ms: stored.condemned.map(|condemned| condemned.time_ms),
                locked_until_ms: None,
                sealing_keys: sealing_keys(&stored.object),
            })
        });
        let hold =
            |hold: &proto::Hold| Hold { snapshot: hold.snapshot, expires_ms: hold.expires_ms };
        Facts { objects: objects.collect(), holds: chain.head().holds.iter().map(hold).collect() }
    }

    pub(super) fn chain<'a>(
        &'a self,
        chain: &Chain,
        kept: &'a [u64],
        commits: &'a [CommitFact],
    ) -> ChainFacts<'a> {
        let head = chain.head();
        ChainFacts {
            kept,
            holds: &self.holds,
            objects: &self.objects,
            // Sealing keys are retired and dropped by their own rule, in two commits.
            sealing_keys: &[],
            commits,
            floor: head.floor,
            ledger: head.ledger.as_ref().map(|ledger| ledger.number),
            kept_commits: chain.access().limits().kept_commits,
        }
    }
}

fn policy_kind(kind: ObjectKind) -> Option<PolicyKind> {
    Some(match kind {
        ObjectKind::Segment => PolicyKind::Segment,
        ObjectKind::Spill => PolicyKind::Spill,
        ObjectKind::Body => PolicyKind::Body,
        ObjectKind::Page => PolicyKind::Page,
        ObjectKind::Ledger => PolicyKind::Ledger,
        ObjectKind::Report => PolicyKind::Report,
        ObjectKind::Files => PolicyKind::Files,
        ObjectKind::Log => PolicyKind::Log,
        ObjectKind::Pack => PolicyKind::Pack,
        ObjectKind::Unspecified | ObjectKind::Commit | ObjectKind::Status => return None,
    })
}

pub(super) fn object_kind(kind: PolicyKind) -> Option<ObjectKind> {
    Some(match kind {
        PolicyKind::Segment => ObjectKind::Segment,
        PolicyKind::Spill => ObjectKind::Spill,
        PolicyKind::Body => ObjectKind::Body,
        PolicyKind::Page => ObjectKind::Page,
        PolicyKind::Ledger => ObjectKind::Ledger,
        PolicyKind::Report => ObjectKind::Report,
        PolicyKind::Files => ObjectKind::Files,
        PolicyKind::Pack => ObjectKind::Pack,
        PolicyKind::Log => return None,
    })
}

/// Decides for each snapshot whether it is kept. One with a hold counts as pinned.
pub(super) fn verdicts(
    chain: &Chain,
    options: &PruneOptions,
    clocks: Clocks,
) -> Vec<RetentionDecision> {
    decide(chain, chain.catalogue().entries(), options, clocks)
}

/// The snapshots that the policy keeps, although a commit has forgotten them.
pub(super) fn spared(chain: &Chain, options: &PruneOptions, clocks: Clocks) -> Vec<u64> {
    let forgotten = &options.precautions.forgotten;
    let all = decide(chain, chain.catalogue().entries().chain(forgotten), options, clocks);
    let kept = all.iter().filter(|verdict| verdict.is_kept()).map(|verdict| verdict.number);
    kept.filter(|number| forgotten.iter().any(|entry| entry.number == *number)).collect()
}

fn decide<'e>(
    chain: &Chain,
    entries: impl Iterator<Item = &'e CatalogueEntry>,
    options: &PruneOptions,
    clocks: Clocks,
) -> Vec<RetentionDecision> {
    let head = chain.head();
    let first_needed = first_needed(chain, options, clocks.now_ms());
    let ends =
        head.log_epochs().iter().filter_map(|epoch| last_base(chain, &epoch.timeline_id, options));
    let ends = Vec::from_iter(ends.map(|base| base.number));
    let facts: Vec<SnapshotFact> = entries
        .map(|entry| {
            let number = entry.number;
            let pin = head.pins.iter().find(|pin| pin.snapshot == number);
            let hold = head.holds.iter().filter(|hold| hold.snapshot == number);
            let hold = hold.max_by_key(|hold| hold.expires_ms);
            let pinned = pin.map(|pin| Pin {
                reason: pin.reason.clone(),
                expires_ms: (pin.expires_ms != 0).then_some(pin.expires_ms),
            });
            let held = hold.map(|hold| Pin {
                reason: format!("held: {}", hold.reason),
                expires_ms: Some(hold.expires_ms),
            });
            let forever = pinned.as_ref().is_some_and(|pin| pin.expires_ms.is_none());
            let later = |pin: &Pin| pin.expires_ms.unwrap_or(i64::MAX);
            let longest = [pinned.clone(), held].into_iter().flatten().max_by_key(later);
            let in_window = first_needed
                .filter(|first| *first <= number && !options.replaced.contains(&number))
                .map(|_| Pin {
                    reason: "the revision log's window needs it".to_owned(),
                    expires_ms: None,
                });
            let before_end = ends.contains(&number).then(|| Pin {
                reason: "the log after it holds the last state of an older timeline".to_owned(),
                expires_ms: None,
            });
            let level = entry.proven_level.checked_sub(1);
            SnapshotFact {
                number,
                time_ms: entry.time_ms,
                revision: entry.revision,
                proven_level: level.and_then(|level| u8::try_from(level).ok()),
                timeline: entry.timeline_id.to_vec(),
                restorable: !options.broken.contains(&number),
                pin: if forever { pinned } else { in_window.or(before_end).or(longest) },
            }
        })
        .collect();
    let corrected = without_backdating(&facts, clocks);
    let by = |policy: &RetentionPolicy, zone: &Zone, intervals: &[Duration]| {
        let mut verdicts = evaluate(&facts, policy, clocks, zone);
        for &interval in intervals {
            keep_through_flood(&mut verdicts, &facts, policy.last, interval);
            if let Some(corrected) = &corrected {
                let mut theirs = evaluate(corrected, policy, clocks, zone);
                keep_through_flood(&mut theirs, corrected, policy.last, interval);
                keep_too(&mut verdicts, &theirs, &KeepReason::BeforeBackdated);
            }
        }
        verdicts
    };
    let mut verdicts = by(&options.policy, &options.zone, &options.precautions.intervals);
    for earlier in &options.precautions.earlier {
        let theirs = by(&earlier.retention, &earlier.zone, &[earlier.interval()]);
        keep_too(&mut verdicts, &theirs, &KeepReason::EarlierPolicy);
    }
    let is_spared = |number| {
        number < options.precautions.spared_below && chain.catalogue().get(number).is_some()
    };
    for verdict in verdicts.iter_mut().filter(|verdict| is_spared(verdict.number)) {
        verdict.keep_anyway(KeepReason::BeforeDefault);
    }
    verdicts
}

/// Keeps what `others`, which are about the same snapshots, keep.
fn keep_too(verdicts: &mut [RetentionDecision], others: &[RetentionDecision], reason: &KeepReason) {
    for (own, _) in verdicts.iter_mut().zip(others).filter(|(_, other)| other.is_kept()) {
        own.keep_anyway(reason.clone());
    }
}
