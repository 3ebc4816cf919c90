//! Finds out which keys the values that Kubernetes encrypted need. A restored cluster cannot read
//! its secrets without them.
//!
//! A value that a kube-apiserver encrypted begins with `k8s:enc:<provider>:<version>:<name>:`,
//! followed by binary data. After `kms:v2:<plugin>:` comes a protobuf message whose field 2 is the
//! key's id (k8s.io/apiserver v0.34, encryptionconfig/config.go and kmsv2/v2/api.proto).
//!
//! The search is best effort and bounded: a value that cannot be read is skipped, and at most
//! [`LIMIT`] different ids are kept, each printable and at most [`NAME_BYTES`] bytes long.
//!
//! A key's name may contain `:` (k3s puts the time into it), and the value does not show where the
//! name ends. The name is extended over a `:` as long as the text before it is printable and the
//! length of the rest is one that the provider produces. In about one value in a thousand the
//! encrypted bytes begin like a longer name. Such a name is dropped if the shorter one is far more
//! frequent.

use holdfast_core::wire::{Field, Reader};
use std::collections::{BTreeMap, BTreeSet};

/// The number of different ids that are kept at most.
pub const LIMIT: usize = 256;
/// The longest name or id that is accepted.
pub const NAME_BYTES: usize = 1_024;
/// A name that extends a shorter one is kept if it occurs at least once for this many values with
/// the shorter name.
const RARE: u64 = 20;
/// The number of values between two searches for names to drop, when the list is full.
const THIN_EVERY: u64 = 1_000;
/// The beginning of every encrypted value.
pub const MARK: &[u8] = b"k8s:enc:";
/// The beginning of an unencrypted value of a kube-apiserver: a mark before the protobuf message.
const PLAIN_MARK: &[u8] = b"k8s\0";

/// Whether a record must not share a frame or a compression with others: its key has one of these
/// prefixes, or its value is encrypted.
pub fn is_sensitive(key: &[u8], value: &[u8], prefixes: &[Vec<u8>]) -> bool {
    value.starts_with(MARK) || prefixes.iter().any(|prefix| key.starts_with(prefix))
}

/// The keys that were found in a pass over all values.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EncryptionKeys {
    /// The ids, with the number of values that name each.
    ids: BTreeMap<String, u64>,
    /// The number of encrypted values so far, and that number when rare names were last dropped.
    seen: u64,
    thinned_at: u64,
    kubernetes: bool,
}

impl EncryptionKeys {
    /// Examines one value.
    pub fn observe(&mut self, value: &[u8]) {
        let encrypted = value.starts_with(MARK);
        self.kubernetes |= encrypted || value.starts_with(PLAIN_MARK);
        if encrypted && let Some(id) = key_id(value) {
            self.seen += 1;
            self.count(id);
        }
    }

    fn count(&mut self, id: String) {
        if let Some(count) = self.ids.get_mut(&id) {
            *count += 1;
            return;
        }
        if self.ids.len() >= LIMIT && self.seen >= self.thinned_at + THIN_EVERY {
            self.thinned_at = self.seen;
            let kept: BTreeSet<String> = self.ids().into_iter().collect();
            self.ids.retain(|id, _| kept.contains(id));
        }
        if self.ids.len() < LIMIT {
            self.ids.insert(id, 1);
        }
    }

    /// The ids, sorted: `aescbc:v1:key1`, `kms:v2:plugin:key id`.
    pub fn ids(&self) -> Vec<String> {
        let continues_a_frequent_one = |id: &str, count: u64| {
            let shorter = id.match_indices(':').filter_map(|(at, _)| self.ids.get(&id[..at]));
            shorter.max().is_some_and(|frequent| count.saturating_mul(RARE) < *frequent)
        };
        let kept = self.ids.iter().filter(|(id, count)| !continues_a_frequent_one(id, **count));
        kept.map(|(id, _)| id.clone()).collect()
    }

    /// The ids together with those of an earlier snapshot, sorted. Earlier versions cut a name at
    /// the first colon of the time in it. Such a part is left out if the whole name was found.
    pub fn ids_since(&self, before: &[String]) -> Vec<String> {
        let found = self.ids();
        let is_known_whole = |cut: &String| {
            let hour = cut.as_bytes().last_chunk::<3>();
            let ends_in_hour = hour.is_some_and(|[t, tens, ones]| {
                *t == b'T' && tens.is_ascii_digit() && ones.is_ascii_digit()
            });
            let whole = |id: &&String| {
                id.strip_prefix(cut.as_str()).is_some_and(|rest| rest.starts_with(':'))
            };
            ends_in_hour && found.iter().any(|id| whole(&id))
        };
        let all: BTreeSet<String> =
            before.iter().filter(|id| !is_known_whole(id)).chain(&found).cloned().collect();
        all.into_iter().take(LIMIT).collect()
    }

    /// Whether any value was written by a kube-apiserver.
    pub fn kubernetes(&self) -> bool {
        self.kubernetes
    }
}

/// The id of the key in an encrypted value.
pub fn key_id(value: &[u8]) -> Option<String> {
    let (provider, rest) = part(value.strip_prefix(MARK)?)?;
    let (version, rest) = part(rest)?;
    let (mut name, after) = part(rest)?;
    if provider != b"kms" {
        name = whole_name(provider, rest, name.len());
    }
    let mut id = format!("{}:{}:{}", text(provider), text(version), text(name));
    if (provider, version) == (b"kms", b"v2") {
        id.push(':');
        id.push_str(&text(kms_key(after)?));
    }
    Some(id)
}

/// The key's whole name, which may continue after its first `:` at `end`.
fn whole_name<'a>(provider: &[u8], bytes: &'a [u8], end: usize) -> &'a [u8] {
    // The number of bytes that a provider adds, and the multiple that the length always has.
    let (around, multiple) = match provider {
        b"aescbc" => (16 + 16, 16),
        b"aesgcm" => (12 + 16, 1),
        b"secretbox" => (24 + 16, 1),
        _ => return &bytes[..end],
    };
    let (mut whole, mut at) = (end, end);
    while at <= NAME_BYTES {
        let rest = &bytes[at + 1..];
        let window = &rest[..rest.len().min(NAME_BYTES)];
        let Some(length) = window.iter().position(|byte| *byte == b':') else { break };
        if !std::str::from_utf8(&rest[..length]).is_ok_and(is_shown) {
            break;
        }
        at += 1 + length;
        let sealed = rest.len() - length - 1;
        if length > 0 && at <= NAME_BYTES && sealed >= around && sealed.is_multiple_of(multiple) {
            whole = at;
        }
    }
    &bytes[..whole]
}

/// Splits at the next `:`.
fn part(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let window = &bytes[..bytes.len().min(NAME_BYTES + 1)];
    let end = window.iter().position(|byte| *byte == b':').filter(|end| *end > 0)?;
    Some((&bytes[..end], &bytes[end + 1..]))
}

/// Field 2 of an EncryptedObject.
fn kms_key(message: &[u8]) -> Option<&[u8]> {
    let mut reader = Reader::new(message);
    while let Ok(Some((number, field))) = reader.next_field() {
        if let (2, Field::Bytes(id)) = (number, field) {
            return Some(id).filter(|id| (1..=NAME_BYTES).contains(&id.len()));
        }
    }
    None
}

/// A name as text. Bytes that are not printable text are escaped.
fn text(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) if is_shown(text) => text.to_owned(),
        _ => bytes.escape_ascii().to_string(),
    }
}

/// Whether all characters are printable.
fn is_shown(text: &str) -> bool {
    text.chars().all(|c| c.is_alphanumeric() || c.is_ascii_graphic() || c == ' ')
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn ids(values: &[&[u8]]) -> Vec<String> {
        let mut keys = EncryptionKeys::default();
        values.iter().for_each(|value| keys.observe(value));
        keys.ids()
    }

    #[test]
    fn the_key_of_each_provider_is_found() {
        let kms =
            [b"k8s:enc:kms:v2:vault:".as_slice(), &[10, 2, 9, 9, 18, 5], b"kek-1", &[26, 1, 0]];
        let values: [&[u8]; 5] = [
            b"k8s:enc:aescbc:v1:key1:\x00\xff:\x01",
            b"k8s:enc:aesgcm:v1:key2:zzz",
            b"k8s:enc:kms:v1:old-plugin:\x00\x20",
            &kms.concat(),
            b"k8s\0plain",
        ];
        let want = ["aescbc:v1:key1", "aesgcm:v1:key2", "kms:v1:old-plugin", "kms:v2:vault:kek-1"];
        assert_eq!(ids(&values), want);
    }

    /// A value as kube-apiserver stores it, with encrypted bytes that begin as given.
    fn sealed(provider: &str, name: &str, begins: &[u8], length: usize) -> Vec<u8> {
        let mut value = format!("k8s:enc:{provider}:v1:{name}:").into_bytes();
        value.extend(begins);
        value.extend(vec![0xfe; length - begins.len()]);
        value
    }

    #[test]
    fn names_with_colons_are_found_whole() {
        let times = "aescbckey-2021-12-09T14:55:38+01:00";
        let values = [
            sealed("aescbc", times, &[], 16 + 48),
            sealed("aescbc", "a:b", b"x:", 16 + 16),
            sealed("secretbox", "secretboxkey-2026-01-02T03:04:05Z", &[], 90),
            sealed("aesgcm", "prod::eu:2", &[], 30),
            sealed("aesgcm", "schl\u{fc}ssel", &[], 30),
        ];
        let values: Vec<&[u8]> = values.iter().map(Vec::as_slice).collect();
        let want = [
            "aescbc:v1:a:b".to_owned(),
            format!("aescbc:v1:{times}"),
            "aesgcm:v1:prod::eu:2".to_owned(),
            "aesgcm:v1:schl\u{fc}ssel".to_owned(),
            "secretbox:v1:secretboxkey-2026-01-02T03:04:05Z".to_owned(),
        ];
        assert_eq!(ids(&values), want);
    }

    #[test]
    fn encrypted_bytes_that_look_like_a_name_are_dropped() {
        let mut keys = EncryptionKeys::default();
        for tail in 0..1_000_u32 {
            let tail = format!("{tail}:");
            keys.observe(&sealed("aesgcm", "key1", tail.as_bytes(), 60));
            (0..30).for_each(|_| keys.observe(&sealed("aesgcm", "key1", &[], 60)));
        }
        keys.observe(&sealed("aesgcm", "key2", &[], 60));
        assert_eq!(keys.ids(), ["aesgcm:v1:key1", "aesgcm:v1:key2"]);
    }

    #[test]
    fn a_shortened_name_is_replaced_by_the_whole_one() {
        let mut keys = EncryptionKeys::default();
        keys.observe(&sealed("aescbc", "k-2021-12-09T14:55:38Z", &[], 32));
        let before = ["aescbc:v1:k-2021-12-09T14", "aescbc:v1:old", "aescbc:v1:x-2020-01-01T09"];
        let all = keys.ids_since(&before.map(str::to_owned));
        assert_eq!(
            all,
            ["aescbc:v1:k-2021-12-09T14:55:38Z", "aescbc:v1:old", "aescbc:v1:x-2020-01-01T09"]
        );
    }

    #[test]
    fn malformed_values_are_skipped() {
        let long = [MARK, b"aesgcm:v1:", &[b'x'; 2_000], b":"].concat();
        let values: [&[u8]; 5] = [
            b"k8s:enc:",
            b"k8s:enc:aescbc",
            b"k8s:enc:kms:v2:p:\xff\xff",
            b"k8s:enc::v1:a:",
            &long,
        ];
        assert_eq!(ids(&values), Vec::<String>::new());
    }

    #[test]
    fn the_number_of_ids_is_limited() {
        let mut keys = EncryptionKeys::default();
        for number in 0..10_000 {
            keys.observe(format!("k8s:enc:aesgcm:v1:k{number}:x").as_bytes());
        }
        assert_eq!(keys.ids().len(), LIMIT);
    }

    #[test]
    fn kubernetes_is_recognised_by_its_values() {
        let mut keys = EncryptionKeys::default();
        keys.observe(b"{\"json\": true}");
        assert!(!keys.kubernetes());
        keys.observe(b"k8s\0\x0a");
        assert!(keys.kubernetes());
    }

    proptest! {
        #[test]
        fn garbage_never_panics_and_ids_are_printable(
            tail in proptest::collection::vec(any::<u8>(), 0..80),
        ) {
            for head in ["k8s:enc:", "k8s:enc:kms:v2:p:", "k8s:enc:aescbc:v1:"] {
                let value = [head.as_bytes(), &tail].concat();
                for id in ids(&[&value]) {
                    prop_assert!(is_shown(&id), "{id:?}");
                }
            }
        }
    }
}
