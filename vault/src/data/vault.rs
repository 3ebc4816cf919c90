//! An open vault: one cluster's chain, and every operation on it.

use crate::chain::access::Access;
use crate::chain::draft::Draft;
use crate::chain::{Chain, ChainError, CommitOutcome, Operation, Witness};
use crate::format::{HoldId, ObjectId};
use crate::proto::action::Kind;
use crate::proto::{
    CatalogueEntry, Claim, Commit, Hold, ObjectKind, ObjectRef, Pin, Report, SealingKey,
    VaultIdentity,
};

use crate::chain::writer::WriterKeys;
use crate::data::readable::KeyChecks;
use crate::data::reports;
use crate::data::snapshot::{
    Finding, Outcome, SnapshotError, SnapshotOptions, SnapshotReader, Source, take,
};
use crate::store::Store;
use crate::store::doctor::probe_collision;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// An open vault. Its view of the chain is as old as the last call that read the chain; every write
/// reads it again first.
#[derive(Debug)]
pub struct Vault {
    chain: Chain,
    root: VaultIdentity,
    writer: Arc<Mutex<WriterState>>,
}

/// What the copies of an open vault have in common, beside their open sealing keys.
#[derive(Debug, Default)]
pub(super) struct WriterState {
    /// The data key of the snapshots.
    keys: Option<Arc<WriterKeys>>,
    store_probed: bool,
    wraps_repaired: bool,
    pub(super) key_checks: KeyChecks,
}

/// How often a small commit is attempted while other writers win.
const COMMIT_ATTEMPTS: u32 = 16;

impl Vault {
    pub(crate) fn from_chain(chain: Chain, root: VaultIdentity) -> Vault {
        chain.access().adopt_recipient(chain.head());
        Vault { chain, root, writer: Arc::default() }
    }

    /// A copy that reads and writes through `store`, another connection to the same place. It has
    /// its own view of the chain, and shares the keys. Making it needs no request.
    #[must_use]
    pub fn copy_through(&self, store: &Store) -> Vault {
        let chain = self.chain.through(store.with_own_account());
        Vault { chain, root: self.root.clone(), writer: self.writer.clone() }
    }

    pub(super) fn writer(&self) -> MutexGuard<'_, WriterState> {
        self.writer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The chain as last read.
    pub fn chain(&self) -> &Chain {
        &self.chain
    }

    /// Only the chain, for callers that don't write.
    pub fn into_chain(self) -> Chain {
        self.chain
    }

    /// Store, object names and keys.
    pub fn access(&self) -> &Arc<Access> {
        self.chain.access()
    }

    /// The store.
    pub fn store(&self) -> &Store {
        self.access().store()
    }

    /// The newest commit that was read.
    pub fn head(&self) -> &Commit {
        self.chain.head()
    }

    /// The existing snapshots, oldest first.
    pub fn snapshots(&self) -> Vec<CatalogueEntry> {
        self.chain.catalogue().entries().cloned().collect()
    }

    pub(crate) fn root(&self) -> &VaultIdentity {
        &self.root
    }

    /// Whether the vault was created without encryption. Every command should warn about it.
    pub fn is_unsealed(&self) -> bool {
        self.root.unsealed
    }

    /// What a state file should store about the head.
    pub fn witness(&self) -> Witness {
        self.chain.witness()
    }

    /// Reads the chain up to its head.
    pub async fn refresh(&mut self) -> Result<(), ChainError> {
        self.chain.refresh().await?;
        self.access().adopt_recipient(self.head());
        Ok(())
    }

    /// The same for a loop that waits for commits; see [`Chain::poll`].
    pub async fn poll(&mut self) -> Result<(), ChainError> {
        self.chain.poll().await?;
        self.access().adopt_recipient(self.head());
        Ok(())
    }

    /// Takes a snapshot. The first call of a process tests whether the store refuses an existing
    /// name, restores missing copies of wraps, and creates this writer's own data key.
    #[crate::boxed]
    pub async fn snapshot(
        &mut self,
        source: Box<dyn Source>,
        options: &SnapshotOptions,
    ) -> Result<Outcome, SnapshotError> {
        let known = options.known.unwrap_or(self.head().number);
        let mut options = SnapshotOptions { known: Some(known), ..options.clone() };
        let began_ms = self.access().clock().boot_ms();
        self.chain.refresh().await?;
        self.prepare_to_write().await?;
        let gone = self.access().repair_wraps(&self.sealing_keys_to_check()).await;
        // After an operation's time limit, a rewrap by another process may be the reason why they
        // are missing.
        let in_time = Operation::begin(began_ms).may_attempt(self.access().clock().boot_ms());
        self.writer().wraps_repaired |= in_time;
        // This process may still have such a key, and can wrap it again.
        self.writer().key_checks.full_check_ms.take_if(|_| !gone.is_empty());
        options.damaged.extend(objects_without_key(&self.chain, &gone).filter(|_| in_time));
        let is_usable = |keys: &Arc<WriterKeys>| {
            keys.is_usable(&self.chain) && !gone.contains(&keys.sealing_key().id)
        };
        let usable = self.writer().keys.clone().filter(is_usable);
        let keys = match usable {
            Some(keys) => keys,
            None => Arc::new(WriterKeys::create(&self.chain).await?),
        };
        self.writer().keys = Some(keys.clone());
        // The right key still opens these, so they are stored again without counting as lost.
        let locked = self.writer().key_checks.locked.clone();
        let locked = objects_without_key(&self.chain, &locked);
        let locked = BTreeSet::from_iter(locked.filter(|id| !options.damaged.contains(id)));
        options.damaged.extend(&locked);
        let mut outcome = take(&mut self.chain, &keys, source, &options).await?;
        if let Outcome::Committed(summary) = &mut outcome {
            summary
                .findings
                .retain(|found| !matches!(found, Finding::Lost(id) if locked.contains(id)));
        }
        Ok(outcome)
    }

    /// All sealing keys the first time. Later those that the next snapshot may need: this process
    /// has them in memory, and would not notice the loss of their wraps.
    fn sealing_keys_to_check(&self) -> Vec<SealingKey> {
        let writer = self.writer();
        let (listed, own) =
            (&self.head().sealing_keys, writer.keys.as_deref().map(WriterKeys::sealing_key));
        let live = self.chain.state().live().filter(|(_, one)| one.object.pack.is_none());
        let live = live.map(|(_, one)| &one.object.data_key_id);
        let needed: BTreeSet<&Bytes> = live.chain(own.map(|own| &own.id)).collect();
        let unlisted = own.filter(|own| listed.iter().all(|key| key.id != own.id));
        let is_due = |key: &&SealingKey| !writer.wraps_repaired || needed.contains(&key.id);
        listed.iter().filter(is_due).chain(unlisted).cloned().collect()
    }

    /// Opens snapshot `number` for reading. Call `refresh` first to see the newest.
    pub async fn reader(&mut self, number: u64) -> Result<SnapshotReader, SnapshotError> {
        SnapshotReader::open(&mut self.chain, number).await
    }

    /// Pins a snapshot: retention keeps it until `expires_ms` (0: for ever) and lists the reason.
    pub async fn pin(
        &mut self,
        snapshot: u64,
        reason: &str,
        expires_ms: i64,
    ) -> Result<u64, SnapshotError> {
        let created_ms = self.access().clock().now_ms();
        let pin = Pin { snapshot, reason: reason.to_owned(), created_ms, expires_ms };
        self.commit_for_snapshot(
            self.begin_operation(),
            (snapshot, Kind::Pin, reason),
            move |draft, chain| {
                let mut pins = chain.head().pins.clone();
                pins.retain(|old| old.snapshot != snapshot);
                pins.push(pin.clone());
                draft.pins = Some(pins);
            },
        )
        .await
    }

    /// Removes the pin of a snapshot.
    pub async fn unpin(&mut self, snapshot: u64) -> Result<u64, SnapshotError> {
        self.commit_for_snapshot(
            self.begin_operation(),
            (snapshot, Kind::Pin, "removed"),
            move |draft, chain| {
                let mut pins = chain.head().pins.clone();
                pins.retain(|old| old.snapshot != snapshot);
                draft.pins = Some(pins);
            },
        )
        .await
    }

    /// The reason of a hold that also keeps the log after its snapshot, up to the next gap.
    pub const SUSPECTED_LOSS: &'static str = "etcd may have lost its data";

    /// Keeps a snapshot and every object that it needs until `expires_ms`: for drills and
    /// investigations.
    pub async fn hold(
        &mut self,
        snapshot: u64,
        reason: &str,
        expires_ms: i64,
    ) -> Result<HoldId, SnapshotError> {
        let id = HoldId::random(&mut **self.access().entropy());
        let reason_text = reason.to_owned();
        self.commit_for_snapshot(
            self.begin_operation(),
            (snapshot, Kind::Hold, reason),
            move |draft, chain| {
                let mut holds = chain.head().holds.clone();
                let (hold_id, reason) = (id.to_bytes(), reason_text.clone());
                holds.push(Hold { hold_id, snapshot, expires_ms, reason });
                draft.holds = Some(holds);
            },
        )
        .await?;
        Ok(id)
    }

    /// Stores a drill's report, and raises the snapshot's proven level if the drill passed. `level`
    /// is stored as in the catalogue: the highest level shown plus 1.
    #[crate::boxed]
    pub async fn report(&mut self, report: &Report) -> Result<u64, SnapshotError> {
        self.chain.refresh().await?;
        self.prepare_to_write().await?;
        let operation = self.begin_operation();
        let object = self.access().put_message(ObjectKind::Report, report).await?;
        let (snapshot, level, when) = (report.snapshot, report.level + 1, report.finished_ms);
        let passed = report.passed;
        let expired_before = reports::expired_before(&self.chain, &object).await;
        let reason = if passed { String::new() } else { report.failure.clone() };
        self.commit_for_snapshot(
            operation,
            (snapshot, Kind::Proven, &reason),
            move |draft, chain| {
                let kept = Vec::from_iter(chain.reports().into_keys());
                for (_, id) in reports::leaving(&kept, expired_before) {
                    draft.removed.push(*id);
                    draft.condemned.push(*id);
                }
                // A bridge may have found the upload and added it.
                if kept.iter().all(|(_, id)| id.to_bytes() != object.object_id) {
                    draft.added.push(object.clone());
                }
                if passed {
                    draft.catalogue.proven.insert(snapshot, (level, when));
                }
            },
        )
        .await
    }

    /// Writes or updates the claim of the cluster that the newest snapshot is of. `false`: the
    /// vault is not that cluster's, and stays as it is. The list of lost clusters is kept.
    pub async fn update_claim(&mut self, claim: &Claim) -> Result<bool, SnapshotError> {
        let lost = self.head().claim.iter().flat_map(|present| &present.lost_cluster_ids);
        let claim = &Claim { lost_cluster_ids: lost.copied().collect(), ..claim.clone() };
        let is_free = match &self.head().claim {
            Some(present) => {
                present.installation == claim.installation
                    && present.etcd_cluster_id == claim.etcd_cluster_id
            }
            None => self.newest_facts().await?.etcd_cluster_id == claim.etcd_cluster_id,
        };
        if is_free && self.head().claim.as_ref() != Some(claim) {
            let timeline = self.head().timeline.clone();
            let draft = Draft { claim: Some(Some(claim.clone())), ..Draft::of(Kind::Claim, 0, "") };
            self.small_commit(|chain| {
                Ok((chain.head().timeline == timeline).then(|| draft.clone()))
            })
            .await?;
        }
        Ok(self.head().claim.as_ref() == Some(claim))
    }

    /// Makes a commit that concerns one snapshot, which must exist.
    async fn commit_for_snapshot(
        &mut self,
        operation: Operation,
        (snapshot, kind, reason): (u64, Kind, &str),
        change: impl Fn(&mut Draft, &Chain),
    ) -> Result<u64, SnapshotError> {
        let commit = self.small_commit_in(operation, |chain| {
            if chain.catalogue().get(snapshot).is_none() {
                return Ok(None);
            }
            let mut draft = Draft::of(kind, snapshot, reason);
            change(&mut draft, chain);
            Ok(Some(draft))
        });
        let outcome = match kind {
            Kind::Pin => crate::store::with_reserve(commit).await?,
            _ => commit.await?,
        };
        outcome.ok_or(SnapshotError::NoSnapshot { number: snapshot, was_there: false })
    }

    /// An operation that begins now. Call it before an upload for a small commit: an unnamed object
    /// that is older than an operation may be deleted as an orphan.
    pub(crate) fn begin_operation(&self) -> Operation {
        Operation::begin(self.access().clock().boot_ms())
    }

    /// Makes a small commit for which nothing was uploaded before.
    pub(crate) async fn small_commit(
        &mut self,
        draft: impl FnMut(&Chain) -> Result<Option<Draft>, ChainError>,
    ) -> Result<Option<u64>, ChainError> {
        self.small_commit_in(self.begin_operation(), draft).await
    }

    /// Builds a draft from the head and commits it, again from each new head until it wins. `None`:
    /// the draft was empty.
    pub(crate) async fn small_commit_in(
        &mut self,
        operation: Operation,
        mut draft: impl FnMut(&Chain) -> Result<Option<Draft>, ChainError>,
    ) -> Result<Option<u64>, ChainError> {
        self.chain.refresh().await?;
        self.prepare_to_write().await?;
        for _ in 0..COMMIT_ATTEMPTS {
            let Some(draft) = draft(&self.chain)? else { return Ok(None) };
            if let CommitOutcome::Won(number) = self.chain.commit(&draft, operation, 0).await? {
                return Ok(Some(number));
            }
        }
        Err(ChainError::LostRaces { times: COMMIT_ATTEMPTS })
    }

    /// Makes the next snapshot create a new data key.
    pub(crate) fn drop_writer_keys(&self) {
        self.writer().keys = None;
    }

    /// Checks that this version may write to this chain and, at the first write of a process, that
    /// the store refuses to create an object whose name exists.
    pub(crate) async fn prepare_to_write(&mut self) -> Result<(), ChainError> {
        self.chain.check_writable()?;
        if self.writer().store_probed {
            return Ok(());
        }
        let access = self.access();
        let name = access.names().probe(access.random_object_id());
        if !probe_collision(access.store(), &name).await? {
            let address = access.store().address().to_owned();
            return Err(ChainError::UnsafeStore { address });
        }
        self.writer().store_probed = true;
        Ok(())
    }
}

/// The live objects that are sealed under one of the sealing keys in `gone`.
fn objects_without_key(chain: &Chain, gone: &BTreeSet<Bytes>) -> impl Iterator<Item = ObjectId> {
    let lost = |object: &ObjectRef| {
        object.pack.is_none()
            && (gone.contains(&object.data_key_id) || gone.contains(&object.index_key_id))
    };
    chain.state().live().filter(move |(_, one)| lost(&one.object)).map(|(id, _)| *id)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_send<T: Send>(_: &T) {}

    /// Embedding programs spawn these futures, so they must be `Send`.
    #[expect(dead_code, reason = "it is enough that it compiles")]
    fn futures_can_be_spawned(
        vault: &mut Vault,
        source: Box<dyn Source>,
        options: &SnapshotOptions,
    ) {
        is_send(&vault.refresh());
        is_send(&vault.reader(1));
        is_send(&vault.rewrap());
        is_send(&vault.snapshot(source, options));
    }
}
