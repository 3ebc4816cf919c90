//! Guesses the type of a value from its first bytes, for lists of keys, and tells the keys of
//! Kubernetes from others.

use holdfast_kube::layout::Layout;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::sync::LazyLock;

/// Prefix of Kubernetes' protobuf messages.
const KUBERNETES: &[u8] = b"k8s\0";
/// Prefix of values that kube-apiserver encrypted.
const ENCRYPTED: &[u8] = b"k8s:enc:";
/// The tag with which kube-apiserver begins a value in CBOR.
const CBOR: &[u8] = b"\xd9\xd9\xf7";
/// Calico writes JSON in the style of Kubernetes to etcd itself, without an API server.
const CALICO: &[u8] = b"/calico/";

/// What every stored object has.
#[derive(Deserialize)]
#[expect(dead_code, reason = "only the presence of the fields counts")]
struct Object {
    #[serde(rename = "apiVersion")]
    api_version: IgnoredAny,
    kind: IgnoredAny,
    metadata: Metadata,
}

#[derive(Deserialize)]
#[expect(dead_code, reason = "only the presence of the field counts")]
struct Metadata {
    uid: IgnoredAny,
}

/// Whether kube-apiserver owns a key: by its usual prefixes, or below any other by the value.
pub fn is_kubernetes(key: &[u8], value: &[u8]) -> bool {
    static LAYOUT: LazyLock<Layout> = LazyLock::new(Layout::default);
    let is_object = || {
        [&b"{\"apiVersion\""[..], b"{\"kind\""].iter().any(|start| value.starts_with(start))
            && serde_json::from_slice::<Object>(value).is_ok()
    };
    LAYOUT.prefixes().iter().any(|prefix| key.starts_with(prefix.as_bytes()))
        || [KUBERNETES, ENCRYPTED, CBOR].iter().any(|start| value.starts_with(start))
        || !key.starts_with(CALICO) && is_object()
}

/// The type, such as `v1 Pod`, `encrypted (aescbc, key1)` or `JSON`; `None` if unknown. `start` is
/// the beginning of the value, 100 bytes are enough.
pub fn value_hint(start: &[u8]) -> Option<String> {
    if let Some(rest) = start.strip_prefix(ENCRYPTED) {
        // provider:version:key name:ciphertext. The key name of a KMS provider can be cut off.
        let mut parts = rest.splitn(4, |byte| *byte == b':');
        let mut part = || parts.next().and_then(|part| std::str::from_utf8(part).ok());
        let (provider, _, key) = (part()?, part(), part());
        let key = key.filter(|key| !key.is_empty() && key.len() < 64);
        return Some(match key {
            Some(key) => format!("encrypted ({provider}, {})", key.escape_debug()),
            None => format!("encrypted ({})", provider.escape_debug()),
        });
    }
    if let Some(rest) = start.strip_prefix(KUBERNETES) {
        return kubernetes_type(rest).or_else(|| Some("Kubernetes object".to_owned()));
    }
    match start.iter().find(|byte| !byte.is_ascii_whitespace()) {
        Some(b'{' | b'[') => Some("JSON".to_owned()),
        _ => None,
    }
}

/// Reads apiVersion and kind: `runtime.Unknown` begins with its TypeMeta (field 1), in which
/// apiVersion is field 1 and kind is field 2.
fn kubernetes_type(message: &[u8]) -> Option<String> {
    let (meta, _) = short_text(message, 0x0a)?;
    let (version, rest) = short_text(meta, 0x0a)?;
    let (kind, _) = short_text(rest, 0x12)?;
    let plain = |text: &[u8]| {
        let text = std::str::from_utf8(text).ok()?;
        let known = |c: char| c.is_ascii_alphanumeric() || "./-".contains(c);
        text.chars().all(known).then(|| text.to_owned())
    };
    Some(format!("{} {}", plain(version)?, plain(kind)?))
}

/// A field of at most 127 bytes, and the bytes after it.
fn short_text(bytes: &[u8], tag: u8) -> Option<(&[u8], &[u8])> {
    let [first, length, rest @ ..] = bytes else { return None };
    (*first == tag && *length < 128).then(|| rest.split_at_checked(usize::from(*length)))?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_type_is_found_from_the_first_bytes() {
        let pod = b"k8s\0\x0a\x09\x0a\x02v1\x12\x03Pod\x12\x90\x01rest";
        assert_eq!(value_hint(pod).as_deref(), Some("v1 Pod"));
        let cases: [(&[u8], Option<&str>); 8] = [
            (b"k8s\0\x0a", Some("Kubernetes object")),
            (b"k8s\0\x0a\x09\x0a\x02v1\x12\x03P\x1b[", Some("Kubernetes object")),
            (b"k8s:enc:aescbc:v1:key1:\xff\x00", Some("encrypted (aescbc, key1)")),
            (b"k8s:enc:kms:v2:", Some("encrypted (kms)")),
            (b"  {\"a\":1}", Some("JSON")),
            (b"hello", None),
            (b"", None),
            (b"k8s", None),
        ];
        for (value, hint) in cases {
            assert_eq!(value_hint(value).as_deref(), hint, "{value:?}");
        }
    }
}
