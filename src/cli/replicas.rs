//! Reads the replicas of the vault that a command works on.

use super::access::VaultPlace;
use super::describe;
use holdfast_agent::vaults;
use holdfast_vault::Vault;
use std::time::Duration;

/// A replica that is away must not hold up the answer.
pub(super) const TIMEOUT: Duration = Duration::from_secs(20);

/// The replicas, if `place` is the vault of a configuration.
pub(super) fn of(place: &VaultPlace) -> anyhow::Result<Vec<vaults::VaultPlace>> {
    let own = place
        .configured
        .as_ref()
        .filter(|vault| !place.is_past() && vault.store_number(&place.place.address) == Some(0));
    Ok(own.map(|vault| place.place.replicas(vault)).transpose()?.unwrap_or_default())
}

/// What `look` finds in a replica of `vault`, or why the replica cannot be read.
pub(super) async fn read<T>(
    vault: &Vault,
    replica: &vaults::VaultPlace,
    look: impl AsyncFnOnce(&Vault) -> anyhow::Result<T>,
) -> Result<T, String> {
    let reading = async { look(&open(vault, replica).await?).await };
    match tokio::time::timeout(TIMEOUT, reading).await {
        Ok(found) => found.map_err(|error| describe(&error)),
        Err(_) => Err("it did not answer in time".to_owned()),
    }
}

/// Opens the cluster of `vault` in another store.
pub(super) async fn open(vault: &Vault, replica: &vaults::VaultPlace) -> anyhow::Result<Vault> {
    let opened = vaults::candidates::open_in(replica, vault.access().cluster()).await;
    opened.map_err(anyhow::Error::from_boxed)
}
