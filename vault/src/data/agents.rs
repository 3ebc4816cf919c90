//! What each agent has observed: `c/<cluster>/agents/<id>`, sealed like the status. Only that agent
//! writes it, so nothing is lost when several write at once.

use super::status::{STATUS_LIMIT_BYTES, open, put_or_add, seal};
use crate::chain::access::Access;
use crate::chain::{Chain, ChainError};
use crate::proto::{self, Status};
use crate::store::{Deletions, ObjectInfo, Store, StoreError};
use futures::{StreamExt, TryStreamExt};
use holdfast_policies::health::{Check, Observation, Outcome, Stamp, Subject};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// The most names that are listed. Only a retention policy leaves more than one for each agent.
const MAX_NAMES: usize = 1_000_000;
/// The most agents that are read, the last to write first.
const MAX_AGENTS: usize = 256;

/// The object of one agent.
#[derive(Debug, Clone)]
pub struct AgentRecord {
    /// The agent.
    pub agent: u64,
    /// Its name in the store, and its time by the store's clock.
    pub object: ObjectInfo,
    /// Its content, or why that cannot be opened.
    pub content: Result<Status, String>,
}

/// All objects, the newest first.
async fn list(access: &Access, store: &Store) -> Result<Vec<(u64, ObjectInfo)>, StoreError> {
    let mut listed = store.list_all(&access.names().agents(), MAX_NAMES).await?;
    listed.sort_by_key(|one| (Reverse(one.modified_ms), !one.name.contains('-'), one.name.clone()));
    let agent = |name: &str| u64::from_str_radix(name.rsplit('/').next()?.get(..16)?, 16).ok();
    Ok(listed.into_iter().filter_map(|one| Some((agent(&one.name)?, one))).collect())
}

/// Reads the newest object of each agent.
pub async fn read(access: &Access) -> Result<Vec<AgentRecord>, StoreError> {
    read_in(access, access.store()).await
}

/// Like [`read`], in a replica.
#[crate::boxed]
pub async fn read_in(access: &Access, store: &Store) -> Result<Vec<AgentRecord>, StoreError> {
    let (mut listed, mut seen) = (list(access, store).await?, BTreeSet::new());
    listed.retain(|(agent, _)| seen.insert(*agent));
    let reads = listed.into_iter().take(MAX_AGENTS).map(|(agent, object)| async move {
        let content = match store.get(&object.name, STATUS_LIMIT_BYTES).await {
            Ok(bytes) => open(access, &bytes).await.map_err(|error| error.to_string()),
            Err(error) if error.is_lost_or_unavailable() => Err(error.to_string()),
            Err(error) => return Err(error),
        };
        Ok(AgentRecord { agent, object, content })
    });
    futures::stream::iter(Vec::from_iter(reads)).buffered(16).try_collect().await
}

/// The name in the store of a [`Subject::Object`].
pub fn object_name(chain: &Chain, id: &str) -> Option<String> {
    let Ok(id) = id.parse() else { return Some(id.to_owned()) };
    Some(chain.access().names().object(chain.state().objects().get(&id)?.object.kind(), id))
}

/// The name of the object that an observation calls damaged.
pub fn damaged_object(chain: &Chain, seen: &Observation) -> Option<String> {
    match &seen.subject {
        Subject::Object(id) if seen.outcome != Outcome::Passed => object_name(chain, id),
        _ => None,
    }
}

/// The names of the objects that these records call damaged.
pub fn suspects(chain: &Chain, records: &[AgentRecord]) -> Vec<String> {
    let contents = records.iter().flat_map(|record| &record.content);
    let all = contents.flat_map(|content| &content.observations);
    let names = all.filter_map(|seen| damaged_object(chain, &seen.read("", 0)));
    BTreeSet::from_iter(names).into_iter().collect()
}

/// The [`suspects`] that a store records. They are only hints, so what cannot be read is left out.
pub async fn recorded_damage(chain: &Chain, store: &Store) -> Vec<String> {
    // A view of the past would list every version of the records.
    if store.past_ms().is_some() {
        return Vec::new();
    }
    suspects(chain, &read_in(chain.access(), store).await.unwrap_or_default())
}

/// Replaces the object of `record.agent`.
pub async fn write(access: &Access, record: &Status) -> Result<(), ChainError> {
    let name = format!("{}/{:016x}", access.names().agents(), record.agent);
    let bytes = seal(access, record)?;
    Ok(put_or_add(access, access.store(), &name, &format!("{name}-"), bytes).await?)
}

/// Deletes the objects from before `before_ms`, except for the newest of each agent in `kept`.
pub async fn sweep(
    access: &Access,
    mut kept: BTreeSet<u64>,
    before_ms: i64,
) -> Result<(), StoreError> {
    let (mut listed, mut deletions) = (list(access, access.store()).await?, Deletions::default());
    listed.retain(|(agent, one)| !kept.remove(agent) && one.modified_ms < before_ms);
    for (_, one) in listed.iter().rev() {
        deletions.delete_listed(access.store(), one).await?;
    }
    Ok(())
}

impl proto::Observation {
    /// `lease_ms`: how long it counts after each write; 0: until it ends.
    pub fn of(seen: &Observation, lease_ms: i64) -> proto::Observation {
        proto::Observation {
            check: seen.check.name(),
            subject: seen.subject.to_string(),
            passed: (seen.outcome != Outcome::Unknown).then_some(seen.outcome == Outcome::Passed),
            commit: seen.at.commit,
            time_ms: seen.at.time_ms,
            since_ms: seen.since_ms,
            lease_ms,
            agent: seen.agent,
            text: seen.text.clone(),
        }
    }

    /// What it says in an object that `host` has written at `written_ms`.
    pub fn read(&self, host: &str, written_ms: i64) -> Observation {
        let outcome = |passed| if passed { Outcome::Passed } else { Outcome::Failed };
        Observation {
            outcome: self.passed.map_or(Outcome::Unknown, outcome),
            at: Stamp { commit: self.commit, time_ms: self.time_ms },
            since_ms: self.since_ms,
            until_ms: (self.lease_ms > 0).then(|| written_ms.saturating_add(self.lease_ms)),
            agent: self.agent,
            host: host.to_owned(),
            ..Observation::failed(
                Check::named(&self.check),
                self.subject.as_str().into(),
                &self.text,
            )
        }
    }
}
