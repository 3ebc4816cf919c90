//! The options that name a vault and its keys: address and key file, or the agent's configuration.
//!
//! A restore needs the binary, the keys and the store's address, and nothing else. Keys are read
//! from files, never from arguments. Flags take precedence over environment variables, these over
//! `--config`, and that over [`DEFAULT_CONFIG`], which only supplies what is missing. A
//! recovery sheet supplies the address last, and then the vault must have its fingerprint.

use super::consent::{self, Consent};
use super::evidence::Witnesses;
use super::failure;
use super::point::PointArguments;
use anyhow::{Context, bail};
use clap::Args;
use holdfast_agent::config::credentials::Credentials;
use holdfast_agent::config::{Config, ConfigError, VaultConfig};
use holdfast_agent::env::{ConnectKms, Env};
use holdfast_agent::report::notes;
use holdfast_agent::vaults::sheet::Sheet;
use holdfast_agent::vaults::{self, KeyFiles};
use holdfast_policies::choice::Candidate;
use holdfast_policies::moment::{Direction, Moment, MomentError};
use holdfast_policies::outcome::{Answer, Caveat, Failure, Kind, Noted, Outcome};
use holdfast_restore::plan::shell_line;
use holdfast_restore::text;
use holdfast_vault::fallback::{Fallback, fallbacks};
use holdfast_vault::hidden::LogSearch;
use holdfast_vault::keys::Sealing;
use holdfast_vault::store::{Address, locate};
use holdfast_vault::{Store, Vault, VaultError};
use jiff::{Timestamp, tz::TimeZone};
use std::env;
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

/// Default path of the agent's configuration.
pub(crate) const DEFAULT_CONFIG: &str = holdfast_restore::recover::installation::AGENT_CONFIG;

/// From this age of its newest state, a vault that only a sheet names may have been replaced.
const OUTDATED_AFTER_MS: i64 = 24 * 3_600_000;

const READS_WHAT_IS_LEFT: &str = "the vault's chain of commits has a gap. Holdfast reads what is \
    left. The next backup tries to bridge the gap, and `holdfast vault check` lists the snapshots \
    that are sound";

/// Heading of these options in the help.
pub(super) const VAULT: &str = "Vault and keys";

/// The vault's address and keys.
#[derive(Args)]
pub(crate) struct VaultArguments {
    /// The vault's address: file:///path, s3://bucket/prefix, az://container/prefix or
    /// gs://bucket/prefix
    #[arg(long, help_heading = VAULT, value_name = "URL", env = "HOLDFAST_FROM")]
    from: Option<OsString>,
    /// Read an S3 bucket with versions as it was at this time, such as "2027-01-31 14:00" or
    /// "2 hours ago": for a vault that was deleted or overwritten
    #[arg(long, help_heading = VAULT, value_name = "TIME", value_parser = parse_past_time)]
    as_of: Option<Timestamp>,
    #[command(flatten)]
    keys: KeyArguments,
}

/// The file with the store's credentials.
#[derive(Args)]
pub(crate) struct CredentialsArgument {
    /// File with the store's AWS_*, AZURE_* or GOOGLE_* variables as NAME=value lines [default: the
    /// environment, else agent.env beside the agent's configuration]
    #[arg(long, help_heading = VAULT, value_name = "FILE", env = "HOLDFAST_CREDENTIALS")]
    credentials: Option<PathBuf>,
}

impl CredentialsArgument {
    /// Whether the flag or its variable names a file.
    pub(crate) fn is_given(&self) -> bool {
        self.credentials.is_some()
    }

    /// Those in the file, or else `usual`.
    pub(crate) fn or(&self, usual: Credentials) -> anyhow::Result<Credentials> {
        Ok(self.credentials.as_deref().map_or(Ok(usual), Credentials::named)?)
    }
}

/// Milliseconds count here, so a time in the form of RFC 3339 is taken as it is.
fn parse_past_time(text: &str) -> Result<Timestamp, MomentError> {
    let moment = || Moment::read(text, Timestamp::now(), &TimeZone::system(), Direction::Back);
    text.parse().or_else(|_| moment().map(|moment| moment.timestamp()))
}

/// The keys that open a vault.
#[derive(Args)]
pub(crate) struct KeyArguments {
    /// The vault's key file, or its recovery sheet, which also supplies the address
    #[arg(long, help_heading = VAULT, value_name = "FILE", env = "HOLDFAST_KEYS")]
    keys: Option<PathBuf>,
    /// File with the recovery key, as printed by `vault init --recovery`; opens the vault without
    /// any other key
    #[arg(long, help_heading = VAULT, value_name = "FILE")]
    recovery_key_file: Option<PathBuf>,
    /// The agent's configuration; supplies the address, keys and cluster that no option gives
    /// [default: /etc/holdfast/agent.yaml, if it exists]
    #[arg(long, help_heading = VAULT, value_name = "FILE", env = "HOLDFAST_CONFIG")]
    config: Option<PathBuf>,
    /// The cluster in the vault, by name, id or the id's first digits; only needed if the vault
    /// holds several clusters
    #[arg(long, help_heading = VAULT, value_name = "CLUSTER")]
    cluster: Option<String>,
    /// Open a vault that was created without encryption
    #[arg(long, help_heading = VAULT)]
    unsealed: bool,
    #[command(flatten)]
    credentials: CredentialsArgument,
}

/// The vault that a command works on.
pub(crate) struct VaultPlace {
    /// Address, keys, cluster.
    pub(crate) place: vaults::VaultPlace,
    /// The agent's configuration, if it belongs to this vault.
    pub(crate) config: Option<Config>,
    /// That at [`DEFAULT_CONFIG`], if it names this store and is only evidence here.
    pub(super) unasked: Option<Config>,
    /// Why that file gives no evidence.
    invalid_config: Option<ConfigError>,
    /// The configuration's stores, also if another address was given.
    pub(crate) configured: Option<VaultConfig>,
    /// The file with its keys.
    pub(crate) key_file: Option<PathBuf>,
    /// The configuration file that supplied what no flag gave.
    config_file: Option<PathBuf>,
    as_of: Option<Timestamp>,
    /// The key file, if that is a recovery sheet.
    sheet: Option<Sheet>,
    /// Whether only that sheet has given the address.
    is_named_by_sheet: bool,
    /// The fingerprint that the vault must have.
    pub(crate) fingerprint: Option<String>,
    /// Whether every object must be read under its own name, and not from a cache.
    pub(crate) is_drilled: bool,
    /// Set when the vault is opened, if it lacks a commit that this machine has seen.
    pub(super) rollback: OnceLock<Candidate>,
}

impl VaultArguments {
    /// These options as flags again.
    pub(crate) fn flags(&self) -> Vec<String> {
        let (keys, path) = (&self.keys, |path: &PathBuf| super::repeated_path(path));
        let flags = [
            ("--from", self.from.as_ref().map(|it| it.to_string_lossy().into_owned())),
            ("--as-of", self.as_of.map(|it| it.to_string())),
            ("--keys", keys.keys.as_ref().map(path)),
            ("--recovery-key-file", keys.recovery_key_file.as_ref().map(path)),
            ("--credentials", keys.credentials.credentials.as_ref().map(path)),
            ("--config", keys.config.as_ref().map(path)),
            ("--cluster", keys.cluster.clone()),
        ];
        let unsealed = keys.unsealed.then(|| "--unsealed".to_owned());
        super::given_flags(flags).into_iter().chain(unsealed).collect()
    }

    /// One of the options that a variable can give too, if the command line has given it.
    pub(crate) fn typed_flag(&self) -> Option<&'static str> {
        let KeyArguments { keys, config, credentials, .. } = &self.keys;
        let text = |path: &Option<PathBuf>| path.clone().map(OsString::from);
        let all = [
            ("--from", "HOLDFAST_FROM", self.from.clone()),
            ("--keys", "HOLDFAST_KEYS", text(keys)),
            ("--config", "HOLDFAST_CONFIG", text(config)),
            ("--credentials", "HOLDFAST_CREDENTIALS", text(&credentials.credentials)),
        ];
        let mut typed = all.into_iter().filter(|it| it.2.is_some() && it.2 != env::var_os(it.1));
        typed.next().map(|it| it.0)
    }

    /// Finds the vault and reads its keys.
    pub(crate) fn resolve(&self, outcome: &Outcome) -> anyhow::Result<VaultPlace> {
        let mut place = self.keys.resolve(self.from.as_deref(), outcome)?;
        if self.as_of.is_some() {
            // The agent's notes and its replicas are about the present.
            (place.config, place.unasked, place.invalid_config) = (None, None, None);
            place.as_of = self.as_of;
        }
        Ok(place)
    }
}

impl KeyArguments {
    /// The key files that the options name, or else the configuration.
    fn key_files(&self, vault: Option<&VaultConfig>, outcome: &Outcome) -> KeyFiles {
        let mut files = vault.map(vaults::key_files).unwrap_or_default();
        if self.unsealed {
            files.sealing = Sealing::None;
        }
        if let Some(missing) = files.encryption_config.take_if(|configured| {
            self.recovery_key_file.is_some() && self.keys.is_none() && !configured.exists()
        }) {
            let text = format!("{} does not exist: using only the recovery key", missing.display());
            outcome.add(Kind::KeyFileMissing, text);
        }
        let files = KeyFiles {
            encryption_config: self.keys.clone().or(files.encryption_config.take()),
            recovery_key: self.recovery_key_file.clone(),
            ..files
        };
        files.exposures().for_each(|text| outcome.add(Kind::KeyFileExposed, text));
        files
    }

    fn no_address(&self) -> String {
        let give =
            "(--from s3://bucket/prefix or file:///path; for `vault init` as its first argument)";
        match self.keys {
            Some(_) => format!(
                "no vault was named: give its address {give}. The key file does not supply it: a \
                 recovery sheet has the lines `# Vault ADDRESS` and `# Fingerprint TEXT`, each \
                 with one word after the name. {DEFAULT_CONFIG} does not exist"
            ),
            None => format!(
                "no vault was named and {DEFAULT_CONFIG} does not exist: give the vault's address \
                 {give}, --keys with its recovery sheet, or --config with the agent's configuration"
            ),
        }
    }

    /// Finds the vault and reads its keys. `url` takes precedence over the configuration's address.
    pub(crate) fn resolve(
        &self,
        url: Option<&OsStr>,
        outcome: &Outcome,
    ) -> anyhow::Result<VaultPlace> {
        let has_keys = self.keys.is_some() || self.recovery_key_file.is_some() || self.unsealed;
        let mut unasked = Ok(None);
        let (mut config, config_file) = match &self.config {
            Some(path) => (Some(Config::load(path)?), Some(path.clone())),
            None if url.is_some() && has_keys => {
                unasked = default_config();
                (None, None)
            }
            None => (default_config()?, Some(DEFAULT_CONFIG.into())),
        };
        let vault = config.as_ref().map(|config| config.vault.clone());
        let configured = vault.as_ref().map(VaultConfig::address);
        let sheet = self.keys.as_deref().and_then(Sheet::read);
        let naming = sheet.as_ref().filter(|_| url.is_none() && configured.is_none());
        let url = url.or(naming.map(|sheet| sheet.address.as_ref()));
        let address = match (url.map(given).transpose()?, configured) {
            (Some(given), Some(configured)) => {
                // For another vault than its own, only the keys of the default file are used.
                let is_other = configured.is_ok_and(|configured| configured != given);
                if is_other && self.config.is_none() {
                    unasked = Ok(config.take());
                }
                given
            }
            (Some(given), None) => given,
            (None, Some(configured)) => configured?,
            (None, None) => bail!(Failure::Configuration.because(self.no_address())),
        };
        let files = self.key_files(vault.as_ref(), outcome);
        let usual = vault.as_ref().map(|vault| vault.credentials.clone()).unwrap_or_default();
        let configured = config.as_ref().and_then(|config| config.vault.cluster_id.clone());
        let is_named_by_sheet = naming.is_some();
        // The sheet's fingerprint is that of its own cluster.
        let naming = naming.filter(|_| self.cluster.is_none());
        let configured = configured.or_else(|| naming?.cluster.clone());
        let place = vaults::VaultPlace {
            store_number: vault
                .as_ref()
                .and_then(|vault| vault.store_number(&address))
                .unwrap_or(0),
            address,
            providers: files.providers(&connect())?,
            cluster: self.cluster.clone().or(configured),
            upload_limit: None,
            env: env(),
            credentials: self.credentials.or(usual)?,
        };
        let (unasked, invalid_config) = match unasked {
            Ok(it) => (it.filter(|it| it.vault.store_number(&place.address).is_some()), None),
            // A user who may not read it knows as much as on any other machine.
            Err(error) if error.is_forbidden() => (None, None),
            Err(error) => (None, Some(error)),
        };
        Ok(VaultPlace {
            unasked,
            invalid_config,
            is_drilled: false,
            rollback: OnceLock::new(),
            fingerprint: naming.map(|sheet| sheet.fingerprint.clone()),
            sheet,
            is_named_by_sheet,
            place,
            config,
            config_file: config_file.filter(|_| vault.is_some()),
            configured: vault,
            key_file: files.encryption_config,
            as_of: None,
        })
    }
}

/// The configuration at [`DEFAULT_CONFIG`], if it exists.
pub(crate) fn default_config() -> Result<Option<Config>, ConfigError> {
    match Config::load(Path::new(DEFAULT_CONFIG)) {
        Ok(config) => Ok(Some(config)),
        Err(error) if error.is_missing() => Ok(None),
        Err(error) => Err(error),
    }
}

/// Parses an address from the command line. An error names `HOLDFAST_FROM` if the address came from
/// there.
pub(crate) fn given(url: &OsStr) -> anyhow::Result<Address> {
    let address = locate::from_argument(url);
    match env::var_os("HOLDFAST_FROM").is_some_and(|from| from == url) {
        true => address.context("HOLDFAST_FROM"),
        false => Ok(address?),
    }
}

/// This machine's clock, stores and KMS plugins.
pub(crate) fn env() -> Env {
    Env::system(connect())
}

/// Returns the function that connects to KMS plugins.
pub(crate) fn connect() -> ConnectKms {
    Arc::new(holdfast_kms::connect)
}

impl VaultPlace {
    /// Opens the vault for a command that is about what the store holds.
    pub(crate) async fn open(&self, outcome: &Outcome) -> anyhow::Result<Vault> {
        Ok(outcome.take(self.open_vault().await?.answered_by(&[Answer::Inventory])))
    }

    /// Opens the vault for a command that reads the state `which`, or the history up to it.
    pub(crate) async fn open_for(
        &self,
        which: &PointArguments,
        outcome: &Outcome,
    ) -> anyhow::Result<Vault> {
        let mut vault = self.open_vault().await?;
        // A drill searches all of the log, and a name answers what is hidden.
        if !self.is_drilled && which.answers().is_empty() {
            let hidden = VaultPlace::hidden(vault.peek(), LogSearch::Missing).await;
            vault = vault.with(hidden.obstacle().cloned());
        }
        let answers = which.answers_to(&vault, vault.peek().chain()).await;
        Ok(outcome.take(vault.answered_by(&answers)))
    }

    /// The configuration that knows this machine's agent, whether or not the command uses it.
    pub(super) fn agent_config(&self) -> Option<&Config> {
        self.config.as_ref().or(self.unasked.as_ref())
    }

    /// A vault that was moved keeps its fingerprint at both addresses, and an old sheet names the
    /// one that gets no more backups. Only a person can tell that from a cluster that is long down.
    async fn doubt_of_sheet(&self, vault: &Vault) -> anyhow::Result<Option<String>> {
        if !self.is_named_by_sheet || self.is_past() {
            return Ok(None);
        }
        let newest_ms = super::point::newest_state_ms(vault.chain()).await?;
        let age_ms = newest_ms.map(|newest_ms| super::now_ms().saturating_sub(newest_ms));
        let address = Some(vault.store().address().to_owned());
        let flags = [("--from", address), ("--cluster", self.place.cluster.clone())];
        Ok(age_ms.filter(|age_ms| *age_ms >= OUTDATED_AFTER_MS).map(|age_ms| {
            format!(
                "the vault that the recovery sheet names has had no backup for {}, so the sheet \
                 may be outdated. If the vault was moved or replaced, give its new address with \
                 --from. If this is the right vault, add {}",
                text::span(age_ms),
                shell_line(&super::given_flags(flags))
            )
        }))
    }

    /// Whether the bucket is read as it was earlier.
    pub(crate) fn is_past(&self) -> bool {
        self.as_of.is_some()
    }

    /// Looks for objects of `vault` that a bucket with versions hides.
    pub(crate) async fn hidden(vault: &Vault, search: LogSearch) -> Noted<()> {
        let mut noted = Noted::new(());
        // With a gap, they were looked for when the vault was opened.
        if !vault.chain().gaps().is_empty() {
            return noted;
        }
        let (hidden, removed) =
            tokio::join!(vault.chain().hidden(search), vault.removed_clusters());
        for other in removed.unwrap_or_default() {
            let text = format!(
                "this vault had another chain, whose commits are gone. If that is not intended: \
                 holdfast vault check --cluster {other}"
            );
            noted.add(Kind::OtherChain, text);
        }
        noted.with(match hidden {
            Ok(hidden) => hidden.map(|hidden| Caveat::new(Kind::HiddenObjects, hidden)),
            Err(error) => {
                let text = format!("cannot search for deleted objects: {error}");
                Some(Caveat::new(Kind::VersionsUnknown, text))
            }
        })
    }

    /// Opens the vault for a command that commits.
    pub(crate) async fn open_to_write(&self, outcome: &Outcome) -> anyhow::Result<Vault> {
        if self.is_past() {
            bail!(Failure::Refused.because(
"with --as-of a vault is only read; copy it to another place with `holdfast vault copy`"));
        }
        let vault = self.open(outcome).await?;
        if self.is_replica(&vault).await? {
            bail!(Failure::Refused.because(format!(
                "{} is a replica, and a commit of its own would end its updates. Run this on the \
                 vault, and the agent copies the result. If the replica is to become the vault, \
                 name it as vault.url in the agent's configuration, or run `holdfast backup --take-over`",
                self.place.address
            )));
        }
        vault.chain().check_head().await?;
        consent::permit(outcome, Consent::Unattended)?;
        Ok(vault)
    }

    /// Reports the objects that this node has found damaged to the account of a vault or replica.
    pub(crate) fn report_damage(&self, vault: &Vault) {
        if let Some(config) = &self.config {
            let chain = vault.chain();
            chain.damage().report(notes::suspects(&config.state_directory, chain));
        }
    }

    /// Whether the configuration names it as a replica or, if it does not name it, an agent has
    /// marked it as one.
    pub(crate) async fn is_replica(&self, vault: &Vault) -> anyhow::Result<bool> {
        Ok(
            match self
                .configured
                .as_ref()
                .and_then(|config| config.store_number(&self.place.address))
            {
                Some(number) => number > 0,
                None => vault.store().exists(&vault.access().names().replica()).await?,
            },
        )
    }

    /// Opens the vault, with all that this machine can tell against it.
    pub(super) async fn open_vault(&self) -> anyhow::Result<Noted<Vault>> {
        let mut options = self.place.options();
        options.fingerprint.clone_from(&self.fingerprint);
        let mut store = self.place.store(false).map_err(|error| self.with_source(error.into()))?;
        if let Some(time) = self.as_of {
            store = store.as_of(time.as_millisecond()).await?;
            errln!("Reading {} as it was at {time}.", store.address());
        }
        let witnesses =
            (!self.is_past()).then(|| Witnesses::read(&self.place.address, self.agent_config()));
        let read =
            if self.is_drilled { store.clone() } else { store.clone().keeping_small_objects() };
        let (opened, fallbacks) = tokio::join!(Vault::open(read, options), fallbacks(&store));
        let vault = match opened {
            Ok(vault) => vault,
            Err(error) => return Err(self.explain(&store, error).await),
        };
        let mut noted = Noted::new(()).with(self.other_fingerprint(&vault));
        if let Some(witnesses) = witnesses
            && let Some(lost) = witnesses.check(vault.chain()).await
        {
            noted.add(Kind::RolledBack, &self.rollback.get_or_init(|| lost).text);
        }
        if let Some(error) = &self.invalid_config {
            let text = format!(
                "a replica or this machine's agent may know of a newer state, and neither was \
                 asked: {error}. Correct that file, or name another with --config"
            );
            noted.add(Kind::EvidenceUnread, text);
        }
        // A command that only reads may be looking for the damage that this fails on.
        if let Ok(Some(doubt)) = self.doubt_of_sheet(&vault).await {
            noted.add(Kind::SheetOutdated, doubt);
        }
        vault.chain().gaps().iter().for_each(|gap| noted.add(Kind::ChainDamaged, gap));
        if !vault.chain().gaps().is_empty() {
            noted.add(Kind::ChainDamaged, READS_WHAT_IS_LEFT);
            let hidden = self.place.hidden(&store).await;
            noted = noted.with(hidden.map(|hidden| Caveat::new(Kind::HiddenObjects, hidden)));
        }
        if self.place.cluster.is_none() {
            noted = noted.with(fallback_chains(&vault, &fallbacks?));
        }
        Ok(noted.map(|()| vault))
    }

    /// A sheet is also a key file, which may serve other vaults. A typed fingerprint says which.
    fn other_fingerprint(&self, vault: &Vault) -> Option<Caveat> {
        let sheet = self.sheet.as_ref().filter(|_| vault.fallback_of().is_none())?;
        (!vault.has_fingerprint(&sheet.fingerprint)).then(|| {
            let text = format!(
                "this is not the cluster of the recovery sheet. The vault at {} has another \
                 fingerprint than {}, which was written for {}. Give that address with --from. If \
                 the file only serves as this vault's keys, delete its line `# Fingerprint`",
                vault.store().address(),
                sheet.path.display(),
                sheet.address
            );
            let is_named = self.fingerprint.is_some() || self.is_named_by_sheet;
            let answers = Vec::from_iter(is_named.then_some(Answer::Fingerprint));
            Caveat::new(Kind::OtherFingerprint, text).answered_by(&answers)
        })
    }
}

impl VaultPlace {
    /// Why the vault does not open. If it is hidden, the advice for a lost one would do harm.
    pub(crate) async fn explain(&self, store: &Store, error: VaultError) -> anyhow::Error {
        let address = store.address();
        match (self.place.hidden_by(store, &error).await, self.as_of) {
            (Some(hidden), _) => Failure::Damaged
                .because(format!("the vault at {address} does not open: {hidden}"))
                .into(),
            (None, Some(time))
                if matches!(error, VaultError::NoVault { .. } | VaultError::RootMissing { .. }) =>
            {
                let text = format!(
                    "{address} has no vault as of {time}: it was created later, or its old versions \
                     are gone"
                );
                Failure::NoVault.because(text).into()
            }
            (None, _) => self.with_source(error.into()),
        }
    }

    /// Adds the configuration file that the address or the keys came from, since a wrong vault is
    /// often a matter of configuration.
    fn with_source(&self, error: anyhow::Error) -> anyhow::Error {
        match &self.config_file {
            Some(path) => {
                let what = if self.config.is_some() { "address and keys" } else { "the keys" };
                failure::reword(&error, |text| format!("{text} ({what}: {})", path.display()))
            }
            None => error,
        }
    }
}

/// Mentions fallback chains of this cluster, because the newest snapshot may be in one of them.
fn fallback_chains(vault: &Vault, fallbacks: &[Fallback]) -> Vec<Caveat> {
    let own = fallbacks.iter().filter(|fallback| fallback.stands_for == vault.access().cluster());
    Vec::from_iter(own.map(|fallback| {
        let text = format!(
            "snapshots that were taken while the KMS was unavailable are in a separate fallback \
             chain: read them with --cluster {}",
            fallback.cluster
        );
        Caveat::new(Kind::OtherChain, text)
    }))
}
