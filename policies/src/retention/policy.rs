//! The retention policy, as written in a configuration file.
//!
//! In a configured policy, omitted counts are zero, but `last` and `lineages` keep their defaults,
//! since they protect against mistakes. Without a configured policy, [`RetentionPolicy::default`]
//! applies. A policy that states no rule is refused.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// How many snapshots each rule keeps. A snapshot is kept if any rule keeps it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Written", into = "Written")]
pub struct RetentionPolicy {
    /// Keeps this many of the newest snapshots.
    pub last: u32,
    /// Keeps all snapshots that are younger than this.
    pub within: Option<Duration>,
    /// Keeps the newest snapshot of each hour, for this many of the newest hours with a snapshot.
    pub hourly: u32,
    /// The same for days.
    pub daily: u32,
    /// The same for ISO weeks.
    pub weekly: u32,
    /// The same for months.
    pub monthly: u32,
    /// The same for years.
    pub yearly: u32,
    /// Keeps the newest snapshot of each older timeline until this age, since the next timeline may
    /// have been started by mistake.
    pub lineages: Duration,
}

/// How many of the newest snapshots a policy keeps by default, whatever hour they are from. So a
/// backup from before an accident is not replaced by the backups after it. If they are hourly,
/// `hourly` keeps the same 24, so this adds nothing to a vault that only an agent writes to.
pub const RECENT: u32 = 24;

/// How long the newest snapshot of an older timeline is kept by default.
pub const LINEAGES: Duration = Duration::from_secs(30 * 86_400);

/// Why a policy was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PolicyError {
    /// All counts are zero.
    #[error(
        "retention: keeps nothing; set at least one of last, within, hourly, daily, weekly, \
         monthly, yearly (or omit the whole section for the newest 24, 24 hourly, 7 daily, \
         5 weekly, 12 monthly)"
    )]
    KeepsNothing,
}

impl Default for RetentionPolicy {
    /// The newest 24, 24 hourly, 7 daily, 5 weekly, 12 monthly.
    fn default() -> RetentionPolicy {
        RetentionPolicy {
            last: RECENT,
            within: None,
            hourly: 24,
            daily: 7,
            weekly: 5,
            monthly: 12,
            yearly: 0,
            lineages: LINEAGES,
        }
    }
}

impl fmt::Display for RetentionPolicy {
    /// Prints for example `the newest 24, 24 hourly, 7 daily`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counted = [
            (self.hourly, "hourly"),
            (self.daily, "daily"),
            (self.weekly, "weekly"),
            (self.monthly, "monthly"),
            (self.yearly, "yearly"),
        ];
        let last = (self.last > 0).then(|| format!("the newest {}", self.last));
        let within =
            self.within.map(|age| format!("all of the last {}", crate::duration::text(age)));
        let counted = counted.iter().filter(|(count, _)| *count > 0);
        let counted = counted.map(|(count, name)| format!("{count} {name}"));
        let all: Vec<String> = last.into_iter().chain(within).chain(counted).collect();
        f.write_str(&all.join(", "))
    }
}

/// The policy as serialized in configuration files.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Written {
    #[serde(default)]
    last: Option<u32>,
    #[serde(default, with = "crate::duration::option", skip_serializing_if = "Option::is_none")]
    within: Option<Duration>,
    #[serde(default, skip_serializing_if = "is_zero")]
    hourly: u32,
    #[serde(default, skip_serializing_if = "is_zero")]
    daily: u32,
    #[serde(default, skip_serializing_if = "is_zero")]
    weekly: u32,
    #[serde(default, skip_serializing_if = "is_zero")]
    monthly: u32,
    #[serde(default, skip_serializing_if = "is_zero")]
    yearly: u32,
    #[serde(default, with = "crate::duration::option", skip_serializing_if = "Option::is_none")]
    lineages: Option<Duration>,
}

fn is_zero(count: &u32) -> bool {
    *count == 0
}

impl TryFrom<Written> for RetentionPolicy {
    type Error = PolicyError;

    fn try_from(written: Written) -> Result<RetentionPolicy, PolicyError> {
        let Written { last, within, hourly, daily, weekly, monthly, yearly, lineages } = written;
        let lineages = lineages.unwrap_or(LINEAGES);
        let within = within.filter(|duration| !duration.is_zero());
        let counts = [last.unwrap_or(0), hourly, daily, weekly, monthly, yearly];
        if within.is_none() && counts.iter().all(is_zero) {
            return Err(PolicyError::KeepsNothing);
        }
        let last = last.unwrap_or(RECENT);
        Ok(RetentionPolicy { last, within, hourly, daily, weekly, monthly, yearly, lineages })
    }
}

impl From<RetentionPolicy> for Written {
    fn from(policy: RetentionPolicy) -> Written {
        let RetentionPolicy { last, within, hourly, daily, weekly, monthly, yearly, lineages } =
            policy;
        let lineages = Some(lineages).filter(|lineages| *lineages != LINEAGES);
        Written { last: Some(last), within, hourly, daily, weekly, monthly, yearly, lineages }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<RetentionPolicy, String> {
        serde_json::from_str(text).map_err(|error| error.to_string())
    }

    #[test]
    fn omitted_counts_are_zero() {
        let policy = read(r#"{"last": 3, "within": "36h"}"#).unwrap();
        assert_eq!((policy.last, policy.hourly, policy.monthly), (3, 0, 0));
        assert_eq!(policy.within, Some(Duration::from_secs(36 * 3_600)));
        assert_eq!(policy.lineages, LINEAGES);
        let policy = read(r#"{"last": 3, "lineages": "0"}"#).unwrap();
        assert_eq!(policy.lineages, Duration::ZERO);
    }

    #[test]
    fn policy_round_trips_through_json() {
        let text = serde_json::to_string(&RetentionPolicy::default()).unwrap();
        assert_eq!(text, r#"{"last":24,"hourly":24,"daily":7,"weekly":5,"monthly":12}"#);
        assert_eq!(read(&text).unwrap(), RetentionPolicy::default());
    }

    #[test]
    fn policy_is_printed_in_words() {
        let text = "the newest 24, 24 hourly, 7 daily, 5 weekly, 12 monthly";
        assert_eq!(RetentionPolicy::default().to_string(), text);
        let policy = read(r#"{"within": "36h", "yearly": 2}"#).unwrap();
        assert_eq!(policy.to_string(), "the newest 24, all of the last 1d12h, 2 yearly");
        assert_eq!(read(r#"{"daily": 30, "last": 0}"#).unwrap().to_string(), "30 daily");
    }

    #[test]
    fn invalid_policies_are_refused() {
        for (text, says) in [
            ("{}", "keeps nothing"),
            (r#"{"within": "0"}"#, "keeps nothing"),
            (r#"{"dayly": 3}"#, "unknown field `dayly`"),
            (r#"{"within": "7 days"}"#, "with units"),
            (r#"{"last": -1}"#, "invalid value"),
        ] {
            let error = read(text).unwrap_err();
            assert!(error.contains(says), "{text}: {error}");
        }
    }
}
