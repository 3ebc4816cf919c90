//! How much of a member's snapshot stream has arrived, for the progress line of `holdfast agent
//! --once`.
//!
//! The counters are global, because a process runs one backup at a time. Nothing else depends on
//! them.

use std::sync::atomic::{AtomicU64, Ordering};

static RECEIVED: AtomicU64 = AtomicU64::new(0);
static EXPECTED: AtomicU64 = AtomicU64::new(0);

/// Received bytes and expected bytes; both are 0 before the first message.
pub fn stream_progress() -> (u64, u64) {
    (RECEIVED.load(Ordering::Relaxed), EXPECTED.load(Ordering::Relaxed))
}

/// Records how much has arrived and how much the member says is still to come.
pub(crate) fn report(received: u64, remaining: u64) {
    RECEIVED.store(received, Ordering::Relaxed);
    EXPECTED.store(received.saturating_add(remaining), Ordering::Relaxed);
}
