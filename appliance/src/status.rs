//! The member's present state, and the pages that show it to other members, probes and Prometheus.

use crate::running::Running;
use crate::state::{Disk, MemberState, Server};
use holdfast_server::member::Member;
use holdfast_server::run::supervised::{Port, Supervisor};
use prometheus::core::Collector as _;
use prometheus::{IntGauge, Opts, TextEncoder};
use std::sync::Arc;
use tokio::sync::watch;

pub(crate) const STATE_PATH: &str = "/holdfast/state";

/// What a member is busy with.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Phase {
    #[default]
    Starting,
    Joining,
    Recovering,
    Serving,
    Waiting,
    Asking,
    Failing,
    Left,
    Stopping,
}

impl Phase {
    pub(crate) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

#[derive(Clone, Default)]
pub(crate) struct Current {
    /// Without what only the running server knows.
    pub(crate) state: MemberState,
    pub(crate) phase: Phase,
    pub(crate) server: Option<Running>,
    pub(crate) serves_clients: bool,
    /// Why the agent does not run, although it should.
    pub(crate) agent_failure: Option<String>,
}

pub(crate) struct Status(watch::Sender<Current>);

impl Status {
    pub(crate) fn new(state: MemberState) -> Status {
        Status(watch::Sender::new(Current { state, ..Current::default() }))
    }

    pub(crate) fn get(&self) -> Current {
        self.0.borrow().clone()
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut Current)) {
        self.0.send_modify(change);
    }

    pub(crate) async fn wait_for(&self, condition: impl FnMut(&Current) -> bool) {
        // The sender is this one, so the channel stays open.
        drop(self.0.subscribe().wait_for(condition).await);
    }

    /// Sets what the member does, and logs it if that is news.
    pub(crate) fn announce(&self, phase: Phase, activity: impl Into<String>) {
        // Parts of it come from other members and from the vault.
        let activity = activity.into().replace(char::is_control, " ");
        // The cause in brackets often changes while the same member is silent.
        let gist = |text: &str| text.split(" (").next().map(str::to_owned);
        if gist(&self.0.borrow().state.activity) != gist(&activity) {
            match phase {
                Phase::Asking | Phase::Failing => tracing::error!("This member {activity}."),
                _ => tracing::info!("This member {activity}."),
            }
        }
        self.update(|current| (current.phase, current.state.activity) = (phase, activity));
    }

    /// The state, with a quorum and a member list that are no older than this call.
    pub(crate) async fn state(&self) -> MemberState {
        let Current { mut state, server, serves_clients, phase, .. } = self.get();
        state.is_ready = phase == Phase::Serving;
        let Some(server) = server else { return state };
        let Some(answer) = server.ask().await else { return state };
        if serves_clients && answer.has_quorum {
            state.server = Server::Serving;
        }
        state.disk = Disk::Holds(answer.data);
        state
    }

    fn metrics(&self) -> prometheus::Result<String> {
        let Current { state, phase, .. } = self.get();
        let options = Opts::new("holdfast_member_phase", "What the member is busy with.");
        let busy = IntGauge::with_opts(options.const_label("phase", phase.name()))?;
        busy.set(1);
        let name = "holdfast_member_recovery_timestamp_seconds";
        let replaced = IntGauge::new(name, "When the cluster was replaced.")?;
        replaced.set(state.record.last_recovery.map_or(0, |recovery| recovery.time_ms / 1000));
        let text = TextEncoder.encode_to_string(&[busy.collect(), replaced.collect()].concat())?;
        Ok(text.trim_end().to_owned())
    }
}

#[async_trait::async_trait]
impl Supervisor for Status {
    async fn page(&self, port: Port, path: &str) -> Option<Result<String, String>> {
        match (port, path) {
            (Port::Peer, STATE_PATH) => {
                Some(serde_json::to_string(&self.state().await).map_err(|error| error.to_string()))
            }
            (Port::Metrics, "/holdfast/metrics") => {
                Some(self.metrics().map_err(|error| error.to_string()))
            }
            (Port::Metrics, "/livez") if self.get().server.is_none() => Some(Ok("ok".to_owned())),
            // This port has no authentication, so it does not tell the details.
            (Port::Metrics, "/readyz") => match self.get().phase {
                Phase::Serving => None,
                phase => Some(Err(format!("{}; see `holdfast member status`", phase.name()))),
            },
            _ => None,
        }
    }

    fn started(&self, member: Arc<dyn Member>) {
        self.update(|current| current.server = Some(Running::Bundled(member)));
    }

    fn serves_clients(&self) {
        self.update(|current| current.serves_clients = true);
    }
}
