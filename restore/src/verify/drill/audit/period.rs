//! Whole days in UTC.

use std::fmt;
use std::ops::RangeInclusive;

use jiff::civil::Date;
use jiff::tz::Offset;
use jiff::{Timestamp, ToSpan};
use serde::{Serialize, Serializer};

/// Ten years.
const MOST_DAYS: i32 = 3_653;

/// One or more days.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Period {
    #[serde(serialize_with = "as_text")]
    pub(super) first: Date,
    #[serde(serialize_with = "as_text")]
    pub(super) last: Date,
}

/// Why two days are no period.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PeriodError {
    /// It begins after today.
    #[error("the period begins in the future, on {0}")]
    Future(Date),
    /// It has no day.
    #[error("the period ends before it begins, on {0}; choose an earlier beginning")]
    Empty(Date),
    /// It has too many.
    #[error("the period is longer than ten years; choose a later beginning")]
    TooLong,
}

impl Period {
    /// From `first` through `last`, but not beyond the day of `now_ms`.
    pub fn new(first: Date, last: Date, now_ms: i64) -> Result<Period, PeriodError> {
        let today = utc_date(now_ms);
        let last = last.min(today);
        match (last - first).get_days() {
            _ if first > today => Err(PeriodError::Future(first)),
            ..0 => Err(PeriodError::Empty(first)),
            0..=MOST_DAYS => Ok(Period { first, last }),
            _ => Err(PeriodError::TooLong),
        }
    }

    /// The days that have a moment at or after `since_ms` and before `until_ms`.
    pub fn covering(since_ms: i64, until_ms: i64, now_ms: i64) -> Result<Period, PeriodError> {
        Period::new(utc_date(since_ms), utc_date(until_ms.saturating_sub(1)), now_ms)
    }

    /// Its first and its last day.
    pub fn dates(self) -> RangeInclusive<Date> {
        self.first..=self.last
    }

    pub(super) fn days(self) -> impl Iterator<Item = Date> {
        self.first.series(1.day()).take_while(move |date| *date <= self.last)
    }
}

impl fmt::Display for Period {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.first == self.last {
            true => write!(f, "{}", self.first),
            false => write!(f, "{} to {}", self.first, self.last),
        }
    }
}

/// The day of a time. Times outside of the calendar lie at its ends.
pub fn utc_date(time_ms: i64) -> Date {
    let end = if time_ms < 0 { Timestamp::MIN } else { Timestamp::MAX };
    Offset::UTC.to_datetime(Timestamp::from_millisecond(time_ms).unwrap_or(end)).date()
}

pub(super) fn as_text<S: Serializer>(date: &impl fmt::Display, to: S) -> Result<S::Ok, S::Error> {
    to.collect_str(date)
}
