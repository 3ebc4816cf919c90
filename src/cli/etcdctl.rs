//! etcdctl's connection flags and `ETCDCTL_…` variables, as the section `etcd:` of a configuration.
//!
//! The variables are read here and not by clap, since they must not count beside a configuration.

use super::grow::EtcdArguments;
use anyhow::{Context, bail, ensure};
use clap::builder::Resettable;
use clap::{Arg, Args};
use holdfast_agent::config::EtcdConfig;
use holdfast_agent::config::draft::{Draft, Section};
use holdfast_api::client::Credentials;
use holdfast_policies::outcome::Failure;
use jiff::SignedDuration;
use std::path::PathBuf;
use zeroize::Zeroizing;

const HEADING: &str = "Connection to etcd, with --to (also from ETCDCTL_* variables)";
const HEADING_WITHOUT_TO: &str =
    "Connection to etcd (also from ETCDCTL_* variables, or the configuration)";
/// The longest time limit that a backup takes.
const MAX_SECONDS: u128 = 4 * 3600;
/// Where distributions keep the CAs that they trust.
const SYSTEM_CAS: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// The connection to etcd, for a command that has `--to`.
#[derive(Args)]
#[command(
    mut_args(needing_to),
    mut_arg("endpoints", |flag| flag.help("Client URLs of the members [default: 127.0.0.1:2379]")),
    mut_arg("user", |flag| flag.value_name("NAME[:PASSWORD]"))
)]
pub(super) struct EtcdctlArguments {
    #[command(flatten, next_help_heading = HEADING)]
    common: EtcdArguments,
    /// The user's password. Other users of this machine can see it, so prefer --password-file
    #[arg(long, conflicts_with = "password_file")]
    password: Option<String>,
    /// Time limit for connecting [default: 5s]
    #[arg(long, value_name = "DURATION")]
    dial_timeout: Option<String>,
    /// Time limit for receiving the snapshot, at most 4h [default: 1h]
    #[arg(long, value_name = "DURATION")]
    command_timeout: Option<String>,
    /// Accept any server certificate
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    insecure_skip_tls_verify: Option<String>,
    /// With false, use TLS also for an endpoint without https://
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    insecure_transport: Option<String>,
    /// Accepted and ignored
    #[arg(long = "keepalive-time", visible_alias = "keepalive-timeout", value_name = "DURATION")]
    _keepalive: Vec<String>,
    #[arg(long, hide = true)]
    discovery_srv: Option<String>,
    #[arg(long = "debug", hide = true, num_args = 0..=1, require_equals = true)]
    _debug: Option<String>,
    #[arg(short = 'w', long = "write-out", hide = true)]
    _write_out: Option<String>,
}

fn needing_to(flag: Arg) -> Arg {
    match flag.get_help_heading() {
        Some(HEADING) => flag.env(None).required(false).requires(Resettable::Reset).requires("to"),
        _ => flag,
    }
}

/// Adapts the flags to a command that reaches etcd without `--to`.
pub(super) fn without_to(flag: Arg) -> Arg {
    if flag.get_help_heading() != Some(HEADING) {
        return flag;
    }
    let flag = flag.requires(Resettable::Reset).help_heading(HEADING_WITHOUT_TO);
    match flag.get_id().as_str() {
        "command_timeout" => flag.help("Time limit for each request [default: 10s]"),
        "endpoints" => {
            flag.help("Client URLs of the members [default: those configured, or 127.0.0.1:2379]")
        }
        _ => flag,
    }
}

/// The value of a flag, or else that of its variable.
fn or_variable<T: Clone + From<String>>(given: Option<&T>, flag: &str) -> Option<T> {
    let variable = std::env::var(format!("ETCDCTL_{}", flag.to_uppercase().replace('-', "_")));
    given.cloned().or_else(|| variable.ok().filter(|text| !text.is_empty()).map(T::from))
}

fn boolean(given: Option<&String>, flag: &str) -> anyhow::Result<Option<bool>> {
    match or_variable(given, flag).map(|text| text.to_lowercase()).as_deref() {
        None => Ok(None),
        Some("true" | "t" | "1") => Ok(Some(true)),
        Some("false" | "f" | "0") => Ok(Some(false)),
        Some(other) => bail!("--{flag}, or its variable, is {other:?}: write true or false"),
    }
}

/// A duration, rounded up to the seconds that a configuration takes.
fn seconds(given: Option<&String>, flag: &str) -> anyhow::Result<Option<String>> {
    let Some(text) = or_variable(given, flag) else { return Ok(None) };
    let time = text.parse().ok().filter(SignedDuration::is_positive).with_context(|| {
        format!("--{flag}, or its variable, is {text:?}: write a duration such as 30s")
    })?;
    Ok(Some(format!("{}s", time.unsigned_abs().as_millis().div_ceil(1000).min(MAX_SECONDS))))
}

fn system_cas() -> anyhow::Result<PathBuf> {
    let named = std::env::var_os("SSL_CERT_FILE").map(PathBuf::from);
    let found = named.into_iter().chain(SYSTEM_CAS.map(PathBuf::from)).find(|file| file.is_file());
    found.context("give --cacert with the CA that has signed etcd's certificate")
}

impl EtcdctlArguments {
    /// The section, and the login if its password is in no file.
    pub(super) fn section(&self) -> anyhow::Result<(Section, Option<Credentials>)> {
        ensure!(
            or_variable(self.discovery_srv.as_ref(), "discovery-srv").is_none(),
            "--discovery-srv and ETCDCTL_DISCOVERY_SRV are not supported: give --endpoints"
        );
        let given = (!self.common.endpoints.is_empty()).then(|| self.common.endpoints.join(","));
        let endpoints = or_variable(given.as_ref(), "endpoints");
        let endpoints = endpoints.as_deref().unwrap_or("127.0.0.1:2379");
        let mut section = Section::default();
        section.set("endpoints", Some(Vec::from_iter(endpoints.split(',').map(str::trim))));
        // As in etcdctl, http:// takes precedence over certificates.
        if !endpoints.split(',').all(|url| url.trim().starts_with("http://")) {
            self.add_tls(&mut section, endpoints.contains("https://"))?;
        }
        section.set("dialTimeout", seconds(self.dial_timeout.as_ref(), "dial-timeout")?);
        section.set("snapshotTimeout", seconds(self.command_timeout.as_ref(), "command-timeout")?);
        let login = self.login(&mut section)?;
        Ok((section, login))
    }

    /// The connection that the flags and variables describe. The `configured` one is taken if no
    /// flag is given and ETCDCTL_ENDPOINTS names no other member.
    pub(super) fn or_configured(
        &self,
        configured: Option<&EtcdConfig>,
    ) -> anyhow::Result<EtcdConfig> {
        let variable: Option<String> = or_variable(None, "endpoints");
        let timeout = seconds(self.command_timeout.as_ref(), "command-timeout")?;
        if let Some(configured) = configured.filter(|_| self.common.endpoints.is_empty()) {
            let is_configured =
                |url: &str| configured.endpoints.iter().any(|own| own == url.trim());
            let has_flags = !self.flags().is_empty() || self.password.is_some();
            if !has_flags && variable.iter().flat_map(|urls| urls.split(',')).all(is_configured) {
                return Ok(configured.clone());
            }
            ensure!(
                variable.is_some(),
                "flags for etcd replace the whole section `etcd:` of the configuration: give \
                 --endpoints too"
            );
        }
        let (mut etcd, login) = self.section()?;
        etcd.set("requestTimeout", timeout);
        // A configuration is checked as a whole, so it needs some vault.
        let mut vault = Section::default();
        vault.set("url", Some("/"));
        vault.set("sealing", Some("none"));
        let config = Draft { etcd, vault, ..Draft::default() }.for_one_backup()?;
        Ok(EtcdConfig { login, ..config.etcd })
    }

    /// The flags that were given, for another command, without a password.
    pub(super) fn flags(&self) -> Vec<String> {
        let (common, text) = (&self.common, |path: &PathBuf| super::repeated_path(path));
        let name = |user: &String| user.split(':').next().map(str::to_owned);
        let mut flags = super::given_flags([
            ("--endpoints", Some(common.endpoints.join(",")).filter(|urls| !urls.is_empty())),
            ("--cacert", common.cacert.as_ref().map(text)),
            ("--cert", common.cert.as_ref().map(text)),
            ("--key", common.key.as_ref().map(text)),
            ("--user", common.user.as_ref().and_then(name)),
            ("--password-file", common.password_file.as_ref().map(text)),
            ("--dial-timeout", self.dial_timeout.clone()),
            ("--command-timeout", self.command_timeout.clone()),
            ("--discovery-srv", self.discovery_srv.clone()),
        ]);
        let switches = [
            ("--insecure-skip-tls-verify", &self.insecure_skip_tls_verify),
            ("--insecure-transport", &self.insecure_transport),
        ];
        let given = |(flag, value): (&str, &Option<String>)| {
            value.as_ref().map(|value| format!("{flag}={value}"))
        };
        flags.extend(switches.into_iter().filter_map(given));
        flags
    }

    /// Whether the command line has a password, which [`Self::flags`] leaves out.
    pub(super) fn has_typed_password(&self) -> bool {
        self.password.is_some() || self.common.user.as_ref().is_some_and(|user| user.contains(':'))
    }

    fn add_tls(&self, section: &mut Section, has_https: bool) -> anyhow::Result<()> {
        let mut ca = or_variable(self.common.cacert.as_ref(), "cacert");
        let cert = or_variable(self.common.cert.as_ref(), "cert");
        let key = or_variable(self.common.key.as_ref(), "key");
        ensure!(
            cert.is_some() == key.is_some(),
            Failure::Configuration.because("--cert and --key must be given together")
        );
        let skips = boolean(self.insecure_skip_tls_verify.as_ref(), "insecure-skip-tls-verify")?;
        let is_plain = boolean(self.insecure_transport.as_ref(), "insecure-transport")?;
        let needs_tls = has_https || cert.is_some() || is_plain == Some(false);
        if needs_tls && ca.is_none() && skips != Some(true) {
            ca = Some(system_cas()?);
        }
        for (name, file) in [("caFile", ca), ("certFile", cert), ("keyFile", key)] {
            section.set_path(name, file.as_deref())?;
        }
        section.set("insecureSkipTlsVerify", skips.filter(|skips| *skips));
        Ok(())
    }

    fn login(&self, section: &mut Section) -> anyhow::Result<Option<Credentials>> {
        let password = or_variable(self.password.as_ref(), "password").map(Zeroizing::new);
        let file = self.common.password_file.as_deref();
        let Some(user) = or_variable(self.common.user.as_ref(), "user").map(Zeroizing::new) else {
            ensure!(
                file.is_none() && self.password.is_none(),
                Failure::Configuration.because("a password needs --user")
            );
            return Ok(None);
        };
        match (file, password, user.split_once(':')) {
            (Some(_), _, parts) => {
                section.set("user", Some(parts.map_or(&**user, |(name, _)| name)));
                section.set_path("passwordFile", file)?;
                Ok(None)
            }
            (None, Some(password), _) => Ok(Some(Credentials::new(&user, &password))),
            (None, None, Some((name, password))) => Ok(Some(Credentials::new(name, password))),
            (None, None, None) => bail!(
                Failure::Configuration
                    .because("--user needs a password: give --password-file FILE")
            ),
        }
    }
}
