//! Taking snapshots and reading them back.
//!
//! A snapshot lists which records are live. Nothing is committed before all records were compared.
//! Everything that is read back is checked against the chain, including the digest over all live
//! records.

mod base;
mod body;
mod build;
pub mod contested;
pub mod history;
pub mod merge;
pub mod read;
mod replan;

mod source;
mod take;
mod uploads;
pub mod view;
pub mod walk;

pub use base::{bitmap, read_index};
pub use read::{ReadOptions, RecordStream, SnapshotReader, VerifiedSnapshot};

pub use source::{Differences, Entry, Source, SourceBucket, SourceError};
pub use take::{IfSuspect, Outcome, SnapshotOptions, Summary, take};
pub use uploads::Uploaded;
pub use walk::{Finding, LiveTotals, SourceItem, SourceRecord, WalkResult};

use crate::chain::access::{Access, AccessError};
use crate::chain::{Chain, ChainError};
use crate::format::{ObjectId, OpenedBody, open_body};
use crate::proto::{CatalogueEntry, Facts, ObjectKind, ObjectRef, Rev};

/// Why a snapshot could not be taken or read.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The chain, its objects or the store failed.
    #[error(transparent)]
    Chain(#[from] ChainError),
    /// The source failed.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// The source is not sorted.
    #[error(transparent)]
    Unsorted(#[from] walk::Unsorted),
    /// The source reported a record as gone that was not named to it.
    #[error(transparent)]
    NotNamed(#[from] walk::NotNamed),
    /// The differences that the source sent don't fit the newest snapshot.
    #[error(
        "the differences that the member sent don't fit the vault: {detail}. They were not stored; \
         all records must be read"
    )]
    Unfit {
        /// What doesn't fit.
        detail: String,
    },
    /// Parts of the chain contradict each other.
    #[error("{detail}; run `holdfast vault check`")]
    Base {
        /// The contradiction.
        detail: String,
    },
    /// Other writers committed first in every attempt.
    #[error(
        "other writers committed first in all {times} attempts; check whether two agents back up \
         this cluster at short intervals"
    )]
    LostRaces {
        /// How often.
        times: u32,
    },
    /// A prune retired the backup's data key while it was in use.
    #[error("a prune retired the data key of this backup; run the backup again, it gets a new one")]
    DataKeyRetired,
    /// There is no such snapshot.
    #[error("snapshot {number} does not exist{}", why_missing(*.was_there))]
    NoSnapshot {
        /// Its number.
        number: u64,
        /// Whether it existed when reading began.
        was_there: bool,
    },
    /// Objects of the snapshot were missing again and again while it was read.
    #[error(
        "snapshot {number}: objects are still missing after {plans} attempts: {detail}; run \
         `holdfast vault check`, and put a hold on a snapshot before a long read"
    )]
    WentAway {
        /// Its number.
        number: u64,
        /// How often reading was planned again.
        plans: u32,
        /// The last error.
        detail: String,
    },
    /// A frame or the order of records is wrong.
    #[error("snapshot {number}: {source}")]
    Merge {
        /// The snapshot.
        number: u64,
        /// What is wrong.
        source: merge::MergeError,
    },
    /// All objects can be opened, but the records are not those that were backed up.
    #[error("snapshot {number} must not be restored: {detail}")]
    Contradiction {
        /// The snapshot.
        number: u64,
        /// What differs.
        detail: String,
    },
}

impl SnapshotError {
    /// Whether an object is missing or damaged, so that trying again doesn't help.
    pub fn is_loss(&self) -> bool {
        match self {
            // `NoWrap` is no loss: only a listing shows no wrap for the sealing key. The listing
            // may be out of date, and the backup is tried again.
            SnapshotError::Chain(ChainError::Keys(AccessError::WrapsGone { .. })) => true,
            SnapshotError::Chain(error) => error.is_loss(),
            _ => false,
        }
    }

    /// Whether a reader must do without an object, which may also be archived or forbidden.
    pub fn is_lost_or_unavailable(&self) -> bool {
        self.is_loss() || matches!(self, SnapshotError::Chain(error) if error.is_unavailable())
    }
}

fn why_missing(was_there: bool) -> &'static str {
    if was_there {
        ": a prune removed it while it was read; choose another one"
    } else {
        "; `holdfast snapshots` lists the existing ones"
    }
}

impl From<crate::store::StoreError> for SnapshotError {
    fn from(error: crate::store::StoreError) -> Self {
        SnapshotError::Chain(error.into())
    }
}

impl From<crate::format::FormatError> for SnapshotError {
    fn from(error: crate::format::FormatError) -> Self {
        AccessError::from(error).into()
    }
}

impl super::vault::Vault {
    /// The facts of the newest readable snapshot of the present timeline; empty if it has none. The
    /// cluster's id, members and number of keys are those of the newest one, if the head has them.
    pub async fn newest_facts(&self) -> Result<Facts, SnapshotError> {
        newest_facts(self.chain()).await
    }

    /// The facts of a snapshot.
    ///
    /// # Errors
    /// Its body cannot be read.
    #[crate::boxed]
    pub async fn facts(&self, entry: &CatalogueEntry) -> Result<Facts, SnapshotError> {
        Ok(read_body(self.chain(), entry).await?.body.facts.unwrap_or_default())
    }
}

#[crate::boxed]
async fn newest_facts(chain: &Chain) -> Result<Facts, SnapshotError> {
    let timeline = chain.catalogue().latest().map(|latest| &latest.timeline_id);
    let mut facts = Facts::default();
    for entry in chain.catalogue().entries().rev().filter(|it| Some(&it.timeline_id) == timeline) {
        match read_body(chain, entry).await {
            Err(error) if error.is_lost_or_unavailable() => {}
            read => {
                facts = read?.body.facts.unwrap_or_default();
                break;
            }
        }
    }
    Ok(match &chain.head().source {
        Some(newest) => facts.with_cluster_of(newest),
        None => facts,
    })
}

impl Facts {
    /// Takes the fields that say which cluster a snapshot is of, and where that serves.
    fn with_cluster_of(self, other: &Facts) -> Facts {
        let Facts { etcd_cluster_id, key_count, .. } = *other;
        Facts { etcd_cluster_id, key_count, members: other.members.clone(), ..self }
    }
}

/// A message's revision; (0, 0) if it has none.
pub(crate) fn rev(rev: Option<&Rev>) -> walk::Rev {
    rev.map_or((0, 0), |rev| (rev.main, rev.sub))
}

/// The reference of a snapshot's body.
pub(crate) fn body_reference(chain: &Chain, entry: &CatalogueEntry) -> Option<ObjectRef> {
    let bodies = chain.state().objects().values();
    let mut bodies = bodies.filter(|stored| stored.object.kind() == ObjectKind::Body);
    let found = bodies.find(|stored| stored.object.object_id == entry.body_id)?;
    let same = found.object.sha256 == entry.body_sha256
        && found.object.size_bytes == entry.body_size_bytes
        && found.added == entry.number;
    same.then(|| found.object.clone())
}

/// Reads and opens a snapshot's body and checks that it belongs to the snapshot's commit. Needs
/// only the index key.
pub(crate) async fn read_body(
    chain: &Chain,
    entry: &CatalogueEntry,
) -> Result<OpenedBody, SnapshotError> {
    let number = entry.number;
    let access = chain.access();
    let reference = body_reference(chain, entry).ok_or_else(|| SnapshotError::Base {
        detail: format!("the catalogue and the chain name different bodies for snapshot {number}"),
    })?;
    access.ensure_index_key(&reference).await?;
    let name = body_name(access, entry)?;
    access.store().keep(&name, reference.size_bytes, &reference.sha256).await;
    let bytes = access.store().get(&name, reference.size_bytes).await?;
    let expected = access.expected(ObjectKind::Body, Some(&reference));
    let opened = open_body(&bytes, &expected, &access.keyring())?;
    let body = &opened.body;
    let belongs =
        body.base_number.checked_add(1) == Some(number) && body.timeline_id == entry.timeline_id;
    if belongs {
        return Ok(opened);
    }
    let detail = format!("the body of snapshot {number} was made for another commit");
    Err(SnapshotError::Base { detail })
}

/// The name of a snapshot's body.
pub(crate) fn body_name(access: &Access, entry: &CatalogueEntry) -> Result<String, SnapshotError> {
    let id = ObjectId::from_bytes(&entry.body_id)
        .map_err(|error| SnapshotError::Base { detail: error.to_string() })?;
    Ok(access.names().object(ObjectKind::Body, id))
}
