//! Looks for the signs of another cluster that writes the vault's history. The lease alone cannot
//! tell, since each cluster has its own.

use super::copy;
use super::election::{ASK_EVERY, Lease, Renewals};
use super::signs::{DELAY, LONGEST_PAUSE, Proof, Signs};
use crate::admission::{Facts, Question, Twin, current_epoch};
use crate::config::{Config, RevisionLogConfig};
use crate::context::Context;
use crate::etcd::member::alarmed_members;
use holdfast_api::client::{Client, ClientError};
use holdfast_api::etcdserverpb::StatusRequest;
use holdfast_restore::evidence::is_refused;
use holdfast_restore::text;
use holdfast_vault::chain::ChainError;
use holdfast_vault::log::{Log, Place};
use holdfast_vault::snapshot::SnapshotError;
use holdfast_vault::{Vault, agents, status};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::Instant;

/// A writer without the lease asks for it within this time.
const GRANT_DELAY: Duration = Duration::from_secs(3);
/// A lease that exists for longer than this is renewed.
const LONGEST_LEASE: Duration = Duration::from_secs(10);
/// How long the store may take to tell its time.
const CLOCK_TIMEOUT: Duration = Duration::from_secs(3);

/// Finds out a fact that an admission has asked for.
#[holdfast_vault::boxed(?Send)]
pub(crate) async fn answer<E: From<ChainError> + From<SnapshotError>>(
    context: &Context,
    vault: &mut Vault,
    client: &Client,
    question: Question,
    Facts { answers, .. }: &mut Facts<'_>,
) -> Result<(), E> {
    match question {
        Question::Stored => answers.stored = Some(vault.newest_facts().await?),
        Question::Lease => {
            let renewed = is_lease_renewed(client, vault).await;
            answers.lease = Some(renewed.map_err(|error| error.to_string()));
        }
        Question::Twin => answers.twin_sign = Some(twin(context, vault, client).await?),
        Question::Writer => answers.writer_sign = Some(writer_sign(context, vault).await?),
        Question::Full => answers.is_full = Some(has_no_space(client).await),
        Question::Processes => {
            answers.has_unknown_processes = Some(copy::is_possible(context, client, vault).await?);
        }
        Question::Refusals => {
            // The log is worth more than findings that cannot be read; the backup asks again.
            let records = agents::read(vault.access()).await.unwrap_or_default();
            let now_ms = vault.access().clock().now_ms();
            let own = answers.cluster.as_ref();
            answers.is_refused_by_any =
                Some(own.is_some_and(|own| is_refused(&records, &own.mark.cluster_id, now_ms)));
        }
    }
    Ok(())
}

/// Whether an agent renews the lease in this cluster. That shows within a few seconds.
pub(crate) async fn is_lease_renewed(client: &Client, vault: &Vault) -> Result<bool, ClientError> {
    let lease = Lease::new(client.clone(), vault.access().cluster(), Handle::current());
    let mut renewals = Renewals::default();
    let end = Instant::now() + LONGEST_LEASE;
    while let remaining @ Some(1..) = lease.remaining().await? {
        renewals.saw(remaining);
        if renewals.is_recent() || Instant::now() > end {
            return Ok(true);
        }
        tokio::time::sleep(ASK_EVERY / 2).await;
    }
    Ok(false)
}

/// A sign that the log of the vault's timeline goes on.
async fn writer_sign(context: &Context, vault: &mut Vault) -> Result<Option<String>, ChainError> {
    let Some(watched) = current_epoch(vault.head()).cloned() else { return Ok(None) };
    let stored = evidence(context, vault, Proof::ClockOrPace).await?;
    // The successor's agents cannot begin an epoch in this timeline, so a new one counts too.
    vault.refresh().await?;
    let begun = current_epoch(vault.head())
        .filter(|now| now.timeline_id == watched.timeline_id && now.epoch > watched.epoch);
    Ok(stored.or(begun.map(|epoch| {
        let (host, time) = (epoch.host_name().escape_debug(), text::time(epoch.begun_ms));
        format!("the agent on {host} took the revision log over at {time}")
    })))
}

/// The log's writer in another cluster; `None` if no writer lives, or it renews the lease here.
async fn twin(
    context: &Context,
    vault: &mut Vault,
    client: &Client,
) -> Result<Option<Twin>, ChainError> {
    let may_be_full = async || has_no_space(client).await.unwrap_or(true);
    let was_full = may_be_full().await;
    let Some(sign) = evidence(context, vault, Proof::ClockOrPace).await? else {
        return Ok(None);
    };
    if was_full {
        let is_here = is_lease_renewed(client, vault).await.unwrap_or(false);
        return Ok((!is_here).then_some(Twin::Possible(sign)));
    }
    // If the alarm has just been disarmed, a writer in this cluster gets its lease or the next
    // alarm within a moment.
    for pause in [Duration::ZERO, GRANT_DELAY] {
        tokio::time::sleep(pause).await;
        if is_lease_renewed(client, vault).await.unwrap_or(false) {
            return Ok(None);
        }
    }
    Ok(Some(if may_be_full().await { Twin::Possible(sign) } else { Twin::Certain(sign) }))
}

/// Whether etcd has the alarm NOSPACE. The log's writer may have no lease then, and nothing else
/// tells its cluster from a twin.
pub(crate) async fn is_full(client: &Client) -> bool {
    has_no_space(client).await.unwrap_or(false)
}

/// Whether etcd has the alarm NOSPACE; `None` if it does not answer.
async fn has_no_space(client: &Client) -> Option<bool> {
    let status = client.maintenance().status(StatusRequest {}).await.ok()?;
    Some(alarmed_members(&status.get_ref().errors, "NOSPACE").count() > 0)
}

/// Watches the log until even an idle cluster would have added to it, unless it is long overdue or
/// its writer has stopped. Gives the sign of life; objects that come late from a spool are none.
pub(super) async fn evidence(
    context: &Context,
    vault: &mut Vault,
    proof: Proof,
) -> Result<Option<String>, ChainError> {
    // No writer can be heard while the store is away.
    let away_at = context.shared.lock().store_away_at;
    let audible = away_at.map_or(Duration::MAX, |at| at.elapsed());
    watch(vault, proof, |silence| idle_time(&context.config, silence.min(audible))).await
}

/// The time in which even an idle cluster adds to a silent log; `None`: it is long overdue.
fn idle_time(config: &Config, silence: Duration) -> Option<Duration> {
    let log = config.revision_log.unwrap_or_default();
    let every = log.recovery_point;
    let time = log.heartbeat().saturating_sub(silence).max(every) + every + DELAY;
    (silence <= log.overdue()).then_some(time)
}

/// Watches the log for a sign of life of its writer, for `holdfast run`.
///
/// # Errors
/// The store or the KMS has failed.
pub async fn evidence_of_any_cluster(
    config: &Config,
    vault: &mut Vault,
) -> Result<Option<String>, ChainError> {
    watch(vault, Proof::ClockOrPace, |silence| idle_time(config, silence)).await
}

/// Watches the log for a sign of life of a cluster that is written to all the time, as under
/// Kubernetes. It waits only if the last log object is a few seconds old.
///
/// # Errors
/// The store or the KMS has failed.
pub async fn evidence_of_busy_cluster(
    log: RevisionLogConfig,
    vault: &mut Vault,
) -> Result<Option<String>, ChainError> {
    watch(vault, Proof::ClockOrPace, |silence| {
        (log.recovery_point + DELAY * 2).checked_sub(silence)
    })
    .await
}

/// Watches the log for a sign of life. `time` says how long to watch a log that has been silent for
/// a given time, or `None` for not at all.
async fn watch(
    vault: &mut Vault,
    proof: Proof,
    time: impl Fn(Duration) -> Option<Duration>,
) -> Result<Option<String>, ChainError> {
    let Some(epoch) = current_epoch(vault.head()).cloned() else { return Ok(None) };
    let status = status::read(vault.access()).await.unwrap_or_default();
    if status.has_stopped && status.log_end.is_some_and(|end| end.epoch == epoch.epoch) {
        return Ok(None);
    }
    let last = Log::list_ends(vault.chain()).await?.newest().await?;
    let last = last.filter(|last| last.position.epoch == epoch.epoch);
    let (mut number, last_ms) =
        last.map_or((0, epoch.begun_ms), |last| (last.position.number, last.message.sealed_ms));
    // The store's clock is the second witness, since that of either agent may be wrong.
    let by_store = store_times(vault, (epoch.epoch, number), last_ms);
    let by_store = tokio::time::timeout(CLOCK_TIMEOUT, by_store).await.ok().flatten();
    let now_ms = vault.access().clock().now_ms();
    let (stored_ms, store_ms) = by_store.unwrap_or((last_ms, now_ms));
    let silence_ms = now_ms.saturating_sub(last_ms).min(store_ms.saturating_sub(stored_ms));
    let silence = Duration::from_millis(silence_ms.try_into().unwrap_or(0));
    let mut signs = Signs::new(proof, last_ms, now_ms.min(store_ms));
    let Some(mut watch) = time(silence) else { return Ok(None) };
    tracing::info!(
        seconds = watch.as_secs(),
        "Watching whether another cluster still writes the revision log."
    );
    let (began, host) = (Instant::now(), epoch.host_name().escape_debug());
    // The last look comes after the time, also if this process was paused.
    let mut is_over = false;
    while !is_over {
        let left = watch.saturating_sub(began.elapsed());
        is_over = left.is_zero();
        match vault.access().read_log(epoch.epoch, number + 1).await {
            Ok(next) if signs.shows_life(&next.message, began.elapsed()) => {
                let (revision, time) =
                    (next.position.through_revision, text::time(next.message.complete_ms));
                return Ok(Some(format!(
                    "the agent on {host} stored revision {revision} at {time}"
                )));
            }
            // A late object may come from a spool. Only a living writer goes on after that.
            Ok(_) => {
                watch = began.elapsed() + time(Duration::ZERO).unwrap_or_default();
                (number, is_over) = (number + 1, false);
            }
            Err(error) if !error.is_loss() => return Err(error),
            Err(_) => {
                // An idle writer takes a minute, so the pauses grow.
                let pause = (began.elapsed() / 2).clamp(ASK_EVERY, LONGEST_PAUSE);
                tokio::time::sleep(pause.min(left)).await;
                vault.refresh().await?;
                // The agent that began a new epoch has made this check too, or is the writer
                // itself.
                if current_epoch(vault.head()).is_none_or(|now| now.epoch != epoch.epoch) {
                    break;
                }
            }
        }
    }
    Ok(None)
}

/// When an object was stored, and the present time, by the store's clock. For an object that has no
/// name of its own, `sealed_ms` counts.
async fn store_times(vault: &Vault, (epoch, number): Place, sealed_ms: i64) -> Option<(i64, i64)> {
    let access = vault.access();
    let stored = access.store().head(&access.names().log(epoch, number)).await;
    Some((stored.map_or(sealed_ms, |object| object.modified_ms), access.store_time_ms().await?))
}
