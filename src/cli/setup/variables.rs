//! `agent.env`: the store's credentials and the proxy that `setup` has used, for the agent's unit.
//! No line of an existing file is changed.

use crate::cli::access::DEFAULT_CONFIG;
use anyhow::Context;
use holdfast_agent::Config;
use holdfast_agent::config::{VaultConfig, credentials};
use holdfast_policies::document::read_variables;
use holdfast_policies::outcome::{Kind, Outcome};
use holdfast_restore::control_plane::files::{Files, Planned, resolve};
use holdfast_restore::recover::installation::plan_credentials;
use holdfast_vault::store::{Address, Environment, locate};
use std::fs::{File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use zeroize::Zeroizing;

/// The vault and its replicas.
pub(in crate::cli) fn stores_of(config: &VaultConfig) -> Vec<Address> {
    let urls = [&config.url].into_iter().chain(&config.replicas);
    urls.map_while(|url| locate::from_config(url.as_ref(), &config.folder).ok()).collect()
}

/// How the agent gets this shell's proxy.
pub(super) enum Proxy {
    /// There is none, or the agent keeps its own.
    Unchanged,
    /// It is in the planned file.
    Planned,
    /// The existing file lacks these lines.
    Missing(Zeroizing<String>),
}

impl Proxy {
    /// Adds the missing lines. Returns whether the proxy is new to the agent.
    pub(super) fn add(&self) -> anyhow::Result<bool> {
        if let Proxy::Missing(lines) = self {
            let path = resolve(DEFAULT_CONFIG, credentials::FILE);
            append(&path, lines).with_context(|| format!("cannot add the proxy to {path}"))?;
            outln!("Added this shell's proxy to {path}");
        }
        Ok(!matches!(self, Proxy::Unchanged))
    }
}

/// Plans a new file, or looks at the existing one.
pub(super) fn plan(
    config: &Config,
    files: &mut Planned,
    outcome: &Outcome,
) -> anyhow::Result<Proxy> {
    let path = resolve(DEFAULT_CONFIG, credentials::FILE);
    let environment =
        config.vault.credentials.environment().without_home(&stores_of(&config.vault));
    let proxy = environment.proxy_as_file();
    if !files.has(&path) {
        // Beside a vault in a directory, webhooks and replicas still need the proxy.
        let is_local = matches!(config.vault.address()?, Address::Local(_));
        let text = if is_local { proxy.clone() } else { environment.as_file() };
        if !text.is_empty() {
            for warning in plan_credentials(files, &path, &text) {
                outcome.add(Kind::CredentialsUnfit, warning);
            }
        }
        return Ok(if proxy.is_empty() { Proxy::Unchanged } else { Proxy::Planned });
    }
    let text = files.text(&path);
    let mut known = text.as_ref().map(|text| read_variables(text)).unwrap_or_default();
    for (name, _) in known.iter().filter(|(name, file)| Environment::names_hidden_file(name, file))
    {
        let text = format!("the agent's unit cannot see the file that {name} in {path} names");
        outcome.add(Kind::AgentEnvironment, text);
    }
    if proxy.is_empty() {
        return Ok(Proxy::Unchanged);
    }
    text.with_context(|| format!("cannot read {path}"))?;
    known.retain(|(name, _)| Environment::is_proxy(name));
    known.sort();
    if known.is_empty() {
        return Ok(Proxy::Missing(proxy));
    }
    if known != read_variables(&proxy) {
        let text = format!("the agent keeps the proxy in {path}; this shell has another");
        outcome.add(Kind::AgentEnvironment, text);
    }
    Ok(Proxy::Unchanged)
}

/// Closes the file to other users first, since a proxy's URL may hold a password.
fn append(path: &str, lines: &str) -> io::Result<()> {
    let mut file = File::options().append(true).open(path)?;
    file.set_permissions(Permissions::from_mode(file.metadata()?.permissions().mode() & 0o770))?;
    write!(file, "\n{lines}")?;
    file.sync_all()
}
