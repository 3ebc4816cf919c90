//! Durations in configuration files: `90s`, `15m`, `36h`, `7d`, `2w`, `1h30m`.
//!
//! `parse(text(d)) == d` for whole milliseconds. A day always has 24 hours and a week seven days,
//! regardless of time zones. The limit is 100 years, so that sums of times cannot overflow. In
//! configuration structs, use `#[serde(with = "holdfast_policies::duration")]`, and
//! `duration::option` for optional durations.

use serde::{Deserialize as _, Deserializer, Serializer};
use std::time::Duration;

/// The longest duration that is accepted: 36,525 days.
pub const LONGEST: Duration = Duration::from_secs(36_525 * 86_400);

const UNITS: [(&str, u64); 5] =
    [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];

/// Why a duration was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DurationError {
    /// The text is not a list of numbers with units.
    #[error(
        "duration {read:?}: write whole numbers with units w, d, h, m, s or ms, \
         as in 36h, 7d or 1h30m"
    )]
    Syntax {
        /// The given text, shortened.
        read: String,
    },
    /// `m` in a time for which data is kept.
    #[error("{read:?} may mean minutes or months: write min for minutes, or days as in 30d")]
    Ambiguous {
        /// The given text, shortened.
        read: String,
    },
    /// The duration is longer than [`LONGEST`].
    #[error("duration {read:?}: at most 100 years (36525d)")]
    TooLong {
        /// The given text, shortened.
        read: String,
    },
}

/// Parses a duration. Units can be in any order. `0` needs no unit.
pub fn parse(read: &str) -> Result<Duration, DurationError> {
    let syntax = || DurationError::Syntax { read: shorten(read) };
    // The library also takes `6M` for months and `1 0d` for ten days, and panics at 2^64 seconds.
    let is_plain = |byte: u8| byte.is_ascii_digit() || b"wdhmins".contains(&byte);
    let plain = Some(read.trim()).filter(|text| text.len() <= 24 && text.bytes().all(is_plain));
    match humantime::parse_duration(plain.ok_or_else(syntax)?) {
        Ok(duration) if duration > LONGEST => Err(DurationError::TooLong { read: shorten(read) }),
        Ok(duration) if duration.subsec_nanos() % 1_000_000 == 0 => Ok(duration),
        Err(humantime::DurationError::NumberOverflow) => {
            Err(DurationError::TooLong { read: shorten(read) })
        }
        _ => Err(syntax()),
    }
}

/// Parses how long data is kept. restic and borg read `m` as months, so it must be written `min`.
pub fn parse_retention(read: &str) -> Result<Duration, DurationError> {
    match has_bare_m(read) {
        true => Err(DurationError::Ambiguous { read: shorten(read) }),
        false => parse(read),
    }
}

/// Whether a text has the unit `m`, other than after hours as in `1h30m`.
pub fn has_bare_m(read: &str) -> bool {
    let words = read.split(|letter: char| !letter.is_alphabetic()).filter(|word| !word.is_empty());
    let before = std::iter::once("").chain(words.clone());
    words.zip(before).any(|(unit, before)| unit.eq_ignore_ascii_case("m") && before != "h")
}

/// The shortest exact text of whole milliseconds: `1d12h`, `0s`. Weeks are written as days.
pub fn text(duration: Duration) -> String {
    let mut rest = duration.as_millis();
    let mut out = String::new();
    for (unit, unit_ms) in &UNITS {
        let count = rest / u128::from(*unit_ms);
        rest %= u128::from(*unit_ms);
        if count > 0 {
            out.push_str(&format!("{count}{unit}"));
        }
    }
    if out.is_empty() { "0s".to_owned() } else { out }
}

/// The milliseconds of a duration, capped at `i64::MAX`.
pub fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

/// A rounded time span for messages, with at most two units: `3d4h`, `17m`. Negative spans count as
/// zero.
pub(crate) fn rough(span_ms: i64) -> String {
    let span_ms = u64::try_from(span_ms).unwrap_or(0);
    let grain = match span_ms {
        86_400_000.. => 3_600_000,
        3_600_000.. => 60_000,
        1_000.. => 1_000,
        _ => 1,
    };
    text(Duration::from_millis(span_ms / grain * grain))
}

fn shorten(read: &str) -> String {
    read.chars().take(64).collect()
}

/// For `#[serde(with = "holdfast_policies::duration")]`.
pub fn serialize<S: Serializer>(duration: &Duration, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(&text(*duration))
}

/// For `#[serde(with = "holdfast_policies::duration")]`.
pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
    let read = String::deserialize(from)?;
    parse(&read).map_err(serde::de::Error::custom)
}

/// For `#[serde(with = "holdfast_policies::duration::option", default)]`.
pub mod option {
    use super::{Duration, parse, text};
    use serde::{Deserialize as _, Deserializer, Serializer};

    /// Serializes an optional duration.
    pub fn serialize<S: Serializer>(value: &Option<Duration>, to: S) -> Result<S::Ok, S::Error> {
        match value {
            Some(duration) => to.serialize_some(&text(*duration)),
            None => to.serialize_none(),
        }
    }

    /// Deserializes an optional duration.
    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Duration>, D::Error> {
        match Option::<String>::deserialize(from)? {
            Some(read) => parse(&read).map(Some).map_err(serde::de::Error::custom),
            None => Ok(None),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn durations_with_units_are_parsed() {
        for (read, seconds) in [
            ("90s", 90),
            ("15m", 900),
            ("36h", 129_600),
            ("7d", 604_800),
            ("2w", 1_209_600),
            ("1h30m", 5_400),
            (" 1d ", 86_400),
            ("0", 0),
        ] {
            assert_eq!(parse(read), Ok(Duration::from_secs(seconds)), "{read}");
        }
        assert_eq!(parse("36525d"), Ok(LONGEST));
        assert_eq!(parse("250ms"), Ok(Duration::from_millis(250)));
    }

    #[test]
    fn a_number_with_one_unit_keeps_the_meaning_of_release_0_2() {
        let units = [("w", 604_800), ("d", 86_400), ("h", 3_600), ("m", 60), ("min", 60), ("s", 1)];
        for (unit, seconds) in units {
            for count in 0..=400 {
                let read = format!("{count}{unit}");
                assert_eq!(parse(&read), Ok(Duration::from_secs(count * seconds)), "{read}");
            }
        }
    }

    #[test]
    fn invalid_durations_are_refused() {
        let overflow = "18446744073709551615s1000ms";
        for read in ["", "7", "h", "-1h", "1.5h", "1 0d", "1y", "6M", "1ns", "1h30", "é", overflow]
        {
            assert!(matches!(parse(read), Err(DurationError::Syntax { .. })), "{read}");
        }
        for read in ["36526d", "99999999999999999999d", "18446744073709551615w"] {
            assert!(matches!(parse(read), Err(DurationError::TooLong { .. })), "{read}");
        }
    }

    #[test]
    fn a_time_for_keeping_data_has_no_m_that_could_mean_months() {
        for read in ["1m", " 12m ", "1m7d", "1w6m", "90m30s"] {
            assert!(
                matches!(parse_retention(read), Err(DurationError::Ambiguous { .. })),
                "{read}"
            );
        }
        for (read, ms) in [("90min", 5_400_000), ("1h30m", 5_400_000), ("5ms", 5), ("0", 0)] {
            assert_eq!(parse_retention(read), Ok(Duration::from_millis(ms)), "{read}");
        }
    }

    #[test]
    fn rough_spans_have_two_units() {
        assert_eq!(rough(-5), "0s");
        assert_eq!(rough(1_500), "1s");
        assert_eq!(rough(3_600_000 + 61_500), "1h1m");
        assert_eq!(rough(3 * 86_400_000 + 4 * 3_600_000 + 59_000), "3d4h");
    }

    proptest! {
        #[test]
        fn printed_durations_parse_back(ms in 0u64..=36_525 * 86_400_000) {
            let duration = Duration::from_millis(ms);
            prop_assert_eq!(parse(&text(duration)), Ok(duration));
        }

        #[test]
        fn random_text_never_panics(read in "\\PC{0,80}") {
            let _ = parse(&read);
        }
    }
}
