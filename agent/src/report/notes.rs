//! Notes about damaged objects, which `vault check` and `drill` leave in the state directory. A
//! note is deleted only when its content is in the state file.

use super::state::{AgentState, StateError};
use crate::vaults::damage::{DamagedObject, add};
use holdfast_restore::evidence::object_name;
use holdfast_vault::chain::Chain;

use holdfast_vault::ownership::replace_file;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// The size of the longest note that is read.
const NOTE_LIMIT_BYTES: u64 = 1 << 20;
const NOTE: &str = "damaged.json";
/// The note's name while its content is taken over.
const TAKEN: &str = "damaged.json.taken";

/// Adds to the note for the agent of this state directory.
///
/// # Errors
/// The file cannot be written.
pub fn leave_note(directory: &Path, damaged: &[DamagedObject]) -> io::Result<()> {
    let mut all = read_note(&directory.join(NOTE)).unwrap_or_default();
    add(&mut all, damaged.iter().cloned());
    replace_file(&directory.join(NOTE), &serde_json::to_vec_pretty(&all)?)
}

/// Takes over each note. A note is deleted only when `remember` has written its content to the
/// state file. Until then it stays for the next call, which may be that of another process.
pub(crate) fn take_notes(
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

/// The names of the objects that are [`noted`]; none if the state cannot be read.
pub fn suspects(directory: &Path, chain: &Chain) -> Vec<String> {
    noted(directory).iter().flatten().filter_map(|one| object_name(chain, &one.id)).collect()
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
    use crate::vaults::damage::ids;
    use holdfast_policies::health::Stamp;
    use holdfast_vault::format::ObjectId;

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
        let damaged = vec![DamagedObject::new(id, "it is missing", Stamp::default())];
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
            .map(|byte| {
                DamagedObject::new(
                    ObjectId::from_bytes(&[byte; 16]).unwrap(),
                    "gone",
                    Stamp::default(),
                )
            })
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
        add(
            &mut known,
            [
                DamagedObject::new(id, "one", Stamp::default()),
                DamagedObject::new(id, "two", Stamp::default()),
            ],
        );
        assert_eq!(known.len(), 1);
    }
}
