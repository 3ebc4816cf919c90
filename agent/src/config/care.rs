//! The section `care:`. The released [`Config`] cannot gain a field, so it is read beside that.

use super::{Config, ConfigError, Crontab, Size};
use serde::{Deserialize, Deserializer};
use std::path::{Path, PathBuf};

/// `holdfast run` gives its agent the member's data directory in this variable.
pub const RUN_DATA_DIR: &str = "HOLDFAST_RUN_DATA_DIR";

/// When the agent reclaims space in etcd, and what etcd does not tell.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
#[non_exhaustive]
pub struct CareConfig {
    /// The schedule.
    pub reclaim: Option<Crontab>,
    /// Whether it also acts near the quota.
    #[serde(deserialize_with = "switch")]
    pub on_no_space: Option<bool>,
    /// The data directory of this machine's member.
    pub data_dir: Option<PathBuf>,
    /// The quota to assume for members that do not report one.
    pub quota: Option<Size>,
}

fn switch<'de, D: Deserializer<'de>>(from: D) -> Result<Option<bool>, D::Error> {
    super::values::switch(from).map(Some)
}

impl CareConfig {
    /// Reads the section from the file of `config`.
    ///
    /// # Errors
    /// The file has changed since, and is wrong.
    pub fn of(config: &Config) -> Result<CareConfig, ConfigError> {
        let path = &config.path;
        let (mut care, folder) = (config.added()?.care.unwrap_or_default(), path.parent());
        care.data_dir = care.data_dir.map(|own| folder.unwrap_or(Path::new("")).join(own));
        if let Some(data_dir) = std::env::var_os(RUN_DATA_DIR) {
            care.data_dir.get_or_insert(data_dir.into());
            care.on_no_space.get_or_insert(true);
        }
        Ok(care)
    }
}
