//! Writes YAML that kubectl reads back as the same JSON. It reads YAML 1.1, in which `yes`, `0777`
//! and `1_000` are no strings, so a string is quoted unless it certainly is one.

use std::fmt::Write;

use serde_json::Value;

/// What YAML 1.1 reads as a boolean or as null, in some spelling.
const WORDS: [&str; 9] = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];
/// A parser looks only so far for the colon after a key.
const LONGEST_SIMPLE_KEY: usize = 1_000;

/// A value as a document, which ends with a line break.
pub fn to_string(value: &Value) -> String {
    let mut out = String::new();
    node(&mut out, value, 0);
    out
}

/// The cursor stands where the node begins, in column `indent` if it is a list or a map.
fn node(out: &mut String, value: &Value, indent: usize) {
    let line =
        |out: &mut String, at: usize| out.extend(std::iter::repeat_n(' ', indent * at.min(1)));
    match value {
        Value::Array(items) if !items.is_empty() => {
            for (at, item) in items.iter().enumerate() {
                line(out, at);
                out.push_str("- ");
                node(out, item, indent + 2);
            }
        }
        Value::Object(entries) if !entries.is_empty() => {
            for (at, (key, value)) in entries.iter().enumerate() {
                line(out, at);
                let start = out.len();
                scalar(out, key);
                if out.len() - start > LONGEST_SIMPLE_KEY {
                    out.insert_str(start, "? ");
                    out.push('\n');
                    line(out, 1);
                }
                out.push(':');
                let inner = match value {
                    Value::Array(items) if !items.is_empty() => Some(indent),
                    Value::Object(entries) if !entries.is_empty() => Some(indent + 2),
                    _ => None,
                };
                out.push(if inner.is_some() { '\n' } else { ' ' });
                out.extend(std::iter::repeat_n(' ', inner.unwrap_or(0)));
                node(out, value, inner.unwrap_or(indent + 2));
            }
        }
        Value::String(text) if is_block(text) => block(out, text, indent.max(2)),
        Value::String(text) => {
            scalar(out, text);
            out.push('\n');
        }
        other => _ = writeln!(out, "{other}"),
    }
}

fn needs_escape(letter: char) -> bool {
    letter.is_control()
        || matches!(letter, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}')
}

fn is_block(text: &str) -> bool {
    text.contains('\n')
        && !text.starts_with([' ', '\t', '\n'])
        && !text.ends_with("\n\n")
        && !text.contains(|it| needs_escape(it) && it != '\n' && it != '\t')
        && text.split('\n').all(|line| !line.ends_with([' ', '\t']))
}

fn block(out: &mut String, text: &str, indent: usize) {
    out.push_str(if text.ends_with('\n') { "|\n" } else { "|-\n" });
    for line in text.lines() {
        out.extend(std::iter::repeat_n(' ', if line.is_empty() { 0 } else { indent }));
        out.extend([line, "\n"]);
    }
}

fn is_plain(text: &str) -> bool {
    let begins_well = match text.as_bytes() {
        [b'0'..=b'9', ..] => {
            let could_be_number =
                |it: u8| it.is_ascii_hexdigit() || b"_.+-: oOxXtTzZ".contains(&it);
            let is_dotted = text.matches('.').count() > 1 && !text.contains(':');
            let is_uid = text.matches('-').count() > 3 && !text.contains(':');
            is_dotted || is_uid || !text.bytes().all(could_be_number)
        }
        [b'-', b'-', first, ..] | [first, ..] => first.is_ascii_alphabetic() || *first == b'/',
        [] => false,
    };
    begins_well
        && text.bytes().all(|it| it.is_ascii_graphic() || it == b' ')
        && !(text.contains(": ") || text.contains(" #") || text.ends_with([':', ' ']))
        && !WORDS.iter().any(|word| word.eq_ignore_ascii_case(text))
}

fn scalar(out: &mut String, text: &str) {
    if is_plain(text) {
        return out.push_str(text);
    }
    out.push('"');
    for letter in text.chars() {
        match letter {
            '"' | '\\' => out.extend(['\\', letter]),
            '\n' | '\t' | '\r' => out.extend(letter.escape_default()),
            _ if needs_escape(letter) => _ = write!(out, "\\u{:04X}", u32::from(letter)),
            _ => out.push(letter),
        }
    }
    out.push('"');
}
