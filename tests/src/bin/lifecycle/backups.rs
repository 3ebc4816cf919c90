//! The third check: backups go on, or an alarm names a true cause and a remedy that works.

use crate::causes::{self, Cause};
use crate::failure::{Checked, fail};
use crate::life::Life;
use crate::restores::Choice;
use crate::site::Output;
use crate::status::Status;
use crate::verdict::Owed;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// The first pause between two looks. Later ones are longer, to save processor time.
const PAUSE: Duration = Duration::from_millis(250);
/// For so long the operator leaves it to the agents.
const PATIENCE: Duration = Duration::from_secs(3);
/// The first backup may find an archived object, and the second may meet a daemon's.
const ARCHIVE_ATTEMPTS: usize = 3;

/// What to wait for. Each includes those before it.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum Goal {
    /// The vault's newest state is production's.
    Stored,
    /// An agent writes the log, the replica has the state too, and a second cluster is refused.
    Logged,
    /// `status` and `/healthz` are ok.
    Well,
}

impl Life {
    /// The cause that a message names. It must have happened.
    pub(crate) fn true_cause(&self, message: &str) -> Checked<Cause> {
        match causes::named_in(message).find(|cause| self.has(*cause)) {
            Some(cause) => Ok(cause),
            None => fail("an alarm names no true cause", format!("{message}\n{:?}", self.causes)),
        }
    }

    fn check_kinds(&self, metrics: &[String], alarms: &[String]) -> Checked {
        for (kind, _) in causes::KINDS.iter().filter(|(_, causes)| !self.has_any(causes)) {
            if !metrics.contains(&format!("holdfast_problems{{kind=\"{kind}\"}} 0")) {
                let detail = format!("{kind}: {alarms:#?}\n{:?}", self.causes);
                return fail("an alarm's kind has no true cause", detail);
            }
        }
        Ok(())
    }

    /// Waits until the agents have stored the present state, if one runs.
    pub(crate) async fn await_backups(&mut self) -> Checked {
        if self.production.has_agent() {
            self.reach(Goal::Logged).await?;
        }
        self.log_runs += usize::from(!self.is_logging);
        self.is_logging = self.production.has_agent();
        Ok(())
    }

    /// One backup. Only damage can make its snapshot fall short.
    async fn once(&self, node: usize) -> Checked<Output> {
        let output = self.production.agents[node].once(&self.site, &[]).await;
        let owed = match output.has_result() {
            true => Owed::unless(self.has_any(&[Cause::Loss, Cause::Diverged, Cause::LostFile])),
            false => self.owed_by_backup(),
        };
        self.check_owed(&output, owed).map(|()| output)
    }

    /// `agent --once` stores the present state, if need be after a remedy.
    pub(crate) async fn back_up(&mut self, node: usize) -> Checked {
        let end = Instant::now() + self.deadline;
        loop {
            let output = self.once(node).await?;
            if output.has_result() {
                self.note_backup(node).await?;
                break;
            }
            let cause = self.true_cause(output.error())?;
            // Only a daemon has to win the vault back by itself.
            self.is_contested |= !self.production.has_agent();
            if Instant::now() >= end {
                return fail("agent --once fails also after the remedy", output.text);
            }
            self.remedy(cause).await;
            tokio::time::sleep(PAUSE).await;
        }
        // Without a daemon on production, a second cluster may follow at once.
        if self.production.has_agent() || self.rehearsal.is_some() {
            return Ok(());
        }
        self.reach(Goal::Stored).await
    }

    /// One `agent --once`, without a remedy. It may fail for a true cause.
    pub(crate) async fn try_backup(&mut self, node: usize) -> Checked<Option<Cause>> {
        let output = self.once(node).await?;
        if output.has_result() {
            return self.note_backup(node).await.map(|()| None);
        }
        self.true_cause(output.error()).map(Some)
    }

    /// A backup may fail on an archived object, but the next one stores its content again.
    pub(crate) async fn back_up_despite_archive(&mut self) -> Checked {
        for _ in 0..ARCHIVE_ATTEMPTS {
            if self.try_backup(0).await? != Some(Cause::Archive) {
                return Ok(());
            }
        }
        fail("an archived object stops all backups", "")
    }

    /// A backup has succeeded, so the vault knows the node's policy.
    async fn note_backup(&mut self, node: usize) -> Checked {
        self.promised.policies[node] = Some(self.production.agents[node].policy);
        self.check_opens().await
    }

    /// Removes the lasting causes. Then the remedies must end all alarms.
    pub(crate) async fn recover(&mut self) -> Checked {
        self.end_rehearsal();
        self.set_clock(0);
        self.site.unarchive();
        let policy = self.production.agents[0].policy;
        if self.production.agents[1].policy != policy {
            self.reconfigure(1, policy).await?;
        }
        if !self.production.has_agent() {
            self.production.agents[0].start(&self.site).await;
        }
        self.production.write(&mut self.model, 1).await;
        self.await_backups().await?;
        self.reach(Goal::Well).await
    }

    async fn reach(&mut self, goal: Goal) -> Checked {
        let (began, first) = (Instant::now(), self.production.state());
        let mut since = first;
        let mut next_remedy = if goal == Goal::Well { began } else { began + PATIENCE };
        let mut seen = BTreeSet::new();
        loop {
            let status = self.status().await;
            let mut alarms = status.problems.clone();
            for agent in self.production.running() {
                let own = agent.alarms().await;
                if !own.is_empty() {
                    self.check_kinds(&agent.metrics().await, &own)?;
                }
                alarms.extend(own);
            }
            let mut causes = BTreeSet::new();
            for alarm in &alarms {
                causes.insert(self.true_cause(alarm)?);
                if seen.insert(alarm.replace(|c: char| c.is_ascii_digit(), "")) {
                    self.site.note(&format!("  alarm: {alarm}"));
                }
            }
            let lack = match self.lack(goal, &status, since).await? {
                None if goal == Goal::Well && !alarms.is_empty() => "an alarm outlasts its remedy",
                // The writes below must be stored too, before they are promised.
                None if since != self.production.state() => {
                    since = self.production.state();
                    continue;
                }
                None => return Ok(()),
                Some(lack) => lack,
            };
            if began.elapsed() >= self.deadline {
                let revision = self.model.revision(self.production.state());
                return fail(lack, format!("etcd is at {revision}\n{alarms:#?}\n{status:?}"));
            }
            if Instant::now() >= next_remedy && !causes.is_empty() {
                for cause in causes {
                    // A new history and a gap must not need the operator for backups to go on.
                    if goal == Goal::Well || cause < Cause::Gap {
                        self.remedy(cause).await;
                    }
                }
                if goal == Goal::Well {
                    self.accept_holes().await;
                }
                next_remedy = Instant::now() + PATIENCE.min(began.elapsed()) + began.elapsed() / 4;
            }
            // Two clusters can be told apart only while they live.
            let needs_life = self.rehearsal.is_some() && goal > Goal::Stored && since == first;
            if needs_life && began.elapsed() > PATIENCE {
                self.production.write(&mut self.model, 1).await;
            }
            tokio::time::sleep(PAUSE + began.elapsed() / 16).await;
        }
    }

    /// What is missing for the goal. The vault must have production's state `since`, or a later.
    async fn lack(
        &mut self,
        goal: Goal,
        status: &Status,
        since: usize,
    ) -> Checked<Option<&'static str>> {
        let has = |store: usize, since: usize| {
            let mut states = self.production.states.iter().filter(|state| **state >= since);
            states.any(|state| status.store(store).revision == Some(self.model.revision(*state)))
        };
        let is_guarded = self.is_logging && self.rehearsal.is_some() && !self.has(Cause::Loss);
        if is_guarded && !has(0, 0) {
            return fail("a history that is being written is displaced", format!("{status:?}"));
        }
        if goal >= Goal::Logged {
            if !has(0, since) {
                return Ok(Some("the vault does not get the present state"));
            }
            if self.site.stores.len() > 1 && !has(1, since) && !self.is_replica_alarmed().await {
                return Ok(Some("the replica does not get the present state"));
            }
            if let Some(lack) = self.lack_of_agents().await {
                return Ok(Some(lack));
            }
        }
        let newest =
            async |status: &Status| self.try_out(&Choice::newest(0, &status.store(0))).await;
        let restored = self.while_unchanged(newest).await?;
        let is_present = |state: &usize| *state >= since && self.production.states.contains(state);
        let Some(state) = restored.into_iter().find(is_present) else {
            return Ok(Some("the vault's newest state is not the present one"));
        };
        self.is_known = true;
        // A second cluster may displace it.
        self.stored = self.rehearsal.is_none().then_some(state);
        Ok(None)
    }

    async fn lack_of_agents(&self) -> Option<&'static str> {
        let mut writers = 0;
        for agent in self.production.running() {
            writers += usize::from(agent.metrics().await.contains(&"holdfast_log_active 1".into()));
        }
        if writers != 1 {
            return Some("not exactly one agent writes the log");
        }
        let rival = self.rehearsal.as_ref().filter(|rival| rival.has_agent())?;
        for agent in rival.running() {
            if agent.alarms().await.iter().any(|alarm| alarm.contains("--take-over")) {
                return None;
            }
        }
        Some("the agent of a second cluster raises no alarm")
    }

    /// Makes the agents, which must be stopped, accept the vault as it is.
    pub(crate) fn forget_witnesses(&mut self) {
        self.stored = None;
        for agent in &self.production.agents {
            let _ = std::fs::remove_file(self.site.path(&format!("{}/agent.json", agent.name)));
        }
    }

    /// Brings archived objects back, and repairs each store from the other.
    pub(crate) async fn heal(&self) {
        self.site.unarchive();
        if let [vault, replica] = &self.site.stores[..] {
            for (from, to) in [(replica, vault), (vault, replica)] {
                let _ =
                    self.succeed(&["vault", "copy", "--heal", "--from", from, "--to", to]).await;
            }
        }
        self.holdfast(&["vault", "check"]).await;
    }

    /// Gives up the holes that the remedies have left, if `status` offers that.
    async fn accept_holes(&self) {
        let offers = |problem: &String| problem.contains("`holdfast status --accept holes`");
        if self.has(Cause::Loss) && self.status().await.problems.iter().any(offers) {
            let output = self.holdfast(&["status", "--accept", "holes"]).await;
            self.site.note(&format!("  {}: exit code {}", output.words.join(" "), output.code));
        }
    }

    /// Does what the manual advises. Whether that helps shows afterwards.
    async fn remedy(&mut self, cause: Cause) {
        self.site.note(&format!("  the remedy for {cause:?}"));
        let mut flags: &[&str] = &[];
        match cause {
            Cause::Rival if !self.is_contested => return,
            Cause::Rival | Cause::Emptied => flags = &["--take-over"],
            Cause::Clock => self.set_clock(0),
            Cause::Promotion => {
                let ran = self.production.stop_agents().await;
                self.forget_witnesses();
                self.start_agents(&ran).await;
            }
            Cause::FailedDrill => drop(self.holdfast(&["drill"]).await),
            Cause::Archive | Cause::Loss => self.heal().await,
            Cause::Diverged | Cause::Full | Cause::Users => {}
            Cause::Rotation | Cause::ForeignKeys | Cause::Disagreement | Cause::NoWriter => {}
            Cause::Gap | Cause::NewHistory | Cause::Wiped | Cause::LostFile | Cause::Outage => {}
        }
        let first = self.production.agents.iter().take(usize::from(!self.production.has_agent()));
        for agent in first.chain(self.production.running()) {
            agent.once(&self.site, flags).await;
        }
    }
}
