//! Selects the state for a restore, an export or a recovery, and says what may hold a newer one.

use super::access::VaultPlace;
use super::point::PointArguments;
use super::{failure, replicas};
use futures::future::OptionFuture;
use holdfast_agent::log::last_spooled_revision;
use holdfast_agent::vaults;
use holdfast_agent::vaults::candidates::{Collected, Places, collect};
use holdfast_policies::choice::{Candidate, Holder};
use holdfast_policies::outcome::{Answer, Caveat, Kind, Noted};
use holdfast_restore::candidates::{default_state, find_default_state};
use holdfast_restore::select::Selected;
use holdfast_restore::users;
use holdfast_vault::Vault;
use holdfast_vault::hidden::LogSearch;
use holdfast_vault::restorable::RecoveryPoint;
use std::path::Path;

const CONTESTED: &str = "members had different data in some records of this snapshot; it has the \
    version that was backed up first";

/// Selects the state that `which` names. `place`: `None` for a file.
pub(super) async fn select(
    backup: (&Vault, Option<&VaultPlace>),
    which: &PointArguments,
) -> anyhow::Result<Noted<Selected>> {
    Ok(select_among(backup, which).await?.0)
}

/// Like [`select`], but also gives what may hold more than that state, the furthest first. A
/// recovery compares the members with those.
pub(super) async fn select_among(
    (vault, place): (&Vault, Option<&VaultPlace>),
    which: &PointArguments,
) -> anyhow::Result<(Noted<Selected>, Vec<Candidate>)> {
    let chain = vault.chain();
    which.refuse_future(chain).await?;
    let (found, hidden) = match place {
        Some(place) => {
            tokio::join!(
                compare(vault, place, which),
                VaultPlace::hidden(vault, LogSearch::Missing)
            )
        }
        None => (which.select_whole(vault).await.map(|it| (it, Vec::new())), Noted::new(())),
    };
    let (mut selected, newer) = found.map_err(|error| with_causes(&error, hidden.caveats()))?;
    let answers = which.answers_to(&hidden, chain).await;
    selected.take(hidden.answered_by(&answers));

    let state = selected.peek();
    let answers = Vec::from_iter(which.names_base_of(state).then_some(Answer::Snapshot));
    let users = users::doubt(chain, state).await.map(|doubt| doubt.answered_by(&answers));
    let is_contested = chain.catalogue().get(state.number).is_some_and(|entry| entry.contested);
    let contested = is_contested.then(|| Caveat::new(Kind::RecordsContested, CONTESTED));
    Ok((selected.with(users).with(contested), newer))
}

/// Another store, or an earlier version of this one, may have what a selection has not found.
fn with_causes(error: &anyhow::Error, caveats: &[Caveat]) -> anyhow::Error {
    failure::reword(error, |message| {
        caveats.iter().fold(message, |all, caveat| format!("{all}; {}", caveat.text()))
    })
}

/// Selects the state, and compares it with the replicas, the fallback chains and the spool.
async fn compare(
    vault: &Vault,
    place: &VaultPlace,
    which: &PointArguments,
) -> anyhow::Result<(Noted<Selected>, Vec<Candidate>)> {
    let (others, state_directory) = elsewhere(place)?;
    let places = Places::new(&place.place, &others, replicas::TIMEOUT);
    let spooled = state_directory.map(|directory| last_spooled_revision(directory, vault));
    let spooled = async { OptionFuture::from(spooled).await.flatten() };
    if which.is_default() {
        let own =
            async { anyhow::Ok(default_state(vault, which.select(vault.chain()).await?).await?) };
        let collected = collect(vault, &places, own, spooled).await?;
        let (caveats, newer) = newer(&collected, true);
        return Ok((collected.state.selected.with(caveats), newer));
    }
    let has_others = !others.is_empty() || state_directory.is_some();
    let looking = (has_others && which.may_reach_beyond())
        .then(|| collect(vault, &places, find_default_state(vault), spooled));
    let (selected, collected) =
        tokio::join!(which.select_whole(vault), OptionFuture::from(looking));
    let matters = |collected: &Collected| {
        let (revision, time_ms) =
            (collected.state.candidate.position.revision, collected.state.time_ms);
        which.reaches_beyond(RecoveryPoint { revision, time_ms })
    };
    let collected = collected.and_then(Result::ok).filter(matters);
    let (caveats, newer) = collected.map(|it| newer(&it, false)).unwrap_or_default();
    let selected = selected.map_err(|error| with_causes(&error, &caveats))?;
    Ok((selected.with(caveats).answered_by(&which.answers()), newer))
}

/// What may hold more than the vault's state. Its own losses are among its caveats already.
fn newer(collected: &Collected, is_default: bool) -> (Vec<Caveat>, Vec<Candidate>) {
    let is_own = |one: &Candidate| matches!(one.holder, Holder::Vault | Holder::IncompleteSnapshot);
    let mut newer = collected.objections();
    newer.retain(|other| is_default || !is_own(other));
    let others = newer.iter().filter(|other| other.holder != Holder::Vault);
    let others = others.map(|other| Caveat::new(Kind::NewerElsewhere, &other.text));
    let unread = collected.unreachable().map(|it| Caveat::new(Kind::ReplicaUnreadable, &it.text));
    (others.chain(unread).collect(), newer.into_iter().cloned().collect())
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
