//! Notifies a webhook, a command, or both when the cluster is no longer protected, and when it is
//! protected again.
//!
//! - Each change is reported once, also over restarts. A new kind of problem is a change, so that
//!   it isn't overlooked behind an older one.
//! - A hook that fails is tried again after growing pauses, [`MOST_ATTEMPTS`] times.
//! - A hook that hangs delays no round and ends with its timeout.
//! - No log line contains addresses, headers or keys.

mod command;
mod message;
mod webhook;

pub use message::{Event, HookStatus, Message};

use super::shared::Shared;
use crate::config::{Config, HooksConfig};
use crate::report::state::AgentState;
use command::CommandHook;
use message::event;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use webhook::Webhook;

/// Attempts to report one change. Together they take most of an hour.
const MOST_ATTEMPTS: u32 = 14;
/// The same for a process that ends after its round.
const MOST_ATTEMPTS_AT_ONCE: u32 = 3;
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(600);

/// A configured hook.
#[derive(Debug, Clone)]
enum Hook {
    Webhook(Webhook),
    Command(CommandHook),
}

impl Hook {
    fn all(config: &HooksConfig) -> Vec<Hook> {
        let webhook = Webhook::of(config).map(Hook::Webhook);
        webhook.into_iter().chain(CommandHook::of(config).map(Hook::Command)).collect()
    }

    /// Its name in the state file and in messages.
    fn name(&self) -> &'static str {
        match self {
            Hook::Webhook(_) => "webhook",
            Hook::Command(_) => "command",
        }
    }

    /// Sends a message once; gives the hook's answer.
    async fn send(&self, message: &Message) -> Result<String, String> {
        match self {
            Hook::Webhook(webhook) => webhook.send(message).await,
            Hook::Command(command) => command.send(message).await,
        }
    }
}

/// Notifies the hooks of a running agent, each in a task of its own.
#[derive(Debug)]
pub struct HookNotifier {
    status: watch::Sender<Option<HookStatus>>,
    tasks: Vec<JoinHandle<()>>,
}

impl HookNotifier {
    /// Starts the tasks. They send nothing before the first [`HookNotifier::update`].
    pub fn start(config: &Arc<Config>, shared: &Arc<Shared>) -> Option<HookNotifier> {
        let hooks = config.hooks.as_ref()?;
        let (status, updates) = watch::channel(None);
        let start = |hook| {
            tokio::spawn(report_changes(hook, config.clone(), shared.clone(), updates.clone()))
        };
        let tasks = Hook::all(hooks).into_iter().map(start).collect();
        Some(HookNotifier { status, tasks })
    }

    /// Reports the current status if it has changed.
    pub fn update(&self, status: HookStatus) {
        self.status.send_if_modified(|known| {
            let has_changed = known.as_ref() != Some(&status);
            *known = Some(status);
            has_changed
        });
    }
}

impl Drop for HookNotifier {
    fn drop(&mut self) {
        for task in &self.tasks {
            task.abort();
        }
    }
}

/// Reports each change to one hook.
async fn report_changes(
    hook: Hook,
    config: Arc<Config>,
    shared: Arc<Shared>,
    mut updates: watch::Receiver<Option<HookStatus>>,
) {
    let (mut tried, mut failed) = (Vec::new(), 0);
    while updates.changed().await.is_ok() {
        loop {
            let Some(status) = updates.borrow_and_update().clone() else { break };
            if status.kinds != tried {
                (tried, failed) = (status.kinds.clone(), 0);
            }
            if failed >= MOST_ATTEMPTS || notify(&hook, &config, &shared, &status).await {
                break;
            }
            failed += 1;
            if failed == MOST_ATTEMPTS {
                tracing::error!(
                    hook = hook.name(),
                    "The hook failed too often; it is called again when the status changes."
                );
            }
            tokio::time::sleep(pause(failed)).await;
        }
    }
}

/// Reports the status after the one round of a process.
pub async fn notify_once(config: &Config, shared: &Shared, status: &HookStatus) {
    let Some(hooks) = &config.hooks else { return };
    let each = Hook::all(hooks).into_iter().map(|hook| async move {
        for failed in 1..=MOST_ATTEMPTS_AT_ONCE {
            if notify(&hook, config, shared, status).await || failed == MOST_ATTEMPTS_AT_ONCE {
                break;
            }
            tokio::time::sleep(Duration::from_secs(failed.into())).await;
        }
    });
    futures::future::join_all(each).await;
}

/// Calls a hook if there is a change to report, and remembers what it was notified of. Gives false
/// if the call must be repeated.
async fn notify(hook: &Hook, config: &Config, shared: &Shared, status: &HookStatus) -> bool {
    let notified = shared.lock().state.notified.get(hook.name()).cloned().unwrap_or_default();
    if let Some(event) = event(&notified, status) {
        let message = Message::new(event, status, jiff::Timestamp::now());
        match hook.send(&message).await {
            Ok(answer) => {
                tracing::info!(hook = hook.name(), ?event, answer, "Called the hook.");
            }
            Err(error) => {
                tracing::warn!(hook = hook.name(), ?event, error, "Calling the hook failed.");
                return false;
            }
        }
    } else if notified == status.kinds || !status.has_completed_round {
        return true;
    }
    let mut current = shared.lock();
    current.state.notified.insert(hook.name().to_owned(), status.kinds.clone());
    if let Err(error) = current.save(&config.state_directory) {
        tracing::error!(
            %error,
            "Cannot write the state file; after a restart the hook would be called again."
        );
    }
    true
}

fn pause(failed: u32) -> Duration {
    let doubled = 2u32.checked_pow(failed.saturating_sub(1)).unwrap_or(u32::MAX);
    FIRST_PAUSE.saturating_mul(doubled).min(LONGEST_PAUSE)
}

/// The result of a test message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HookTest {
    /// `webhook` or `command`.
    pub hook: &'static str,
    /// How long the hook took.
    pub took: Duration,
    /// The hook's answer, or the error.
    pub answer: Result<String, String>,
}

/// Sends a test message to every hook, once. Leaves the agent's state unchanged.
pub async fn test(config: &Config, state: &AgentState) -> Vec<HookTest> {
    let Some(hooks) = &config.hooks else { return Vec::new() };
    let status = HookStatus::of(state, Vec::new(), config);
    let message = Message::new(Event::Test, &status, jiff::Timestamp::now());
    let mut tried = Vec::new();
    for hook in Hook::all(hooks) {
        let began = Instant::now();
        let answer = hook.send(&message).await;
        tried.push(HookTest { hook: hook.name(), took: began.elapsed(), answer });
    }
    tried
}
