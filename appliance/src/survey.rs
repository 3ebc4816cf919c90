//! Asks the other members and, if the decision needs it, the vault.

use crate::backups::Backups;
use crate::context::{Context, describe};
use crate::decide::{Step, View, decide};
use crate::settings::MAX_MEMBERS;
use crate::state::{MemberState, Server, VERSION};
use crate::status::{READ_TIMEOUT, STATE_PATH};
use anyhow::{Context as _, ensure};
use holdfast_agent::config::Recovery;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::timeout;

/// How long a member may take to answer. It is the server's limit too, and allows for slow DNS.
const MEMBER_TIMEOUT: Duration = READ_TIMEOUT.saturating_add(Duration::from_secs(5));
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
        let mut state = backups.state().await?;
        if view.own.record.promise.is_some() {
            state.doubt = backups.doubt(&context.settings).await?;
        }
        anyhow::Ok(state)
    };
    let read = timeout(limit, reading).await.ok().context("the store gives no answer").flatten();
    view.vault = Some(read.map_err(|error| describe(&error)));
    add_members(context, view).await;
}

async fn add_members(context: &Context, view: &mut View) {
    loop {
        let unasked = view.unasked().into_iter().take(MAX_MEMBERS - view.others.len());
        let answers = futures::future::join_all(unasked.map(async |(name, url)| {
            let answer = ask(context, &name, &url).await;
            (name, answer.map_err(|error| describe(&error)))
        }));
        let answers = answers.await;
        if answers.is_empty() {
            return;
        }
        view.others.extend(answers);
    }
}

/// Addresses are reused, so an answer counts only if it names the member that was asked.
async fn ask(context: &Context, name: &str, url: &str) -> anyhow::Result<MemberState> {
    let page = timeout(MEMBER_TIMEOUT, context.peers.get(url, STATE_PATH)).await;
    let state: MemberState = serde_json::from_slice(&page.ok().context("timed out")??)
        .context("its answer cannot be read")?;
    ensure!(state.version == VERSION, "it has version {} of the protocol", state.version);
    ensure!(
        state.name == name && state.installation == context.settings.installation,
        "{} of the installation {} answers at its address",
        state.name,
        state.installation
    );
    Ok(state)
}
