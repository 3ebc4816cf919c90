//! Finds the credentials in a text: a configuration file, a script, a manifest or a message. It is
//! read line by line and not parsed, because templates and messages are no valid documents. Pure.

use std::ops::Range;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;

use super::names::{ends_with_environment, names_credential, names_environment, names_value};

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

/// The fields that name what a field `value` beside them holds.
const TARGETS: [&str; 6] = ["name:", "Name:", "<name>", "key:", "Key:", "path:"];
const MAX_LABEL: usize = 100;

/// The parts that are hidden, in order and apart.
pub(super) fn secrets(text: &str) -> Vec<Range<usize>> {
    let dense = text.replace("\\n", "\n").replace(QUOTING, "");
    let is_whole_word =
        |rest: &str| rest.starts_with("List") || !rest.starts_with(char::is_alphabetic);
    let is_secret =
        dense.split("kind:Secret").skip(1).any(is_whole_word) && dense.contains("data:");
    if is_secret || ["stringData:", "stringData="].iter().any(|field| dense.contains(field)) {
        return Vec::from_iter(Some(0..text.len()));
    }
    // Base64 may happen to spell a name. But the last line of a run may begin with a real one.
    let (keys, runs) = (private_keys(text), encoded(text));
    let lines = |run: &Range<usize>| {
        run.start..text[run.clone()].rfind('\n').map_or(run.end, |at| run.start + at)
    };
    let mut plain = text.as_bytes().to_vec();
    for part in keys.iter().cloned().chain(runs.iter().map(lines)) {
        plain[part].iter_mut().filter(|byte| **byte != b'\n').for_each(|byte| *byte = b'0');
    }
    let named = fields(&String::from_utf8_lossy(&plain), &dense);
    let mut all = [keys, runs, url_passwords(text), named].concat();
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
        let start = (at.saturating_sub(40)..at)
            .rfind(|start| text.as_bytes()[*start..].starts_with(b"-----"));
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

/// In `scheme://user:password@host` and `https://token@host`, and in the forms of MySQL and Oracle.
pub(super) fn url_passwords(text: &str) -> Vec<Range<usize>> {
    let in_word = |(start, word): (usize, &str)| {
        // The digest of an image, as in `oci://host/name:1@sha256:…`, is no host.
        let (at, _) =
            word.rmatch_indices('@').find(|(at, _)| !word[*at..].starts_with("@sha256:"))?;
        let (before, host) = (&word[..at], &word[at + 1..]);
        let after = |from: usize, sign: &str| Some(from + before[from..].find(sign)? + sign.len());
        let secret = match after(0, "://") {
            Some(user) => after(user, ":").or_else(|| {
                (before[..user].contains("http") && !before[user..].contains('/')).then_some(user)
            }),
            None if host.starts_with("tcp(") || host.starts_with("unix(") => after(0, ":"),
            None => after(after(0, "jdbc:")?, "/"),
        };
        Some(start + secret?..start + before.len())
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

/// The values of the fields with telling names. Each reaches to the end of its line, since no quote
/// or comma is sure to end it, and over the lines that go on with it.
fn fields(text: &str, dense: &str) -> Vec<Range<usize>> {
    // A variable, a header or a patch has the telling name in another field than its value.
    let targets = TARGETS.iter().flat_map(|field| dense.split(field).skip(1));
    let mut targets = targets.filter_map(|rest| rest.split([',', '}', '<', '\n']).next());
    let has_targets = targets.any(|name| names_environment(name) || names_credential(name));
    let is_file = text.contains('\n');
    let (mut found, mut lines) = (Vec::new(), pieces(text, |letter| letter == '\n').peekable());
    while let Some((start, line)) = lines.next() {
        let Some((name_at, value_at)) = secret_field(line.trim_end(), has_targets, is_file) else {
            continue;
        };
        let (mut rest, mut end) = (Rest::of(line, name_at, value_at), start + line.len());
        while let Some((start, next)) = lines.next_if(|(_, next)| rest.takes(next)) {
            end = if is_filler(next) && !rest.is_open() { end } else { start + next.len() };
        }
        let space = usize::from(line[value_at..].starts_with(' '));
        found.push(start + value_at + space..text[..end].trim_end_matches('\r').len());
    }
    found
}

/// An empty line, a comment or a template's directive. It does not end a value.
fn is_filler(line: &str) -> bool {
    line.trim().is_empty() || ["#", "{{"].iter().any(|sign| line.trim_start().starts_with(sign))
}

/// Tells which lines go on with a value.
struct Rest {
    /// That of the field.
    column: usize,
    /// The value begins in the next line, perhaps as a list that is not indented.
    is_block: bool,
    open_quotes: Option<&'static str>,
    open_brackets: usize,
    takes_next: bool,
}

impl Rest {
    fn of(line: &str, name_at: usize, value_at: usize) -> Rest {
        let value = line[value_at..].trim();
        let is_open =
            |quotes: &&str| value.starts_with(quotes) && value.matches(quotes).count() == 1;
        let is_flag =
            line[name_at..].starts_with("--") && value.trim_matches([',', '"']).is_empty();
        Rest {
            column: line[..name_at].find(|letter| !" \t-".contains(letter)).unwrap_or(name_at),
            is_block: value.is_empty() || value.starts_with(['#', '&']),
            open_quotes: ["\"\"\"", "'''", "\"", "'"].into_iter().find(is_open),
            open_brackets: usize::from(["{", "["].contains(&value)),
            // In YAML a backslash is a letter like any other.
            takes_next: is_flag || value.ends_with('\\') && !line[..value_at].ends_with(':'),
        }
    }

    fn is_open(&self) -> bool {
        self.open_quotes.is_some() || self.open_brackets > 0
    }

    fn takes(&mut self, line: &str) -> bool {
        let (own, depth) = (line.trim(), line.len() - line.trim_start().len());
        let is_item = self.is_block && depth == self.column && own.starts_with("- ");
        let takes =
            self.is_open() || self.takes_next || is_item || depth > self.column || is_filler(line);
        self.takes_next &= own.ends_with('\\');
        self.open_quotes = self.open_quotes.filter(|quotes| !own.contains(quotes));
        if self.open_brackets > 0 && !is_filler(line) {
            self.open_brackets += usize::from(own.ends_with(['{', '[']));
            self.open_brackets -= usize::from(own.starts_with(['}', ']']));
        }
        takes
    }
}

/// Where the first telling name of a line begins, and where its value does.
fn secret_field(line: &str, has_targets: bool, is_file: bool) -> Option<(usize, usize)> {
    let indentation = line.len() - line.trim_start().len();
    if SETTERS.iter().any(|words| line.contains(words)) {
        return Some((indentation, indentation));
    }
    // One word is an image or an address, such as `build-env:1.2`.
    let is_word = !line.contains([' ', '\t', '"', '\'', '{', '=']) && !line.ends_with(':');
    let is_comment = line[indentation..].starts_with('#');
    let names = pieces(line, |letter| !letter.is_ascii_alphanumeric() && !"_-./".contains(letter));
    names.filter(|(_, name)| !name.is_empty()).enumerate().find_map(|(number, (at, name))| {
        let end = at + name.len();
        let after =
            line[end..].trim_start_matches(|letter| QUOTING.contains(&letter) || letter == ']');
        let (sign, next) = (after.chars().next(), line.len() - after.len());
        let is_credential = names_credential(name) || has_targets && names_value(name);
        let is_flag = name.starts_with("--");
        let value_at = match sign {
            Some(':') if name.contains('/') && is_image_tag(&after[1..]) => None,
            Some(':' | '=') if is_credential => {
                (!["true", "false"].contains(&after[1..].trim_start())).then_some(next + 1)
            }
            Some(':') if is_word => None,
            Some(':' | '=') if names_environment(name) => {
                (!is_label(name, &after[1..])).then_some(next + 1)
            }
            Some('[' | '{') if names_environment(name) => Some(next),
            _ if !is_credential || name.starts_with('/') => None,
            _ if line[..at].ends_with('<') => Some(end + usize::from(line[end..].starts_with('>'))),
            // An argument of a call, or one in a list.
            Some(',') => (is_flag || !name.contains(char::is_lowercase)).then_some(next + 1),
            _ if is_flag => Some(end),
            // A directive, such as Redis' `requirepass`.
            Some(_) if line[end..].starts_with([' ', '\t']) && number < 2 && !is_comment => {
                (is_file || !after.contains(' ')).then_some(end)
            }
            _ => None,
        };
        Some((at, value_at?))
    })
}

/// Whether a text begins with the tag of an image, such as `latest`, `1.2` or `v1.2-alpine`.
fn is_image_tag(text: &str) -> bool {
    let tag = text.split(['-', '@', ' ', ',', '"', '\'', '\\']).next().unwrap_or_default();
    let version = tag.strip_prefix('v').unwrap_or(tag);
    tag == "latest"
        || version.contains('.') && version.split('.').all(|part| part.parse::<u16>().is_ok())
}

/// Whether a field has one plain word, as in `env: prod`, and not variables.
fn is_label(name: &str, rest: &str) -> bool {
    let start =
        String::from_iter(rest.chars().take(MAX_LABEL).take_while(|own| !",}#".contains(*own)));
    let word = start.trim_matches(QUOTING);
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.$".contains(&byte);
    ends_with_environment(name) && !word.is_empty() && word.bytes().all(is_plain)
}
