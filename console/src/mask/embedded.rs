//! Finds the credentials in a text: a configuration file, a script, a manifest or a message. It is
//! read line by line and not parsed, because templates and messages are no valid documents. Pure.

use std::ops::Range;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;

use super::names::{names_credential, names_environment};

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
/// What may stand between a name and its separator, also in a text within a text.
const QUOTING: [char; 5] = [' ', '\t', '"', '\'', '\\'];
/// A command with one of these has literal values, so its line is hidden.
const SETTERS: [&str; 3] = ["set env ", "setenv ", "--from-literal"];

/// The parts that are hidden, in order and apart.
pub(super) fn secrets(text: &str) -> Vec<Range<usize>> {
    let dense = text.replace("\\n", "\n").replace(QUOTING, "");
    if dense.contains("stringData:") || dense.contains("kind:Secret") && dense.contains("data:") {
        return Vec::from_iter(Some(0..text.len()));
    }
    let mut all =
        [private_keys(text), url_passwords(text), encoded(text), fields(text, &dense)].concat();
    all.retain(|range| !range.is_empty());
    all.sort_by_key(|range| range.start);
    all.dedup_by(|later, first| {
        let overlaps = later.start <= first.end;
        first.end = if overlaps { first.end.max(later.end) } else { first.end };
        overlaps
    });
    all
}

fn private_keys(text: &str) -> Vec<Range<usize>> {
    let (mut found, mut open) = (Vec::new(), None);
    for (at, word) in text.match_indices("PRIVATE KEY") {
        let start = text[..at].rfind("-----").filter(|start| at - start < 40);
        match start.map(|start| (start, &text[start + 5..])) {
            Some((start, rest)) if rest.starts_with("BEGIN") => open = open.or(Some(start)),
            Some((_, rest)) if rest.starts_with("END") => {
                let rest =
                    text[at + word.len()..].trim_start_matches(" BLOCK").trim_start_matches('-');
                found.extend(open.take().map(|start| start..text.len() - rest.len()));
            }
            _ => {}
        }
    }
    found.extend(open.map(|start| start..text.len()));
    found
}

/// In `scheme://user:password@host`, and in MySQL's `user:password@tcp(host)`.
fn url_passwords(text: &str) -> Vec<Range<usize>> {
    let in_word = |(start, word): (usize, &str)| {
        let end = word.rfind('@')?;
        let user = word[..end].find("://").map(|at| at + 3);
        let user = user.or(word[end..].starts_with("@tcp(").then_some(0))?;
        let colon = user + word[user..end].find(':')?;
        // The digest of an image, as in `oci://host/name:1@sha256:…`.
        let is_image = word[end..].starts_with("@sha256:");
        (!is_image).then_some(start + colon + 1..start + end)
    };
    pieces(text, char::is_whitespace).filter_map(in_word).collect()
}

/// The parts between separators, each with its position.
fn pieces(text: &str, is_separator: fn(char) -> bool) -> impl Iterator<Item = (usize, &str)> {
    text.split_inclusive(is_separator).scan(0, move |start, piece| {
        *start += piece.len();
        Some((*start - piece.len(), piece.trim_end_matches(is_separator)))
    })
}

/// Base64 of an archive, or of a text with a credential.
fn encoded(text: &str) -> Vec<Range<usize>> {
    let holds_secret = |run: &str| {
        let run = run.replace(['\r', '\n'], "");
        STANDARD_NO_PAD.decode(&run[..run.len() / 4 * 4]).is_ok_and(|bytes| {
            let start = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
            PACKED.iter().any(|mark| bytes.starts_with(mark)) || !secrets(start).is_empty()
        })
    };
    let runs = pieces(text, |letter| !letter.is_ascii_alphanumeric() && !"+/\r\n".contains(letter));
    let runs = runs.filter(|(_, run)| run.len() >= MIN_ENCODED && holds_secret(run));
    let with_padding = |(start, run): (usize, &str)| {
        start..text.len() - text[start + run.trim_end().len()..].trim_start_matches('=').len()
    };
    runs.map(with_padding).collect()
}

/// The name that a text ends with.
fn last_name(before: &str) -> &str {
    let is_of_name = |letter: char| letter.is_ascii_alphanumeric() || "_-./".contains(letter);
    before.trim_end_matches(QUOTING).rsplit(|letter| !is_of_name(letter)).next().unwrap_or_default()
}

/// The values of the fields with telling names. Each reaches to the end of its line, since no quote
/// or comma is sure to end it, and over the lines that go on with it.
fn fields(text: &str, dense: &str) -> Vec<Range<usize>> {
    // A variable or a patch has the telling name in another field than its value.
    let targets = ["name:", "path:"].iter().flat_map(|field| dense.split(field).skip(1));
    let mut targets = targets.filter_map(|rest| rest.split([',', '}', '\n']).next());
    let has_targets = targets.any(|name| names_environment(name) || names_credential(name));
    let (mut found, mut lines) = (Vec::new(), pieces(text, |letter| letter == '\n').peekable());
    while let Some((start, line)) = lines.next() {
        let Some((name_at, value_at)) = secret_field(line, has_targets) else { continue };
        let (value, mut last) = (line[value_at..].trim(), (start, line));
        let mut closing =
            ["\"\"\"", "'''"].into_iter().find(|quotes| value.matches(quotes).count() == 1);
        let column = line[..name_at].find(|letter| !" \t-".contains(letter)).unwrap_or(name_at);
        while let Some(next) = lines.next_if(|(_, next)| {
            let depth = next.len() - next.trim_start().len();
            let is_item = value.is_empty() && depth == column && next[depth..].starts_with("- ");
            let is_deeper = depth > column || next.trim().is_empty();
            closing.is_some() || last.1.trim_end().ends_with('\\') || is_item || is_deeper
        }) {
            closing = closing.filter(|quotes| !next.1.contains(quotes));
            last = if next.1.trim().is_empty() { last } else { next };
        }
        let space = usize::from(line[value_at..].starts_with(' '));
        found.push(start + value_at + space..last.0 + last.1.trim_end_matches('\r').len());
    }
    found
}

/// Where the first telling name of a line begins, and where its value does.
fn secret_field(line: &str, has_targets: bool) -> Option<(usize, usize)> {
    // One word is an image or an address, such as `build-env:1.2` or `auth/token:8080`.
    let is_word =
        !line.contains([' ', '\t', '"', '\'', '{', '=']) && !line.trim_end().ends_with(':');
    let field = line.match_indices([':', '=', '[', '{', '>', ' ']).find_map(|(at, sign)| {
        if sign == " " && line[..at].ends_with(QUOTING) {
            return None;
        }
        let (name, rest) = (last_name(&line[..at]), &line[at + 1..]);
        let name_at = line[..at].trim_end_matches(QUOTING).len() - name.len();
        let is_credential =
            || names_credential(name) || has_targets && name.eq_ignore_ascii_case("value");
        let is_telling = match sign {
            // A flag, or a directive such as Redis' `requirepass`.
            " " => {
                let is_directive = line[..name_at].trim().is_empty() && !rest.trim().contains(' ');
                (name.starts_with("--") || is_directive)
                    && !rest.trim_start().starts_with([':', '=', '{'])
                    && names_credential(name)
            }
            ">" => line[..name_at].ends_with('<') && !name.starts_with('/') && is_credential(),
            ":" if name.contains('/') && rest.starts_with(char::is_alphanumeric) => false,
            ":" if is_word && !is_credential() => false,
            ":" | "=" if is_credential() => !["true", "false"].contains(&rest.trim()),
            _ => names_environment(name) && !is_label(sign, rest),
        };
        is_telling.then_some((name_at, at + 1))
    });
    let indentation = line.len() - line.trim_start().len();
    let is_setter = SETTERS.iter().any(|words| line.contains(words));
    is_setter.then_some((indentation, indentation)).or(field)
}

/// Whether a field has one plain word, as in `env: prod`, and not variables.
fn is_label(sign: &str, rest: &str) -> bool {
    let word =
        rest.split([',', '}']).next().unwrap_or_default().split(" #").next().unwrap_or_default();
    let word = word.trim().trim_matches(QUOTING);
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.$".contains(&byte);
    [":", "="].contains(&sign) && !word.is_empty() && word.bytes().all(is_plain)
}
