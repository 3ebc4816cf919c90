//! The recovery point of each store, read from that store itself.

use crate::cli::replicas;
use holdfast_agent::vaults::VaultPlace;
use holdfast_restore::readiness::StorePoint;
use holdfast_vault::Vault;
use holdfast_vault::log::recovery_point;

/// The vault's own store first.
pub(super) async fn points(vault: &Vault, replicas: &[VaultPlace]) -> Vec<StorePoint> {
    let point = recovery_point(vault.chain()).await.map_err(|error| error.to_string());
    let mut points = vec![StorePoint { address: vault.store().address().to_owned(), point }];
    for replica in replicas {
        let look = async |copy: &Vault| Ok(recovery_point(copy.chain()).await?);
        let point = replicas::read(vault, replica, look).await;
        points.push(StorePoint { address: replica.address.to_string(), point });
    }
    points
}
