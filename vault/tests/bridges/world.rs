//! A vault with a seeded history, and a model of what it must restore.

use crate::log::{append, begin};
use crate::node_files::node;
use crate::packs::packing;
use crate::support::*;
use holdfast_vault::chain::Chain;
use holdfast_vault::chain::rules::ChainLimits;
use holdfast_vault::check::CheckFinding;
use holdfast_vault::format::ObjectId;
use holdfast_vault::log::LogWriter;
use holdfast_vault::proto::{ObjectKind, Report};
use holdfast_vault::prune::PruneOptions;
use holdfast_vault::store::faults::Clocked;
use holdfast_vault::{Vault, VaultOptions};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const HOUR_MS: i64 = 3_600_000;

pub struct World {
    pub inner: Inner,
    /// A writer that never opens the vault again.
    pub vault: Vault,
    pub etcd: Etcd,
    clock: Arc<ManualClock>,
    writer: Option<LogWriter>,
    /// The records of each snapshot that was ever taken.
    records: BTreeMap<u64, Vec<Plain>>,
    /// Each process needs random ids of its own.
    processes: AtomicU64,
}

fn short_chain(seed: u64, clock: &Arc<ManualClock>) -> VaultOptions {
    let limits = ChainLimits { page_entries: 3, ledger_every: 8, kept_commits: 12 };
    VaultOptions { limits, packs_log: true, ..options_with(seed, clock.clone()) }
}

/// The name of the head's ledger.
pub fn ledger(chain: &Chain) -> Option<String> {
    let id = ObjectId::from_bytes(&chain.head().ledger.as_ref()?.object.as_ref()?.object_id);
    Some(chain.access().names().object(ObjectKind::Ledger, id.unwrap()))
}

/// Each object that the head or a snapshot needs by the `truth` is needed by the same in `chain`.
pub fn assert_keeps(chain: &Chain, truth: &Chain, case: &str) {
    chain.check_writable().unwrap_or_else(|error| panic!("{case}: {error}"));
    let snapshots = truth.catalogue().numbers();
    assert_eq!(chain.catalogue().numbers(), snapshots, "{case}");
    for (id, sound) in truth.state().objects() {
        let kind = sound.object.kind();
        if kind == ObjectKind::Ledger || !sound.is_needed(&snapshots) {
            continue;
        }
        let kept = chain.state().objects().get(id);
        let kept = kept.unwrap_or_else(|| panic!("{case}: {kind:?} {id} is an orphan"));
        assert_eq!(kept.object.sha256, sound.object.sha256, "{case}");
        assert_eq!(kept.object.data_key_id, sound.object.data_key_id, "{case}");
        assert_eq!(kept.removed.is_none(), sound.removed.is_none(), "{case}: {kind:?}");
        assert_eq!(kept.condemned, None, "{case}: {kind:?}");
        let lacks = |number: &&u64| sound.is_needed_by(**number) && !kept.is_needed_by(**number);
        assert_eq!(snapshots.iter().find(lacks), None, "{case}: {kind:?}");
    }
}

impl World {
    pub async fn with_snapshots(count: usize) -> World {
        let clock = ManualClock::new(1_800_000_000_000);
        let inner: Inner = Arc::new(Clocked::new(memory(), clock.clone()));
        let vault = Vault::init(over(inner.clone()), short_chain(0, &clock)).await.unwrap();
        let (etcd, records, processes) = (Etcd::filled(5, 40), BTreeMap::new(), AtomicU64::new(1));
        let mut world = World { inner, vault, etcd, clock, writer: None, records, processes };
        for _ in 0..count {
            world.snapshot().await;
        }
        world
    }

    /// Four snapshots, of which the second has lost its commit. Gives the name of that commit.
    pub async fn with_gap() -> (World, String) {
        let world = World::with_snapshots(4).await;
        let lost = world.commit(3);
        delete(&world.inner, &lost).await;
        (world, lost)
    }

    pub async fn after_steps(seed: u64, steps: u64) -> World {
        let mut world = World::with_snapshots(2).await;
        world.etcd.noise = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        if !seed.is_multiple_of(5) {
            world.writer = Some(begin(&mut world.vault, world.etcd.revision).await.unwrap());
        }
        if seed.is_multiple_of(50) {
            // Enough for a spill.
            world.etcd.put_leases(1100);
        }
        for _ in 0..steps {
            world.step().await;
        }
        world
    }

    pub async fn step(&mut self) {
        self.clock.forward(self.etcd.random(30).cast_signed() * HOUR_MS);
        let newest = *self.records.keys().next_back().unwrap();
        match self.etcd.random(12) {
            0..=3 => self.snapshot().await,
            4 | 5 => drop(self.vault.pack(&packing()).await.unwrap()),
            6 | 7 => {
                let name = format!("cp{}", self.etcd.random(2));
                let files = node(&name, &self.etcd.noise.to_string());
                self.vault.store_files(&files).await.unwrap();
            }
            8 => {
                let standing_through = self.vault.head().number;
                let report = Report { snapshot: newest, standing_through, ..Report::default() };
                self.vault.report(&report).await.unwrap();
            }
            9 => drop(self.vault.pin(newest, "a test", 0).await.unwrap()),
            10 => self.prune(Duration::from_hours(20), false).await,
            _ => self.prune(Duration::ZERO, false).await,
        }
    }

    pub async fn snapshot(&mut self) {
        for _ in 0..2 {
            let count = 1 + self.etcd.random(5);
            self.etcd.put_keys(count.try_into().unwrap(), 300);
            if let Some(writer) = &mut self.writer {
                append(&self.vault, writer, &self.etcd, self.etcd.revision).await.unwrap();
            }
        }
        if self.etcd.random(3) > 0 {
            self.etcd.compact(self.etcd.revision);
        }
        let number = small_snapshot(&mut self.vault, &self.etcd).await.number;
        self.records.insert(number, self.etcd.plain());
    }

    pub async fn prune(&mut self, grace: Duration, orphans: bool) {
        let (policy, log_window_ms) = (keep_newest(3), Some(72 * HOUR_MS));
        let options =
            PruneOptions { policy, orphans, log_window_ms, ..prune_all_but_newest(grace) };
        assert_eq!(self.vault.prune(&options).await.unwrap().stopped, None);
    }

    pub async fn prune_orphans_after_a_week(&mut self) {
        for _ in 0..2 {
            self.clock.forward(8 * 24 * HOUR_MS);
            self.prune(Duration::from_hours(72), true).await;
        }
    }

    /// Deletes or damages the ledger or one of the commits after it. Gives its name and its bytes.
    pub async fn lose_part_of_chain(&mut self) -> (String, Vec<u8>) {
        let head = self.vault.head();
        let first = head.ledger.as_ref().map_or(1, |ledger| ledger.number);
        let mut parts = Vec::from_iter((first..head.number).map(|number| self.commit(number)));
        parts.extend(ledger(self.vault.chain()));
        let stored = names(&self.inner, "").await;
        parts.retain(|name| stored.contains(name));
        let name = parts.remove(self.etcd.random(parts.len() as u64).try_into().unwrap());
        let bytes = get(&self.inner, &name).await;
        match self.etcd.random(2) {
            0 => delete(&self.inner, &name).await,
            _ => put(&self.inner, &name, bytes[..bytes.len() / 2].to_vec()).await,
        }
        (name, bytes)
    }

    pub fn commit(&self, number: u64) -> String {
        self.vault.access().names().commit(0, number)
    }

    pub fn newest_body(&self) -> String {
        let id = ObjectId::from_bytes(&self.vault.chain().catalogue().latest().unwrap().body_id);
        self.vault.access().names().object(ObjectKind::Body, id.unwrap())
    }

    pub fn options(&self) -> VaultOptions {
        short_chain(self.processes.fetch_add(1, Ordering::Relaxed), &self.clock)
    }

    /// Another process opens the vault.
    pub async fn open(&self) -> Vault {
        Vault::open(over(self.inner.clone()), self.options()).await.unwrap()
    }

    async fn findings(&self) -> Vec<CheckFinding> {
        self.open().await.check(&check_all()).await.unwrap().findings
    }

    pub async fn assert_restores(&self, inner: &Inner, case: &str) {
        let mut vault = Vault::open(over(inner.clone()), self.options()).await.unwrap();
        for number in vault.chain().catalogue().numbers() {
            let read = read_inline(&mut vault, number).await;
            let (records, _) = read.unwrap_or_else(|error| panic!("{case}: {error}"));
            assert_eq!(records, self.records[&number], "{case}");
        }
    }

    pub async fn assert_sound(&self, case: &str) {
        assert_eq!(self.findings().await, [], "{case}");
        self.assert_restores(&self.inner, case).await;
    }
}
