//! The work that goes on beside the jobs: the revision log, the stores and the care of etcd, each
//! on a thread.

use super::{care, preflight, users};
use crate::config::CareConfig;
use crate::context::Context;
use crate::log::{self, LogLink};
use crate::report::problems::Kind;
use crate::stop::Shutdown;
use crate::stores::{files, findings, locks, monitor, nodes, replica};
use holdfast_vault::store::doctor::Verdict;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::{Builder, Handle};
use tokio::sync::watch;

/// How long the last log object may take to be stored. After that it stays in the spool.
const STOP_LIMIT: Duration = Duration::from_secs(5);
/// The time between two looks for the program of `hooks.command`.
const HOOK_PROGRAM_EVERY: Duration = Duration::from_secs(2);
/// The stack of each thread. Without optimisation, a copy between two buckets overflows the usual
/// 2 MiB. Pages that are never touched take no memory.
const STACK_BYTES: usize = 16 << 20;

/// The running threads.
pub(crate) struct Background {
    /// Asks them to finish.
    shutdown: watch::Sender<()>,
    /// Ends them at once.
    halt: watch::Sender<()>,
}

/// Who waits for the connections and timers of a thread.
#[derive(Clone, Copy)]
enum Io {
    /// The agent's worker threads.
    Shared,
    /// The thread itself. Then an event wakes one thread and not two, and none during a pause.
    Own,
}

impl Background {
    pub(crate) fn start(context: &Context, link: &Arc<LogLink>, care: CareConfig) -> Background {
        let background =
            Background { shutdown: watch::Sender::new(()), halt: watch::Sender::new(()) };
        if let Some(config) = context.config.revision_log {
            let (link, shared) = (link.clone(), Handle::current());
            let context =
                &Context { vault: context.vault.with_own_connection(), ..context.clone() };
            background.spawn("revision log", Io::Own, context, async move |context, shutdown| {
                log::run(context, &link, config, (shutdown, shared)).await;
            });
        }
        let (own, link) = (link.clone(), link.clone());
        background.spawn("care", Io::Shared, context, async move |context, shutdown| {
            shutdown.unless(care::watch(context, &own, &care)).await;
        });
        background.spawn("stores", Io::Shared, context, async move |context, shutdown| {
            let all = futures::future::join5(
                findings::watch(context, &link),
                monitor::watch_vault(context, &link),
                replica::keep(context, &link),
                locks::keep(context, &link),
                files::keep(context, &link),
            );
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
        io: Io,
        context: &Context,
        work: impl AsyncFnOnce(&Context, &Shutdown) + Send + 'static,
    ) {
        let (own, shutdown, runtime) =
            (context.clone(), Shutdown(self.shutdown.subscribe()), Handle::current());
        let halt = Shutdown(self.halt.subscribe());
        let thread = std::thread::Builder::new().name(name.to_owned()).stack_size(STACK_BYTES);
        let started = thread.spawn(move || {
            let run = std::panic::AssertUnwindSafe(|| {
                let work = halt.unless(work(&own, &shutdown));
                let local = matches!(io, Io::Own).then(|| {
                    Builder::new_current_thread()
                        .thread_name(name)
                        .max_blocking_threads(4)
                        .on_thread_park(log::pause_if_due)
                        .enable_all()
                        .build()
                });
                // Without a runtime of its own it only needs more processor time.
                let Some(Ok(local)) = local else { return runtime.block_on(work) };
                let ended = local.block_on(work);
                local.shutdown_background();
                ended
            });
            if std::panic::catch_unwind(run).is_err() {
                let text = "it panicked; restart the agent, and please report this with the log";
                own.shared.set_problem(Kind::Thread, name, [text.to_owned()]);
            }
        });
        if let Err(error) = started {
            context.shared.set_problem(
                Kind::Thread,
                name,
                [format!("cannot start its thread: {error}")],
            );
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

/// A missing hook is an alarm at once. Otherwise it would show only when it fails to deliver one.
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
