//! Writes what keeps a vault from opening: its wrapped keys from a replica, and its root.

use super::{ConnectKms, OpenError, VaultPlace, open_knowing, with_witness};
use crate::config::Config;
use holdfast_vault::chain::{Chain, Witness};
use holdfast_vault::init::{VaultError, VaultOptions};
use holdfast_vault::log::Log;
use holdfast_vault::{Store, Vault};
use std::error::Error;
use std::time::Duration;

/// A replica that is away must not hold up the alarm.
pub(crate) const REPLICA_TIMEOUT: Duration = Duration::from_secs(20);

/// Opens the vault for a writer. If a loss prevents that, repairs it first.
///
/// # Errors
/// See [`OpenError`].
#[doc(hidden)]
#[holdfast_vault::boxed(?Send)]
pub async fn open_or_repair(
    config: &Config,
    connect: &ConnectKms,
    witness: Option<&Witness>,
    known: Option<Chain>,
) -> Result<Vault, OpenError> {
    let error = match open_knowing(config, connect, witness, known).await {
        Err(OpenError::Vault(error)) if error.may_be_loss() => error,
        opened => return opened,
    };
    match repair(config, connect, witness, &error).await? {
        true => open_knowing(config, connect, witness, None).await,
        false => Err(error.into()),
    }
}

/// `true`: the vault may open now.
async fn repair(
    config: &Config,
    connect: &ConnectKms,
    witness: Option<&Witness>,
    error: &VaultError,
) -> Result<bool, OpenError> {
    let place = VaultPlace::configured(&config.vault, connect)?;
    let store = place.store(false)?;
    let options = || with_witness(place.options(), witness);
    let mut sources = Vec::new();
    for replica in place.replicas(&config.vault)? {
        // A replica may be behind what this node has seen.
        match return_wraps(&replica, VaultOptions { witness: None, ..options()? }, &store).await {
            Ok(source) => sources.extend(source),
            Err(error) => {
                tracing::info!(replica = %replica.address, %error, "Cannot read this replica.");
            }
        }
    }
    if error.is_root_lost() {
        match Vault::rebuild_root(store, options()?).await {
            Ok(_) => tracing::warn!("The vault's root object was lost or damaged; wrote it again."),
            Err(error) => tracing::info!(%error, "Cannot write the vault's root object again."),
        }
    }
    for source in &sources {
        let replica = source.store().address();
        match return_rest(source, &place, options()?).await {
            Ok(objects) => tracing::warn!(replica, objects, "Repaired the vault from a replica."),
            Err(error) => {
                tracing::warn!(replica, %error, "Cannot repair the vault from this replica.");
            }
        }
    }
    // Another thread may have written the root.
    Ok(error.is_root_lost() || !sources.is_empty())
}

/// Gives the replica if it had wraps that the vault lacked.
async fn return_wraps(
    replica: &VaultPlace,
    options: VaultOptions,
    vault: &Store,
) -> Result<Option<Vault>, Box<dyn Error>> {
    let replica = tokio::time::timeout(REPLICA_TIMEOUT, replica.open(options)).await??;
    Ok((replica.return_wraps_to(vault).await? > 0).then_some(replica))
}

/// Copies what else the vault's own chain needs. Gives the number of objects.
async fn return_rest(
    replica: &Vault,
    vault: &VaultPlace,
    options: VaultOptions,
) -> Result<usize, Box<dyn Error>> {
    let vault = vault.open(options).await?;
    let log = Log::list_ends(vault.chain()).await?;
    Ok(vault.repair_from(replica, &log).await?.len())
}
