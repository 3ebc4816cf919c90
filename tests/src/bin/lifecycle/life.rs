//! One sequence: its world, and the order of steps and checks.

use crate::causes::Cause;
use crate::cluster::{self, Cluster};
use crate::failure::{Checked, Failure, fail};
use crate::model::{Model, Moment};
use crate::policy::{Promised, Window};
use crate::site::{self, Output, Site};
use crate::status::Status;
use crate::step::{self, Action, Step};
use crate::verdict::Owed;
use futures::FutureExt;
use holdfast_peers::BUNDLED;
use holdfast_tests::objects::Random;
use holdfast_tests::seed::ROOT;
use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

pub(crate) struct Life {
    pub(crate) production: Cluster,
    /// A second cluster with the same vault.
    pub(crate) rehearsal: Option<Cluster>,
    /// After the clusters, so that it is removed when their processes have ended.
    pub(crate) site: Site,
    pub(crate) model: Model,
    pub(crate) promised: Promised,
    /// All that has gone wrong so far.
    pub(crate) causes: BTreeSet<Cause>,
    /// Whether production's log was running after the last step, and nothing has disturbed it.
    pub(crate) is_logging: bool,
    /// How often the log has begun to run.
    pub(crate) log_runs: usize,
    /// The newest state that the vault has had. `None` after a loss that leaves no trace.
    pub(crate) stored: Option<usize>,
    /// Whether a snapshot was taken since the users last changed.
    pub(crate) has_stored_users: bool,
    /// Whether the vault has held a state of production since its history last changed.
    pub(crate) is_known: bool,
    /// The index of the first state after that change.
    pub(crate) history_began: usize,
    /// Whether the vault cannot tell which of the two clusters is production.
    pub(crate) is_contested: bool,
    pub(crate) is_clock_right: bool,
    pub(crate) has_pruned: bool,
    /// Lost objects that `vault check` must report.
    pub(crate) holes: Vec<PathBuf>,
    /// The numbers of the keys in the key file.
    pub(crate) keys: Vec<u8>,
    pub(crate) deadline: Duration,
    steps_begun: usize,
}

/// How a sequence went.
pub(crate) struct Report {
    pub(crate) failure: Option<Failure>,
    pub(crate) steps_begun: usize,
    pub(crate) journal: String,
}

/// Runs the steps on a new cluster with a new vault. The seed chooses the server, and the states
/// that the checks restore.
pub(crate) async fn run(seed: u64, steps: &[Step], deadline: Duration) -> Report {
    let mut life = Life::new(seed, steps, deadline).await;
    let result = AssertUnwindSafe(life.live(seed, steps)).catch_unwind().await;
    let result = result.unwrap_or_else(|panic| {
        fail("a step cannot be done", panic.downcast_ref::<String>().cloned().unwrap_or_default())
    });
    if result.is_err() {
        for agent in life.clusters().flat_map(|cluster| &cluster.agents) {
            let tail = agent.log_tail(&life.site);
            if !tail.is_empty() {
                life.site.note(&format!("the log of {} ends with\n{tail}", agent.name));
            }
        }
    }
    Report { failure: result.err(), steps_begun: life.steps_begun, journal: life.site.journal() }
}

impl Life {
    async fn new(seed: u64, steps: &[Step], deadline: Duration) -> Life {
        let has = |action| steps.iter().any(|step| step.action == action);
        let window = if has(Action::PruneLog) { Window::SHORTEST } else { Window::DAY };
        let mut site = Site::new(window, has(Action::Clock));
        // A directory has no archive class, and its clock cannot be moved.
        if has(Action::Archive) || has(Action::Later) {
            site.use_buckets().await;
        }
        if has(Action::EditFile) || has(Action::LoseFile) {
            site.install_nodes();
        }
        if has(Action::Users) {
            site.has_login = true;
            site.write("password", ROOT.1);
        }
        let version = if seed.is_multiple_of(2) { BUNDLED } else { "3.6" };
        site.note(&format!("seed {seed}, etcd {version}"));
        let mut model = Model::default();
        let etcd = cluster::start_member(version, &site.path("etcd")).await;
        Life {
            production: Cluster::new("agent", etcd, &site, &mut model).await,
            rehearsal: None,
            site,
            model,
            promised: Promised::default(),
            causes: BTreeSet::from([Cause::NoWriter]),
            is_logging: false,
            log_runs: 0,
            stored: None,
            has_stored_users: true,
            is_known: false,
            history_began: 0,
            is_contested: false,
            is_clock_right: true,
            has_pruned: false,
            holes: Vec::new(),
            keys: vec![0],
            deadline,
            steps_begun: 0,
        }
    }

    async fn live(&mut self, seed: u64, steps: &[Step]) -> Checked {
        self.production.write(&mut self.model, 3).await;
        self.succeed(&["vault", "init"]).await?;
        self.succeed(&["vault", "copy", "--to", &self.site.stores[1]]).await?;
        self.back_up(0).await?;
        self.note_moment();
        for step in steps {
            self.steps_begun += 1;
            self.site.note(&step::line(&[*step]));
            self.take(*step).await?;
            self.production.assert_modelled(&self.model).await;
            self.note_unrecognisable();
            self.await_backups().await?;
            self.note_moment();
            self.check_policy().await?;
            // The same choice if other steps are dropped.
            let name = (step.action as u64) << 48 | (step.number as u64) << 32;
            self.check_promises(Random::new(seed ^ name)).await?;
            // This one is further from the step's last write.
            self.note_moment();
        }
        self.site.note("the end: all must become well");
        self.recover().await?;
        self.check_policy().await?;
        self.check_promises(Random::new(!seed)).await
    }

    fn note_unrecognisable(&mut self) {
        let Some(first) = self.model.states.get(self.history_began) else { return };
        let now = &self.model.states[self.production.state()].contents.records;
        let is_kept = |(key, record)| now.get(key) == Some(record);
        // Without a raised revision, an early state looks like the first writes into an empty etcd.
        let most_keys = self.model.states.iter().map(|state| state.contents.records.len()).max();
        let is_early = first.contents.revision <= self.model.states.len() as i64
            && Some(first.contents.records.len() * 2) < most_keys;
        let is_unproven = is_early || self.has(Cause::Loss);
        if !self.is_known && (is_unproven || !first.contents.records.iter().any(is_kept)) {
            self.causes.extend(self.has(Cause::NewHistory).then_some(Cause::Emptied));
        }
    }

    /// Notes the present as a time to ask for, unless the agents' clock is wrong.
    pub(crate) fn note_moment(&mut self) -> Option<Moment> {
        let moment = self.is_clock_right.then(|| Moment {
            time_ms: self.model.now_ms(),
            state: self.production.state(),
            history: self.history_began,
            stored: self.stored,
            log_run: self.is_logging.then_some(self.log_runs),
        })?;
        self.model.moments.push(moment);
        // The next write must not fall into the same millisecond.
        std::thread::sleep(Duration::from_millis(1));
        if self.is_logging {
            self.promised.logged.push((moment.time_ms, self.model.revision(moment.state)));
        }
        Some(moment)
    }

    pub(crate) fn clusters(&self) -> impl Iterator<Item = &Cluster> {
        std::iter::once(&self.production).chain(&self.rehearsal)
    }

    pub(crate) fn has(&self, cause: Cause) -> bool {
        self.causes.contains(&cause)
    }

    pub(crate) fn has_any(&self, causes: &[Cause]) -> bool {
        causes.iter().any(|cause| self.has(*cause))
    }

    /// The binary on production's first node.
    pub(crate) fn command(&self, args: &[&str]) -> Command {
        self.site.command(&self.production.agents[0].config(), args)
    }

    pub(crate) async fn holdfast(&self, args: &[&str]) -> Output {
        site::run(self.command(args)).await
    }

    /// Runs a command that may fail only after the loss of an object.
    pub(crate) async fn succeed(&self, args: &[&str]) -> Checked<bool> {
        let output = self.holdfast(args).await;
        let result = if output.succeeded { "done" } else { output.error() };
        self.site.note(&format!("  {}: {result}", args.join(" ")));
        self.check_owed(&output, Owed::unless(self.has(Cause::Loss)))?;
        Ok(output.has_result())
    }

    pub(crate) async fn status(&self) -> Status {
        Status::parse(&self.holdfast(&["status", "-o", "json"]).await)
    }
}
