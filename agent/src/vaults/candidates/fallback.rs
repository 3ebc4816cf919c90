//! What the fallback chains offer. A chain may follow a restore, so a lower revision does not make
//! it older. It is passed over only if an agent has marked it as superseded.

use super::{VaultPlace, offered, read, unknown};
use futures::future::join_all;
use holdfast_policies::choice::{Candidate, Holder, Quality, Timeline};
use holdfast_restore::candidates::DefaultState;
use holdfast_restore::text;
use holdfast_vault::StoreError;
use holdfast_vault::relief::superseded::MarkedRelief;
use std::time::Duration;

/// How many chains are read at the same time.
const CHAINS_AT_ONCE: usize = 8;

/// A store whose fallback chains are compared with the state that would be used.
pub(super) struct Fallbacks<'a> {
    pub(super) store: &'a VaultPlace,
    /// Whether it is another store than the one that is read.
    pub(super) is_other: bool,
    pub(super) timeout: Duration,
    /// The snapshot of the store's own default state.
    pub(super) snapshot: u64,
    pub(super) used: &'a DefaultState,
}

impl Fallbacks<'_> {
    #[holdfast_vault::boxed(?Send)]
    pub(super) async fn candidates(
        &self,
        listed: Result<Vec<MarkedRelief>, StoreError>,
    ) -> Vec<Candidate> {
        let chains = match listed {
            Ok(chains) => chains,
            Err(error) => {
                let text = format!("cannot look for fallback chains: {error}");
                let quality =
                    if self.is_other { Quality::Unreachable } else { Quality::Unreadable };
                return vec![unknown(Holder::FallbackChain, "", quality, text)];
            }
        };
        let mut all = Vec::new();
        for some in chains.chunks(CHAINS_AT_ONCE) {
            let found = join_all(some.iter().map(|chain| self.candidate(chain))).await;
            all.extend(found.into_iter().flatten());
        }
        all
    }

    async fn candidate(&self, chain: &MarkedRelief) -> Option<Candidate> {
        if chain.is_superseded(chain.newest_commit, self.snapshot) {
            return None;
        }
        let id = chain.relief.cluster;
        let from = self.is_other.then(|| format!(" --from {}", self.store.address));
        let advice = format!("choose it with{} --cluster {id}", from.unwrap_or_default());
        let Ok((vault, state)) = read(self.store, id, self.timeout).await else {
            let text = format!(
                "a fallback chain cannot be read, and may have later snapshots: {advice} and the \
                 recovery key"
            );
            return Some(unknown(
                Holder::FallbackChain,
                &id.to_string(),
                Quality::Unreadable,
                text,
            ));
        };
        // A rewrap adds commits, but no snapshots.
        if chain.is_superseded(vault.chain().catalogue().latest()?.number, self.snapshot) {
            return None;
        }
        let (mut candidate, newer) = offered(Holder::FallbackChain, &state);
        let (revision, used) = (candidate.position.revision, self.used.candidate.position.revision);
        candidate.text = format!("a fallback chain {newer}: {advice}");
        if revision <= used {
            candidate.timeline = Timeline::Later;
            candidate.text = format!(
                "a fallback chain has revision {revision} of {}, and no agent has confirmed that \
                 the vault's revision {used} is later: if the chain follows a restore, {advice}",
                text::time(state.time_ms)
            );
        }
        Some(candidate)
    }
}
