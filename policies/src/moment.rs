//! Reads times as people type them: `2026-12-18 15:00`, `yesterday 15:00`, `2 hours ago`, `now`,
//! and the formats of other programs (RFC 3339, `date`, journals, the lists of this program).
//!
//! The result depends only on the text, the clock and the local time zone. An ambiguous text is
//! refused, and the error shows both meanings. Everything that was assumed (a day, a time, one of
//! two equal hours) is listed in [`Moment::notes`]. A time without a zone is local time, as in
//! `date`.

mod words;

use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use jiff::{Span, Timestamp, ToSpan, ZonedDateTime, civil};
use std::fmt;

use words::{Day, Parts, ZoneWord};

/// Longer texts are refused.
const MOST_BYTES: usize = 100;

/// Whether a flag expects a past or a future time. It decides the meaning of `2h` and of a time
/// without a day.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// The past: `2h` means two hours ago, `15:00` the most recent one.
    Back,
    /// The future: `2h` means in two hours, `15:00` the next one.
    Ahead,
}

/// A point in time, and what was assumed to find it.
#[derive(Debug, Clone, PartialEq)]
pub struct Moment {
    at: ZonedDateTime,
    /// What was assumed, each with the way to specify something else.
    pub notes: Vec<String>,
}

/// The text is not a time, or it is ambiguous.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{read}` {why}; valid examples: {forms}")]
pub struct MomentError {
    read: String,
    why: String,
    forms: String,
}

impl Moment {
    /// Reads `text`, relative to `now` and the local time zone `zone`.
    ///
    /// # Errors
    /// [`MomentError`], with valid examples.
    pub fn read(
        text: &str,
        now: Timestamp,
        zone: &TimeZone,
        direction: Direction,
    ) -> Result<Moment, MomentError> {
        let reader = Reader { now: now.to_zoned_datetime(zone.clone()), direction };
        reader.read(text).map_err(|why| MomentError {
            read: text.chars().take(MOST_BYTES).collect(),
            why,
            forms: reader.forms(),
        })
    }

    /// The time as a timestamp.
    pub fn timestamp(&self) -> Timestamp {
        self.at.timestamp()
    }
}

/// `2026-12-18 15:00:00 +01:00 (14:00:00Z)`; in UTC `2026-12-18 15:00:00Z`.
impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let utc = self.at.with_time_zone(TimeZone::UTC);
        if self.at.offset() == Offset::UTC {
            return write!(f, "{}", utc.strftime("%Y-%m-%d %H:%M:%SZ"));
        }
        let same_day = utc.date() == self.at.date();
        let short = if same_day { "%H:%M:%SZ" } else { "%Y-%m-%d %H:%M:%SZ" };
        write!(f, "{} ({})", self.at.strftime("%Y-%m-%d %H:%M:%S %:z"), utc.strftime(short))
    }
}

struct Reader {
    now: ZonedDateTime,
    direction: Direction,
}

impl Reader {
    fn read(&self, text: &str) -> Result<Moment, String> {
        if text.len() > MOST_BYTES {
            return Err("is too long for a time".to_owned());
        }
        let text = words::plain(text);
        if text.is_empty() {
            return Err("is empty".to_owned());
        }
        if text == "now" {
            return Ok(Moment { at: self.now.clone(), notes: Vec::new() });
        }
        if let Some(at) = words::since_1970(&text) {
            let at = at?.to_zoned_datetime(self.now.time_zone().clone());
            return Ok(Moment { at, notes: Vec::new() });
        }
        if let Some((span, ahead)) = words::span(&text) {
            return self.shifted(span, ahead.unwrap_or(self.direction == Direction::Ahead));
        }
        self.dated(&Parts::read(&text)?)
    }

    fn shifted(&self, span: Span, ahead: bool) -> Result<Moment, String> {
        let at = if ahead { self.now.checked_add(span) } else { self.now.checked_sub(span) };
        let at = at.map_err(|_| "is outside the supported range of dates".to_owned())?;
        Ok(Moment { at, notes: Vec::new() })
    }

    /// Reads a day, a time of day, or both.
    fn dated(&self, parts: &Parts) -> Result<Moment, String> {
        let mut notes = Vec::new();
        let here = match &parts.zone {
            Some(ZoneWord::Rules(zone)) => self.now.with_time_zone(zone.clone()),
            _ => self.now.clone(),
        };
        let (mut day, period) = first_day(parts, &here)?;
        let time = match (parts.time, parts.day) {
            (Some(time), _) => time,
            (None, Some(Day::Shift(_))) => {
                let word = words::shift_word(parts.day);
                notes.push(format!(
                    "`{word}` without a time means the current time of day; \
                     to set it write `{word} 15:00`"
                ));
                here.time()
            }
            (None, _) => {
                let next = day.tomorrow().unwrap_or(day);
                notes.push(format!(
                    "a date without a time means its start, 00:00; \
                     for the end of that day write {next}"
                ));
                civil::Time::midnight()
            }
        };
        if parts.next_midnight {
            day =
                day.tomorrow().map_err(|_| "is outside the supported range of dates".to_owned())?;
        }
        let mut moment = self.resolve(day.to_datetime(time), parts, &here)?;
        if let Some(period) = period {
            // Lists show seconds rounded up, so the newest time may be slightly in the future.
            let soon = &self.now + 1.second();
            let turn = match self.direction {
                Direction::Back if moment.at > soon => Some(-period),
                Direction::Ahead if moment.at <= self.now => Some(period),
                _ => None,
            };
            if let Some(turn) = turn {
                day = day
                    .checked_add(turn)
                    .map_err(|_| "is outside the supported range of dates".to_owned())?;
                moment = self.resolve(day.to_datetime(time), parts, &here)?;
                let which = match self.direction {
                    Direction::Back => "the most recent matching time",
                    Direction::Ahead => "the next matching time",
                };
                notes.push(format!("the date is incomplete: using {which}, on {day}"));
            }
        }
        if parts.weekday.is_some_and(|weekday| moment.at.date().weekday() != weekday)
            && !parts.next_midnight
        {
            return Err(format!(
                "has the wrong weekday: {} is a {}",
                moment.at.date(),
                moment.at.strftime("%A")
            ));
        }
        if self.direction == Direction::Back && moment.at > &self.now + 1.second() {
            notes.push(format!("that time is in the future: it is {} now", self.clock()));
        }
        moment.notes.splice(0..0, notes);
        Ok(moment)
    }

    /// Converts a local time to a timestamp. Adds a note if the clocks skipped or repeated it.
    fn resolve(
        &self,
        wall: civil::DateTime,
        parts: &Parts,
        here: &ZonedDateTime,
    ) -> Result<Moment, String> {
        let outside = |_| "is outside the supported range of dates".to_owned();
        let zone = here.time_zone();
        let ambiguous = zone.to_ambiguous_timestamp(wall);
        if let Some(ZoneWord::Short(word)) = &parts.zone {
            let offset = short_zone(word, wall, zone)?;
            let at = offset.to_timestamp(wall).map_err(outside)?;
            return Ok(Moment {
                at: at.to_zoned_datetime(TimeZone::fixed(offset)),
                notes: Vec::new(),
            });
        }
        let shown = wall.strftime("%Y-%m-%d %H:%M");
        let (at, notes) = match ambiguous.offset() {
            AmbiguousOffset::Unambiguous { .. } => (ambiguous.compatible(), Vec::new()),
            AmbiguousOffset::Gap { after, .. } => (
                ambiguous.compatible(),
                vec![format!(
                    "{shown} did not exist: the clocks went forward to {}; \
                     the time is moved by as much",
                    words::offset(after)
                )],
            ),
            AmbiguousOffset::Fold { before, after } => {
                let (first, second) = (words::offset(before), words::offset(after));
                let (at, which, other) = match self.direction {
                    Direction::Back => (ambiguous.earlier(), format!("first ({first})"), second),
                    Direction::Ahead => (ambiguous.later(), format!("second ({second})"), first),
                };
                let note = format!(
                    "{shown} occurred twice, since the clocks went back: using the {which}; for \
                     the other write `{shown} {other}`"
                );
                (at, vec![note])
            }
        };
        Ok(Moment { at: at.map_err(outside)?.to_zoned_datetime(zone.clone()), notes })
    }

    fn clock(&self) -> String {
        self.now.strftime("%Y-%m-%d %H:%M:%S %:z").to_string()
    }

    /// Three valid examples, relative to the current time.
    fn forms(&self) -> String {
        let day = |days: i64| {
            let at = self.now.checked_add(days.days()).unwrap_or_else(|_| self.now.clone());
            at.strftime("%Y-%m-%d").to_string()
        };
        match self.direction {
            Direction::Back => {
                format!("`{} 15:00`, `yesterday 15:00`, `2 hours ago`", day(-1))
            }
            Direction::Ahead => format!("`{}`, `{} 15:00`, `30 days`", day(30), day(1)),
        }
    }
}

/// The given day, or the first one to try and the period by which it can be moved.
fn first_day(parts: &Parts, here: &ZonedDateTime) -> Result<(civil::Date, Option<Span>), String> {
    let today = here.date();
    let outside = |_| "is outside the supported range of dates".to_owned();
    Ok(match (parts.day, parts.weekday) {
        (Some(Day::Date(date)), _) => (date, None),
        (Some(Day::Shift(days)), _) => (today.checked_add(days.days()).map_err(outside)?, None),
        (Some(Day::OfYear(month, day)), _) => {
            let date = civil::Date::new(today.year(), month, day);
            (
                date.map_err(|_| format!("has a date that does not exist in {}", today.year()))?,
                Some(1.year()),
            )
        }
        (None, Some(weekday)) => {
            let back = i64::from(today.weekday().since(weekday));
            (today.checked_sub(back.days()).map_err(outside)?, Some(1.week()))
        }
        (None, None) => (today, Some(1.day())),
    })
}

/// The offset of a short zone name such as CET: its local meaning at that time, otherwise its
/// general one.
fn short_zone(word: &str, wall: civil::DateTime, zone: &TimeZone) -> Result<Offset, String> {
    let offsets = match zone.to_ambiguous_timestamp(wall).offset() {
        AmbiguousOffset::Unambiguous { offset } => [offset, offset],
        AmbiguousOffset::Gap { before, after } | AmbiguousOffset::Fold { before, after } => {
            [before, after]
        }
    };
    let here = offsets.into_iter().find(|offset| {
        let at = offset.to_timestamp(wall);
        at.is_ok_and(|at| {
            let info = zone.to_offset_info(at);
            info.offset() == *offset && info.abbreviation().eq_ignore_ascii_case(word)
        })
    });
    here.or_else(|| words::known_offset(word)).ok_or_else(|| {
        format!(
            "contains `{word}`, which is neither part of a time nor an unambiguous time zone; \
             write zones as `+01:00` or `Europe/Berlin`"
        )
    })
}

#[cfg(test)]
mod tests;
