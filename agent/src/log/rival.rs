//! Whether an agent of another cluster still writes the log. The lease cannot tell, since each
//! cluster has its own.

use super::election::{ASK_EVERY, Lease, Renewals};
use crate::config::{Config, RevisionLogConfig};
use crate::report::state::AgentState;
use holdfast_api::client::{Client, ClientError};
use holdfast_restore::text;
use holdfast_vault::chain::ChainError;
use holdfast_vault::clock::{Clock, SystemClock};
use holdfast_vault::log::Log;
use holdfast_vault::proto::LogEpoch;
use holdfast_vault::{Vault, status};
use std::time::{Duration, Instant};

/// What a writer may take beyond its schedule to store an object.
const DELAY: Duration = Duration::from_secs(2);
/// A lease that exists for longer than this is renewed.
const LONGEST_LEASE: Duration = Duration::from_secs(10);
/// How far the writer's clock may be behind.
const SKEW_MS: i64 = 10_000;

/// The newest epoch, if it belongs to the vault's lineage.
fn current_epoch(vault: &Vault) -> Option<&LogEpoch> {
    let lineage = &vault.head().lineage.as_ref()?.lineage_id;
    vault.head().log_epochs().last().filter(|last| last.lineage_id == lineage)
}

/// Whether the vault's lineage has a log whose last writer was another agent.
pub(crate) fn is_possible(vault: &Vault, state: &AgentState) -> bool {
    let own = state.followed.as_ref().map(|followed| followed.epoch);
    current_epoch(vault).is_some_and(|last| Some(last.epoch) != own)
}

/// Whether this agent writes the log of the vault's lineage.
pub(crate) fn is_own(vault: &Vault, state: &AgentState) -> bool {
    current_epoch(vault).is_some() && !is_possible(vault, state)
}

/// Whether an agent renews the lease in this cluster. That shows within a few seconds.
pub(crate) async fn is_lease_renewed(client: &Client, vault: &Vault) -> Result<bool, ClientError> {
    let (lease, mut renewals) =
        (Lease::new(client.clone(), vault.access().cluster()), Renewals::default());
    let end = Instant::now() + LONGEST_LEASE;
    while let Some(remaining) = lease.remaining().await? {
        renewals.saw(remaining);
        if renewals.is_recent() || Instant::now() > end {
            return Ok(true);
        }
        tokio::time::sleep(ASK_EVERY / 2).await;
    }
    Ok(false)
}

/// Like [`evidence`], for a cluster with another history. Its agents cannot begin an epoch in the
/// vault's lineage, so a new one is a sign of life too.
pub(crate) async fn evidence_against_successor(
    config: &Config,
    vault: &mut Vault,
) -> Result<Option<String>, ChainError> {
    let Some(watched) = current_epoch(vault).cloned() else { return Ok(None) };
    let stored = evidence(config, vault).await?;
    vault.refresh().await?;
    let begun = current_epoch(vault)
        .filter(|now| now.lineage_id == watched.lineage_id && now.epoch > watched.epoch);
    Ok(stored.or(begun.map(|epoch| {
        let (host, time) = (epoch.host.escape_debug(), text::time(epoch.begun_ms));
        format!("the agent on {host} took the revision log over at {time}")
    })))
}

/// Watches the log until even an idle cluster would have added to it, unless it is long overdue or
/// its writer has stopped. Gives the sign of life; objects that come late from a spool are none.
pub(crate) async fn evidence(
    config: &Config,
    vault: &mut Vault,
) -> Result<Option<String>, ChainError> {
    let log = config.revision_log.unwrap_or_default();
    let every = log.recovery_point;
    let time = |silence| log.heartbeat().saturating_sub(silence).max(every) + every + DELAY;
    watch(vault, |silence| (silence <= log.overdue()).then(|| time(silence))).await
}

/// The same for a cluster that is written to all the time, as that of Kubernetes is. It waits only
/// if the last object is a few seconds old.
///
/// # Errors
/// The store or the key service has failed.
pub async fn evidence_of_busy_cluster(
    log: RevisionLogConfig,
    vault: &mut Vault,
) -> Result<Option<String>, ChainError> {
    watch(vault, |silence| (log.recovery_point + DELAY * 2).checked_sub(silence)).await
}

/// `time`: for how long, after a silence of this length.
async fn watch(
    vault: &mut Vault,
    time: impl Fn(Duration) -> Option<Duration>,
) -> Result<Option<String>, ChainError> {
    let Some(epoch) = current_epoch(vault).cloned() else { return Ok(None) };
    let status = status::read(vault.access()).await.unwrap_or_default();
    if status.has_stopped && status.log_end.is_some_and(|end| end.epoch == epoch.epoch) {
        return Ok(None);
    }
    let last = Log::list(vault.chain()).await?.newest().await?;
    let last = last.filter(|last| last.position.epoch == epoch.epoch);
    let (mut number, last_ms) =
        last.map_or((0, epoch.begun_ms), |last| (last.position.number, last.message.sealed_ms));
    let now_ms = SystemClock.now_ms();
    let silence = Duration::from_millis((now_ms - last_ms).try_into().unwrap_or(0));
    let Some(watch) = time(silence) else { return Ok(None) };
    tracing::info!(
        seconds = watch.as_secs(),
        "Watching whether another cluster still writes the revision log."
    );
    let (end, host) = (Instant::now() + watch, epoch.host.escape_debug());
    while Instant::now() < end {
        match vault.access().read_log(epoch.epoch, number + 1).await {
            Ok(next) if next.message.complete_ms > last_ms.max(now_ms - SKEW_MS) => {
                let (revision, time) =
                    (next.position.through_revision, text::time(next.message.complete_ms));
                return Ok(Some(format!(
                    "the agent on {host} stored revision {revision} at {time}"
                )));
            }
            Ok(_) => number += 1,
            Err(error) if !error.is_loss() => return Err(error),
            Err(_) => {
                tokio::time::sleep(Duration::from_millis(500)).await;
                vault.refresh().await?;
                // Whoever has begun a new epoch has asked the same question, or is that writer.
                if current_epoch(vault).is_none_or(|now| now.epoch != epoch.epoch) {
                    break;
                }
            }
        }
    }
    Ok(None)
}
