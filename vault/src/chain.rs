//! The chain of commits: object names, the state computed from the commits, finding the head, and
//! committing.
//!
//! - The head is found without LIST: probe upward from a commit that still exists. Only a start
//!   without a known commit lists first, and then probes.
//! - If creating a commit returns anything but success, its name is read back to see what is there.
//! - A commit number is never used twice.
//! - If the store is behind the remembered head (the witness), that is an error; nothing is
//!   written.

pub mod access;
pub mod catalogue;
mod clock_skew;
mod commit;
pub mod draft;
mod gap;
pub(crate) mod inventory;
mod load;
pub mod names;
pub mod rules;
pub mod state;
pub mod witness;
pub(crate) mod writer;

pub use catalogue::{Catalogue, CatalogueEdit};
pub use commit::CommitOutcome;
pub use draft::Draft;
pub(crate) use gap::Bridge;
pub use gap::Gap;
pub use load::newest_listed;
pub use names::Names;
pub use rules::Operation;
pub use state::{Digest, State};
pub use witness::Witness;

use crate::chain::access::{Access, AccessError};
use crate::proto::{CatalogueEntry, Commit, PageRef};
use crate::store::{Condition, Store, StoreError};
use futures::{StreamExt, TryStreamExt};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Why the chain cannot be read or extended.
#[derive(Debug, thiserror::Error)]
pub enum ChainError {
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A sealed object cannot be opened, or its content is wrong.
    #[error("{name}: {detail}")]
    Damaged {
        /// The object's name.
        name: String,
        /// What is wrong with it.
        detail: String,
    },
    /// A sealing key cannot be opened.
    #[error(transparent)]
    Keys(#[from] AccessError),
    /// A commit breaks a rule of the chain.
    #[error(transparent)]
    State(#[from] state::StateError),
    /// The cluster has no commit.
    #[error(
        "{folder}: this cluster has no commit. Check the vault's address, and whether its disk is \
         mounted"
    )]
    Empty {
        /// The cluster's folder.
        folder: String,
    },
    /// The store's head is older than one that was seen before.
    #[error(
        "the store's head is commit {found}, but commit {witnessed} was seen before: the store \
         was rolled back or lost writes. Nothing is written. Compare it with another copy. To \
         accept the store as it is, stop every agent and remove agent.json in its state directory"
    )]
    RolledBack {
        /// The head in the store.
        found: u64,
        /// The head that was seen before.
        witnessed: u64,
    },
    /// The agent's status names a commit above the head.
    #[error(
        "{name} is missing, although the agent had seen it. Nothing is written. Bring it back, \
         from a replica with `holdfast vault copy --heal`, or take a new backup"
    )]
    LostHead {
        /// The first commit that is missing.
        name: String,
    },
    /// A bucket with versions has a deleted commit that followed the head.
    #[error(
        "{name} was deleted, but the bucket still has it. Nothing is written. `holdfast vault \
         check` names the way back; a new backup gives that commit up"
    )]
    HiddenHead {
        /// The commit.
        name: String,
    },
    /// The commit with this number is not the one that was seen before.
    #[error(
        "commit {number} in the store is not the one that was seen before: the chain was replaced. \
         Nothing is written. Compare the store with another copy"
    )]
    Replaced {
        /// The number of the remembered commit.
        number: u64,
    },
    /// The operation is older than 6 hours and must not commit any more.
    #[error(
        "the backup took longer than 6 hours and was ended without a commit; the next one starts \
         from the beginning"
    )]
    OperationTooOld,
    /// Other writers committed first, several times in a row.
    #[error(
        "other writers committed first {times} times in a row, so nothing was written. Run it \
         again, and check that only one agent writes to this cluster of the vault"
    )]
    LostRaces {
        /// How often.
        times: u32,
    },
    /// The store is full, and nothing in it may be deleted yet.
    #[error(
        "{full}. No object is due to be deleted: {waiting} must wait until their grace is over. \
         Free some space on the disk, or shorten the grace (--grace 0s, or prune.grace in \
         agent.yaml)"
    )]
    NothingDue {
        /// The store's error.
        full: StoreError,
        /// Condemned objects whose grace is not over.
        waiting: usize,
    },
    /// It is not known whether the commit was stored. The next read of the chain shows it.
    #[error(
        "commit {number} may or may not have been stored ({source}); the next backup checks this"
    )]
    Unknown {
        /// Its number.
        number: u64,
        /// The store's last error.
        source: StoreError,
    },
    /// An older object of the chain is lost or damaged.
    #[error(
        "{name}: {detail}; the chain has a gap there, so nothing is written to it. Existing \
         snapshots can still be listed, checked, restored and exported. The agent or `holdfast \
         backup` bridges the gap, or logs why it cannot. In that case bring the object back from \
         another copy or an older version of the store, or begin a new chain beside it with \
         `holdfast vault init --add-cluster --name NAME`, and name that one in the agent's \
         configuration"
    )]
    Incomplete {
        /// The object's name.
        name: String,
        /// What is wrong with it.
        detail: String,
    },
    /// The revision log has as many epochs as a commit may list.
    #[error(
        "agents have taken over the revision log too many times within its window; find out why \
         they restart. It continues when the oldest part has expired"
    )]
    TooManyEpochs,
    /// No index key to seal a commit with: the vault was opened for reading only.
    #[error("the commit cannot be sealed: no index key is open")]
    ReadOnly,
    /// A newer version wrote the head and forbids older versions to write after it.
    #[error(
        "commit {number} was written by a newer version of holdfast (feature bit {bit}). This \
         version can read and restore, but must not write here; update it"
    )]
    WriterTooOld {
        /// The head's number.
        number: u64,
        /// The feature bit that this version does not support.
        bit: u32,
    },
    /// The store lets two creates of one name both succeed.
    #[error(
        "{address}: the store ignores put-if-absent, so two writers could overwrite each other's \
         commits. Run `holdfast store doctor`, and use another store for this vault"
    )]
    UnsafeStore {
        /// The store's address.
        address: String,
    },
}

impl ChainError {
    /// Whether an object is missing or damaged, so that trying again doesn't help.
    pub fn is_loss(&self) -> bool {
        match self {
            ChainError::Damaged { .. } => true,
            ChainError::Store(error) | ChainError::Keys(AccessError::Store(error)) => {
                error.is_loss()
            }
            ChainError::Keys(AccessError::Format(error)) => error.is_damage(),
            _ => false,
        }
    }

    /// Whether the store has an object but does not return it; see [`StoreError::is_unavailable`].
    pub fn is_unavailable(&self) -> bool {
        matches!(
            self,
            ChainError::Store(error) | ChainError::Keys(AccessError::Store(error))
                if error.is_unavailable()
        )
    }

    /// Whether a reader must do without an object. Who deletes asks [`ChainError::is_loss`].
    pub fn is_lost_or_unavailable(&self) -> bool {
        self.is_loss() || self.is_unavailable()
    }

    /// The condition of the object `name` that gave this error; `None`: the error is not its own.
    pub(crate) fn condition(&self, name: &str) -> Option<Condition> {
        match self {
            ChainError::Store(error) if error.is_unavailable() => error.unavailability(name),
            _ if self.is_unavailable() => Some(Condition::Unavailable(self.to_string())),
            _ => self.is_loss().then(|| Condition::Lost(self.to_string())),
        }
    }
}

/// A chain that was read up to its head.
#[derive(Debug, Clone)]
pub struct Chain {
    access: Arc<Access>,
    state: Arc<State>,
    catalogue: Arc<Catalogue>,
    read_boot_ms: i64,
    recent: BTreeMap<u64, Digest>,
    /// The feature bit of the head that forbids this version to write after it.
    write_guard: Option<u32>,
    /// Objects of the chain that cannot be read. If there are any, nothing is written.
    gaps: Vec<Gap>,
    /// The ETag of each commit that [`Chain::reopen`] has found sound, by its number.
    etags: BTreeMap<u64, String>,
}

impl Chain {
    /// This view of the chain, read further through `store`.
    pub(crate) fn through(&self, store: Store) -> Chain {
        Chain { access: Arc::new(self.access.through(store)), ..self.clone() }
    }

    /// The state at the head.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// The head.
    pub fn head(&self) -> &Commit {
        self.state.head()
    }

    /// All snapshots that exist.
    pub fn catalogue(&self) -> &Catalogue {
        &self.catalogue
    }

    /// Objects of the chain that are lost or damaged. Then the snapshots that the head names can be
    /// read, and nothing can be written.
    pub fn gaps(&self) -> &[Gap] {
        &self.gaps
    }

    /// Whether this head allows writing and deleting.
    ///
    /// # Errors
    /// `WriterTooOld` and `Incomplete`.
    pub fn check_writable(&self) -> Result<(), ChainError> {
        if let Some(bit) = self.write_guard {
            return Err(ChainError::WriterTooOld { number: self.state.number(), bit });
        }
        self.gaps.first().map_or(Ok(()), |gap| Err(gap.refusal()))
    }

    /// The head, to be remembered outside of the store.
    pub fn witness(&self) -> Witness {
        let head = self.head();
        let revision = head.high_water.as_ref().map_or(0, |mark| mark.revision);
        let cluster = self.access.cluster().to_string();
        Witness::new(cluster, head.era, head.number, self.state.sha256(), revision)
    }

    /// The store, names and keys that the chain uses.
    pub fn access(&self) -> &Arc<Access> {
        &self.access
    }

    /// Compares the chain with a head that was remembered outside of the store.
    ///
    /// # Errors
    /// `RolledBack` and `Replaced`.
    pub async fn check_witness(&self, witness: &Witness) -> Result<(), ChainError> {
        let head = self.head();
        let mut result =
            witness.compare_head(head.era, head.number, self.state.sha256(), head.floor);
        if let witness::WitnessResult::CheckCommit(number) = result {
            result = match self.recent.get(&number) {
                Some(digest) => witness.compare_commit(digest),
                None => self.compare_stored(witness, number).await?,
            };
        }
        match result {
            witness::WitnessResult::Behind if !self.gaps.is_empty() => self.check_writable(),
            witness::WitnessResult::Behind => {
                Err(ChainError::RolledBack { found: head.number, witnessed: witness.number })
            }
            witness::WitnessResult::Replaced => {
                Err(ChainError::Replaced { number: witness.number })
            }
            _ => Ok(()),
        }
    }

    /// Compares a witness with a commit below the head. If that is lost or damaged, the digest that
    /// its successor has recorded counts.
    async fn compare_stored(
        &self,
        witness: &Witness,
        number: u64,
    ) -> Result<witness::WitnessResult, ChainError> {
        let name = self.access.names().commit(self.head().era, number);
        let stored = self.access.store().get(&name, crate::format::MAX_COMMIT_BYTES).await;
        let stored = stored.map(|bytes| witness.compare_commit(&access::sha256(&bytes)));
        if matches!(stored, Err(_) | Ok(witness::WitnessResult::Replaced))
            && let Some(digest) = self.recorded_digest(number).await?
        {
            return Ok(witness.compare_commit(&digest));
        }
        Ok(stored?)
    }

    /// The digest of a commit as its successor has recorded it; `None`: that cannot be read.
    pub(crate) async fn recorded_digest(&self, number: u64) -> Result<Option<Digest>, ChainError> {
        match read_commit(&self.access, self.head().era, number + 1).await {
            Ok(next) => Ok(next.previous_sha256[..].try_into().ok()),
            Err(error) if error.is_lost_or_unavailable() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The entries of the pages that a head names. Pages that `known` already holds are not read
    /// again.
    async fn pages(
        access: &Access,
        known: &Catalogue,
        references: &[PageRef],
    ) -> Result<Vec<Vec<CatalogueEntry>>, (String, ChainError)> {
        let page = async |reference: &PageRef| {
            let stored = known.pages().iter().find_map(|page| match page {
                catalogue::Page::Stored { reference: known, entries } if known == reference => {
                    Some(entries.clone())
                }
                _ => None,
            });
            match stored {
                Some(entries) => Ok(entries),
                None => access.read_page(reference).await.map_err(|error| {
                    (load::named_object(access, reference.object.as_ref()), error.into())
                }),
            }
        };
        let reads: Vec<_> = references.iter().map(page).collect();
        futures::stream::iter(reads).buffered(16).try_collect().await
    }
}

/// Reads one commit, without checking its place in the chain.
pub(crate) async fn read_commit(
    access: &Access,
    era: u64,
    number: u64,
) -> Result<Commit, ChainError> {
    Ok(load::read(access, era, number).await?.commit)
}

/// A commit with the SHA-256 of its stored bytes.
#[derive(Debug, Clone)]
struct StoredCommit {
    commit: Commit,
    sha256: Digest,
    write_guard: Option<u32>,
}
