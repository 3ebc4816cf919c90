//! The work that goes on beside the jobs: the revision log, the stores and the care of etcd, each
//! on a thread.

use super::{care, preflight, restart_audit, users};
use crate::config::CareConfig;
use crate::context::Context;
use crate::env::Thread;
use crate::log::{self, LogLink};
use crate::report::problems::Kind;
use crate::stop::Shutdown;
use crate::stores::{files, findings, locks, monitor, nodes, replica};
use futures::FutureExt;
use holdfast_vault::store::doctor::Verdict;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::watch;

/// How long the last log object may take to be stored. After that it stays in the spool.
const STOP_LIMIT: Duration = Duration::from_secs(5);
/// The time between two looks for the program of `hooks.command`.
const HOOK_PROGRAM_EVERY: Duration = Duration::from_secs(2);

/// The running threads.
pub(crate) struct Background {
    /// Asks the threads to finish.
    shutdown: watch::Sender<()>,
    /// Ends the threads at once.
    halt: watch::Sender<()>,
}

impl Background {
    pub(crate) fn start(context: &Context, link: &Arc<LogLink>, care: CareConfig) -> Background {
        let background =
            Background { shutdown: watch::Sender::new(()), halt: watch::Sender::new(()) };
        if let Some(config) = context.config.revision_log {
            let (link, shared) = (link.clone(), Handle::current());
            let context =
                &Context { vault: context.vault.with_own_connection(), ..context.clone() };
            background.spawn(
                "revision log",
                Some(log::pause_if_due),
                context,
                async move |context, shutdown| {
                    log::run(context, &link, config, (shutdown, shared)).await;
                },
            );
        }
        let (own, link) = (link.clone(), link.clone());
        background.spawn("care", None, context, async move |context, shutdown| {
            shutdown.unless(care::watch(context, &own, &care)).await;
        });
        background.spawn("stores", None, context, async move |context, shutdown| {
            let all = futures::future::join5(
                findings::watch(context, &link),
                monitor::watch_vault(context, &link),
                replica::keep(context, &link),
                locks::keep(context, &link),
                files::keep(context, &link),
            );
            let all = futures::future::join(all, restart_audit::watch(context, &link));
            let record = nodes::keep(context, &link);
            let (hook, users) = (watch_hook_program(context), users::watch(context, &link));
            let keys = context.vault.prepare_for_kms_outages();
            shutdown.unless(futures::future::join5(all, record, hook, users, keys)).await;
            nodes::leave(context).await;
        });
        background
    }

    fn spawn(
        &self,
        name: &'static str,
        on_park: Option<fn()>,
        context: &Context,
        work: impl AsyncFnOnce(&Context, &Shutdown) + Send + 'static,
    ) {
        let (own, shutdown) = (context.clone(), Shutdown(self.shutdown.subscribe()));
        let halt = Shutdown(self.halt.subscribe());
        let run = async move || {
            if AssertUnwindSafe(halt.unless(work(&own, &shutdown))).catch_unwind().await.is_err() {
                let text = "it panicked; restart the agent, and please report this with the log";
                own.shared.set_problem(Kind::Thread, name, [text.to_owned()]);
            }
        };
        let thread = Thread { name: name.to_owned(), on_park, work: Box::new(|| Box::pin(run())) };
        if let Err(error) = (context.env.threads)(thread) {
            let text = format!("cannot start its thread: {error}");
            context.shared.set_problem(Kind::Thread, name, [text]);
        }
    }

    pub(crate) async fn stop(self) {
        self.shutdown.send_replace(());
        if tokio::time::timeout(STOP_LIMIT, self.shutdown.closed()).await.is_err() {
            tracing::warn!("The end of the revision log stays in the spool until the next start.");
            // After a reload, the next threads use the same spool.
            self.halt.send_replace(());
            let _ = tokio::time::timeout(STOP_LIMIT, self.halt.closed()).await;
        }
    }
}

/// Raises an alarm as soon as the hook's program is missing. Otherwise that would show only when
/// another alarm cannot be delivered.
async fn watch_hook_program(context: &Context) {
    let mut attempts = context.attempts(Kind::HookProgram, "");
    while let Some(finding) = context.config.hooks.as_ref().and_then(preflight::hook_program) {
        match finding.verdict {
            Verdict::Fail => attempts.raise(&format!("{}; {}", finding.detail, finding.advice)),
            Verdict::Pass | Verdict::Warn => attempts.succeeded(),
        }
        tokio::time::sleep(HOOK_PROGRAM_EVERY).await;
    }
}
