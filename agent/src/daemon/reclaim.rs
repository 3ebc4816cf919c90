//! Runs `reclaim` by `care.reclaim` and `care.onNoSpace`. A failure is a finding of its own.

use super::jobs::BackupRequest;
use super::socket::{self, Answer, Request, SOCKET};
use crate::admission::{self, Admission, Facts, admit};
use crate::care::reclaim::{Backup, Error, Reclaim};
use crate::care::{Inspector, Pressure};
use crate::config::CareConfig;
use crate::context::Context;
use crate::etcd::survey;
use crate::log::{LogLink, Role, rival};
use holdfast_policies::outcome::{Caveat, Kind, Outcome};
use holdfast_vault::agents;
use std::cell::{Cell, RefCell};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The least time between two runs that disturb the members while etcd accepts writes.
const HOURLY: Duration = Duration::from_secs(3600);
/// The longest pause after failures during NOSPACE. Each attempt reads the whole database.
const LONGEST_PAUSE: Duration = Duration::from_secs(600);

/// What the examination and the runs tell each other.
#[derive(Default)]
pub(super) struct ReclaimLink {
    /// The pressure and etcd's revision at the last examination.
    pub(super) seen: watch::Sender<(Pressure, i64)>,
    pub(super) is_running: Cell<bool>,
    /// The last run's result, until an examination takes it. A failure has the pressure before the
    /// run, and the error.
    pub(super) result: RefCell<Option<Result<(), (Pressure, String)>>>,
}

impl ReclaimLink {
    pub(super) fn has_result(&self) -> bool {
        self.result.borrow().is_some()
    }
}

struct LastRun {
    ended: Instant,
    seen: (Pressure, i64),
    /// The pause before the next run, if this one has failed.
    pause: Duration,
    /// Whether it has failed before it disturbed any member.
    has_not_begun: bool,
}

impl LastRun {
    fn pause_at(&self, seen: (Pressure, i64)) -> Duration {
        match seen.0 {
            // Deletions may have made room.
            Pressure::NoSpace if seen != self.seen => self.pause.min(LONGEST_PAUSE / 10),
            Pressure::NoSpace => self.pause.min(LONGEST_PAUSE),
            _ if self.has_not_begun => self.pause,
            _ => HOURLY,
        }
    }
}

/// Runs `reclaim` whenever its schedule or a lack of space calls for it. Never ends.
#[holdfast_vault::boxed(?Send)]
pub(super) async fn serve(context: &Context, link: &LogLink, care: &CareConfig, own: &ReclaimLink) {
    let (config, mut seen) = (&context.config, own.seen.subscribe());
    let schedule = care.reclaim.as_ref().map(|line| line.schedule(&config.schedule.time_zone));
    let (mut looked, mut last) = (context.env.clock.now(), None::<LastRun>);
    while seen.changed().await.is_ok() {
        let now @ (pressure, _) = *seen.borrow_and_update();
        let before = std::mem::replace(&mut looked, context.env.clock.now());
        let tick = schedule.as_ref().and_then(|schedule| schedule.next_after(before));
        if let Some(last) = last.as_mut().filter(|last| pressure < last.seen.0) {
            last.pause = Duration::ZERO;
        }
        let lacks_space = care.on_no_space == Some(true)
            && pressure >= Pressure::Urgent
            // While a result waits to be examined, `pressure` is from before that run.
            && !own.has_result()
            && last.as_ref().is_none_or(|last| last.ended.elapsed() >= last.pause_at(now));
        let is_due = lacks_space || tick.is_some_and(|tick| tick <= looked);
        if !is_due || link.role() == Role::Standby || link.is_outsider() {
            continue;
        }
        own.is_running.set(true);
        let has_begun = Cell::new(false);
        let result = run(context, care, pressure, &has_begun).await;
        let has_not_begun = result.is_err() && !has_begun.get();
        let (mut pause, first) =
            (last.map_or(Duration::ZERO, |last| last.pause), config.timings.chain_poll / 3);
        pause = if result.is_ok() { Duration::ZERO } else { (pause * 2).clamp(first, HOURLY) };
        own.result.replace(Some(report(context, result).map_err(|error| (pressure, error))));
        own.is_running.set(false);
        last = Some(LastRun { ended: Instant::now(), seen: now, pause, has_not_begun });
        seen.mark_unchanged();
    }
}

fn report(context: &Context, result: Result<String, Error>) -> Result<(), String> {
    match result {
        Ok(summary) => {
            tracing::info!(summary, "Reclaimed space.");
            context.metrics.done("reclaim");
            Ok(())
        }
        Err(error) => {
            tracing::error!(%error, "Cannot reclaim space.");
            context.metrics.failed("reclaim", "etcd");
            Err(error.to_string())
        }
    }
}

#[holdfast_vault::boxed(?Send)]
async fn run(
    context: &Context,
    care: &CareConfig,
    pressure: Pressure,
    has_begun: &Cell<bool>,
) -> Result<String, Error> {
    let config = &*context.config;
    let mut vault = context
        .vault
        .current()
        .await
        .map_err(|error| format!("it needs a backup first: {error}"))?;
    let is_appliance = vault.head().claim.is_some();
    if pressure == Pressure::NoSpace {
        let (state, client) = (context.shared.lock().state.clone(), survey::connect(&config.etcd)?);
        let mut facts = Facts::new(&vault, &state);
        loop {
            match admit(&facts, admission::Request::Reclaim) {
                Admission::Ask(question) => {
                    rival::answer::<Error>(context, &mut vault, &client, question, &mut facts)
                        .await?;
                }
                Admission::Wait(wait) => return Err(wait.into()),
                Admission::Continue { .. } => break,
                other => return Err(format!("this cluster is not admitted: {other:?}").into()),
            }
        }
    }
    let mut inspector = Inspector::new(config.etcd.clone(), care.clone(), Some(config));
    inspector.learn_rooms(&agents::read(vault.access()).await?, context.env.clock.now_ms());
    let say = |step: String| tracing::info!(step, "Reclaiming space.");
    let outcome = Outcome::new(false);
    let mut reclaim = Reclaim::new(inspector, config.spool_directory().to_owned(), &say, &outcome);
    let plan = outcome.take(reclaim.plan().await?);
    // Only a person knows when the clients can do without etcd.
    let is_postponed = |caveat: &Caveat| caveat.stops() || caveat.kind() == Kind::ClientsWait;
    if let Some(risk) = outcome.show().into_iter().find(is_postponed) {
        return Err(risk.text().into());
    }
    let permit = outcome.permit()?;
    let backup = async {
        let request = if is_appliance { BackupRequest::Reclaim } else { BackupRequest::Plain };
        let message = Request::backup(config.vault.url.clone(), request);
        match socket::ask_at(&config.state_directory, SOCKET, &message).await? {
            Answer::Backup(summary) => Ok((*summary).into()),
            Answer::Failed(reason) | Answer::FailedAs(_, reason) | Answer::Refused(reason) => {
                Err(reason.into())
            }
            _ => Err("the agent took no backup".into()),
        }
    };
    let result = reclaim.run(&plan, Some(Backup::new(config, vault, backup)), &permit).await;
    has_begun.set(reclaim.has_begun());
    outcome.show().iter().for_each(|caveat| say(caveat.line()));
    result
}
