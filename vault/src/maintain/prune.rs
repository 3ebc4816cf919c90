//! Pruning: forget snapshots, condemn objects that no snapshot needs, sweep (delete) them after the
//! grace, and delete orphans.
//!
//! - The rules in `holdfast_policies` decide what is deleted. The plan can be printed first.
//! - An object is deleted only if a commit condemned it longer ago than the grace; the newest head
//!   is read before that. Orphans are deleted if they are older than 7 days by the store's clock.
//! - The order is segments, spills, bodies, pages, ledgers, reports, wraps, and then commits from
//!   the lowest number up. So a crash can leave unused objects, but no reference to a missing one.
//! - A commit retires a sealing key first. Its wraps are deleted a grace later, when no writer can
//!   use it any more.

mod expiry;
mod facts;
mod history;
mod originals;
mod record;
mod sweep;
mod thinning;

pub use crate::data::agent_policy::AgentPolicy;
pub use history::{History, Precautions};
pub(crate) use originals::{Page, Unneeded};
pub(crate) use sweep::unnamed;

use crate::chain::{Chain, ChainError};
use crate::data::log::Log;
use crate::data::vault::Vault;
use crate::open::fallback::superseded::delete_stale_marks;
use crate::store::{ABANDONED_MS, Deletions, ObjectInfo, StoreError, with_reserve};
use bytes::Bytes;
use expiry::Expiry;
use facts::{Facts, spared, verdicts};
use holdfast_policies::clocks::{Agreement, Clocks, Skew};
use holdfast_policies::prune::{
    ChainFacts, CommitFact, Grace, PinnedBytes, PrunePlan, next_floor, pinned_bytes, plan,
};
use holdfast_policies::retention::{RetentionDecision, RetentionPolicy};
use holdfast_policies::zone::Zone;
use record::record;
use std::collections::BTreeSet;
use sweep::Sweeper;

/// The options of a prune.
#[derive(Debug, Clone)]
pub struct PruneOptions {
    /// How many snapshots of which age to keep.
    pub policy: RetentionPolicy,
    /// The time zone of days and weeks.
    pub zone: Zone,
    /// How long condemned objects are kept.
    pub grace: Grace,
    /// Whether to look for orphans too. That lists all objects, so do it once a week at most.
    pub orphans: bool,
    /// Snapshots that a check found to be broken. They don't count as kept by a retention rule.
    pub broken: BTreeSet<u64>,
    /// The names of objects that a check found damaged. Such a pack replaces no snapshot.
    pub suspects: Vec<String>,
    /// Snapshots that the log's window does not need, since packs lead to them. A prune finds them
    /// by itself.
    pub replaced: BTreeSet<u64>,
    /// How far back the revision log is kept; `None`: as the head says.
    pub log_window_ms: Option<i64>,
    /// Whether a person has named that window for this prune, which vouches for the clock.
    pub trusts_clock: bool,
    /// What a prune keeps that does not trust the agent.
    pub precautions: Precautions,
}

impl PruneOptions {
    /// The default grace, UTC, and no search for orphans.
    pub fn new(policy: RetentionPolicy) -> PruneOptions {
        let (zone, grace) = (Zone::utc(), Grace::default());
        PruneOptions {
            policy,
            zone,
            grace,
            orphans: false,
            broken: BTreeSet::new(),
            suspects: Vec::new(),
            replaced: BTreeSet::new(),
            log_window_ms: None,
            trusts_clock: false,
            precautions: Precautions::default(),
        }
    }
}

/// The plan of a prune.
#[derive(Debug, Clone)]
pub struct Plan {
    /// Whether each snapshot is kept, with the reasons.
    pub verdicts: Vec<RetentionDecision>,
    /// How many bytes each existing snapshot keeps from being deleted.
    pub pinned: Vec<PinnedBytes>,
    /// The objects to condemn and to sweep after that.
    pub objects: PrunePlan,
    /// This machine's and the store's clock.
    pub clocks: Clocks,
    /// The number and the bytes of the revision log's objects and packs; see [`Log::bytes`].
    pub log: (usize, u64),
    /// The same for those that expire.
    pub expiring_log: (usize, u64),
}

/// The result of a prune.
#[derive(Debug, Clone, Default)]
pub struct PruneReport {
    /// Snapshots that were forgotten.
    pub forgotten: Vec<u64>,
    /// How many objects were condemned.
    pub condemned: usize,
    /// How many log objects expired. The next prune deletes them.
    pub expired: usize,
    /// How many objects, wraps and commits were deleted.
    pub swept: usize,
    /// Bytes that were freed.
    pub freed_bytes: u64,
    /// Bytes that were deleted but still take space, because the bucket keeps old versions.
    pub hidden_bytes: u64,
    /// Objects that the store's retention policy keeps for a later prune.
    pub retained: usize,
    /// What is wrong with each pack that is damaged or differs from its log objects. Those stay.
    pub unsound_packs: Vec<String>,
    /// The names of the objects that were to replace snapshots, but turned out to be lost or
    /// damaged. Those that the options name are left out.
    pub damaged: Vec<String>,
    /// Snapshots that were forgotten against the policy, and whose objects were not deleted.
    pub spared: Vec<u64>,
    /// Deleted orphans, and files that crashed uploads left in a local directory. `swept` includes
    /// them.
    pub orphans: usize,
    /// Unfinished multipart uploads that were ended, which deletes their parts.
    pub ended_uploads: usize,
    /// The commit that recorded the prune; `None`: there was nothing to record.
    pub number: Option<u64>,
    /// Why nothing was deleted.
    pub stopped: Option<String>,
    /// Set if the clocks differ by more than a minute. The prune goes on, but somebody should
    /// correct them.
    pub skew: Option<Skew>,
}

/// What a write to the store showed.
struct StoreFacts {
    clocks: Clocks,
    /// Whether the bucket keeps old versions.
    versioned: bool,
    /// Whether the hint names the head. Commits are deleted only then, because finding the head of
    /// a chain with a gap depends on the hint.
    hinted: bool,
}

impl Vault {
    /// The plan of a prune that would run now. Writes the hint object to learn the store's clock.
    /// If writing is not allowed or the store is full, the plan uses this machine's clock only.
    #[crate::boxed]
    pub async fn plan_prune(&mut self, options: &PruneOptions) -> Result<Plan, ChainError> {
        let clocks = match self.clocks().await {
            Ok(store) => store.clocks,
            Err(StoreError::Denied { .. } | StoreError::Full { .. }) => {
                Clocks::single(self.access().clock().now_ms())
            }
            Err(error) => return Err(error.into()),
        };
        self.refresh().await?;
        let log = Log::list_ends(self.chain()).await?;
        let (options, _) = &self.knowing_store(options, &log, clocks).await?;
        let commits = self.list_commits().await?;
        let verdicts = verdicts(self.chain(), options, clocks);
        let kept = verdicts.iter().filter(|verdict| verdict.is_kept()).map(|v| v.number);
        let kept = Vec::from_iter(
            kept.chain(spared(self.chain(), options, clocks)).collect::<BTreeSet<_>>(),
        );
        let facts = Facts::of(self.chain());
        let all: Vec<u64> = self.chain().catalogue().numbers().into_iter().collect();
        let pinned = pinned_bytes(&all, &facts.objects);
        let objects = plan(facts.chain(self.chain(), &kept, &commits), options.grace, clocks);
        let expiry = Expiry::find(self.chain(), &log, options, clocks.now_ms()).await?;
        let add = |(count, bytes): (usize, u64), size: u64| (count + 1, bytes + size);
        let expiring_packs = log.packs().iter().filter(|pack| expiry.covers(pack.last()));
        let expiring = expiry.objects.iter().map(|(_, size)| *size);
        let expiring_log =
            expiring.chain(expiring_packs.map(|pack| pack.object.size_bytes)).fold((0, 0), add);
        let packs = log.packs().iter().map(|pack| pack.object.size_bytes);
        let log = packs.fold((log.objects(), log.bytes()), add);
        Ok(Plan { verdicts, pinned, objects, clocks, log, expiring_log })
    }

    /// Sweeps what is due, then forgets and condemns in one commit.
    pub async fn prune(&mut self, options: &PruneOptions) -> Result<PruneReport, ChainError> {
        with_reserve(self.sweep_and_record(options)).await
    }

    #[crate::boxed]
    async fn sweep_and_record(
        &mut self,
        options: &PruneOptions,
    ) -> Result<PruneReport, ChainError> {
        // Read the chain twice: first for the newest head's number in the hint, then again because
        // the head must be read after the clocks. An older head would harm nothing: condemned
        // objects never come back, and every commit is made from the newest head.
        self.refresh().await?;
        let StoreFacts { clocks, versioned, hinted } = self.clocks().await?;
        self.refresh().await?;
        let mut report = PruneReport { skew: clock_skew(clocks), ..PruneReport::default() };
        let mut sweeper = Sweeper { versioned, ..Sweeper::default() };
        let commits = self.list_commits().await?;
        let log = Log::list_ends(self.chain()).await?;
        let (options, damaged) = &self.knowing_store(options, &log, clocks).await?;
        report.damaged.clone_from(damaged);
        report.spared = spared(self.chain(), options, clocks);
        let due = self.due(&report.spared, &commits, options, clocks);
        if let Some(skew) = due.stopped {
            report.stopped = Some(skew.to_string());
            return Ok(report);
        }
        let expiry = Expiry::find(self.chain(), &log, options, clocks.now_ms()).await?;
        // Before anything is deleted: a newer version may forbid this one to write.
        let full = match self.prepare_to_write().await {
            Err(ChainError::Store(full @ StoreError::Full { .. })) => Some(full),
            ready => ready.map(|()| None)?,
        };
        sweeper.kept_since_ms =
            options.precautions.window_ms.map(|ms| clocks.now_ms().saturating_sub(ms));
        sweeper.objects(self, &due).await?;
        sweeper.log(self, options, clocks.now_ms()).await?;
        // Deleting works on a full store, and frees the space for the commit.
        if let Some(full) = full {
            sweeper.expiring_log(self, &expiry).await?;
            if sweeper.swept == 0 {
                return Err(ChainError::NothingDue { full, waiting: due.waiting.len() });
            }
            self.prepare_to_write().await?;
        }
        self.access().repair_wraps(&self.head().sealing_keys).await;
        // The chain may no longer name the objects and sealing keys of a spared snapshot.
        if report.spared.is_empty() {
            sweeper.wraps(self, options, clocks.now_ms()).await?;
            if options.orphans {
                self.sweep_orphans(&mut sweeper, clocks.store_ms.unwrap_or(i64::MIN)).await?;
            }
        }
        // The commits are the evidence of a stronger policy.
        if hinted && !options.precautions.keeps_commits && report.spared.is_empty() {
            sweeper.commits(self, &commits, self.floor(&commits, clocks)).await?;
        }
        report.ended_uploads = self.end_abandoned_uploads(clocks).await;
        delete_stale_marks(self.chain()).await?;

        let (swept, wraps) = (sweeper.ids.clone(), sweeper.wrap_ids.clone());
        let given_up = sweeper.given_up.clone();
        let mut done = (Vec::new(), 0);
        let mut draft = |chain: &Chain| {
            let mut draft = record(chain, options, clocks, (&swept, &wraps, &commits), &expiry);
            record::release_packs(&mut draft, chain, &given_up);
            let forgotten = draft.catalogue.forget.iter().copied().collect();
            done = (forgotten, draft.condemned.len());
            Ok(Some(draft).filter(|draft| !draft.actions.is_empty()))
        };
        let mut recorded = self.small_commit(&mut draft).await;
        // The store had room for the probe, but has none for the commit.
        if matches!(recorded, Err(ChainError::Store(StoreError::Full { .. })))
            && !expiry.objects.is_empty()
        {
            sweeper.expiring_log(self, &expiry).await?;
            recorded = self.small_commit(&mut draft).await;
        }
        report.expired = expiry.objects.len();
        report.number = match recorded {
            Err(ChainError::Store(full @ StoreError::Full { .. })) if sweeper.swept == 0 => {
                return Err(ChainError::NothingDue { full, waiting: due.waiting.len() });
            }
            recorded => recorded?,
        };
        (report.forgotten, report.condemned) = done;
        Ok(sweeper.added_to(report))
    }

    /// What may be deleted before any snapshot is forgotten.
    fn due(
        &self,
        spared: &[u64],
        commits: &[CommitFact],
        options: &PruneOptions,
        clocks: Clocks,
    ) -> PrunePlan {
        let mut kept = self.chain().catalogue().numbers();
        kept.extend(spared);
        let (facts, kept) = (Facts::of(self.chain()), Vec::from_iter(kept));
        plan(facts.chain(self.chain(), &kept, commits), options.grace, clocks)
    }

    /// The lowest commit that stays. A bridge raises the head's floor above commits that are too
    /// new to be deleted, and so may whoever has taken over an agent.
    fn floor(&self, commits: &[CommitFact], clocks: Clocks) -> u64 {
        let recorded = self.head().floor;
        let facts = Facts::of(self.chain());
        let anew = ChainFacts { floor: 0, ..facts.chain(self.chain(), &[], commits) };
        recorded.min(next_floor(&anew, clocks.now_ms()))
    }

    /// Adds the snapshots that are broken, and those that packs replace. Also gives the names of
    /// the damaged objects that it has met.
    async fn knowing_store(
        &self,
        options: &PruneOptions,
        log: &Log,
        clocks: Clocks,
    ) -> Result<(PruneOptions, Vec<String>), ChainError> {
        let mut options = options.clone();
        let chain = self.chain();
        // A snapshot that does not open must not take the place of one that does.
        options.broken.extend(self.locked_snapshots().await?.into_keys());
        chain.begin_look();
        chain.damage().report(std::mem::take(&mut options.suspects));
        chain.list_snapshots().await?;
        chain.verify_doubted(&chain.catalogue().numbers()).await?;
        let damaged = thinning::thin(chain, log, &mut options, clocks).await?;
        Ok((options, damaged))
    }

    /// Both clocks. The store's is the time stamp of the hint, which is written for this.
    async fn clocks(&self) -> Result<StoreFacts, StoreError> {
        let names = self.access().names();
        let head = self.head().number.to_string();
        match self.write_and_stat(&names.hint(), head.into()).await {
            // A full disk still accepts an empty file, and a retention policy a new one.
            Err(StoreError::Full { .. } | StoreError::Retained { .. }) => {
                let probe = names.probe(self.access().random_object_id());
                let written = self.write_and_stat(&probe, Bytes::new()).await;
                Deletions::default().delete(self.store(), &probe).await?;
                Ok(StoreFacts { hinted: false, ..written? })
            }
            written => written,
        }
    }

    async fn write_and_stat(&self, name: &str, content: Bytes) -> Result<StoreFacts, StoreError> {
        self.store().put(name, content).await?;
        let own_ms = self.access().clock().now_ms();
        let info = self.store().head(name).await?;
        let versioned = info.version.as_deref().is_some_and(|version| version != "null");
        let clocks = Clocks { own_ms, store_ms: Some(info.modified_ms) };
        Ok(StoreFacts { clocks, versioned, hinted: true })
    }

    /// Ends multipart uploads that were abandoned. If the bucket doesn't allow listing them, the
    /// prune goes on without this.
    async fn end_abandoned_uploads(&self, clocks: Clocks) -> usize {
        let before_ms = clocks.now_ms().saturating_sub(ABANDONED_MS);
        let folder = self.access().names().folder();
        self.store().end_unfinished(&folder, before_ms).await.unwrap_or_else(|error| {
            tracing::debug!(%error, "cannot end unfinished uploads");
            0
        })
    }

    async fn list_commits(&self) -> Result<Vec<CommitFact>, ChainError> {
        let names = self.access().names();
        let listed = self.store().list_all(&names.commits(), 4_000_000).await?;
        let era = self.head().era;
        let fact = |item: &ObjectInfo| {
            let (found, number) = names.parse_commit(&item.name)?;
            (found == era).then_some(CommitFact {
                number,
                time_ms: item.modified_ms,
                sealed_bytes: item.size_bytes,
                index_key: [0; 16],
            })
        };
        Ok(listed.iter().filter_map(fact).collect())
    }
}

/// How far the clocks differ, if that is worth a warning.
fn clock_skew(clocks: Clocks) -> Option<Skew> {
    match clocks.agreement() {
        Agreement::Agree => None,
        Agreement::Warn(skew) | Agreement::Stop(skew) => Some(skew),
    }
}
