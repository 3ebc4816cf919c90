//! Shows how two values of a key differ, as the hunks of a unified diff.
//!
//! The values of Kubernetes are never shown, because they may be Secrets. `holdfast kube` knows
//! which parts of them are harmless. Nor are those below a sensitive prefix.

use std::time::Duration;

use holdfast_kube::key_ids::is_sensitive;
use serde::de::IgnoredAny;
use similar::TextDiff;

use super::KeyEntry;
use super::hint::is_kubernetes;
use crate::support::text;

/// After this time the diff is longer than it need be, but still right.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Deeper levels of JSON get no further indentation, so the text grows only linearly.
const MAX_INDENT: usize = 16;

/// Lines without control characters. `None` is a key that does not exist.
pub fn patch(sides @ [before, after]: [Option<&KeyEntry>; 2], sensitive: &[Vec<u8>]) -> String {
    if sides.iter().flatten().any(|entry| is_kubernetes(&entry.key, &entry.value)) {
        return "(a value of Kubernetes: `holdfast kube diff` shows it)\n".to_owned();
    }
    if sides.iter().flatten().any(|entry| is_sensitive(&entry.key, &entry.value, sensitive)) {
        return "(a sensitive value: `holdfast get` prints it)\n".to_owned();
    }
    let lease = match before.zip(after).filter(|(old, new)| old.lease != new.lease) {
        Some((old, new)) => format!("(lease {:x} -> {:x})\n", old.lease, new.lease),
        None => String::new(),
    };
    lease + &value_patch(sides.map(|side| side.map(|entry| &entry.value[..])))
}

/// The same for two values, whoever owns them.
pub fn value_patch(values: [Option<&[u8]>; 2]) -> String {
    if values[0] == values[1] {
        return "(the same value)\n".to_owned();
    }
    let [Some(old), Some(new)] = values.map(|value| as_text(value.unwrap_or_default())) else {
        let size = |value: &[u8]| text::bytes(value.len() as u64);
        let [old, new] = values.map(|value| value.map_or("none".to_owned(), size));
        return format!("(binary: {old} -> {new})\n");
    };
    let mut texts = [old, new].map(|text| indented(text).unwrap_or_else(|| text.to_owned()));
    if texts[0] == texts[1] {
        texts = [old, new].map(str::to_owned);
    }
    // So an empty value is one line, and a newline at the end of a value shows as an empty line.
    for (text, value) in texts.iter_mut().zip(values) {
        *text = text.replace('\r', "\\r") + value.map_or("", |_| "\n");
    }
    let diff = TextDiff::configure().timeout(TIMEOUT).diff_lines(&texts[0], &texts[1]);
    diff.unified_diff().to_string()
}

/// A value as text, unless it is binary.
pub fn as_text(value: &[u8]) -> Option<&str> {
    let is_binary = |character: char| character.is_control() && !"\n\r\t".contains(character);
    std::str::from_utf8(value).ok().filter(|text| !text.contains(is_binary))
}

/// A JSON document of one line, with a line for each field. A parser would sort the fields and
/// round the numbers, so only the spaces between the tokens are changed.
fn indented(text: &str) -> Option<String> {
    if !text.starts_with(['{', '[']) || text.trim_end().contains('\n') {
        return None;
    }
    serde_json::from_str::<IgnoredAny>(text).ok()?;
    let (mut out, mut depth) = (String::new(), 0_usize);
    let (mut is_string, mut is_escaped, mut previous) = (false, false, ' ');
    for character in text.chars() {
        if is_string {
            is_string = is_escaped || character != '"';
            is_escaped = !is_escaped && character == '\\';
        } else if character.is_ascii_whitespace() {
            continue;
        } else {
            let (has_opened, closes) = ("{[".contains(previous), "}]".contains(character));
            depth = depth + usize::from(has_opened) - usize::from(closes);
            if has_opened != closes || previous == ',' {
                out.push('\n');
                out.push_str(&"  ".repeat(depth.min(MAX_INDENT)));
            } else if previous == ':' {
                out.push(' ');
            }
            (is_string, previous) = (character == '"', character);
        }
        out.push(character);
    }
    Some(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_keeps_its_order_numbers_and_strings() {
        let text = r#"{"z":1.10, "a":["x,\"{\\",{}],"n":123456789012345678901}"#;
        let lines = [
            "{",
            r#"  "z": 1.10,"#,
            r#"  "a": ["#,
            r#"    "x,\"{\\","#,
            "    {}",
            "  ],",
            r#"  "n": 123456789012345678901"#,
            "}",
        ];
        assert_eq!(indented(text), Some(lines.join("\n")));
        assert_eq!(indented("{]"), None);
    }

    #[test]
    fn every_difference_shows() {
        let of = |old: &str, new: &str| value_patch([Some(old.as_bytes()), Some(new.as_bytes())]);
        assert_eq!(of("[1]", "[ 1]"), "@@ -1 +1 @@\n-[1]\n+[ 1]\n");
        assert_eq!(of("a", "a\n"), "@@ -1 +1,2 @@\n a\n+\n");
        assert_eq!(of("a", "\u{1b}[2J"), "(binary: 1 B -> 4 B)\n");
        assert_eq!(value_patch([None, Some(b"")]), "@@ -0,0 +1 @@\n+\n");
    }
}
