//! Functions shared by `get`, `ls` and `diff`: the revision that is read, and keys as text.
//!
//! On a terminal a key is shown in printable characters only. Elsewhere its bytes are written
//! unchanged.

use base64::Engine;
use holdfast_policies::outcome::{Kind, Outcome};
use holdfast_restore::browse::{self, KeyEntry, SensitivePrefixes};
use holdfast_restore::select::Selected;
pub(crate) use holdfast_restore::text::printable;
use holdfast_vault::Vault;
use holdfast_vault::chain::Chain;
use serde_json::{Map, Value, json};
use std::io::Write;

/// The revision at which a snapshot is read.
pub(crate) fn revision(vault: &Vault, selected: &Selected) -> i64 {
    let entry = vault.chain().catalogue().get(selected.number);
    selected.revision(entry.map_or(0, |entry| entry.revision))
}

/// The prefixes of the keys whose values a diff hides. That is all keys if they are not known.
pub(crate) async fn sensitive_prefixes(chain: &Chain, outcome: &Outcome) -> Vec<Vec<u8>> {
    let error = match browse::sensitive_prefixes(chain).await {
        Ok(SensitivePrefixes { known, damage: None }) => return known,
        Ok(SensitivePrefixes { damage: Some(error), .. }) => error,
        Err(error) => error.to_string(),
    };
    let text =
        format!("it is not known which keys are sensitive, so all values are hidden: {error}");
    outcome.add(Kind::DetailUnreadable, text);
    vec![Vec::new()]
}

/// `key` as text, and `key_base64` if the key is not UTF-8.
pub(crate) fn key_json(key: &[u8]) -> Map<String, Value> {
    let mut fields = Map::new();
    fields.insert("key".to_owned(), json!(String::from_utf8_lossy(key)));
    if std::str::from_utf8(key).is_err() {
        fields.insert("key_base64".to_owned(), json!(base64(key)));
    }
    fields
}

/// A key as `etcdctl get -w json` prints it.
pub(crate) fn etcdctl_json(entry: &KeyEntry) -> Value {
    let mut fields = json!({
        "key": base64(&entry.key),
        "create_revision": entry.create_revision,
        "mod_revision": entry.mod_revision,
        "version": entry.version,
        "value": base64(&entry.value),
    });
    if entry.lease != 0 {
        fields["lease"] = json!(entry.lease);
    }
    fields
}

fn base64(bytes: &[u8]) -> String {
    base64::engine::general_purpose::STANDARD.encode(bytes)
}

/// Writes bytes and a terminator.
pub(crate) fn put(out: &mut impl Write, bytes: &[u8], end: u8) -> std::io::Result<()> {
    out.write_all(bytes)?;
    out.write_all(&[end])
}
