//! One webhook of the section `hooks:`.

use serde::Deserialize;
use std::path::PathBuf;

/// A webhook. Its files are read again for each request.
#[derive(Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Receiver {
    /// Its name in the log and in the state file; left out: that of its format.
    pub name: Option<String>,
    /// What it expects.
    pub format: Format,
    /// Its URL. `{host}` stands for this machine's name.
    pub url: Option<String>,
    /// A file with the URL.
    pub url_file: Option<PathBuf>,
    /// A file with PagerDuty's integration key.
    pub routing_key_file: Option<PathBuf>,
    /// A file with headers, one `Name: value` per line.
    pub headers_file: Option<PathBuf>,
    /// The only certificate authority that is trusted, PEM; left out: the system's.
    pub ca_file: Option<PathBuf>,
}

/// Shows only the name, because the URL may be a secret.
impl std::fmt::Debug for Receiver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Receiver({})", self.name())
    }
}

/// The requests that a webhook expects.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    /// The whole message as JSON.
    #[default]
    Holdfast,
    /// Slack's incoming webhooks.
    Slack,
    /// Prometheus Alertmanager's API v2.
    Alertmanager,
    /// Discord's webhooks.
    Discord,
    /// PagerDuty's Events API v2.
    Pagerduty,
    /// The webhook of a workflow in Microsoft Teams.
    Teams,
    /// The ping URL of healthchecks.io.
    Healthchecks,
    /// A GET while the cluster is protected.
    #[serde(skip)]
    Heartbeat,
}

impl Format {
    /// The formats that a configuration can name.
    pub const ALL: [Format; 7] = [
        Format::Holdfast,
        Format::Slack,
        Format::Alertmanager,
        Format::Discord,
        Format::Pagerduty,
        Format::Teams,
        Format::Healthchecks,
    ];

    /// The format's name in the configuration.
    pub fn name(self) -> &'static str {
        match self {
            Format::Holdfast => "holdfast",
            Format::Slack => "slack",
            Format::Alertmanager => "alertmanager",
            Format::Discord => "discord",
            Format::Pagerduty => "pagerduty",
            Format::Teams => "teams",
            Format::Healthchecks => "healthchecks",
            Format::Heartbeat => "heartbeat",
        }
    }
}

impl Receiver {
    /// Its name in the log and in the state file.
    pub fn name(&self) -> &str {
        self.name.as_deref().unwrap_or(self.format.name())
    }

    /// The files that it names.
    pub(super) fn files(&self) -> impl Iterator<Item = &PathBuf> {
        [&self.url_file, &self.routing_key_file, &self.headers_file, &self.ca_file]
            .into_iter()
            .flatten()
    }

    pub(super) fn has_url(&self) -> bool {
        self.url.is_some() || self.url_file.is_some()
    }

    pub(super) fn check(&self) -> Result<(), String> {
        let is_http = |url: &String| url.starts_with("https://") || url.starts_with("http://");
        let reason = if self.url.is_some() == self.url_file.is_some() {
            "give either url or urlFile"
        } else if !self.url.as_ref().is_none_or(is_http) {
            "write the whole URL: https://hooks.example.com/…"
        } else if (self.format == Format::Pagerduty) != self.routing_key_file.is_some() {
            "the format pagerduty needs routingKeyFile, and no other takes it"
        } else {
            return Ok(());
        };
        Err(reason.to_owned())
    }
}
