//! The vault's other histories. A restore, an undo and a take-over each begin one, and a member
//! may still have the data of any of them.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_policies::outcome::{Caveat, Kind, Noted};
use holdfast_vault::Vault;
use holdfast_vault::proto::Facts;

use crate::read::point::Points;
use crate::read::select::Selected;
use crate::read::state::StateReader;
use crate::recover::contents::Contents;
use crate::recover::{RecoverError, failed};

/// The most timelines that are looked at.
const MOST: usize = 16;

/// The caveats of the vault's state. They count only if that state is what gets restored.
#[must_use]
pub(crate) struct StateCaveats(Vec<Caveat>);

impl StateCaveats {
    /// What they mean for a recovery that restores the state, or that uses the members' data.
    pub(crate) fn when_restored(&self, is_restored: bool) -> Vec<Caveat> {
        if is_restored {
            return self.0.clone();
        }
        let faults = self.0.iter().filter(|caveat| !caveat.is_note());
        faults.map(|fault| Caveat::new(Kind::StateUnused, fault.text())).collect()
    }

    /// Those about the vault itself. Other stores are candidates of their own.
    pub(crate) fn of_vault(&self) -> impl Iterator<Item = Caveat> {
        self.0.iter().filter(|caveat| caveat.kind() != Kind::NewerElsewhere).cloned()
    }
}

/// The last snapshot of each timeline with its facts, newest first. One that cannot be read
/// is left out.
pub(crate) async fn last_snapshots(vault: &mut Vault) -> Vec<(u64, Facts)> {
    let entries = vault.chain().catalogue().entries();
    let last = BTreeMap::from_iter(entries.map(|it| (it.timeline_id.clone(), it.number)));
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

/// Reads the selected state, and gives it with its caveats. Unless the operator has chosen it, an
/// empty cluster gives way to the one before it.
pub(crate) async fn read_state(
    vault: &mut Vault,
    selected: Noted<Selected>,
    goes_back: bool,
) -> Result<(Selected, StateCaveats, (StateReader, Contents)), RecoverError> {
    let mut noted = Noted::new(());
    let mut selected = noted.take(selected);
    let mut read = open(vault, &selected).await?;
    if let Some(earlier) = before_emptied(vault, &selected, &read.1).await? {
        let what = "an empty cluster, without any Deployment, DaemonSet or Secret";
        let text = if goes_back {
            let number = earlier.peek().number;
            format!("this state is {what}; the cluster before it has snapshot {number}")
        } else {
            selected = noted.take(earlier);
            read = open(vault, &selected).await?;
            format!("the vault's newest state is {what}, so the cluster before it counts")
        };
        noted.add(Kind::EmptyCluster, text);
    }
    Ok((selected, StateCaveats(noted.caveats().to_vec()), read))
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
) -> Result<Option<Noted<Selected>>, RecoverError> {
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
            points.restorable.intervals().into_iter().filter(|it| it.timeline == entry.timeline_id);
        let last = own.map(|it| it.last).max().unwrap_or(entry.revision);
        return points.at_revision(last, Some(&entry.timeline_id)).await.map(Some).map_err(failed);
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_of_the_state_count_only_if_it_is_restored() {
        let kinds = [Kind::LogHole, Kind::RolledBack, Kind::ReplicaUnreadable];
        let caveats = StateCaveats(kinds.map(|kind| Caveat::new(kind, "text")).into());
        let notes = |is_restored| {
            Vec::from_iter(caveats.when_restored(is_restored).iter().map(Caveat::is_note))
        };
        assert_eq!((notes(true), notes(false)), (vec![false; 3], vec![true; 3]));
    }
}
