//! Missing and damaged objects, remembered until no snapshot depends on them.
//!
//! They are found when a round verifies what it stored, by a drill that fails, when a round
//! compares records, and by `holdfast vault check --config`, which leaves a note in the state
//! directory.
//!
//! - While the newest snapshot needs one of them, the agent's health is not "ok".
//! - The next round stores their content again.
//! - A note is deleted only when its content is in the state file.
//! - A snapshot that needs one of them does not take the place of a good one in a retention rule;
//!   it is kept as long as a good one would be. The object is checked again before that.

use crate::state::{AgentState, StateError};
use crate::verify;

use holdfast_vault::chain::{Chain, ChainError};
use holdfast_vault::check::{CheckFinding, CheckOptions, Level};
use holdfast_vault::format::ObjectId;
use holdfast_vault::ownership::adopt_owner;
use holdfast_vault::proto::ObjectKind;
use holdfast_vault::vault::Vault;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;

/// The number of objects that are remembered at most.
const MOST: usize = 1000;
/// The size of the longest note that is read.
const NOTE_LIMIT_BYTES: u64 = 1 << 20;
const NOTE: &str = "damaged.json";
/// The note's name while its content is taken over.
const TAKEN: &str = "damaged.json.taken";

/// A missing or damaged object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DamagedObject {
    /// Its id, 32 hex digits.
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
        let extant = id.and_then(|id| vault.chain().state().objects().get(&id));
        let Some(extant) = extant else { continue };
        if broken(std::slice::from_ref(one), vault.chain()).is_empty() {
            continue;
        }
        match verify::is_intact(vault, &extant.object).await {
            Some(true) => intact.push(one.id.clone()),
            Some(false) => confirmed.push(one.clone()),
            None => {}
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

/// Leaves a note for the agent of this state directory.
///
/// # Errors
/// The file cannot be written.
pub fn leave_note(directory: &Path, damaged: &[DamagedObject]) -> io::Result<()> {
    let fresh = directory.join(format!("{NOTE}.new"));
    let mut file = File::create(&fresh)?;
    adopt_owner(&file, directory)?;
    file.write_all(&serde_json::to_vec_pretty(damaged)?)?;
    file.sync_all()?;
    std::fs::rename(fresh, directory.join(NOTE))?;
    File::open(directory)?.sync_all()
}

/// Takes over each note. A note is deleted only when `remember` has written its content to the
/// state file. Until then it stays for the next call, which may be that of another process.
pub fn take_notes(
    directory: &Path,
    mut remember: impl FnMut(Vec<DamagedObject>) -> Result<(), StateError>,
) {
    let (left, taken) = (directory.join(NOTE), directory.join(TAKEN));
    loop {
        // The note is renamed first, so that a note that is left meanwhile is not deleted with it.
        if !taken.exists() && std::fs::rename(&left, &taken).is_err() {
            return;
        }
        let kept = read_note(&taken).and_then(|note| Ok(remember(note)?));
        let gone = kept.and_then(|()| Ok(std::fs::remove_file(&taken)?));
        if let Err(error) = gone {
            tracing::error!(
                path = %taken.display(), error,
                "Cannot take over a note of damaged objects; trying again with the next job."
            );
            return;
        }
    }
}

/// The damaged objects that the agent of this state directory knows and those in notes for it.
/// Changes nothing.
///
/// # Errors
/// The agent's state cannot be read.
pub fn noted(directory: &Path) -> Result<Vec<DamagedObject>, StateError> {
    let mut known = AgentState::load(directory)?.damaged;
    for name in [TAKEN, NOTE] {
        // Usually there is no note.
        add(&mut known, read_note(&directory.join(name)).unwrap_or_default());
    }
    Ok(known)
}

/// Reads a note. One that cannot be parsed counts as empty.
fn read_note(path: &Path) -> Result<Vec<DamagedObject>, Box<dyn std::error::Error>> {
    let mut text = Vec::new();
    File::open(path)?.take(NOTE_LIMIT_BYTES + 1).read_to_end(&mut text)?;
    if text.len() as u64 > NOTE_LIMIT_BYTES {
        tracing::warn!(
            path = %path.display(),
            "Ignoring a note of damaged objects that is too long."
        );
        return Ok(Vec::new());
    }
    let note = serde_json::from_slice(&text);
    Ok(note.unwrap_or_else(|error| {
        tracing::warn!(
            path = %path.display(), %error,
            "Ignoring a note of damaged objects that cannot be parsed."
        );
        Vec::new()
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take(directory: &Path) -> Vec<DamagedObject> {
        let mut all = Vec::new();
        take_notes(directory, |note| {
            all.extend(note);
            Ok(())
        });
        all
    }

    #[test]
    fn a_note_is_taken_over_once() {
        let directory = tempfile::tempdir().unwrap();
        assert!(take(directory.path()).is_empty());
        let id = ObjectId::from_bytes(&[7; 16]).unwrap();
        let damaged = vec![DamagedObject::new(id, "it is missing")];
        leave_note(directory.path(), &damaged).unwrap();
        for _ in 0..2 {
            assert_eq!(
                noted(directory.path()).unwrap(),
                damaged,
                "reading a note does not remove it"
            );
        }
        let taken = take(directory.path());
        assert_eq!(taken, damaged);
        assert_eq!(ids(&taken), [id].into());
        for no_note in [b"garbage".to_vec(), vec![b' '; 2 << 20]] {
            std::fs::write(directory.path().join(NOTE), no_note).unwrap();
            assert!(take(directory.path()).is_empty());
        }
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
    }

    #[test]
    fn a_note_stays_until_the_state_is_saved() {
        let directory = tempfile::tempdir().unwrap();
        let notes: Vec<_> = [7, 8]
            .map(|byte| DamagedObject::new(ObjectId::from_bytes(&[byte; 16]).unwrap(), "gone"))
            .into();
        leave_note(directory.path(), &notes[..1]).unwrap();
        let mut tries = 0;
        take_notes(directory.path(), |_| {
            tries += 1;
            let (path, source) = ("agent.json".into(), io::ErrorKind::StorageFull.into());
            Err(StateError::Io { path, source })
        });
        assert_eq!(tries, 1);
        // Another note is left before the first one is taken over: neither is lost.
        leave_note(directory.path(), &notes[1..]).unwrap();
        assert_eq!(take(directory.path()), notes);
        assert!(take(directory.path()).is_empty());
    }

    #[test]
    fn an_object_is_listed_once() {
        let mut known = Vec::new();
        let id = ObjectId::from_bytes(&[7; 16]).unwrap();
        add(&mut known, [DamagedObject::new(id, "one"), DamagedObject::new(id, "two")]);
        assert_eq!(known.len(), 1);
    }
}
