//! Compares a server whose start is unchecked with the vault, as soon as the store answers.
//! That has no time limit, and holds up no step.

use crate::backups::Backups;
use crate::context::Context;
use crate::decide::{History, Unproven};
use crate::state::Server;
use crate::status::Current;
use crate::support::describe;
use anyhow::anyhow;
use holdfast_agent::config::RUN_TAKE_OVER_FILE;
use holdfast_agent::etcd::continuity::Continuity;
use holdfast_agent::etcd::member_data::VaultEnd;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// How often it looks whether the server has a quorum.
const PAUSE: Duration = Duration::from_millis(250);

/// Never ends.
pub(crate) async fn check(context: &Context) {
    // It counts only for the process that a person has seen.
    take_confirmation(context);
    loop {
        let is_due = |current: &Current| {
            current.state.record.unchecked.is_some() && context.history.get().is_none()
        };
        context.status.wait_for(is_due).await;
        let history = tokio::select! {
            () = until_confirmed(context) => None,
            history = until_compared(context) => Some(history),
        };
        // The take-over's snapshot has more than the member had at its start.
        let history = history.filter(|_| !take_confirmation(context));
        // A result counts only for the check in which it was found.
        if context.status.get().state.record.unchecked.is_some() {
            context.history.set(history.or(Some(History::Continues(Unproven::default()))));
            context.wake.notify_one();
        }
    }
}

async fn until_compared(context: &Context) -> History {
    let (mut failing_since, mut last_failure) = (None, String::new());
    loop {
        match compare(context, &mut failing_since).await {
            Ok(None) => sleep(PAUSE).await,
            Ok(Some(history)) => return history,
            Err(error) => {
                let error = describe(&error);
                if error != last_failure {
                    tracing::warn!(error, "Cannot compare the start with the vault yet.");
                }
                last_failure = error;
                sleep(context.settings.agent.timings.chain_poll / 3).await;
            }
        }
    }
}

/// Also ends if other members have checked the start.
async fn until_confirmed(context: &Context) {
    while context.status.get().state.record.unchecked.is_some() && !take_confirmation(context) {
        sleep(PAUSE).await;
    }
}

/// Whether `backup --take-over` has begun a timeline with this member's data.
fn take_confirmation(context: &Context) -> bool {
    std::fs::remove_file(context.settings.agent.state_directory.join(RUN_TAKE_OVER_FILE)).is_ok()
}

/// `None`: the server has no quorum. `failing_since`: since when it has refused to show its
/// records.
async fn compare(
    context: &Context,
    failing_since: &mut Option<Instant>,
) -> anyhow::Result<Option<History>> {
    let since = failing_since.take();
    if context.status.state().await.server != Server::Serving {
        return Ok(None);
    }
    let mut backups = Backups::open(&context.settings).await?;
    let vault = backups.readable_state().await?;
    let users = backups.users().await?;
    // This comes after the vault, so a healthy member has all that was read.
    let own = context.status.state().await;
    let Some(data) = own.data().filter(|_| own.server == Server::Serving) else { return Ok(None) };
    if vault.replaced_ids.contains(&data.cluster_id) {
        return Ok(Some(History::Replaced));
    }
    // Without its newest commits or log objects, a vault can refute a start, but cannot confirm it.
    let continues = |unproven, loss: Option<String>| match vault.unwritable.clone().or(loss) {
        Some(reason) => Err(anyhow!(reason)),
        None => Ok(Some(History::Continues(unproven))),
    };
    if vault.cluster_id != data.cluster_id {
        return continues(Unproven::default(), None);
    }
    if !data.applied().reaches(vault.position())
        || data.auth_revision.is_some_and(|own| Some(own) < users.auth_revision)
    {
        return Ok(Some(History::Differs));
    }
    let config = &context.settings.agent;
    let end = VaultEnd::read(&backups.vault, config.revision_log.is_some()).await?;
    let is_compared = match end.continuity(&config.etcd, &own.entry(data)).await {
        Ok(Continuity::Differs(reason)) => {
            tracing::error!(reason, "The data does not continue the vault's.");
            return Ok(Some(History::Differs));
        }
        Ok(Continuity::Continues { compact_revision, .. }) => end.is_comparable(compact_revision),
        // A wrong login does not keep a start unchecked.
        Err(reason) => {
            let since = since.unwrap_or_else(Instant::now);
            if since.elapsed() < config.timings.outage_after {
                *failing_since = Some(since);
                return Err(anyhow!(reason));
            }
            false
        }
    };
    let is_auth_enabled = match context.status.get().server.filter(|_| users.is_enabled) {
        Some(server) => server.is_auth_enabled(&context.settings).await.unwrap_or(false),
        None => false,
    };
    let mut epochs = backups.vault.head().log_epochs().iter();
    let epoch = epochs.rfind(|epoch| epoch.after_revision < end.revision).map(|epoch| epoch.epoch);
    let revision = if is_compared { 0 } else { end.revision };
    // A sound member may have had that record only in its WAL.
    let start = own.record.unchecked.unwrap_or_default();
    let unread = (start.revision < end.revision && !end.has_last_record())
        .then(|| format!("the records of the vault's revision {} cannot be read", end.revision));
    continues(Unproven { revision, epoch, users, is_auth_enabled }, end.loss.or(unread))
}
