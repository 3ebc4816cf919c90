//! Compares what a vault can restore with what its policy promises: the window has no hole that the
//! store has caused, each replica is current, and the log has a living writer.

use crate::clocks::RESTORE_FUTURE_MS;

/// What the policy promises.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Promise {
    /// How far back every revision can be restored; `None`: there is no revision log.
    pub window_ms: Option<i64>,
    /// How old the end of the log may be; `None`: nobody is meant to write one.
    pub log_age_ms: Option<i64>,
    /// How old the newest snapshot may be; `None`: not known.
    pub snapshot_age_ms: Option<i64>,
}

/// What was found in a vault and its replicas.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Found {
    /// The times for which the store has lost or withholds data.
    pub holes: Vec<Hole>,
    /// Why the window could not be searched for holes.
    pub window_error: Option<String>,
    /// The time of the vault's newest state; `None`: it is not known.
    pub newest_ms: Option<i64>,
    /// Until when the log itself is complete. A snapshot does not move this.
    pub log_end_ms: Option<i64>,
    /// Each replica that could be read, with the time of its newest state.
    pub replicas: Vec<(String, i64)>,
}

/// A time whose states cannot be restored because of the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hole {
    /// Its beginning.
    pub from_ms: i64,
    /// Its end.
    pub until_ms: i64,
    /// The object, and what is wrong with it.
    pub reason: String,
}

/// A part of the promise that is not kept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Shortfall {
    /// A hole in the window.
    Window(Hole),
    /// The window could not be searched for holes, for this reason.
    UnknownWindow(String),
    /// A replica is behind the vault.
    Replica {
        /// Its address.
        address: String,
        /// The age of its newest state; negative if that is in the future.
        age_ms: i64,
    },
    /// Nobody writes the log.
    LogWriter {
        /// The age of its end, negative if that is in the future; `None`: nothing is left of it.
        age_ms: Option<i64>,
    },
}

impl Hole {
    /// A hole from one time until another.
    pub fn new(from_ms: i64, until_ms: i64, reason: String) -> Hole {
        Hole { from_ms, until_ms: until_ms.max(from_ms), reason }
    }
}

impl Shortfall {
    /// All kinds, as JSON and metrics name them.
    pub const KINDS: [&'static str; 3] = ["window", "replica", "log_writer"];

    /// Its kind, as JSON and metrics name it.
    pub fn kind(&self) -> &'static str {
        match self {
            Shortfall::Window(_) | Shortfall::UnknownWindow(_) => Shortfall::KINDS[0],
            Shortfall::Replica { .. } => Shortfall::KINDS[1],
            Shortfall::LogWriter { .. } => Shortfall::KINDS[2],
        }
    }
}

/// The parts of the promise that are not kept.
pub fn shortfalls(promise: &Promise, found: &Found, now_ms: i64) -> Vec<Shortfall> {
    let mut all = Vec::new();
    let age = |time_ms: i64| now_ms.saturating_sub(time_ms);
    let is_future = |time_ms: i64| age(time_ms) < -RESTORE_FUTURE_MS;
    if let Some(window_ms) = promise.window_ms {
        // A reader whose clock is ahead must not take a hole for expired.
        let start_ms = now_ms.min(found.newest_ms.unwrap_or(now_ms)).saturating_sub(window_ms);
        let in_window = found.holes.iter().filter(|hole| hole.until_ms >= start_ms);
        all.extend(in_window.cloned().map(Shortfall::Window));
    }
    all.extend(found.window_error.clone().map(Shortfall::UnknownWindow));
    let Some(newest_ms) = found.newest_ms else { return all };
    if let Some(limit_ms) = promise.log_age_ms {
        // An end in the future would hide a dead writer until that time.
        let end_ms = |end_ms| if is_future(end_ms) { end_ms } else { newest_ms.min(end_ms) };
        let age_ms = found.log_end_ms.map(end_ms).map(age);
        if age_ms.is_none_or(|age_ms| age_ms > limit_ms) || found.log_end_ms.is_some_and(is_future)
        {
            all.push(Shortfall::LogWriter { age_ms });
        }
    }
    if let Some(limit_ms) = promise.log_age_ms.or(promise.snapshot_age_ms) {
        for (address, time_ms) in &found.replicas {
            let is_old = *time_ms < newest_ms && age(*time_ms) > limit_ms;
            if is_old || is_future(*time_ms) && !is_future(newest_ms) {
                all.push(Shortfall::Replica { address: address.clone(), age_ms: age(*time_ms) });
            }
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 10_000;
    const PROMISE: Promise =
        Promise { window_ms: Some(1000), log_age_ms: Some(10), snapshot_age_ms: Some(100) };

    fn sound() -> Found {
        let replicas = vec![("copy".to_owned(), NOW - 10)];
        Found { newest_ms: Some(NOW), log_end_ms: Some(NOW - 10), replicas, ..Found::default() }
    }

    fn kinds(promise: &Promise, found: &Found, now_ms: i64) -> Vec<&'static str> {
        shortfalls(promise, found, now_ms).iter().map(Shortfall::kind).collect()
    }

    #[test]
    fn a_hole_counts_until_it_has_left_the_window() {
        assert!(kinds(&PROMISE, &sound(), NOW).is_empty());
        let with =
            |until_ms| Found { holes: vec![Hole::new(0, until_ms, "lost".into())], ..sound() };
        assert_eq!(kinds(&PROMISE, &with(NOW - 1000), NOW), ["window"]);
        assert!(kinds(&PROMISE, &with(NOW - 1001), NOW).is_empty());
        assert!(kinds(&PROMISE, &with(NOW - 1000), 9 * NOW).contains(&"window"), "a wrong clock");
    }

    #[test]
    fn a_new_snapshot_does_not_stand_for_a_writer_of_the_log() {
        for log_end_ms in [Some(NOW - 11), None] {
            let found = Found { log_end_ms, ..sound() };
            assert_eq!(kinds(&PROMISE, &found, NOW), ["log_writer"]);
            assert!(kinds(&Promise { log_age_ms: None, ..PROMISE }, &found, NOW).is_empty());
        }
    }

    #[test]
    fn a_time_in_the_future_proves_neither_a_writer_nor_a_current_replica() {
        for (ahead_ms, expected) in [(0, &[][..]), (1, &["log_writer", "replica"])] {
            let time_ms = NOW + RESTORE_FUTURE_MS + ahead_ms;
            let replicas = vec![("copy".to_owned(), time_ms)];
            let found = Found { log_end_ms: Some(time_ms), replicas, ..sound() };
            assert_eq!(kinds(&PROMISE, &found, NOW), expected);
        }
    }

    #[test]
    fn a_replica_falls_short_if_it_is_old_and_the_vault_has_more() {
        let with = |time_ms| Found { replicas: vec![("copy".to_owned(), time_ms)], ..sound() };
        assert_eq!(kinds(&PROMISE, &with(NOW - 11), NOW), ["replica"]);
        let without_log = Promise { log_age_ms: None, ..PROMISE };
        assert!(kinds(&without_log, &with(NOW - 100), NOW).is_empty());
        assert_eq!(kinds(&without_log, &with(NOW - 101), NOW), ["replica"]);
        assert!(kinds(&without_log, &with(NOW), 9 * NOW).is_empty(), "it has all that there is");
    }
}
