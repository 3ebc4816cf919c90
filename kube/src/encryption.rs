//! The keys with which an API server encrypts values: reads them from its EncryptionConfiguration,
//! tries them on a value, and adds old ones to a newer file.
//!
//! After its prefix, a value of aescbc has 16 bytes of IV and the padded text; one of aesgcm has 12
//! bytes of nonce and is bound to its etcd key; one of secretbox has 24 bytes of nonce and the tag.

use std::time::Duration;

use aws_lc_rs::{aead, cipher, iv::FixedLength};
use base64::Engine;
use base64::engine::{GeneralPurpose, GeneralPurposeConfig};
use crypto_secretbox::XSalsa20Poly1305;
use crypto_secretbox::aead::{Aead, KeyInit};
use holdfast_policies::document::{Node, read_document};
use holdfast_policies::duration;
use zeroize::Zeroizing;

use crate::decode::has_mark;

/// As [`flow`] writes it.
const IDENTITY: &str = r#"{"identity": {}}"#;

/// A KMS plugin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plugin {
    /// Its name.
    pub name: String,
    /// Its socket, as `unix:///path`.
    pub endpoint: String,
    /// How long a call may take.
    pub timeout: Duration,
}

/// One key, or one KMS plugin. It has no `Debug`.
#[derive(Clone)]
pub struct Key {
    /// As it stands in a value: `aescbc:v1:key1`, `kms:v2:plugin`.
    pub id: String,
    /// Whether the API server writes with it.
    pub is_first: bool,
    /// Set for a KMS plugin.
    pub plugin: Option<Plugin>,
    /// In base64.
    secret: Zeroizing<String>,
    /// A provider with this key alone, in YAML's flow style.
    provider: Zeroizing<String>,
    /// The resources of its entry.
    resources: Vec<String>,
}

impl PartialEq for Key {
    fn eq(&self, other: &Key) -> bool {
        (&self.id, &self.secret) == (&other.id, &other.secret)
    }
}

fn text(node: &Node) -> String {
    node.scalar().unwrap_or_default().to_owned()
}

pub(crate) fn resources_of(entry: &Node) -> Vec<String> {
    entry.field("resources").items().iter().map(text).collect()
}

/// Whether an item of `resources` means the resource with this name.
pub(crate) fn covers(pattern: &str, name: &str) -> bool {
    let group = name.split_once('.').map_or("", |(_, group)| group);
    pattern == name || pattern == "*.*" || pattern.strip_prefix("*.") == Some(group)
}

/// The keys in an EncryptionConfiguration; none if it cannot be read.
pub fn keys_in(content: &[u8]) -> Vec<Key> {
    let Ok(document) = read_document(content) else { return Vec::new() };
    document.root.field("resources").items().iter().flat_map(keys_of).collect()
}

pub(crate) fn keys_of(entry: &Node) -> Vec<Key> {
    let mut keys = Vec::new();
    for (place, provider) in entry.field("providers").items().iter().enumerate() {
        let mut add = |at: usize, id: String, key: &Node, provider: String| {
            let plugin = id.starts_with("kms:").then(|| Plugin {
                name: text(key.field("name")),
                endpoint: text(key.field("endpoint")),
                timeout: duration::parse(&text(key.field("timeout")))
                    .unwrap_or(Duration::from_secs(3)),
            });
            keys.push(Key {
                id,
                plugin,
                is_first: place + at == 0,
                secret: text(key.field("secret")).into(),
                provider: provider.into(),
                resources: resources_of(entry),
            });
        };
        for kind in ["aescbc", "aesgcm", "secretbox"] {
            for (at, key) in provider.field(kind).field("keys").items().iter().enumerate() {
                let id = format!("{kind}:v1:{}", text(key.field("name")));
                add(at, id, key, format!("{kind}: {{keys: [{}]}}", *flow(key)));
            }
        }
        if let kms @ Node::Map(_) = provider.field("kms") {
            let version = kms.field("apiVersion").scalar().unwrap_or("v1");
            let id = format!("kms:{version}:{}", text(kms.field("name")));
            add(0, id, kms, format!("kms: {}", *flow(kms)));
        }
    }
    keys
}

impl Key {
    /// The provider that reads values in clear.
    pub(crate) fn identity() -> Key {
        Key {
            id: "identity".to_owned(),
            is_first: false,
            plugin: None,
            secret: Zeroizing::default(),
            provider: IDENTITY.to_owned().into(),
            resources: Vec::new(),
        }
    }

    /// The same key in an entry for one resource, or one wildcard.
    #[must_use]
    pub(crate) fn only_for(&self, resource: &str) -> Key {
        Key { resources: vec![resource.to_owned()], is_first: false, ..self.clone() }
    }

    fn bytes(&self) -> Option<Zeroizing<Vec<u8>>> {
        // As lenient as the API server.
        let config = GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true);
        let text = Zeroizing::new(self.secret.trim().replace(['\r', '\n'], ""));
        GeneralPurpose::new(&base64::alphabet::STANDARD, config)
            .decode(&*text)
            .ok()
            .map(Zeroizing::new)
    }

    /// Whether an API server must not try both on one value. aescbc cannot tell a wrong key, and
    /// the first one that gives a valid padding is taken.
    pub(crate) fn collides_with(&self, other: &Key) -> bool {
        self.id == other.id && self.id.starts_with("aescbc:") && self != other
    }

    /// Whether its entry is for this resource.
    pub(crate) fn is_for(&self, resource: &str) -> bool {
        self.resources.iter().any(|it| covers(it, resource))
    }

    /// Whether its secret has a length that its provider takes.
    pub(crate) fn is_sound(&self) -> bool {
        let lengths: &[_] = if self.id.starts_with("secretbox:") { &[32] } else { &[16, 24, 32] };
        self.plugin.is_some() || self.bytes().is_some_and(|it| lengths.contains(&it.len()))
    }

    /// The secret as it stands in its file; empty for a plugin.
    pub fn secret(&self) -> &str {
        &self.secret
    }

    /// Whether a snapshot's id of a key means this one. That of a plugin goes on with the plugin's
    /// own id, and early versions cut a name at its first colon.
    pub fn has_id(&self, id: &str) -> bool {
        let continues =
            |long: &str, short: &str| format!("{long}:").starts_with(&format!("{short}:"));
        continues(id, &self.id) || continues(&self.id, id)
    }

    pub(crate) fn sealed_part<'v>(&self, value: &'v [u8]) -> Option<&'v [u8]> {
        value.strip_prefix(format!("k8s:enc:{}:", self.id).as_bytes())
    }

    /// Whether it opens the value of this etcd key, as far as that can be told without a plugin.
    pub fn opens(&self, key: &[u8], value: &[u8]) -> bool {
        match self.plugin.is_none() {
            true => self.decrypt(key, value).is_some(),
            false => self.sealed_part(value).is_some(),
        }
    }

    /// The plain value. A plugin gives none here: see [`crate::Keyring`].
    pub fn decrypt(&self, key: &[u8], value: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
        let sealed = self.sealed_part(value)?;
        let secret = self.bytes()?;
        match self.id.split_once(':')?.0 {
            "aesgcm" => open_gcm(&secret, key, sealed),
            "aescbc" => open_cbc(&secret, sealed),
            "secretbox" => {
                let (nonce, rest) = sealed.split_first_chunk::<24>()?;
                let opener = XSalsa20Poly1305::new_from_slice(&secret).ok()?;
                opener.decrypt(nonce.into(), rest).ok().map(Zeroizing::new)
            }
            _ => None,
        }
    }
}

pub(crate) fn open_gcm(secret: &[u8], key: &[u8], sealed: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    let mode = match secret.len() {
        16 => &aead::AES_128_GCM,
        24 => &aead::AES_192_GCM,
        _ => &aead::AES_256_GCM,
    };
    let (nonce, rest) = sealed.split_first_chunk()?;
    let (nonce, mut rest) =
        (aead::Nonce::assume_unique_for_key(*nonce), Zeroizing::new(rest.to_vec()));
    let opener = aead::LessSafeKey::new(aead::UnboundKey::new(mode, secret).ok()?);
    let length = opener.open_in_place(nonce, aead::Aad::from(key), &mut rest).ok()?.len();
    rest.truncate(length);
    Some(rest)
}

fn open_cbc(secret: &[u8], sealed: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    let mode = match secret.len() {
        16 => &cipher::AES_128,
        24 => &cipher::AES_192,
        _ => &cipher::AES_256,
    };
    let (iv, rest) = sealed.split_first_chunk::<16>().filter(|(_, rest)| !rest.is_empty())?;
    let opener = cipher::UnboundCipherKey::new(mode, secret).ok()?;
    let opener = cipher::PaddedBlockDecryptingKey::cbc_pkcs7(opener).ok()?;
    let (iv, mut rest) = (FixedLength::from(iv), Zeroizing::new(rest.to_vec()));
    let length = opener.decrypt(&mut rest, cipher::DecryptionContext::Iv128(iv)).ok()?.len();
    rest.truncate(length);
    // One wrong key in 256 gives a valid padding.
    has_mark(&rest).then_some(rest)
}

/// The configuration with further keys that only read: each comes last in the entries for its
/// resources. A resource without an entry gets one that writes in clear, as it did.
pub fn with_keys(content: &[u8], more: &[Key]) -> Option<Zeroizing<String>> {
    let document = read_document(content).ok()?;
    let own = |entry: &Node| {
        let providers = entry.field("providers").items().iter().map(flow);
        (resources_of(entry), providers.collect::<Vec<_>>())
    };
    let mut entries: Vec<_> = document.root.field("resources").items().iter().map(own).collect();
    for (at, key) in more.iter().enumerate() {
        // A plugin's name may stand only once in the file, and each node's file has given it.
        let is_plugin = key.id.starts_with("kms:");
        if is_plugin && more[..at].iter().any(|it| it.id == key.id) {
            continue;
        }
        let is_new =
            |name: &&String| entries.iter().flat_map(|it| &it.0).all(|it| !covers(it, name));
        let new: Vec<_> = key.resources.iter().filter(is_new).cloned().collect();
        if !new.is_empty() {
            entries.push((new, vec![Zeroizing::new(IDENTITY.to_owned())]));
        }
        let overlaps =
            |it: &String| key.resources.iter().any(|own| covers(it, own) || covers(own, it));
        let concerned = entries.iter_mut().filter(|(resources, _)| resources.iter().any(overlaps));
        let mut concerned = Vec::from_iter(concerned);
        concerned
            .sort_by_key(|(resources, _)| !resources.iter().any(|it| key.resources.contains(it)));
        for (_, providers) in concerned.into_iter().take(if is_plugin { 1 } else { usize::MAX }) {
            providers.extend((!providers.contains(&key.provider)).then(|| key.provider.clone()));
        }
    }
    let mut out = Zeroizing::new(String::with_capacity(content.len() * 2 + more.len() * 4096));
    out.push_str("apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\n");
    out.push_str("resources:\n");
    for (resources, providers) in entries {
        out.push_str(&format!("  - resources: {}\n    providers:\n", serde_json::json!(resources)));
        providers.iter().for_each(|provider| out.extend(["      - ", provider.as_str(), "\n"]));
    }
    Some(out)
}

/// A node in YAML's flow style, which is JSON.
fn flow(node: &Node) -> Zeroizing<String> {
    let quoted = |text: &str| Zeroizing::new(serde_json::to_string(text).unwrap_or_default());
    let list = |parts: Vec<Zeroizing<String>>, [open, close]: [&str; 2]| {
        let inner = Zeroizing::new(Vec::from_iter(parts.iter().map(|it| it.as_str())).join(", "));
        Zeroizing::new([open, &inner, close].concat())
    };
    match node {
        Node::Text(text) => quoted(text),
        Node::List(items) => list(items.iter().map(flow).collect(), ["[", "]"]),
        Node::Map(entries) => {
            let pairs = entries.iter().map(|it| (quoted(&it.key), flow(&it.value)));
            let pairs = pairs.map(|(key, value)| Zeroizing::new([&key, ": ", &value].concat()));
            list(pairs.collect(), ["{", "}"])
        }
        other => Zeroizing::new(other.scalar().unwrap_or("null").to_owned()),
    }
}
