//! The `--discovery-…` flags.

use std::fmt;
use std::time::Duration;

use zeroize::Zeroizing;

use super::values::Values;

/// Where a member without data finds the other founders.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Discovery {
    /// In `--initial-cluster`.
    Off,
    /// In SRV records.
    Dns {
        /// `--discovery-srv`.
        domain: String,
        /// `--discovery-srv-name`.
        name: String,
    },
    /// In another etcd cluster.
    Service(Box<DiscoveryService>),
}

/// How to reach the discovery service; each field is the flag `--discovery-<field>`.
#[derive(Clone, PartialEq, Eq)]
pub struct DiscoveryService {
    pub(crate) token: String,
    pub(crate) endpoints: Vec<String>,
    pub(crate) dial_timeout: Duration,
    pub(crate) request_timeout: Duration,
    pub(crate) keepalive_time: Duration,
    pub(crate) keepalive_timeout: Duration,
    pub(crate) insecure_transport: bool,
    pub(crate) skip_verify: bool,
    pub(crate) cacert: String,
    pub(crate) cert: String,
    pub(crate) key: String,
    user: Zeroizing<String>,
    password: Zeroizing<String>,
}

impl DiscoveryService {
    /// User and password. `--discovery-user` may have both, as `user:password`.
    pub(crate) fn login(&self) -> (&str, &str) {
        self.user
            .split_once(':')
            .filter(|_| self.password.is_empty())
            .unwrap_or((&self.user, &self.password))
    }
}

impl fmt::Debug for DiscoveryService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DiscoveryService")
            .field("endpoints", &self.endpoints)
            .finish_non_exhaustive()
    }
}

impl Discovery {
    pub(super) fn of(values: &Values) -> Discovery {
        let text = |name: &str| values.text(&format!("discovery-{name}"));
        let time = |name: &str| values.duration(&format!("discovery-{name}")).to_std();
        if !text("srv").is_empty() {
            return Discovery::Dns { domain: text("srv"), name: text("srv-name") };
        }
        if text("token").is_empty() {
            return Discovery::Off;
        }
        Discovery::Service(Box::new(DiscoveryService {
            token: text("token"),
            endpoints: values.texts("discovery-endpoints"),
            dial_timeout: time("dial-timeout"),
            request_timeout: time("request-timeout"),
            keepalive_time: time("keepalive-time"),
            keepalive_timeout: time("keepalive-timeout"),
            insecure_transport: values.is_on("discovery-insecure-transport"),
            skip_verify: values.is_on("discovery-insecure-skip-tls-verify"),
            cacert: text("cacert"),
            cert: text("cert"),
            key: text("key"),
            user: text("user").into(),
            password: text("password").into(),
        }))
    }
}

/// Whether the value of this flag may contain a password.
pub(super) fn is_secret(flag: &str) -> bool {
    matches!(flag, "discovery-user" | "discovery-password")
}

/// The command line for logs and pages.
pub fn without_secrets(arguments: &[String]) -> Vec<String> {
    let names_secret =
        |text: &str| text.starts_with('-') && is_secret(text.trim_start_matches('-'));
    let previous = std::iter::once("").chain(arguments.iter().map(String::as_str));
    let shown = |(argument, previous): (&String, &str)| match argument.split_once('=') {
        _ if names_secret(previous) => "***".to_owned(),
        Some((flag, _)) if names_secret(flag) => format!("{flag}=***"),
        _ => argument.clone(),
    };
    arguments.iter().zip(previous).map(shown).collect()
}
