//! Compares a server whose start is unchecked with the vault, as soon as the store answers.
//! That has no time limit, and holds up no step.

use crate::backups::Backups;
use crate::context::{Context, describe};
use crate::decide::History;
use crate::state::Server;
use crate::status::Current;
use anyhow::anyhow;
use holdfast_agent::etcd::continuity::Continuity;
use holdfast_agent::etcd::member_data::continuity;
use std::time::Duration;
use tokio::time::sleep;

/// How often it looks whether the server has a quorum.
const PAUSE: Duration = Duration::from_millis(250);

/// Never ends.
pub(crate) async fn check(context: &Context) {
    loop {
        let is_due = |current: &Current| {
            current.state.record.unchecked.is_some() && context.history.get().is_none()
        };
        context.status.wait_for(is_due).await;
        match compare(context).await {
            Ok(None) => sleep(PAUSE).await,
            // A result counts only for the check in which it was found.
            Ok(_) if context.status.get().state.record.unchecked.is_none() => {}
            Ok(history) => {
                context.history.set(history);
                context.wake.notify_one();
            }
            // The agent reports a store that is away.
            Err(error) => {
                tracing::debug!(
                    error = describe(&error),
                    "Cannot compare the start with the vault."
                );
                sleep(context.settings.agent.timings.chain_poll / 3).await;
            }
        }
    }
}

/// `None`: the server has no quorum.
async fn compare(context: &Context) -> anyhow::Result<Option<History>> {
    if context.status.state().await.server != Server::Serving {
        return Ok(None);
    }
    let backups = Backups::open(&context.settings).await?;
    let vault = backups.state().await?;
    // This comes after the vault, so a healthy member has all that was read.
    let own = context.status.state().await;
    let Some(data) = own.data().filter(|_| own.server == Server::Serving) else { return Ok(None) };
    if vault.cluster_id != data.cluster_id {
        let is_replaced = vault.replaced_ids.contains(&data.cluster_id);
        return Ok(Some(if is_replaced { History::Replaced } else { History::Continues }));
    }
    let address = (data.member_id, &own.client_urls[..]);
    let found = continuity(&context.settings.agent.etcd, address, &backups.vault).await;
    // Neither a damaged log nor a wrong login keeps a current start unchecked.
    if found.is_err()
        && own.record.unchecked.is_some_and(|start| start.end.reaches(vault.position()))
    {
        return Ok(Some(History::Continues));
    }
    Ok(Some(match found.map_err(|reason| anyhow!(reason))? {
        Continuity::Differs(reason) => {
            tracing::error!(reason, "The data does not continue the vault's.");
            History::Differs
        }
        _ if !data.applied().reaches(vault.position()) => History::Differs,
        Continuity::Continues { compact_revision, .. }
            if vault.damage.is_none() && compact_revision > vault.revision =>
        {
            let epochs = backups.vault.head().log_epochs().iter();
            let own = epochs.rev().find(|epoch| epoch.after_revision < vault.revision);
            History::Compacted(vault.revision, own.map(|epoch| epoch.epoch))
        }
        Continuity::Continues { .. } => History::Continues,
    }))
}
