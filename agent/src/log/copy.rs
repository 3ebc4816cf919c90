//! Tells a full cluster from a copy of its disks. Neither grants a lease, and neither may ever
//! write, but their processes have started at different times.
//!
//! A cluster whose members have all restarted looks like a copy too. So this refusal is not kept,
//! and does not hold for a person's backup or `reclaim`.

use crate::context::Context;
use crate::etcd::voters::Voters;
use holdfast_api::client::Client;
use holdfast_vault::access::AccessError;
use holdfast_vault::care::Report;
use holdfast_vault::chain::ChainError;
use holdfast_vault::{Vault, status};

/// Why an agent writes neither the log nor scheduled snapshots.
pub(crate) const MAY_BE_COPY: &str = "etcd has the alarm NOSPACE, and the last writer of the log \
     has seen other processes of etcd, so one of two clusters may be a copy. Stop the agent of any \
     rehearsal, and run `holdfast reclaim` in the right cluster";

/// Whether each member that can be compared has another process than the vault's status names,
/// or that status is lost.
#[holdfast_vault::boxed(?Send)]
pub(crate) async fn has_other_processes(
    context: &Context,
    client: &Client,
    vault: &Vault,
) -> Result<bool, ChainError> {
    let stored = match status::read(vault.access()).await {
        Err(AccessError::Store(error)) if error.is_temporary() => return Err(error.into()),
        Err(_) => return Ok(true),
        Ok(status) => Report::of(&status).unwrap_or_default().started_ms,
    };
    let etcd = &context.config.etcd;
    let voters =
        async { Voters::find(etcd, client, client.serving().await?.0, etcd.dial_timeout).await };
    // A cluster must not get in by failing to answer.
    let Ok(voters) = voters.await else { return Ok(!stored.is_empty()) };
    let own = voters.start_times(etcd).await;
    let are_equal = own.iter().filter_map(|(id, own)| Some(*stored.get(id)? == (*own)?));
    Ok(are_equal.max() == Some(false))
}
