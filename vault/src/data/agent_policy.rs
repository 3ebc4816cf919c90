//! The agent's retention policy, stored in its commits so that a prune by hand can use it.
//!
//! It is a default for people and for agents without a policy, and encrypted like the rest of the
//! chain. Each commit copies it from the one before, and each commit of the agent sets it again. So
//! if an older version leaves it out, it is soon back.

use crate::data::vault::Vault;
use crate::proto;
use holdfast_policies::duration;
use holdfast_policies::retention::RetentionPolicy;
use holdfast_policies::zone::Zone;
use std::time::Duration;

/// The retention policy of an agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AgentPolicy {
    /// How many snapshots of which age to keep.
    pub retention: RetentionPolicy,
    /// The time zone of days and weeks.
    pub zone: Zone,
    /// How long condemned objects are kept.
    pub grace: Duration,
    /// The shortest time between two scheduled backups, if it is known.
    pub interval: Option<Duration>,
}

impl Default for AgentPolicy {
    fn default() -> AgentPolicy {
        let grace = holdfast_policies::prune::Grace::default().configured;
        AgentPolicy {
            retention: RetentionPolicy::default(),
            zone: Zone::utc(),
            grace,
            interval: None,
        }
    }
}

impl AgentPolicy {
    /// The time between two backups; an hour if it is unknown.
    pub fn interval(&self) -> Duration {
        self.interval.unwrap_or(Duration::from_secs(3600))
    }

    /// Whether it keeps every snapshot that `other` keeps.
    pub fn covers(&self, other: &AgentPolicy) -> bool {
        let counts =
            |it: &RetentionPolicy| [it.last, it.hourly, it.daily, it.weekly, it.monthly, it.yearly];
        let (own, theirs) = (&self.retention, &other.retention);
        counts(own).into_iter().zip(counts(theirs)).all(|(own, theirs)| own >= theirs)
            && own.within >= theirs.within
            && own.lineages >= theirs.lineages
            && self.zone == other.zone
            && (theirs.last < 2
                || other.interval.is_none_or(|interval| interval == self.interval()))
    }

    /// The message in a commit.
    pub fn to_proto(&self) -> proto::AgentPolicy {
        let ms = |span: Duration| duration::millis(span).unsigned_abs();
        let kept = &self.retention;
        proto::AgentPolicy {
            last: kept.last,
            within_ms: kept.within.map_or(0, ms),
            hourly: kept.hourly,
            daily: kept.daily,
            weekly: kept.weekly,
            monthly: kept.monthly,
            yearly: kept.yearly,
            lineages_ms: ms(kept.lineages),
            time_zone: self.zone.name().to_owned(),
            grace_ms: ms(self.grace),
            interval_ms: self.interval.map_or(0, ms),
            spared_below: 0,
        }
    }

    /// Reads the message of a commit. `None`: it would keep nothing, or its time zone is unknown
    /// here, so nothing should be deleted by it.
    pub fn from_proto(stored: &proto::AgentPolicy) -> Option<AgentPolicy> {
        let within = (stored.within_ms > 0).then(|| Duration::from_millis(stored.within_ms));
        let counts = [
            stored.last,
            stored.hourly,
            stored.daily,
            stored.weekly,
            stored.monthly,
            stored.yearly,
        ];
        if within.is_none() && counts.iter().all(|count| *count == 0) {
            return None;
        }
        let [last, hourly, daily, weekly, monthly, yearly] = counts;
        let lineages = Duration::from_millis(stored.lineages_ms);
        Some(AgentPolicy {
            retention: RetentionPolicy {
                last,
                within,
                hourly,
                daily,
                weekly,
                monthly,
                yearly,
                lineages,
            },
            zone: stored.time_zone.parse().ok()?,
            grace: Duration::from_millis(stored.grace_ms),
            interval: (stored.interval_ms > 0).then(|| Duration::from_millis(stored.interval_ms)),
        })
    }
}

impl Vault {
    /// The retention policy of this cluster's agent, from the head; `None`: no agent has stored one
    /// yet.
    pub fn agent_policy(&self) -> Option<AgentPolicy> {
        self.head().agent_policy.as_ref().and_then(AgentPolicy::from_proto)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_is_read_back_unless_it_is_unusable() {
        let policy = AgentPolicy {
            interval: Some(Duration::from_secs(600)),
            retention: RetentionPolicy {
                within: Some(Duration::from_secs(7)),
                yearly: 3,
                ..RetentionPolicy::default()
            },
            zone: "Europe/Berlin".parse().expect("a zone"),
            grace: Duration::from_secs(3_600),
        };
        let stored = policy.to_proto();
        assert_eq!(AgentPolicy::from_proto(&stored), Some(policy));
        let nowhere = proto::AgentPolicy { time_zone: "Mars/Olympus".into(), ..stored };
        assert_eq!(AgentPolicy::from_proto(&nowhere), None);
        assert_eq!(AgentPolicy::from_proto(&proto::AgentPolicy::default()), None);
    }
}
