//! Gathers the facts for [`holdfast_policies::promise`] from a store, and words its shortfalls.

use crate::support::text;
use holdfast_policies::clocks::RESTORE_FUTURE_MS;
use holdfast_policies::promise::{Hole, Promise, Shortfall};
use holdfast_vault::chain::{Chain, ChainError};
use holdfast_vault::log::Obstacle;
use holdfast_vault::nodes::Policy;
use holdfast_vault::restorable::{Interval, Restorable};

/// How old the log may be if its writer's `recoveryPoint` is not known: the limit for the longest.
const LONGEST_LOG_AGE_MS: i64 = 1_800_000;

/// What the nodes promise for a vault. `log_age_ms` is the limit that the log's writer has given.
pub fn of_policy(chain: &Chain, policy: &Policy, log_age_ms: Option<i64>) -> Promise {
    let recorded_ms = chain.head().revision_log.as_ref().map(|log| log.window_ms);
    let is_log_due = policy.has_log && recorded_ms.is_some();
    Promise {
        window_ms: recorded_ms.max(policy.window_ms.filter(|_| recorded_ms.is_some())),
        log_age_ms: log_age_ms.or(is_log_due.then_some(LONGEST_LOG_AGE_MS)),
        ..Promise::default()
    }
}

/// The times before the newest state that cannot be restored because of the store, oldest first: a
/// lost part of the log, and a broken snapshot whose revision and time nothing else has.
pub fn holes(chain: &Chain, found: &Restorable) -> Vec<Hole> {
    let intervals = found.intervals();
    let mut holes = Vec::new();
    for (interval, next) in intervals.iter().zip(intervals.iter().skip(1)) {
        if let Some(Obstacle::Lost(reason)) = &interval.obstacle {
            holes.push(Hole::new(interval.last_ms, next.first_ms, reason.clone()));
        }
    }
    for entry in chain.catalogue().entries() {
        let Some(reason) = found.broken.get(&entry.number) else { continue };
        let time_ms = entry.moment_ms();
        let covers = |interval: &Interval| {
            interval.timeline == entry.timeline_id
                && interval.first_ms <= time_ms
                && (interval.first..=interval.last).contains(&entry.revision)
        };
        let next = intervals.iter().find(|interval| interval.first_ms > time_ms);
        if let Some(next) = next.filter(|_| !intervals.iter().any(covers))
            && holes.iter().all(|hole| hole.until_ms != next.first_ms)
        {
            holes.push(Hole::new(time_ms, next.first_ms, reason.clone()));
        }
    }
    holes.sort_by_key(|hole| hole.from_ms);
    holes
}

/// Until when the log itself is complete, or when its last writer began; `None`: there is no log.
pub async fn log_end_ms(chain: &Chain, found: &Restorable) -> Result<Option<i64>, ChainError> {
    let Some(epoch) = chain.head().log_epochs().last() else { return Ok(None) };
    let newest = found.newest.as_ref();
    let complete_ms = match newest.filter(|span| span.route.complete_ms > span.base.moment_ms()) {
        Some(span) => span.route.complete_ms,
        None => found.log.newest().await?.map_or(0, |last| last.message.complete_ms),
    };
    // The writer's clock may have been corrected since it began.
    let is_begun =
        epoch.begun_ms <= chain.access().clock().now_ms().saturating_add(RESTORE_FUTURE_MS);
    Ok(Some(if is_begun { complete_ms.max(epoch.begun_ms) } else { complete_ms }))
}

/// The kind and the message of each shortfall of the vault at `address`. All holes share one.
pub fn describe(address: &str, shortfalls: &[Shortfall]) -> Vec<(&'static str, String)> {
    let mut messages = Vec::new();
    let is_hole = |shortfall: &&Shortfall| matches!(shortfall, Shortfall::Window(_));
    let holes = shortfalls.iter().filter(is_hole).count();
    let newest_hole = shortfalls.iter().rfind(is_hole);
    for shortfall in newest_hole.into_iter().chain(shortfalls.iter().filter(|one| !is_hole(one))) {
        let message = match shortfall {
            Shortfall::Window(hole) => describe_hole(address, hole, holes - 1),
            Shortfall::UnknownWindow(error) => {
                format!("it is not known whether {address} can restore its window: {error}")
            }
            Shortfall::Replica { address, age_ms, .. } => format!(
                "the replica {address} ends {}, and the vault has newer data: no agent copies to \
                 it, or a clock is wrong",
                when(*age_ms)
            ),
            Shortfall::LogWriter { age_ms: Some(age_ms), .. } => format!(
                "the revision log in {address} ends {}: its agent does not write it, or a clock is \
                 wrong",
                when(*age_ms)
            ),
            _ => format!(
                "{address} has no revision log: its agent does not write it. Start the agent, or \
                 set `revisionLog: false` and run `holdfast backup`"
            ),
        };
        messages.push((shortfall.kind(), message));
    }
    messages
}

fn when(age_ms: i64) -> String {
    let direction = if age_ms < 0 { "in the future" } else { "ago" };
    format!("{} {direction}", text::span(age_ms.saturating_abs()))
}

fn describe_hole(address: &str, hole: &Hole, older: usize) -> String {
    let more = match older {
        0 => String::new(),
        count => format!(", and {} before that", text::count(count, "hole")),
    };
    format!(
        "{address} cannot restore all of its window: it has lost a part of its revision log or a \
         snapshot, from {} to {} ({}){more}. See `holdfast vault check`; `holdfast vault copy \
         --heal` repairs it from another copy, and `holdfast status --accept holes` gives it up",
        text::time(hole.from_ms),
        text::time(hole.until_ms),
        hole.reason
    )
}
