//! Repairs a vault that does not open or takes no backups: copies wrapped keys and commits from a
//! replica, rebuilds the root, and bridges a gap that no replica fills.

use super::{OpenError, VaultPlace, open, with_witness};
use crate::config::Config;
use crate::env::Env;
use holdfast_vault::chain::Witness;
use holdfast_vault::init::{VaultError, VaultOptions};
use holdfast_vault::log::Log;
use holdfast_vault::{Store, Vault};
use std::error::Error;
use std::time::Duration;

/// How long opening a replica may take. One that is away must not hold up the alarm.
pub(crate) const REPLICA_TIMEOUT: Duration = Duration::from_secs(20);

/// Opens the vault for a writer. If a loss prevents that, repairs it first. A vault whose gap
/// cannot be bridged is opened all the same, and refuses every write.
///
/// # Errors
/// See [`OpenError`].
#[holdfast_vault::boxed(?Send)]
pub async fn open_or_repair(
    config: &Config,
    env: &Env,
    witness: Option<&Witness>,
) -> Result<Vault, OpenError> {
    let mut opened = open(config, env, witness).await;
    let is_root_lost = match &opened {
        Err(OpenError::Vault(error)) if error.may_be_loss() => error.is_root_lost(),
        Ok(vault) if !vault.chain().gaps().is_empty() => false,
        _ => return opened,
    };
    if repair(config, env, witness, is_root_lost).await? {
        opened = open(config, env, witness).await;
    }
    let mut vault = opened?;
    if let Err(error) = bridge_gap(config, &mut vault).await {
        tracing::warn!(%error, "Cannot bridge the gap in the vault's chain.");
    }
    Ok(vault)
}

/// Bridges a gap in the chain. A replica is left alone unless a configuration file names it as the
/// vault, because a commit of its own would end its updates.
async fn bridge_gap(config: &Config, vault: &mut Vault) -> Result<(), VaultError> {
    let marker = vault.access().names().replica();
    if !vault.chain().gaps().is_empty()
        && (config.has_file() || !vault.store().exists(&marker).await?)
    {
        vault.bridge_gap().await?;
    }
    Ok(())
}

/// Repairs the vault from its replicas, and rebuilds a lost root. `true`: the vault may open now.
async fn repair(
    config: &Config,
    env: &Env,
    witness: Option<&Witness>,
    is_root_lost: bool,
) -> Result<bool, OpenError> {
    let place = VaultPlace::configured(&config.vault, env)?;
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
    if is_root_lost {
        match Vault::rebuild_root(store, options()?).await {
            Ok(_) => tracing::warn!("The vault's root object was lost or damaged; wrote it again."),
            Err(VaultError::RootIntact { .. }) => {}
            Err(error) => tracing::info!(%error, "Cannot write the vault's root object again."),
        }
    }
    // Another thread may have written the root.
    Ok(is_root_lost || is_changed)
}

/// Copies what the vault's own chain needs, and wraps its data keys anew if the replica is too old
/// to have their wraps. Gives the number of copied objects; `None`: there is no vault to repair.
async fn repair_from(
    replica: &Vault,
    store: Store,
    options: VaultOptions,
) -> Result<Option<usize>, Box<dyn Error>> {
    let Some(mut vault) = replica.lend_keys(store, options).await? else { return Ok(None) };
    let log = Log::list_ends(vault.chain()).await?;
    let copied = vault.repair_from(replica, &log).await?;
    if !vault.replace_lost_wraps().await? {
        return Err("the vault has retired all keys in this node's key file".into());
    }
    Ok(Some(copied.len()))
}
