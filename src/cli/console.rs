//! `holdfast console`: read-only web pages for the clusters of a fleet, or for a snapshot file.

use super::access::connect;
use super::consent;
use super::document::Document;
use super::fleet::sources::{CHECK_EVERY, FleetSources, path_flag};
use super::output::Stream;
use super::{given_flags, input, runtime};
use anyhow::ensure;
use clap::{Args, ValueEnum};
use holdfast_agent::snapshot::import::import;
use holdfast_agent::vaults;
use holdfast_console::{Backups, ExternalUrl, Level, Listen, Login, Server, Settings, Token};
use holdfast_fleet::OpenVault;
use holdfast_kube::layout::Layout;
use holdfast_policies::outcome::{Failure, Kind, Outcome};
use holdfast_restore::objects::keys;
use std::io::IsTerminal;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

const ACCESS: &str = "Access";

/// Arguments of `holdfast console`.
#[derive(Args)]
pub(crate) struct ConsoleArguments {
    #[command(flatten)]
    sources: FleetSources,
    /// Show this snapshot of etcd instead of vaults
    #[arg(long, value_name = "FILE", conflicts_with_all = ["addresses", "from", "metrics_token_file"])]
    file: Option<PathBuf>,
    /// Time between two refreshes of a cluster, from 1s to 5m
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = holdfast_policies::duration::parse)]
    refresh: Duration,
    /// The API server's EncryptionConfiguration, for the names in encrypted objects [default: the
    /// copies that the vault has]
    #[arg(long, value_name = "FILE")]
    encryption_config: Option<PathBuf>,
    /// The API server's --etcd-prefix [default: /registry, and those of OpenShift]
    #[arg(long, value_name = "PREFIX")]
    etcd_prefix: Option<String>,
    /// IP address and port; port 0 takes a free one. Any address but loopback needs --token-file,
    /// and --cert-file or --external-url
    #[arg(long, help_heading = ACCESS, value_name = "IP:PORT", default_value = "127.0.0.1:9980")]
    listen: SocketAddr,
    /// The address under which a reverse proxy serves the console, such as
    /// https://ops.example/holdfast/; needs --token-file
    #[arg(long, help_heading = ACCESS, value_name = "URL")]
    external_url: Option<ExternalUrl>,
    /// Serve HTTPS with this certificate, and only under its names
    #[arg(long, help_heading = ACCESS, value_name = "FILE", requires = "key_file")]
    cert_file: Option<PathBuf>,
    /// The certificate's private key
    #[arg(long, help_heading = ACCESS, value_name = "FILE", requires = "cert_file")]
    key_file: Option<PathBuf>,
    /// People log in with the token in this file, instead of a printed link
    #[arg(long, help_heading = ACCESS, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Serve /metrics for the bearer token in this file, which opens nothing else
    #[arg(long, help_heading = ACCESS, value_name = "FILE")]
    metrics_token_file: Option<PathBuf>,
    /// What the pages show: `status` has no keys, objects or their names [default: browse on
    /// loopback without --external-url, otherwise status]
    #[arg(long, help_heading = ACCESS, value_enum)]
    level: Option<LevelName>,
    /// Show the raw values of keys with this prefix; can be repeated
    #[arg(long, help_heading = ACCESS, value_name = "PREFIX")]
    show_values: Vec<String>,
    /// Hide the values of keys with this prefix, beside the agents' sensitivePrefixes; can be
    /// repeated
    #[arg(long, help_heading = ACCESS, value_name = "PREFIX")]
    sensitive_prefix: Vec<String>,
}

#[derive(Clone, Copy, ValueEnum)]
enum LevelName {
    Status,
    Browse,
}

pub(crate) fn run(arguments: &ConsoleArguments, outcome: &Outcome) -> anyhow::Result<Document> {
    let allowed = Duration::from_secs(1)..=CHECK_EVERY;
    ensure!(
        allowed.contains(&arguments.refresh),
        Failure::Configuration.because("--refresh must be from 1s to 5m")
    );
    let runtime = runtime()?;
    let result = runtime.block_on(async {
        let server =
            Server::bind_behind(arguments.listen(outcome)?, arguments.external_url.clone()).await?;
        let (settings, backups) = (arguments.settings()?, arguments.backups(outcome).await?);
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        consent::show(outcome);
        match &arguments.token_file {
            Some(path) => {
                errln!("Open this address, and log in with the token in {}:", path.display());
                Stream::Output.line(&server.url());
            }
            None => offer_links(server.url(), server.login())?,
        }
        tokio::select! {
            never = server.run(settings, backups) => match never {},
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
        Ok(Document::none())
    });
    // A thread may still be reading a vault.
    runtime.shutdown_background();
    result
}

/// Prints a link, and another whenever Enter is pressed.
fn offer_links(url: String, login: Arc<Login>) -> anyhow::Result<()> {
    let print = move || {
        login.new_link(super::now_ms()).map(|path| Stream::Output.line(&format!("{url}{}", *path)))
    };
    errln!("Open this link. It logs in once, within 15 minutes:");
    print()?;
    // Reading the terminal would stop a process in the background.
    let group = rustix::termios::tcgetpgrp(std::io::stdin());
    if std::io::stdin().is_terminal() && group == Ok(rustix::process::getpgrp()) {
        errln!("Enter prints a new link. Ctrl-C ends the console.");
        std::thread::spawn(move || {
            std::io::stdin().lines().map_while(Result::ok).try_for_each(|_| print())
        });
    }
    Ok(())
}

impl ConsoleArguments {
    fn listen(&self, outcome: &Outcome) -> anyhow::Result<Listen> {
        let token = |path: &Path| {
            vaults::exposure(path).inspect(|text| outcome.add(Kind::KeyFileExposed, text));
            Token::read(path)
        };
        Ok(Listen {
            address: self.listen,
            tls: self.cert_file.clone().zip(self.key_file.clone()),
            token: self.token_file.as_deref().map(token).transpose()?,
            metrics_token: self.metrics_token_file.as_deref().map(token).transpose()?,
        })
    }

    fn settings(&self) -> anyhow::Result<Settings> {
        let bytes = |all: &[String]| all.iter().map(|prefix| prefix.clone().into_bytes()).collect();
        let file = self.encryption_config.as_deref();
        let prefix = given_flags([("--etcd-prefix", self.etcd_prefix.clone())]);
        Ok(Settings {
            level: match self.level {
                Some(LevelName::Browse) => Level::Browse,
                None if self.listen.ip().is_loopback() && self.external_url.is_none() => {
                    Level::Browse
                }
                Some(LevelName::Status) | None => Level::Status,
            },
            shown_prefixes: bytes(&self.show_values),
            sensitive_prefixes: bytes(&self.sensitive_prefix),
            layout: self.etcd_prefix.as_deref().map(Layout::with_prefix).unwrap_or_default(),
            keyring: file.map(|path| keys::from_file(path, &connect())).transpose()?.map(Arc::new),
            kube_flags: [path_flag("--encryption-config", file)?, prefix].concat(),
            refresh: self.refresh,
        })
    }

    async fn backups(&self, outcome: &Outcome) -> anyhow::Result<Backups> {
        let Some(path) = &self.file else {
            return Ok(Backups::Fleet(self.sources.start(Some(self.refresh), outcome)?));
        };
        let imported = outcome.take(import(path, &std::env::temp_dir()).await?);
        let summary = input::summary(path, &imported);
        errln!("{summary}");
        let opened = OpenVault { vault: imported.vault, flags: path_flag("--file", Some(path))? };
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        Ok(Backups::File { name, summary, opened: Arc::new(opened) })
    }
}

#[cfg(test)]
mod tests {
    use crate::cli::{Arguments, Command};
    use clap::Parser;
    use holdfast_console::Level;

    #[test]
    fn other_machines_see_only_health_unless_a_flag_says_otherwise() {
        for (flags, level) in [
            ("--listen [::1]:1", Level::Browse),
            ("--external-url https://ops.example/", Level::Status),
            ("--listen 0.0.0.0:1", Level::Status),
            ("--listen 0.0.0.0:1 --level browse", Level::Browse),
        ] {
            let parsed = Arguments::parse_from(format!("holdfast console {flags}").split(' '));
            let Command::Console(arguments) = parsed.command else { panic!("another command") };
            assert_eq!(arguments.settings().unwrap().level, level, "{flags}");
        }
    }
}
