//! Writes what keeps a vault from opening: its wrapped keys from a replica, and its root.

use super::{ConnectKms, OpenError, VaultPlace, open, with_witness};
use crate::config::Config;
use holdfast_vault::chain::Witness;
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
#[holdfast_vault::boxed(?Send)]
pub async fn open_or_repair(
    config: &Config,
    connect: &ConnectKms,
    witness: Option<&Witness>,
) -> Result<Vault, OpenError> {
    let error = match open(config, connect, witness).await {
        Err(OpenError::Vault(error)) if error.may_be_loss() => error,
        opened => return opened,
    };
    match repair(config, connect, witness, &error).await? {
        true => open(config, connect, witness).await,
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
    let mut is_changed = false;
    for replica in place.replicas(&config.vault)? {
        // A replica may be behind what this node has seen.
        let opening = replica.open(VaultOptions { witness: None, ..options()? });
        let opened = tokio::time::timeout(REPLICA_TIMEOUT, opening).await;
        let replica = &replica.address;
        let source = match opened.map_err(Box::<dyn Error>::from).and_then(|opened| Ok(opened?)) {
            Ok(source) => source,
            Err(error) => {
                tracing::info!(%replica, %error, "Cannot read this replica.");
                continue;
            }
        };
        match repair_from(&source, store.clone(), options()?).await {
            Ok(None) => continue,
            Ok(Some(objects)) => {
                tracing::warn!(%replica, objects, "Repaired the vault from a replica.");
            }
            Err(error) => {
                tracing::warn!(%replica, %error, "Cannot repair the vault from this replica.");
            }
        }
        is_changed = true;
    }
    if error.is_root_lost() {
        match Vault::rebuild_root(store, options()?).await {
            Ok(_) => tracing::warn!("The vault's root object was lost or damaged; wrote it again."),
            Err(VaultError::RootIntact { .. }) => {}
            Err(error) => tracing::info!(%error, "Cannot write the vault's root object again."),
        }
    }
    // Another thread may have written the root.
    Ok(error.is_root_lost() || is_changed)
}

/// Copies what the vault's own chain needs, and wraps its seeds anew if the replica is too old to
/// have their wraps. Gives the number of copied objects; `None`: there is no vault to repair.
async fn repair_from(
    replica: &Vault,
    store: Store,
    options: VaultOptions,
) -> Result<Option<usize>, Box<dyn Error>> {
    let Some(mut vault) = replica.lend_seeds(store, options).await? else { return Ok(None) };
    let log = Log::list_ends(vault.chain()).await?;
    let copied = vault.repair_from(replica, &log).await?;
    if !vault.replace_lost_wraps().await? {
        return Err("the vault has retired all keys in this node's key file".into());
    }
    Ok(Some(copied.len()))
}
