//! A short configuration from a few settings, for `setup`, `config init` and `backup --to`.

use super::credentials::Credentials;
use super::{Config, ConfigError};
use serde_json::Value;
use std::io;
use std::path::{Path, PathBuf};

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

    /// The fields as lines of YAML. Values are written as JSON, which YAML reads too.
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

    /// The file for a daemon with hourly snapshots, the revision log and a daily drill.
    pub fn for_daemon(&self) -> String {
        let files = "\
# Stores this node's CAs, manifests and keys, so that `holdfast recover` works
# on new machines. That makes the vault's key worth the whole cluster.
controlPlane: {}
";
        format!(
            "\
# The agent takes a snapshot every hour and deletes old ones.
# docs/reference/configuration.md lists all fields.
{}{}revisionLog: {{}}
drill:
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
        (config.revision_log, config.drill) = (None, None);
        config.vault.credentials = Credentials::default();
        Ok(config)
    }
}
