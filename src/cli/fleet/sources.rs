//! The options that name the addresses and the keys of a fleet.

use crate::cli::access::{DEFAULT_CONFIG, VAULT, connect, default_config, given};
use crate::cli::consent;
use anyhow::{Context, ensure};
use clap::Args;
use holdfast_agent::Config;
use holdfast_agent::config::credentials::Credentials;
use holdfast_agent::vaults::{KeyFiles, key_files};
use holdfast_fleet::{Fleet, Keys, Source, Timings};
use holdfast_policies::outcome::Outcome;
use holdfast_vault::keys::Sealing;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The time between two full checks of a cluster.
pub(crate) const CHECK_EVERY: Duration = Duration::from_secs(300);

/// Addresses and keys.
#[derive(Args)]
pub(crate) struct FleetSources {
    /// A vault, or a bucket or folder with vaults up to five folders below it [default:
    /// HOLDFAST_FROM, or the vault and the replicas of the agent's configuration]
    #[arg(value_name = "ADDRESS")]
    addresses: Vec<OsString>,
    /// An address, as the other commands take it; can be repeated
    #[arg(long, help_heading = VAULT, value_name = "URL", conflicts_with = "addresses")]
    from: Vec<OsString>,
    /// A key file or recovery sheet, or a folder of them; can be repeated
    #[arg(long, help_heading = VAULT, value_name = "PATH", env = "HOLDFAST_KEYS")]
    keys: Vec<PathBuf>,
    /// File with a recovery key; can be repeated
    #[arg(long, help_heading = VAULT, value_name = "FILE")]
    recovery_key_file: Vec<PathBuf>,
    /// Also open vaults that were created without encryption
    #[arg(long, help_heading = VAULT)]
    unsealed: bool,
    /// File with the store's AWS_*, AZURE_* or GOOGLE_* variables: one for all addresses, or one
    /// for each in their order [default: the environment]
    #[arg(long, help_heading = VAULT, value_name = "FILE", env = "HOLDFAST_CREDENTIALS")]
    credentials: Vec<PathBuf>,
    /// The agent's configuration; supplies the addresses and keys that no option gives [default:
    /// /etc/holdfast/agent.yaml, if it exists]
    #[arg(long, help_heading = VAULT, value_name = "FILE", env = "HOLDFAST_CONFIG")]
    config: Option<PathBuf>,
    /// Greatest allowed age of the newest snapshot, such as 90m [default: from each agent's
    /// schedule, or 25h if that is unknown]
    #[arg(long, value_name = "DURATION", value_parser = holdfast_policies::duration::parse)]
    max_age: Option<Duration>,
    /// Time limit for reading one cluster; after it, the cluster is unknown
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = holdfast_policies::duration::parse)]
    timeout: Duration,
}

impl FleetSources {
    /// Reads the keys, and begins to read the clusters.
    pub(crate) fn start(
        &self,
        refresh: Option<Duration>,
        outcome: &Outcome,
    ) -> anyhow::Result<Arc<Fleet>> {
        let mut keys = Keys::default();
        let sources = self.resolve(&mut keys, outcome);
        consent::show(outcome);
        // Each request has a connection, and the usual limit of 1,024 files is too low for them.
        let limit = getrlimit(Resource::Nofile);
        _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
        let timings =
            Timings { timeout: self.timeout, refresh, check: CHECK_EVERY, max_age: self.max_age };
        Ok(Fleet::start(sources?, keys, timings))
    }

    fn resolve(&self, keys: &mut Keys, outcome: &Outcome) -> anyhow::Result<Vec<Source>> {
        self.read_keys(keys, outcome)?;
        let mut urls = [&self.addresses[..], &self.from].concat();
        urls.extend(std::env::var_os("HOLDFAST_FROM").filter(|_| urls.is_empty()));
        let mut addresses = urls.iter().map(|url| given(url)).collect::<Result<Vec<_>, _>>()?;
        let config = match &self.config {
            Some(path) => Some(Config::load(path)?),
            None if addresses.is_empty() || keys.is_empty() => default_config()?,
            None => None,
        };
        let vault = config.as_ref().map(|config| &config.vault);
        if addresses.is_empty() {
            let vault = vault.context("give an address, such as s3://bucket or a folder")?;
            addresses = [vec![vault.address()?], vault.replica_addresses()?].concat();
        }
        if keys.is_empty() {
            let vault =
                vault.context("give --keys with a key file or a folder of recovery sheets")?;
            keys.add(&key_files(vault), &connect(), outcome)?;
        }
        ensure!(
            self.credentials.len() <= 1 || self.credentials.len() == addresses.len(),
            "give --credentials once, or once for each address"
        );
        let config_file = vault.map(|_| self.config.as_deref().unwrap_or(DEFAULT_CONFIG.as_ref()));
        let sources = addresses.into_iter().enumerate().map(|(at, address)| {
            let file = self.credentials.get(at).or(self.credentials.first()).map(PathBuf::as_path);
            let usual = vault.map(|vault| vault.credentials.clone()).unwrap_or_default();
            Ok(Source {
                credentials: file.map_or(Ok(usual), Credentials::named)?,
                store_number: vault.and_then(|vault| vault.store_number(&address)).unwrap_or(0),
                flags: [path_flag("--credentials", file)?, path_flag("--config", config_file)?]
                    .concat(),
                address,
            })
        });
        sources.collect()
    }

    fn read_keys(&self, keys: &mut Keys, outcome: &Outcome) -> anyhow::Result<()> {
        let connect = connect();
        self.keys.iter().try_for_each(|path| keys.add_path(path, &connect, outcome))?;
        for path in &self.recovery_key_file {
            keys.add(
                &KeyFiles { recovery_key: Some(path.clone()), ..KeyFiles::default() },
                &connect,
                outcome,
            )?;
        }
        if self.unsealed {
            keys.add(
                &KeyFiles { sealing: Sealing::None, ..KeyFiles::default() },
                &connect,
                outcome,
            )?;
        }
        Ok(())
    }
}

/// A flag that names a file in any working directory.
pub(crate) fn path_flag(flag: &str, path: Option<&Path>) -> std::io::Result<Vec<String>> {
    let path = path.map(std::path::absolute).transpose()?;
    Ok(crate::cli::given_flags([(flag, path.map(|path| path.display().to_string()))]))
}
