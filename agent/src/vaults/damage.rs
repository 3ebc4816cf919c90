//! Missing and damaged objects, remembered until no snapshot depends on them.
//!
//! They are found when a round verifies what it stored, by a drill that fails, when a round
//! compares records, and by `vault check` and `drill` on the node, which leave a note in the state
//! directory.
//!
//! - While the newest snapshot needs one of them, the agent's health is not "ok".
//! - The next round stores their content again.
//! - A snapshot that needs one of them does not take the place of a good one in a retention rule;
//!   it is kept as long as a good one would be. The object is checked again before that.
//! - Each check of a store reads those again that its newest state needs, and raises the alarm.

use holdfast_restore::drill::{self, DrillReport};
use holdfast_vault::chain::{Chain, ChainError};
use holdfast_vault::check::{CheckFinding, CheckOptions, Level};
use holdfast_vault::copy::has_digest;
use holdfast_vault::format::ObjectId;
use holdfast_vault::log::Log;
use holdfast_vault::proto::ObjectKind;
use holdfast_vault::vault::Vault;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The number of objects that are remembered at most.
const MOST: usize = 1000;

/// The newest log objects that one search adds.
const MOST_OF_LOG: usize = 16;

/// A missing or damaged object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DamagedObject {
    /// Its id, 32 hex digits; for a log object, its name.
    pub id: String,
    /// What is wrong with it.
    pub detail: String,
    /// Whether the newest snapshot no longer needs it.
    #[serde(default)]
    pub repaired: bool,
}

impl DamagedObject {
    /// An object that is missing or damaged for this reason.
    pub fn new(id: ObjectId, detail: impl Into<String>) -> DamagedObject {
        DamagedObject { id: id.to_string(), detail: detail.into(), repaired: false }
    }
}

/// The findings of a check that concern objects which a round can store again.
pub fn of_findings(chain: &Chain, findings: &[CheckFinding]) -> Vec<DamagedObject> {
    let object = |finding: &CheckFinding| {
        let (kind, id) = chain.access().names().parse_object(&finding.object)?;
        let kinds = [ObjectKind::Segment, ObjectKind::Spill, ObjectKind::Body];
        kinds.contains(&kind).then(|| DamagedObject::new(id, &finding.detail))
    };
    findings.iter().filter_map(object).collect()
}

/// The damaged objects that reading `log` has met.
pub fn of_log(chain: &Chain, log: &Log) -> Vec<DamagedObject> {
    let object = |((epoch, number), detail)| DamagedObject {
        id: chain.access().names().log(epoch, number),
        detail,
        repaired: true,
    };
    log.damaged().into_iter().rev().take(MOST_OF_LOG).map(object).collect()
}

/// The snapshot's number, if the drill failed at a level at which its objects can be the cause.
pub fn suspected_by(report: &DrillReport) -> Option<u64> {
    let failure = report.failure.as_ref()?;
    (failure.level <= drill::Level::L3).then_some(report.snapshot)
}

/// Checks every byte that snapshot `number` needs.
///
/// # Errors
/// The store cannot be read.
pub async fn search(vault: &mut Vault, number: u64) -> Result<Vec<DamagedObject>, ChainError> {
    let options = CheckOptions { level: Level::L1, snapshots: [number].into() };
    let report = vault.check(&options).await?;
    Ok(of_findings(vault.chain(), &report.findings))
}

/// Their ids.
pub fn ids(damaged: &[DamagedObject]) -> BTreeSet<ObjectId> {
    damaged.iter().filter_map(|one| one.id.parse().ok()).collect()
}

/// Adds objects that are not in the list yet.
pub fn add(known: &mut Vec<DamagedObject>, found: impl IntoIterator<Item = DamagedObject>) {
    for one in found {
        if known.len() < MOST && !known.iter().any(|old| old.id == one.id) {
            known.push(one);
        }
    }
}

/// Marks objects that the newest snapshot no longer needs, and removes those that the chain no
/// longer refers to.
pub fn update(known: &mut Vec<DamagedObject>, chain: &Chain) {
    let newest = chain.catalogue().latest().map_or(0, |newest| newest.number);
    let objects = chain.state().objects();
    known.retain_mut(|one| {
        if let Some(place) = chain.access().names().parse_log(&one.id) {
            return !chain.head().has_expired(place);
        }
        let id: Option<ObjectId> = one.id.parse().ok();
        let extant = id.and_then(|id| objects.get(&id));
        one.repaired = extant.is_none_or(|extant| !extant.is_needed_by(newest));
        extant.is_some()
    });
}

/// A message for each object that the newest snapshot needs.
pub fn unrepaired_messages(known: &[DamagedObject]) -> Vec<String> {
    let message = |one: &DamagedObject| {
        format!("object {}: {}; the next round stores its content again", one.id, one.detail)
    };
    known.iter().filter(|one| !one.repaired).map(message).collect()
}

/// Checks again the objects that a snapshot needs. Gives those that are still damaged, and the ids
/// of those that are intact: they were brought back, or the store had given a wrong answer.
pub async fn confirm(vault: &Vault, known: &[DamagedObject]) -> (Vec<DamagedObject>, Vec<String>) {
    let (mut confirmed, mut intact) = (Vec::new(), Vec::new());
    for one in known {
        let id: Option<ObjectId> = one.id.parse().ok();
        let extant = id.and_then(|id| vault.chain().state().objects().get_key_value(&id));
        let Some((id, extant)) = extant else { continue };
        if broken(std::slice::from_ref(one), vault.chain()).is_empty() {
            continue;
        }
        let name = vault.access().names().object(extant.object.kind(), *id);
        match has_digest(vault.store(), &name, &extant.object.sha256).await {
            Ok(true) => intact.push(one.id.clone()),
            Ok(false) => confirmed.push(one.clone()),
            Err(_) => {}
        }
    }
    (confirmed, intact)
}

/// The snapshots that need one of these objects.
pub fn broken(known: &[DamagedObject], chain: &Chain) -> BTreeSet<u64> {
    let objects = chain.state().objects();
    let damaged: Vec<_> = ids(known).into_iter().filter_map(|id| objects.get(&id)).collect();
    let numbers = chain.catalogue().numbers().into_iter();
    numbers.filter(|number| damaged.iter().any(|extant| extant.is_needed_by(*number))).collect()
}
