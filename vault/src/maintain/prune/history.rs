//! What the commits say about earlier policies, for a prune on another machine than the agent's.
//!
//! Whoever has taken over the agent's node can add commits with a weaker policy, or forget
//! snapshots. Without the right to delete they cannot remove the commits before, so all that exist
//! are read, also those below the floor.

use super::AgentPolicy;
use crate::chain::{ChainError, read_commit};
use crate::data::vault::Vault;
use crate::proto::{CatalogueEntry, ObjectKind, Pin};
use futures::StreamExt;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How many different policies are remembered; the oldest ones count.
const POLICIES: usize = 32;

/// What all existing commits have recorded.
#[derive(Debug, Clone, Default)]
pub struct History {
    /// The agent's policies, oldest first.
    pub policies: Vec<AgentPolicy>,
    /// The longest window of the revision log; 0: there was no log.
    pub window_ms: i64,
    /// The last pin of each snapshot that exists and ever had one.
    pub pins: BTreeMap<u64, Pin>,
    /// The forgotten snapshots whose objects are not deleted yet.
    pub forgotten: Vec<CatalogueEntry>,
}

/// What a prune keeps beyond its policy.
#[derive(Debug, Clone, Default)]
pub struct Precautions {
    /// What one of these policies keeps is kept: earlier ones, and those of other time zones.
    pub earlier: Vec<AgentPolicy>,
    /// The times between two scheduled rounds: quicker ones do not push these out.
    pub intervals: Vec<Duration>,
    /// No log object that is younger is deleted, whatever the head says. A prune with this
    /// precaution records no window.
    pub window_ms: Option<i64>,
    /// The objects of those that the policy would have kept are not deleted.
    pub forgotten: Vec<CatalogueEntry>,
    /// Snapshots with lower numbers are kept.
    pub spared_below: u64,
    /// Whether no commit is deleted.
    pub keeps_commits: bool,
}

impl Vault {
    /// Reads every commit that the store has.
    #[crate::boxed]
    pub async fn history(&self) -> Result<History, ChainError> {
        let (chain, era) = (self.chain(), self.head().era);
        let (names, listed) = (chain.access().names(), chain.catalogue().numbers());
        // A commit may call a body deleted that is not, so the store is asked.
        let bodies = self.store().list_all(&names.objects(ObjectKind::Body), 4_000_000).await?;
        let ids = bodies.iter().filter_map(|body| names.parse_object(&body.name));
        let stored: BTreeSet<_> = ids.map(|(_, id)| id.to_bytes()).collect();
        let is_wanted = |entry: &CatalogueEntry| {
            !listed.contains(&entry.number) && stored.contains(&entry.body_id)
        };
        let numbers: Vec<u64> = self.list_commits().await?.iter().map(|it| it.number).collect();
        let read = |number| async move { (number, read_commit(chain.access(), era, number).await) };
        let mut commits = futures::stream::iter(numbers).map(read).buffered(16);
        let (mut history, mut forgotten) = (History::default(), BTreeMap::new());
        while let Some((number, commit)) = commits.next().await {
            let commit = match commit {
                Err(ChainError::Store(error)) if !error.is_loss() => return Err(error.into()),
                // A prune may have deleted it, or its keys.
                Err(error) => {
                    tracing::debug!(number, %error, "cannot read an old commit");
                    continue;
                }
                Ok(commit) => commit,
            };
            let policy = commit.agent_policy.as_ref().and_then(AgentPolicy::from_proto);
            let has_room = history.policies.len() < POLICIES;
            history.policies.extend(policy.filter(|it| has_room && !history.policies.contains(it)));
            let window_ms = commit.revision_log.map_or(0, |log| log.window_ms);
            history.window_ms = history.window_ms.max(window_ms);
            let pins = commit.pins.into_iter().filter(|pin| listed.contains(&pin.snapshot));
            history.pins.extend(pins.map(|pin| (pin.snapshot, pin)));
            for entry in commit.catalogue.into_iter().filter(is_wanted) {
                forgotten.entry(entry.number).or_insert(entry);
            }
        }
        Ok(History { forgotten: forgotten.into_values().collect(), ..history })
    }
}
