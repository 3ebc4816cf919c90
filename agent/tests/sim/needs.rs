//! Which faults excuse a duty that has stopped, or explain a problem. Pure.

use super::schedule::{CALM, END, Fault, Outage, REPLICA, Schedule, Step, VAULT};
use holdfast_agent::report::problems::Kind;

/// When a person looks at two histories that compete.
pub(super) const PERSON: u64 = CALM + 300;
/// A duty works again within this time, also if a request has hung.
pub(super) const RESUMES: u64 = 180;
/// An agent has opened the keys of the others within this time.
const PREPARES: u64 = 150;
/// The same for agents that start together.
const FIRST_KEYS: u64 = 30;
/// What needs the next scheduled backup works again within this time.
pub(super) const NEXT_BACKUP: u64 = 600 + 60 + RESUMES;

/// For how many seconds after its end a fault explains a node's problem.
fn explanation(fault: Fault, kind: Kind, node: usize) -> Option<u64> {
    let is_down = |store| fault.outage(store, node).is_some();
    let is_etcd = matches!(fault, Fault::EtcdDown(_)) || fault.forks();
    let is_loss = matches!(fault, Fault::LostObject(..) | Fault::OldMachine(..));
    let is_clock = matches!(fault, Fault::ClockJump(..));
    let is_vault = is_down(VAULT) || fault == Fault::KmsDown;
    let (is_cause, lasts) = match kind {
        // Only a backup ends these.
        _ if is_loss || fault.forks() => (kind != Kind::Thread, 2 * NEXT_BACKUP),
        // Another agent has found it, and the vault has passed it on.
        Kind::Other => (true, 2 * NEXT_BACKUP),
        // The log has a gap until the next backup.
        Kind::VaultLoss | Kind::ReplicaLoss if fault == Fault::Compact => (true, NEXT_BACKUP),
        Kind::LogUpload => (is_down(VAULT), RESUMES),
        Kind::StoreCheck => (is_down(VAULT) || is_down(REPLICA), RESUMES),
        Kind::LogWatch => (is_etcd, RESUMES),
        Kind::LogChain | Kind::LogStart => (is_vault, RESUMES),
        Kind::LogTakeover | Kind::LogLag => (is_vault || is_etcd, RESUMES),
        Kind::ReplicaCopy => (is_vault || is_down(REPLICA), RESUMES),
        Kind::ReplicaLog => (is_down(VAULT) || is_down(REPLICA), RESUMES),
        Kind::ClockSkew => (is_clock, NEXT_BACKUP),
        Kind::BackupFailed => (is_vault || is_etcd || is_clock, RESUMES),
        Kind::Overdue => (is_clock || is_vault || is_etcd || fault.stops().is_some(), NEXT_BACKUP),
        Kind::LogIncident => (matches!(fault, Fault::Compact | Fault::NoSpace), 2 * NEXT_BACKUP),
        _ => (false, 0),
    };
    is_cause.then_some(lasts)
}

/// Whether the vault is away for all agents, long enough for one that starts at this second to
/// notice.
fn is_shared_outage(Step(fault, at, lasts): Step, start: u64) -> bool {
    matches!(fault, Fault::StoreDown(VAULT, None, Outage::Refuses | Outage::Hangs))
        && start + RESUMES <= at + lasts
        && start >= at
}

impl Schedule {
    /// Whether no fault that `disturbs` has lasted in the `window` of seconds up to `now`.
    pub(super) fn is_quiet(&self, now: u64, window: u64, disturbs: impl Fn(Fault) -> bool) -> bool {
        !self.faults(now, window).any(disturbs)
    }

    pub(super) fn has_had_fault(&self, now: u64, is_meant: impl Fn(Fault) -> bool) -> bool {
        self.faults(now, END).any(is_meant)
    }

    /// Whether two histories may compete by now. Beside agents that write, a clone never gets the
    /// vault, whatever their clocks say and also if etcd is full. Nor does a copy while the cluster
    /// answers.
    pub(super) fn may_compete(&self, now: u64) -> bool {
        use Fault::{ClockJump, Clone, Compact, Copy, NoSpace};
        let disturbs = |it| !matches!(it, Clone | Copy(_) | Compact | ClockJump(..) | NoSpace);
        let silences = |fault: Fault| (0..self.members()).any(|member| fault.stops_member(member));
        self.steps.iter().filter(|step| step.1 <= now).any(|&Step(fault, at, lasts)| match fault {
            Clone => self.steps.iter().any(|step| {
                let is_near = step.1 <= at + lasts && at <= step.1 + step.2 + 300;
                is_near && disturbs(step.0) && !is_shared_outage(*step, at)
            }),
            Copy(_) => self.faults(at + lasts, lasts).any(silences),
            _ => fault.rollback().is_some(),
        })
    }

    /// Whether two histories may compete, or a person has only just chosen one.
    pub(super) fn waits_for_person(&self, now: u64, window: u64) -> bool {
        self.may_compete(now) && now <= PERSON + window
    }

    /// Whether a node's problem has a cause. Any later fault may keep the agent from ending it.
    pub(super) fn explains(&self, now: u64, kind: Kind, node: usize) -> bool {
        // After a restart and a compaction, only the keys that are left tell of an old disk.
        let is_doubt = kind == Kind::SnapshotFinding
            && self.has_had_fault(now, |fault| matches!(fault, Fault::EtcdDown(_)));
        let mut times = self.faults(now, END).filter_map(|fault| match fault {
            Fault::Compact if is_doubt => Some(2 * NEXT_BACKUP),
            _ => explanation(fault, kind, node),
        });
        times.any(|lasts| !self.is_quiet(now, lasts, |_| true) || self.waits_for_person(now, lasts))
    }

    /// Whether some agent has had all that it needs to write to a store, for so many seconds.
    pub(super) fn can_write(&self, now: u64, window: u64, store: usize) -> bool {
        let is_up = |member: &usize| self.is_quiet(now, window, |it| it.stops_member(*member));
        // Only a backup mends these.
        let needs_backup =
            |fault| matches!(fault, Fault::LostObject(..) | Fault::OldMachine(..) | Fault::Restore);
        // No standby copies the log for a writer that cannot reach the replica.
        let cuts_replica = |fault| matches!(fault, Fault::StoreDown(REPLICA, ..));
        now >= window
            && (0..self.members()).filter(is_up).count() * 2 > self.members()
            && (0..self.nodes).any(|node| is_up(&node) && self.is_able(now, window, store, node))
            && self.is_quiet(now, window.max(NEXT_BACKUP), needs_backup)
            && (store == VAULT || self.is_quiet(now, window, cuts_replica))
            && !self.waits_for_person(now, window)
    }

    fn is_able(&self, now: u64, window: u64, store: usize, node: usize) -> bool {
        let lacks = |store| {
            move |fault: Fault| fault.stops() == Some(node) || fault.outage(store, node).is_some()
        };
        // Only an agent that was there before the KMS failed has the keys.
        let was_prepared = |&Step(_, at, _): &Step| {
            self.is_quiet(now, now - at + PREPARES, lacks(VAULT))
                && (self.nodes == 1 || !self.may_have_new_key(at))
        };
        let has_keys = self.is_quiet(now, window, |fault| fault == Fault::KmsDown)
            || self
                .steps
                .iter()
                .filter(|it| it.0 == Fault::KmsDown && it.1 <= now)
                .all(was_prepared);
        // Without the vault, only the writer of the log goes on, and only from its own spool.
        let may_change_writer = |fault| match fault {
            Fault::Crash(_) | Fault::Stop(_) => self.nodes > 1,
            _ => !matches!(fault, Fault::StoreDown(_, None, _) | Fault::KmsDown),
        };
        let has_epoch = self.is_quiet(now, window, lacks(VAULT))
            || self.is_quiet(now, NEXT_BACKUP, may_change_writer);
        has_keys && has_epoch && self.is_quiet(now, window, lacks(store))
    }

    /// Whether a fault or the start is so recent that other agents may not have opened a new key.
    fn may_have_new_key(&self, now: u64) -> bool {
        let others = self.steps.iter().filter(|step| step.0 != Fault::KmsDown);
        let mut changes = others.flat_map(|&Step(_, at, lasts)| [at, at + lasts]);
        now < FIRST_KEYS || changes.any(|at| (at..at + PREPARES).contains(&now))
    }
}
