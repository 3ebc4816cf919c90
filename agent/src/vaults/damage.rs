//! Missing and damaged objects, remembered until no snapshot depends on them.
//!
//! Backups, drills and `vault check` find them. The next backup stores their content again.

use holdfast_policies::health::{Check, Observation, Outcome, Stamp, Subject, Verdict, assess};
use holdfast_restore::drill::{self, DrillReport};
use holdfast_restore::evidence::{inventory, object_name};
use holdfast_vault::chain::{Chain, ChainError};
use holdfast_vault::check::{CheckFinding, CheckOptions, Level};
use holdfast_vault::format::ObjectId;
use holdfast_vault::log::{Log, Place};
use holdfast_vault::proto::ObjectKind;
use holdfast_vault::restorable::KINDS;
use holdfast_vault::store::Condition;
use holdfast_vault::vault::Vault;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The number of objects that are remembered at most.
const MOST: usize = 1000;

/// The newest log objects that one search adds.
const MOST_OF_LOG: usize = 16;

/// A missing or damaged object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DamagedObject {
    /// Its id, 32 hex digits; for a log object or a pack, its name.
    pub id: String,
    /// What is wrong with it.
    pub detail: String,
    /// Whether the newest snapshot no longer needs it.
    #[serde(default)]
    pub repaired: bool,
    /// When it was found.
    #[serde(default)]
    pub found: Stamp,
}

impl DamagedObject {
    /// An object that was `found` missing or damaged for this reason.
    pub fn new(id: ObjectId, detail: impl Into<String>, found: Stamp) -> DamagedObject {
        DamagedObject { id: id.to_string(), detail: detail.into(), repaired: false, found }
    }

    /// This damage as a failed observation.
    pub fn observation(&self) -> Observation {
        let (subject, at) = (Subject::Object(self.id.clone()), self.found);
        Observation {
            at,
            since_ms: at.time_ms,
            ..Observation::failed(Check::Integrity, subject, &self.detail)
        }
    }

    pub(crate) fn of(seen: &Observation) -> Option<DamagedObject> {
        let (Subject::Object(id), Outcome::Failed) = (&seen.subject, seen.outcome) else {
            return None;
        };
        Some(DamagedObject {
            id: id.clone(),
            detail: seen.text.clone(),
            repaired: false,
            found: seen.at,
        })
    }
}

/// The chain's newest commit and the present time.
pub fn stamp(chain: &Chain) -> Stamp {
    Stamp { commit: chain.head().number, time_ms: chain.access().clock().now_ms() }
}

/// The findings of a check that concern packs, or objects which a backup can store again.
pub fn of_findings(chain: &Chain, findings: &[CheckFinding]) -> Vec<DamagedObject> {
    findings.iter().filter_map(|found| of_object(chain, &found.object, &found.detail)).collect()
}

/// The damaged objects for these names of objects that cannot be read.
pub fn of_unreadable(chain: &Chain, names: &[String]) -> Vec<DamagedObject> {
    let detail = |name: &String| format!("{name} is missing or damaged");
    let others = names.iter().filter_map(|name| of_object(chain, name, &detail(name)));
    let logs = names.iter().rev().filter(|name| chain.access().names().parse_log(name).is_some());
    let logs = logs.take(MOST_OF_LOG).map(|name| of_name(chain, name.clone(), detail(name)));
    logs.chain(others).take(MOST).collect()
}

fn of_object(chain: &Chain, name: &str, detail: &str) -> Option<DamagedObject> {
    let (kind, id) = chain.access().names().parse_object(name)?;
    if kind == ObjectKind::Pack {
        return Some(of_name(chain, name.to_owned(), detail.to_owned()));
    }
    KINDS.contains(&kind).then(|| DamagedObject::new(id, detail, stamp(chain)))
}

/// The damaged objects that reading `log` has met.
pub fn of_log(chain: &Chain, log: &Log) -> Vec<DamagedObject> {
    newest_of_log(chain, log, log.damaged())
}

/// The damaged objects of `log`, but of consecutive ones only the first, which is enough to end a
/// route.
pub(crate) fn holes_of_log(chain: &Chain, log: &Log) -> Vec<DamagedObject> {
    let (mut damaged, mut previous) = (log.damaged(), None);
    damaged.retain(|&(epoch, number), _| {
        previous.replace((epoch, number + 1)) != Some((epoch, number))
    });
    newest_of_log(chain, log, damaged)
}

/// The newest of the `damaged` log objects. A lost pack stands for the objects in it.
fn newest_of_log(chain: &Chain, log: &Log, damaged: BTreeMap<Place, String>) -> Vec<DamagedObject> {
    let own = damaged.into_iter().rev().filter(|(place, _)| log.packs().of(*place).is_none());
    let own =
        own.map(|((epoch, number), detail)| (chain.access().names().log(epoch, number), detail));
    let all = own.take(MOST_OF_LOG).chain(log.lost_packs().into_iter().take(MOST_OF_LOG));
    all.map(|(name, detail)| of_name(chain, name, detail)).collect()
}

/// A damaged log object or pack, by its name. No snapshot needs it, so it counts as repaired.
fn of_name(chain: &Chain, id: String, detail: String) -> DamagedObject {
    DamagedObject { id, detail, repaired: true, found: stamp(chain) }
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

/// Ends the failure of a snapshot if a [`search`] has `found` the objects that it belongs to.
pub fn located(snapshot: u64, found: &[DamagedObject]) -> Option<Observation> {
    Some(Observation::passed(Check::Integrity, Subject::Snapshot(snapshot), found.first()?.found))
}

/// The ids of these objects, without log objects and packs.
pub fn ids(damaged: &[DamagedObject]) -> BTreeSet<ObjectId> {
    damaged.iter().filter_map(|one| one.id.parse().ok()).collect()
}

/// Adds objects that are not in the list yet.
pub fn add(known: &mut Vec<DamagedObject>, found: impl IntoIterator<Item = DamagedObject>) {
    for one in found {
        let has_room = known.len() < MOST;
        match known.iter_mut().find(|old| old.id == one.id) {
            Some(old) if one.found.is_after(old.found) => old.found = one.found,
            None if has_room => known.push(one),
            _ => {}
        }
    }
}

fn judged(known: &[DamagedObject], chain: &Chain) -> Verdict {
    let all = Vec::from_iter(known.iter().map(DamagedObject::observation));
    assess(&all, &inventory(chain, &all), 0)
}

/// Marks objects that the newest snapshot no longer needs, and removes those that the chain no
/// longer refers to.
pub fn update(known: &mut Vec<DamagedObject>, chain: &Chain) {
    let verdict = judged(known, chain);
    known.retain_mut(|one| {
        one.repaired = !verdict.problems.contains(&one.observation());
        // The chain may have been read before the object was stored.
        one.found.commit > chain.head().number || verdict.damage.contains(&one.observation())
    });
}

/// A message for each object that the newest snapshot needs.
pub fn unrepaired_messages(known: &[DamagedObject]) -> Vec<String> {
    let message = |one: &DamagedObject| {
        format!("object {}: {}; the next backup stores its content again", one.id, one.detail)
    };
    known.iter().filter(|one| !one.repaired).map(message).collect()
}

/// Checks again the objects that a snapshot needs. Gives those that are still damaged, and the ids
/// of those that are intact: they were brought back, or the store had given a wrong answer.
pub async fn confirm(vault: &Vault, known: &[DamagedObject]) -> (Vec<DamagedObject>, Vec<String>) {
    let (mut confirmed, mut intact) = (Vec::new(), Vec::new());
    for one in known {
        let id: Option<ObjectId> = one.id.parse().ok();
        let extant = id.and_then(|id| vault.chain().state().objects().get(&id));
        let Some((extant, name)) = extant.zip(object_name(vault.chain(), &one.id)) else {
            continue;
        };
        if broken(std::slice::from_ref(one), vault.chain()).is_empty() {
            continue;
        }
        match vault.store().examine(&name, &extant.object.sha256).await {
            Ok(Condition::Readable) => intact.push(one.id.clone()),
            Ok(_) => confirmed.push(one.clone()),
            Err(_) => {}
        }
    }
    (confirmed, intact)
}

/// The snapshots that need one of these objects.
pub fn broken(known: &[DamagedObject], chain: &Chain) -> BTreeSet<u64> {
    judged(known, chain).broken
}

/// Checks the damage of a verdict again, for the snapshots from number `from` on and for those
/// whose damaged objects are not known yet. What cannot be checked gives no observation.
#[holdfast_vault::boxed]
pub(crate) async fn examine(vault: &mut Vault, verdict: &Verdict, from: u64) -> Vec<Observation> {
    let (mut all, at) = (Vec::new(), stamp(vault.chain()));
    let newest = vault.chain().catalogue().latest().map_or(0, |newest| newest.number);
    for found in verdict.damage.iter().filter(|found| found.check == Check::Integrity) {
        let has_ended = if let Some(object) = DamagedObject::of(found).map(|one| [one]) {
            broken(&object, vault.chain()).last() >= Some(&from)
                && !confirm(vault, &object).await.1.is_empty()
        } else {
            let number =
                if let Subject::Snapshot(number) = found.subject { number } else { newest };
            let options = CheckOptions { level: Level::L2, snapshots: [number].into() };
            let Ok(report) = vault.check(&options).await else { continue };
            let (objects, _) = confirm(vault, &of_findings(vault.chain(), &report.findings)).await;
            all.extend(objects.iter().map(DamagedObject::observation));
            // If damaged objects were found, they replace the finding about the snapshot.
            report.sound.contains(&number) || !objects.is_empty()
        };
        all.extend(has_ended.then(|| Observation::passed(found.check, found.subject.clone(), at)));
    }
    all
}
