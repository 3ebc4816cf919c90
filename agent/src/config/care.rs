//! The section `care:`.

use super::{Crontab, Size};
use serde::{Deserialize, Deserializer};
use std::path::PathBuf;

/// `holdfast run` gives its agent the member's data directory in this variable.
pub const RUN_DATA_DIR: &str = "HOLDFAST_RUN_DATA_DIR";

/// When the agent reclaims space in etcd, and what etcd does not tell.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct CareConfig {
    /// The schedule on which the agent runs `reclaim`.
    pub reclaim: Option<Crontab>,
    /// Whether the agent also runs `reclaim` at NOSPACE and near the quota.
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
