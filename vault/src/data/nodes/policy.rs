//! The union of the nodes' settings: it keeps whatever the policy of any present node keeps.
//!
//! A setting that no node states comes from the head, so a vault keeps its policy while only nodes
//! without one, or agents of earlier versions, write to it.

use super::{Nodes, Settings};
use crate::chain::access::Inherited;
use crate::data::agent_policy::AgentPolicy;
use crate::data::log::LONGEST_UNPACKED_WINDOW;
use crate::proto::Commit;
use holdfast_policies::duration::millis;
use holdfast_policies::retention::RetentionPolicy;
use holdfast_policies::zone::Zone;
use std::collections::BTreeSet;
use std::time::Duration;

/// The window of a revision log for which neither a node nor the vault states one.
pub const DEFAULT_WINDOW: Duration = Duration::from_secs(35 * 86_400);

/// The least that is kept of a window that only the vault states.
const SHORTEST_INHERITED_WINDOW: Duration = Duration::from_secs(86_400);

/// What a vault promises to keep.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Policy {
    /// The rules for each time zone in which a node counts days; a snapshot stays if any keeps it.
    /// Empty: the head's rules apply, but cannot be used on this machine.
    pub retention: Vec<(Zone, RetentionPolicy)>,
    /// Snapshots with lower numbers are older than rules that nobody chose, and stay.
    pub spared_below: u64,
    /// How long condemned objects are kept.
    pub grace: Duration,
    /// The times between two scheduled backups.
    pub intervals: BTreeSet<Duration>,
    /// Whether any node is configured to write the revision log.
    pub has_log: bool,
    /// How far back every revision stays restorable; `None`: there is no log, and never was one.
    pub window_ms: Option<i64>,
    /// The replicas that any node names.
    pub replicas: BTreeSet<String>,
}

impl Nodes {
    /// The policy of the vault whose newest commit is `head`. See also [`Nodes::doubt`].
    pub fn policy(&self, head: &Commit) -> Policy {
        let all = Vec::from_iter(self.present.iter().map(|node| &node.settings));
        let usual = AgentPolicy::default();
        let everything = Inherited { retention: true, zone: true, grace: true };
        let mut recorded = match &head.agent_policy {
            Some(recorded) if all.is_empty() => recorded.clone(),
            // A prune by hand, in a vault without agents, has chosen the default.
            None if all.is_empty() => usual.to_proto(),
            _ => everything.apply(&usual.to_proto(), head),
        };
        if let Some(zone) = all.iter().find_map(|settings| settings.zone.as_ref()) {
            zone.name().clone_into(&mut recorded.time_zone);
        }
        let mut intervals = BTreeSet::from_iter(all.iter().filter_map(|node| node.interval));
        if intervals.is_empty() {
            let recorded_ms = head.agent_policy.as_ref().map_or(0, |policy| policy.interval_ms);
            intervals.extend((recorded_ms > 0).then(|| Duration::from_millis(recorded_ms)));
        }
        let grace = all.iter().filter_map(|settings| settings.grace).max();
        let has_log = all.iter().any(|settings| settings.has_log);
        let is_stated = all.iter().any(|settings| settings.retention.is_some());
        Policy {
            retention: retention(&all, AgentPolicy::from_proto(&recorded)),
            spared_below: if is_stated { 0 } else { recorded.spared_below },
            grace: grace.unwrap_or(Duration::from_millis(recorded.grace_ms)),
            intervals,
            has_log,
            window_ms: self.window_ms(head, has_log),
            replicas: all.iter().flat_map(|settings| &settings.replicas).cloned().collect(),
        }
    }

    fn window_ms(&self, head: &Commit, has_log: bool) -> Option<i64> {
        let recorded_ms = head.revision_log.as_ref().map(|log| log.window_ms);
        let longest = if head.packs_log { Duration::MAX } else { LONGEST_UNPACKED_WINDOW };
        let stated = self.present.iter().filter_map(|node| node.settings.window).max();
        match stated.map(|window| millis(window.min(longest))) {
            Some(stated_ms) if self.unreadable.is_empty() => Some(stated_ms),
            Some(stated_ms) => recorded_ms.max(Some(stated_ms)),
            None if recorded_ms.is_none() => has_log.then(|| millis(DEFAULT_WINDOW)),
            // A manual prune of an earlier version records the window of its flag.
            None => recorded_ms.max(has_log.then(|| millis(SHORTEST_INHERITED_WINDOW))),
        }
    }
}

/// A node without rules applies those of the others, in its own time zone if it states one.
fn retention(all: &[&Settings], recorded: Option<AgentPolicy>) -> Vec<(Zone, RetentionPolicy)> {
    let stated = all.iter().filter_map(|settings| settings.retention.clone());
    let (recorded_zone, recorded_rules) = recorded.map(|old| (old.zone, old.retention)).unzip();
    let Some(followed) = stated.reduce(|one, other| union(&one, &other)).or(recorded_rules) else {
        return Vec::new();
    };
    let mut by_zone: Vec<(Zone, RetentionPolicy)> = Vec::new();
    for settings in all {
        let Some(zone) = &settings.zone else { continue };
        let rules = settings.retention.as_ref().unwrap_or(&followed);
        match by_zone.iter_mut().find(|(known, _)| known == zone) {
            Some((_, known)) => *known = union(known, rules),
            None => by_zone.push((zone.clone(), rules.clone())),
        }
    }
    if by_zone.is_empty() {
        by_zone.push((recorded_zone.unwrap_or_else(Zone::utc), followed));
    }
    by_zone
}

/// Each rule keeps its newest periods, so in one time zone the greater count keeps what both keep.
fn union(one: &RetentionPolicy, other: &RetentionPolicy) -> RetentionPolicy {
    RetentionPolicy {
        last: one.last.max(other.last),
        within: one.within.max(other.within),
        hourly: one.hourly.max(other.hourly),
        daily: one.daily.max(other.daily),
        weekly: one.weekly.max(other.weekly),
        monthly: one.monthly.max(other.monthly),
        yearly: one.yearly.max(other.yearly),
        lineages: one.lineages.max(other.lineages),
    }
}

impl Policy {
    /// The rules of each time zone, for backups that are `interval` apart.
    pub fn by_zone(&self, interval: Option<Duration>) -> impl Iterator<Item = AgentPolicy> {
        self.retention.iter().map(move |(zone, retention)| AgentPolicy {
            retention: retention.clone(),
            zone: zone.clone(),
            grace: self.grace,
            interval,
        })
    }

    /// Whether it keeps every snapshot that `other` keeps.
    pub fn covers(&self, other: &AgentPolicy) -> bool {
        let intervals = self.intervals.iter().copied().map(Some).chain([None]);
        let intervals = intervals.take(self.intervals.len().max(1));
        intervals.flat_map(|interval| self.by_zone(interval)).any(|own| own.covers(other))
    }

    /// How long the newest snapshot of an older timeline is kept.
    pub fn lineages(&self) -> Duration {
        let all = self.retention.iter().map(|(_, rules)| rules.lineages);
        all.max().unwrap_or(RetentionPolicy::default().lineages)
    }
}
