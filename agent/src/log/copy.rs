//! Tells a full cluster from a copy of its disks. Neither grants a lease, and neither may ever
//! write, but their processes have started at different times.

use crate::admission::has_other_writer;
use crate::context::Context;
use crate::etcd::voters::Voters;
use holdfast_api::client::Client;
use holdfast_vault::access::AccessError;
use holdfast_vault::care::Report;
use holdfast_vault::chain::ChainError;
use holdfast_vault::{Vault, status};

/// Whether this cluster may be a copy: another agent has written the log, and none of the etcd
/// processes that it saw is known to run here. A cluster that fails to answer may be a copy too.
#[holdfast_vault::boxed(?Send)]
pub(super) async fn is_possible(
    context: &Context,
    client: &Client,
    vault: &Vault,
) -> Result<bool, ChainError> {
    if !has_other_writer(vault.head(), &context.shared.lock().state) {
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
