//! `holdfast setup`: from a control-plane node without backups to one whose agent runs.
//!
//! Nothing but a new key is written before the checks have passed, so that a mistyped address
//! leaves no configuration behind. No file is overwritten, and each step is skipped if it is done.
//!
//! `setup` creates no vault for a node that has backed up before, because an attacker may have
//! deleted that node's vault.

mod sheet;
mod variables;

pub(super) use variables::stores_of;

use super::access::{CredentialsArgument, DEFAULT_CONFIG, connect, given};
use super::consent::{self, Consent};
use super::document::Document;
use super::{creation, failure, random_token, runtime};
use anyhow::{Context, anyhow, bail, ensure};
use clap::Args;
use holdfast_agent::Config;
use holdfast_agent::config::detect::{detect, quoted};
use holdfast_agent::config::{machine, sandbox};
use holdfast_agent::daemon::preflight::{Finding, on_this_machine, over_the_network, unsupported};
use holdfast_agent::daemon::socket::{Answer, Request, ask};
use holdfast_agent::vaults::VaultPlace;
use holdfast_kube::encryption::keys_in;
use holdfast_policies::outcome::{self, Failure, Kind, Outcome, Permit};
use holdfast_restore::control_plane::files::{Disk, Files, Planned, absolute, private_file};
use holdfast_restore::control_plane::layout::Layout;
use holdfast_restore::drill::{DrillRequest, drill};
use holdfast_restore::point;
use holdfast_restore::recover::installation::Agent;
use holdfast_restore::recover::journal::{self, destination};
use holdfast_restore::server::ServerProgram;
use holdfast_vault::Vault;
use holdfast_vault::access::sha256;
use holdfast_vault::format::hex;
use holdfast_vault::store::Address;
use holdfast_vault::store::doctor::Verdict;
use serde_json::{Value, json};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use tokio::runtime::Runtime;

const UNIT: &str = "holdfast-agent";
/// The folder of the file that lets the agent's unit write to a vault in a directory.
const DROP_INS: &str = "/etc/systemd/system/holdfast-agent.service.d";
const OTHER_LOGIN: &str =
    "To give etcd a password or other certificates, see docs/guide/plain-etcd.md";

/// Arguments of `holdfast setup`.
#[derive(Args)]
pub(crate) struct SetupArguments {
    /// The vault's address: s3://bucket/prefix, az://container/prefix, gs://bucket/prefix or
    /// file:///path [default: from /etc/holdfast/agent.yaml]
    url: Option<OsString>,
    /// The same address as an option
    #[arg(long, value_name = "URL", conflicts_with = "url")]
    to: Option<OsString>,
    /// The recovery sheet of the first node, or your own EncryptionConfiguration [default: a new
    /// key]
    #[arg(long, value_name = "FILE", env = "HOLDFAST_KEYS")]
    keys: Option<PathBuf>,
    /// The cluster, if the vault holds several
    #[arg(long)]
    cluster: Option<String>,
    /// A name for the cluster, if the vault is new
    #[arg(long, value_parser = creation::parse_name)]
    name: Option<String>,
    /// Where to write the recovery sheet [default: holdfast-recovery.yaml, unless --keys opens an
    /// existing vault]
    #[arg(long, value_name = "FILE")]
    sheet: Option<PathBuf>,
    #[command(flatten)]
    packs: creation::PacksArgument,
    #[command(flatten)]
    credentials: CredentialsArgument,
}

/// Writes the planned files that are not there.
fn write(files: &mut Planned, _: &Permit) -> anyhow::Result<()> {
    for file in std::mem::take(&mut files.writes.0).values().filter(|it| !files.disk.has(&it.path))
    {
        journal::write(&files.disk, file, &destination(&files.disk, &file.path)?)?;
        outln!("Wrote {}", file.path);
    }
    Ok(())
}

impl SetupArguments {
    /// The node's configuration; a new one is planned in `files`.
    fn config(&self, files: &mut Planned) -> anyhow::Result<Config> {
        let word = self.url.as_deref().or(self.to.as_deref());
        let address = word.map(given).transpose()?;
        if let Some(config) = super::access::default_config()? {
            let own = config.vault.address()?;
            if let Some(other) = address.filter(|it| *it != own) {
                bail!("{DEFAULT_CONFIG} names the vault {own}, not {other}; change or remove it");
            }
            ensure!(
                self.cluster.is_none() || self.cluster == config.vault.cluster_id,
                "{DEFAULT_CONFIG} does not name that cluster: set vault.clusterId there, or leave out --cluster"
            );
            outln!("Using {DEFAULT_CONFIG} as it is.");
            return Ok(config);
        }
        let address = address.context("give the vault's address, such as s3://backups/prod")?;
        if let (Address::Local(path), Some(word)) = (&address, word) {
            let word = word.to_string_lossy();
            ensure!(
                word.starts_with('/') || word.starts_with("file:"),
                "write s3://{word} for a bucket, or an absolute path for a directory"
            );
            ensure!(
                !sandbox::hides(path),
                "the agent's unit does not see {}: choose a directory such as /srv/vault",
                path.display()
            );
        }
        let url = address.to_string();
        let found = detect(&files.disk, &machine::host(), (&url, self.cluster.as_deref()));
        let found = found.map_err(|why| anyhow!(why))?;
        outln!("Found {}.", found.kind);
        files.put(private_file(DEFAULT_CONFIG, found.text.as_str()));
        Ok(Config::parse(found.text, Path::new(DEFAULT_CONFIG))?)
    }

    /// Where the recovery sheet is written. A further node needs none.
    fn sheet(&self, is_new: bool) -> Option<String> {
        let default = (is_new || self.keys.is_none()).then(|| "holdfast-recovery.yaml".into());
        self.sheet.clone().or(default).map(|path| absolute(&path))
    }

    /// Checks the configuration, makes what is missing of key and vault, and opens that. Returns
    /// whether it is new.
    async fn open(
        &self,
        config: &mut Config,
        files: &mut Planned,
        (outcome, permit): (&Outcome, &Permit),
    ) -> anyhow::Result<(Vault, bool)> {
        let own =
            config.vault.encryption_config.clone().context("setup needs an encrypted vault")?;
        let (is_new, stores) = (creation::lacks_vault(config).await?, creation::stores(config)?);
        super::place::check_outside(&own, &stores).context("vault.encryptionConfig")?;
        if let Some(sheet) = self.sheet(is_new) {
            super::place::check_outside(sheet.as_ref(), &stores).context("--sheet")?;
        }
        match &self.keys {
            Some(path) => {
                let keys = Disk::own()
                    .read(&absolute(path))
                    .with_context(|| path.display().to_string())?;
                let given = keys_in(&keys.content);
                let is_same = |known: &[u8]| {
                    known == keys.content || !given.is_empty() && keys_in(known) == given
                };
                ensure!(
                    files.content(&absolute(&own)).is_none_or(|it| is_same(&it)),
                    "{} has other keys than {}: remove it if it opens no vault, or leave out --keys",
                    own.display(),
                    path.display()
                );
                files.put(private_file(&absolute(&own), keys.content.to_vec()));
                config.vault.encryption_config =
                    Some(if own.exists() { own } else { path.clone() });
            }
            None if own.exists() => {}
            None if is_new => {
                let mut key = Planned::on(Disk::own());
                key.put(private_file(&absolute(&own), creation::new_keys()?.as_bytes()));
                write(&mut key, permit)?;
            }
            None => bail!(
                "{} has a vault: give the recovery sheet of the first node as --keys",
                config.vault.address()?
            ),
        }
        let is_detected = files.writes.has(DEFAULT_CONFIG);
        check(config, outcome).await.map_err(|error| match is_detected {
            true => failure::reword(&error, |text| format!("{text}. {OTHER_LOGIN}")),
            false => error,
        })?;
        let place = VaultPlace::configured(&config.vault, &super::access::env())?;
        let vault = match is_new {
            true => {
                let name = creation::cluster_name(self.name.as_deref(), config)?;
                creation::create(
                    &place,
                    self.packs.options(&place, name),
                    (Some(config), None),
                    outcome,
                )
                .await?
            }
            false => Vault::open(place.store(false)?, place.options()).await?,
        };
        outln!("{} the vault at {}", if is_new { "Created" } else { "Opened" }, place.address);
        Ok((vault, is_new))
    }
}

async fn check(config: &Config, outcome: &Outcome) -> anyhow::Result<()> {
    let mut findings = on_this_machine(config);
    findings.extend(over_the_network(config, &connect(), &random_token()?).await);
    outcome.extend(findings.iter().filter(|it| !it.lacks_vault()).filter_map(Finding::caveat));
    consent::show(outcome);
    let has_passed = findings.iter().all(|it| it.verdict != Verdict::Fail);
    ensure!(has_passed, Failure::Configuration.because("a check has failed"));
    Ok(())
}

/// Whether systemctl has done it. In a chroot it ignores the command, and exits with 0.
fn systemctl(words: &[&str]) -> bool {
    Command::new("systemctl").args(words).output().is_ok_and(|output| {
        output.status.success() && !String::from_utf8_lossy(&output.stderr).contains("ignoring")
    })
}

/// Plans the unit, which systemd must be there to start.
fn plan_agent(config: &Config, files: &mut Planned, outcome: &Outcome) -> anyhow::Result<Agent> {
    let agent = Agent::plan(files, &machine::host(), DEFAULT_CONFIG)?;
    ensure!(
        !agent.has_unit
            || Path::new("/run/systemd/system").is_dir()
            || systemctl(&["daemon-reload"]),
        "systemd does not run on this machine, so nothing was set up. Use `holdfast config init` \
         and `holdfast backup --init`, and let your service manager run `holdfast agent`"
    );
    if let Address::Local(path) = config.vault.address()? {
        outcome.add(
            Kind::SettingAdvice,
            "a vault in a directory is lost with this machine, unless that is mounted from elsewhere",
        );
        let path = quoted(&format!("-{}", path.display())).replace('%', "%%");
        let file = format!("{DROP_INS}/vault-{}.conf", hex(&sha256(path.as_bytes())[..4]));
        files.put(private_file(&file, format!("[Service]\nReadWritePaths={path}\n")));
    }
    Ok(agent)
}

/// A running agent reads the proxy's variables only when it starts.
fn apply_proxy(agent: &Agent, outcome: &Outcome) {
    let kind = Kind::AgentEnvironment;
    if !agent.has_unit {
        outcome.add(kind, "the agent's pod gets a proxy only from `env` in its manifest");
    } else if systemctl(&["is-active", UNIT]) && !systemctl(&["restart", UNIT]) {
        let text = format!("cannot restart the agent with the proxy; see `journalctl -u {UNIT}`");
        outcome.add(kind, text);
    }
}

/// Adds what the backups of this configuration would leave out.
async fn note_omissions(config: &Config, outcome: &Outcome) {
    if config.control_plane.is_none() {
        let text = format!(
            "only etcd's data is backed up, so a new machine needs your own copies of the \
             certificates and settings. `controlPlane: {{}}` in {DEFAULT_CONFIG} stores them"
        );
        outcome.add(Kind::SettingAdvice, text);
    }
    if let Some(Finding { verdict, detail, advice, .. }) = unsupported(config).await {
        let kind =
            if verdict == Verdict::Fail { Kind::EtcdUnsupported } else { Kind::SettingAdvice };
        outcome.add(kind, format!("{detail}; {advice}"));
    }
}

/// With an external etcd, the API server's key comes with a further node.
fn awaits_api_server(config: &Config) -> Option<outcome::Answer> {
    let layout = Layout::find(&config.node_disk(), &machine::host());
    let is_only_etcd = layout.etcd.is_some() && layout.api_server().is_none();
    (config.control_plane.is_some() && is_only_etcd).then_some(outcome::Answer::EtcdNode)
}

async fn prove(config: &Config, vault: &mut Vault, outcome: &Outcome) -> anyhow::Result<()> {
    vault.refresh().await?;
    let selected = point::select(vault.chain(), None).await?;
    let server = config.drill.as_ref().and_then(|it| it.server_binary.as_deref());
    let parent = config.drill.as_ref().map_or(&config.state_directory, |it| &it.directory);
    let request =
        DrillRequest::new(selected.peek().number, ServerProgram::named_or_bundled(server), parent);
    let kubernetes = super::drill::configured(Some(config));
    let report =
        drill(vault, &DrillRequest { selected, record: true, kubernetes, ..request }).await?;
    let report = outcome.take(report.answered_by(&Vec::from_iter(awaits_api_server(config))));
    outln!("{report}");
    ensure!(report.passed(), Failure::Damaged.because("the snapshot does not restore"));
    Ok(())
}

pub(crate) fn run(arguments: &SetupArguments, outcome: &Outcome) -> anyhow::Result<Document> {
    let is_printed = arguments.sheet.as_deref() == Some("-".as_ref());
    anyhow::ensure!(
        !is_printed,
        "the sheet has the key, and is never printed: give --sheet a file"
    );
    let (_lock, runtime) = (journal::lock()?, runtime()?);
    let mut files = Planned::on(Disk::own());
    let mut config = arguments.config(&mut files)?;
    config.vault.credentials = arguments.credentials.or(config.vault.credentials)?;
    let agent = plan_agent(&config, &mut files, outcome)?;
    let proxy = variables::plan(&config, &mut files, outcome)?;
    runtime.block_on(note_omissions(&config, outcome));
    let permit = consent::permit(outcome, Consent::Implied)?;
    let (mut vault, is_new) =
        runtime.block_on(arguments.open(&mut config.clone(), &mut files, (outcome, &permit)))?;
    let has_new_proxy = proxy.add()?;
    write(&mut files, &permit)?;
    if let Some(path) = &agent.binary {
        agent.install_binary(&destination(&files.disk, path)?)?;
        outln!("Wrote {path}");
    }
    if has_new_proxy {
        apply_proxy(&agent, outcome);
    }
    let sheet = arguments.sheet(is_new);
    let advice =
        sheet.as_ref().map(|path| sheet::write(path, &config, &vault, outcome)).transpose()?;

    let started = start(&config, &mut vault, (&agent, &runtime), outcome);
    // The sheet holds the key, whether or not the agent runs.
    advice.iter().flatten().for_each(|text| outln!("\n{text}"));
    let fields = json!({
        "vault": vault.store().address(),
        "created": is_new,
        "fingerprint": vault.fingerprint(),
        "sheet": sheet,
        "backup": started.as_ref().ok(),
    });
    Ok(Document::object(fields).failed_with(started.err()))
}

/// Takes a backup, tests it, and starts the agent. Returns that backup as JSON.
fn start(
    config: &Config,
    vault: &mut Vault,
    (agent, runtime): (&Agent, &Runtime),
    outcome: &Outcome,
) -> anyhow::Result<Value> {
    // An agent from an earlier attempt may run with a configuration that has been corrected since.
    let reload = Request::Reload { file: config.path.clone() };
    if let Ok(Answer::Refused(reason)) = runtime.block_on(ask(&config.state_directory, &reload)) {
        let text = format!(
            "the running agent keeps its earlier configuration: {reason}. Restart the agent, and \
             run this again"
        );
        outcome.add(Kind::AgentNotReloaded, text);
    }
    let backup = super::agent::once(config.clone(), false, outcome)?;
    runtime.block_on(async {
        prove(config, vault, outcome).await?;
        agent.start().await?;
        agent.back_up(false).await.context("the agent is enabled, but takes no backups")
    })?;
    outln!("The agent runs, and has taken a snapshot of its own.");
    Ok(backup)
}
