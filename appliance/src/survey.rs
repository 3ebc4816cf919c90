//! Asks the other members and, if the decision needs it, the vault.

use crate::backups::Backups;
use crate::context::Context;
use crate::decide::{Silence, Step, View, decide};
use crate::running::READ_TIMEOUT;
use crate::server::state_url;
use crate::settings::{MAX_MEMBERS, Settings};
use crate::state::{MemberState, Server, VERSION};
use crate::status::STATE_PATH;
use crate::support::describe;
use anyhow::{Context as _, ensure};
use holdfast_agent::config::Recovery;
use holdfast_agent::report::state::AgentState;
use holdfast_agent::vaults::VaultPlace;
use holdfast_server::config::MemberUrl;
use holdfast_server::run::supervised::Peers;
use holdfast_vault::format::ROOT_NAME;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// How long a member may take to answer. It is the server's limit too, and allows for slow DNS.
const MEMBER_TIMEOUT: Duration = READ_TIMEOUT.saturating_add(Duration::from_secs(5));
/// How long a survey waits for a member that was silent the last time.
const SILENT_MEMBER_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a store that is away may hold up a start or a join.
const STORE_TIMEOUT_AT_START: Duration = Duration::from_secs(5);
/// How long it may take to read the vault, which needs about thirty requests.
const VAULT_TIMEOUT: Duration = Duration::from_secs(120);

/// How a peer port without the page answers.
const NO_PAGE: &str = "404 Not Found";

/// Surveys and decides.
pub(crate) async fn next_step(context: &Context) -> (View, Step) {
    let mut view = members(context).await;
    if decide(&view) == Step::ReadVault {
        add_vault(context, &mut view).await;
    }
    let step = decide(&view);
    (view, step)
}

/// A view without the vault.
pub(crate) async fn members(context: &Context) -> View {
    let agent = AgentState::load(&context.settings.agent.state_directory).unwrap_or_default();
    let outvoted = agent.failed_members.into_iter().filter(|member| member.has_diverged());
    let outvoted = outvoted.map(|member| member.member_id).collect();
    let epoch = agent.followed.map(|mark| mark.epoch).filter(|epoch| *epoch > 0);
    context
        .status
        .update(|current| (current.state.outvoted, current.state.epoch) = (outvoted, epoch));
    let mut view = View {
        history: context.history.get(),
        own: context.status.state().await,
        others: BTreeMap::new(),
        vault: None,
        asks_first: context.settings.agent.run.recovery == Recovery::Ask,
    };
    add_members(context, &mut view).await;
    view
}

/// Reads the vault, and asks the members that only it names.
pub(crate) async fn add_vault(context: &Context, view: &mut View) {
    let is_stopped = view.own.server == Server::Stopped;
    let may_start = is_stopped && (view.own.usable().is_some() || view.serving().next().is_some());
    let reading = async {
        if may_start {
            reach_store(&context.settings).await?;
        }
        let backups = Backups::open(&context.settings).await?;
        anyhow::Ok((backups.readable_state().await?, backups))
    };
    let (state, backups) = match in_time(reading).await {
        Ok(read) => read,
        Err(reason) => {
            view.vault = Some(Err(reason));
            return;
        }
    };
    let floor = is_stopped.then(|| (state.cluster_id, state.position()));
    context.status.update(|current| current.state.floor = floor);
    view.vault = Some(Ok(state.clone()));
    add_members(context, view).await;
    // Replicas can be slow, so only the founder asks them.
    if matches!(decide(view), Step::Found(foundation) if !foundation.is_chosen) {
        view.vault = Some(in_time(backups.complete(&context.settings, state)).await);
    }
}

/// One request tells a store that is away from one that is slow.
async fn reach_store(settings: &Settings) -> anyhow::Result<()> {
    let store = VaultPlace::configured(&settings.agent.vault, &settings.env)?.store(false)?;
    let answer = timeout(STORE_TIMEOUT_AT_START, store.exists(ROOT_NAME)).await;
    answer.ok().context("the store gives no answer")??;
    Ok(())
}

async fn in_time<T>(reading: impl Future<Output = anyhow::Result<T>>) -> Result<T, String> {
    let read = timeout(VAULT_TIMEOUT, reading).await.ok().context("the store gives no answer");
    read.flatten().map_err(|error| describe(&error))
}

async fn add_members(context: &Context, view: &mut View) {
    loop {
        let unasked = view.unasked().into_iter().take(MAX_MEMBERS - view.others.len());
        let answers = futures::future::join_all(unasked.map(async |(name, url)| {
            let answer = answer_of(context, &name, url).await;
            (name, answer)
        }));
        let answers = answers.await;
        if answers.is_empty() {
            return;
        }
        view.others.extend(answers);
    }
}

/// A member that hangs must not slow every step down. The question to it runs on, and if it gets a
/// late answer, the next survey gives it the full time again.
pub(crate) async fn answer_of(
    context: &Context,
    name: &str,
    url: String,
) -> Result<MemberState, Silence> {
    let earlier = context.silent.borrow().get(name).cloned();
    let (peers, silent) = (context.peers.clone(), context.silent.clone());
    let (installation, name) = (context.settings.installation.clone(), name.to_owned());
    let asking = tokio::task::spawn_local(async move {
        let answer = ask_at_either_port(&peers, (&installation, &name), &url).await;
        match &answer {
            Ok(_) => silent.borrow_mut().remove(&name),
            Err(reason) => silent.borrow_mut().insert(name, reason.clone()),
        };
        answer
    });
    let answer = match earlier {
        Some(reason) => timeout(SILENT_MEMBER_TIMEOUT, asking).await.or(Err(reason))?,
        None => asking.await,
    };
    answer.map_err(|error| Silence { reason: error.to_string(), is_listening: false })?
}

/// Upstream's etcd has no pages of ours on the peer port.
async fn ask_at_either_port(
    peers: &Peers,
    (installation, name): (&str, &str),
    url: &str,
) -> Result<MemberState, Silence> {
    let mut answer = ask(peers, installation, name, url).await;
    if let Some(url) = state_url(url)
        && answer.as_ref().is_err_and(|error| error.to_string().ends_with(NO_PAGE))
    {
        answer = ask(peers, installation, name, &url).await.context(url);
    }
    match answer {
        Ok(state) => Ok(state),
        Err(error) => {
            Err(Silence { reason: describe(&error), is_listening: is_listening(url).await })
        }
    }
}

async fn is_listening(url: &str) -> bool {
    let Ok(url) = MemberUrl::parse(url) else { return false };
    matches!(timeout(READ_TIMEOUT, TcpStream::connect(url.address())).await, Ok(Ok(_)))
}

/// Addresses are reused, so an answer counts only if it names the member that was asked.
async fn ask(
    peers: &Peers,
    installation: &str,
    name: &str,
    url: &str,
) -> anyhow::Result<MemberState> {
    let page = timeout(MEMBER_TIMEOUT, peers.get(url, STATE_PATH)).await;
    let state: MemberState = serde_json::from_slice(&page.ok().context("timed out")??)
        .context("its answer cannot be read")?;
    ensure!(state.version == VERSION, "it has version {} of the protocol", state.version);
    ensure!(
        state.name == name && state.installation == installation,
        "{} of the installation {} answers at its address",
        state.name,
        state.installation
    );
    Ok(state)
}
