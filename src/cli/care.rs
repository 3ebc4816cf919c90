//! What `doctor` and `reclaim` share: which etcd they ask, and how findings are printed.

use super::access::default_config;
use super::etcdctl::{self, EtcdctlArguments};
use clap::Args;
use holdfast_agent::Config;
use holdfast_agent::care::Inspector;
use holdfast_agent::config::Size;
use holdfast_policies::outcome::Failure;
use holdfast_vault::care::{Finding, Report, Severity};
use serde_json::{Value, json};
use std::path::PathBuf;

/// A running cluster.
#[derive(Args)]
#[command(mut_args(etcdctl::without_to))]
pub(super) struct ClusterArguments {
    /// The agent's configuration [default: /etc/holdfast/agent.yaml]
    #[arg(long, value_name = "FILE", env = "HOLDFAST_CONFIG")]
    config: Option<PathBuf>,
    /// The data directory of this machine's member, to check its free disk space [default: from
    /// etcd's manifest or unit]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// The quota of members that do not tell theirs, such as 8GiB
    #[arg(long, value_name = "SIZE")]
    quota: Option<Size>,
    #[command(flatten)]
    etcd: EtcdctlArguments,
}

/// The cluster, and this machine's configuration.
pub(super) struct Target {
    pub(super) inspector: Inspector,
    pub(super) config: Option<Config>,
    /// `false`: flags name other endpoints, so the vault may hold another cluster.
    pub(super) is_configured: bool,
}

impl ClusterArguments {
    pub(super) fn resolve(&self) -> anyhow::Result<Target> {
        let config = match &self.config {
            Some(path) => Some(Config::load(path)?),
            None => default_config()?,
        };
        let configured = config.as_ref().map(|config| &config.etcd);
        let etcd = self.etcd.or_configured(configured)?;
        let mut known = configured.iter().flat_map(|own| &own.endpoints);
        let is_configured = known.any(|url| etcd.endpoints.contains(url));
        let own = config.as_ref().filter(|_| is_configured);
        let mut care = own.map(|config| config.care.clone()).unwrap_or_default();
        if let Some(path) = &self.data_dir {
            let text = format!("--data-dir: {} is no directory", path.display());
            anyhow::ensure!(path.is_dir(), Failure::Configuration.because(text));
            care.data_dir = Some(path.clone());
        }
        care.quota = self.quota.or(care.quota);
        Ok(Target { inspector: Inspector::new(etcd, care, config.as_ref()), config, is_configured })
    }
}

/// A finding as an item of a list.
pub(super) fn item(found: &Finding) -> String {
    format!("- {}{found}", if found.severity == Severity::Urgent { "URGENT: " } else { "" })
}

pub(super) fn as_json(report: &Report) -> Value {
    let unknown = report.findings.iter().filter(|found| found.severity == Severity::Unknown);
    json!({
        "ok": report.needs().next().is_none(),
        "checked_ms": report.time_ms,
        "findings": Vec::from_iter(report.needs()),
        "not_known": Vec::from_iter(unknown),
    })
}
