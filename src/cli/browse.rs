//! Functions shared by `get`, `ls` and `diff`: the revision that is read, and keys as text.
//!
//! On a terminal a key is shown in printable characters only. Elsewhere its bytes are written
//! unchanged.

use base64::Engine;
use holdfast_restore::browse::KeyEntry;
use holdfast_restore::select::Selected;
use holdfast_vault::Vault;
use serde_json::{Map, Value, json};
use std::borrow::Cow;
use std::fmt::Write as _;
use std::io::{BufWriter, Stdout, Write};

/// The revision at which a snapshot is read.
pub(crate) fn revision(vault: &Vault, selected: &Selected) -> i64 {
    let entry = vault.chain().catalogue().get(selected.number);
    selected.revision(entry.map_or(0, |entry| entry.revision))
}

/// Buffered standard output.
pub(crate) fn output() -> BufWriter<Stdout> {
    BufWriter::with_capacity(64 << 10, std::io::stdout())
}

/// Exits with SIGPIPE's code if the reader closed the pipe.
pub(crate) fn written(outcome: std::io::Result<()>) -> std::io::Result<()> {
    if outcome.as_ref().is_err_and(|error| error.kind() == std::io::ErrorKind::BrokenPipe) {
        std::process::exit(141);
    }
    outcome
}

/// A key in printable characters. Other characters are escaped (`\n`, `\x1b`), and so is a
/// backslash.
pub(crate) fn printable(key: &[u8]) -> Cow<'_, str> {
    let plain = |c: char| !c.is_control() && c != '\\' && c != char::REPLACEMENT_CHARACTER;
    if let Ok(text) = std::str::from_utf8(key)
        && text.chars().all(plain)
    {
        return Cow::Borrowed(text);
    }
    let mut out = String::with_capacity(key.len() + 8);
    for chunk in key.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '\n' => out.push_str("\\n"),
                '\t' => out.push_str("\\t"),
                '\r' => out.push_str("\\r"),
                '\\' => out.push_str("\\\\"),
                c if c.is_ascii_control() => _ = write!(out, "\\x{:02x}", u32::from(c)),
                c if c.is_control() => _ = write!(out, "\\u{{{:x}}}", u32::from(c)),
                c => out.push(c),
            }
        }
        for byte in chunk.invalid() {
            _ = write!(out, "\\x{byte:02x}");
        }
    }
    Cow::Owned(out)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_in_keys_are_escaped() {
        assert_eq!(printable(b"/registry/pods/a"), "/registry/pods/a");
        assert_eq!(printable("/häuser/東".as_bytes()), "/häuser/東");
        assert_eq!(printable(b"a\nb\x1b[2J\\"), "a\\nb\\x1b[2J\\\\");
        assert_eq!(printable(b"\xff\x00k"), "\\xff\\x00k");
        assert_eq!(printable("\u{9b}2J".as_bytes()), "\\u{9b}2J");
    }
}
