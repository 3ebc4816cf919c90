//! `holdfast config init`: writes the daemon's configuration from the flags of `holdfast backup`.

use crate::cli::access::{DEFAULT_CONFIG, connect};
use crate::cli::creation::{lacks_vault, write_new};
use crate::cli::setup::HIDDEN;
use crate::cli::target::{TargetArguments, user_state_directory};
use crate::cli::{describe, runtime};
use anyhow::ensure;
use clap::Args;
use holdfast_agent::config::credentials::Credentials;
use holdfast_agent::{Config, vaults};
use holdfast_restore::plan::shell_line;
use holdfast_vault::Vault;
use holdfast_vault::store::Address;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// Where holdfast-agent.service may write.
const WRITABLE: [&str; 2] = ["/srv/vault", "/var/lib/holdfast"];

/// Arguments of `holdfast config init`.
#[derive(Args)]
#[command(mut_arg("to", |flag| flag.required(true)), mut_arg("password", |flag| flag.hide(true)))]
pub(crate) struct InitArguments {
    /// The file to write, or - to print it; an existing file is never replaced [default:
    /// /etc/holdfast/agent.yaml for root, else ./agent.yaml]
    #[arg(long, value_name = "FILE", env = "HOLDFAST_CONFIG")]
    config: Option<PathBuf>,
    #[command(flatten)]
    target: TargetArguments,
}

pub(super) fn run(arguments: &InitArguments) -> anyhow::Result<ExitCode> {
    let (mut draft, login) = arguments.target.draft()?;
    ensure!(
        login.is_none(),
        "a configuration holds no password: put it into a file, and give --password-file"
    );
    let is_root = rustix::process::geteuid().is_root();
    let usual = Path::new(if is_root { DEFAULT_CONFIG } else { "agent.yaml" });
    let file = arguments.config.as_deref().unwrap_or(usual);
    let is_printed = file == Path::new("-");
    let is_for_unit = std::path::absolute(file)? == Path::new(DEFAULT_CONFIG);
    let mut given = draft.for_one_backup()?;
    given.vault.credentials = Credentials::beside(&file.with_file_name(""));
    match runtime()?.block_on(existing_vault(&given)) {
        Ok(vault) => vault.iter().for_each(|vault| draft.keep_policy_of(vault)),
        Err(error) => errln!(
            "Warning: if the vault has snapshots already, set `retention` before the first backup. \
             Its policy cannot be read: {}",
            describe(&error)
        ),
    }
    let vault = given.vault;
    if !(is_for_unit || is_printed && is_root) {
        let subject = format!("agent {} {}", vault.url, vault.cluster_id.unwrap_or_default());
        draft.top.set_path("stateDirectory", Some(&user_state_directory(&subject)?))?;
    }
    let text = draft.for_daemon();
    let config = Config::parse(&text, file)?;
    if is_printed {
        print!("{text}");
        return Ok(ExitCode::SUCCESS);
    }
    write_new(file, &text)?;
    let (name, kept) = (file.display(), config.agent_policy().retention);
    outln!("Wrote {name}. With it, a backup deletes all snapshots except {kept}.");
    outln!("Take a first backup, and then start the agent:");
    if is_for_unit {
        outln!("  holdfast backup --init\n  holdfast setup");
        warn_of_unit_limits(&config)?;
    } else {
        let flag = shell_line(&["--config".to_owned(), file.display().to_string()]);
        outln!("  holdfast backup --init {flag}\n  holdfast agent {flag}");
    }
    Ok(ExitCode::SUCCESS)
}

/// Without a key file, the vault is yet to be created.
async fn existing_vault(config: &Config) -> anyhow::Result<Option<Vault>> {
    let has_keys = config.vault.encryption_config.as_deref().is_some_and(Path::exists);
    if !has_keys || lacks_vault(config).await? {
        return Ok(None);
    }
    Ok(Some(vaults::open(config, &connect(), None).await?))
}

/// Says what works in this shell, but will not work under holdfast-agent.service.
fn warn_of_unit_limits(Config { etcd, vault, .. }: &Config) -> anyhow::Result<()> {
    let is_below = |path: &Path, tops: &[&str]| tops.iter().any(|top| path.starts_with(top));
    let files = [&etcd.ca_file, &etcd.cert_file, &etcd.key_file, &etcd.password_file];
    let mut paths = Vec::from_iter(files.into_iter().chain([&vault.encryption_config]).flatten());
    for path in paths.iter().filter(|path| is_closed_to_unit(path)) {
        errln!(
            "Warning: the agent's unit cannot read {}, because only another user may. Make a copy \
             that belongs to root, and correct the configuration.",
            path.display()
        );
    }
    let address = vault.address()?;
    match &address {
        Address::Local(folder) if is_below(folder, &HIDDEN) => paths.push(folder),
        Address::Local(folder) if is_below(folder, &WRITABLE) => {}
        Address::Local(folder) => errln!(
            "Warning: the agent's unit may not write to the vault. Run \
             `systemctl edit holdfast-agent`, and add ReadWritePaths={} below [Service].",
            folder.display()
        ),
        _ => outln!("The unit reads the store's credentials from /etc/holdfast/agent.env."),
    }
    for path in paths.into_iter().filter(|path| is_below(path, &HIDDEN)) {
        errln!(
            "Warning: the agent's unit cannot see {}. Move it below /etc or /srv, and correct the \
             configuration.",
            path.display()
        );
    }
    Ok(())
}

/// The unit runs as root, but without the capability to ignore permissions.
fn is_closed_to_unit(path: &Path) -> bool {
    path.ancestors().filter_map(|part| part.metadata().ok()).any(|part| {
        let rights = if part.gid() == 0 { part.mode() >> 3 } else { part.mode() };
        part.uid() != 0 && rights & if part.is_dir() { 0o1 } else { 0o4 } == 0
    })
}
