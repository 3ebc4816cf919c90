//! Which providers an API server tries on the values of a resource, by its EncryptionConfiguration.
//!
//! It takes the entries that name the resource, else those with `*.GROUP`, else those with `*.*`.
//! A value in clear needs `identity` among their providers, unless there is no such entry.

use std::collections::BTreeSet;

use holdfast_policies::document::{Node, read_document};
use zeroize::Zeroizing;

use crate::encryption::{Key, covers, keys_of, resources_of, with_keys};
use crate::key_ids::{MARK, key_id};
use crate::resources::Resources;

const KINDS: [&str; 5] = ["aescbc", "aesgcm", "secretbox", "kms", "identity"];

struct Entry {
    resources: Vec<String>,
    keys: Vec<Key>,
    has_identity: bool,
}

/// The entries of one file.
pub struct Providers {
    entries: Vec<Entry>,
    /// Why the file cannot be read, or the first mistake within one entry.
    fault: Option<String>,
}

/// The name of the resource that is stored in a folder, if it is known.
fn resource_in(folder: &str) -> Option<String> {
    match Resources::built_in().in_folder(folder) {
        Some(resource) => Some(resource.qualified(&resource.plural)),
        None => folder.split_once('/').map(|(group, plural)| format!("{plural}.{group}")),
    }
}

/// The common mistakes in an entry.
fn fault(entry: &Node) -> Option<&'static str> {
    let (providers, names) = (entry.field("providers").items(), resources_of(entry));
    let overlaps = |name: &String| names.iter().filter(|it| covers(it, name)).count() > 1;
    let has_cache = |kms: &Node| {
        kms.field("apiVersion").scalar() == Some("v2") && kms.field("cachesize").scalar().is_some()
    };
    if providers
        .iter()
        .any(|it| KINDS.iter().filter(|kind| matches!(it.field(kind), Node::Map(_))).count() != 1)
    {
        Some("an item of `providers` has no provider, or several providers")
    } else if providers.iter().any(|it| has_cache(it.field("kms"))) {
        Some("a KMS v2 provider has a cachesize")
    } else if names.iter().any(overlaps) {
        Some("the resources of an entry overlap")
    } else {
        keys_of(entry)
            .iter()
            .any(|it| !it.is_sound())
            .then_some("a secret has a wrong length or is not base64")
    }
}

impl Providers {
    /// Reads a file; one that cannot be read has no entries.
    pub fn of(content: &[u8]) -> Providers {
        let entry = |entry: &Node| Entry {
            resources: resources_of(entry),
            keys: keys_of(entry),
            has_identity: entry
                .field("providers")
                .items()
                .iter()
                .any(|it| matches!(it.field("identity"), Node::Map(_))),
        };
        match read_document(content) {
            Ok(document) => {
                let all = document.root.field("resources").items();
                let fault = all.iter().find_map(fault).map(str::to_owned);
                Providers { entries: all.iter().map(entry).collect(), fault }
            }
            Err(error) => {
                let line = error.line().map(|it| format!(" at line {it}")).unwrap_or_default();
                let fault = Some(format!("it cannot be read{line}: {error}"));
                Providers { entries: Vec::new(), fault }
            }
        }
    }

    /// Why no API server starts with this file, as far as that is known here.
    pub fn fault(&self) -> Option<String> {
        let keys = self.entries.iter().flat_map(|it| &it.keys);
        let plugins = Vec::from_iter(keys.map(|it| &it.id).filter(|it| it.starts_with("kms:v2:")));
        if BTreeSet::from_iter(&plugins).len() < plugins.len() {
            return Some("a KMS plugin stands in it twice".to_owned());
        }
        let all = Vec::from_iter(self.entries.iter().flat_map(|it| &it.resources));
        let is_masked = |(at, name): &(usize, &&String)| {
            all[..*at].iter().any(|earlier| earlier.starts_with("*.") && covers(earlier, name))
        };
        let masked = all.iter().enumerate().find(is_masked);
        let masked = masked.map(|it| format!("{:?} stands after a wildcard that covers it", it.1));
        self.fault.clone().or(masked)
    }

    fn entries_for(&self, name: &str) -> Vec<&Entry> {
        let group = format!("*.{}", name.split_once('.').map_or("", |it| it.1));
        let with = |pattern: &str| {
            Vec::from_iter(
                self.entries.iter().filter(|it| it.resources.iter().any(|it| it == pattern)),
            )
        };
        [name, &group, "*.*"].into_iter().map(with).find(|it| !it.is_empty()).unwrap_or_default()
    }

    /// What the file lacks for the value of this etcd key, which lies in `folder`.
    pub fn lacking(&self, folder: &str, key: &[u8], value: &[u8]) -> Option<String> {
        let name = resource_in(folder)?;
        let all = self.entries_for(&name);
        let keys = Vec::from_iter(all.iter().flat_map(|it| &it.keys));
        match value.starts_with(MARK) {
            true if keys.iter().any(|it| it.opens(key, value)) => {
                collision(keys, folder, key, value)
            }
            true => Some(format!("the key {} for {name}", key_id(value).unwrap_or_default())),
            false => lacks_identity(&all).then(|| format!("the provider identity for {name}")),
        }
    }

    /// The provider that it must also list for the resource of that value: `identity`, or a key of
    /// another entry. That cannot be done with a KMS plugin, which may stand only once.
    pub fn to_add(&self, folder: &str, key: &[u8], value: &[u8]) -> Option<Key> {
        self.lacking(folder, key, value)?;
        let found = match value.starts_with(MARK) {
            true => self.entries.iter().flat_map(|it| &it.keys).find(|it| it.opens(key, value))?,
            false => &Key::identity(),
        };
        Some(found.only_for(&resource_in(folder)?))
    }
}

/// A file with the keys `more`, and with the providers that some values need besides. Those are
/// added to `more`. A value is given with its folder and its etcd key.
pub fn completed<'a>(
    content: &[u8],
    more: &mut Vec<Key>,
    values: impl IntoIterator<Item = (&'a str, &'a [u8], &'a [u8])>,
) -> Option<Zeroizing<String>> {
    let providers = Providers::of(with_keys(content, more)?.as_bytes());
    let needed = values.into_iter().filter_map(|it| providers.to_add(it.0, it.1, it.2));
    more.extend(needed.filter(|it| it.plugin.is_none()));
    with_keys(content, more)
}

/// A file with which an API server reads any resource with these keys. Colliding ones stay in the
/// entries of their own resources.
pub fn for_reading(keys: &[Key]) -> Option<Zeroizing<String>> {
    let (mut own, any): (Vec<_>, Vec<_>) =
        keys.iter().cloned().partition(|key| keys.iter().any(|it| it.collides_with(key)));
    own.extend(any.iter().map(|it| it.only_for("*.*")));
    with_keys(b"resources: []", &own).filter(|_| !own.is_empty())
}

/// What must be listed if the key of a value comes after one that it collides with. An API server
/// then fails on one in 256 such values.
pub(crate) fn collision<'a>(
    keys: impl IntoIterator<Item = &'a Key>,
    folder: &str,
    key: &[u8],
    value: &[u8],
) -> Option<String> {
    let keys = Vec::from_iter(keys.into_iter().filter(|it| it.sealed_part(value).is_some()));
    let at = keys.iter().position(|it| keys.len() > 1 && it.opens(key, value))?;
    let name = resource_in(folder)?;
    keys[..at].iter().any(|it| it.collides_with(keys[at]) && it.is_for(&name)).then(|| {
        format!("the key {} for {name} without another secret of that name before it", keys[at].id)
    })
}

fn lacks_identity(entries: &[&Entry]) -> bool {
    !entries.is_empty() && !entries.iter().any(|it| it.has_identity)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encryption::keys_in;
    use crate::keyring::Keyring;
    use base64::{Engine, engine::general_purpose::STANDARD};
    use crypto_secretbox::XSalsa20Poly1305;
    use crypto_secretbox::aead::{Aead, KeyInit};

    const PLUGIN: &str = "{kms: {apiVersion: v2, name: p}}";
    const CLEAR: &str = "{identity: {}}";

    fn file(entries: &[(&str, &str)]) -> Providers {
        let entry = |(name, providers): &(&str, &str)| {
            format!("- {{resources: ['{name}'], providers: [{providers}]}}\n")
        };
        Providers::of(
            format!("resources:\n{}", String::from_iter(entries.iter().map(entry))).as_bytes(),
        )
    }

    #[test]
    fn only_the_most_specific_entries_count() {
        let sealed =
            |it: &Providers, folder| it.lacking(folder, b"", b"k8s:enc:kms:v2:p:").is_none();
        let clear = |it: &Providers, folder| it.lacking(folder, b"", b"k8s\0").is_none();
        let exempt = file(&[("configmaps", CLEAR), ("*.apps", CLEAR), ("*.*", PLUGIN)]);
        for (folder, is_sealed) in
            [("configmaps", false), ("deployments", false), ("secrets", true), ("a.b/cs", true)]
        {
            assert_eq!((sealed(&exempt, folder), clear(&exempt, folder)), (is_sealed, !is_sealed));
        }
        let twice = file(&[("secrets", PLUGIN), ("secrets", CLEAR)]);
        assert!(sealed(&twice, "secrets") && clear(&twice, "secrets"));
        assert!(clear(&twice, "pods") && !sealed(&twice, "pods") && !sealed(&twice, "events"));
        assert_eq!((exempt.fault(), twice.fault()), (None, None));
    }

    #[test]
    fn common_mistakes_are_found() {
        for (entries, fault) in [
            (&[("*.", PLUGIN), ("secrets", CLEAR)][..], "stands after a wildcard"),
            (&[("secrets', '*.*", CLEAR)], "overlap"),
            (&[("secrets", PLUGIN), ("pods", PLUGIN)], "twice"),
            (&[("secrets", "{")], "cannot be read at line 2"),
            (&[("secrets", &" ".repeat(1 << 20))], "larger than 1 MiB"),
            (&[("secrets", "{kms: {apiVersion: v2, cachesize: 1}}")], "cachesize"),
            (&[("secrets", "{kms: {name: p}, identity: {}}")], "several providers"),
            (&[("secrets", "{aesgcm: {keys: [{name: k, secret: c2hvcnQ=}]}}")], "wrong length"),
        ] {
            assert!(file(entries).fault().is_some_and(|it| it.contains(fault)), "{fault}");
        }
    }

    #[test]
    fn a_file_gets_the_providers_that_earlier_values_need() {
        // One name, two secrets.
        let key = |byte: u8| {
            format!(
                "{{secretbox: {{keys: [{{name: k, secret: '{}'}}]}}}}",
                STANDARD.encode([byte; 32])
            )
        };
        let content = format!(
            "resources: [{{resources: [secrets], providers: [{}]}}, \
     {{resources: [configmaps], providers: [{}]}}]",
            key(1),
            key(2)
        );
        let sealed =
            XSalsa20Poly1305::new(&[2; 32].into()).encrypt(&[0; 24].into(), &b"x"[..]).unwrap();
        let sealed = [b"k8s:enc:secretbox:v1:k:", &[0; 24][..], &sealed].concat();
        let values = [
            ("secrets", &b""[..]),
            ("pods", b""),
            ("secrets", &sealed),
            ("configmaps", &sealed),
            ("jobs", &sealed),
        ];
        let complete = |content: &str| {
            let (mut more, values) = (Vec::new(), values.map(|it| (it.0, &b""[..], it.1)));
            (completed(content.as_bytes(), &mut more, values).unwrap(), more.len())
        };
        let (merged, count) = complete(&content);
        assert_eq!((count, complete(&merged).1), (3, 0));
    }

    #[test]
    fn a_key_of_aescbc_must_not_follow_another_of_its_name() {
        use aws_lc_rs::cipher::{AES_256, PaddedBlockEncryptingKey, UnboundCipherKey};
        let cipher = UnboundCipherKey::new(&AES_256, &[1; 32]).unwrap();
        let mut sealed = b"k8s\0".to_vec();
        let context =
            PaddedBlockEncryptingKey::cbc_pkcs7(cipher).unwrap().encrypt(&mut sealed).unwrap();
        let value =
            [b"k8s:enc:aescbc:v1:k:", <&[u8]>::try_from(&context).unwrap(), &sealed].concat();
        let [right, wrong] = [1, 2].map(|it| {
            format!("{{aescbc: {{keys: [{{name: k, secret: '{}'}}]}}}}", STANDARD.encode([it; 32]))
        });
        let reads =
            |entries: &[(&str, &str)]| file(entries).lacking("secrets", b"", &value).is_none();
        assert!(reads(&[("secrets", &right), ("secrets", &wrong)]));
        assert!(reads(&[("pods", &wrong), ("secrets", &right)]));
        assert!(!reads(&[("secrets", &wrong), ("secrets", &right)]));

        // The stored files of two nodes, or of two times.
        for (resource, collides) in [("pods", false), ("secrets", true)] {
            let stored = [(resource, &wrong), ("secrets", &right)].map(|(name, key)| {
                keys_in(
                    format!("resources: [{{resources: [{name}], providers: [{key}]}}]").as_bytes(),
                )
            });
            let keyring = Keyring::new(stored.concat(), None);
            assert_eq!(keyring.collision("secrets", b"", &value).is_some(), collides);
            let made = Providers::of(for_reading(&keyring.keys()).unwrap().as_bytes());
            assert_eq!(made.lacking("secrets", b"", &value).is_some(), collides);
        }
    }

    #[test]
    fn an_added_plugin_stands_in_the_entry_of_its_own_resources() {
        let old = format!("resources: [{{resources: ['*.*'], providers: [{PLUGIN}]}}]");
        let new = format!("resources: [{{resources: [secrets], providers: [{CLEAR}]}}]");
        let merged = with_keys(new.as_bytes(), &keys_in(old.as_bytes())).unwrap();
        assert_eq!(
            Providers::of(merged.as_bytes()).lacking("pods", b"", b"k8s:enc:kms:v2:p:"),
            None
        );
    }
}
