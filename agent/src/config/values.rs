//! Values of the configuration that are checked while the file is parsed, so that an error has a
//! line number.

use holdfast_policies::schedule::{Schedule, ScheduleError};
use holdfast_policies::zone::Zone;
use holdfast_vault::keys::{Recipient, RecoveryTextError};
use serde::de::value::MapAccessDeserializer;
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use std::marker::PhantomData;
use std::net::{Ipv4Addr, SocketAddr};

/// A valid crontab line.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct Crontab(String);

impl TryFrom<String> for Crontab {
    type Error = ScheduleError;

    fn try_from(line: String) -> Result<Crontab, ScheduleError> {
        Schedule::parse(&line, &Zone::utc())?;
        Ok(Crontab(line))
    }
}

impl Crontab {
    /// The line as it was written.
    pub fn line(&self) -> &str {
        &self.0
    }

    /// The schedule in a time zone.
    pub fn schedule(&self, zone: &Zone) -> Schedule {
        Schedule::parse(&self.0, zone).expect("the line was parsed when the file was read")
    }
}

/// The public half of a recovery key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct RecoveryRecipient(Recipient);

impl TryFrom<String> for RecoveryRecipient {
    type Error = RecoveryTextError;

    fn try_from(text: String) -> Result<RecoveryRecipient, RecoveryTextError> {
        Recipient::parse(&text).map(RecoveryRecipient)
    }
}

impl RecoveryRecipient {
    /// The key itself.
    pub fn recipient(&self) -> Recipient {
        self.0
    }
}

/// A section without any field counts as left out, because its fields may be commented out.
pub(super) fn or_default<'de, D, T>(from: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Default + Deserialize<'de>,
{
    Option::deserialize(from).map(Option::unwrap_or_default)
}

/// A section that is left out, and on by default.
#[expect(clippy::unnecessary_wraps, reason = "it is the default of an optional field")]
pub(super) fn switched_on<T: Default>() -> Option<T> {
    Some(T::default())
}

/// A section, or a switch in its place.
pub(super) fn unless_off<'de, D, T>(from: D) -> Result<Option<T>, D::Error>
where
    D: Deserializer<'de>,
    T: Default + Deserialize<'de>,
{
    from.deserialize_any(SectionOrSwitch(PhantomData))
}

struct SectionOrSwitch<T>(PhantomData<T>);

impl<'de, T: Default + Deserialize<'de>> Visitor<'de> for SectionOrSwitch<T> {
    type Value = Option<T>;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("fields, or false")
    }

    fn visit_unit<E: Error>(self) -> Result<Option<T>, E> {
        self.visit_bool(true)
    }

    fn visit_bool<E: Error>(self, is_on: bool) -> Result<Option<T>, E> {
        Ok(is_on.then(T::default))
    }

    fn visit_str<E: Error>(self, word: &str) -> Result<Option<T>, E> {
        self.visit_bool(switched(word).map_err(E::custom)?)
    }

    fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<Option<T>, A::Error> {
        T::deserialize(MapAccessDeserializer::new(fields)).map(Some)
    }
}

/// An address to listen on, also in the form that Prometheus' programs accept (`:9979`: every
/// interface).
pub(super) fn listen_address(text: &str) -> Result<SocketAddr, String> {
    let wrong =
        || format!("{text:?} is not an address with a port (for all interfaces: 0.0.0.0:9979)");
    if let Ok(address) = text.parse() {
        return Ok(address);
    }
    let (host, port) = text.rsplit_once(':').ok_or_else(wrong)?;
    let port: u16 = port.parse().map_err(|_| wrong())?;
    match host {
        "" => Ok((Ipv4Addr::UNSPECIFIED, port).into()),
        "localhost" => Ok((Ipv4Addr::LOCALHOST, port).into()),
        _ => Err(wrong()),
    }
}

pub(super) fn listen<'de, D>(from: D) -> Result<Option<SocketAddr>, D::Error>
where
    D: Deserializer<'de>,
{
    let text = Option::<String>::deserialize(from)?;
    text.map(|text| listen_address(&text).map_err(D::Error::custom)).transpose()
}

/// One text or a list of texts.
#[derive(Deserialize)]
#[serde(untagged)]
enum Texts {
    One(String),
    Many(Vec<String>),
}

/// A list of texts. A single text counts as a list of one.
pub(super) fn texts<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    Ok(match Texts::deserialize(from)? {
        Texts::One(text) => vec![text],
        Texts::Many(texts) => texts,
    })
}

/// Client URLs as etcdctl accepts them: separated by commas. Spaces and a comma at the end are
/// ignored.
pub(super) fn endpoints<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    let mut urls = Vec::new();
    for text in texts(from)? {
        if text.starts_with("unix://") {
            // A path may contain commas.
            urls.push(text);
            continue;
        }
        let listed = text.split(',').map(str::trim).filter(|url| !url.is_empty());
        urls.extend(listed.map(str::to_owned));
    }
    Ok(urls)
}

/// True or false. Also accepts the words of older YAML versions, and quotes.
pub(super) fn switch<'de, D: Deserializer<'de>>(from: D) -> Result<bool, D::Error> {
    let text = String::deserialize(from)?;
    switched(&text).map_err(D::Error::custom)
}

pub(super) fn switched(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" => Ok(true),
        "false" | "no" | "off" => Ok(false),
        _ => Err(format!("write true or false, not {text:?}")),
    }
}
