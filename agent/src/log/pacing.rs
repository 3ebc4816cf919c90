//! Lets the log's thread sleep between two readings of a busy watch.
//!
//! Most of what recording costs is waking up, not the write itself. So while writes keep coming,
//! the thread handles all that has arrived, and then sleeps for [`PAUSE`] instead of waiting for
//! its sockets. A revision's time may be late by that much, but is never early.

use std::cell::Cell;
use std::time::{Duration, Instant};

/// The longest that a revision waits for the thread.
pub(super) const PAUSE: Duration = Duration::from_millis(100);
/// Responses are counted over this time.
const WINDOW: Duration = Duration::from_secs(2);
/// With fewer responses in a window, a pause saves too little.
const MIN_RESPONSES: u32 = 40;
/// With more bytes in a pause, the socket's buffer could slow the watch down.
const MAX_BYTES: u64 = 256 << 10;
/// There are no pauses for so long after a lease has ended before its TTL could be asked for.
const AFTER_MISSED_LEASE: Duration = Duration::from_secs(3600);

thread_local! {
    static IS_PAUSE_DUE: Cell<bool> = const { Cell::new(false) };
    /// The calls of [`without_pauses`] that have not ended.
    static URGENT: Cell<usize> = const { Cell::new(0) };
}

/// Decides whether a watch is busy enough for pauses, and not too busy. Pure.
#[derive(Debug)]
pub(super) struct Pace {
    began: Instant,
    responses: u32,
    bytes: u64,
    /// Whether the last window had enough responses for pauses, and not too many bytes.
    is_steady: bool,
    missed_lease: Option<Instant>,
}

impl Pace {
    pub(super) fn new(now: Instant) -> Pace {
        Pace { began: now, responses: 0, bytes: 0, is_steady: false, missed_lease: None }
    }

    /// Notes a write whose lease had ended already. Its client may use such short leases again.
    pub(super) fn miss_lease(&mut self, now: Instant) {
        self.missed_lease = Some(now);
    }

    /// Counts a response, and says whether a pause may follow it.
    pub(super) fn allows_pause(&mut self, now: Instant, bytes: u64) -> bool {
        let elapsed = now.duration_since(self.began);
        let fits = |bytes: u64, time: Duration| {
            u128::from(bytes) * PAUSE.as_millis()
                <= u128::from(MAX_BYTES) * time.max(PAUSE).as_millis()
        };
        if elapsed >= WINDOW {
            let is_busy = self.responses >= MIN_RESPONSES && elapsed < WINDOW + 5 * PAUSE;
            self.is_steady = is_busy && fits(self.bytes, elapsed);
            (self.began, self.responses, self.bytes) = (now, 0, 0);
        }
        self.responses = self.responses.saturating_add(1);
        self.bytes += bytes;
        self.is_steady &= fits(self.bytes, now.duration_since(self.began) + PAUSE);
        self.is_steady && self.missed_lease.is_none_or(|missed| now - missed > AFTER_MISSED_LEASE)
    }
}

/// Says whether this thread sleeps when it next has nothing to do.
pub(super) fn set_pause(is_due: bool) {
    IS_PAUSE_DUE.set(is_due);
}

/// Runs `work`, whose requests would otherwise each wait for a pause.
pub(super) async fn without_pauses<T>(work: impl Future<Output = T>) -> T {
    struct Urgent;
    impl Drop for Urgent {
        fn drop(&mut self) {
            URGENT.set(URGENT.get().saturating_sub(1));
        }
    }
    URGENT.set(URGENT.get() + 1);
    let _urgent = Urgent;
    work.await
}

/// For the runtime of the log's thread to call before it waits for its sockets.
pub(crate) fn pause_if_due() {
    if IS_PAUSE_DUE.take() && URGENT.get() == 0 {
        std::thread::sleep(PAUSE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// For stretches of seconds, writes in a second and their bytes: whether the last may pause.
    fn pauses_after(stretches: &[(u32, u32, u64)]) -> bool {
        let mut now = Instant::now();
        let (mut pace, mut pauses) = (Pace::new(now), false);
        for (seconds, rate, bytes) in stretches.iter().copied() {
            for _ in 0..seconds * rate {
                now += Duration::from_secs(1) / rate;
                pauses = pace.allows_pause(now, bytes);
            }
        }
        pauses
    }

    #[test]
    fn only_a_lasting_stream_of_small_writes_is_read_with_pauses() {
        assert!(pauses_after(&[(3, 50, 3_000)]) && pauses_after(&[(9, 500, 3_000)]));
        assert!(!pauses_after(&[(1, 500, 100)]), "a burst");
        assert!(!pauses_after(&[(9, 5, 3_000)]), "a quiet cluster");
        assert!(!pauses_after(&[(5, 50, 3_000), (4, 1, 3_000)]), "it has become quiet");
        assert!(!pauses_after(&[(9, 5_000, 3_000)]), "full load");
        assert!(!pauses_after(&[(4, 50, 3_000), (1, 1, 9 << 20)]), "a large revision");
    }

    proptest! {
        #[test]
        fn no_mix_of_loads_pauses_a_heavy_watch_or_soon_after_a_missed_lease(
            stretches in prop::collection::vec(
                (1..300u32, 0..14u32, 6..24u32, prop::bool::weighted(0.05)),
                1..12,
            ),
        ) {
            let began = Instant::now();
            let (mut pace, mut now, mut has_missed) = (Pace::new(began), began, false);
            let mut responses = Vec::new();
            for (count, gap_power, size_power, misses) in stretches {
                if misses {
                    pace.miss_lease(now);
                    has_missed = true;
                }
                for _ in 0..count {
                    now += Duration::from_millis(1 << gap_power);
                    responses.push((now, 1u64 << size_power));
                    if !pace.allows_pause(now, 1 << size_power) {
                        continue;
                    }
                    let newest = || responses.iter().rev();
                    let within = |time| newest().take_while(move |(at, _)| now - *at <= time);
                    prop_assert!(within(2 * WINDOW + 5 * PAUSE).count() >= MIN_RESPONSES as usize);
                    // A burst may take what two whole windows allow, but no more.
                    let bytes: u64 = within(PAUSE).map(|(_, bytes)| bytes).sum();
                    prop_assert!(bytes <= 2 * 25 * MAX_BYTES);
                    prop_assert!(!has_missed || now - began > AFTER_MISSED_LEASE);
                }
            }
        }
    }

    #[test]
    fn a_missed_lease_ends_the_pauses_for_an_hour() {
        let mut now = Instant::now();
        let mut pace = Pace::new(now);
        pace.miss_lease(now);
        for (seconds, pauses) in [(3_500, false), (200, true)] {
            let mut last = !pauses;
            for _ in 0..seconds * 50 {
                now += Duration::from_millis(20);
                last = pace.allows_pause(now, 100);
            }
            assert_eq!(last, pauses);
        }
    }
}
