//! What the nodes' files promise, as docs/guide/retention.md says it. It uses no code of the
//! product.

use crate::step::NODES;
use std::collections::{BTreeMap, BTreeSet};

const HOUR_MS: i64 = 3_600_000;
/// What a vault keeps at least while no node has ever had a `retention` section.
const DEFAULT_RETENTION: Retention = Retention::Last(24);
/// The oldest part of a window is not judged, because the agents' clock may be an hour ahead.
const MARGIN_MS: i64 = 2 * HOUR_MS;

/// A value of `revisionLog.window`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Window {
    pub(crate) minutes: i64,
}

impl Window {
    pub(crate) const SHORTEST: Window = Window { minutes: 1 };
    const HOUR: Window = Window { minutes: 60 };
    pub(crate) const DAY: Window = Window { minutes: 24 * 60 };
    const AFTER_SETUP: Window = Window { minutes: 35 * 24 * 60 };
}

/// A time zone without summer time.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Zone {
    pub(crate) name: &'static str,
    hours_east: i64,
}

/// A `retention` section.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Retention {
    Last(usize),
    Daily(usize, Zone),
}

/// The settings of a node's file that describe the vault. `None`: the node follows the others.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Policy {
    pub(crate) retention: Option<Retention>,
    pub(crate) window: Option<Window>,
    pub(crate) names_replica: bool,
}

impl Policy {
    /// The number of different results of [`Policy::any`].
    pub(crate) const COUNT: usize = 6 * 4 * 2;

    /// One of the files, by its number.
    pub(crate) fn any(number: usize) -> Policy {
        let daily = |name, hours_east| Some(Retention::Daily(7, Zone { name, hours_east }));
        let retentions = [
            None,
            Some(Retention::Last(1)),
            Some(Retention::Last(4)),
            daily("UTC", 0),
            daily("Asia/Tokyo", 9),
            daily("Pacific/Honolulu", -10),
        ];
        let windows = [None, Some(Window::HOUR), Some(Window::DAY), Some(Window::AFTER_SETUP)];
        Policy {
            retention: retentions[number % 6],
            window: windows[number / 6 % 4],
            names_replica: (number / 24).is_multiple_of(2),
        }
    }
}

impl Retention {
    /// The numbers of the snapshots that it keeps. `snapshots`: the time of each, by number.
    fn keeps(self, snapshots: &BTreeMap<i64, i64>) -> Vec<i64> {
        let newest_first = snapshots.iter().rev();
        match self {
            Retention::Last(count) => newest_first.take(count).map(|(number, _)| *number).collect(),
            Retention::Daily(count, zone) => {
                let mut days = BTreeSet::new();
                let day = |time_ms: i64| (time_ms / HOUR_MS + zone.hours_east) / 24;
                let newest = newest_first.filter(|(_, time_ms)| days.insert(day(**time_ms)));
                newest.take(count).map(|(number, _)| *number).collect()
            }
        }
    }
}

/// What the vault owes. Nothing returns to it: a larger policy promises only what still exists.
#[derive(Default)]
pub(crate) struct Promised {
    /// The file with which each node has last made a backup.
    pub(crate) policies: [Option<Policy>; NODES],
    /// Whether any node has had a `retention` section.
    pub(crate) has_had_retention: bool,
    /// The time of each snapshot, by number.
    pub(crate) snapshots: BTreeMap<i64, i64>,
    /// The time and the revision of states that the log has had.
    pub(crate) logged: Vec<(i64, i64)>,
}

impl Promised {
    /// Adds the snapshots that the vault lists, and drops what no node's policy keeps.
    pub(crate) fn advance(&mut self, listed: &BTreeMap<i64, i64>, now_ms: i64) {
        self.snapshots.extend(listed);
        let policies = self.policies.iter().flatten();
        let stated = policies.clone().filter_map(|policy| policy.retention);
        let default = (!self.has_had_retention).then_some(DEFAULT_RETENTION);
        let kept: BTreeSet<i64> =
            stated.chain(default).flat_map(|retention| retention.keeps(&self.snapshots)).collect();
        self.snapshots.retain(|number, _| kept.contains(number));
        let minutes = policies.filter_map(|policy| Some(policy.window?.minutes)).max();
        let start_ms = now_ms - minutes.unwrap_or(0) * 60_000 + MARGIN_MS;
        self.logged.retain(|(time_ms, _)| *time_ms >= start_ms);
    }

    /// Drops what `vault prune --keep-last` may forget.
    pub(crate) fn keep_last(&mut self, count: usize) {
        let kept = Retention::Last(count).keeps(&self.snapshots);
        self.snapshots.retain(|number, _| kept.contains(number));
    }
}
