//! The recovery point of each store, read from that store itself.

use crate::cli::access::VaultPlace;
use crate::cli::describe;
use holdfast_agent::vaults;
use holdfast_restore::readiness::StorePoint;
use holdfast_vault::log::{RecoveryPoint, recovery_point};
use holdfast_vault::{Vault, VaultError, VaultOptions};
use std::time::Duration;

/// A replica that is away must not hold up the answer.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The replicas, if `place` is the vault of a configuration.
pub(super) fn replicas(place: &VaultPlace) -> anyhow::Result<Vec<vaults::VaultPlace>> {
    let own = place
        .configured
        .as_ref()
        .filter(|vault| vault.store_number(&place.place.address) == Some(0));
    Ok(own.map(|vault| place.place.replicas(vault)).transpose()?.unwrap_or_default())
}

/// The vault's own store first.
pub(super) async fn points(vault: &Vault, replicas: &[vaults::VaultPlace]) -> Vec<StorePoint> {
    let point = recovery_point(vault.chain()).await.map_err(|error| error.to_string());
    let mut points = vec![StorePoint { address: vault.store().address().to_owned(), point }];
    for replica in replicas {
        let point = match tokio::time::timeout(TIMEOUT, of_replica(vault, replica)).await {
            Ok(point) => point.map_err(|error| describe(&error)),
            Err(_) => Err("it did not answer in time".to_owned()),
        };
        points.push(StorePoint { address: replica.address.to_string(), point });
    }
    points
}

async fn of_replica(
    vault: &Vault,
    replica: &vaults::VaultPlace,
) -> anyhow::Result<Option<RecoveryPoint>> {
    let options = VaultOptions { cluster: Some(vault.access().cluster()), ..replica.options()? };
    let no_vault = || anyhow::anyhow!("there is no vault; {}", replica.first_copy_advice());
    if replica.is_unused_folder() {
        return Err(no_vault());
    }
    let copy = match Vault::open(replica.store(false)?, options).await {
        Err(VaultError::NoVault { .. }) => return Err(no_vault()),
        opened => opened?,
    };
    Ok(recovery_point(copy.chain()).await?)
}
