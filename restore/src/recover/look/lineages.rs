//! The vault's other histories. A restore, an undo and a take-over each begin one, and a member
//! may still have the data of any of them.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_vault::Vault;
use holdfast_vault::proto::Facts;

use crate::read::point::Points;
use crate::read::select::Selected;
use crate::read::state::StateReader;
use crate::recover::contents::Contents;
use crate::recover::{RecoverError, failed};

/// The most lineages that are looked at.
const MOST: usize = 16;

/// The last snapshot of each lineage with its facts, newest first. One that cannot be read
/// is left out.
pub(crate) async fn last_snapshots(vault: &mut Vault) -> Vec<(u64, Facts)> {
    let entries = vault.chain().catalogue().entries();
    let last = BTreeMap::from_iter(entries.map(|it| (it.lineage_id.clone(), it.number)));
    let mut all = Vec::new();
    for number in BTreeSet::from_iter(last.into_values()).into_iter().rev().take(MOST) {
        all.extend(vault.reader(number).await.map(|it| (number, it.facts())));
    }
    all
}

/// The contents of a snapshot, if it can be read.
pub(crate) async fn contents_of(vault: &mut Vault, number: u64) -> Option<Contents> {
    let reader = vault.reader(number).await.ok()?;
    Contents::read(&reader, reader.entry().revision).await.ok()
}

/// Reads the selected state. Unless the operator has chosen it, an empty cluster gives way to the
/// one before it.
pub(crate) async fn read_state(
    vault: &mut Vault,
    selected: &mut Selected,
    has_moment: bool,
) -> Result<(StateReader, Contents), RecoverError> {
    let mut read = open(vault, selected).await?;
    let Some(earlier) = before_emptied(vault, selected, &read.1).await? else { return Ok(read) };
    let (what, number) =
        ("an empty cluster, without any Deployment, DaemonSet or Secret", earlier.number);
    let note = match has_moment {
        true => format!("this state is {what}; the cluster before it has snapshot {number}"),
        false => {
            (read, *selected) = (open(vault, &earlier).await?, earlier);
            format!("the vault's newest state is {what}, so the cluster before it counts")
        }
    };
    selected.notes.push(note); // legacy: was a warning
    Ok(read)
}

async fn open(
    vault: &mut Vault,
    selected: &Selected,
) -> Result<(StateReader, Contents), RecoverError> {
    let state = StateReader::open(vault, selected).await.map_err(failed)?;
    let contents = Contents::read(&state.reader, state.revision()).await?;
    Ok((state, contents))
}

/// If a state is the empty cluster of a wiped node, which an agent was told to take over:
/// the last state of the cluster before it.
async fn before_emptied(
    vault: &mut Vault,
    selected: &Selected,
    contents: &Contents,
) -> Result<Option<Selected>, RecoverError> {
    if !contents.is_kubernetes || contents.is_installed {
        return Ok(None);
    }
    for (number, _) in last_snapshots(vault).await.into_iter().filter(|it| it.0 < selected.number) {
        if !contents_of(vault, number).await.is_some_and(|it| it.is_installed) {
            continue;
        }
        let points = Points::find(vault.chain()).await.map_err(failed)?;
        let Some(entry) = vault.chain().catalogue().get(number) else { continue };
        let own =
            points.restorable.intervals().into_iter().filter(|it| it.lineage == entry.lineage_id);
        let last = own.map(|it| it.last).max().unwrap_or(entry.revision);
        return points
            .at_revision(last, Some(&entry.lineage_id))
            .await
            .map(|it| Some(it.legacy()))
            .map_err(failed);
    }
    Ok(None)
}
