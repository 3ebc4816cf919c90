//! Notifies webhooks and a command when the cluster is no longer protected, and when it is
//! protected again.
//!
//! - Each change is reported once, also over restarts. A new kind of problem is a change, so that
//!   it isn't overlooked behind an older one.
//! - Of several agents that name a receiver, one tells it; see [`audience`].
//! - A hook that fails is tried again after growing pauses, [`MOST_ATTEMPTS`] times.
//! - Receivers that forget, or that wait for a sign of life, get the state again and again, but
//!   only while the main loop keeps it up to date.
//! - "etcd needs care" is a second state, told in the same way. It is no sign of life.
//! - Deletions, new keys and shortfalls are no state: each is told once, and not after a restart.
//! - A hook that hangs delays no backup and ends with its timeout.
//! - No log line contains addresses, headers or keys.
//!
//! A stop or reload loses undelivered deletion messages, and a failover may repeat one.

mod audience;
mod command;
mod formats;
mod message;
mod webhook;

pub(crate) use audience::Audience;
pub use message::{Event, HookStatus, Message};

use super::health::Problem;
use super::problems::Kind;
use super::shared::Shared;
use crate::config::{Config, Format, HooksConfig, Receiver, sandbox};
use crate::env::WallClock;
use crate::report::state::{AgentState, Lock, StateError};
use command::CommandHook;
use holdfast_vault::access::sha256;
use holdfast_vault::format::hex;
use holdfast_vault::proto::HookReceiver;
use message::event;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast::{self, error::RecvError};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use webhook::Webhook;

/// Attempts to report one change. Together they take most of an hour.
const MOST_ATTEMPTS: u32 = 14;
/// Attempts to report one change from a process that ends after its backup.
const MOST_ATTEMPTS_AT_ONCE: u32 = 3;
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(600);
/// A status that the main loop has not confirmed for this long is not repeated.
const STALE: Duration = Duration::from_secs(120);

/// Deletions within this time go into one message, which names at most this many of them.
const DELETIONS_TOGETHER: (Duration, usize) = (Duration::from_secs(2), 10);

/// The suffix of a kind of problem that a hook may or may not have received.
const UNCONFIRMED: char = '?';

/// In the state file, this precedes the name of a hook for what it was told of etcd's care.
const CARE: &str = "care of ";

/// The status, and when it was last confirmed.
type Update = Option<(HookStatus, Instant)>;

/// A configured hook.
#[derive(Debug, Clone)]
enum Hook {
    Webhook(Webhook),
    Command(CommandHook),
}

impl Hook {
    fn all(config: &HooksConfig) -> Vec<Hook> {
        let receivers = config.webhooks().into_iter().chain(config.heartbeat());
        let webhooks = receivers.map(|receiver| {
            Hook::Webhook(Webhook {
                receiver,
                timeout: config.timeout,
                network: config.network.clone(),
            })
        });
        webhooks.chain(CommandHook::of(config).map(Hook::Command)).collect()
    }

    /// Its name in the state file and in messages.
    fn name(&self) -> &str {
        match self {
            Hook::Webhook(webhook) => webhook.receiver.name(),
            Hook::Command(_) => "command",
        }
    }

    /// The key in the state file for what this hook was told: of care, or else of the backups.
    fn memory(&self, status: &HookStatus) -> String {
        format!("{}{}", if status.care.is_some() { CARE } else { "" }, self.name())
    }

    /// An id that is the same on all nodes that name this receiver. `None` if the receiver waits
    /// for this agent's own signs of life, or if its files cannot be read.
    fn receiver_id(&self) -> Option<[u8; 32]> {
        match self {
            _ if matches!(self.format(), Format::Heartbeat | Format::Healthchecks) => None,
            Hook::Webhook(webhook) => webhook.id(),
            Hook::Command(command) => Some(command.id()),
        }
    }

    fn is_repeated(&self, is_care: bool) -> bool {
        self.format().is_repeated() && (!is_care || self.format().has_alerts())
    }

    fn format(&self) -> Format {
        match self {
            Hook::Webhook(webhook) => webhook.receiver.format,
            Hook::Command(_) => Format::Holdfast,
        }
    }

    /// Sends a message once; gives the hook's answer, if there was anything to send.
    async fn send(
        &self,
        message: &Message,
        notified: &[String],
        clock: &WallClock,
    ) -> Result<Option<String>, String> {
        let sent = match self {
            Hook::Webhook(webhook) => webhook.send(message, notified, clock.now()).await,
            Hook::Command(command) => command.send(message).await.map(Some),
        };
        sent.map_err(sandbox::explain)
    }
}

/// Notifies the hooks of a running agent, each in a task of its own.
#[derive(Debug)]
pub struct HookNotifier {
    status: watch::Sender<Update>,
    care: watch::Sender<Update>,
    tasks: Vec<JoinHandle<()>>,
}

impl HookNotifier {
    /// Starts the tasks. They send nothing before the first [`HookNotifier::update`].
    pub fn start(config: &Arc<Config>, shared: &Arc<Shared>) -> Option<HookNotifier> {
        let hooks = config.hooks.as_ref()?;
        let (status, updates) = watch::channel(None);
        let care = watch::Sender::new(None);
        let start = |hook: &Hook, is_care| {
            let (hook, config, shared) = (hook.clone(), config.clone(), shared.clone());
            let updates = if is_care { care.subscribe() } else { updates.clone() };
            if hook.is_repeated(is_care) {
                tokio::spawn(repeat(hook, hooks.interval, config, shared, updates))
            } else {
                tokio::spawn(report_changes(hook, config, shared, updates))
            }
        };
        let both = |hook: Hook| [start(&hook, false), start(&hook, true)];
        let mut tasks = Vec::from_iter(Hook::all(hooks).into_iter().flat_map(both));
        for hook in Hook::all(hooks).into_iter().filter(|_| hooks.deletions.is_some()) {
            let deletions = shared.deletions.0.subscribe();
            tasks.push(tokio::spawn(report_deletions(
                hook,
                deletions,
                updates.clone(),
                shared.clock.clone(),
            )));
        }
        Some(HookNotifier { status, care, tasks })
    }

    /// Reports the current status if it has changed.
    pub fn update(&self, status: HookStatus) {
        let sender = if status.care.is_some() { &self.care } else { &self.status };
        sender.send_if_modified(|known| {
            let has_changed = known.as_ref().is_none_or(|(known, _)| *known != status);
            *known = Some((status, Instant::now()));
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
    mut updates: watch::Receiver<Update>,
) {
    let (mut tried, mut failed) = (Vec::new(), 0);
    while updates.changed().await.is_ok() {
        loop {
            let Some((status, _)) = updates.borrow_and_update().clone() else { break };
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

/// Tells one hook of deletions.
async fn report_deletions(
    hook: Hook,
    mut deletions: broadcast::Receiver<String>,
    updates: watch::Receiver<Update>,
    clock: WallClock,
) {
    let (together, named) = DELETIONS_TOGETHER;
    loop {
        let (mut texts, mut more, mut end) = (Vec::new(), 0, None);
        loop {
            let received = match end {
                None => Ok(deletions.recv().await),
                Some(end) => tokio::time::timeout_at(end, deletions.recv()).await,
            };
            match received {
                Ok(Ok(text)) if texts.len() < named => texts.push(text),
                Ok(Ok(_)) => more += 1,
                Ok(Err(RecvError::Lagged(missed))) => more += missed,
                Ok(Err(RecvError::Closed)) => return,
                Err(_) => break,
            }
            end.get_or_insert_with(|| Instant::now() + together);
        }
        texts.extend((more > 0).then(|| format!("and {more} more")));
        let status =
            updates.borrow().as_ref().map(|(status, _)| status.clone()).unwrap_or_default();
        let (text, now) = (texts.join("; "), clock.now());
        deliver(&hook, &Message::of_event(Event::Deletion, &text, &status, now), &clock).await;
    }
}

/// Sends the message of a single event, until the hook takes it or has failed too often.
async fn deliver(hook: &Hook, message: &Message, clock: &WallClock) {
    for failed in 1..=MOST_ATTEMPTS {
        let Err(error) = hook.send(message, &[], clock).await else { break };
        tracing::warn!(hook = hook.name(), event = ?message.event, error, "Calling the hook failed.");
        tokio::time::sleep(pause(failed)).await;
    }
}

/// Tells all hooks how the cluster was replaced.
pub async fn report_restore(config: &Config, text: &str, time: jiff::Timestamp) {
    let state = AgentState::load(&config.state_directory).unwrap_or_default();
    let status = HookStatus::of(&state, Vec::new(), config);
    let message = Message::of_event(Event::Restore, text, &status, time);
    let hooks = config.hooks.as_ref().map(Hook::all).unwrap_or_default();
    let clock = WallClock::default();
    futures::future::join_all(hooks.iter().map(|hook| deliver(hook, &message, &clock))).await;
}

/// Tells all hooks of a single event, without waiting for them.
pub(crate) fn report_event(config: &Config, shared: &Shared, event: Event, text: &str) {
    let mut current = shared.lock();
    let status = HookStatus::of(&current.state, Vec::new(), config);
    let message = Message::of_event(event, text, &status, shared.clock.now());
    current.notices.retain(|task| !task.is_finished());
    for hook in config.hooks.as_ref().map(Hook::all).unwrap_or_default() {
        let (message, clock) = (message.clone(), shared.clock.clone());
        current.notices.push(tokio::spawn(async move { deliver(&hook, &message, &clock).await }));
    }
}

/// Reports an alarm while no agent runs. The next agent tells the hooks that it has ended.
///
/// # Errors
/// The state directory cannot be used, for example because an agent does run.
pub async fn report_alarm(config: &Config, text: String) -> Result<(), StateError> {
    let _lock = Lock::take(&config.state_directory)?;
    let state = AgentState::load(&config.state_directory)?;
    let problem = Problem { kind: Kind::Other, text, agent: state.agent_id };
    let status = HookStatus::of(&state, vec![problem], config);
    notify_once(config, &Shared::new(state, WallClock::default()), &status).await;
    Ok(())
}

/// Reports the state to one hook after each interval, and when its kind changes.
async fn repeat(
    hook: Hook,
    interval: Duration,
    config: Arc<Config>,
    shared: Arc<Shared>,
    mut updates: watch::Receiver<Update>,
) {
    let mut failed = 0;
    loop {
        let update = updates.borrow_and_update().clone();
        let mut wait = interval;
        if let Some((status, _)) = update.as_ref().filter(|(_, at)| at.elapsed() < STALE) {
            failed = if notify(&hook, &config, &shared, status).await { 0 } else { failed + 1 };
            wait = if failed == 0 { interval } else { pause(failed).min(interval) };
        }
        let gist = |update: &Update| update.as_ref().map(|(it, _)| (it.kinds.clone(), it.state()));
        let changed = async { updates.wait_for(|now| gist(now) != gist(&update)).await.is_ok() };
        if tokio::time::timeout(wait, changed).await == Ok(false) {
            return;
        }
    }
}

/// Reports the status after the one backup of a process.
pub async fn notify_once(config: &Config, shared: &Shared, status: &HookStatus) {
    let Some(hooks) = &config.hooks else { return };
    let care = shared.lock().care_for_hooks().map(|found| status.of_care(&found));
    let (all, statuses) = (Hook::all(hooks), [status].into_iter().chain(&care));
    let calls =
        Vec::from_iter(statuses.flat_map(|status| all.iter().map(move |hook| (hook, status))));
    let each = calls.into_iter().map(|(hook, status)| async move {
        for failed in 1..=MOST_ATTEMPTS_AT_ONCE {
            if notify(hook, config, shared, status).await || failed == MOST_ATTEMPTS_AT_ONCE {
                break;
            }
            tokio::time::sleep(Duration::from_secs(failed.into())).await;
        }
    });
    let notices = std::mem::take(&mut shared.lock().notices);
    let limit = hooks.timeout.saturating_mul(MOST_ATTEMPTS_AT_ONCE);
    let _ = tokio::join!(
        futures::future::join_all(each),
        tokio::time::timeout(limit, futures::future::join_all(notices))
    );
}

/// Calls a hook if there is a change to report, and remembers what it was notified of. Gives false
/// if the call must be repeated.
async fn notify(hook: &Hook, config: &Config, shared: &Shared, status: &HookStatus) -> bool {
    let name = hook.memory(status);
    let mut notified = shared.lock().state.notified.get(&name).cloned().unwrap_or_default();
    let (format, receiver) = (hook.format(), hook.receiver_id());
    let status = &receiver.map_or_else(|| status.clone(), |id| status.for_receiver(&id, &notified));
    // An alert belongs to the node that has raised it, so a successor raises its own.
    if let Some(receiver) = receiver.filter(|_| !format.has_alerts()) {
        let told = told_by_predecessor(shared, status, &receiver, &notified);
        if !told.is_empty() {
            notified.extend(told);
            remember(&name, config, shared, notified.clone());
        }
    }
    let is_repeated = hook.is_repeated(status.care.is_some());
    let due = if is_repeated || format.has_alerts() && notified != status.kinds {
        status.state()
    } else {
        event(&notified, status)
    };
    if let Some(event) = due {
        let message = Message::of_status(event, status, shared.clock.now());
        if format.has_alerts() {
            // The receiver may take an alert and fail to say so. Such an alert must be ended too.
            let unknown = status.kinds.iter().filter(|kind| !notified.contains(kind));
            let tried = unknown
                .map(|kind| format!("{kind}{UNCONFIRMED}"))
                .filter(|it| !notified.contains(it));
            remember(&name, config, shared, notified.iter().cloned().chain(tried).collect());
        }
        let known: BTreeSet<_> =
            notified.iter().map(|it| it.trim_end_matches(UNCONFIRMED).to_owned()).collect();
        let sent = hook.send(&message, &Vec::from_iter(known), &shared.clock).await;
        shared.set_problem(Kind::HookUnreachable, hook.name(), sent.is_err().then(String::new));
        match sent {
            Ok(_) if notified == status.kinds => return true,
            Ok(None) => {}
            Ok(Some(answer)) => {
                tracing::info!(hook = hook.name(), ?event, answer, "Called the hook.");
            }
            Err(error) => {
                tracing::warn!(hook = hook.name(), ?event, error, "Calling the hook failed.");
                return false;
            }
        }
    } else if notified == status.kinds || !status.has_completed_backup {
        return true;
    }
    remember(&name, config, shared, status.kinds.clone());
    true
}

/// The kinds of which another agent has told `receiver` before this one became responsible. Each
/// counts once, because the record of an agent that has died outlasts the problem.
fn told_by_predecessor(
    shared: &Shared,
    status: &HookStatus,
    receiver: &[u8; 32],
    notified: &[String],
) -> Vec<String> {
    let mut current = shared.lock();
    let is_told = |kind: &&String| {
        let teller =
            status.finders.get(*kind).and_then(|it| status.audience.teller(receiver, kind, it));
        teller.is_some_and(|teller| current.taken_over.insert((teller, *receiver, (*kind).clone())))
    };
    status.kinds.iter().filter(|kind| !notified.contains(kind)).filter(is_told).cloned().collect()
}

/// The receivers that other nodes may name too, each with its name in the state file.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Receivers(Vec<(String, [u8; 32])>);

impl Receivers {
    /// Reads the files that hold their addresses.
    pub(crate) fn of(config: &Config) -> Receivers {
        let hooks = config.hooks.as_ref().map(Hook::all).unwrap_or_default();
        let named = |hook: &Hook| Some((hook.name().to_owned(), hook.receiver_id()?));
        Receivers(hooks.iter().filter_map(named).collect())
    }

    /// Whether the log's writer lacks one of these receivers, so that this standby must examine
    /// etcd itself.
    pub(crate) fn has_own(&self, audience: &Audience) -> bool {
        self.0.iter().any(|(_, id)| !audience.is_left_to_others(id, &BTreeSet::from([0])))
    }

    /// The receivers and what they were told, for other agents to read. A receiver that this agent
    /// cannot reach is left out, so that the others notify it.
    pub(super) fn published(&self, state: &AgentState) -> Vec<HookReceiver> {
        let published = |(name, id): &(String, [u8; 32])| {
            let memories = [name.clone(), format!("{CARE}{name}")];
            let told = memories.iter().filter_map(|name| state.notified.get(name)).flatten();
            HookReceiver { id: id.to_vec().into(), told: told.cloned().collect() }
        };
        let is_reached = |name: &str| state.problems.causes(Kind::HookUnreachable, name).is_empty();
        self.0.iter().filter(|(name, _)| is_reached(name)).map(published).collect()
    }
}

/// Whether a hook still waits for the end of a finding in etcd.
pub(crate) fn has_open_care(shared: &Shared) -> bool {
    shared
        .lock()
        .state
        .notified
        .iter()
        .any(|(name, kinds)| name.starts_with(CARE) && !kinds.is_empty())
}

fn remember(name: &str, config: &Config, shared: &Shared, kinds: Vec<String>) {
    let mut current = shared.lock();
    current.state.notified.insert(name.to_owned(), kinds);
    // Other agents learn it from the status.
    shared.changed.notify_one();
    if let Err(error) = current.save(&config.state_directory) {
        tracing::error!(
            %error,
            "Cannot write the state file; after a restart the hook would be called again." );
    }
}

/// Forgets what hooks were told that are gone, or have another URL.
pub(crate) fn forget_changed(state: &mut AgentState, config: Option<&HooksConfig>) {
    let hash = |one: &Receiver| {
        hex(&sha256(
            format!("{:?}{:?}", one.url, one.url_file.as_ref().and_then(|it| it.file_name()))
                .as_bytes(),
        )[..4])
    };
    let webhooks = config.map(HooksConfig::webhooks).unwrap_or_default();
    let urls = webhooks.iter().map(|one| (one.name().to_owned(), hash(one))).collect();
    let old = std::mem::replace(&mut state.hook_urls, urls);
    let is_same =
        |name: &str| old.get(name).is_none_or(|url| state.hook_urls.get(name) == Some(url));
    state.notified.retain(|name, _| {
        let name = name.trim_start_matches(CARE);
        config.is_some_and(|hooks| hooks.has(name)) && is_same(name)
    });
}

/// Reads the files of all webhooks as a call would.
///
/// # Errors
/// What is wrong with the first that is of no use.
pub fn check_files(config: &HooksConfig) -> Result<(), String> {
    Hook::all(config).iter().try_for_each(|hook| match hook {
        Hook::Webhook(webhook) => webhook.check().map_err(|it| format!("{}: {it}", hook.name())),
        Hook::Command(_) => Ok(()),
    })
}

fn pause(failed: u32) -> Duration {
    let doubled = 2u32.checked_pow(failed.saturating_sub(1)).unwrap_or(u32::MAX);
    FIRST_PAUSE.saturating_mul(doubled).min(LONGEST_PAUSE)
}

/// The result of a test message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HookTest {
    /// The hook's name.
    pub hook: String,
    /// How long the hook took.
    pub took: Duration,
    /// The hook's answer, or the error.
    pub answer: Result<String, String>,
}

/// Sends a test message to every hook but the heartbeat, which would count it as a success.
/// Leaves the agent's state unchanged.
pub async fn test(config: &Config, state: &AgentState) -> Vec<HookTest> {
    let Some(hooks) = &config.hooks else { return Vec::new() };
    let status = HookStatus::of(state, Vec::new(), config);
    let message = Message::of_status(Event::Test, &status, WallClock::default().now());
    let each = Hook::all(hooks).into_iter().map(async |hook| {
        let began = Instant::now();
        let answer = hook.send(&message, &[], &WallClock::default()).await.transpose()?;
        Some(HookTest { hook: hook.name().to_owned(), took: began.elapsed(), answer })
    });
    futures::future::join_all(each).await.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_webhook_with_another_url_is_told_again() {
        let hooks =
            |url| serde_yaml::from_str(&format!("{{url: '{url}', command: page}}")).unwrap();
        let told =
            ["webhook", "command", "gone"].map(|name| (name.to_owned(), vec!["drill".to_owned()]));
        let mut state = AgentState { notified: told.into(), ..AgentState::default() };
        for (url, known) in [("http://a", 2), ("http://a", 2), ("http://b", 1)] {
            forget_changed(&mut state, Some(&hooks(url)));
            assert_eq!(state.notified.len(), known, "{url}");
        }
    }
}
