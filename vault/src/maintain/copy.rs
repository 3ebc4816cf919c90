//! Copies a cluster to another store, with the same names and bytes, and heals a store from a copy.
//!
//! Objects come first, then the commits that name them, and deletions last, so the target's head
//! can be restored at any moment. A new target gets its root at the end. Nothing damaged is copied,
//! and everything that is written is read back. A target with commits of its own is left alone.
//!
//! The log has by far the most objects, so a copy can go on where an earlier one has ended.

mod deletion;
mod log;
mod repair;
mod thinned;
mod transfer;

use crate::chain::inventory::{commits, list_outside_log, objects};
use crate::chain::{Chain, ChainError, Digest};
use crate::data::log::{Log, Place};
use crate::data::restorable::{KINDS, Restorable, Scope};
use crate::data::status;
use crate::data::vault::Vault;
use crate::format::{MAX_CLEAR_BYTES, ROOT_NAME, decode_root, sha256};
use crate::open::fallback::Fallback;
use crate::open::fallback::superseded::copy_marks;
use crate::proto::ObjectKind;
use crate::store::{MAX_LISTED, ObjectInfo, Store, StoreError};
use bytes::Bytes;
use std::collections::BTreeMap;
use transfer::Transfer;

/// What a copy is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyMode {
    /// Adds what the target lacks or has with another length, and deletes what the source has
    /// pruned.
    Mirror,
    /// Also reads the target's objects and replaces damaged ones. Deletes nothing, and the target
    /// may be ahead.
    Heal,
}

/// The result of a copy.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CopyReport {
    /// Objects that were written.
    pub copied: usize,
    /// Their bytes.
    pub copied_bytes: u64,
    /// Objects that were deleted.
    pub deleted: usize,
    /// Objects that the target needs, and that are lost or unavailable in the source.
    pub unavailable: Vec<String>,
    /// Why pruned objects stay in the target: these credentials may not delete there.
    pub denied: Option<StoreError>,
    /// The packs that are damaged in the target, or differ from its log objects.
    pub unsound_packs: Vec<String>,
    /// The epochs of the log that were left out, because the target has a version of its own, and
    /// that may end at an earlier revision.
    pub shorter_epochs: Vec<u64>,
    /// Where the next copy can go on.
    pub mark: CopyMark,
}

/// How far a copy has come. The default stands before everything.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct CopyMark {
    /// The head that it has copied.
    pub commit: u64,
    /// The last log object that it has compared.
    pub log: Place,
}

/// Why a copy failed.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// The source's chain cannot be read.
    #[error(transparent)]
    Chain(#[from] ChainError),
    /// One of the stores failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The target has the root of another vault.
    #[error("{0} holds another vault; copy to an empty place")]
    OtherVault(String),
    /// The target has a commit that the source does not have.
    #[error(
        "{address} has a commit {number} that the source does not have: it is ahead, or was \
         written to by itself. Nothing was copied; compare both with `holdfast snapshots`. To \
         give up what only it has, move its contents away and copy again"
    )]
    Branch {
        /// The target.
        address: String,
        /// The commit.
        number: u64,
    },
}

/// The content of the object that keeps commands from committing to a replica.
const MARKER: &str = "This is a copy of a vault: docs/reference/stores.md, Replicas.\n";

impl Vault {
    /// Marks a copy as a replica, since a commit of its own would end its updates.
    pub async fn mark_replica(&self, copy: &Store) -> Result<(), StoreError> {
        let marker = self.access().names().replica();
        if !copy.exists(&marker).await? {
            copy.put(&marker, MARKER.into()).await?;
        }
        Ok(())
    }

    /// Copies this cluster to `target`. A copy that was interrupted continues with the next call.
    /// In any mode it reads the objects that the target's account of damage doubts.
    pub async fn copy_to(
        &mut self,
        target: &Store,
        mode: CopyMode,
    ) -> Result<CopyReport, CopyError> {
        self.copy_after(target, mode, CopyMark::default()).await
    }

    /// Like [`Vault::copy_to`], but takes the log and the packs before the mark of an earlier copy
    /// to be in the target, unless the objects at that mark are gone. Without a new commit, it
    /// takes all other objects to be there too.
    #[crate::boxed(?Send)]
    pub async fn copy_after(
        &mut self,
        target: &Store,
        mode: CopyMode,
        earlier: CopyMark,
    ) -> Result<CopyReport, CopyError> {
        let earlier = log::confirmed(self.chain(), target, earlier).await?;
        // Read before the chain and the log, so that it names nothing that the target lacks.
        let status = status::read_bytes(self.access()).await;
        let doubted = target.damage().doubted();
        let is_routine = earlier.commit > 0 && mode == CopyMode::Mirror && doubted.is_empty();
        let is_current = is_routine && self.is_last_commit(earlier.commit, target).await?;
        let mut listed = Vec::new();
        if !is_current {
            // Listed first, so that the head knows all that another copy has put there.
            listed = list_outside_log(self.access().names(), target, earlier.commit == 0).await?;
            self.refresh().await?;
        }
        let (chain, source) = (self.chain(), self.store());
        chain.check_writable()?;
        let root = missing_root(chain, target).await?;
        check_same_chain(chain, target, &listed, mode).await?;
        if let Some(stands_for) = self.fallback_of() {
            Fallback { cluster: chain.access().cluster(), stands_for }.mark(target).await?;
        }
        let mut log = log::compare(chain, target, earlier, &doubted).await?;
        let (objects, commits) = match is_current {
            true => Default::default(),
            false => small_sizes(chain)
                .await
                .map(|sizes| (objects(chain, &sizes), commits(chain, &sizes)))?,
        };
        let mark = CopyMark { commit: chain.head().number, log: log.last };
        let shorter_epochs = std::mem::take(&mut log.shorter);
        let mut report = CopyReport { mark, shorter_epochs, ..CopyReport::default() };
        let needed = thinned::newly_needed(chain, target, &listed).await?;
        let is_doubted = |name: &String| {
            mode == CopyMode::Heal || doubted.contains(name) || needed.contains(name)
        };
        let transfer = Transfer { source, target, is_doubted: &is_doubted };
        transfer.all(&objects, &[&listed[..], &log.present].concat(), 1, &mut report).await?;
        log.add_originals(chain, target, &report.unavailable).await?;
        transfer.all(&log.items, &log.present, 4, &mut report).await?;
        transfer.all(&commits, &listed, 1, &mut report).await?;
        if let Some(root) = root {
            target.put(ROOT_NAME, root).await?;
            if missing_root(chain, target).await?.is_some() {
                return Err(transfer::not_returned(target, ROOT_NAME).into());
            }
        }
        if !is_current && self.fallback_of().is_none() {
            copy_marks(chain, target).await?;
        }
        if mode == CopyMode::Mirror && !newest_may_need(chain, &report.unavailable).await {
            // In the vault an agent may be writing. A replica knows neither its uploads nor its
            // newest status.
            let marker = chain.access().names().replica();
            let is_copy_back = source.exists(&marker).await? && !target.exists(&marker).await?;
            let lacks_needed = report.unavailable.iter().any(|name| needed.contains(name));
            // Only a commit lets anything go, and only if what takes its place is there.
            if earlier.commit != mark.commit && !lacks_needed {
                match deletion::delete_pruned(chain, target, &listed, is_copy_back, &mut report)
                    .await
                {
                    Err(ChainError::Store(denied @ StoreError::Denied { .. })) => {
                        report.denied = Some(denied);
                    }
                    done => done?,
                }
            }
            let keeps_own = is_copy_back && target.exists(&chain.access().names().status()).await?;
            if let (Ok(bytes), false) = (status, keeps_own) {
                status::store_bytes(chain.access(), target, bytes).await?;
            }
        }
        Ok(report)
    }

    /// Whether neither this store nor `target` has a commit after this one.
    async fn is_last_commit(&mut self, number: u64, target: &Store) -> Result<bool, ChainError> {
        self.poll().await?;
        let next = self.access().names().commit(self.head().era, number + 1);
        Ok(self.head().number == number && !target.exists(&next).await?)
    }
}

/// Whether the newest state may need one of these lost objects.
#[crate::boxed(?Send)]
pub async fn newest_may_need(chain: &Chain, lost: &[String]) -> bool {
    let names = chain.access().names();
    let is_data = |name: &String| {
        names.parse_log(name).is_some()
            || names
                .parse_object(name)
                .is_some_and(|(kind, _)| KINDS.contains(&kind) || kind == ObjectKind::Pack)
    };
    // No verdict depends on these, and their loss would hold up a replica for over a year.
    let older = chain.reports().into_keys().rev().skip(crate::data::reports::RECENT);
    let older = Vec::from_iter(older.map(|(_, id)| names.object(ObjectKind::Report, id)));
    // A chain is read from its ledger on.
    let first = chain.head().ledger.as_ref().map_or(0, |ledger| ledger.number);
    let is_old = |name: &String| {
        older.contains(name) || names.parse_commit(name).is_some_and(|(_, number)| number < first)
    };
    let lost = &Vec::from_iter(lost.iter().filter(|name| !is_old(name)).cloned());
    if lost.is_empty() {
        return false;
    }
    chain.damage().adopt_findings(lost.clone());
    let found = Restorable::with_listing(chain, Scope::Newest, Log::list_ends(chain)).await;
    !(lost.iter().all(is_data) && found.is_ok_and(|found| found.problem.is_none()))
}

/// The source's root, if the target has no sound one.
async fn missing_root(chain: &Chain, target: &Store) -> Result<Option<Bytes>, CopyError> {
    let limit = MAX_CLEAR_BYTES as u64;
    match target.get(ROOT_NAME, limit).await.map(|bytes| decode_root(&bytes)) {
        Ok(Ok((vault, _))) if vault == chain.access().vault() => Ok(None),
        Ok(Err(crate::format::ClearError::Damaged { .. })) | Err(StoreError::NotFound { .. }) => {
            // A file of that name that never was a root belongs to somebody else.
            if target.exists(ROOT_NAME).await?
                && target.folders(&chain.access().names().folder()).await?.is_empty()
            {
                return Err(CopyError::OtherVault(target.address().to_owned()));
            }
            Ok(Some(chain.access().store().get(ROOT_NAME, limit).await?))
        }
        Ok(_) => Err(CopyError::OtherVault(target.address().to_owned())),
        Err(error) => Err(error.into()),
    }
}

/// Compares the newest sound commit that both have; it names the digests of all before it. One that
/// is unavailable fails the copy, because it may be a backup of the target's own.
async fn check_same_chain(
    chain: &Chain,
    target: &Store,
    listed: &[ObjectInfo],
    mode: CopyMode,
) -> Result<(), CopyError> {
    let (head, access) = (chain.head(), chain.access());
    for item in listed.iter().rev() {
        let Some((era, number)) = access.names().parse_commit(&item.name) else { continue };
        let branch = || CopyError::Branch { address: target.address().to_owned(), number };
        if (era, number) > (head.era, head.number) {
            if mode == CopyMode::Mirror {
                return Err(branch());
            }
        } else if let Some(ours) = own_digest(chain, &item.name, number).await?
            && let Some(theirs) = target.get_sealed(&item.name).await?
        {
            return if ours == sha256(&theirs) { Ok(()) } else { Err(branch()) };
        }
    }
    Ok(())
}

/// The digest of a commit of the source, if it is known. Commits below the floor count too: that of
/// a bridge may lie above all commits of a target that is only a little behind.
async fn own_digest(chain: &Chain, name: &str, number: u64) -> Result<Option<Digest>, ChainError> {
    if number < chain.head().floor {
        return chain.recorded_digest(number).await;
    }
    Ok(chain.access().store().get_sealed(name).await?.map(|bytes| sha256(&bytes)))
}

/// The lengths of the wraps and commits, which the chain does not record.
async fn small_sizes(chain: &Chain) -> Result<BTreeMap<String, u64>, StoreError> {
    let (access, mut sizes) = (chain.access(), BTreeMap::new());
    for folder in access.names().keys().into_iter().chain([access.names().commits()]) {
        let listed = access.store().list_all(&folder, MAX_LISTED).await?;
        sizes.extend(listed.into_iter().map(|item| (item.name, item.size_bytes)));
    }
    Ok(sizes)
}
