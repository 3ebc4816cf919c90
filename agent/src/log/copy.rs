//! Tells a full cluster from a copy of its disks. Neither grants a lease, and neither may ever
//! write, but their processes have started at different times.
//!
//! A cluster whose members have all restarted, or have no `/metrics`, looks like a copy too. So
//! this refusal is not kept, and does not hold for the command `reclaim`.

use super::rival;
use crate::context::Context;
use crate::etcd::voters::Voters;
use holdfast_api::client::Client;
use holdfast_vault::access::AccessError;
use holdfast_vault::care::Report;
use holdfast_vault::chain::ChainError;
use holdfast_vault::{Vault, status};

/// Why an agent writes neither the log nor snapshots.
pub(crate) const MAY_BE_COPY: &str = "etcd has the alarm NOSPACE, and its /metrics show none of \
     the processes that the last writer of the log has seen, so one of two clusters may be a copy. \
     Stop the agent of any rehearsal. In the right cluster, run `holdfast reclaim`, or else \
     `holdfast backup --take-over`";

/// Whether another agent has written the log, and no member is known to have a process that it has
/// seen. A cluster must not get in by failing to answer.
#[holdfast_vault::boxed(?Send)]
pub(crate) async fn is_possible(
    context: &Context,
    client: &Client,
    vault: &Vault,
) -> Result<bool, ChainError> {
    if !rival::is_possible(vault, &context.shared.lock().state) {
        return Ok(false);
    }
    let stored = match status::read(vault.access()).await {
        Err(AccessError::Store(error)) if error.is_temporary() => return Err(error.into()),
        Err(_) => return Ok(true),
        Ok(status) => Report::of(&status).unwrap_or_default().started_ms,
    };
    let etcd = &context.config.etcd;
    let voters =
        async { Voters::find(etcd, client, client.serving().await?.0, etcd.dial_timeout).await };
    let Ok(voters) = voters.await else { return Ok(true) };
    let own = voters.start_times(etcd).await;
    Ok(!stored.iter().any(|(id, started_ms)| own.get(id) == Some(&Some(*started_ms))))
}
