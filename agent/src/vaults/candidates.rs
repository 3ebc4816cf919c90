//! Collects what the stores offer to [`holdfast_policies::choice`]: the vault, its replicas, its
//! fallback chains, and the spool of this machine's agent.

pub(crate) mod fallback;

use super::VaultPlace;
use fallback::Fallbacks;
use futures::future::join_all;
use holdfast_policies::choice::{self, Candidate, Holder, Position, Quality, Timeline};
use holdfast_restore::candidates::{DefaultState, find_default_state};
use holdfast_restore::text;
use holdfast_vault::format::ClusterId;
use holdfast_vault::proto::Commit;
use holdfast_vault::relief::superseded::{MarkedRelief, marked_reliefs};
use holdfast_vault::{Vault, VaultError, VaultOptions};
use std::error::Error;
use std::time::Duration;
use tokio::time::Instant;

type Failure = Box<dyn Error + Send + Sync>;

/// Where states of the vault's cluster can lie.
#[non_exhaustive]
pub struct Places<'a> {
    /// The store of the vault that is read.
    pub own: &'a VaultPlace,
    /// The other stores of its configuration.
    pub others: &'a [VaultPlace],
    /// How long each of them may take.
    pub timeout: Duration,
}

impl<'a> Places<'a> {
    /// These stores.
    pub fn new(own: &'a VaultPlace, others: &'a [VaultPlace], timeout: Duration) -> Places<'a> {
        Places { own, others, timeout }
    }
}

/// What the stores hold.
#[non_exhaustive]
pub struct Collected {
    /// The vault's default state.
    pub state: DefaultState,
    /// That state first, and then all others.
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
    let copies = join_all(places.others.iter().map(|store| of_copy(vault, store, places.timeout)));
    let chains = marked_reliefs(vault.store(), vault.access().cluster());
    let (state, copies, chains, spooled) = futures::join!(own, copies, chains, spooled);
    let state = state?;
    let mut all = vec![state.candidate.clone()];
    all.extend(state.incomplete.clone());
    let own = Fallbacks {
        place: places.own,
        is_other: false,
        deadline: Instant::now() + places.timeout,
        snapshot: state.selected.number,
        revision: state.candidate.position.revision,
    };
    let mut listings = vec![(own, chains.map_err(Failure::from))];
    for (place, OtherStore { candidate, snapshot, chains }) in places.others.iter().zip(copies) {
        all.push(candidate);
        listings.push((Fallbacks { place, is_other: true, snapshot, ..own }, chains));
    }
    let fallbacks = listings.into_iter().map(|(store, chains)| store.candidates(chains));
    all.extend(join_all(fallbacks).await.into_iter().flatten());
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

/// A state that is offered as it is: what its store has lost is of no use.
fn offered(holder: Holder, state: &DefaultState) -> (Candidate, String) {
    let mut candidate = state.candidate.clone();
    let revision = candidate.position.revision;
    (candidate.holder, candidate.bound.revision) = (holder, revision);
    (candidate, format!("has a newer state, revision {revision} of {}", text::time(state.time_ms)))
}

/// What another store with the same vault holds.
struct OtherStore {
    candidate: Candidate,
    /// The snapshot of its default state; 0: that cannot be read.
    snapshot: u64,
    chains: Result<Vec<MarkedRelief>, Failure>,
}

#[holdfast_vault::boxed(?Send)]
async fn of_copy(vault: &Vault, store: &VaultPlace, timeout: Duration) -> OtherStore {
    let (address, role) =
        (&store.address, if store.store_number == 0 { "vault" } else { "replica" });
    let cluster = vault.access().cluster();
    let deadline = Instant::now() + timeout;
    let reading = by_deadline(deadline, async {
        let copy = open_in(store, cluster).await?;
        let state = find_default_state(&copy).await?;
        Ok((copy, state))
    });
    // Fallback chains open without the store's own chain.
    let listing =
        by_deadline(deadline, async { Ok(marked_reliefs(&store.store(false)?, cluster).await?) });
    let (read, chains) = futures::join!(reading, listing);
    let (copy, state) = match read {
        Ok(read) => read,
        Err(error) => {
            let text =
                format!("the {role} {address} may have a newer state, but cannot be read: {error}");
            let candidate =
                unknown(Holder::Replica, &address.to_string(), Quality::Unreachable, text);
            // One warning is enough for a store that gives no answer at all.
            return OtherStore { candidate, snapshot: 0, chains: Ok(chains.unwrap_or_default()) };
        }
    };
    let (mut candidate, newer) = offered(Holder::Replica, &state);
    candidate.text = format!("the {role} {address} {newer}: choose it with --from");
    candidate.timeline = timeline_of(copy.head(), vault.head());
    OtherStore { candidate, snapshot: state.selected.number, chains }
}

/// A copy that has become the vault for a while has commits of its own, so their numbers tell
/// nothing. Its timeline is abandoned only if the vault's chain has gone on from it.
fn timeline_of(copy: &Commit, vault: &Commit) -> Timeline {
    let id = copy.lineage.as_ref().map(|lineage| &lineage.lineage_id);
    let mut known = vault.lineage.iter().chain(&vault.earlier_lineages);
    if id == vault.lineage.as_ref().map(|lineage| &lineage.lineage_id) {
        Timeline::Current
    } else if known.any(|one| id == Some(&one.lineage_id) || id == Some(&one.parent_id))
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
    use holdfast_vault::proto::Lineage;

    fn head(number: u64, id: &'static str, parent: &'static str) -> Commit {
        let (lineage_id, parent_id) = (id.into(), parent.into());
        let lineage = Some(Lineage { lineage_id, parent_id, ..Lineage::default() });
        Commit { number, lineage, ..Commit::default() }
    }

    #[test]
    fn the_timeline_of_a_replica_that_took_over_is_later_although_it_has_fewer_commits() {
        let (vault, replica) = (head(9, "first", ""), head(5, "second", "first"));
        assert_eq!(timeline_of(&replica, &vault), Timeline::Later);
        assert_eq!(timeline_of(&vault, &replica), Timeline::Abandoned);
        assert_eq!(timeline_of(&head(3, "first", ""), &vault), Timeline::Current);
    }
}
