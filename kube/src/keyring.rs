//! Opens the values that an API server encrypted. As in Kubernetes, every key whose name fits is
//! tried, in the order of the configuration. A value that is not encrypted always opens.
//!
//! A value of KMS v2 is a protobuf message: the data (1), the id of the plugin's key (2), a secret
//! that the plugin encrypted (3), annotations (4), and the secret's type (5). Type 0 is an AES key.
//! Type 1 is a seed, from which the first 32 bytes of the data derive the key.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::{Arc, Mutex, PoisonError};

use aws_lc_rs::hmac;
use holdfast_core::wire::{Field, Reader};
use zeroize::Zeroizing;

use crate::encryption::{Key, Plugin, open_gcm};
use crate::key_ids::{MARK, key_id};
use crate::providers::collision;

/// The most answers of plugins that are kept. An API server makes one seed per start.
const MOST_SECRETS: usize = 4_096;

/// A secret that a KMS plugin encrypted.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Wrapped {
    /// The plugin's key.
    pub key_id: String,
    /// What the plugin returned.
    pub ciphertext: Vec<u8>,
    /// What it wants to get back with it.
    pub annotations: BTreeMap<String, Vec<u8>>,
}

/// Why a plugin gave no secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PluginError {
    /// It cannot be reached. It is not asked again.
    Away(String),
    /// It answered, but without the secret.
    Refused(String),
}

/// The way to KMS plugins.
pub trait Plugins: Send + Sync {
    /// Has a plugin decrypt a secret, and waits for it.
    ///
    /// # Errors
    /// See [`PluginError`].
    fn decrypt(&self, plugin: &Plugin, wrapped: &Wrapped) -> Answer;
}

/// A plugin's answer.
pub type Answer = Result<Zeroizing<Vec<u8>>, PluginError>;

/// Why a value stays encrypted.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[error("the value is encrypted with the key {id}, {reason}")]
pub struct Unopened {
    /// The key that the value names, such as `aescbc:v1:key1`.
    pub id: String,
    /// What is wrong with it.
    pub reason: Reason,
}

/// What is wrong with the key of a value.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Reason {
    /// No key has its name.
    #[error("which is missing; give the API server's file with --encryption-config")]
    Missing,
    /// One has, but does not open it.
    #[error("but the key of that name does not open it")]
    OtherKey,
    /// Its plugin cannot be reached from here, or speaks KMS v1.
    #[error("whose KMS plugin cannot be asked: {0}")]
    PluginAway(String),
    /// Its plugin does not decrypt it.
    #[error("and its KMS plugin refused: {0}")]
    PluginRefused(String),
}

/// A value that is not encrypted, or no longer.
pub enum Plain<'a> {
    /// It was stored like this.
    Stored(&'a [u8]),
    /// It was decrypted.
    Decrypted(Zeroizing<Vec<u8>>),
}

impl Deref for Plain<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Plain::Stored(bytes) => bytes,
            Plain::Decrypted(bytes) => bytes,
        }
    }
}

/// Finds further keys for an etcd key and its value, which none so far has opened.
pub type MoreKeys = Box<dyn Fn(&[u8], &[u8]) -> Vec<Key> + Send + Sync>;

/// The keys of API servers. The default has none.
#[derive(Default)]
pub struct Keyring {
    keys: Mutex<Vec<Key>>,
    plugins: Option<Arc<dyn Plugins>>,
    more: Option<MoreKeys>,
    /// By the plugin's address; without a secret for a plugin that is away.
    answers: Mutex<BTreeMap<(String, Option<Wrapped>), Answer>>,
}

impl Keyring {
    /// With these keys, in this order.
    pub fn new(keys: Vec<Key>, plugins: Option<Arc<dyn Plugins>>) -> Keyring {
        Keyring { keys: keys.into(), plugins, ..Keyring::default() }
    }

    /// Asks `more` whenever its keys do not open a value.
    #[must_use]
    pub fn with_more(self, more: MoreKeys) -> Keyring {
        Keyring { more: Some(more), ..self }
    }

    /// The keys that it has so far.
    pub fn keys(&self) -> Vec<Key> {
        self.keys.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// What a file of its keys would lack for a value, because an earlier one has its key's name.
    pub fn collision(&self, folder: &str, key: &[u8], value: &[u8]) -> Option<String> {
        collision(&*self.keys.lock().unwrap_or_else(PoisonError::into_inner), folder, key, value)
    }

    /// The plain value of an etcd key. It may wait for a KMS plugin.
    ///
    /// # Errors
    /// See [`Unopened`].
    pub fn open<'v>(&self, key: &[u8], value: &'v [u8]) -> Result<Plain<'v>, Unopened> {
        if !value.starts_with(MARK) {
            return Ok(Plain::Stored(value));
        }
        let mut keys = self.keys.lock().unwrap_or_else(PoisonError::into_inner);
        let mut opened = self.try_each(&keys, key, value);
        if let (Err(_), Some(more)) = (&opened, &self.more) {
            let new = Vec::from_iter(more(key, value).into_iter().filter(|it| !keys.contains(it)));
            if !new.is_empty() {
                keys.extend(new);
                opened = self.try_each(&keys, key, value);
            }
        }
        opened.map(Plain::Decrypted).map_err(|reason| Unopened {
            id: key_id(value).unwrap_or_else(|| "of an unknown provider".to_owned()),
            reason,
        })
    }

    fn try_each(
        &self,
        keys: &[Key],
        key: &[u8],
        value: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, Reason> {
        let mut reason = Reason::Missing;
        for candidate in keys {
            let Some(sealed) = candidate.sealed_part(value) else { continue };
            let opened = match &candidate.plugin {
                Some(_) if !candidate.id.starts_with("kms:v2:") => {
                    Err(Reason::PluginAway("KMS v1 is not supported".to_owned()))
                }
                Some(plugin) => self.open_envelope(plugin, key, sealed),
                None => candidate.decrypt(key, value).ok_or(Reason::OtherKey),
            };
            match opened {
                Ok(plain) => return Ok(plain),
                Err(why) => reason = why,
            }
        }
        Err(reason)
    }

    fn open_envelope(
        &self,
        plugin: &Plugin,
        key: &[u8],
        sealed: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, Reason> {
        let (data, wrapped, is_seed) = envelope(sealed).ok_or(Reason::OtherKey)?;
        let secret = self.ask(plugin, wrapped).map_err(|error| match error {
            PluginError::Away(detail) => Reason::PluginAway(detail),
            PluginError::Refused(detail) => Reason::PluginRefused(detail),
        })?;
        if !is_seed {
            return open_gcm(&secret, key, data).ok_or(Reason::OtherKey);
        }
        let (info, data) = data.split_at_checked(32).ok_or(Reason::OtherKey)?;
        // One block of HKDF's second step.
        let seed = hmac::Key::new(hmac::HMAC_SHA256, &secret);
        open_gcm(hmac::sign(&seed, &[info, &[1]].concat()).as_ref(), key, data)
            .ok_or(Reason::OtherKey)
    }

    fn ask(&self, plugin: &Plugin, wrapped: Wrapped) -> Answer {
        let mut answers = self.answers.lock().unwrap_or_else(PoisonError::into_inner);
        let (away, own) =
            ((plugin.endpoint.clone(), None), (plugin.endpoint.clone(), Some(wrapped)));
        if let Some(known) = answers.get(&own).or_else(|| answers.get(&away)) {
            return known.clone();
        }
        let answer = match (&self.plugins, &own.1) {
            (Some(plugins), Some(wrapped)) => plugins.decrypt(plugin, wrapped),
            _ => Err(PluginError::Away("plugins are not used here".to_owned())),
        };
        if answers.len() >= MOST_SECRETS {
            answers.pop_last();
        }
        let is_away = matches!(answer, Err(PluginError::Away(_)));
        answers.insert(if is_away { away } else { own }, answer.clone());
        answer
    }
}

/// The data, the plugin's secret, and whether that is a seed.
fn envelope(message: &[u8]) -> Option<(&[u8], Wrapped, bool)> {
    let (mut data, mut wrapped, mut is_seed) = (&[][..], Wrapped::default(), false);
    let mut reader = Reader::new(message);
    while let Some(field) = reader.next_field().ok()? {
        match field {
            (1, Field::Bytes(bytes)) => data = bytes,
            (2, Field::Bytes(bytes)) => wrapped.key_id = String::from_utf8(bytes.to_vec()).ok()?,
            (3, Field::Bytes(bytes)) => wrapped.ciphertext = bytes.to_vec(),
            (4, Field::Bytes(entry)) => {
                let (mut entry, mut parts) = (Reader::new(entry), [&[][..]; 2]);
                while let Some((number @ (1 | 2), Field::Bytes(bytes))) = entry.next_field().ok()? {
                    parts[usize::from(number == 2)] = bytes;
                }
                let name = String::from_utf8(parts[0].to_vec()).ok()?;
                wrapped.annotations.insert(name, parts[1].to_vec());
            }
            (5, Field::Varint(kind)) => is_seed = kind == 1,
            _ => {}
        }
    }
    Some((data, wrapped, is_seed))
}
