//! `holdfast backup`: one run of the agent, with its configuration or with one made of flags.

use super::access::{CredentialsArgument, DEFAULT_CONFIG, env};
use super::logging::{self, LogArguments};
use super::target::{TargetArguments, path_in, user_state_directory};
use super::{agent, creation, failure, place, runtime};
use crate::cli::document::Document;
use anyhow::{Context, bail, ensure};
use clap::Args;
use holdfast_agent::Config;
use holdfast_agent::config::LogConfig;
use holdfast_agent::vaults::{self, OpenError, VaultPlace};
use holdfast_policies::outcome::{Failure, Outcome};
use holdfast_vault::chain::ChainError;
use holdfast_vault::ownership::create_private_folders;
use holdfast_vault::{Vault, VaultError};
use std::path::PathBuf;

/// The part of the log filter that leaves out the result, which the command prints itself.
const NO_RESULT: &str = "holdfast_agent::daemon::jobs::backup=off,holdfast_agent::context=off";

/// Arguments of `holdfast backup`.
#[derive(Args)]
#[command(
    after_help = "Without --to, this is `holdfast agent --once`: it uses the configuration, \
    and asks the agent if that runs. With --to, it uses neither, keeps its state in \
    ~/.local/state/holdfast, and leaves old snapshots to `holdfast vault prune`."
)]
pub(crate) struct BackupArguments {
    /// Create the vault if there is none, and for a new vault a missing key file
    #[arg(long)]
    init: bool,
    /// With --init: a name for the cluster
    #[arg(long, requires = "init", value_parser = creation::parse_name)]
    name: Option<String>,
    #[command(flatten)]
    packs: creation::PacksArgument,
    /// Back up this cluster although the vault holds the history of another one, or is a copy. The
    /// old history stays restorable. If the history is the same, give up the fallback chains that
    /// the cluster may not continue
    #[arg(long)]
    take_over: bool,
    /// The agent's configuration [default: /etc/holdfast/agent.yaml] [env: HOLDFAST_CONFIG]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    credentials: CredentialsArgument,
    #[command(flatten)]
    target: TargetArguments,
}

pub(crate) fn run(
    arguments: &BackupArguments,
    log: &LogArguments,
    outcome: &Outcome,
) -> anyhow::Result<Document> {
    super::memory::return_freed(super::memory::Keep::Frames);
    let mut config = arguments.config()?;
    config.vault.credentials = arguments.credentials.or(config.vault.credentials)?;
    // The default level is meant for a daemon.
    let is_default = config.log.level == LogConfig::default().level;
    let level = format!("{NO_RESULT},{}", if is_default { "warn" } else { &config.log.level });
    logging::start(log, Some(&LogConfig { level, ..config.log }));
    if arguments.init || !config.has_file() {
        let vault = runtime()?.block_on(arguments.open(&config, outcome))?;
        if !config.has_file() {
            place::remember(&config.vault.address()?, &config.state_directory);
            config.state_directory.push(vault.access().cluster().to_string());
        }
    }
    // Some errors advise a change in this directory, whose name the user cannot guess.
    let own = (!config.has_file()).then(|| config.state_directory.clone());
    let fields = agent::once(config, arguments.take_over, outcome).map_err(|error| match own {
        Some(path) => {
            failure::reword(&error, |text| format!("{text} (state directory: {})", path.display()))
        }
        None => error,
    })?;
    Ok(Document::object(fields))
}

impl BackupArguments {
    fn config(&self) -> anyhow::Result<Config> {
        if self.target.to.is_none() {
            let named = self.config.clone().or_else(|| path_in("HOLDFAST_CONFIG"));
            return match Config::load(named.as_deref().unwrap_or(DEFAULT_CONFIG.as_ref())) {
                Err(error) if error.is_missing() && named.is_none() => {
                    bail!(Failure::Configuration.because(format!(
                        "{DEFAULT_CONFIG} does not exist. Give --config, or name the vault as in \
                     `holdfast backup --to ./vault --keys keys.yaml --init`"
                    )))
                }
                loaded => Ok(loaded?),
            };
        }
        // As a conflict in clap, this would switch off the rule that other flags need --to.
        ensure!(
            self.config.is_none(),
            Failure::Configuration.because("give either --config or --to")
        );
        let (draft, login) = self.target.draft()?;
        let mut config = draft.for_one_backup()?;
        config.etcd.login = login;
        config.state_directory = user_state_directory(&config.vault.url)?;
        let parent = config.state_directory.with_file_name("");
        create_private_folders(&parent).with_context(|| {
            format!("cannot create {} (XDG_STATE_HOME chooses another place)", parent.display())
        })?;
        Ok(config)
    }

    /// Opens the vault, or with `--init` creates it.
    async fn open(&self, config: &Config, outcome: &Outcome) -> anyhow::Result<Vault> {
        let address = config.vault.address()?;
        let lacks_vault = creation::lacks_vault(config).await;
        let opened = vaults::open_or_repair(config, &env(), None).await;
        if opened.is_err() && lacks_vault? {
            let text = format!("{address} has no vault; add --init to create one");
            ensure!(self.init, Failure::NoVault.because(text));
            return self.create(config, outcome).await;
        }
        if let Some(file) = config.vault.encryption_config.as_ref().filter(|_| self.init) {
            ensure!(
                file.try_exists().unwrap_or(true),
                Failure::WrongKey.because(format!(
                    "{address} has a vault already, which no new key would open, and {} does not \
                 exist; give the key file of that vault",
                    file.display()
                ))
            );
        }
        let vault = match opened {
            // An interrupted --init leaves a vault without a cluster, which a second one completes.
            Err(OpenError::Vault(
                error @ (VaultError::Cluster { .. } | VaultError::Chain(ChainError::Empty { .. })),
            )) if self.init && !config.state_directory.exists() => {
                return self.create(config, outcome).await.map_err(|_| error.into());
            }
            opened => opened?,
        };
        ensure!(
            config.has_file()
                || self.take_over
                || !vault.store().exists(&vault.access().names().replica()).await?,
            Failure::Refused.because(format!(
                "{address} is a replica, and a backup to it would end its updates; give the vault \
                 itself, or make this the vault with --take-over"
            ))
        );
        if let Some(name) = self.name.as_ref().filter(|name| *name != vault.cluster_name()) {
            bail!(Failure::Refused.because(format!(
                "{address} has a vault already, for the cluster {} and not for {name}; choose \
                 another address",
                vault.cluster_label()
            )));
        }
        Ok(vault)
    }

    async fn create(&self, config: &Config, outcome: &Outcome) -> anyhow::Result<Vault> {
        let name = creation::cluster_name(self.name.as_deref(), config)?;
        let keys = config.vault.encryption_config.as_deref();
        if let Some(file) = keys.filter(|file| !file.exists()) {
            place::check_outside(file, &creation::stores(config)?)?;
            creation::write_new(file, &creation::new_keys()?)?;
            outln!("Wrote a new key to {}", file.display());
        }
        let place = VaultPlace::configured(&config.vault, &env())?;
        place.providers.check_wraps(place.providers.unsealed())?;
        let vault = creation::create(
            &place,
            self.packs.options(&place, name),
            (Some(config), keys),
            outcome,
        )
        .await?;
        outln!("Created a vault at {}", place.address);
        match vault.is_unsealed() {
            true => outln!("This vault is NOT ENCRYPTED."),
            false => outln!(
                "Keep a copy of the key file elsewhere, away from this machine and from the vault. \
                 Without the key, nobody can read the backups."
            ),
        }
        Ok(vault)
    }
}
