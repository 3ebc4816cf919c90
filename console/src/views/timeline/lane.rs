//! What one copy can restore, and the events that interrupt it.

use std::cmp::Reverse;
use std::time::Duration;

use anyhow::{Context, bail};
use holdfast_fleet::CopySummary;
use holdfast_restore::drill::SnapshotTime;
use holdfast_restore::text;
use holdfast_vault::chain::Chain;
use holdfast_vault::log::Obstacle;
use holdfast_vault::restorable::{Restorable, Scope};

use super::axis::Axis;
use crate::cluster::{Request, copy_id};

/// Another copy than the chosen one delays the page no longer than this.
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Lane {
    pub(super) role: &'static str,
    pub(super) address: String,
    /// Its name in paths.
    pub(super) id: String,
    /// Whether the commands of the page read it.
    pub(super) is_chosen: bool,
    /// Its content in words, or why that is not known.
    pub(super) summary: String,
    pub(super) was_read: bool,
    pub(super) logged: Vec<(i64, i64)>,
    /// The times that the log should cover, but does not.
    pub(super) gaps: Vec<(i64, i64)>,
    snapshots: Vec<SnapshotTime>,
    /// Newest first.
    pub(super) events: Vec<Event>,
}

#[derive(Clone)]
pub(super) struct Event {
    pub(super) time_ms: i64,
    pub(super) sign: char,
    pub(super) class: &'static str,
    pub(super) title: String,
    /// It can name a key.
    pub(super) detail: String,
}

impl Lane {
    pub(super) async fn read(request: &Request<'_>, copy: &CopySummary) -> Lane {
        let address = copy.location.address().to_owned();
        let is_chosen = address == request.opened.vault.store().address();
        let other = async {
            if let Some(error) = &copy.error {
                bail!("{error}");
            }
            let opened = request.console.open(Some(&copy.location)).await?;
            Lane::of(opened.vault.chain(), request.now_ms).await
        };
        let read = match is_chosen {
            true => Lane::of(request.chain(), request.now_ms).await,
            false => tokio::time::timeout(TIMEOUT, other)
                .await
                .ok()
                .context("it is slow to answer")
                .flatten(),
        };
        let lane = read.unwrap_or_else(|error| Lane {
            summary: text::causes(error.as_ref()),
            ..Lane::default()
        });
        let role = if copy.is_replica { "Replica" } else { "Vault" };
        Lane { role, address, id: copy_id(&copy.location), is_chosen, ..lane }
    }

    async fn of(chain: &Chain, now_ms: i64) -> anyhow::Result<Lane> {
        let found = Restorable::of(chain, Scope::All).await?;
        let snapshots = Vec::from_iter(chain.catalogue().entries().map(|entry| SnapshotTime {
            number: entry.number,
            taken_ms: entry.moment_ms(),
            is_broken: found.broken.contains_key(&entry.number),
        }));
        let logged = found.logged_times();
        let next_starts = logged.iter().skip(1).map(|(from_ms, _)| *from_ms).chain([now_ms]);
        let gaps = logged.iter().map(|(_, until_ms)| *until_ms).zip(next_starts).collect();
        let newest = match found.recovery_point() {
            Some(point) => {
                format!("up to revision {} of {}", point.revision, text::time(point.time_ms))
            }
            None => "no newest state to restore".to_owned(),
        };
        let summary = format!("{}, {newest}", text::count(snapshots.len(), "snapshot"));
        let events = events(chain, &found);
        Ok(Lane { summary, was_read: true, logged, gaps, snapshots, events, ..Lane::default() })
    }

    pub(super) fn has_log_at(&self, time_ms: i64) -> bool {
        self.logged.iter().any(|(from_ms, until_ms)| (*from_ms..=*until_ms).contains(&time_ms))
    }

    pub(super) fn snapshot_after(&self, time_ms: i64) -> Option<SnapshotTime> {
        self.snapshots.iter().find(|one| !one.is_broken && one.taken_ms > time_ms).copied()
    }

    /// The snapshots that there is room for, each with its position.
    pub(super) fn marks(&self, axis: &Axis) -> Vec<(String, SnapshotTime)> {
        let mut shown = self.snapshots.clone();
        shown.dedup_by_key(|one| (axis.slice_of(one.taken_ms), one.is_broken));
        shown.into_iter().filter_map(|one| Some((axis.x(&one.taken_ms)?, one))).collect()
    }
}

fn events(chain: &Chain, found: &Restorable) -> Vec<Event> {
    let (head, catalogue, mut events) = (chain.head(), chain.catalogue(), Vec::new());
    let mut add = |time_ms, (sign, class), title, detail| {
        events.push(Event { time_ms, sign, class, title, detail });
    };
    for span in &found.spans {
        if let Some(Obstacle::Lost(reason) | Obstacle::Gap(reason)) = &span.route.obstacle {
            let title = format!("Gap in the log after revision {}", span.route.through);
            add(span.end().time_ms, ('▲', "amber"), title, reason.clone());
        }
    }
    for timeline in head.earlier_timelines.iter().chain(&head.timeline) {
        let first = catalogue.entries().find(|entry| entry.timeline_id == timeline.timeline_id);
        if let Some(first) = first.filter(|_| !timeline.parent_id.is_empty()) {
            let title =
                format!("Recovered or replaced: another timeline from snapshot {}", first.number);
            add(first.moment_ms(), ('↺', "blue"), title, timeline.reason.clone());
        }
    }
    for entry in catalogue.entries() {
        if let Some(reason) = found.broken.get(&entry.number) {
            let title = format!("Snapshot {} cannot be restored", entry.number);
            add(entry.moment_ms(), ('✕', "red"), title, reason.clone());
        }
    }
    events.sort_by_key(|event| Reverse(event.time_ms));
    events
}
