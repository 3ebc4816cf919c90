//! Selects the state for a restore, an export or a recovery, and says what may hold a newer one.

use super::access::VaultPlace;
use super::point::PointArguments;
use super::replicas;
use futures::future::OptionFuture;
use holdfast_agent::log::last_spooled_revision;
use holdfast_agent::vaults;
use holdfast_agent::vaults::candidates::{Collected, Places, collect};
use holdfast_policies::choice::{Candidate, Holder};
use holdfast_restore::candidates::{default_state, find_default_state, prefer_whole};
use holdfast_restore::note::Note;
use holdfast_restore::point;
use holdfast_restore::select::Selected;
use holdfast_vault::Vault;
use holdfast_vault::restorable::RecoveryPoint;
use std::path::Path;

/// The selected state.
pub(super) struct Chosen {
    pub(super) selected: Selected,
    /// What may hold more of what was asked for, the furthest first.
    pub(super) objections: Vec<Candidate>,
}

impl Chosen {
    /// Selects the state that `which` names, and prints its warnings. `place`: `None` for a file.
    pub(super) async fn select(
        (vault, place): (&Vault, Option<&VaultPlace>),
        which: &PointArguments,
    ) -> anyhow::Result<Chosen> {
        which.refuse_future(vault.chain()).await?;
        let selecting = which.select(vault.chain());
        let Some(place) = place else {
            return Ok(Chosen { selected: selecting.await?, objections: Vec::new() });
        };
        let (others, state_directory) = elsewhere(place)?;
        let places = Places::new(&place.place, &others, replicas::TIMEOUT);
        let spooled = state_directory.map(|directory| last_spooled_revision(directory, vault));
        let spooled = async { OptionFuture::from(spooled).await.flatten() };
        if which.is_default() {
            let mut printed = Vec::new();
            let own = async {
                let newest = selecting.await?;
                printed.clone_from(&newest.notes);
                anyhow::Ok(default_state(vault, newest).await?)
            };
            let collected = collect(vault, &places, own, spooled).await?;
            print_new_warnings(&collected.state.selected, &printed);
            return Ok(Chosen::with_others(collected.state.selected.clone(), &collected, true));
        }
        let selecting = async {
            let chosen = selecting.await?;
            let printed = chosen.notes.clone();
            let selected = prefer_whole(vault, chosen, !which.names_snapshot()).await?;
            print_new_warnings(&selected, &printed);
            anyhow::Ok(selected)
        };
        let has_others = !others.is_empty() || state_directory.is_some();
        let looking = (has_others && which.may_reach_beyond())
            .then(|| collect(vault, &places, find_default_state(vault), spooled));
        let (selected, collected) = tokio::join!(selecting, OptionFuture::from(looking));
        let matters = |collected: &Collected| {
            let (revision, time_ms) =
                (collected.state.candidate.position.revision, collected.state.time_ms);
            which.reaches_beyond(RecoveryPoint { revision, time_ms })
        };
        Ok(match collected.and_then(Result::ok).filter(matters) {
            Some(collected) => {
                // A selection that fails needs these warnings most.
                let chosen = Chosen::with_others(Selected::default(), &collected, false);
                let mut selected = selected?;
                selected.notes.extend(chosen.selected.notes);
                Chosen { selected, ..chosen }
            }
            None => Chosen { selected: selected?, objections: Vec::new() },
        })
    }

    /// The vault's own losses are among the warnings of its state already.
    fn with_others(mut selected: Selected, collected: &Collected, is_default: bool) -> Chosen {
        let is_own =
            |one: &Candidate| matches!(one.holder, Holder::Vault | Holder::IncompleteSnapshot);
        let mut objections = collected.objections();
        objections.retain(|objection| is_default || !is_own(objection));
        let others = objections.iter().copied().filter(|other| other.holder != Holder::Vault);
        for other in others.chain(collected.unreachable()) {
            let warning = Note::warning(&other.text);
            errln!("{warning}");
            selected.notes.push(warning);
        }
        Chosen { selected, objections: objections.into_iter().cloned().collect() }
    }
}

fn print_new_warnings(selected: &Selected, printed: &[Note]) {
    let is_new = |note: &&Note| note.as_warning().is_some() && !printed.contains(note);
    selected.notes.iter().filter(is_new).for_each(|note| errln!("{note}"));
}

/// Repeats what may hold more than the state at `revision`, where a long output ends.
pub(super) fn print_last_lines(objections: &[Candidate], revision: i64) {
    for objection in objections {
        errln!("{}this is revision {revision}, but {}", point::WARNING, objection.text);
    }
}

/// The other stores and the state directory of a configuration that names this store.
fn elsewhere(place: &VaultPlace) -> anyhow::Result<(Vec<vaults::VaultPlace>, Option<&Path>)> {
    let configured = place.configured.as_ref();
    let Some(config) = configured.filter(|one| one.store_number(&place.place.address).is_some())
    else {
        return Ok((Vec::new(), None));
    };
    let own =
        vaults::VaultPlace { address: config.address()?, store_number: 0, ..place.place.clone() };
    let mut stores = own.replicas(config)?;
    stores.insert(0, own);
    stores.retain(|store| store.address != place.place.address);
    Ok((stores, place.config.as_ref().map(|config| config.state_directory.as_path())))
}
