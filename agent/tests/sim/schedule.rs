//! What happens in one run: the agents, and the faults with their times. Pure.

use super::dice::Dice;
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// The faults begin within these seconds.
const STORM: Range<u64> = 60..1500;
/// All of them have ended by this second.
pub(super) const CALM: u64 = 2100;
/// The length of a run.
pub(super) const END: u64 = 3900;

/// The number of kinds of faults.
const KINDS: usize = 18;

/// The numbers of the stores.
pub(super) const VAULT: usize = 0;
pub(super) const REPLICA: usize = 1;

/// How a store fails. Of several at once, the first counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Outage {
    Refuses,
    Hangs,
    /// It loses some requests and answers, and carries out some writes late.
    Flaky,
    /// It denies every write.
    ReadOnly,
}

/// A number is that of a node, unless it says otherwise. `None` means all nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Fault {
    /// The agent is killed, and starts again at the end.
    Crash(usize),
    /// It gets SIGTERM.
    Stop(usize),
    /// It is killed, and starts with an empty state directory.
    LostDisk(usize),
    /// It is killed, and starts with its state directory as of so many seconds earlier.
    OldDisk(usize, u64),
    /// The same for a whole machine, which also has the replica.
    OldMachine(usize, u64),
    /// The store with this number fails.
    StoreDown(usize, Option<usize>, Outage),
    /// That store loses one of the objects with this in their names, counted from the newest.
    LostObject(usize, Object, usize),
    KmsDown,
    /// The node's clock is wrong by so many seconds, and those of clones and copies the other way.
    ClockJump(usize, i64),
    EtcdDown(Option<usize>),
    Compact,
    /// Fragmentation fills etcd.
    NoSpace,
    /// etcd stops, and all members start on disks that are so many seconds old.
    Rollback(u64),
    /// After such a rollback, the clients at once change the same keys again, to other values.
    Redo(u64),
    /// etcd is lost, and at the end Holdfast restores it at the same addresses.
    Restore,
    /// A copy of etcd's disks runs in a network of its own, with an agent for the same vault.
    Clone,
    /// A restored copy runs at other addresses of the same network, with an agent for the same
    /// vault. Its raft log has had so many entries before.
    Copy(u64),
}

/// A kind of object in a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Object {
    Commit,
    Snapshot,
    Log,
    Any,
    /// A body, and all else that was written within a few seconds of it.
    Backup,
}

/// A fault, its first second, and for how many it lasts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Step(pub(super) Fault, pub(super) u64, pub(super) u64);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Schedule {
    pub(super) seed: u64,
    /// The number of agents.
    pub(super) nodes: usize,
    pub(super) has_replica: bool,
    /// One bit for each node whose hooks name the receiver.
    pub(super) hooks: u64,
    /// `care.onNoSpace`. Otherwise a person frees etcd when the fault ends.
    pub(super) reclaims: bool,
    /// The longest delay of a request to a sound store, and of its answer.
    pub(super) delay_ms: u64,
    pub(super) steps: Vec<Step>,
}

impl Fault {
    /// The node whose agent it keeps from running.
    pub(super) fn stops(self) -> Option<usize> {
        match self {
            Fault::Crash(node) | Fault::Stop(node) => Some(node),
            Fault::LostDisk(node) | Fault::OldDisk(node, _) | Fault::OldMachine(node, _) => {
                Some(node)
            }
            _ => None,
        }
    }

    /// By how many seconds it puts etcd back.
    pub(super) fn rollback(self) -> Option<u64> {
        match self {
            Fault::Rollback(age) | Fault::Redo(age) => Some(age),
            _ => None,
        }
    }

    pub(super) fn stops_member(self, member: usize) -> bool {
        match self {
            Fault::EtcdDown(which) => which.is_none_or(|which| which == member),
            _ => self.rollback().is_some() || self == Fault::Restore,
        }
    }

    /// How it makes a store fail for a node.
    pub(super) fn outage(self, store: usize, node: usize) -> Option<Outage> {
        let Fault::StoreDown(down, which, outage) = self else { return None };
        (down == store && which.is_none_or(|which| which == node)).then_some(outage)
    }

    /// Whether etcd has another history afterwards, or beside it.
    pub(super) fn forks(self) -> bool {
        self.rollback().is_some() || matches!(self, Fault::Restore | Fault::Clone | Fault::Copy(_))
    }

    /// One of each kind.
    fn draw(dice: &mut Dice, nodes: usize, stores: usize) -> [Fault; KINDS] {
        let (node, store) = (dice.index(nodes), dice.index(stores));
        let some = dice.pick(&[None, Some(node)]);
        let (age, place) = (dice.pick(&[20, 200, 900]), dice.pick(&[0, 0, 1, 2, 7]));
        let outage = dice.pick(&[Outage::Refuses, Outage::Hangs, Outage::Flaky, Outage::ReadOnly]);
        let object = dice.pick(&[
            Object::Commit,
            Object::Snapshot,
            Object::Log,
            Object::Any,
            Object::Backup,
        ]);
        let jump = dice.pick(&[30, 1200, 86_400, 400 * 86_400]) * dice.pick(&[1, -1]);
        [
            Fault::Crash(node),
            Fault::Stop(node),
            Fault::LostDisk(node),
            Fault::OldDisk(node, age),
            Fault::OldMachine(node, age),
            Fault::StoreDown(store, some, outage),
            Fault::StoreDown(VAULT, some, outage),
            Fault::LostObject(store, object, place),
            Fault::KmsDown,
            Fault::ClockJump(node, jump),
            Fault::EtcdDown(some),
            Fault::Compact,
            Fault::NoSpace,
            Fault::Rollback(age),
            Fault::Redo(age),
            Fault::Restore,
            Fault::Clone,
            Fault::Copy(dice.pick(&[1, 100_000])),
        ]
    }
}

impl Schedule {
    /// A seed keeps to a few kinds of faults, and most begin near another one. So they overlap.
    /// Some seeds have even fewer, during one long outage, so that little else excuses a duty.
    pub(super) fn draw(seed: u64) -> Schedule {
        let dice = &mut Dice::new(seed);
        let (nodes, has_replica) = (1 + dice.index(3), dice.pick(&[false, true]));
        let away = dice.pick(&[Outage::Refuses, Outage::Hangs, Outage::ReadOnly]);
        let away = Fault::StoreDown(VAULT, None, away);
        let outage = dice.pick(&[None, None, None, Some(Fault::KmsDown), Some(away)]);
        let outage = outage.map(|fault| Step(fault, 300 + dice.below(600), CALM - STORM.end));
        let mut steps = Vec::from_iter(outage);
        let (kinds, count) = match outage {
            Some(_) => (1 + dice.below(2), 1 + dice.below(3)),
            None => (2 + dice.below(4), 2 + dice.below(7)),
        };
        let kinds = Vec::from_iter((0..kinds).map(|_| dice.index(KINDS)));
        for _ in 0..count {
            let fault = Fault::draw(dice, nodes, 1 + usize::from(has_replica))[dice.pick(&kinds)];
            // The nodes' backups begin at these times.
            let backup = dice.pick(&[600, 1200]) + dice.pick(&[20, 49]) + dice.below(6);
            let anywhere = STORM.start + dice.below(STORM.end - STORM.start);
            let anywhere = dice.pick(&[anywhere, anywhere, backup]);
            let near = steps.last().map(|Step(_, at, lasts)| at + dice.below(lasts + 10));
            let at = near.filter(|at| *at < STORM.end && dice.below(3) > 0).unwrap_or(anywhere);
            let at = outage.map_or(at, |Step(_, since, lasts)| since + dice.below(lasts / 2));
            let lasts = match fault {
                Fault::LostObject(..) | Fault::Compact => 0,
                _ => dice.pick(&[1, 8, 45, 250, CALM - STORM.end, CALM - STORM.end]),
            };
            steps.push(Step(fault, at, lasts));
        }
        steps.sort_by_key(|step| step.1);
        let (hooks, reclaims) = (dice.below(8), dice.pick(&[false, true]));
        Schedule {
            seed,
            nodes,
            has_replica,
            hooks,
            reclaims,
            delay_ms: dice.pick(&[5, 200]),
            steps,
        }
    }

    pub(super) fn members(&self) -> usize {
        if self.nodes == 1 { 1 } else { 3 }
    }

    pub(super) fn has_hooks(&self, node: usize) -> bool {
        self.hooks >> node & 1 == 1
    }

    /// The faults that have lasted at some time in the `window` of seconds up to `now`.
    pub(super) fn faults(&self, now: u64, window: u64) -> impl Iterator<Item = Fault> + '_ {
        let is_near = move |Step(_, at, lasts): &&Step| *at <= now && now <= at + lasts + window;
        self.steps.iter().filter(is_near).map(|step| step.0)
    }

    /// The schedules with one thing less.
    pub(super) fn smaller(&self) -> Vec<Schedule> {
        let without = |place| {
            let mut schedule = self.clone();
            schedule.steps.remove(place);
            schedule
        };
        let mut schedules = Vec::from_iter((0..self.steps.len()).map(without));
        schedules.extend(self.has_replica.then(|| Schedule { has_replica: false, ..self.clone() }));
        schedules
            .extend((self.nodes > 1).then(|| Schedule { nodes: self.nodes - 1, ..self.clone() }));
        schedules
    }
}

impl std::fmt::Display for Schedule {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&serde_json::to_string(self).unwrap())
    }
}

impl std::str::FromStr for Schedule {
    type Err = serde_json::Error;

    fn from_str(text: &str) -> Result<Schedule, Self::Err> {
        serde_json::from_str(text)
    }
}
