//! What all steps and tasks of a member need.

use crate::decide::{History, Silence};
use crate::settings::Settings;
use crate::state::Record;
use crate::status::Status;
use crate::volume;
use holdfast_server::run::supervised::Peers;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::{Mutex, Notify};

pub(crate) struct Context {
    pub(crate) settings: Settings,
    pub(crate) status: Arc<Status>,
    pub(crate) peers: Peers,
    /// The members that gave no answer the last time, with the reason.
    pub(crate) silent: Rc<RefCell<BTreeMap<String, Silence>>>,
    /// How the running server relates to the vault, once that is known.
    pub(crate) history: Cell<Option<History>>,
    /// Held from a survey to the end of its step, so that no command comes between them.
    pub(crate) turn: Mutex<()>,
    /// Ends the pause before the next survey.
    pub(crate) wake: Notify,
    /// Held while the agent runs, or something else uses its state.
    pub(crate) agent_state: Mutex<()>,
    /// Ends the agent without an alarm. It starts again after those that wait for its state.
    pub(crate) restart_agent: Notify,
}

impl Context {
    pub(crate) fn new(settings: Settings, status: Arc<Status>, peers: Peers) -> Context {
        let (silent, history, turn, wake, agent_state, restart_agent) = Default::default();
        Context { settings, status, peers, silent, history, turn, wake, agent_state, restart_agent }
    }

    /// Other members see the record only when it is on the disk.
    pub(crate) fn save(&self, record: Record) -> anyhow::Result<()> {
        volume::write_record(&self.settings, &record)?;
        self.status.update(|current| current.state.record = record);
        self.wake.notify_one();
        Ok(())
    }
}
