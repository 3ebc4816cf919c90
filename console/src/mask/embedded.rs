//! Recognises a string that may hold environment variables or a Secret: a manifest, a patch, Helm
//! values, or an error that quotes them. Such a string is hidden whole. It is not parsed, because
//! templates and messages are no valid documents.

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;

const ENVIRONMENT: [&str; 5] = ["env", "envs", "envvar", "envvars", "environment"];
/// How gzip, zip, zstd, zlib and the API server's own formats begin.
const PACKED: [&[u8]; 7] = [
    b"\x1f\x8b",
    b"PK\x03\x04",
    b"\x28\xb5\x2f\xfd",
    b"\x78\x9c",
    b"\x78\xda",
    b"k8s\0",
    b"k8s:enc:",
];
/// Shorter base64 holds no document.
const MIN_ENCODED: usize = 20;

/// Whether one of the words of a name says so, as in `env`, `extraEnvVars` or `/spec/env/0`.
pub(super) fn names_environment(name: &str) -> bool {
    let is_one_word = |a: &u8, b: &u8| {
        a.is_ascii_alphabetic() && b.is_ascii_lowercase()
            || a.is_ascii_uppercase() && b.is_ascii_uppercase()
    };
    let mut words = name.as_bytes().chunk_by(is_one_word);
    words.any(|word| ENVIRONMENT.iter().any(|known| word.eq_ignore_ascii_case(known.as_bytes())))
}

pub(super) fn may_hold_secret(text: &str) -> bool {
    has_secret_field(text) || has_encoded_secret(text)
}

fn has_secret_field(text: &str) -> bool {
    // One word is an image or an address, such as `build-env:1.2`.
    if !text.contains([' ', '\n', '"', '{', '=']) {
        return false;
    }
    let bare = text.replace("\\n", "\n").replace(['"', '\'', '\\', '\t'], " ");
    let is_of_name = |letter: char| letter.is_ascii_alphanumeric() || "_-./".contains(letter);
    let is_secret_name = |before: &str| {
        let name = before.trim_end().rsplit(|letter| !is_of_name(letter)).next();
        name.is_some_and(|name| name == "stringData" || names_environment(name))
    };
    let dense = bare.replace(' ', "");
    bare.rsplit([':', '=', '[', '{']).skip(1).any(is_secret_name)
        || ["kind:Secret", "setenv", "--from-literal"].iter().any(|sign| dense.contains(sign))
        || dense.contains("value:") && (dense.contains("/env") || dense.contains("name:env"))
}

fn has_encoded_secret(text: &str) -> bool {
    let is_base64 = |letter: char| letter.is_ascii_alphanumeric() || "+/\r\n".contains(letter);
    text.split(|letter| !is_base64(letter)).filter(|run| run.len() >= MIN_ENCODED).any(|run| {
        let run = run.replace(['\r', '\n'], "");
        STANDARD_NO_PAD.decode(&run[..run.len() / 4 * 4]).is_ok_and(|bytes| {
            let start = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
            PACKED.iter().any(|mark| bytes.starts_with(mark)) || may_hold_secret(start)
        })
    })
}
