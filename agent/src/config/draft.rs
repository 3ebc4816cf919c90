//! A short configuration from a few settings, for `setup`, `config init` and `backup --to`.

use super::credentials::Credentials;
use super::{Config, ConfigError};
use holdfast_policies::duration;
use holdfast_vault::Vault;
use holdfast_vault::prune::AgentPolicy;
use serde_json::{Value, json};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Some fields of a section, in their order.
#[derive(Debug, Clone, Default)]
pub struct Section(Vec<(&'static str, Value)>);

impl Section {
    /// Adds a field, if it has a value.
    pub fn set(&mut self, name: &'static str, value: Option<impl Into<Value>>) {
        self.0.extend(value.map(|value| (name, value.into())));
    }

    /// Adds a path so that it does not depend on the working directory.
    ///
    /// # Errors
    /// The path is empty or not UTF-8.
    pub fn set_path(&mut self, name: &'static str, path: Option<&Path>) -> io::Result<()> {
        if let Some(path) = path.map(std::path::absolute).transpose()? {
            let wrong = || io::Error::other(format!("the path {} is not UTF-8", path.display()));
            self.set(name, Some(path.to_str().ok_or_else(wrong)?));
        }
        Ok(())
    }

    /// YAML reads the values in the notation of JSON.
    fn text(&self, indent: &str) -> String {
        let line = |(name, value): &(&str, Value)| format!("{indent}{name}: {value}\n");
        self.0.iter().map(line).collect()
    }
}

/// The settings of a new configuration.
#[derive(Debug, Clone, Default)]
pub struct Draft {
    /// The section `etcd:`.
    pub etcd: Section,
    /// The section `vault:`.
    pub vault: Section,
    /// The section `revisionLog:`.
    pub revision_log: Section,
    /// Fields outside of any section.
    pub top: Section,
    /// Whether the node's files are stored too.
    pub has_control_plane: bool,
}

impl Draft {
    fn text(&self) -> String {
        let Draft { etcd, vault, top, .. } = self;
        format!("etcd:\n{}vault:\n{}{}", etcd.text("  "), vault.text("  "), top.text(""))
    }

    /// Takes over how long the vault's earlier agent has kept snapshots and the log. With the
    /// defaults, the first backup could delete most of them.
    pub fn keep_policy_of(&mut self, vault: &Vault) {
        if let Some(AgentPolicy { retention: kept, zone, grace, .. }) = vault.agent_policy() {
            let mut retention = json!({
                "last": kept.last, "hourly": kept.hourly, "daily": kept.daily,
                "weekly": kept.weekly, "monthly": kept.monthly, "yearly": kept.yearly,
                "lineages": duration::text(kept.lineages),
            });
            if let Some(within) = kept.within {
                retention["within"] = duration::text(within).into();
            }
            self.top.set("retention", Some(retention));
            self.top.set("schedule", Some(json!({"timeZone": zone.to_string()})));
            self.top.set("prune", Some(json!({"grace": duration::text(grace)})));
        }
        let window_ms =
            vault.head().revision_log.as_ref().map(|log| log.window_ms).filter(|ms| *ms > 0);
        let window = window_ms.map(|ms| duration::text(Duration::from_millis(ms.unsigned_abs())));
        self.revision_log.set("window", window);
    }

    /// The file for a daemon with hourly snapshots, the revision log and a daily drill.
    pub fn for_daemon(&self) -> String {
        let log = match self.revision_log.text("  ") {
            none if none.is_empty() => " {}\n".to_owned(),
            fields => format!("\n{fields}"),
        };
        let files = "\
# Stores this node's CAs, manifests and keys, so that `holdfast recover` works
# on new machines. That makes the vault's key worth the whole cluster.
controlPlane: {}
";
        format!(
            "\
# The agent takes a snapshot every hour and deletes old ones.
# docs/reference/configuration.md lists all fields.
{}{}revisionLog:{log}drill:
  schedule: \"30 4 * * *\"
listen: 127.0.0.1:9979
",
            self.text(),
            if self.has_control_plane { files } else { "" }
        )
    }

    /// The configuration for a backup without a file. It deletes nothing, since the vault may have
    /// an agent with a retention policy of its own.
    ///
    /// # Errors
    /// A setting is not valid.
    pub fn for_one_backup(&self) -> Result<Config, ConfigError> {
        let mut config = Config::parse(self.text(), Path::new("the command line"))?;
        (config.path, config.prune.enabled) = (PathBuf::new(), false);
        config.vault.credentials = Credentials::default();
        Ok(config)
    }
}
