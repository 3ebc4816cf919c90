//! Recovers from a crash between any two steps of a restore or an undo.
//!
//! If in doubt, the old directory is put back. A state that no interrupted step can leave is an
//! error, and then nothing is changed. An interrupted call can be repeated.

use super::{DirectoryOps, Done, Journal, LogMove, Pending, Place, SwapError};
use super::{exists, io_error, lock_build_dir, lock_journal, rename};
use std::path::Path;

/// What [`recover`] found and did.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Recovered {
    /// There was nothing to do.
    Clean,
    /// An unfinished new directory was removed; the data directory is unchanged.
    Discarded,
    /// The old directory, renamed by an interrupted swap, was put back.
    PutBack,
    /// Only the journal entry of a finished swap or undo was missing.
    Completed,
}

/// Finishes or rolls back an interrupted restore or undo. Called before every restore and undo.
///
/// # Errors
/// See [`SwapError`]; nothing was changed, or the same call can be repeated.
pub fn recover(place: &Place, ops: &mut dyn DirectoryOps) -> Result<Recovered, SwapError> {
    let _journal = lock_journal(place);
    let mut journal = Journal::read(&place.journal_path())?;
    let lock = lock_build_dir(place)?;
    let Some(pending) = journal.pending.take() else {
        return match lock {
            Some(_) => Err(SwapError::NotOurs(place.build_dir.clone())),
            None => Ok(Recovered::Clean),
        };
    };
    let log = journal.log.take();
    let recovered = match &pending {
        Pending::Building => {
            log.iter().try_for_each(|log| log.remove_built(ops))?;
            Recovered::Discarded
        }
        Pending::Swapping { aside } => {
            let recovered = recover_swap(place, ops, &mut journal, aside.as_deref(), log.as_ref())?;
            if recovered != Recovered::Completed {
                log.iter().try_for_each(|log| log.put_back(ops))?;
            }
            recovered
        }
        Pending::Undoing { undone } => {
            let recovered = recover_undo(place, ops, &mut journal, undone)?;
            if recovered == Recovered::Completed {
                log.iter().try_for_each(|log| log.undo(ops))?;
            }
            recovered
        }
    };
    if lock.is_some() {
        ops.remove_tree(&place.build_dir).map_err(io_error("remove", &place.build_dir))?;
    }
    journal.write(&place.journal_path(), ops)?;
    Ok(recovered)
}

fn recover_swap(
    place: &Place,
    ops: &mut dyn DirectoryOps,
    journal: &mut Journal,
    aside: Option<&Path>,
    log: Option<&LogMove>,
) -> Result<Recovered, SwapError> {
    let (current, built) = (exists(&place.target), exists(&place.built()));
    let moved = aside.is_some_and(exists);
    match (current, moved, built) {
        // Not started; or put back by an earlier call that was interrupted before it wrote the
        // journal.
        (true, false, true) => Ok(Recovered::Discarded),
        (true, false, false) if aside.is_some() => Ok(Recovered::Discarded),
        (false, false, _) if aside.is_none() => Ok(Recovered::Discarded),
        // Between the two renames.
        (false, true, true) => {
            let aside = aside.expect("it exists");
            rename(ops, aside, &place.target)?;
            Ok(Recovered::PutBack)
        }
        // Both done.
        (true, moved, false) if moved == aside.is_some() => {
            journal.done.push(Done { aside: aside.map(Path::to_path_buf), log: log.cloned() });
            Ok(Recovered::Completed)
        }
        _ => Err(SwapError::Inconsistent {
            journal: place.journal_path(),
            found: format!(
                "data directory {}, previous one {}, restored one {}",
                state(current),
                state(moved),
                state(built)
            ),
        }),
    }
}

fn recover_undo(
    place: &Place,
    ops: &mut dyn DirectoryOps,
    journal: &mut Journal,
    undone: &Path,
) -> Result<Recovered, SwapError> {
    let aside = journal.done.last().and_then(|done| done.aside.clone());
    let (current, moved) = (exists(&place.target), exists(undone));
    match (current, &aside) {
        // Not started.
        (true, _) if !moved => return Ok(Recovered::Clean),
        // Between the two renames.
        (false, Some(aside)) if moved && exists(aside) => rename(ops, aside, &place.target)?,
        (true, Some(aside)) if moved && !exists(aside) => {}
        (false, None) if moved => {}
        _ => {
            return Err(SwapError::Inconsistent {
                journal: place.journal_path(),
                found: format!("data directory {}, undone one {}", state(current), state(moved)),
            });
        }
    }
    journal.done.pop();
    Ok(Recovered::Completed)
}

fn state(exists: bool) -> &'static str {
    if exists { "exists" } else { "missing" }
}
