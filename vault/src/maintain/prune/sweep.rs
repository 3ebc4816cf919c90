//! Deletes condemned objects after the grace, both copies of wraps, commits below the floor, and
//! orphans.
//!
//! An object is deleted only if a commit condemned it longer ago than the grace. An orphan is
//! deleted only if no commit ever named it, it is older than 7 days by the store's clock, and a new
//! commit was made before. Commits are deleted from the lowest number up, and none is skipped.

use super::expiry::Expiry;
use super::facts::object_kind;
use super::originals::{Page, Unneeded};
use super::{PruneOptions, PruneReport};
use crate::chain::draft::Draft;
use crate::chain::inventory::list_outside_log;
use crate::chain::rules::{FIRST_EPOCH, ORPHAN_AGE_MS};
use crate::chain::{Chain, ChainError};
use crate::data::log::{ORIGINALS_KEPT_MS, unneeded_bundles};
use crate::data::vault::Vault;
use crate::format::ObjectId;
use crate::proto::action::Kind;
use crate::proto::{self, ObjectKind, SealingKeyKind};
use crate::store::{Deletions, ObjectInfo, StoreError};
use bytes::Bytes;
use holdfast_policies::duration;
use holdfast_policies::prune::{CommitFact, PrunePlan, Target};
use std::collections::BTreeSet;

#[derive(Default)]
pub(super) struct Sweeper {
    pub(super) versioned: bool,
    pub(super) ids: BTreeSet<ObjectId>,
    pub(super) wrap_ids: BTreeSet<Bytes>,
    pub(super) swept: usize,
    pub(super) orphans: usize,
    pub(super) freed_bytes: u64,
    pub(super) hidden_bytes: u64,
    pub(super) deletions: Deletions,
    /// No log object and no pack that was stored later is deleted for its age.
    pub(super) kept_since_ms: Option<i64>,
    /// The unsound packs that can be made again from their log objects.
    pub(super) given_up: BTreeSet<ObjectId>,
    pub(super) unsound_packs: Vec<String>,
}

impl Sweeper {
    /// Whether the object is gone; the store's retention policy may keep it for a later prune.
    async fn delete(&mut self, vault: &Vault, name: &str, bytes: u64) -> Result<bool, ChainError> {
        let is_gone = self.deletions.delete(vault.store(), name).await?;
        Ok(self.count(is_gone, bytes))
    }

    async fn delete_listed(
        &mut self,
        vault: &Vault,
        item: &ObjectInfo,
    ) -> Result<bool, ChainError> {
        let is_gone = self.deletions.delete_listed(vault.store(), item).await?;
        Ok(self.count(is_gone, item.size_bytes))
    }

    pub(super) fn added_to(self, report: PruneReport) -> PruneReport {
        let Sweeper { swept, orphans, freed_bytes, hidden_bytes, deletions, unsound_packs, .. } =
            self;
        PruneReport {
            swept,
            orphans,
            freed_bytes,
            hidden_bytes,
            retained: deletions.retained,
            unsound_packs,
            ..report
        }
    }

    fn count(&mut self, is_gone: bool, bytes: u64) -> bool {
        if !is_gone {
            return false;
        }
        self.swept += 1;
        if self.versioned {
            self.hidden_bytes += bytes;
        } else {
            self.freed_bytes += bytes;
        }
        true
    }

    pub(super) async fn objects(
        &mut self,
        vault: &Vault,
        due: &PrunePlan,
    ) -> Result<(), ChainError> {
        for swept in &due.sweep {
            let Target::Object(kind, id) = swept.target else { continue };
            let (Some(kind), Ok(id)) = (object_kind(kind), ObjectId::from_bytes(&id)) else {
                continue;
            };
            let stored = vault.chain().state().objects().get(&id);
            assert!(
                stored.is_some_and(|stored| stored.condemned.is_some()),
                "only condemned objects are swept"
            );
            let name = vault.access().names().object(kind, id);
            if kind == ObjectKind::Pack && self.kept_since_ms.is_some() {
                match vault.store().head(&name).await {
                    Ok(item) if self.keeps(&item) => continue,
                    Err(error) if !error.is_loss() => return Err(error.into()),
                    _ => {}
                }
            }
            if self.delete(vault, &name, swept.sealed_bytes).await? {
                self.ids.insert(id);
            }
        }
        Ok(())
    }

    /// Whether a precaution keeps a log object or a pack, whatever the head says.
    fn keeps(&self, item: &ObjectInfo) -> bool {
        self.kept_since_ms.is_some_and(|since_ms| item.modified_ms > since_ms)
    }

    /// Deletes the log objects that have expired, and those whose pack is older than the grace or
    /// than a day.
    pub(super) async fn log(
        &mut self,
        vault: &Vault,
        options: &PruneOptions,
        now_ms: i64,
    ) -> Result<(), ChainError> {
        if vault.head().epoch <= FIRST_EPOCH {
            return Ok(());
        }
        let packed_until_ms = match duration::millis(options.grace.length()) {
            // No grace needs no clock: that of a bucket has whole seconds.
            0 => i64::MAX,
            grace_ms => now_ms.saturating_sub(grace_ms.min(ORIGINALS_KEPT_MS)),
        };
        let mut unneeded = Unneeded::list(vault.chain(), vault.store(), packed_until_ms).await?;
        while let Some(Page { expired: mut items, mut packed }) = unneeded.next().await? {
            items.retain(|item| !self.keeps(item));
            // What the store would refuse to delete need not be compared.
            packed.retain(|item| !self.deletions.skips(item));
            items.extend(unneeded.compare(&packed).await?);
            for item in self.deletions.delete_all(vault.store(), &items).await? {
                self.count(true, item.size_bytes);
            }
        }
        let bundles = unneeded_bundles(vault.chain()).await?;
        // A bucket's retention policy may refuse these young objects. With its own `Deletions`,
        // that refusal does not make the prune skip other objects.
        for item in Deletions::default().delete_all(vault.store(), &bundles).await? {
            self.count(true, item.size_bytes);
        }
        for (pack, reason) in std::mem::take(&mut unneeded.unsound) {
            // Otherwise the chain goes on naming it, since a replica may have the only sound copy.
            self.given_up.extend(unneeded.has_all_originals(&pack).await?.then_some(pack.id));
            self.unsound_packs.push(reason);
        }
        Ok(())
    }

    /// Deletes log objects before the commit that lets them expire, for a store that is full.
    pub(super) async fn expiring_log(
        &mut self,
        vault: &Vault,
        expiry: &Expiry,
    ) -> Result<(), ChainError> {
        for ((epoch, number), size) in &expiry.objects {
            self.delete(vault, &vault.access().names().log(*epoch, *number), *size).await?;
        }
        Ok(())
    }

    /// Deletes wraps that were condemned longer ago than the grace. Either the sealing key has
    /// other wraps that open it, or no object uses it and no writer can.
    pub(super) async fn wraps(
        &mut self,
        vault: &Vault,
        options: &PruneOptions,
        now_ms: i64,
    ) -> Result<(), ChainError> {
        let grace_ms = duration::millis(options.grace.length());
        let named = vault.chain().state().data_keys();
        for key in vault.head().sealing_keys.clone() {
            let needed = named.contains(&key.id) || key.kind() != SealingKeyKind::Data;
            if needed && key.wraps.is_empty() {
                continue;
            }
            for wrap in &key.condemned_wraps {
                if now_ms.saturating_sub(wrap.condemned_ms).max(0) < grace_ms
                    || vault.access().needs_condemned(&key).await
                {
                    continue;
                }
                let mut are_gone = true;
                for name in vault.access().wrap_names(&key, wrap) {
                    are_gone &= self.delete(vault, &name, 0).await?;
                }
                self.wrap_ids.extend(are_gone.then(|| wrap.wrap_id.clone()));
            }
        }
        Ok(())
    }

    /// Deletes the commits below `floor`, from the lowest number up and without skipping any. A
    /// missing number must never lie above an existing commit, even if a listing is out of date.
    pub(super) async fn commits(
        &mut self,
        vault: &Vault,
        listed: &[CommitFact],
        floor: u64,
    ) -> Result<(), ChainError> {
        let head = vault.head();
        let below = |number: &u64| *number < floor;
        let Some(mut lowest) = listed.iter().map(|commit| commit.number).filter(below).min() else {
            return Ok(());
        };
        let name = |number: u64| vault.access().names().commit(head.era, number);
        while lowest > 1 && is_there(vault, &name(lowest - 1)).await?.is_some() {
            lowest -= 1;
        }
        for number in lowest..floor {
            if let Some(bytes) = is_there(vault, &name(number)).await?
                && !self.delete(vault, &name(number), bytes).await?
            {
                break;
            }
        }
        Ok(())
    }
}

/// The size of an object; `None`: it does not exist.
async fn is_there(vault: &Vault, name: &str) -> Result<Option<u64>, ChainError> {
    match vault.store().head(name).await {
        Ok(info) => Ok(Some(info.size_bytes)),
        Err(StoreError::NotFound { .. }) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

impl Vault {
    /// Deletes what no commit ever named and is older than 7 days by the store's clock.
    ///
    /// A new commit is made first. A writer may pause between its last check and its commit, and
    /// its commit could name objects that are deleted here. But that commit would follow an older
    /// head, so it can no longer get a number.
    pub(super) async fn sweep_orphans(
        &mut self,
        sweeper: &mut Sweeper,
        store_ms: i64,
    ) -> Result<(), ChainError> {
        let folder = self.access().names().folder();
        let before_ms = store_ms.saturating_sub(ORPHAN_AGE_MS);
        let (files, bytes) = self.store().sweep_leftovers(&folder, before_ms).await?;
        sweeper.swept += files;
        sweeper.orphans += files;
        sweeper.freed_bytes += bytes;
        let mut orphans = list_outside_log(self.access().names(), self.store(), true).await?;
        let packs = self.access().names().objects(ObjectKind::Pack);
        orphans.retain(|item| !(item.name.starts_with(&packs) && sweeper.keeps(item)));
        orphans.retain(|item| store_ms.saturating_sub(item.modified_ms) >= ORPHAN_AGE_MS);
        orphans.retain(unnamed(self.chain()));
        if orphans.is_empty() {
            return Ok(());
        }
        let reason = format!("{} orphans", orphans.len());
        self.small_commit(|_| Ok(Some(Draft::of(Kind::Sweep, 0, &reason)))).await?;
        orphans.retain(unnamed(self.chain()));
        for item in orphans {
            sweeper.orphans += usize::from(sweeper.delete_listed(self, &item).await?);
        }
        Ok(())
    }
}

/// Whether the chain names no such object or wrap. It names no probe and no added status. A body
/// that is given up may name any segment or spill, and a replica may have the last copy of it.
pub(crate) fn unnamed(chain: &Chain) -> impl Fn(&ObjectInfo) -> bool + use<'_> {
    let access = chain.access();
    let all = |key: &proto::SealingKey| {
        let wraps = key.wraps.iter().chain(&key.condemned_wraps);
        wraps.flat_map(|wrap| access.wrap_names(key, wrap)).collect::<Vec<_>>()
    };
    let wraps: BTreeSet<String> = chain.head().sealing_keys.iter().flat_map(all).collect();
    let folders = [format!("{}/probe/", access.names().folder()), access.names().statuses()];
    let has_given_up = chain.given_up().next().is_some();
    move |item| match access.names().parse_object(&item.name) {
        Some((ObjectKind::Segment | ObjectKind::Spill, _)) if has_given_up => false,
        Some((_, id)) => !chain.state().objects().contains_key(&id),
        None if access.names().is_wrap(&item.name) => !wraps.contains(&item.name),
        None => folders.iter().any(|folder| item.name.starts_with(folder)),
    }
}
