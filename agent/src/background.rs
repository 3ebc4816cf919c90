//! The work that goes on beside the jobs: the revision log and the replicas, each on a thread.

use crate::jobs::JobContext;
use crate::metrics::gauge;
use crate::{replicas, revision_log};
use std::fmt::Display;
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::sync::watch;

/// How long the last log object may take to be stored. After that it stays in the spool.
const STOP_LIMIT: Duration = Duration::from_secs(5);
/// Failures become an alarm when they last longer than a restart of etcd or an election.
pub(crate) const OUTAGE_AFTER: Duration = Duration::from_secs(30);

/// The running threads.
pub(crate) struct Background(watch::Sender<()>);

/// Tells a thread to end.
pub(crate) struct Shutdown(watch::Receiver<()>);

impl Background {
    pub(crate) fn start(context: &JobContext) -> Background {
        let background = Background(watch::Sender::new(()));
        context.metrics.log.outages.set(0);
        if let Some(config) = context.config.revision_log {
            background.spawn("revision log", context, async move |context, shutdown| {
                revision_log::run(context, config, shutdown).await;
            });
        }
        if !context.config.vault.replicas.is_empty() {
            background.spawn("replicas", context, async |context, shutdown| {
                shutdown.unless(replicas::keep(context)).await;
            });
        }
        background
    }

    fn spawn(
        &self,
        name: &'static str,
        context: &JobContext,
        work: impl AsyncFnOnce(&JobContext, &Shutdown) + Send + 'static,
    ) {
        let (own, shutdown, runtime) =
            (context.clone(), Shutdown(self.0.subscribe()), Handle::current());
        let thread = std::thread::Builder::new().name(name.to_owned());
        let started = thread.spawn(move || {
            let run = std::panic::AssertUnwindSafe(|| runtime.block_on(work(&own, &shutdown)));
            if std::panic::catch_unwind(run).is_err() {
                let text = "it panicked; restart the agent, and please report this with the log";
                set_outage(&own, name, Some(text.to_owned()));
            }
        });
        if let Err(error) = started {
            set_outage(context, name, Some(format!("cannot start its thread: {error}")));
        }
    }

    pub(crate) async fn stop(self) {
        self.0.send_replace(());
        if tokio::time::timeout(STOP_LIMIT, self.0.closed()).await.is_err() {
            tracing::warn!("The end of the revision log stays in the spool until the next start.");
        }
    }
}

impl Shutdown {
    /// Runs `work`; `None`: the agent ends first.
    pub(crate) async fn unless<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut signal = self.0.clone();
        tokio::select! {
            biased;
            _ = signal.changed() => None,
            done = work => Some(done),
        }
    }
}

/// The failures in a row of something that is tried until it works.
pub(crate) struct Outage<'a> {
    context: &'a JobContext,
    part: String,
    since: Option<Instant>,
    /// Whether the log, and whether the alarm, has the present cause. Each gets only its first
    /// text, so that hooks report it once.
    is_logged: bool,
    is_raised: bool,
}

impl<'a> Outage<'a> {
    /// `part` says what does not work.
    pub(crate) fn new(context: &'a JobContext, part: impl Into<String>) -> Outage<'a> {
        Outage { context, part: part.into(), since: None, is_logged: false, is_raised: false }
    }

    /// Records a failure, and waits before the next attempt.
    pub(crate) async fn failed(&mut self, error: impl Display) {
        if !std::mem::replace(&mut self.is_logged, true) {
            tracing::warn!(%error, "Trying again: {}.", self.part);
        }
        let lasted = self.since.get_or_insert_with(Instant::now).elapsed();
        if lasted >= OUTAGE_AFTER && !std::mem::replace(&mut self.is_raised, true) {
            set_outage(self.context, &self.part, Some(error.to_string()));
        }
        tokio::time::sleep(
            (lasted / 20).clamp(Duration::from_millis(200), Duration::from_secs(30)),
        )
        .await;
    }

    pub(crate) fn is_alarm(&self) -> bool {
        self.is_raised
    }

    /// The next failure has another cause, whose text replaces that of the alarm.
    pub(crate) fn cause_changed(&mut self) {
        (self.is_logged, self.is_raised) = (false, false);
    }

    /// Records that it works.
    pub(crate) fn ended(&mut self) {
        self.cause_changed();
        if self.since.take().is_some() {
            set_outage(self.context, &self.part, None);
        }
    }
}

impl Drop for Outage<'_> {
    fn drop(&mut self) {
        self.ended();
    }
}

fn set_outage(context: &JobContext, part: &str, error: Option<String>) {
    let outages = &mut context.shared.lock().state.outages;
    match error {
        Some(error) => {
            tracing::error!(alarm = part, error, "Raised an alarm.");
            outages.insert(part.to_owned(), error);
        }
        None => drop(outages.remove(part)),
    }
    context.metrics.log.outages.set(gauge(outages.len() as u64));
}
