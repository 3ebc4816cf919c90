//! Decides for each key what a revert does with it.
//!
//! A key with a lease belongs to the client that keeps the lease alive: it is a lock, a leader's
//! name or a sign of life. So a revert writes no key that had a lease or has one.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_api::client::Client;
use holdfast_policies::outcome::Noted;
use holdfast_vault::chain::Chain;
use serde::Serialize;

use super::event::{Event, Target};
use super::{Extent, RevertError, Scope, live};
use crate::read::browse::{BrowseError, KeyEntry, KeyTable, TableWriter, is_kubernetes, join};
use crate::read::past::Past;
use crate::read::point::Points;
use crate::read::select::Selected;

/// What happens to a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// It is missing, and is written.
    Create,
    /// It has another value, and is written.
    Update,
    /// It was made since, and is deleted.
    Delete,
    /// It was made since, and stays.
    Keep,
    /// It has another value, and stays because only missing keys are wanted.
    Exists,
    /// It is skipped, because it was written after the event that is undone.
    WrittenSince,
    /// It is skipped, because it had a lease, or was made since with one.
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
    pub scope: Scope,
    /// etcd's revision at which they were read.
    pub etcd_revision: i64,
    /// The bytes that are sent to etcd.
    pub write_bytes: u64,
    /// The permanent keys that were deleted, and stay with the value that they have got since.
    pub replaced: u64,
    counts: BTreeMap<Action, u64>,
    pub(super) target: Arc<Target>,
    pub(super) live: KeyTable,
}

/// Whether a key has the same value and lease on both sides, or exists on neither.
pub(super) fn is_same(one: Option<&KeyEntry>, other: Option<&KeyEntry>) -> bool {
    one.map(|entry| (entry.lease, &entry.value)) == other.map(|entry| (entry.lease, &entry.value))
}

/// `left` is the key's row in [`Target::left`]. `None`: the key is not in the plan.
pub(super) fn decide(
    scope: &Scope,
    [wanted, live, left]: [Option<&KeyEntry>; 3],
) -> Option<Action> {
    if scope.through.is_some() && left.is_none() {
        return None;
    }
    let revision = live.map_or(0, |live| live.mod_revision);
    Some(match [wanted, live].map(|side| side.map(|entry| entry.lease != 0)) {
        [None, None] => return None,
        _ if is_same(wanted, live) => Action::Unchanged,
        [None, _] if scope.extent != Extent::All => Action::Keep,
        [Some(true), _] | [None, Some(true)] => Action::Leased,
        _ if left.is_some_and(|left| left.mod_revision != revision) => Action::WrittenSince,
        [_, Some(_)] if scope.extent == Extent::Missing => Action::Exists,
        [_, Some(true)] => Action::Blocked,
        [None, _] => Action::Delete,
        [_, Some(_)] => Action::Update,
        [_, None] => Action::Create,
    })
}

/// Whether `--through` can name this revision of the newest history after a state. It cannot if the
/// state's own history, or one in between, has a revision of that number too.
pub fn can_end_at(past: &Past<'_>, selected: &Selected, revision: i64) -> bool {
    let last = past.mark_from(past.mark_after(selected), revision);
    last.is_some_and(|last| last.history == past.end().history)
}

impl Plan {
    /// Compares a state of the vault with etcd. `is_backed_up`: the vault is known to be that
    /// cluster's.
    ///
    /// # Errors
    /// See [`RevertError`].
    #[holdfast_vault::boxed(?Send)]
    pub async fn make(
        (chain, selected): (&Chain, &Selected),
        (client, is_backed_up): (&Client, bool),
        scope: Scope,
    ) -> Result<Noted<Plan>, RevertError> {
        let mut noted = Noted::new(());
        let target = if let Some(through) = scope.through {
            let points = Points::find(chain).await?;
            let past = Past::new(chain, &points, None);
            let (first, etcd) = (past.mark_after(selected), is_backed_up.then_some(client));
            let last = past.mark_from(first, through).ok_or(RevertError::EndsTooEarly(through))?;
            noted
                .take(Event { past: &past, scope: &scope, etcd, first, last }.read(selected).await?)
        } else {
            let wanted = KeyTable::read(chain, selected, &scope.range).await?;
            Target {
                wanted,
                left: TableWriter::new()?.finish()?,
                doubts: Vec::new(),
                searched: None,
            }
        };
        let plan = Plan::compare(Arc::new(target), client, scope).await?;
        let doubts = plan.target.doubts.iter().filter(|_| plan.count(Action::Create) > 0);
        Ok(noted.with(doubts.cloned()).map(|()| plan))
    }

    /// The plan for the same wanted state and etcd's present one.
    ///
    /// # Errors
    /// See [`RevertError`].
    pub async fn again(&self, client: &Client) -> Result<Plan, RevertError> {
        Plan::compare(Arc::clone(&self.target), client, self.scope.clone()).await
    }

    #[holdfast_vault::boxed(?Send)]
    async fn compare(
        target: Arc<Target>,
        client: &Client,
        scope: Scope,
    ) -> Result<Plan, RevertError> {
        let (live, etcd_revision) = live::read(client, &scope.range).await?;
        let (mut counts, mut write_bytes, mut replaced) = (BTreeMap::new(), 0, 0);
        for step in steps(&scope, &target, &live) {
            let step = step?;
            let mut entries = step.wanted.iter().chain(&step.live);
            if let Some(entry) = entries.find(|entry| is_kubernetes(&entry.key, &entry.value)) {
                return Err(RevertError::Kubernetes(entry.key.clone()));
            }
            *counts.entry(step.action).or_default() += 1;
            replaced += u64::from(step.keeps_replacement());
            write_bytes += if step.action.writes() { step.bytes() as u64 } else { 0 };
        }
        Ok(Plan { scope, etcd_revision, write_bytes, replaced, counts, target, live })
    }

    /// All keys, in etcd's order.
    pub fn steps(&self) -> impl Iterator<Item = Result<Step, BrowseError>> {
        steps(&self.scope, &self.target, &self.live)
    }

    /// The number of keys with this action.
    pub fn count(&self, action: Action) -> u64 {
        self.counts.get(&action).copied().unwrap_or(0)
    }

    /// The number of keys that are written or deleted.
    pub fn writes(&self) -> u64 {
        self.counts.iter().filter(|(action, _)| action.writes()).map(|(_, count)| count).sum()
    }

    /// Whether the range had no key in the wanted state.
    pub fn wants_nothing(&self) -> bool {
        self.target.wanted.is_empty()
    }

    /// Whether the range has no key on either side, and the event has written none.
    pub fn is_empty(&self) -> bool {
        self.counts.is_empty() && self.target.left.is_empty()
    }

    /// The number of keys that are not as they were, and should be.
    pub fn differing(&self) -> u64 {
        self.writes() + self.count(Action::Blocked) + self.count(Action::WrittenSince)
    }

    /// Whether etcd has the wanted state. A key with a lease is no part of it, unless it was named
    /// alone. Nor is one that `--only-missing` leaves, unless there are no others.
    pub fn is_reached(&self) -> bool {
        self.differing() + self.replaced == 0
            && (self.scope.range.is_prefix || self.count(Action::Leased) == 0)
            && (self.count(Action::Exists) == 0 || self.count(Action::Unchanged) > 0)
    }
}

fn steps<'a>(
    scope: &'a Scope,
    target: &'a Target,
    live: &'a KeyTable,
) -> impl Iterator<Item = Result<Step, BrowseError>> {
    let step = |sides: [Option<KeyEntry>; 3]| {
        let action = decide(scope, sides.each_ref().map(Option::as_ref))?;
        let [wanted, live, _] = sides;
        Some(Step { action, wanted, live })
    };
    join([&target.wanted, live, &target.left]).filter_map(move |sides| sides.map(step).transpose())
}
