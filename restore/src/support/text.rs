//! Times, durations, sizes, counts and keys as text, for commands, plans, reports and errors.

use std::borrow::Cow;
use std::fmt::{Display, Write as _};

use jiff::Timestamp;

/// Milliseconds since 1970 as UTC to the second; `-` for 0. Rounded up, so that `--time` with the
/// printed time selects the snapshot that it was printed for. A number outside the calendar is
/// printed as milliseconds.
pub fn time(milliseconds: i64) -> String {
    match Timestamp::from_second(whole_second(milliseconds)) {
        _ if milliseconds == 0 => "-".to_owned(),
        Ok(time) => time.strftime("%Y-%m-%d %H:%M:%SZ").to_string(),
        Err(_) => format!("{milliseconds} ms"),
    }
}

/// Milliseconds as seconds, rounded up.
pub(crate) fn whole_second(milliseconds: i64) -> i64 {
    milliseconds.div_euclid(1000) + i64::from(milliseconds.rem_euclid(1000) > 0)
}

/// A time as part of a file name: `20270115-080000`.
pub(crate) fn file_time(milliseconds: i64) -> String {
    match Timestamp::from_millisecond(milliseconds) {
        Ok(time) => time.strftime("%Y%m%d-%H%M%S").to_string(),
        Err(_) => milliseconds.unsigned_abs().to_string(),
    }
}

/// A duration in its largest two units: `3h 20m`, `45s`. Negative ones count as 0.
pub fn span(milliseconds: i64) -> String {
    let seconds = milliseconds.max(0) / 1000;
    match (seconds / 86_400, seconds / 3600 % 24, seconds / 60 % 60) {
        (0, 0, 0) => format!("{seconds}s"),
        (0, 0, minutes) => format!("{minutes}m {}s", seconds % 60),
        (0, hours, minutes) => format!("{hours}h {minutes}m"),
        (days, hours, _) => format!("{days}d {hours}h"),
    }
}

/// A duration below one minute with a tenth of a second: `1.4s`; a longer one as in [`span`].
pub fn seconds(milliseconds: i64) -> String {
    if milliseconds >= 60_000 {
        return span(milliseconds);
    }
    let tenths = milliseconds.max(0) / 100;
    format!("{}.{}s", tenths / 10, tenths % 10)
}

/// Bytes with a binary unit and one decimal: `1.5 MiB`.
pub fn bytes(count: u64) -> String {
    const UNITS: [&str; 6] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
    let (mut unit, mut tenths) = (0, u128::from(count) * 10);
    while tenths >= 10_240 && unit + 1 < UNITS.len() {
        tenths = (tenths + 512) / 1024;
        unit += 1;
    }
    match unit {
        0 => format!("{count} B"),
        _ => format!("{}.{} {}", tenths / 10, tenths % 10, UNITS[unit]),
    }
}

/// An error and its causes in one line. A cause whose text is already in the line is left out.
pub fn causes(error: &(dyn std::error::Error + 'static)) -> String {
    let causes = std::iter::successors(error.source(), |cause| cause.source());
    causes.map(ToString::to_string).fold(error.to_string(), |line, cause| {
        if line.contains(&cause) { line } else { format!("{line}: {cause}") }
    })
}

/// A number and its noun, which gets an `s` unless the number is 1: `1 snapshot`, `2 snapshots`.
pub fn count<N: Copy + Display + PartialEq + From<u8>>(number: N, noun: &str) -> String {
    let ending = if number == N::from(1) { "" } else { "s" };
    format!("{number} {noun}{ending}")
}

/// A key in printable characters. Other characters are escaped (`\n`, `\x1b`), and so is a
/// backslash.
pub fn printable(key: &[u8]) -> Cow<'_, str> {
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

    #[test]
    fn times_durations_sizes_and_counts_are_formatted() {
        assert_eq!(time(0), "-");
        assert_eq!(time(1_800_000_000_000), "2027-01-15 08:00:00Z");
        assert_eq!(time(1_800_000_000_001), "2027-01-15 08:00:01Z");
        assert_eq!(time(i64::MAX), "9223372036854775807 ms");
        assert_eq!(file_time(1_800_000_000_000), "20270115-080000");
        for (milliseconds, want) in [
            (-5, "0s"),
            (45_000, "45s"),
            (61_000, "1m 1s"),
            (12_000_000, "3h 20m"),
            (90_000_000, "1d 1h"),
        ] {
            assert_eq!(span(milliseconds), want);
        }
        for (size, want) in [(1023, "1023 B"), (1536, "1.5 KiB"), (64 << 20, "64.0 MiB")] {
            assert_eq!(bytes(size), want);
        }
        let counts = [0_u64, 1, 2].map(|number| count(number, "seed"));
        assert_eq!(counts, ["0 seeds", "1 seed", "2 seeds"]);
    }
}
