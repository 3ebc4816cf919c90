//! Collects what the stores offer to [`holdfast_policies::choice`]: the vault, its replicas, its
//! fallback chains, and the spool of this machine's agent.

pub(crate) mod fallback;

use super::VaultPlace;
use fallback::{Fallbacks, ListedChain, remove_superseded};
use futures::future::join_all;
use holdfast_policies::choice::{self, Candidate, Holder, Position, Quality, Timeline};
use holdfast_restore::candidates::{DefaultState, find_default_state};
use holdfast_restore::plan::shell_line;
use holdfast_restore::text;
use holdfast_vault::fallback::superseded::{MarkedFallback, marked_fallbacks};
use holdfast_vault::format::ClusterId;
use holdfast_vault::proto::Commit;
use holdfast_vault::{Vault, VaultError, VaultOptions};
use std::error::Error;
use std::time::Duration;
use tokio::time::Instant;

pub(crate) type Failure = Box<dyn Error + Send + Sync>;

/// Where states of the vault's cluster can lie.
pub struct Places<'a> {
    /// The store of the vault that is read.
    pub own: &'a VaultPlace,
    /// The other stores of its configuration.
    pub others: &'a [VaultPlace],
    /// How long each store may take to answer.
    pub timeout: Duration,
}

impl<'a> Places<'a> {
    /// The store `own` and the `others`, each with this timeout.
    pub fn new(own: &'a VaultPlace, others: &'a [VaultPlace], timeout: Duration) -> Places<'a> {
        Places { own, others, timeout }
    }
}

/// What the stores hold.
pub struct Collected {
    /// The vault's default state.
    pub state: DefaultState,
    /// The vault's default state first, and then all other candidates.
    pub all: Vec<Candidate>,
}

impl Collected {
    /// What may hold more than the vault's default state, the furthest first. The vault itself is
    /// among them if it has lost something.
    pub fn objections(&self) -> Vec<&Candidate> {
        choice::take(&self.all[0], &self.all).objections
    }

    /// The stores that could not be asked.
    pub fn unreachable(&self) -> impl Iterator<Item = &Candidate> {
        self.all.iter().filter(|candidate| candidate.quality == Quality::Unreachable)
    }
}

/// Looks everywhere at once. `own` gives the vault's default state, and `spooled` the last revision
/// in the spool.
///
/// # Errors
/// The vault's own state cannot be found.
pub async fn collect<E>(
    vault: &Vault,
    places: &Places<'_>,
    own: impl Future<Output = Result<DefaultState, E>>,
    spooled: impl Future<Output = Option<i64>>,
) -> Result<Collected, E> {
    let cluster = vault.fallback_of().unwrap_or(vault.access().cluster());
    let deadline = Instant::now() + places.timeout;
    let others = places.others.iter().map(|place| StoreContent::other(place, cluster, deadline));
    let read = StoreContent::own(vault, places.own, deadline);
    let (state, read, others, spooled) = futures::join!(own, read, join_all(others), spooled);
    let state = state?;
    let mut all = vec![state.candidate.clone()];
    all.extend(state.incomplete.clone());
    all.extend(Box::pin(of_stores((vault, &state), places.timeout, &read, &others)).await);
    all.extend(spooled.map(|revision| {
        let mut spool = Candidate::new(Holder::Spool, "", Position::new(revision, 0));
        spool.text = format!(
            "the agent's spool on this machine has the log up to revision {revision}: start the \
             agent, which uploads its spool also without etcd, and run this again"
        );
        spool
    }));
    Ok(Collected { state, all })
}

/// The candidates of the other stores, and of the fallback chains in all stores.
async fn of_stores(
    (vault, state): (&Vault, &DefaultState),
    timeout: Duration,
    own: &StoreContent<'_>,
    others: &[StoreContent<'_>],
) -> Vec<Candidate> {
    let stores = || [own].into_iter().chain(others);
    let mut all = Vec::from_iter(stores().filter_map(StoreContent::unlisted));
    let mut listed = Vec::new();
    for store in stores() {
        let chains = store.chains.iter().flatten().cloned();
        listed.extend(chains.map(|chain| ListedChain { store, chain }));
    }
    let own_chain = match &own.opened {
        None => Some((vault, state)),
        Some(opened) => opened.as_ref().ok().map(|(own, state)| (own, state)),
    };
    if let Some((own, state)) = own_chain {
        remove_superseded(&mut listed, own, state.selected.peek().number).await;
    }
    let is_read = |chain: &MarkedFallback| chain.fallback.cluster == vault.access().cluster();
    if let Some(read) = listed.iter().map(|one| one.chain.clone()).find(is_read) {
        listed.retain(|one| !read.includes(&one.chain));
    }
    all.extend(stores().filter_map(|store| store.candidate(vault)));
    let deadline = Instant::now() + timeout;
    let revision = state.candidate.position.revision;
    all.extend(Fallbacks { deadline, revision }.candidates(&listed).await);
    all
}

/// Opens a cluster in a store.
///
/// # Errors
/// The store has no vault, or the cluster does not open.
pub async fn open_in(store: &VaultPlace, cluster: ClusterId) -> Result<Vault, Failure> {
    let options = VaultOptions { cluster: Some(cluster), ..store.options() };
    let no_vault = || format!("there is no vault; {}", store.first_copy_advice()).into();
    if store.is_unused_folder() {
        return Err(no_vault());
    }
    match Vault::open(store.store(false)?, options).await {
        Err(VaultError::NoVault { .. }) => Err(no_vault()),
        opened => Ok(opened?),
    }
}

async fn by_deadline<T>(
    deadline: Instant,
    reading: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let read = tokio::time::timeout_at(deadline, reading).await;
    read.unwrap_or_else(|_| Err("it did not answer in time".into()))
}

/// Another store's state as a candidate, with a text. It counts only up to the revision that can be
/// restored, since what that store has lost is of no use.
fn offered(holder: Holder, state: &DefaultState) -> (Candidate, String) {
    let mut candidate = state.candidate.clone();
    let revision = candidate.position.revision;
    (candidate.holder, candidate.bound.revision) = (holder, revision);
    (candidate, format!("has a newer state, revision {revision} of {}", text::time(state.time_ms)))
}

/// What a store holds of the cluster.
struct StoreContent<'a> {
    place: &'a VaultPlace,
    /// Whether the vault that is read lies here.
    is_own: bool,
    /// The cluster's own chain, unless that is the vault that is read.
    opened: Option<Result<(Vault, DefaultState), Failure>>,
    /// The cluster's fallback chains, which open without the cluster's own chain.
    chains: Result<Vec<MarkedFallback>, Failure>,
}

#[holdfast_vault::boxed(?Send)]
async fn open_with_state(
    place: &VaultPlace,
    cluster: ClusterId,
) -> Result<(Vault, DefaultState), Failure> {
    let vault = open_in(place, cluster).await?;
    let state = find_default_state(&vault).await?;
    Ok((vault, state))
}

impl<'a> StoreContent<'a> {
    async fn own(vault: &Vault, place: &'a VaultPlace, deadline: Instant) -> StoreContent<'a> {
        let cluster = vault.fallback_of().unwrap_or(vault.access().cluster());
        let opening = async {
            Some(by_deadline(deadline, open_with_state(place, vault.fallback_of()?)).await)
        };
        let (opened, chains) = futures::join!(opening, marked_fallbacks(vault.store(), cluster));
        StoreContent { place, is_own: true, opened, chains: chains.map_err(Failure::from) }
    }

    async fn other(
        place: &'a VaultPlace,
        cluster: ClusterId,
        deadline: Instant,
    ) -> StoreContent<'a> {
        let opening = open_with_state(place, cluster);
        let listing = async { Ok(marked_fallbacks(&place.store(false)?, cluster).await?) };
        let (opened, chains) =
            futures::join!(by_deadline(deadline, opening), by_deadline(deadline, listing));
        StoreContent { place, is_own: false, opened: Some(opened), chains }
    }

    /// Only a failure of the own store blocks a recovery.
    fn failure_quality(&self) -> Quality {
        if self.is_own { Quality::Unreadable } else { Quality::Unreachable }
    }

    /// How to read one of its chains.
    fn advice(&self, chain: ClusterId) -> String {
        let address = shell_line(&[self.place.address.to_string()]);
        let from = if self.is_own { String::new() } else { format!(" --from {address}") };
        format!("choose it with{from} --cluster {chain}")
    }

    /// A candidate that stands for the store's fallback chains if they cannot be listed.
    fn unlisted(&self) -> Option<Candidate> {
        // One line is enough for a store that gives no answer at all.
        let error = self.chains.as_ref().err().filter(|_| !matches!(self.opened, Some(Err(_))))?;
        let text = format!("cannot look for fallback chains in {}: {error}", self.place.address);
        Some(unknown(Holder::FallbackChain, "", self.failure_quality(), text))
    }

    /// What the cluster's own chain in this store offers to somebody who reads `vault`.
    fn candidate(&self, vault: &Vault) -> Option<Candidate> {
        let address = self.place.address.to_string();
        let role = if self.place.store_number == 0 { "vault" } else { "replica" };
        let (copy, state) = match self.opened.as_ref()? {
            Ok(opened) => opened,
            Err(error) => {
                let text = format!(
                    "the {role} {address} may have a newer state, but cannot be read: {error}"
                );
                return Some(unknown(Holder::Replica, &address, self.failure_quality(), text));
            }
        };
        let (mut candidate, newer) = offered(Holder::Replica, state);
        candidate.timeline = timeline_of(copy.head(), vault.head());
        candidate.text = format!("the {role} {address} {newer}: choose it with --from");
        if let Some(cluster) = vault.fallback_of() {
            // Revisions give no order between the two chains.
            candidate.timeline = Timeline::Later;
            candidate.text = format!(
                "the {role} {address} has revision {} of {}, which this fallback chain may not \
                 continue: {}",
                candidate.position.revision,
                text::time(state.time_ms),
                self.advice(cluster)
            );
        }
        Some(candidate)
    }
}

/// How the timeline of a `copy` relates to the vault's. Commit numbers do not tell, because a copy
/// that was the vault for a while has commits of its own. Its timeline is abandoned only if the
/// vault's chain has gone on from it.
fn timeline_of(copy: &Commit, vault: &Commit) -> Timeline {
    let id = copy.timeline.as_ref().map(|timeline| &timeline.timeline_id);
    let mut known = vault.timeline.iter().chain(&vault.earlier_timelines);
    if id == vault.timeline.as_ref().map(|timeline| &timeline.timeline_id) {
        Timeline::Current
    } else if known.any(|one| id == Some(&one.timeline_id) || id == Some(&one.parent_id))
        || copy.number < vault.floor
    {
        Timeline::Abandoned
    } else {
        Timeline::Later
    }
}

fn unknown(holder: Holder, name: &str, quality: Quality, text: String) -> Candidate {
    let mut candidate = Candidate::new(holder, name, Position::default());
    (candidate.quality, candidate.bound.revision, candidate.text) = (quality, i64::MAX, text);
    candidate
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_vault::proto;

    fn head(number: u64, id: &'static str, parent: &'static str) -> Commit {
        let (timeline_id, parent_id) = (id.into(), parent.into());
        let timeline = Some(proto::Timeline { timeline_id, parent_id, ..Default::default() });
        Commit { number, timeline, ..Commit::default() }
    }

    #[test]
    fn the_timeline_of_a_replica_that_took_over_is_later_although_it_has_fewer_commits() {
        let (vault, replica) = (head(9, "first", ""), head(5, "second", "first"));
        assert_eq!(timeline_of(&replica, &vault), Timeline::Later);
        assert_eq!(timeline_of(&vault, &replica), Timeline::Abandoned);
        assert_eq!(timeline_of(&head(3, "first", ""), &vault), Timeline::Current);
    }
}
