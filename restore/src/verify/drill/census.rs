//! Decrypts and decodes every live Kubernetes object in a restored database, and counts them.
//!
//! It holds one object at a time, and a digest of each live key.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::Path;

use holdfast_core::database::DatabaseRecords;
use holdfast_core::hashkv::RecordSource;
use holdfast_kube::key_ids::{EncryptionKeys, MARK, key_id};
use holdfast_kube::keyring::{Reason, Unopened};
use holdfast_kube::layout::Layout;
use holdfast_kube::providers::Providers;
use holdfast_kube::{DecodeError, Keyring, Object, ReadError, Unknown};
use holdfast_vault::access::sha256;
use serde::Serialize;

use super::api_server::{Expected, KnownSecret, Served, data_digest};
use crate::member::check::open_database;
use crate::support::text;

/// The most kinds, keys or folders that are told apart.
const MOST_NAMES: usize = 4_096;
/// The most characters of a name that are shown.
const NAME_LETTERS: usize = 300;
/// The most prefixes of API servers that are looked for.
const MOST_PREFIXES: usize = 64;
/// Every cluster has this key below its prefix.
const SYSTEM_NAMESPACE: &str = "/namespaces/kube-system";

/// The Kubernetes objects that a drill has found.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Objects {
    /// The decoded objects of each kind, which is named as `Pod` or `Deployment.apps`.
    pub kinds: BTreeMap<String, u64>,
    /// The objects of kinds that this version does not know. Only their metadata was read.
    pub unknown_kinds: BTreeMap<String, u64>,
    /// The number of decoded objects with a field that this version does not know.
    pub with_unknown_fields: u64,
    /// The number of values that stand in the place of an object and give none.
    pub not_decoded: u64,
    /// The values that each encryption key has opened.
    pub decrypted: BTreeMap<String, u64>,
    /// The values that stayed encrypted, by the key that they name.
    pub not_decrypted: BTreeMap<String, u64>,
    /// Where the keys were taken from; `None` if no value is encrypted.
    pub keys_from: Option<String>,
    /// What a kube-apiserver has served; `None` if none has.
    pub api_server: Option<Served>,
}

/// Takes a key, and its value unless it was deleted.
type Visit<'a> = dyn FnMut(&[u8], Option<&[u8]>) + 'a;

/// The keys of a census.
pub(super) struct Keys {
    /// They open the values.
    pub(super) opening: Keyring,
    /// Set if they come from one file, with which an API server must work.
    pub(super) named: Option<Providers>,
    /// Those in the vault, if they are others.
    pub(super) stored: Option<Keyring>,
}

/// The objects, and what the drill's verdict needs to know of them.
#[derive(Default)]
pub(super) struct Census {
    pub(super) objects: Objects,
    /// For each id in `not_decrypted`, an etcd key and why its value stayed encrypted.
    pub(super) unopened: BTreeMap<String, (String, Reason)>,
    /// What an API server's file would lack for a resource, each with a value that needs it.
    pub(super) unlisted: BTreeMap<String, String>,
    /// The ids of the keys that the vault's files lack.
    lacking: BTreeMap<String, u64>,
    /// The first damaged value.
    damage: Option<String>,
    /// The first value that is past a limit of the decoder.
    past_limit: Option<String>,
    /// For each folder, the first value that does not even begin like an object.
    foreign: BTreeMap<String, String>,
    /// The folders that have objects.
    folders: BTreeSet<String>,
    /// By the prefix of the API server.
    expected: BTreeMap<String, Expected>,
}

impl Census {
    /// `None`: no API server has written to this database. It leaves out all values once
    /// `is_wanted` is false.
    pub(super) fn take(
        database: &Path,
        keys: &Keys,
        is_wanted: impl Fn() -> bool,
    ) -> Result<Option<Census>, String> {
        let db = open_database(database).map_err(|error| error.to_string())?;
        let scan = |visit: &mut Visit<'_>| {
            let scanned = DatabaseRecords::new(&db).scan(&mut |record| {
                let content = record.key_value()?;
                visit(content.key, (!record.at.tombstone).then_some(content.value));
                Ok(())
            });
            scanned.map_err(|error| error.to_string())
        };
        let (mut marks, mut prefixes) = (EncryptionKeys::default(), BTreeSet::new());
        scan(&mut |key, value| {
            if !marks.kubernetes() {
                marks.observe(value.unwrap_or_default());
            }
            // A prefix is short, and custom resources have a group in their keys.
            let prefix = key.strip_suffix(SYSTEM_NAMESPACE.as_bytes());
            let prefix =
                prefix.filter(|it| it.len() < NAME_LETTERS && prefixes.len() < MOST_PREFIXES);
            prefixes.extend(prefix.and_then(|it| String::from_utf8(it.to_vec()).ok()));
        })?;
        if !marks.kubernetes() {
            return Ok(None);
        }
        let (mut newest, mut place) = (HashMap::new(), 0_u64);
        scan(&mut |key, value| {
            place += 1;
            match value {
                Some(_) => newest.insert(sha256(key), place),
                None => newest.remove(&sha256(key)),
            };
        })?;
        let mut live = Vec::from_iter(newest.into_values());
        live.sort_unstable();
        let (layouts, mut census, mut place) = (layouts(&prefixes), Census::default(), 0);
        scan(&mut |key, value| {
            place += 1;
            if live.binary_search(&place).is_ok() && is_wanted() {
                census.add(&layouts, keys, key, value.unwrap_or_default());
            }
        })?;
        Ok(Some(census.finish()))
    }

    fn add(&mut self, layouts: &[Layout], keys: &Keys, key: &[u8], value: &[u8]) {
        let found = layouts.iter().find_map(|it| Some((it.prefixes().first()?, it.parts(key)?)));
        let is_encrypted = value.starts_with(MARK);
        if found.is_none() && !is_encrypted {
            return;
        }
        let read = Object::read(key, value, 0, &keys.opening);
        if is_encrypted {
            let unopened = match &read {
                Err(ReadError::Unopened(unopened)) => Some(unopened),
                _ => None,
            };
            self.add_encrypted(keys, key, value, unopened);
        }
        let (prefix, [folder, namespace, name]) = found.map_or(("", [""; 3]), |it| (it.0, it.1));
        match read {
            Ok(object) => {
                self.add_object(&object);
                let unlisted = match &keys.named {
                    Some(file) => file.lacking(folder, key, value),
                    None if is_encrypted => {
                        keys.opening.collision(folder, key, value).inspect(|_| {
                            count(&mut self.lacking, &key_id(value).unwrap_or_default());
                        })
                    }
                    None => None,
                };
                if let Some(what) = unlisted.filter(|_| self.unlisted.len() < MOST_NAMES) {
                    self.unlisted.entry(shown(what.as_bytes())).or_insert_with(|| shown(key));
                }
                if self.folders.len() < MOST_NAMES {
                    self.folders.insert(shown(folder.as_bytes()));
                }
                let expected = self.expected.entry(prefix.to_owned()).or_default();
                expected.pods += u64::from(folder == "pods");
                expected.secrets += u64::from(folder == "secrets");
                let is_better =
                    expected.secret.as_ref().is_none_or(|it| is_encrypted && !it.is_encrypted);
                if folder == "secrets" && is_better && is_plain(namespace) && is_plain(name) {
                    let (namespace, name) = (namespace.to_owned(), name.to_owned());
                    let digest = data_digest(&object.json);
                    expected.secret = Some(KnownSecret { namespace, name, digest, is_encrypted });
                }
            }
            // A value that is read in place has no storage that could fail.
            Err(ReadError::Unopened(_) | ReadError::Storage(_)) => {}
            Err(ReadError::Decode(error)) => {
                self.objects.not_decoded += 1;
                let describe = || format!("{}: {error}", shown(key));
                match error {
                    DecodeError::NotAnObject if self.foreign.len() < MOST_NAMES => {
                        self.foreign.entry(shown(folder.as_bytes())).or_insert_with(describe)
                    }
                    DecodeError::Damaged(_) => self.damage.get_or_insert_with(describe),
                    _ => self.past_limit.get_or_insert_with(describe),
                };
            }
        }
    }

    fn add_encrypted(&mut self, keys: &Keys, key: &[u8], value: &[u8], why: Option<&Unopened>) {
        match why {
            None => count(&mut self.objects.decrypted, &key_id(value).unwrap_or_default()),
            Some(Unopened { id, reason }) => {
                count(&mut self.objects.not_decrypted, id);
                if self.unopened.len() < MOST_NAMES {
                    let example = || (shown(key), reason.clone());
                    self.unopened.entry(shown(id.as_bytes())).or_insert_with(example);
                }
            }
        }
        let of_vault = keys.stored.as_ref().map_or(why.cloned(), |it| it.open(key, value).err());
        // A plugin that does not run here may well run on the nodes.
        if let Some(Unopened { id, reason: Reason::Missing | Reason::OtherKey }) = of_vault {
            count(&mut self.lacking, &id);
        }
    }

    fn add_object(&mut self, object: &Object) {
        let kind = [object.kind(), object.group()].join(".");
        let kind = kind.trim_end_matches('.');
        if object.unknown.iter().any(|it| matches!(it, Unknown::Kind { .. })) {
            return count(&mut self.objects.unknown_kinds, kind);
        }
        count(&mut self.objects.kinds, kind);
        self.objects.with_unknown_fields += u64::from(!object.unknown.is_empty());
    }

    fn finish(mut self) -> Census {
        let Objects { decrypted, not_decrypted, .. } = &mut self.objects;
        [decrypted, not_decrypted, &mut self.lacking].into_iter().for_each(join_longer_ids);
        self.unopened.retain(|id, _| self.objects.not_decrypted.contains_key(id));
        self
    }

    /// The ids of the keys that the data needs and that the vault's files lack.
    pub(super) fn lacking_keys(&self) -> Vec<String> {
        self.lacking.keys().cloned().collect()
    }

    /// A value for which the cluster's API server cannot list a resource. Without a namespace, the
    /// data may only look like that of a cluster.
    pub(super) fn damage(&self) -> Option<&String> {
        let among_objects = self.foreign.iter().find(|(folder, _)| self.folders.contains(*folder));
        let damage = self.damage.as_ref().or(among_objects.map(|(_, value)| value));
        damage.filter(|_| self.objects.kinds.contains_key("Namespace"))
    }

    /// Any value that gave no object.
    pub(super) fn undecoded(&self) -> Option<&String> {
        self.damage.iter().chain(&self.past_limit).chain(self.foreign.values()).next()
    }

    /// The prefix with the most pods, and what an API server must find there.
    pub(super) fn expected(&self) -> Option<(&str, &Expected)> {
        let known = self.expected.iter().filter(|(prefix, _)| !prefix.is_empty());
        let most = known.max_by_key(|(_, it)| (it.pods, it.secrets));
        most.map(|(prefix, expected)| (prefix.as_str(), expected))
    }
}

/// One for each prefix: the usual ones, and those found that do not lie inside of another.
fn layouts(found: &BTreeSet<String>) -> Vec<Layout> {
    let mut prefixes = Layout::default().prefixes().to_vec();
    for prefix in found.iter().map(|it| format!("{it}/")) {
        let is_inside =
            |outer: &String| found.contains(&outer[..outer.len() - 1]) && prefix.starts_with(outer);
        if !prefixes.iter().any(is_inside) {
            prefixes.insert(0, prefix);
        }
    }
    prefixes.iter().map(|prefix| Layout::with_prefix(prefix)).collect()
}

/// Whether a name can stand in a URL as it is.
fn is_plain(name: &str) -> bool {
    name.starts_with(|it: char| it.is_ascii_alphanumeric())
        && name.len() < NAME_LETTERS
        && name.bytes().all(|it| it.is_ascii_alphanumeric() || b"-.".contains(&it))
}

/// A name from the data, fit for a terminal.
fn shown(name: &[u8]) -> String {
    name.escape_ascii().take(NAME_LETTERS).map(char::from).collect()
}

fn count(counts: &mut BTreeMap<String, u64>, name: &str) {
    let name = shown(name.as_bytes());
    let has_room = counts.len() < MOST_NAMES || counts.contains_key(&name);
    *counts.entry(if has_room { name } else { "(others)".to_owned() }).or_default() += 1;
}

/// In a rare value, the encrypted bytes begin as if the key's name went on.
fn join_longer_ids(counts: &mut BTreeMap<String, u64>) {
    for (id, count) in std::mem::take(counts) {
        let mut shorter = id.match_indices(':').map(|(at, _)| &id[..at]);
        let known = shorter.find(|it| !id.starts_with("kms:") && counts.contains_key(*it));
        *counts.entry(known.unwrap_or(&id).to_owned()).or_default() += count;
    }
}

impl Objects {
    /// The counts in one line.
    pub fn summary(&self) -> String {
        let sum = |counts: &BTreeMap<String, u64>| counts.values().sum::<u64>();
        let objects = text::count(sum(&self.kinds), "object");
        let decoded = format!("{objects} of {} decoded", text::count(self.kinds.len(), "kind"));
        let more = [
            (sum(&self.unknown_kinds), "of unknown kinds"),
            (self.not_decoded, "NOT decoded"),
            (sum(&self.decrypted), "decrypted"),
            (sum(&self.not_decrypted), "NOT decrypted"),
        ];
        let more = more.into_iter().filter(|(count, _)| *count > 0);
        more.fold(decoded, |line, (count, what)| format!("{line}, {count} {what}"))
    }
}
