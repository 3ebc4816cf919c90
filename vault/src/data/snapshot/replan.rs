//! What a read does if an object is missing: it reads the chain's head again and makes a new plan.
//!
//! A snapshot's objects exist as long as the snapshot does, and for the grace after a prune forgot
//! it. A read that takes longer goes on with the oldest later snapshot of the same timeline. Up to
//! the revision that is read, that one can only have fewer records.
//!
//! No record is returned twice: those at or below the last returned revision are skipped. No
//! missing record goes unnoticed: counts and digest of all returned records are compared with the
//! snapshot that was asked for. After three new plans the read ends with an error that says what
//! happened.

use super::SnapshotError;
use super::read::{SnapshotReader, VerifiedSnapshot};
use super::walk::Rev;
use crate::chain::access::{Access, AccessError};
use crate::chain::{Chain, ChainError};
use crate::format::Record;
use crate::proto::CatalogueEntry;
use crate::store::StoreError;
use std::sync::Arc;

/// How often a read plans again.
const PLANS: u32 = 3;

/// How far a read has come.
#[derive(Debug)]
pub(super) struct Progress {
    access: Arc<Access>,
    entry: CatalogueEntry,
    /// The revision of the last returned record.
    last: Option<Rev>,
    plans: u32,
    /// The snapshot that is read instead, if the requested one no longer exists.
    instead: Option<u64>,
}

impl Progress {
    /// At the beginning of a read.
    pub(super) fn new(access: Arc<Access>, entry: CatalogueEntry) -> Progress {
        Progress { access, entry, last: None, plans: 0, instead: None }
    }

    /// Whether to return `record`: it was not returned yet, and belongs to the snapshot.
    pub(super) fn accepts(&mut self, record: &Record<'_>) -> bool {
        let rev = (record.main, record.sub);
        let again = self.plans > 0 && self.last.is_some_and(|last| rev <= last);
        let beyond = self.instead.is_some() && record.main > self.entry.revision;
        if again || beyond {
            return false;
        }
        self.last = Some(rev);
        true
    }

    /// Makes the plan to go on with after `error`.
    ///
    /// # Errors
    /// `error` itself, unless it says that an object is missing. `WentAway` after three plans.
    /// `NoSnapshot` if no later snapshot can be used instead.
    pub(super) async fn replan(
        &mut self,
        mut error: SnapshotError,
    ) -> Result<SnapshotReader, SnapshotError> {
        let number = self.entry.number;
        while is_missing(&error) {
            if self.plans == PLANS {
                let detail = error.to_string();
                return Err(SnapshotError::WentAway { number, plans: PLANS, detail });
            }
            self.plans += 1;
            tracing::warn!(snapshot = number, %error, "object missing; reading the chain again");
            let chain = Chain::open(self.access.clone()).await?;
            let entry = self.replacement(&chain);
            let entry = entry.ok_or(SnapshotError::NoSnapshot { number, was_there: true })?;
            self.instead = (entry.number != number).then_some(entry.number);
            match SnapshotReader::plan(&chain, entry).await {
                Ok(reader) => return Ok(reader),
                Err(again) => error = again,
            }
        }
        Err(error)
    }

    fn replacement(&self, chain: &Chain) -> Option<CatalogueEntry> {
        let wanted = &self.entry;
        let catalogue = chain.catalogue();
        let same = catalogue.get(wanted.number).filter(|found| found.body_id == wanted.body_id);
        let later = || {
            catalogue.entries().find(|entry| {
                let newer = entry.number > wanted.number && entry.revision >= wanted.revision;
                newer && entry.timeline_id == wanted.timeline_id && !entry.contested
            })
        };
        same.or_else(later).cloned()
    }

    /// Adds an explanation to an error of the final check, if another snapshot was read instead.
    pub(super) fn explain(
        &self,
        proof: Result<VerifiedSnapshot, SnapshotError>,
    ) -> Result<VerifiedSnapshot, SnapshotError> {
        match (proof, self.instead) {
            (Err(SnapshotError::Contradiction { number, detail }), Some(instead)) => {
                let detail = format!(
                    "a prune removed it while it was read, and the later snapshot {instead} no \
                     longer has all of its records ({detail}). Restore snapshot {instead}, or put \
                     a hold on a snapshot before a long read"
                );
                Err(SnapshotError::Contradiction { number, detail })
            }
            (proof, _) => proof,
        }
    }
}

/// Whether the error says that an object is missing.
pub(super) fn is_missing(error: &SnapshotError) -> bool {
    use ChainError as C;
    matches!(
        error,
        SnapshotError::Chain(
            C::Store(StoreError::NotFound { .. })
                | C::Keys(AccessError::Store(StoreError::NotFound { .. }))
        )
    )
}
