//! Repairs the vault from its replicas.

use crate::context::Context;
use crate::vaults::{self, damage};
use holdfast_policies::health::{Check, Observation, Subject};
use holdfast_restore::evidence::object_name;
use holdfast_vault::Vault;
use holdfast_vault::log::Log;
use std::error::Error;

/// The result of asking all replicas.
#[derive(Debug, Default)]
pub(super) struct Repair {
    /// The number of objects that are sound again.
    pub(super) objects: usize,
    /// Whether a replica could not be asked, so that a later attempt may bring more.
    pub(super) is_incomplete: bool,
}

/// Brings back what the vault has lost. `log` knows which parts of the revision log are lost.
#[holdfast_vault::boxed(?Send)]
pub(super) async fn from_replicas(context: &Context, vault: &Vault, log: &Log) -> Repair {
    let mut repair = Repair::default();
    for (number, address) in (1..).zip(&context.config.vault.replicas) {
        match from_replica(context, vault, number, log).await {
            Ok(names) if names.is_empty() => {}
            Ok(names) => {
                tracing::warn!(
                    replica = address,
                    objects = names.len(),
                    first = names[0],
                    "Repaired the vault from a replica."
                );
                end_findings(context, vault, &names);
                repair.objects += names.len();
            }
            Err(error) => {
                tracing::warn!(replica = address, %error, "Cannot repair the vault from this replica.");
                repair.is_incomplete = true;
            }
        }
    }
    repair
}

async fn from_replica(
    context: &Context,
    vault: &Vault,
    store_number: usize,
    log: &Log,
) -> Result<Vec<String>, Box<dyn Error>> {
    let which = (store_number, vault.access().cluster());
    let opening = vaults::open_cluster(&context.config, &context.env, which);
    let replica = tokio::time::timeout(vaults::REPLICA_TIMEOUT, opening).await??;
    Ok(vault.repair_from(&replica, log).await?)
}

/// Ends the damage that this agent and others have recorded for these objects.
fn end_findings(context: &Context, vault: &Vault, repaired: &[String]) {
    let (chain, at) = (vault.chain(), damage::stamp(vault.chain()));
    let mut current = context.shared.lock();
    let is_repaired = |known: &mut damage::DamagedObject| {
        object_name(chain, &known.id).is_some_and(|name| repaired.contains(&name))
    };
    let ended = Vec::from_iter(current.state.damaged.extract_if(.., is_repaired));
    let passed = |id| Observation::passed(Check::Integrity, Subject::Object(id), at);
    current.state.observe(ended.into_iter().map(|known| passed(known.id)));
    current.update_damage(chain);
    context.shared.changed.notify_one();
}
