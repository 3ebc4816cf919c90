//! Carries a schedule out, second by second.

use super::dice::Dice;
use super::etcd::{Disk, Etcd};
use super::history::{Change, History, State};
use super::invariants::Seen;
use super::needs::PERSON;
use super::node::{Files, Node, START_MS, SimClock};
use super::receiver::Receiver;
use super::schedule::{END, Fault, Object, REPLICA, Schedule, Step, VAULT};
use super::{Trace, Violation, judge, lock};
use crate::support::kms::Kms;
use bytes::Bytes;
use futures::TryStreamExt;
use holdfast_agent::daemon::socket::{self, Request};
use holdfast_core::meta::Restored;
use holdfast_vault::Vault;
use holdfast_vault::clock::Clock;
use holdfast_vault::store::faults::Clocked;
use object_store::memory::InMemory;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

pub(super) const ADDRESSES: [&str; 2] = ["s3://vault/etcd", "s3://replica/etcd"];

/// The nodes of clones and copies have numbers from this one on.
const FIRST_CLONE: usize = 10;

/// What all nodes share.
pub(super) struct Outside {
    pub(super) schedule: Schedule,
    pub(super) trace: Trace,
    pub(super) receiver: Receiver,
    /// It is right.
    pub(super) clock: Arc<SimClock>,
    pub(super) stores: Vec<Arc<dyn ObjectStore>>,
    pub(super) kms: Arc<Kms>,
    pub(super) seeds: Arc<AtomicU64>,
}

pub(super) struct World<'a> {
    pub(super) schedule: &'a Schedule,
    pub(super) outside: Outside,
    pub(super) etcd: Arc<Mutex<Etcd>>,
    pub(super) nodes: Vec<Node>,
    pub(super) seen: Seen,
    /// The states of the clusters that are gone.
    earlier: BTreeSet<State>,
    /// By the place of their step in the schedule.
    clones: BTreeMap<usize, (Arc<Mutex<Etcd>>, Node)>,
    old_files: BTreeMap<usize, Files>,
    old_disks: BTreeMap<usize, Disk>,
    clients: Dice,
}

impl<'a> World<'a> {
    pub(super) async fn new(schedule: &'a Schedule, trace: Trace) -> World<'a> {
        let clock = SimClock::new(&trace);
        let store = |_| Arc::new(Clocked::new(Arc::new(InMemory::new()), clock.clone())) as _;
        let stores = (0..=usize::from(schedule.has_replica)).map(store).collect();
        let seeds = Arc::new(AtomicU64::new(schedule.seed << 24 | 1));
        let receiver = Receiver::new(&trace);
        let outside = Outside {
            schedule: schedule.clone(),
            receiver,
            trace,
            clock,
            stores,
            kms: Arc::default(),
            seeds,
        };
        let (store, options) = outside.directly(VAULT);
        Vault::init(store, options).await.unwrap();
        let mut history = History::new(Vec::new(), 1);
        for key in 0..12 {
            history.write([(format!("/config/{key}").into(), Some(("set".into(), 0)))]);
        }
        let disk = Disk::new(0x100, schedule.members(), history);
        let etcd = Arc::new(Mutex::new(Etcd::new(disk)));
        let nodes = (0..schedule.nodes).map(|number| Node::new(number, &etcd, &outside)).collect();
        let (earlier, clones, old_files, old_disks) = Default::default();
        let (seen, clients) = (Seen::new(schedule), Dice::new(!schedule.seed));
        World {
            schedule,
            outside,
            etcd,
            nodes,
            seen,
            earlier,
            clones,
            old_files,
            old_disks,
            clients,
        }
    }

    pub(super) async fn run(mut self) -> Result<(), Violation> {
        for second in 0..=END {
            sleep_until(self.outside.trace.began + Duration::from_secs(second)).await;
            self.step(second).await?;
        }
        Ok(())
    }

    async fn step(&mut self, now: u64) -> Result<(), Violation> {
        let mut is_step = now == 0;
        for (place, &Step(fault, at, lasts)) in self.schedule.steps.iter().enumerate() {
            self.prepare(place, fault, at.saturating_sub(now));
            if now == at {
                tracing::error!(?fault, "BEGINS");
                self.begin(place, fault).await;
            }
            if now == at + lasts {
                tracing::error!(?fault, "ENDS");
                self.end(place, fault).await;
            }
            is_step |= now == at || now == at + lasts;
        }
        if self.start_and_stop(now).await || is_step {
            self.set_conditions(now);
        }
        for etcd in [&self.etcd].into_iter().chain(self.clones.values().map(|it| &it.0)) {
            write(&mut lock(etcd), &mut self.clients, now);
        }
        if now == PERSON && self.schedule.may_compete(now) && !self.all_are_healthy() {
            self.take_over();
        }
        self.check(now, is_step).await
    }

    /// Whether any cluster has had this state.
    pub(super) fn has_had(&self, state: State) -> bool {
        let mut all = [&self.etcd].into_iter().chain(self.clones.values().map(|it| &it.0));
        self.earlier.contains(&state)
            || all.any(|etcd| lock(etcd).states.iter().any(|it| it.1 == state))
    }

    /// For a state that some cluster has had: whether that is a clone or a copy that still runs.
    pub(super) fn is_of_clone(&self, state: State) -> bool {
        !self.earlier.contains(&state) && lock(&self.etcd).states.iter().all(|it| it.1 != state)
    }

    fn take_over(&self) {
        let (vault, directory) =
            (ADDRESSES[VAULT].into(), self.nodes[0].state_directory().to_owned());
        let request = Request::Backup { vault, take_over: true, is_for_reclaim: false };
        tracing::error!("TAKE-OVER");
        tokio::spawn(async move { socket::ask(&directory, &request).await });
    }

    /// Keeps the old disk that a fault will need in so many seconds.
    fn prepare(&mut self, place: usize, fault: Fault, left: u64) {
        match fault {
            Fault::OldDisk(node, age) | Fault::OldMachine(node, age)
                if left <= age && node < self.nodes.len() =>
            {
                self.old_files.entry(place).or_insert_with(|| self.nodes[node].disk());
            }
            Fault::Rollback(age) | Fault::Redo(age) if left <= age => {
                self.old_disks.entry(place).or_insert_with(|| lock(&self.etcd).disk.clone());
            }
            _ => {}
        }
    }

    async fn begin(&mut self, place: usize, fault: Fault) {
        if let Some(node) = fault.stops().and_then(|node| self.nodes.get_mut(node)) {
            match (fault, &node.process) {
                (Fault::Stop(_), Some(process)) => _ = process.terminate.try_send(()),
                _ => node.kill().await,
            }
            match fault {
                Fault::LostDisk(_) => node.replace_disk(&Files::new()),
                Fault::OldDisk(..) | Fault::OldMachine(..) => {
                    node.replace_disk(&self.old_files[&place]);
                }
                _ => {}
            }
        }
        match fault {
            Fault::LostObject(store, kind, back) => self.lose(store, kind, back).await,
            Fault::OldMachine(node, age) if node < self.nodes.len() => {
                self.roll_back_replica(age).await;
            }
            Fault::Compact => {
                let etcd = &mut lock(&self.etcd);
                let revision = etcd.disk.history.revision;
                drop(etcd.compact(revision));
            }
            Fault::NoSpace => lock(&self.etcd).fill(),
            Fault::Clone => {
                let mut disk = lock(&self.etcd).disk.clone();
                // A full etcd takes only deletions, and no client of the model makes one then.
                let key = disk.history.live.keys().next().filter(|_| disk.is_full).cloned();
                disk.history.write(key.map(|key| (key, None)));
                self.start_clone(place, disk, None).await;
            }
            Fault::Copy(index) => {
                if let Some(disk) = self.restore(0x300 + place as u64).await {
                    let disk = Disk { address: 100 + 4 * place, index, ..disk };
                    self.start_clone(place, disk, Some(self.etcd.clone())).await;
                }
            }
            _ => {}
        }
    }

    async fn start_clone(&mut self, place: usize, disk: Disk, neighbour: Option<Arc<Mutex<Etcd>>>) {
        let mut etcd = Etcd::new(disk);
        etcd.run(|_| true, self.outside.clock.now_ms());
        let etcd = Arc::new(Mutex::new(etcd));
        let mut node = Node::new(FIRST_CLONE + place, &etcd, &self.outside);
        node.neighbour = neighbour;
        node.start(&self.outside).await;
        self.clones.insert(place, (etcd, node));
    }

    async fn end(&mut self, place: usize, fault: Fault) {
        match fault {
            Fault::Rollback(_) | Fault::Redo(_) => {
                let lost = lock(&self.etcd).disk.history.changes.clone();
                self.replace_etcd(self.old_disks[&place].clone());
                let etcd = &mut lock(&self.etcd);
                etcd.free();
                if matches!(fault, Fault::Redo(_)) {
                    redo(etcd, &lost);
                }
            }
            Fault::NoSpace if !self.schedule.reclaims => lock(&self.etcd).free(),
            Fault::Restore => {
                // Without a backup, the operator repairs the old cluster.
                if let Some(disk) = self.restore(0x200 + place as u64).await {
                    self.replace_etcd(disk);
                }
            }
            Fault::Clone | Fault::Copy(_) => {
                let Some((etcd, mut node)) = self.clones.remove(&place) else { return };
                node.kill().await;
                self.earlier.extend(lock(&etcd).states.iter().map(|it| it.1));
            }
            _ => {}
        }
    }

    fn replace_etcd(&mut self, disk: Disk) {
        let old = std::mem::replace(&mut *lock(&self.etcd), Etcd::new(disk));
        self.earlier.extend(old.states.iter().map(|it| it.1));
    }

    async fn restore(&self, cluster_id: u64) -> Option<Disk> {
        let mut vault = self.outside.open(VAULT).await.ok()?;
        let mut history = judge::newest(&mut vault).await.ok()?;
        history.bump(history.revision + 1_000_000_000);
        let leases = history.live.values().filter(|kv| kv.lease != 0);
        let leases = leases.map(|kv| (kv.lease, (60, Instant::now()))).collect();
        let moment = Some((vault.head().number, self.outside.clock.now_ms()));
        let vault = Some(vault.access().cluster().to_string());
        let restored = Some(Restored { cluster_id, vault, moment, ..Restored::default() });
        let members = lock(&self.etcd).started_ms.len();
        Some(Disk { leases, restored, ..Disk::new(cluster_id, members, history) })
    }

    async fn lose(&self, store: usize, kind: Object, back: usize) {
        let (is_vault, Some(store)) = (store == VAULT, self.outside.stores.get(store)) else {
            return;
        };
        let folders: &[&str] = match kind {
            Object::Commit => &["/commit/"],
            Object::Snapshot => &["/body/", "/seg/"],
            Object::Log => &["/log/"],
            Object::Any | Object::Backup => &[""],
        };
        let mut objects: Vec<ObjectMeta> = store.list(None).try_collect().await.unwrap();
        objects.retain(|it| folders.iter().any(|folder| it.location.as_ref().contains(folder)));
        objects.sort_by_key(|it| it.last_modified.timestamp_millis());
        // Without its newest commit, a vault looks rolled back, and only a person may accept that.
        let head = objects.iter().rposition(|it| it.location.as_ref().contains("/commit/"));
        head.filter(|_| is_vault).map(|head| objects.remove(head));
        let is_backup = kind == Object::Backup;
        let chosen =
            objects.iter().filter(|it| !is_backup || it.location.as_ref().contains("/body/"));
        let Some(chosen) = chosen.clone().nth_back(back).or(chosen.clone().next()) else { return };
        let is_near =
            |it: &ObjectMeta| (it.last_modified - chosen.last_modified).num_seconds().abs() < 3;
        // The keys that open the whole vault were written at the start.
        let is_kept = |it: &ObjectMeta| it.last_modified.timestamp_millis() == START_MS;
        for lost in
            objects.iter().filter(|it| *it == chosen || is_backup && is_near(it) && !is_kept(it))
        {
            tracing::error!(name = %lost.location, "LOST");
            store.delete(&lost.location).await.unwrap();
        }
    }

    async fn roll_back_replica(&self, seconds: u64) {
        let Some(store) = self.outside.stores.get(REPLICA) else { return };
        let then_ms = self.outside.clock.now_ms() - 1000 * i64::try_from(seconds).unwrap();
        let objects: Vec<ObjectMeta> = store.list(None).try_collect().await.unwrap();
        // The first copy has been made by then.
        let is_later =
            |it: &&ObjectMeta| it.last_modified.timestamp_millis() > then_ms.max(START_MS + 50_000);
        for later in objects.iter().filter(is_later) {
            store.delete(&later.location).await.unwrap();
        }
    }

    fn lasting(&self, now: u64) -> Vec<Fault> {
        let steps = self
            .schedule
            .steps
            .iter()
            .filter(|Step(_, at, lasts)| (*at..at + lasts).contains(&now));
        steps.map(|step| step.0).collect()
    }

    /// Gives whether an agent has started.
    async fn start_and_stop(&mut self, now: u64) -> bool {
        let (faults, mut has_started) = (self.lasting(now), false);
        for node in &mut self.nodes {
            if node.has_ended() {
                node.kill().await;
            }
            if node.process.is_none() && faults.iter().all(|it| it.stops() != Some(node.number)) {
                node.start(&self.outside).await;
                has_started = true;
            }
        }
        has_started
    }

    fn set_conditions(&self, now: u64) {
        let faults = self.lasting(now);
        self.outside.kms.is_down.store(faults.contains(&Fault::KmsDown), Ordering::Relaxed);
        let is_up = |member| faults.iter().all(|fault| !fault.stops_member(member));
        lock(&self.etcd).run(is_up, self.outside.clock.now_ms());
        for node in self.nodes.iter().chain(self.clones.values().map(|it| &it.1)) {
            let jumps = faults.iter().map(|fault| match fault {
                Fault::ClockJump(number, seconds) if *number == node.number => seconds * 1000,
                Fault::ClockJump(_, seconds) if node.number >= FIRST_CLONE => -seconds * 1000,
                _ => 0,
            });
            node.clock.error_ms.store(jumps.sum(), Ordering::Relaxed);
            for (store, line) in node.process.iter().flat_map(|it| &it.lines).enumerate() {
                line.set(faults.iter().filter_map(|fault| fault.outage(store, node.number)).min());
            }
        }
    }
}

/// Repeats the changes that etcd lacks, with other values. The deletions get the same records.
fn redo(etcd: &mut Etcd, changes: &[Change]) {
    let lost = changes.partition_point(|it| it.at.revision.main <= etcd.disk.history.revision);
    for revision in changes[lost..].chunk_by(|a, b| a.at.revision.main == b.at.revision.main) {
        let revision = revision.iter().filter(|change| !change.kv.key.is_empty());
        etcd.disk.history.write(revision.map(|Change { at, kv }| {
            (kv.key.clone(), (!at.tombstone).then(|| ([&kv.value[..], b"!"].concat().into(), 0)))
        }));
        etcd.commit();
    }
}

/// The clients of a second. They are busy in every other period of five minutes.
fn write(etcd: &mut Etcd, dice: &mut Dice, now: u64) {
    etcd.expire_leases();
    let rarity = if (now / 300).is_multiple_of(2) { 6 } else { 90 };
    if dice.below(rarity) > 0 || etcd.leader.is_none() || etcd.disk.is_full {
        return;
    }
    let lease = if dice.below(8) == 0 { etcd.grant(0, dice.pick(&[2, 60])).unwrap() } else { 0 };
    let (first, count) = (dice.below(16), dice.pick(&[1, 1, 1, 3]));
    etcd.disk.history.write((first..first + count).map(|key| {
        let value = Bytes::from(dice.below(u64::MAX).to_string());
        (format!("/pods/{key}").into(), (dice.below(5) > 0).then_some((value, lease)))
    }));
    etcd.commit();
}
