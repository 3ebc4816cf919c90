//! Decides for each key what a revert does with it.
//!
//! A key with a lease belongs to the client that keeps the lease alive: it is a lock, a leader's
//! name or a sign of life. So a key gets no other lease than it had, and none is taken from a
//! client that holds it now.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use holdfast_api::client::Client;
use holdfast_vault::chain::Chain;
use serde::Serialize;

use super::{RevertError, live};
use crate::read::browse::{BrowseError, KeyEntry, KeyRange, KeyTable, is_kubernetes, join};
use crate::read::select::Selected;

/// What happens to a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// It is missing, and is written.
    Create,
    /// It has another value or lease, and is written.
    Update,
    /// It was made since, and is deleted.
    Delete,
    /// It was made since, and stays.
    Keep,
    /// It has another value, and stays because only missing keys are wanted.
    Exists,
    /// It is skipped, because its lease has ended.
    LeaseEnded,
    /// It is skipped, because a client holds it with another lease than it had.
    Leased,
    /// It was permanent and is skipped, because a client holds it with a lease.
    Blocked,
    /// It is what it was.
    Unchanged,
}

impl Action {
    /// Whether it changes etcd.
    pub fn writes(self) -> bool {
        matches!(self, Action::Create | Action::Update | Action::Delete)
    }
}

/// Which keys a revert changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    /// Those that are missing.
    Missing,
    /// Also those that have another value.
    Changed,
    /// It also deletes those that were made since.
    All,
}

/// A key in a plan. It exists on at least one side.
#[derive(Debug, Clone)]
pub struct Step {
    /// What happens to it.
    pub action: Action,
    /// What it was.
    pub wanted: Option<KeyEntry>,
    /// What it is.
    pub live: Option<KeyEntry>,
}

impl Step {
    /// The key.
    pub fn key(&self) -> &[u8] {
        self.wanted.as_ref().or(self.live.as_ref()).map_or(&[], |entry| &entry.key)
    }

    /// A key that was only changed is not missing, and one with a lease belongs to its client.
    fn keeps_replacement(&self) -> bool {
        let (Action::Exists, Some(wanted), Some(live)) = (self.action, &self.wanted, &self.live)
        else {
            return false;
        };
        wanted.lease == 0 && wanted.create_revision != live.create_revision
    }

    /// The key and the value in its transaction: the key is compared, and written.
    pub(super) fn bytes(&self) -> usize {
        2 * self.key().len() + self.wanted.as_ref().map_or(0, |entry| entry.value.len())
    }
}

/// The comparison of a range in the vault and in etcd. Its keys are in temporary files.
pub struct Plan {
    /// The keys.
    pub range: KeyRange,
    /// etcd's revision at which they were read.
    pub etcd_revision: i64,
    /// The bytes that are sent to etcd.
    pub write_bytes: u64,
    /// The keys that get a lease which they do not have now.
    pub newly_leased: u64,
    /// The permanent keys that were deleted, and stay with the value that they have got since.
    pub replaced: u64,
    counts: BTreeMap<Action, u64>,
    extent: Extent,
    pub(super) wanted: Arc<KeyTable>,
    pub(super) live: KeyTable,
    /// Those leases of the wanted keys that still live.
    leases: HashSet<i64>,
}

/// Whether a key has the same value and lease on both sides, or exists on neither.
pub(super) fn is_same(one: Option<&KeyEntry>, other: Option<&KeyEntry>) -> bool {
    one.map(|entry| (entry.lease, &entry.value)) == other.map(|entry| (entry.lease, &entry.value))
}

/// `lease_lives` is about the wanted key's lease.
fn decide(
    wanted: Option<&KeyEntry>,
    live: Option<&KeyEntry>,
    lease_lives: bool,
    extent: Extent,
) -> Action {
    match (wanted.map(|entry| entry.lease), live.map(|entry| entry.lease)) {
        _ if is_same(wanted, live) => Action::Unchanged,
        (None, _) if extent != Extent::All => Action::Keep,
        (_, Some(_)) if extent == Extent::Missing => Action::Exists,
        (None, Some(0)) => Action::Delete,
        (None, _) => Action::Leased,
        (Some(0), Some(held)) if held != 0 => Action::Blocked,
        (Some(had), Some(held)) if held != 0 && held != had => Action::Leased,
        (Some(had), _) if had != 0 && !lease_lives => Action::LeaseEnded,
        (Some(_), Some(_)) => Action::Update,
        (Some(_), None) => Action::Create,
    }
}

impl Plan {
    /// Compares a range of a state of the vault with etcd.
    ///
    /// # Errors
    /// See [`RevertError`].
    #[holdfast_vault::boxed(?Send)]
    pub async fn make(
        (chain, selected): (&Chain, &Selected),
        client: &Client,
        range: KeyRange,
        extent: Extent,
    ) -> Result<Plan, RevertError> {
        let wanted = KeyTable::read(chain, selected, &range).await?;
        Plan::compare(Arc::new(wanted), client, range, extent).await
    }

    /// The plan for the same wanted state and etcd's present one.
    ///
    /// # Errors
    /// See [`RevertError`].
    pub async fn again(&self, client: &Client) -> Result<Plan, RevertError> {
        Plan::compare(Arc::clone(&self.wanted), client, self.range.clone(), self.extent).await
    }

    #[holdfast_vault::boxed(?Send)]
    async fn compare(
        wanted: Arc<KeyTable>,
        client: &Client,
        range: KeyRange,
        extent: Extent,
    ) -> Result<Plan, RevertError> {
        let (live, etcd_revision) = live::read(client, &range).await?;
        let mut asked = HashSet::new();
        for sides in join([&wanted, &live]) {
            let sides = sides?;
            let mut entries = sides.iter().flatten();
            if let Some(entry) = entries.find(|entry| is_kubernetes(&entry.key, &entry.value)) {
                return Err(RevertError::Kubernetes(entry.key.clone()));
            }
            if let [Some(wanted), live] = &sides
                && wanted.lease != 0
                && !is_same(Some(wanted), live.as_ref())
            {
                asked.insert(wanted.lease);
            }
        }
        let leases = live::living_leases(client, asked).await?;
        let (mut counts, mut write_bytes, mut newly_leased) = (BTreeMap::new(), 0, 0);
        let mut replaced = 0;
        for step in steps([&wanted, &live], &leases, extent) {
            let step = step?;
            *counts.entry(step.action).or_default() += 1;
            replaced += u64::from(step.keeps_replacement());
            if step.action.writes() {
                let lease = |side: &Option<KeyEntry>| side.as_ref().map_or(0, |entry| entry.lease);
                write_bytes += step.bytes() as u64;
                newly_leased += u64::from(lease(&step.wanted) != lease(&step.live));
            }
        }
        Ok(Plan {
            range,
            etcd_revision,
            write_bytes,
            newly_leased,
            replaced,
            counts,
            extent,
            wanted,
            live,
            leases,
        })
    }

    /// All keys, in etcd's order.
    pub fn steps(&self) -> impl Iterator<Item = Result<Step, BrowseError>> {
        steps([&self.wanted, &self.live], &self.leases, self.extent)
    }

    pub(super) fn action(&self, wanted: Option<&KeyEntry>, live: Option<&KeyEntry>) -> Action {
        decide(wanted, live, lives(wanted, &self.leases), self.extent)
    }

    /// The number of keys with this action.
    pub fn count(&self, action: Action) -> u64 {
        self.counts.get(&action).copied().unwrap_or(0)
    }

    /// The number of keys that are written or deleted.
    pub fn writes(&self) -> u64 {
        self.counts.iter().filter(|(action, _)| action.writes()).map(|(_, count)| count).sum()
    }

    /// The number of keys that are left to their leases.
    pub fn skipped(&self) -> u64 {
        self.count(Action::LeaseEnded) + self.count(Action::Leased)
    }

    /// Whether the range had no key in the wanted state.
    pub fn wants_nothing(&self) -> bool {
        self.wanted.is_empty()
    }

    /// Whether the range has no key on either side.
    pub fn is_empty(&self) -> bool {
        self.counts.is_empty()
    }

    /// Whether etcd has the wanted state. Keys that are left as they are on purpose are no part
    /// of it, unless there are no others.
    pub fn is_reached(&self) -> bool {
        self.writes() + self.count(Action::Blocked) + self.replaced == 0
            && (self.skipped() + self.count(Action::Exists) == 0
                || self.count(Action::Unchanged) > 0)
    }
}

fn lives(wanted: Option<&KeyEntry>, leases: &HashSet<i64>) -> bool {
    wanted.is_some_and(|entry| leases.contains(&entry.lease))
}

fn steps(
    tables: [&KeyTable; 2],
    leases: &HashSet<i64>,
    extent: Extent,
) -> impl Iterator<Item = Result<Step, BrowseError>> {
    join(tables).map(move |sides| {
        let [wanted, live] = sides?;
        let action = decide(wanted.as_ref(), live.as_ref(), lives(wanted.as_ref(), leases), extent);
        Ok(Step { action, wanted, live })
    })
}
