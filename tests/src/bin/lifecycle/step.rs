//! The steps of a sequence, their text, and the sequence that belongs to a seed.

use crate::policy::Policy;
use clap::ValueEnum;
use holdfast_tests::objects::Random;
use std::str::FromStr;

/// The nodes of a cluster on which an agent can run.
pub(crate) const NODES: usize = 2;

/// What happens. `N` is the step's number. Where it chooses one of several things, it does so by
/// its remainder. A restore with an odd `N` does not raise the revision. A step that is not
/// possible does nothing, so any step can be dropped from a sequence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Action {
    /// `N` small writes.
    Write,
    /// Writes more than the quota, with compactions that keep the database small.
    Churn,
    /// Creates many keys, and deletes them with one request.
    Delete,
    /// Compacts all but `N` revisions.
    Compact,
    /// Starts the agent of node `N`.
    Start,
    /// Stops all agents with SIGTERM.
    Stop,
    /// Kills the agent of node `N`, just after a write.
    Kill,
    /// `agent --once` on node `N`.
    Once,
    /// Restores the newest state in place of the cluster.
    RestoreNewest,
    /// The same with `--revision`.
    RestoreRevision,
    /// The same with `--time`.
    RestoreTime,
    /// The same with `--snapshot`.
    RestoreSnapshot,
    /// The same with `--before-delete`, for the last large deletion.
    RestoreBeforeDelete,
    /// `holdfast undo`: the cluster from before the last restore returns, now and then with
    /// `--bump none`.
    Undo,
    /// Kills etcd, copies its data directory, and starts it again.
    Copy,
    /// Starts etcd with `--force-new-cluster`.
    Force,
    /// The same on the copy, as on a member that was behind; then `N` writes. With an odd `N` the
    /// agents are lost with the other members.
    ForceCopy,
    /// Restores a second cluster, writes to it, and starts an agent for it with the same vault.
    Rehearse,
    /// Removes the second cluster.
    EndRehearsal,
    /// Makes the second cluster production with `--take-over`. The first one keeps running.
    TakeOver,
    /// Rotates the key as the manual says; with an odd `N` without restarting the agents.
    Rotate,
    /// Packs the log, and prunes all that may go.
    Prune,
    /// The same after the log so far has left its window.
    PruneLog,
    /// Loses an object of the vault.
    Lose,
    /// Loses an object of the replica.
    LoseInReplica,
    /// Loses the vault's store, and makes the replica the vault.
    Promote,
    /// Sets the agents' clock: right, an hour behind, or an hour ahead.
    Clock,
    /// Drills some state of the vault or, with an odd `N`, of the replica.
    Drill,
    /// The same from a machine that has only the store's address and the keys.
    DrillOutside,
    /// etcd loses its data and runs on; with an odd `N` the agents lose their state too. Then the
    /// operator restores, puts the disk back, or keeps the new cluster.
    Wipe,
    /// Changes a manifest of node `N`.
    EditFile,
    /// Removes the key of the certificate authority from node `N`, and puts it back.
    LoseFile,
    /// Gives node `N` another retention, time zone, window and list of replicas.
    Configure,
    /// Lets 18 to 36 hours pass, in which the nodes back up in turn.
    Later,
    /// `vault prune --keep-last N --keep-log 1h`.
    PruneByFlags,
    /// Rotates the key in Kubernetes' order, with backups on node `N`, and perhaps restarts.
    RotateAsKubernetes,
    /// Overwrites the key file with a foreign key during a backup of node `N`.
    OverwriteKeys,
    /// An expiry rule deletes the vault's oldest objects.
    Expire,
    /// An object of the vault moves to an archive class.
    Archive,
    /// Loses one object of any kind, in the vault or the replica.
    LoseAny,
    /// History fills the quota, and `reclaim` ends the alarm. With an odd `N` an agent starts
    /// during it.
    Fill,
    /// For `N` writes, the agents know only a diverged member of three.
    Diverge,
    /// Adds a user, or switches authentication on or off, while an agent writes the log.
    Users,
    /// Writes while no agent runs, and asks for that time; with an odd `N` after a compaction.
    Gap,
    /// Loses an object in the middle of the log.
    Hole,
    /// Puts an older copy in place of the vault.
    RollBack,
    /// Loses the data of a pinned snapshot.
    LosePinned,
    /// A client takes a lock with a lease, and ends.
    Lock,
}

impl Action {
    /// Whether it needs libfaketime.
    pub(crate) fn moves_clock(self) -> bool {
        matches!(self, Action::Clock | Action::Later)
    }
}

/// Rare events: steps that are put between the cluster's usual ones, in this order, and the
/// percentage of seeds that get them. Each line has random numbers of its own, so a percentage of 0
/// leaves the other steps of every seed as they are.
const RARE_EVENTS: [(&[Action], u64); 16] = {
    use Action::*;
    [
        (&[Configure, Configure, Later], 25),
        (&[PruneByFlags, Later], 15),
        (&[RotateAsKubernetes], 20),
        (&[OverwriteKeys], 5),
        (&[Expire], 12),
        (&[Archive], 15),
        (&[LoseAny], 25),
        (&[Fill], 10),
        (&[Diverge], 10),
        (&[Users], 12),
        (&[Users, Users], 6),
        (&[Gap], 12),
        (&[Hole], 12),
        (&[RollBack], 8),
        (&[LosePinned], 6),
        (&[Lock], 20),
    ]
};

/// An action with its number: `write:3`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Step {
    pub(crate) action: Action,
    pub(crate) number: usize,
}

impl FromStr for Step {
    type Err = String;

    fn from_str(text: &str) -> Result<Step, String> {
        let (action, number) = text.split_once(':').unwrap_or((text, "0"));
        let number = number.parse().map_err(|error| format!("{number}: {error}"))?;
        Ok(Step { action: Action::from_str(action, false)?, number })
    }
}

/// The steps as `--steps` takes them.
pub(crate) fn line(steps: &[Step]) -> String {
    let text = |step: &Step| {
        let action = step.action.to_possible_value().expect("no action is hidden");
        match step.number {
            0 => action.get_name().to_owned(),
            number => format!("{}:{number}", action.get_name()),
        }
    };
    steps.iter().map(text).collect::<Vec<_>>().join(",")
}

/// A number below `bound`.
pub(crate) fn below(random: &mut Random, bound: usize) -> usize {
    usize::try_from(random.below(bound as u64)).expect("it is below a usize")
}

/// What the steps so far have made possible.
#[derive(Default)]
struct Situation {
    running: [bool; NODES],
    has_deleted: bool,
    has_restored: bool,
    has_copy: bool,
    was_just_forced: bool,
    has_written_since_copy: bool,
    rehearses: bool,
}

/// The sequence of a seed.
pub(crate) fn sequence(seed: u64) -> Vec<Step> {
    let of_cluster = cluster_steps(seed);
    let count = of_cluster.len();
    let mut placed: Vec<(usize, Step)> = of_cluster.into_iter().enumerate().collect();
    let mut seeds = Random::new(!seed);
    for (actions, percent) in RARE_EVENTS {
        let mut random = Random::new(seeds.next());
        if random.below(100) >= percent {
            continue;
        }
        let mut places: Vec<usize> = actions.iter().map(|_| below(&mut random, count)).collect();
        places.sort_unstable();
        let first_node = below(&mut random, NODES);
        for (turn, (&action, place)) in actions.iter().zip(places).enumerate() {
            let number = match action {
                Action::Configure => {
                    below(&mut random, Policy::COUNT) * NODES + (first_node + turn) % NODES
                }
                Action::PruneByFlags | Action::RotateAsKubernetes => below(&mut random, 4),
                Action::Later | Action::Expire | Action::OverwriteKeys => below(&mut random, 6),
                Action::Fill | Action::Diverge => below(&mut random, 4),
                _ => below(&mut random, 400),
            };
            placed.push((place, Step { action, number }));
        }
    }
    placed.sort_by_key(|(place, _)| *place);
    placed.into_iter().map(|(_, step)| step).collect()
}

/// Each seed leaves out some actions, so that the others meet more often.
fn cluster_steps(seed: u64) -> Vec<Step> {
    use Action::*;
    let mut random = Random::new(seed);
    let is_basic = |action| {
        matches!(action, Write | Start | Stop | Once)
            || matches!(action, RestoreBeforeDelete | Undo | ForceCopy | EndRehearsal | TakeOver)
    };
    let mut actions = Action::value_variants().to_vec();
    actions.retain(|action| !RARE_EVENTS.iter().any(|(event, _)| event.contains(action)));
    actions.retain(|action| is_basic(*action) || random.below(5) < 2);
    let mut situation = Situation::default();
    let mut steps = Vec::new();
    for _ in 0..7 + random.below(5) {
        let tickets = |action: &Action| std::iter::repeat_n(*action, situation.weight(*action));
        let tickets: Vec<Action> = actions.iter().flat_map(tickets).collect();
        let action = tickets[below(&mut random, tickets.len())];
        let number = match action {
            Write | ForceCopy => 1 + below(&mut random, 12),
            Start if situation.running[0] => 1,
            Kill if !situation.running[0] => 1,
            Once | Rotate | EditFile | LoseFile => below(&mut random, 2),
            Compact | Clock => below(&mut random, 3),
            RestoreNewest | RestoreRevision | RestoreTime | RestoreSnapshot => {
                below(&mut random, 100)
            }
            RestoreBeforeDelete | Rehearse | Lose | LoseInReplica | Drill | DrillOutside | Wipe => {
                below(&mut random, 100)
            }
            _ => 0,
        };
        steps.push(Step { action, number });
        situation.note(action, number);
    }
    steps
}

impl Situation {
    fn weight(&self, action: Action) -> usize {
        use Action::*;
        let agents = self.running.iter().filter(|runs| **runs).count();
        let when = |is_possible: bool, weight| if is_possible { weight } else { 0 };
        match action {
            Write if self.has_copy && !self.has_written_since_copy => 100,
            Write => 16,
            Start => [40, 4, 0][agents],
            Stop => when(agents > 0, 14),
            Kill => when(agents > 0, 10),
            // As the runbook for a lost quorum says.
            Once if self.was_just_forced => 120,
            Once => [16, 8, 8][agents],
            RestoreBeforeDelete => when(self.has_deleted, 24),
            Undo => when(self.has_restored, 12),
            Copy => when(!self.has_copy, [4, 60, 60][agents]),
            ForceCopy => when(self.has_copy && self.has_written_since_copy, 100),
            Rehearse => when(!self.rehearses, 14),
            EndRehearsal | TakeOver => when(self.rehearses, 12),
            // It takes a minute.
            PruneLog => 1,
            RestoreNewest | RestoreRevision | RestoreTime | RestoreSnapshot | Force => 6,
            Churn | Delete | Compact | Rotate | Prune | Lose | LoseInReplica => 10,
            Promote | Clock | Drill | DrillOutside | Wipe => 8,
            EditFile | LoseFile => 5,
            Configure | Later | PruneByFlags | RotateAsKubernetes | OverwriteKeys => 0,
            Expire | Archive | LoseAny | Fill | Diverge => 0,
            Users | Gap | Hole | RollBack | LosePinned | Lock => 0,
        }
    }

    fn note(&mut self, action: Action, number: usize) {
        use Action::*;
        self.was_just_forced = matches!(action, Force | ForceCopy);
        match action {
            Start | Kill => self.running[number] = action == Start,
            Stop => self.running = [false; NODES],
            Write | Churn => self.has_written_since_copy = true,
            Delete => (self.has_deleted, self.has_written_since_copy) = (true, true),
            RestoreNewest | RestoreRevision | RestoreTime | RestoreSnapshot => {
                self.has_restored = true;
            }
            RestoreBeforeDelete => (self.has_restored, self.has_deleted) = (true, false),
            Undo => self.has_restored = false,
            Copy => (self.has_copy, self.has_written_since_copy) = (true, false),
            ForceCopy => {
                self.has_copy = false;
                self.running = self.running.map(|runs| runs && number.is_multiple_of(2));
            }
            Rehearse | EndRehearsal | Promote | Wipe => self.rehearses = action == Rehearse,
            TakeOver => {
                *self = Situation { running: [true, false], rehearses: true, ..Default::default() };
            }
            _ => {}
        }
    }
}
