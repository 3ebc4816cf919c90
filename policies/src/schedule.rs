//! Schedules: crontab lines with five fields, a time zone and a fixed jitter.
//!
//! - Fields: minute 0-59, hour 0-23, day of month 1-31, month 1-12 or jan-dec, day of week 0-7 or
//!   sun-sat (0 and 7 are Sunday). `*`, lists and ranges are allowed, and steps of any length after
//!   `*` or a range. `?` means `*` in a day field. Also @hourly @daily @midnight @weekly @monthly
//!   @yearly @annually.
//! - If day of month and day of week are both restricted, one match is enough. If one of them
//!   begins with `*` (also `*/15`, as in Vixie cron), both have to match.
//! - Daylight saving time works as documented in cron(8). Schedules that run at least hourly stay
//!   even during a skipped or repeated hour. Others run once: right after the gap that skips their
//!   time, or in the first pass of a repeated hour.
//! - A date that never occurs (31 February) is an error when the line is read.
//! - The jitter shifts every tick by the same whole number of seconds, derived from a seed. It is
//!   always the same for the same seed, line and zone. So the load of many clusters is spread, and
//!   each cluster keeps its own rhythm.
//! - After missed ticks, there is one run at the start, however many were missed.

mod calendar;
mod fields;
mod jitter;

pub use fields::{FieldName, ScheduleError};

use crate::duration;
use crate::zone::Zone;
use calendar::Calendar;
use jiff::{SignedDuration, Timestamp};
use std::fmt;
use std::time::Duration;

/// The longest jitter: a day.
pub const LONGEST_JITTER: Duration = Duration::from_secs(86_400);
/// A tick that is processed later than this counts as missed.
pub const ON_TIME: Duration = Duration::from_secs(60);
/// The highest count of missed ticks.
pub const MISSED_LIMIT: u32 = 1_000;

/// A parsed schedule.
#[derive(Debug, Clone)]
pub struct Schedule {
    line: String,
    calendar: Calendar,
    zone: Zone,
    jitter: SignedDuration,
}

/// What to do at the moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    /// Start one run.
    RunNow {
        /// The reason.
        reason: RunReason,
    },
    /// No run is due before this time.
    WaitUntil(Timestamp),
    /// There are no further ticks up to the year 9999.
    Never,
}

/// Why a run is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RunReason {
    /// No earlier run is known.
    NeverRan,
    /// A tick is due.
    Tick {
        /// Its time, including the jitter.
        at: Timestamp,
    },
    /// Ticks were missed. One run replaces them.
    Missed {
        /// The time of the oldest missed tick, including the jitter.
        first: Timestamp,
        /// The number of missed ticks; [`MISSED_LIMIT`] means that many or more.
        count: u32,
    },
}

impl Schedule {
    /// Parses a line. Errors name the field, the input and the allowed values.
    pub fn parse(line: &str, zone: &Zone) -> Result<Schedule, ScheduleError> {
        let fields = fields::parse(line)?;
        let calendar = Calendar::new(&fields)?;
        let line = line.split_whitespace().collect::<Vec<_>>().join(" ");
        Ok(Schedule { line, calendar, zone: zone.clone(), jitter: SignedDuration::ZERO })
    }

    /// Shifts every tick by a fixed number of seconds in `[0, longest)`, derived from `seed` (the
    /// cluster's id).
    pub fn with_jitter(mut self, seed: &[u8], longest: Duration) -> Result<Self, ScheduleError> {
        if longest > LONGEST_JITTER {
            return Err(ScheduleError::JitterTooLong { read: duration::text(longest) });
        }
        let seconds = jitter::seconds(seed, &self.line, self.zone.name(), longest.as_secs());
        self.jitter = SignedDuration::from_secs(i64::from(seconds));
        Ok(self)
    }

    /// The line with single spaces.
    pub fn line(&self) -> &str {
        &self.line
    }

    /// The shift of each tick.
    pub fn jitter(&self) -> Duration {
        self.jitter.unsigned_abs()
    }

    /// The first tick after `t`, including the jitter; `None` after the year 9999.
    pub fn next_after(&self, t: Timestamp) -> Option<Timestamp> {
        let from = t.checked_sub(self.jitter).unwrap_or(Timestamp::MIN);
        self.calendar.next_after(from, &self.zone)?.checked_add(self.jitter).ok()
    }

    /// Decides whether to run. `last_run` is the start of the last run, if known.
    ///
    /// A last run after `now` was dated by a wrong clock, so its time is not known.
    pub fn due(&self, last_run: Option<Timestamp>, now: Timestamp) -> Decision {
        let Some(last_run) = last_run.filter(|last_run| *last_run <= now) else {
            return Decision::RunNow { reason: RunReason::NeverRan };
        };
        let Some(first) = self.next_after(last_run) else { return Decision::Never };
        if first > now {
            return Decision::WaitUntil(first);
        }
        let mut count = 1;
        let mut newest = first;
        while count < MISSED_LIMIT {
            match self.next_after(newest) {
                Some(next) if next <= now => newest = next,
                _ => break,
            }
            count += 1;
        }
        let late = now.duration_since(first).unsigned_abs();
        let reason = if count == 1 && late <= ON_TIME {
            RunReason::Tick { at: first }
        } else {
            RunReason::Missed { first, count }
        };
        Decision::RunNow { reason }
    }
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({}, jitter {})", self.line, self.zone, duration::text(self.jitter()))
    }
}

impl fmt::Display for RunReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RunReason::NeverRan => write!(f, "no earlier run is known"),
            RunReason::Tick { at } => write!(f, "due at {at}"),
            RunReason::Missed { first, count: 1 } => {
                write!(f, "missed the run scheduled for {first}")
            }
            RunReason::Missed { first, count } => {
                let more = if *count == MISSED_LIMIT { " or more" } else { "" };
                write!(f, "missed {count}{more} runs since {first}: running once now")
            }
        }
    }
}

#[cfg(test)]
mod tests;
