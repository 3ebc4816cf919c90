//! `agent.env`: the store's credentials and the proxy that `setup` has used, for the agent's unit.
//! No line of an existing file is changed.

use crate::cli::access::DEFAULT_CONFIG;
use anyhow::Context;
use holdfast_agent::Config;
use holdfast_agent::config::{VaultConfig, credentials};
use holdfast_policies::document::read_variables;
use holdfast_restore::control_plane::files::{Files, Planned, resolve};
use holdfast_restore::recover::installation::plan_credentials;
use holdfast_vault::store::{Address, Environment, locate};
use std::fs::{File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;

/// The vault and its replicas.
pub(in crate::cli) fn stores_of(config: &VaultConfig) -> Vec<Address> {
    let urls = [&config.url].into_iter().chain(&config.replicas);
    urls.map_while(|url| locate::from_config(url.as_ref(), &config.folder).ok()).collect()
}

/// Plans a new file, or adds the proxy to a file that names none. Returns whether the proxy is new
/// to the agent.
pub(super) fn provide(config: &Config, files: &mut Planned) -> anyhow::Result<bool> {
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
                errln!("Warning: {warning}.");
            }
        }
        return Ok(!proxy.is_empty());
    }
    let text = files.text(&path);
    let mut known = text.as_ref().map(|text| read_variables(text)).unwrap_or_default();
    for (name, _) in known.iter().filter(|(name, file)| Environment::names_hidden_file(name, file))
    {
        errln!("Warning: the agent's unit cannot see the file that {name} in {path} names.");
    }
    if !proxy.is_empty() {
        text.with_context(|| format!("cannot read {path}"))?;
        known.retain(|(name, _)| Environment::is_proxy(name));
        known.sort();
        if !known.is_empty() {
            if known != read_variables(&proxy) {
                errln!("Warning: the agent keeps the proxy in {path}; this shell has another.");
            }
            return Ok(false);
        }
        append(&path, &proxy).with_context(|| format!("cannot add the proxy to {path}"))?;
        outln!("Added this shell's proxy to {path}");
    }
    Ok(!proxy.is_empty())
}

/// Closes the file to other users first, since a proxy's URL may hold a password.
fn append(path: &str, lines: &str) -> io::Result<()> {
    let mut file = File::options().append(true).open(path)?;
    file.set_permissions(Permissions::from_mode(file.metadata()?.permissions().mode() & 0o770))?;
    write!(file, "\n{lines}")?;
    file.sync_all()
}
