//! Selects the state for a restore, an export or a recovery, and says what may hold a newer one.

use super::access::VaultPlace;
use super::point::{PointArguments, with_contest_named};
use super::{failure, replicas};
use futures::future::OptionFuture;
use holdfast_agent::log::last_spooled_revision;
use holdfast_agent::vaults;
use holdfast_agent::vaults::candidates::{Collected, Places, collect};
use holdfast_policies::choice::{Candidate, Holder, Timeline};
use holdfast_policies::outcome::{Answer, Caveat, Kind, Noted};
use holdfast_restore::candidates::{default_state, find_default_state};
use holdfast_restore::select::Selected;
use holdfast_restore::users;
use holdfast_vault::Vault;
use holdfast_vault::hidden::LogSearch;
use holdfast_vault::restorable::RecoveryPoint;
use std::path::Path;
use std::time::Duration;

/// The pauses between the looks at a vault whose next log object may be on its way.
const PAUSES_MS: [u64; 5] = [0, 100, 300, 600, 1000];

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
    Ok((selected.with(users), newer))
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
    // The newest snapshot is wanted without the log after it.
    let state_directory = state_directory.filter(|_| !which.is_latest());
    let places = Places::new(&place.place, &others, replicas::TIMEOUT);
    let spooled = state_directory.map(|directory| last_spooled_revision(directory, vault));
    let spooled = async { OptionFuture::from(spooled).await.flatten() };
    if which.is_default() {
        let own =
            async { anyhow::Ok(default_state(vault, which.select(vault.chain()).await?).await?) };
        let mut collected = collect(vault, &places, own, spooled).await?;
        catch_up(vault, &mut collected).await;
        let (caveats, mut newer) = newer(&collected, true);
        newer.extend(place.rollback.get().cloned());
        return Ok((with_contest_named(collected.state.selected.with(caveats), vault), newer));
    }
    let has_others = !others.is_empty() || state_directory.is_some();
    let looking = (has_others && which.may_reach_beyond())
        .then(|| collect(vault, &places, find_default_state(vault), spooled));
    let (mut selected, collected) =
        tokio::join!(which.select_whole(vault), OptionFuture::from(looking));
    let matters = |collected: &Collected| {
        let (revision, time_ms) =
            (collected.state.candidate.position.revision, collected.state.time_ms);
        which.reaches_beyond(RecoveryPoint { revision, time_ms })
    };
    let mut collected = collected.and_then(Result::ok).filter(matters);
    if let Some(collected) = &mut collected
        && catch_up(vault, collected).await
    {
        selected = which.select_whole(vault).await;
    }
    let collected = collected.filter(matters);
    let (caveats, newer) = collected.map(|it| newer(&it, false)).unwrap_or_default();
    let selected = selected.map_err(|error| with_causes(&error, &caveats))?;
    Ok((selected.with(caveats).answered_by(&which.answers()), newer))
}

/// While an agent runs, each log object passes the spool, and reaches the stores at different
/// times. So what is ahead counts only if the vault does not get it soon. True if it has got more.
#[holdfast_vault::boxed(?Send)]
async fn catch_up(vault: &Vault, collected: &mut Collected) -> bool {
    let Collected { state, all, .. } = collected;
    let before = state.candidate.position;
    let look = async || {
        *state = find_default_state(vault).await.ok()?;
        Some(state.candidate.clone())
    };
    if !vault.head().log_epochs().is_empty() {
        look_while_behind(all, look).await;
    }
    all[0].position != before
}

/// Renews the first candidate. The others stay as they were, since a busy log is always ahead.
async fn look_while_behind(
    all: &mut [Candidate],
    mut look: impl AsyncFnMut() -> Option<Candidate>,
) {
    for pause_ms in PAUSES_MS {
        let is_ahead = |other: &Candidate| {
            matches!(other.holder, Holder::Spool | Holder::Replica)
                && other.timeline == Timeline::Current
                && other.position.revision > all[0].position.revision
        };
        if !all.iter().any(is_ahead) {
            return;
        }
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        let Some(own) = look().await else { return };
        all[0] = own;
    }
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
    let configured = place.configured.as_ref().or(place.unasked.as_ref().map(|it| &it.vault));
    let Some(config) = configured.filter(|one| one.store_number(&place.place.address).is_some())
    else {
        return Ok((Vec::new(), None));
    };
    let own =
        vaults::VaultPlace { address: config.address()?, store_number: 0, ..place.place.clone() };
    let mut stores = own.replicas(config)?;
    stores.insert(0, own);
    stores.retain(|store| store.address != place.place.address);
    Ok((stores, place.agent_config().map(|config| config.state_directory.as_path())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_policies::choice::{Position, take};

    /// The looks and the objections, if `holder` has revision 7 and the vault gets these in turn.
    async fn after_looks(holder: Holder, revisions: &[i64]) -> (usize, usize) {
        let at = |holder, revision| Candidate::new(holder, "", Position::new(revision, 0));
        let (mut all, mut looks) = ([at(Holder::Vault, revisions[0]), at(holder, 7)], 0);
        let look = async || {
            looks += 1;
            Some(at(Holder::Vault, *revisions.get(looks).or(revisions.last())?))
        };
        look_while_behind(&mut all, look).await;
        (looks, take(&all[0], &all).objections.len())
    }

    #[tokio::test(start_paused = true)]
    async fn a_log_object_on_its_way_to_the_vault_is_no_doubt() {
        for holder in [Holder::Spool, Holder::Replica] {
            assert_eq!(after_looks(holder, &[7]).await, (0, 0));
            assert_eq!(after_looks(holder, &[5, 6, 8]).await, (2, 0));
            assert_eq!(after_looks(holder, &[5, 6]).await, (PAUSES_MS.len(), 1));
        }
    }
}
