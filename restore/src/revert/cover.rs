//! Whether the vault holds what a plan replaces, and which revision undoes the plan.
//!
//! The values are compared, not the revisions: that also holds for a vault that has only
//! snapshots, and for another cluster.

use std::time::Duration;

use holdfast_vault::Vault;
use holdfast_vault::chain::Chain;
use holdfast_vault::restorable::RecoveryPoint;

use super::RevertError;
use super::plan::{Action, Plan, decide, is_same};
use crate::read::browse::{BrowseError, KeyEntry, KeyTable, join};
use crate::read::point::Points;

/// How often the vault is asked while the revision log catches up.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How the vault's newest state compares with etcd's at the time of a plan.
#[derive(Debug, Clone, Default)]
pub struct Cover {
    /// The revision of that state.
    pub revision: i64,
    /// Whether it has the range as etcd has it, so that a revert to it undoes the plan.
    pub is_exact: bool,
    /// How many values the plan replaces or deletes that it lacks.
    pub lacking: u64,
    /// The key of the first of them.
    pub first_lacking: Vec<u8>,
    /// A permanent key that it has and etcd has deleted since.
    pub deleted_since: Option<Vec<u8>>,
}

impl Cover {
    /// Compares the vault as it is.
    ///
    /// # Errors
    /// See [`RevertError`].
    #[holdfast_vault::boxed(?Send)]
    pub async fn find(chain: &Chain, plan: &Plan) -> Result<Cover, RevertError> {
        let points = Points::find(chain).await?;
        // Damage makes this state older, and so can only add to what it lacks.
        let mut selected = points.newest().await?.peek().clone();
        let entry = |number| chain.catalogue().get(number).cloned().unwrap_or_default();
        let newest = entry(selected.number);
        // The log may have gone on since the plan.
        if selected.revision(newest.revision) > plan.etcd_revision
            && let Ok(then) =
                points.at_revision(plan.etcd_revision, Some(&newest.timeline_id)).await
        {
            selected = then.peek().clone();
        }
        let revision = selected.revision(entry(selected.number).revision);
        let held = KeyTable::read(chain, &selected, &plan.scope.range).await?;
        let mut cover = Cover { revision, is_exact: true, ..Cover::default() };
        for sides in join([&plan.target.wanted, &plan.live, &plan.target.left, &held]) {
            let [wanted, live, left, held] = sides?;
            let action = decide(&plan.scope, [&wanted, &live, &left].map(Option::as_ref));
            let writes = action.is_some_and(Action::writes);
            if live.is_none() {
                let permanent = held.as_ref().filter(|held| held.lease == 0);
                let key = || permanent.map(|held| held.key.clone());
                cover.deleted_since = cover.deleted_since.or_else(key);
            }
            cover.add(writes, live, held.as_ref());
        }
        Ok(cover)
    }

    fn add(&mut self, writes: bool, live: Option<KeyEntry>, held: Option<&KeyEntry>) {
        // Keys with a lease come and go all the time, and an undo leaves them to their leases.
        let is_transient = !writes && live.iter().chain(held).all(|entry| entry.lease != 0);
        self.is_exact &= is_transient || is_same(live.as_ref(), held);
        let is_lacking = |live: &KeyEntry| held.is_none_or(|held| held.value != live.value);
        if let Some(live) = live.filter(|live| writes && is_lacking(live)) {
            if self.lacking == 0 {
                self.first_lacking = live.key;
            }
            self.lacking += 1;
        }
    }
}

/// How far the vault reaches; `None`: it has no sound newest state.
///
/// # Errors
/// See [`RevertError`].
pub async fn newest_point(chain: &Chain) -> Result<Option<RecoveryPoint>, RevertError> {
    Ok(Points::find(chain).await?.restorable.newest.map(|span| span.end()))
}

/// Waits until the vault reaches a revision, or the time is over.
///
/// # Errors
/// See [`RevertError`].
#[holdfast_vault::boxed(?Send)]
pub async fn wait_for_log(
    vault: &mut Vault,
    revision: i64,
    timeout: Duration,
) -> Result<(), RevertError> {
    let began = tokio::time::Instant::now();
    loop {
        vault.refresh().await.map_err(BrowseError::from)?;
        let newest = newest_point(vault.chain()).await?;
        if newest.is_some_and(|point| point.revision >= revision) || began.elapsed() >= timeout {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
