//! Asks the other members and, if the decision needs it, the vault.

use crate::backups::Backups;
use crate::context::{Context, describe};
use crate::decide::{Step, View, decide};
use crate::settings::MAX_MEMBERS;
use crate::state::{MemberState, Server, VERSION};
use crate::status::{READ_TIMEOUT, STATE_PATH};
use anyhow::{Context as _, ensure};
use holdfast_agent::config::Recovery;
use holdfast_server::run::supervised::Peers;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::timeout;

/// How long a member may take to answer. It is the server's limit too, and allows for slow DNS.
const MEMBER_TIMEOUT: Duration = READ_TIMEOUT.saturating_add(Duration::from_secs(5));
/// How long a survey waits for a member that was silent the last time.
const SILENT_MEMBER_TIMEOUT: Duration = Duration::from_millis(500);
/// How long the vault may hold up the start of sound data.
const VAULT_TIMEOUT_AT_START: Duration = Duration::from_secs(5);
const VAULT_TIMEOUT: Duration = Duration::from_secs(120);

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
    let mut view = View {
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
    let may_start = view.own.usable().is_some() && view.own.server == Server::Stopped;
    let limit = if may_start { VAULT_TIMEOUT_AT_START } else { VAULT_TIMEOUT };
    let reading = async {
        let backups = Backups::open(&context.settings).await?;
        anyhow::Ok((backups.state().await?, backups))
    };
    let (state, backups) = match within(limit, reading).await {
        Ok(read) => read,
        Err(reason) => {
            view.vault = Some(Err(reason));
            return;
        }
    };
    view.vault = Some(Ok(state.clone()));
    add_members(context, view).await;
    // Replicas can be slow, so only the seed asks them.
    if matches!(decide(view), Step::Seed(seeding) if !seeding.is_chosen) {
        view.vault = Some(within(limit, backups.complete(&context.settings, state)).await);
    }
}

async fn within<T>(
    limit: Duration,
    reading: impl Future<Output = anyhow::Result<T>>,
) -> Result<T, String> {
    let read = timeout(limit, reading).await.ok().context("the store gives no answer");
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
async fn answer_of(context: &Context, name: &str, url: String) -> Result<MemberState, String> {
    let earlier = context.silent.borrow().get(name).cloned();
    let (peers, silent) = (context.peers.clone(), context.silent.clone());
    let (installation, name) = (context.settings.installation.clone(), name.to_owned());
    let asking = tokio::task::spawn_local(async move {
        let answer =
            ask(&peers, &installation, &name, &url).await.map_err(|error| describe(&error));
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
    answer.map_err(|error| error.to_string())?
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
