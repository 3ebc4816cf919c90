//! Decides whether the daemon takes a changed configuration.
//!
//! It is refused if the file or one that it names is wrong, or if it does not reach etcd and open
//! the vault. That holds also in an outage: the daemon has the vault open, so its log goes on to
//! the spool and the replicas, and after a reload it could not.

use super::preflight::{self, Finding};
use super::socket::Answer;
use crate::config::{Config, ConfigError, sandbox};
use crate::context::Context;
use crate::report::http;
use crate::vaults;

use holdfast_vault::store::doctor::Verdict;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// The time limit for opening the vault.
const STORE_LIMIT: Duration = Duration::from_secs(20);

/// What the program that runs the daemon does at a reload.
pub trait Reload: Send + Sync {
    /// The configuration file.
    fn file(&self) -> &std::path::Path;

    /// Reads the configuration again.
    ///
    /// # Errors
    /// The file is wrong.
    fn read(&self) -> Result<Config, ConfigError>;

    /// Applies the settings that the daemon itself does not, such as the log level.
    fn apply(&self, config: &Config);
}

/// A configuration that has passed, and who waits for the result.
pub struct Accepted {
    pub(super) config: Config,
    pub(super) client: Option<oneshot::Sender<Answer>>,
}

/// Checks the new configuration. `None`: it was refused, and the client was told why.
pub(super) async fn examine(
    context: Context,
    reload: Arc<dyn Reload>,
    client: Option<oneshot::Sender<Answer>>,
) -> Option<Accepted> {
    match check(&context, &*reload).await {
        Ok(config) => Some(Accepted { config, client }),
        Err(reason) => {
            refuse(client, sandbox::explain(reason));
            None
        }
    }
}

pub(super) fn refuse(client: Option<oneshot::Sender<Answer>>, reason: String) {
    tracing::error!(reason, "The new configuration is refused; the old one stays in force.");
    // The client may have disconnected.
    let _ = client.map(|client| client.send(Answer::Refused(reason)));
}

/// The configuration as its file has it now.
pub(super) fn read_again(old: &Config, reload: &dyn Reload) -> Result<Config, String> {
    let mut new = reload.read().map_err(|error| error.to_string())?;
    // The old credentials know which of the process's variables came from the file.
    new.vault.credentials = old.vault.credentials.with_new_servers();
    Ok(new)
}

async fn check(context: &Context, reload: &dyn Reload) -> Result<Config, String> {
    let (old, new) = (&context.config, read_again(&context.config, reload)?);
    if new.state_directory != old.state_directory {
        return Err("another stateDirectory needs a restart".to_owned());
    }
    let failed = |finding: &Finding| finding.verdict == Verdict::Fail;
    let text = |finding: &Finding| format!("{}: {}", finding.check, finding.detail);
    if let Some(finding) = preflight::on_this_machine(&new).iter().find(|it| failed(it)) {
        return Err(text(finding));
    }
    // The daemon's own port is not tried, because it is free only when the daemon has ended.
    if let Some(address) = new.listen.filter(|it| Some(it.port()) != old.listen.map(|it| it.port()))
    {
        drop(http::listen(address).await.map_err(|error| error.to_string())?);
    }
    let members = preflight::members(&new).await;
    if members.iter().all(failed) {
        return Err(members.first().map(text).unwrap_or_default());
    }
    let witness = context.vault.witness();
    let opening = vaults::open(&new, &context.env, witness.as_ref());
    let opened = tokio::time::timeout(STORE_LIMIT, opening).await;
    opened.map_err(|_| "the vault does not answer")?.map_err(|error| error.to_string())?;
    Ok(new)
}
