//! Decides whether the daemon takes a changed configuration.
//!
//! It is refused if the file or one that it names is wrong, or if etcd or the vault, which answer
//! now, would no longer. The checks run beside the main loop.

use super::preflight::{self, Finding};
use super::socket::Answer;
use crate::config::{Config, ConfigError};
use crate::context::Context;
use crate::vaults::{self, VaultPlace};
use holdfast_vault::format::ROOT_NAME;
use holdfast_vault::store::doctor::Verdict;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// The time limit for each look into a store.
const STORE_LIMIT: Duration = Duration::from_secs(20);

/// What the program that runs the daemon does at a reload.
pub trait Reload: Send + Sync {
    /// Reads the configuration again.
    ///
    /// # Errors
    /// The file is wrong.
    fn read(&self) -> Result<Config, ConfigError>;

    /// Takes over what the daemon does not, such as the level of the log.
    fn apply(&self, config: &Config);
}

/// A configuration that has passed, and who waits for the result.
pub struct Accepted {
    pub(super) config: Config,
    pub(super) client: Option<oneshot::Sender<Answer>>,
}

/// `None`: it was refused, and the client knows why.
pub(super) async fn examine(
    context: Context,
    reload: Arc<dyn Reload>,
    client: Option<oneshot::Sender<Answer>>,
) -> Option<Accepted> {
    match check(&context, &*reload).await {
        Ok(config) => Some(Accepted { config, client }),
        Err(reason) => {
            refuse(client, reason);
            None
        }
    }
}

pub(super) fn refuse(client: Option<oneshot::Sender<Answer>>, reason: String) {
    tracing::error!(reason, "The new configuration is refused; the old one stays in force.");
    // The client may have disconnected.
    let _ = client.map(|client| client.send(Answer::Refused(reason)));
}

async fn check(context: &Context, reload: &dyn Reload) -> Result<Config, String> {
    let (old, mut new) = (&context.config, reload.read().map_err(|error| error.to_string())?);
    // They remember which variables of this process came from the file.
    new.vault.credentials = old.vault.credentials.clone();
    if new.state_directory != old.state_directory {
        return Err("another stateDirectory needs a restart".to_owned());
    }
    let failed = |finding: &Finding| finding.verdict == Verdict::Fail;
    let text = |finding: &Finding| format!("{}: {}", finding.check, finding.detail);
    if let Some(finding) = preflight::on_this_machine(&new).iter().find(|it| failed(it)) {
        return Err(text(finding));
    }
    let (before, after) = tokio::join!(preflight::members(old), preflight::members(&new));
    if after.iter().all(failed) && !before.iter().all(failed) {
        return Err(after.first().map(text).unwrap_or_default());
    }
    let witness = context.witness();
    let opened =
        tokio::time::timeout(STORE_LIMIT, vaults::open(&new, &context.connect, witness.as_ref()));
    let reason = match opened.await {
        Ok(Ok(_)) => return Ok(new),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the vault does not answer".to_owned(),
    };
    // An outage of the store is no reason to refuse.
    let answers = tokio::time::timeout(STORE_LIMIT, has_vault(context)).await == Ok(true);
    if answers || new.vault.url != old.vault.url { Err(reason) } else { Ok(new) }
}

/// Whether the store of the configuration in force answers, and holds a vault.
async fn has_vault(context: &Context) -> bool {
    // Before its first job the daemon has no open vault.
    let access = context.shared.lock().access.clone();
    let store = access.map(|access| access.store().clone()).or_else(|| {
        VaultPlace::configured(&context.config.vault, &context.connect).ok()?.store(false).ok()
    });
    let Some(store) = store else { return false };
    matches!(store.exists(ROOT_NAME).await, Ok(true))
}
