//! The fields of agent.yaml that [`Config`] cannot have, since programs build it field by field.
//! They are taken out while the file is read.

use super::{CareConfig, Config};
use serde::Deserializer;
use serde::de::{DeserializeSeed, Error, IntoDeserializer, MapAccess, Visitor};
use std::path::PathBuf;

#[derive(Debug, Default)]
pub(super) struct Added {
    pub(super) care: Option<CareConfig>,
    /// `run.serverBinary`.
    pub(super) server_binary: Option<PathBuf>,
}

impl Added {
    /// The name of one that the file has.
    pub(super) fn any(&self) -> Option<&'static str> {
        let care = self.care.as_ref().map(|_| "care");
        care.or(self.server_binary.as_ref().map(|_| "run.serverBinary"))
    }

    /// Reads the whole file.
    pub(super) fn read<'de, D: Deserializer<'de>>(file: D) -> Result<(Config, Added), D::Error> {
        let mut added = Added::default();
        let rest = std::marker::PhantomData::<Config>;
        let config = Section { rest, level: Level::Top, added: &mut added }.deserialize(file)?;
        Ok((config, added))
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Level {
    Top,
    Run,
}

/// A mapping whose other fields go to `rest`.
struct Section<'a, S> {
    rest: S,
    level: Level,
    added: &'a mut Added,
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Section<'_, S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, section: D) -> Result<S::Value, D::Error> {
        match self.level {
            Level::Top => section.deserialize_map(self),
            Level::Run => section.deserialize_option(self),
        }
    }
}

impl<'de, S: DeserializeSeed<'de>> Visitor<'de> for Section<'_, S> {
    type Value = S::Value;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self.level {
            Level::Top => "the sections of agent.yaml",
            Level::Run => "the fields of `run`",
        })
    }

    fn visit_none<E: Error>(self) -> Result<S::Value, E> {
        self.rest.deserialize(().into_deserializer())
    }

    fn visit_some<D: Deserializer<'de>>(self, section: D) -> Result<S::Value, D::Error> {
        section.deserialize_map(self)
    }

    fn visit_map<A: MapAccess<'de>>(self, all: A) -> Result<S::Value, A::Error> {
        let fields = OtherFields { all, level: self.level, added: self.added, is_run: false };
        self.rest.deserialize(Present(fields))
    }
}

/// A mapping that is also read where it is optional.
struct Present<A>(A);

impl<'de, A: MapAccess<'de>> Deserializer<'de> for Present<A> {
    type Error = A::Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, A::Error> {
        visitor.visit_map(self.0)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, A::Error> {
        visitor.visit_some(self)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf unit unit_struct
        newtype_struct seq tuple tuple_struct map struct enum identifier ignored_any
    }
}

struct OtherFields<'a, A> {
    all: A,
    level: Level,
    added: &'a mut Added,
    /// Whether the next value is the section `run`.
    is_run: bool,
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for OtherFields<'_, A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, A::Error> {
        while let Some(name) = self.all.next_key::<String>()? {
            match (self.level, name.as_str()) {
                (Level::Top, "care") => {
                    let section: Option<CareConfig> = self.all.next_value()?;
                    if self.added.care.replace(section.unwrap_or_default()).is_some() {
                        return Err(Error::duplicate_field("care"));
                    }
                }
                (Level::Run, "serverBinary") if self.added.server_binary.is_some() => {
                    return Err(Error::duplicate_field("serverBinary"));
                }
                (Level::Run, "serverBinary") => self.added.server_binary = self.all.next_value()?,
                _ => {
                    self.is_run = self.level == Level::Top && name == "run";
                    return seed.deserialize(name.into_deserializer()).map(Some);
                }
            }
        }
        Ok(None)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, rest: V) -> Result<V::Value, A::Error> {
        if self.is_run {
            return self.all.next_value_seed(Section {
                rest,
                level: Level::Run,
                added: self.added,
            });
        }
        self.all.next_value_seed(rest)
    }
}
