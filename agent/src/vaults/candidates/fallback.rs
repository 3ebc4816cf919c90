//! What the fallback chains offer. A chain may follow a restore, and the vault an old disk, so
//! their revisions give no order. A chain counts until an agent has marked it as superseded.

use super::{Failure, VaultPlace, by_deadline, offered, open_in, unknown};
use futures::{StreamExt, stream};
use holdfast_policies::choice::{Candidate, Holder, Quality};
use holdfast_restore::candidates::{DefaultState, find_default_state};
use holdfast_restore::plan::shell_line;
use holdfast_restore::text;
use holdfast_vault::relief::superseded::{CHAINS_AT_ONCE, MarkedRelief};
use holdfast_vault::{Store, Vault};
use tokio::time::Instant;

/// What a fallback chain holds that no mark covers.
pub(crate) enum Unmarked {
    /// It has no such snapshot.
    Nothing,
    /// Its newest state.
    State(Box<DefaultState>),
    /// It may have such a snapshot, but cannot be read for this reason.
    Unreadable(String),
}

impl Unmarked {
    /// Reads a chain for somebody who has this `snapshot` of the cluster's own chain. `opened` is
    /// the fallback chain, or why it does not open.
    #[holdfast_vault::boxed(?Send)]
    pub(crate) async fn of(
        store: &Store,
        chain: &MarkedRelief,
        opened: Result<&Vault, String>,
        snapshot: u64,
    ) -> Unmarked {
        if chain.is_superseded(chain.newest_commit, snapshot) {
            return Unmarked::Nothing;
        }
        // A rewrap adds commits, but no snapshots. The first commit has none either.
        let newest_snapshot = match &opened {
            Ok(vault) if vault.head().number >= chain.newest_commit => {
                vault.chain().catalogue().latest().map(|entry| entry.number)
            }
            _ => Some(chain.newest_commit).filter(|number| *number > 1),
        };
        match (newest_snapshot, opened) {
            (Some(number), _) if chain.is_superseded(number, snapshot) => Unmarked::Nothing,
            (Some(_), Ok(vault)) => match find_default_state(vault).await {
                Ok(state) => Unmarked::State(Box::new(state)),
                Err(error) => Unmarked::Unreadable(error.to_string()),
            },
            (Some(_), Err(reason)) => Unmarked::Unreadable(reason),
            (None, _) => match chain.has_bodies(store).await {
                Ok(false) => Unmarked::Nothing,
                Ok(true) => Unmarked::Unreadable("it has a snapshot without a commit".to_owned()),
                Err(error) => Unmarked::Unreadable(error.to_string()),
            },
        }
    }
}

/// A store whose fallback chains are compared with the state that would be used.
#[derive(Clone, Copy)]
pub(super) struct Fallbacks<'a> {
    pub(super) place: &'a VaultPlace,
    /// Whether it is another store than the one that is read.
    pub(super) is_other: bool,
    pub(super) deadline: Instant,
    /// The snapshot of the store's own default state; 0: that cannot be read.
    pub(super) snapshot: u64,
    /// The revision of the state that would be used.
    pub(super) revision: i64,
}

impl Fallbacks<'_> {
    pub(super) async fn candidates(
        self,
        listed: Result<Vec<MarkedRelief>, Failure>,
    ) -> Vec<Candidate> {
        match listed {
            Ok(mut chains) => {
                chains.retain(|chain| !chain.is_superseded(chain.newest_commit, self.snapshot));
                let found = stream::iter(&chains).map(|chain| self.candidate(chain));
                found.buffered(CHAINS_AT_ONCE).flat_map(stream::iter).collect().await
            }
            Err(error) => {
                let address = &self.place.address;
                let text = format!("cannot look for fallback chains in {address}: {error}");
                let quality =
                    if self.is_other { Quality::Unreachable } else { Quality::Unreadable };
                vec![unknown(Holder::FallbackChain, "", quality, text)]
            }
        }
    }

    async fn read(&self, chain: &MarkedRelief) -> Result<Unmarked, Failure> {
        let store = self.place.store(false)?;
        let opened = open_in(self.place, chain.relief.cluster).await;
        let opened = opened.as_ref().map_err(|_| "it may need the recovery key".to_owned());
        Ok(Unmarked::of(&store, chain, opened, self.snapshot).await)
    }

    async fn candidate(&self, chain: &MarkedRelief) -> Option<Candidate> {
        let id = chain.relief.cluster.to_string();
        let address = shell_line(&[self.place.address.to_string()]);
        let from = if self.is_other { format!(" --from {address}") } else { String::new() };
        let advice = format!("choose it with{from} --cluster {id}");
        let read = by_deadline(self.deadline, self.read(chain)).await;
        let state = match read.unwrap_or_else(|error| Unmarked::Unreadable(error.to_string())) {
            Unmarked::Nothing => return None,
            Unmarked::State(state) => state,
            Unmarked::Unreadable(reason) => {
                let text = format!(
                    "a fallback chain cannot be read ({reason}), and may have later snapshots: \
                     {advice}"
                );
                return Some(unknown(Holder::FallbackChain, &id, Quality::Unreadable, text));
            }
        };
        let (mut candidate, newer) = offered(Holder::FallbackChain, &state);
        let (revision, used) = (candidate.position.revision, self.revision);
        candidate.text = if revision > used {
            format!("a fallback chain {newer}: {advice}")
        } else {
            format!(
                "a fallback chain has revision {revision} of {}, and no agent has confirmed that \
                 the vault's revision {used} continues it: {advice}",
                text::time(state.time_ms)
            )
        };
        Some(candidate)
    }
}
