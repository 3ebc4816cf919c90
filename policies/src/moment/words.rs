//! Splits a typed time into its parts: day, time of day and zone.

use jiff::civil::{Date, Time, Weekday};
use jiff::tz::{Offset, TimeZone, TimeZoneDatabase};
use jiff::{Span, Timestamp};

const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];
const WEEKDAYS: [(&str, Weekday); 7] = [
    ("monday", Weekday::Monday),
    ("tuesday", Weekday::Tuesday),
    ("wednesday", Weekday::Wednesday),
    ("thursday", Weekday::Thursday),
    ("friday", Weekday::Friday),
    ("saturday", Weekday::Saturday),
    ("sunday", Weekday::Sunday),
];
/// Short zone names with only one meaning, and their offsets in hours.
const SHORT_ZONES: [(&str, i8); 19] = [
    ("z", 0),
    ("utc", 0),
    ("ut", 0),
    ("gmt", 0),
    ("wet", 0),
    ("west", 1),
    ("cet", 1),
    ("cest", 2),
    ("eet", 2),
    ("eest", 3),
    ("msk", 3),
    ("jst", 9),
    ("kst", 9),
    ("est", -5),
    ("edt", -4),
    ("mst", -7),
    ("mdt", -6),
    ("pst", -8),
    ("pdt", -7),
];

/// A day as it was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Day {
    /// A complete date.
    Date(Date),
    /// Month and day, without the year.
    OfYear(i8, i8),
    /// A number of days from today.
    Shift(i64),
}

/// A time zone as it was written.
#[derive(Debug, Clone)]
pub(super) enum ZoneWord {
    /// An offset or an IANA name.
    Rules(TimeZone),
    /// A short name, whose meaning can depend on place and date.
    Short(String),
}

/// The parts of a text.
#[derive(Debug, Clone, Default)]
pub(super) struct Parts {
    pub(super) day: Option<Day>,
    pub(super) weekday: Option<Weekday>,
    pub(super) time: Option<Time>,
    /// `24:00`: midnight at the end of the day.
    pub(super) next_midnight: bool,
    pub(super) zone: Option<ZoneWord>,
    month: Option<i8>,
    day_of_month: Option<i8>,
    year: Option<i16>,
    hour: Option<i8>,
}

/// Converts the text to lower case with single spaces, without quotation marks around it.
pub(super) fn plain(text: &str) -> String {
    let text = text.trim_matches(|c: char| c.is_whitespace() || "\"'`".contains(c));
    let dashes = text.replace(['\u{2212}', '\u{2010}', '\u{2011}', '\u{2013}'], "-");
    dashes.to_lowercase().split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Reads `@1797609600`, and plain seconds or milliseconds since 1970, as in JSON.
pub(super) fn since_1970(text: &str) -> Option<Result<Timestamp, String>> {
    let outside = |_| "is outside the supported range of dates".to_owned();
    let digits = text.strip_prefix('@').unwrap_or(text);
    let number: i64 = digits.parse().ok().filter(|_| !digits.starts_with(['+', '-']))?;
    match (text.starts_with('@'), digits.len()) {
        (true, ..13) | (false, 10) => Some(Timestamp::from_second(number).map_err(outside)),
        (_, 13) => Some(Timestamp::from_millisecond(number).map_err(outside)),
        _ => None,
    }
}

/// Reads a span such as `2h`, `1 day 2 hours ago` or `in 30 minutes`. Also returns whether it
/// points to the future, if the text says so.
pub(super) fn span(text: &str) -> Option<(Span, Option<bool>)> {
    if text.contains(':') {
        return None;
    }
    let (text, ahead) = match (text.strip_suffix(" ago"), text.strip_prefix("in ")) {
        (Some(rest), None) => (rest, Some(false)),
        (None, Some(rest)) => (rest, Some(true)),
        _ => match (text.strip_prefix('-'), text.strip_prefix('+')) {
            (Some(rest), _) => (rest, Some(false)),
            (_, Some(rest)) => (rest, Some(true)),
            _ => (text, None),
        },
    };
    let counted = ["an ", "a ", "one "].iter().find_map(|one| text.strip_prefix(one));
    let text = counted.map_or_else(|| text.to_owned(), |rest| format!("1 {rest}"));
    let text = text.replace(" and ", " ");
    if !text.starts_with(|first: char| first.is_ascii_digit()) {
        return None;
    }
    Some((text.parse::<Span>().ok()?, ahead))
}

/// Formats an offset as `+01:00`.
pub(super) fn offset(offset: Offset) -> String {
    let seconds = offset.seconds();
    let (sign, minutes) = (if seconds < 0 { '-' } else { '+' }, seconds.abs() / 60);
    format!("{sign}{:02}:{:02}", minutes / 60, minutes % 60)
}

/// The offset of a short zone name with only one meaning.
pub(super) fn known_offset(word: &str) -> Option<Offset> {
    let known = SHORT_ZONES.iter().find(|(name, _)| *name == word);
    known.map(|(_, hours)| Offset::constant(*hours))
}

/// The word for a day relative to today.
pub(super) fn shift_word(day: Option<Day>) -> &'static str {
    match day {
        Some(Day::Shift(-1)) => "yesterday",
        Some(Day::Shift(1)) => "tomorrow",
        _ => "today",
    }
}

impl Parts {
    /// Reads the words of a [`plain`] text.
    pub(super) fn read(text: &str) -> Result<Parts, String> {
        let mut parts = Parts::default();
        for word in text.split(' ') {
            let word = word.trim_end_matches(',');
            match day_and_time(word) {
                Some((day, time)) => {
                    parts.take(day)?;
                    parts.take(&with_colons(time))?;
                }
                None => parts.take(word)?,
            }
        }
        parts.join()
    }

    fn take(&mut self, word: &str) -> Result<(), String> {
        if ["", "at", "on", "of"].contains(&word) {
            return Ok(());
        }
        if self.take_day_word(word)? || self.take_time(word)? || self.take_number(word)? {
            return Ok(());
        }
        if let Some(day) = date(word)? {
            return once(&mut self.day, day, "two dates");
        }
        self.take_zone(word)
    }

    fn take_day_word(&mut self, word: &str) -> Result<bool, String> {
        let shift = match word {
            "yesterday" => Some(-1),
            "today" => Some(0),
            "tomorrow" => Some(1),
            _ => None,
        };
        if let Some(days) = shift {
            once(&mut self.day, Day::Shift(days), "two days")?;
            return Ok(true);
        }
        let begins = |name: &str| word.len() >= 3 && name.starts_with(word.trim_end_matches('.'));
        if let Some((_, weekday)) = WEEKDAYS.iter().find(|(name, _)| begins(name)) {
            once(&mut self.weekday, *weekday, "two weekdays")?;
            return Ok(true);
        }
        if let Some(month) = (1..).zip(MONTHS).find_map(|(n, name)| begins(name).then_some(n)) {
            once(&mut self.month, month, "two months")?;
            return Ok(true);
        }
        Ok(false)
    }

    /// Reads `15:00`, `15:00:05.123+01:00`, `3pm` or `noon`.
    fn take_time(&mut self, word: &str) -> Result<bool, String> {
        let fixed = match word {
            "noon" => Some(12),
            "midnight" => Some(0),
            _ => None,
        };
        if let Some(hour) = fixed {
            once(&mut self.time, Time::constant(hour, 0, 0, 0), "two times of the day")?;
            return Ok(true);
        }
        if let (Some(hour), "am" | "pm") = (self.hour.or(self.day_of_month), word) {
            (self.hour, self.day_of_month) = (None, None);
            let time = half_day(Time::constant(hour.min(23), 0, 0, 0), word)?;
            once(&mut self.time, time, "two times of the day")?;
            return Ok(true);
        }
        if let (Some(time), "am" | "pm") = (self.time, word) {
            self.time = Some(half_day(time, word)?);
            return Ok(true);
        }
        let (clock, half) = match (word.strip_suffix("am"), word.strip_suffix("pm")) {
            (Some(clock), _) => (clock, "am"),
            (_, Some(clock)) => (clock, "pm"),
            _ => (word, ""),
        };
        if !clock.starts_with(|first: char| first.is_ascii_digit()) {
            return Ok(false);
        }
        if !clock.contains(':') && half.is_empty() {
            return Ok(false);
        }
        let end = clock.find(|c: char| !c.is_ascii_digit() && !":.,".contains(c));
        let (clock, zone) = clock.split_at(end.unwrap_or(clock.len()));
        let (time, ends_day) = time_of_day(clock)
            .ok_or_else(|| format!("contains an invalid time of day: `{word}`"))?;
        self.next_midnight |= ends_day;
        let time = if half.is_empty() { time } else { half_day(time, half)? };
        once(&mut self.time, time, "two times of the day")?;
        if !zone.is_empty() {
            self.take_zone(zone)?;
        }
        Ok(true)
    }

    /// Reads a plain number: a day of the month, or a year next to the name of a month.
    fn take_number(&mut self, word: &str) -> Result<bool, String> {
        let digits = ["st", "nd", "rd", "th", "."].iter().find_map(|end| word.strip_suffix(end));
        let Ok(number) = digits.unwrap_or(word).parse::<i16>() else { return Ok(false) };
        if word.starts_with(['+', '-']) {
            return Ok(false);
        }
        match i8::try_from(number) {
            Ok(day) if (1..=31).contains(&day) => {
                once(&mut self.day_of_month, day, "two days of the month")?;
            }
            _ if (1970..=9999).contains(&number) => once(&mut self.year, number, "two years")?,
            _ => return Err(format!("contains `{word}`, which is neither a day nor a year")),
        }
        Ok(true)
    }

    fn take_zone(&mut self, word: &str) -> Result<(), String> {
        let (word, name) = match word.split_once('[') {
            Some((before, name)) => (before, Some(name.trim_end_matches(']'))),
            None => (word, None),
        };
        let zone = match (word, name) {
            ("", Some(name)) => named_zone(name)?,
            (word, _) if word.starts_with(['+', '-']) => {
                let offset = numeric_offset(word);
                let offset =
                    offset.ok_or_else(|| format!("contains an invalid zone offset: `{word}`"))?;
                ZoneWord::Rules(TimeZone::fixed(offset))
            }
            (word, _) if word.contains('/') => named_zone(word)?,
            (word, _) if word.chars().all(char::is_alphabetic) => ZoneWord::Short(word.to_owned()),
            (word, _) => return Err(format!("contains `{word}`, which is not part of a time")),
        };
        match (&self.zone, &zone) {
            // The offset is used. The name after it only repeats it, as in `+0100 CET`.
            (Some(ZoneWord::Rules(_)), ZoneWord::Short(_)) => Ok(()),
            (None, _) => {
                self.zone = Some(zone);
                Ok(())
            }
            (Some(ZoneWord::Short(first)), _) if known_offset(first).is_none() => {
                Err(format!("contains `{first}`, which is not part of a time"))
            }
            _ => Err("contains two time zones".to_owned()),
        }
    }

    /// Combines month, day and year from separate words.
    fn join(mut self) -> Result<Parts, String> {
        match (self.month, self.day_of_month, self.year) {
            (None, None, None) => {}
            (Some(month), Some(day), Some(year)) => {
                let date = Date::new(year, month, day);
                let date = date.map_err(|_| "contains a date that does not exist".to_owned())?;
                once(&mut self.day, Day::Date(date), "two dates")?;
            }
            (Some(month), Some(day), None) => {
                once(&mut self.day, Day::OfYear(month, day), "two dates")?;
            }
            (Some(_), None, _) => return Err("contains a month without a day".to_owned()),
            (None, Some(number), _) => {
                return Err(format!("contains only the number {number}: is it an hour or a day?"));
            }
            (None, None, Some(_)) => return Err("contains a year without month and day".to_owned()),
        }
        if self.day.is_none() && self.time.is_none() && self.weekday.is_none() {
            return Err("does not contain a time".to_owned());
        }
        Ok(self)
    }
}

fn once<T>(place: &mut Option<T>, value: T, twice: &str) -> Result<(), String> {
    if place.replace(value).is_some() { Err(format!("contains {twice}")) } else { Ok(()) }
}

/// Splits `2026-12-18t15:00z` into day and time.
fn day_and_time(word: &str) -> Option<(&str, &str)> {
    let at = word.find(['t', '_'])?;
    let (day, time) = (&word[..at], &word[at + 1..]);
    let digit = |c: char| c.is_ascii_digit();
    (day.ends_with(digit) && day.len() >= 8 && time.starts_with(digit)).then_some((day, time))
}

/// Converts `120005z` to `12:00:05z`.
fn with_colons(time: &str) -> String {
    let digits = time.bytes().take_while(u8::is_ascii_digit).count();
    let (clock, rest) = time.split_at(digits);
    match digits {
        4 => format!("{}:{}{rest}", &clock[..2], &clock[2..]),
        6 => format!("{}:{}:{}{rest}", &clock[..2], &clock[2..4], &clock[4..]),
        _ => time.to_owned(),
    }
}

/// Reads a time of day. Also returns whether it is midnight at the end of the day.
fn time_of_day(clock: &str) -> Option<(Time, bool)> {
    let (clock, fraction) = clock.split_once(['.', ',']).unwrap_or((clock, ""));
    let mut fields = clock
        .split(':')
        .map(|field| field.parse::<i8>().ok().filter(|_| (1..=2).contains(&field.len())));
    let hour = fields.next()??;
    let minute = fields.next().unwrap_or(Some(0))?;
    let second = fields.next().unwrap_or(Some(0))?;
    if fields.next().is_some()
        || fraction.len() > 9
        || !fraction.bytes().all(|b| b.is_ascii_digit())
    {
        return None;
    }
    if (hour, minute, second) == (24, 0, 0) {
        return Some((Time::midnight(), true));
    }
    let nanoseconds = format!("{fraction:0<9}").parse().ok()?;
    // A leap second is read as second 59.
    let time = Time::new(hour, minute, if second == 60 { 59 } else { second }, nanoseconds);
    Some((time.ok()?, false))
}

fn half_day(time: Time, half: &str) -> Result<Time, String> {
    let hour = match (time.hour(), half) {
        (hour @ 1..=11, "pm") => hour + 12,
        (12, "am") => 0,
        (hour @ 1..=12, _) => hour,
        _ => return Err(format!("contains an hour that cannot be followed by `{half}`")),
    };
    Ok(Time::constant(hour, time.minute(), time.second(), time.subsec_nanosecond()))
}

/// Reads a date in numbers. Dates with the year first or with dots have one meaning. Day and month
/// with slashes or dashes can be ambiguous.
fn date(word: &str) -> Result<Option<Day>, String> {
    let separators: Vec<char> = word.chars().filter(|c| !c.is_ascii_digit()).collect();
    let fields: Vec<&str> = word.split(|c: char| !c.is_ascii_digit()).collect();
    let number = |field: &str| field.parse::<i16>().ok();
    let small = |field: &str| field.parse::<i8>().ok();
    let exists =
        |year: Option<i16>, month: Option<i8>, day: Option<i8>| Date::new(year?, month?, day?).ok();
    let missing = || format!("contains a date that does not exist: `{word}`");
    let found = match (&fields[..], &separators[..]) {
        ([all], []) if all.len() == 8 => {
            exists(number(&all[..4]), small(&all[4..6]), small(&all[6..]))
        }
        ([year, month, day], [a, b]) if a == b && "-/.".contains(*a) && year.len() == 4 => {
            exists(number(year), small(month), small(day))
        }
        ([day, month, year], ['.', '.']) if year.len() == 4 => {
            exists(number(year), small(month), small(day))
        }
        ([one, two, year], [a, b]) if a == b && "-/".contains(*a) && year.len() == 4 => {
            let day_first = exists(number(year), small(two), small(one));
            let month_first = exists(number(year), small(one), small(two));
            match (day_first, month_first) {
                (Some(day_first), Some(month_first)) if day_first != month_first => {
                    return Err(format!(
                        "can mean {} or {}: write {day_first} or {month_first}",
                        day_first.strftime("%-d %B %Y"),
                        month_first.strftime("%-d %B %Y"),
                    ));
                }
                (day_first, month_first) => day_first.or(month_first),
            }
        }
        ([_, _, _], [a, b]) if a == b && "-/.".contains(*a) => {
            return Err("needs a year with four digits".to_owned());
        }
        _ => return Ok(None),
    };
    found.map(|date| Some(Day::Date(date))).ok_or_else(missing)
}

/// Reads `+01:00`, `+0100` or `+1`.
fn numeric_offset(word: &str) -> Option<Offset> {
    let digits: String = word[1..].chars().filter(|c| *c != ':').collect();
    if !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let (hours, minutes) = match digits.len() {
        1 | 2 => (digits.parse::<i32>().ok()?, 0),
        4 => (digits[..2].parse().ok()?, digits[2..].parse::<i32>().ok()?),
        _ => return None,
    };
    if hours > 15 || minutes > 59 {
        return None;
    }
    let seconds = hours * 3_600 + minutes * 60;
    Offset::from_seconds(if word.starts_with('-') { -seconds } else { seconds }).ok()
}

fn named_zone(name: &str) -> Result<ZoneWord, String> {
    let zone = TimeZoneDatabase::bundled().get(name);
    zone.map(ZoneWord::Rules).map_err(|_| format!("contains the unknown time zone `{name}`"))
}
