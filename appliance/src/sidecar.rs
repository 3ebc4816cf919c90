//! What runs beside the server: the agent's process, the upkeep of the claim, and the hooks that
//! the agent cannot call.
//!
//! The agent starts only when the member serves. Before that the vault may be somebody else's.

use crate::backups::{claim, open_vault};
use crate::child::{RESTART_PAUSE, child};
use crate::context::Context;
use crate::state::{LastRecovery, Record, Server};
use crate::status::Phase;
use crate::support::describe;
use holdfast_agent::config::{RUN_DATA_DIR, RUN_ENDPOINT};
use holdfast_agent::report::hooks;
use holdfast_agent::report::state::{AgentState, STATE_FILE, StateError};
use holdfast_vault::Vault;
use rustix::process::{Pid, Signal, kill_process};
use std::process::ExitStatus;
use std::rc::Rc;
use std::time::Duration;
use tokio::process::{Child, Command};
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{sleep, timeout};

/// An agent that has run this long counts as started.
const AGENT_START_TIME: Duration = Duration::from_secs(5);

pub(crate) struct Sidecar {
    stop: oneshot::Sender<()>,
    task: JoinHandle<Option<Child>>,
}

impl Sidecar {
    pub(crate) fn start(context: Rc<Context>) -> Sidecar {
        let (stop, stopped) = oneshot::channel();
        let task = spawn_local(async move {
            let mut agent = None;
            let work = async {
                tokio::select! {
                    () = context.status.wait_for(|current| current.phase == Phase::Serving) => {}
                    () = report_waiting(&context) => {}
                }
                tokio::join!(
                    keep_agent(&context, &mut agent),
                    keep_claim(&context),
                    report_recovery(&context)
                )
            };
            tokio::select! {
                _ = work => {}
                _ = stopped => {}
            }
            agent
        });
        Sidecar { stop, task }
    }

    /// Gives the agent this long to store what it has.
    pub(crate) async fn stop(self, grace: Duration) {
        drop(self.stop);
        let Ok(Some(mut agent)) = self.task.await else { return };
        let Some(pid) = agent.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)) else {
            return;
        };
        if kill_process(pid, Signal::TERM).is_err() || timeout(grace, agent.wait()).await.is_err() {
            // It may have ended just now.
            let _ = agent.kill().await;
        }
    }
}

/// Gives `None` if a command has ended the agent.
async fn run_agent(
    context: &Context,
    running: &mut Option<Child>,
) -> std::io::Result<Option<ExitStatus>> {
    let restart = context.restart_agent.notified();
    let _state = context.agent_state.lock().await;
    let mut command = Command::from(child()?);
    command.arg("agent").arg("--config").arg(&context.settings.agent.path);
    command.env(RUN_DATA_DIR, &context.settings.server.data_dir);
    command.envs(context.settings.own_endpoint.map(|url| (RUN_ENDPOINT, url)));
    let agent = running.insert(command.env_remove("NOTIFY_SOCKET").spawn()?);
    if let Some(id) = agent.id() {
        // If memory runs out, the kernel should choose the agent. A sandbox may refuse.
        let _ = std::fs::write(format!("/proc/{id}/oom_score_adj"), "1000");
    }
    let end = async {
        if timeout(AGENT_START_TIME, agent.wait()).await.is_err() {
            context.status.update(|current| current.agent_failure = None);
        }
        agent.wait().await
    };
    tokio::select! {
        status = end => status.map(Some),
        () = restart => agent.kill().await.map(|()| None),
    }
}

async fn keep_agent(context: &Context, running: &mut Option<Child>) {
    loop {
        let Some(end) = run_agent(context, running).await.transpose() else { continue };
        let cause = end.map_or_else(|error| error.to_string(), |status| status.to_string());
        tracing::error!(cause, "The agent has ended; starting it again.");
        let text = format!("its agent has ended ({cause}); the log says why");
        context.status.update(|current| current.agent_failure = Some(text.clone()));
        report_alarm(context, text).await;
        sleep(RESTART_PAUSE).await;
    }
}

/// Moves the state of an agent that does not run aside.
pub(crate) fn forget_state(context: &Context) -> std::io::Result<()> {
    let path = context.settings.agent.state_directory.join(STATE_FILE);
    if path.exists() { std::fs::rename(&path, path.with_extension("json.old")) } else { Ok(()) }
}

/// The leader keeps the members in the claim current, and claims a vault that has none, for
/// example after `backup --take-over`. It also ends a cluster that a person has declared lost.
async fn keep_claim(context: &Context) {
    let mut open: Option<Vault> = None;
    loop {
        let (state, known) = (context.status.state().await, open.take());
        if let Some(data) = state.usable().filter(|_| state.server == Server::Serving)
            && is_leader(context).await
        {
            let update = async {
                let mut vault = match known {
                    Some(vault) => vault,
                    None => open_vault(&context.settings).await?,
                };
                vault.poll().await?;
                if vault
                    .head()
                    .claim
                    .as_ref()
                    .is_some_and(|claim| claim.lost_cluster_ids.contains(&data.cluster_id))
                {
                    // Every member that reads this record retires its data.
                    let _turn = context.turn.lock().await;
                    let record = context.status.get().state.record;
                    context.save(Record { replaced_ids: vec![data.cluster_id], ..record })?;
                }
                vault
                    .update_claim(&claim(&state, data.cluster_id, &state.record.replaced_ids))
                    .await?;
                anyhow::Ok(vault)
            };
            // The agent reports a store that is away, and a vault that is another cluster's.
            open = update
                .await
                .inspect_err(|error| tracing::debug!(%error, "Cannot update the claim."))
                .ok();
        }
        sleep(context.settings.agent.timings.chain_poll).await;
    }
}

async fn is_leader(context: &Context) -> bool {
    let Some(server) = context.status.get().server else { return false };
    server.ask().await.is_some_and(|answer| answer.is_leader)
}

async fn report_recovery(context: &Context) {
    let record = || context.status.get().state.record;
    let Some(recovery) = record().last_recovery.filter(|recovery| recovery.is_unreported) else {
        return;
    };
    let time = jiff::Timestamp::from_millisecond(recovery.time_ms).unwrap_or_default();
    hooks::report_restore(&context.settings.agent, &recovery.text, time).await;
    let last_recovery = Some(LastRecovery { is_unreported: false, ..recovery });
    if let Err(error) = context.save(Record { last_recovery, ..record() }) {
        tracing::warn!(error = describe(&error), "The hooks may be told of the recovery again.");
    }
}

/// Never ends.
async fn report_waiting(context: &Context) {
    loop {
        sleep(context.settings.agent.timings.outage_after * 2).await;
        let current = context.status.get();
        if current.phase != Phase::Left {
            report_alarm(context, format!("it does not serve, and {}", current.state.activity))
                .await;
        }
    }
}

/// Calls the hooks while no agent runs. A damaged state file would stop both them and the agent for
/// good, so it is moved aside. That loses no more than a lost volume does.
pub(crate) async fn report_alarm(context: &Context, text: String) {
    let _state = context.agent_state.lock().await;
    if let Err(StateError::Unreadable { reason, .. }) =
        AgentState::load(&context.settings.agent.state_directory)
    {
        let outcome = forget_state(context);
        tracing::error!(reason, ?outcome, "The agent's state is damaged; moving it aside.");
    }
    let text = format!("member {}: {text}", context.settings.server.name);
    if let Err(error) = hooks::report_alarm(&context.settings.agent, text).await {
        tracing::warn!(%error, "Cannot call the hooks.");
    }
}
