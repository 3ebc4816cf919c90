//! What must hold after each step:
//!
//! 1. Every state that is called restorable is one that etcd had.
//! 2. While the status is good, the recovery point is kept.
//! 3. Each problem has a present cause, and ends after it.
//! 4. A duty stops only while something that it needs is down.
//! 5. When the faults end, backups resume without a person, unless two histories compete.

use super::dice::Dice;
use super::history::History;
use super::needs::{NEXT_BACKUP, RESUMES};
use super::schedule::{END, Fault, Outage, Schedule, Step, VAULT};
use super::world::World;
use super::{Violation, judge, lock};
use bytes::Bytes;
use holdfast_agent::report::http::Pages;
use holdfast_agent::report::problems::Kind;
use holdfast_vault::clock::Clock;
use holdfast_vault::restorable::{Restorable, Scope};

/// The seconds between two looks at the agents' pages, and at the stores.
const PAGES_EVERY: u64 = 20;
const STORES_EVERY: u64 = 100;
/// The age at which the log is overdue, and the time to notice that.
const RECOVERY_POINT: u64 = 180 + 30;
/// What the checks remember.
pub(super) struct Seen {
    dice: Dice,
    /// For each store, when its newest state was last one of the present cluster.
    own: [u64; 2],
    /// The vault's newest snapshot, and since when.
    snapshot: (u64, u64),
    /// Revisions that the vault's log has reached, with their timelines.
    logged: Vec<(Bytes, i64)>,
    /// For each agent: when it last had nothing new to tell, and the last problem that was told.
    healthy: [(u64, String); 3],
    /// When etcd last had room.
    had_room: u64,
}

impl Seen {
    pub(super) fn new(schedule: &Schedule) -> Seen {
        Seen {
            dice: Dice::new(schedule.seed + (1 << 60)),
            own: [0; 2],
            snapshot: (0, 0),
            logged: Vec::new(),
            healthy: Default::default(),
            had_room: 0,
        }
    }
}

fn require(holds: bool, what: &str, detail: impl FnOnce() -> String) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation { what: what.to_owned(), detail: detail() }) }
}

impl World<'_> {
    pub(super) async fn check(&mut self, now: u64, is_step: bool) -> Result<(), Violation> {
        let at = |Violation { what, detail }| Violation {
            what,
            detail: format!("at {now} s, {detail}"),
        };
        if is_step || now.is_multiple_of(PAGES_EVERY) {
            self.check_problems(now).map_err(at)?;
            self.check_reclaim(now).map_err(at)?;
            self.check_hooks(now).map_err(at)?;
        }
        if now > 0 && (is_step || now.is_multiple_of(STORES_EVERY)) {
            Box::pin(self.check_stores(now)).await.map_err(at)?;
        }
        Ok(())
    }

    pub(super) fn all_are_healthy(&self) -> bool {
        self.nodes.iter().flat_map(|node| &node.process).all(|process| process.pages.health().0)
    }

    fn check_problems(&self, now: u64) -> Result<(), Violation> {
        for (node, process) in
            self.nodes.iter().filter_map(|it| Some((it.number, it.process.as_ref()?)))
        {
            let (is_ok, page) = process.pages.health();
            self.outside.trace.add(is_ok);
            let is_refused = |Step(fault, at, lasts): &Step| {
                fault.outage(VAULT, node) == Some(Outage::Refuses)
                    && (at + RESUMES..at + lasts).contains(&now)
            };
            // A standby without a receiver of its own asks the store only every 15 minutes.
            let mut all = 0..self.nodes.len();
            let is_cut_off = (all.len() == 1
                || all.all(|it| self.schedule.has_hooks(it) == (it == node)))
                && process.started.elapsed().as_secs() > RESUMES
                && self.schedule.steps.iter().any(is_refused);
            if is_ok && !is_cut_off {
                continue;
            }
            let metrics = process.pages.metrics().unwrap();
            let is_shown = !is_cut_off || metrics.contains("\nholdfast_store_reachable 0");
            require(is_shown, "the store counts as reachable", || format!("for agent {node}"))?;
            for kind in Kind::ALL {
                let label = format!("problems{{kind=\"{}\"}} ", kind.name());
                if metrics.split_once(&label).is_none_or(|(_, count)| count.starts_with('0')) {
                    continue;
                }
                let what = format!("the problem {} has no cause", kind.name());
                require(self.schedule.explains(now, *kind, node), &what, || {
                    format!("agent {node} says: {page}")
                })?;
            }
        }
        Ok(())
    }

    fn check_reclaim(&mut self, now: u64) -> Result<(), Violation> {
        // The pause after a failed attempt grows up to ten minutes.
        let window = 600 + RESUMES;
        if !lock(&self.etcd).disk.is_full {
            self.seen.had_room = now;
        }
        let is_possible = self.schedule.reclaims
            && self.schedule.can_write(now, window.min(now), VAULT)
            && self.schedule.is_quiet(now, window, |fault| {
                !matches!(fault, Fault::KmsDown | Fault::Compact | Fault::NoSpace)
            });
        let since = self.seen.had_room;
        require(!is_possible || now <= since + RESUMES, "etcd stays full", || {
            format!("since {since} s")
        })
    }

    /// The receiver knows of what lasts, and in the end of nothing.
    fn check_hooks(&mut self, now: u64) -> Result<(), Violation> {
        let receiver = &self.outside.receiver;
        let has_failure = |host: Option<&str>| receiver.is_open(["failure", "recovery"], host);
        let (is_failing, needs_care) =
            (has_failure(None), receiver.is_open(["care", "careEnded"], None));
        for node in self.nodes.iter().filter(|node| self.schedule.has_hooks(node.number)) {
            let (healthy, known) = &mut self.seen.healthy[node.number];
            let (is_ok, page) =
                node.process.as_ref().map_or((true, String::new()), |it| it.pages.health());
            let reason = page.lines().next().unwrap_or_default();
            // Without the vault, no other agent can know of its problem.
            let is_cut_off =
                !self.schedule.is_quiet(now, RESUMES, |it| it.outage(VAULT, node.number).is_some());
            let has_told = is_cut_off && has_failure(Some(&format!("cp-{}", node.number)));
            if (is_failing || has_told) && !is_ok {
                reason.clone_into(known);
            }
            if is_ok || known == reason {
                *healthy = now;
            }
            let (since, agent) = (*healthy, || format!("agent {} says: {page}", node.number));
            require(now <= since + RESUMES, "the receiver knows of no problem", agent)?;
            let can_tell = self.schedule.is_quiet(now, RESUMES, |fault| fault != Fault::NoSpace);
            let is_full = now > self.seen.had_room + RESUMES;
            require(
                needs_care || !is_full || !can_tell,
                "the receiver knows of no full etcd",
                agent,
            )?;
        }
        // What an agent has told is in its state file.
        let has_forgotten = self.schedule.has_had_fault(now, |it| {
            matches!(it, Fault::LostDisk(_) | Fault::OldDisk(..) | Fault::OldMachine(..))
        });
        // Many elections need care for an hour.
        let elections = self
            .schedule
            .faults(now, END)
            .filter(|it| matches!(it, Fault::NoSpace | Fault::EtcdDown(_)));
        let is_unsteady = elections.count() > 1;
        let is_closed =
            !is_failing && (!needs_care || is_unsteady) || has_forgotten || !self.all_are_healthy();
        require(now < END || is_closed, "the receiver hears of no end", || {
            format!("{is_failing} {needs_care}")
        })
    }

    fn check_state(&self, restored: &History) -> Result<(), Violation> {
        require(
            self.has_had(restored.state()),
            "a restore gives a state that etcd never had",
            || format!("revision {}", restored.revision),
        )
    }

    /// Restores two states of a store. Gives for how many seconds it has lacked something that etcd
    /// has acknowledged.
    async fn exposure(&mut self, now: u64, store: usize) -> Result<u64, Violation> {
        let has_lost =
            self.schedule.has_had_fault(now, |fault| matches!(fault, Fault::LostObject(..)));
        let (mut newest, mut claimed_ms) = (None, None);
        if let Ok(mut vault) = self.outside.open(store).await
            && let Ok(stored) = Restorable::of(vault.chain(), Scope::All).await
        {
            match judge::any(&mut vault, &stored, &mut self.seen.dice).await {
                Ok(any) => any.iter().try_for_each(|any| self.check_state(any))?,
                Err(error) => require(has_lost, "a restorable state fails", || error.to_string())?,
            }
            newest = judge::newest(&mut vault).await.ok();
            newest.iter().try_for_each(|newest| self.check_state(newest))?;
            let is_taken = newest.as_ref().is_some_and(|newest| self.is_of_clone(newest.state()));
            require(
                !is_taken || self.schedule.may_compete(now),
                "a copy has the vault",
                String::new,
            )?;
            let point = stored.recovery_point();
            claimed_ms =
                point.filter(|it| newest.as_ref().is_some_and(|own| own.revision == it.revision));
            // A restore follows the later epoch, and that may be a clone's.
            let has_rival = self.schedule.may_compete(now)
                && self.schedule.has_had_fault(now, |fault| fault == Fault::Clone);
            if store == VAULT && !has_lost && !has_rival {
                self.check_window(&stored)?;
            }
        }
        let (etcd, newest) = (lock(&self.etcd), newest.map(|newest| newest.state()));
        let Some(place) = etcd.states.iter().position(|it| Some(it.1) == newest) else {
            return Ok((now - self.seen.own[store]).min(etcd.states[0].0.elapsed().as_secs()));
        };
        self.seen.own[store] = now;
        let Some(lacks) = etcd.states.get(place + 1).map(|(since, _)| since.elapsed()) else {
            return Ok(0);
        };
        let lacked_ms = self.outside.clock.now_ms() - i64::try_from(lacks.as_millis()).unwrap();
        let is_true = claimed_ms.is_none_or(|claimed| claimed.time_ms <= lacked_ms)
            || self
                .schedule
                .has_had_fault(now, |fault| matches!(fault, Fault::ClockJump(..)) || fault.forks());
        require(is_true, "the recovery point is too late", || {
            format!("{claimed_ms:?}, {lacked_ms}")
        })?;
        Ok(lacks.as_secs())
    }

    /// What the log has reached once stays restorable, since no run is as long as its window.
    fn check_window(&mut self, stored: &Restorable) -> Result<(), Violation> {
        let intervals = stored.intervals();
        for (timeline, revision) in &self.seen.logged {
            let mut own = intervals.iter().filter(|interval| interval.timeline == timeline);
            let is_kept = own.any(|interval| (interval.first..=interval.last).contains(revision));
            require(is_kept, "a revision has left the window", || {
                format!("{revision}: {intervals:?}")
            })?;
        }
        let logged = stored.newest.iter().filter(|span| span.route.through > span.base.revision);
        self.seen.logged.extend(logged.map(|it| (it.base.timeline_id.clone(), it.route.through)));
        Ok(())
    }

    async fn check_stores(&mut self, now: u64) -> Result<(), Violation> {
        let mut exposures = Vec::new();
        for store in 0..self.outside.stores.len() {
            let exposure = self.exposure(now, store).await?;
            let what =
                ["the log to the vault has stopped", "the log to the replica has stopped"][store];
            require(exposure <= 60 || !self.schedule.can_write(now, RESUMES, store), what, || {
                format!("{exposure} s")
            })?;
            exposures.push(exposure);
        }
        self.outside.trace.add(&exposures);
        let lags = || format!("the stores lag by {exposures:?} s");
        let mut running = self.nodes.iter().flat_map(|node| &node.process);
        let is_watched =
            running.any(|process| process.started.elapsed().as_secs() > RECOVERY_POINT);
        // The agent looks for silent losses every five minutes. A clone's snapshot counts as one.
        let is_recent = |at: u64| (at..=at + 300 + RESUMES).contains(&now);
        let is_hidden = self.schedule.steps.iter().any(|&Step(fault, at, _)| match fault {
            Fault::LostObject(..) => is_recent(at),
            Fault::Clone => is_recent(at) && self.schedule.may_compete(now),
            _ => false,
        });
        let is_kept = exposures[VAULT] <= RECOVERY_POINT || is_hidden;
        require(is_kept || !is_watched || !self.all_are_healthy(), "/healthz is wrongly ok", lags)?;

        let Ok(vault) = self.outside.open(VAULT).await else {
            return require(now < END, "the vault does not open", String::new);
        };
        let newest = vault.chain().catalogue().latest().map_or(0, |latest| latest.number);
        if newest != self.seen.snapshot.0 {
            self.seen.snapshot = (newest, now);
        }
        let since = self.seen.snapshot.1;
        let is_recent =
            now <= since + NEXT_BACKUP || !self.schedule.can_write(now, NEXT_BACKUP, VAULT);
        require(is_recent, "backups have stopped", || format!("since {since} s"))?;
        // The vault cannot know which of two clusters counts.
        let is_kept = is_kept || self.schedule.waits_for_person(now, RESUMES);
        let has_stopped = |node| {
            let is_over = |&Step(fault, at, lasts): &Step| {
                fault == Fault::Stop(node) && (at + 40..=at + lasts).contains(&now)
            };
            self.schedule.steps.iter().any(is_over)
        };
        // Only an agent that writes the log and reaches the vault can say that it stops.
        let is_missed = (0..self.nodes.len()).all(has_stopped)
            && self.schedule.is_quiet(now, NEXT_BACKUP, |fault| !matches!(fault, Fault::Stop(_)));
        let is_kept = is_kept && !is_missed;
        if is_kept && now < END {
            return Ok(());
        }
        let mut status = self.outside.status(&vault).await;
        require(is_kept || !status.is_empty(), "status is wrongly ok", lags)?;
        // Nothing brings back a lost part of the log, or a key that no running agent has had.
        if self.schedule.has_had_fault(now, |fault| matches!(fault, Fault::LostObject(..))) {
            status.retain(|problem| !problem.contains("cannot restore all of its window"));
            // The wraps of keys that an agent's next backup does not need are checked once a day.
            let retires_keys = |fault: Fault| fault.stops().is_some() || fault == Fault::Restore;
            if self.nodes.len() > 1 || self.schedule.has_had_fault(now, retires_keys) {
                status.retain(|problem| !problem.contains("wrapped keys for it are missing"));
            }
        }
        require(now < END || status.is_empty(), "status stays bad", || status.join("; "))
    }
}
