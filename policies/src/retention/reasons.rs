//! Decisions and their reasons, as printed in a plan.
//!
//! Each reason is one line, can be understood on its own, and names what it compares with.

use super::RetentionPolicy;
use crate::clocks::Skew;
use crate::duration::{rough, text};
use crate::zone::Zone;
use jiff::Timestamp;
use std::fmt;
use std::time::Duration;

/// The decision for one snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RetentionDecision {
    /// The snapshot's number.
    pub number: u64,
    /// Whether it is kept or forgotten, with all reasons.
    pub outcome: Outcome,
}

/// Whether a snapshot is kept or forgotten.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// Keep it. Contains all reasons, at least one.
    Keep(Vec<KeepReason>),
    /// Forget it. Contains the reason of each rule that did not keep it.
    Forget(Vec<ForgetReason>),
}

/// A calendar rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// By hour of local time. A repeated hour counts twice.
    Hourly,
    /// By day.
    Daily,
    /// By ISO week, Monday first.
    Weekly,
    /// By month.
    Monthly,
    /// By year.
    Yearly,
}

/// Why a snapshot is kept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeepReason {
    /// It is the newest snapshot.
    Newest,
    /// It is the newest restorable snapshot.
    LastRestorable,
    /// It is the newest snapshot with the highest proven level.
    Proven {
        /// The level.
        level: u8,
    },
    /// Its time is in the future.
    Future {
        /// By how much, milliseconds.
        ahead_ms: i64,
    },
    /// The clocks are too far apart to forget anything.
    ClocksDisagree(Skew),
    /// It is one of the newest snapshots if those in quick succession are not counted.
    BeforeFlood {
        /// The count of the rule `last`.
        of: u32,
    },
    /// The policy keeps it if no snapshot counts as older than those before it.
    BeforeBackdated,
    /// A policy that the agent has recorded earlier keeps it.
    EarlierPolicy,
    /// It is from before a default policy that nobody has chosen.
    BeforeDefault,
    /// No snapshot is restorable.
    NoneRestorable,
    /// It is damaged, and would be kept for this reason if it were whole.
    Damaged {
        /// The reason.
        otherwise: Box<KeepReason>,
    },
    /// An operator pinned it.
    Pinned {
        /// The operator's reason.
        reason: String,
        /// The end of the pin, milliseconds since 1970-01-01T00:00:00Z.
        expires_ms: Option<i64>,
    },
    /// It is the newest snapshot of an older timeline.
    OlderTimeline {
        /// Its age, milliseconds.
        age_ms: i64,
        /// The age until which it is kept.
        kept: Duration,
    },
    /// It is among the newest N.
    Last {
        /// Its position; 1 is the newest.
        position: u32,
        /// N.
        of: u32,
    },
    /// It is younger than the limit.
    Within {
        /// Its age, milliseconds.
        age_ms: i64,
        /// The limit.
        within: Duration,
    },
    /// It is the newest of its hour, day, week, month or year.
    Bucket {
        /// The rule.
        rule: Rule,
        /// The hour, day, week, month or year.
        label: String,
    },
}

/// Why a rule did not keep a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ForgetReason {
    /// It is not restorable, so it does not count for any rule.
    NotRestorable,
    /// Its pin has expired.
    PinExpired {
        /// The operator's reason.
        reason: String,
        /// How long ago, milliseconds.
        ago_ms: i64,
    },
    /// There are N newer ones.
    BeyondLast {
        /// N.
        of: u32,
    },
    /// It is older than the limit.
    Older {
        /// Its age, milliseconds.
        age_ms: i64,
        /// The limit.
        within: Duration,
    },
    /// A newer snapshot is kept for the same hour, day, week, month or year.
    Outranked {
        /// The rule.
        rule: Rule,
        /// The hour, day, week, month or year.
        label: String,
        /// The number of the newer snapshot.
        by: u64,
    },
    /// The count of the rule is reached with newer hours, days, weeks, months or years.
    BeyondBuckets {
        /// The rule.
        rule: Rule,
        /// Its count.
        count: u32,
    },
}

impl RetentionDecision {
    /// Keeps the snapshot for this reason, if it has no other.
    pub fn keep_anyway(&mut self, reason: KeepReason) {
        if !self.is_kept() {
            self.outcome = Outcome::Keep(vec![reason]);
        }
    }

    /// Whether it is kept.
    pub fn is_kept(&self) -> bool {
        matches!(self.outcome, Outcome::Keep(_))
    }
}

impl Rule {
    pub(super) const ALL: [Rule; 5] =
        [Rule::Hourly, Rule::Daily, Rule::Weekly, Rule::Monthly, Rule::Yearly];

    pub(super) fn count(self, policy: &RetentionPolicy) -> u32 {
        match self {
            Rule::Hourly => policy.hourly,
            Rule::Daily => policy.daily,
            Rule::Weekly => policy.weekly,
            Rule::Monthly => policy.monthly,
            Rule::Yearly => policy.yearly,
        }
    }

    /// The period of a time: `2026-11-20 10h+01:00`, `2026-11-20`, `2026-W47`, `2026-11`, `2026`.
    pub(super) fn label(self, at: Timestamp, zone: &Zone) -> String {
        let wall = zone.wall(at);
        let date = wall.date();
        match self {
            Rule::Hourly => {
                let offset = zone.offset_seconds(at);
                let sign = if offset < 0 { '-' } else { '+' };
                let (hours, minutes) = (offset.abs() / 3_600, offset.abs() / 60 % 60);
                format!("{date} {:02}h{sign}{hours:02}:{minutes:02}", wall.hour())
            }
            Rule::Daily => date.to_string(),
            Rule::Weekly => {
                let week = date.iso_week_date();
                format!("{:04}-W{:02}", week.year(), week.week())
            }
            Rule::Monthly => format!("{:04}-{:02}", date.year(), date.month()),
            Rule::Yearly => format!("{:04}", date.year()),
        }
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Rule::Hourly => "hourly",
            Rule::Daily => "daily",
            Rule::Weekly => "weekly",
            Rule::Monthly => "monthly",
            Rule::Yearly => "yearly",
        })
    }
}

impl fmt::Display for KeepReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            KeepReason::Newest => write!(f, "newest"),
            KeepReason::BeforeFlood { of } => {
                write!(f, "one of the last {of}, not counting those taken in quick succession")
            }
            KeepReason::BeforeBackdated => {
                write!(f, "only later snapshots that claim an earlier time would replace it")
            }
            KeepReason::EarlierPolicy => write!(f, "an earlier policy of the agent keeps it"),
            KeepReason::BeforeDefault => {
                write!(f, "older than the default policy; state `retention` to remove it")
            }
            KeepReason::LastRestorable => write!(f, "last restorable"),
            KeepReason::Proven { level } => write!(
                f,
                "newest proven at level {level} ({})",
                crate::level::meaning((*level).into())
            ),
            KeepReason::Future { ahead_ms } => {
                write!(f, "its time is {} in the future, so no rule applies yet", rough(*ahead_ms))
            }
            KeepReason::ClocksDisagree(skew) => write!(f, "nothing is forgotten: {skew}"),
            KeepReason::NoneRestorable => {
                write!(f, "nothing is forgotten: no snapshot is restorable")
            }
            KeepReason::Damaged { otherwise } => {
                write!(f, "damaged, but kept as if it were whole: {otherwise}")
            }
            KeepReason::Pinned { reason, expires_ms: None } => write!(f, "pinned: {reason}"),
            KeepReason::Pinned { reason, expires_ms: Some(until) } => {
                let until = super::clamped(*until);
                write!(f, "pinned until {until}: {reason}")
            }
            KeepReason::OlderTimeline { age_ms, kept } => write!(
                f,
                "last of an older timeline, kept for {} (age {})",
                text(*kept),
                rough(*age_ms)
            ),
            KeepReason::Last { position, of } => write!(f, "last {position} of {of}"),
            KeepReason::Within { age_ms, within } => {
                write!(f, "within {} (age {})", text(*within), rough(*age_ms))
            }
            KeepReason::Bucket { rule, label } => write!(f, "{rule} {label}"),
        }
    }
}

impl fmt::Display for ForgetReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ForgetReason::NotRestorable => write!(f, "not restorable"),
            ForgetReason::PinExpired { reason, ago_ms } => {
                write!(f, "its pin expired {} ago: {reason}", rough(*ago_ms))
            }
            ForgetReason::BeyondLast { of } => write!(f, "not among the last {of}"),
            ForgetReason::Older { age_ms, within } => {
                write!(f, "older than {} (age {})", text(*within), rough(*age_ms))
            }
            ForgetReason::Outranked { rule, label, by } => {
                write!(f, "snapshot {by} is kept for {rule} {label}")
            }
            ForgetReason::BeyondBuckets { rule, count } => {
                write!(f, "older than the {count} {rule} snapshots to keep")
            }
        }
    }
}
