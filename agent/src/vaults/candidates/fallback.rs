//! What the fallback chains offer. A chain may follow a restore, and the vault an old disk, so
//! their revisions give no order. A chain counts until an agent has marked it as superseded.

use super::{Failure, StoreContent, VaultPlace, by_deadline, offered, open_in, unknown};
use futures::{StreamExt, stream};
use holdfast_policies::choice::{Candidate, Holder, Quality};
use holdfast_restore::candidates::{DefaultState, find_default_state};
use holdfast_restore::text;
use holdfast_vault::Vault;
use holdfast_vault::fallback::superseded::{CHAINS_AT_ONCE, MarkedFallback, are_superseded};
use tokio::time::Instant;

/// What a fallback chain holds.
pub(crate) enum ChainContent {
    /// Its newest state.
    State(Box<DefaultState>),
    /// It may have a snapshot, but cannot be read for this reason.
    Unreadable(String),
}

impl ChainContent {
    /// Finds out what a fallback chain holds. `opened` is the chain, or why it does not open.
    #[holdfast_vault::boxed(?Send)]
    pub(crate) async fn of(chain: &MarkedFallback, opened: Result<&Vault, String>) -> ChainContent {
        let is_empty = |vault: &&Vault| vault.chain().catalogue().latest().is_none();
        // Neither a chain's first commit nor the commit of a rewrap has a snapshot.
        let lists_none = chain.newest_commit <= 1 || opened.as_ref().is_ok_and(is_empty);
        match opened {
            _ if lists_none && chain.bodies.is_empty() => {
                ChainContent::Unreadable("its snapshots are lost or were never stored".to_owned())
            }
            _ if lists_none => ChainContent::Unreadable("its snapshot has no commit".to_owned()),
            Ok(vault) => match find_default_state(vault).await {
                Ok(state) => ChainContent::State(Box::new(state)),
                Err(error) => ChainContent::Unreadable(error.to_string()),
            },
            Err(reason) => ChainContent::Unreadable(reason),
        }
    }
}

/// A fallback chain in one of the stores.
pub(super) struct ListedChain<'a> {
    pub(super) store: &'a StoreContent<'a>,
    pub(super) chain: MarkedFallback,
}

/// Removes the chains that this `snapshot` of the cluster's `own` chain supersedes, with their
/// copies in other stores.
pub(super) async fn remove_superseded(
    listed: &mut Vec<ListedChain<'_>>,
    own: &Vault,
    snapshot: u64,
) {
    let chains = Vec::from_iter(listed.iter().map(|one| one.chain.clone()));
    for (chain, is_superseded) in
        chains.iter().zip(are_superseded(&chains, own.chain(), snapshot).await)
    {
        listed.retain(|one| !(is_superseded && chain.includes(&one.chain)));
    }
}

/// Compares fallback chains with the state that would be used.
pub(super) struct Fallbacks {
    pub(super) deadline: Instant,
    /// The revision of the state that would be used.
    pub(super) revision: i64,
}

impl Fallbacks {
    pub(super) async fn candidates(&self, listed: &[ListedChain<'_>]) -> Vec<Candidate> {
        let found = stream::iter(listed).map(|one| self.candidate(one.store, &one.chain));
        found.buffered(CHAINS_AT_ONCE).collect().await
    }

    async fn candidate(&self, store: &StoreContent<'_>, chain: &MarkedFallback) -> Candidate {
        let (id, advice) =
            (chain.fallback.cluster.to_string(), store.advice(chain.fallback.cluster));
        let read = by_deadline(self.deadline, read(store.place, chain)).await;
        let state = match read.unwrap_or_else(|error| ChainContent::Unreadable(error.to_string())) {
            ChainContent::State(state) => state,
            ChainContent::Unreadable(reason) => {
                let text = format!(
                    "a fallback chain cannot be read ({reason}), and may have later snapshots: \
                     {advice}"
                );
                return unknown(Holder::FallbackChain, &id, Quality::Unreadable, text);
            }
        };
        let (mut candidate, newer) = offered(Holder::FallbackChain, &state);
        let (revision, used) = (candidate.position.revision, self.revision);
        candidate.name = id;
        candidate.text = if revision > used {
            format!("a fallback chain {newer}: {advice}")
        } else {
            format!(
                "a fallback chain has revision {revision} of {}, and no agent has confirmed that \
                 revision {used} continues it: {advice}",
                text::time(state.time_ms)
            )
        };
        candidate
    }
}

#[holdfast_vault::boxed(?Send)]
async fn read(place: &VaultPlace, chain: &MarkedFallback) -> Result<ChainContent, Failure> {
    let opened = open_in(place, chain.fallback.cluster).await;
    let opened = opened.as_ref().map_err(|_| "it may need the recovery key".to_owned());
    Ok(ChainContent::of(chain, opened).await)
}
