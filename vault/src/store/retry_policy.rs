//! Decides how often a call is repeated, and how long to wait before.
//!
//! Pauses double up to a limit and are randomised. A store that asks for fewer calls gets more
//! attempts than one that does not respond: S3 returns 503 SlowDown for several seconds while it
//! distributes a load, whereas a wrong address should be reported soon.

use super::{StoreError, StoreOptions};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// Additional attempts for a busy store: half a minute with the default pauses.
const BUSY_ATTEMPTS: u32 = 5;
/// A call is given up after so many attempts that have each taken long to fail.
const SLOW_ATTEMPTS: u32 = 2;

/// When to try again.
#[derive(Debug)]
pub(super) struct RetryPolicy {
    attempts: u32,
    first_pause: Duration,
    max_pause: Duration,
    jitter: Mutex<u64>,
}

impl RetryPolicy {
    pub(super) fn new(options: &StoreOptions) -> RetryPolicy {
        let seed = options.jitter_seed.unwrap_or_else(system_seed);
        RetryPolicy {
            attempts: options.attempts,
            first_pause: options.first_pause,
            max_pause: options.max_pause,
            jitter: Mutex::new(seed | 1),
        }
    }

    /// The first attempt of a call begins now.
    pub(super) fn begin(&self) -> Attempts<'_> {
        Attempts { policy: self, number: 1, slow: 0, began: Instant::now() }
    }

    /// Whether attempt `attempt`, which ended with `error`, is followed by another.
    fn should_retry(&self, attempt: u32, error: &StoreError) -> bool {
        let tries = match error {
            StoreError::Busy { .. } => self.attempts.saturating_add(BUSY_ATTEMPTS),
            _ => self.attempts,
        };
        error.is_temporary() && attempt < tries
    }

    /// Waits before attempt `attempt` + 1. The time doubles with each attempt; a random part of up
    /// to one half is subtracted.
    pub(super) async fn pause(&self, attempt: u32) {
        let doubled = self.first_pause.saturating_mul(1 << attempt.min(16).saturating_sub(1));
        let full = doubled.min(self.max_pause);
        let chance = {
            let mut state = self.jitter.lock().unwrap_or_else(PoisonError::into_inner);
            *state ^= *state << 13;
            *state ^= *state >> 7;
            *state ^= *state << 17;
            u32::try_from(*state % 1000).unwrap_or(0)
        };
        tokio::time::sleep(full / 2 + full / 2 * chance / 1000).await;
    }
}

/// The attempts of one call.
pub(super) struct Attempts<'a> {
    policy: &'a RetryPolicy,
    number: u32,
    slow: u32,
    began: Instant,
}

impl Attempts<'_> {
    /// After a failure: whether another attempt follows. If so, it waits until that is due.
    pub(super) async fn go_on(&mut self, error: &StoreError) -> bool {
        self.slow += u32::from(self.began.elapsed() >= super::silence::LIMIT);
        if self.slow >= SLOW_ATTEMPTS || !self.policy.should_retry(self.number, error) {
            return false;
        }
        tracing::debug!(attempt = self.number, %error, "the call to the store failed, retrying");
        self.policy.pause(self.number).await;
        (self.number, self.began) = (self.number + 1, Instant::now());
        true
    }
}

fn system_seed() -> u64 {
    let mut bytes = [0; 8];
    // Without randomness, the pauses only vary less.
    let _ = getrandom::fill(&mut bytes);
    u64::from_le_bytes(bytes)
}
