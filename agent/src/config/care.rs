//! The section `care:`. The released [`Config`] cannot gain a field, so it is read beside that.

use super::{Config, ConfigError, Crontab, Size};
use serde::de::value::MapAccessDeserializer;
use serde::de::{DeserializeSeed, Error, IntoDeserializer, MapAccess, Visitor};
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
    /// The quota of members that do not tell theirs.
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
        let section = if path.is_file() { Config::load_with_care(path)?.1 } else { None };
        let (mut care, folder) = (section.unwrap_or_default(), path.parent());
        care.data_dir = care.data_dir.map(|own| folder.unwrap_or(Path::new("")).join(own));
        if let Some(data_dir) = std::env::var_os(RUN_DATA_DIR) {
            care.data_dir.get_or_insert(data_dir.into());
            care.on_no_space.get_or_insert(true);
        }
        Ok(care)
    }
}

/// Reads the whole file.
pub(super) struct WithCare;

impl<'de> Visitor<'de> for WithCare {
    type Value = (Config, Option<CareConfig>);

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the sections of agent.yaml")
    }

    fn visit_map<A: MapAccess<'de>>(self, all: A) -> Result<Self::Value, A::Error> {
        let mut fields = OtherFields { all, care: None };
        let config = Config::deserialize(MapAccessDeserializer::new(&mut fields))?;
        Ok((config, fields.care))
    }
}

/// Keeps `care:`, and passes the other fields on.
struct OtherFields<A> {
    all: A,
    care: Option<CareConfig>,
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for OtherFields<A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, A::Error> {
        while let Some(name) = self.all.next_key::<String>()? {
            if name != "care" {
                return seed.deserialize(name.into_deserializer()).map(Some);
            }
            let section: Option<CareConfig> = self.all.next_value()?;
            if self.care.replace(section.unwrap_or_default()).is_some() {
                return Err(Error::duplicate_field("care"));
            }
        }
        Ok(None)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        self.all.next_value_seed(seed)
    }
}
