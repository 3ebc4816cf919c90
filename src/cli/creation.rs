//! Creates vaults, key files and configurations, and overwrites none.

use super::access::env;
use super::consent::{self, Consent};
use super::place::{check_outside, check_unused};
use anyhow::{Context, bail, ensure};
use base64::Engine;
use holdfast_agent::Config;
use holdfast_agent::vaults::VaultPlace;
use holdfast_policies::outcome::{Failure, Kind, Outcome};
use holdfast_vault::format::ROOT_NAME;
use holdfast_vault::ownership::create_private_folders;
use holdfast_vault::store::Address;
use holdfast_vault::{Vault, VaultOptions};
use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::Path;
use zeroize::Zeroizing;

/// Whether a new vault packs its log.
#[derive(clap::Args)]
pub(super) struct PacksArgument {
    /// Create a vault without packs, which older agents can use; its revision log is larger and
    /// lasts 35 days at most
    #[arg(long)]
    no_packs: bool,
}

impl PacksArgument {
    /// The options that create a cluster of this name.
    pub(super) fn options(&self, place: &VaultPlace, name: Option<String>) -> VaultOptions {
        VaultOptions { name, packs_log: !self.no_packs, ..place.options() }
    }
}

pub(super) fn parse_name(name: &str) -> Result<String, String> {
    Vault::check_cluster_name(name).map(|()| name.to_owned())
}

/// The name for the cluster of a new vault. The configuration must select that cluster.
pub(super) fn cluster_name(given: Option<&str>, config: &Config) -> anyhow::Result<Option<String>> {
    match (given, config.vault.cluster_id.as_deref()) {
        (Some(name), Some(selected)) if name != selected => {
            bail!("--name is {name}, but --cluster or vault.clusterId selects {selected}")
        }
        (name, selected) => {
            name.or(selected).map(parse_name).transpose().map_err(anyhow::Error::msg)
        }
    }
}

pub(super) async fn is_empty(place: &VaultPlace) -> anyhow::Result<bool> {
    Ok(place.address.is_missing_folder() || !place.store(false)?.exists(ROOT_NAME).await?)
}

/// Whether the configured address has no vault. It is an error if this machine remembers one.
pub(super) async fn lacks_vault(config: &Config) -> anyhow::Result<bool> {
    let place = VaultPlace::keyless(&config.vault, &env())?;
    let is_new = is_empty(&place).await?;
    if is_new {
        check_unused(&place.address, Some(config))?;
    }
    Ok(is_new)
}

/// Creates a vault, but not over what is left of a deleted one. `config` and `keys` are the files
/// that name it and open it.
pub(super) async fn create(
    place: &VaultPlace,
    options: VaultOptions,
    (config, keys): (Option<&Config>, Option<&Path>),
    outcome: &Outcome,
) -> anyhow::Result<Vault> {
    keys.map_or(Ok(()), |keys| check_outside(keys, std::slice::from_ref(&place.address)))?;
    if is_empty(place).await? {
        check_unused(&place.address, config)?;
    }
    let store = place.store(true)?;
    if !store.exists(ROOT_NAME).await?
        && let Some(hidden) = place.hidden(&store).await
        // Another run may have created the vault during the search.
        && !store.exists(ROOT_NAME).await?
    {
        // What is left of it would be taken for a vault that lacks only its root.
        let is_gone = store.folders("c").await?.is_empty();
        let text = format!("choose another prefix, since there is a vault here: {hidden}");
        ensure!(is_gone, Failure::Refused.because(text));
        outcome.add(Kind::VaultHidden, format!("there was a vault here before: {hidden}"));
    }
    consent::permit(outcome, Consent::Implied)?;
    Ok(Vault::init(store, options).await?)
}

/// The vault of a configuration, and its replicas.
pub(super) fn stores(config: &Config) -> anyhow::Result<Vec<Address>> {
    Ok([vec![config.vault.address()?], config.vault.replica_addresses()?].concat())
}

/// A key file with a new key.
pub(super) fn new_keys() -> anyhow::Result<Zeroizing<String>> {
    let mut key = Zeroizing::new([0; 32]);
    getrandom::fill(&mut *key).context("cannot read random bytes from the system")?;
    let key = Zeroizing::new(base64::engine::general_purpose::STANDARD.encode(key.as_slice()));
    let start = "\
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
  - resources: [\"*.*\"]
    providers:
      - aesgcm:
          keys:
            - name: holdfast-1
              secret: ";
    Ok(Zeroizing::new([start, &key, "\n"].concat()))
}

/// Writes a private file that does not exist yet. It is whole and on disk when this returns.
pub(super) fn write_new(path: &Path, text: &str) -> anyhow::Result<()> {
    let write = || {
        let folder = std::path::absolute(path)?.with_file_name("");
        create_private_folders(&folder)?;
        let mut file = tempfile::NamedTempFile::new_in(&folder)?;
        file.write_all(text.as_bytes())?;
        file.as_file().sync_all()?;
        file.persist_noclobber(path)?;
        File::open(folder)?.sync_all()
    };
    match write() {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            let text = format!("{} exists already, and was not changed", path.display());
            bail!(Failure::Refused.because(text))
        }
        written => written.with_context(|| format!("cannot write {}", path.display())),
    }
}

/// Prints something new that is stored nowhere, also with `--quiet`, and leaves no copy of it.
pub(super) fn print_new(text: &str) -> anyhow::Result<()> {
    let (mut unbuffered, _) = super::output::data().into_parts();
    let written = unbuffered.write_all(text.as_bytes()).and_then(|()| unbuffered.flush());
    let failed =
        |error| Failure::Output.because(format!("cannot write to standard output: {error}"));
    Ok(written.map_err(failed)?)
}
