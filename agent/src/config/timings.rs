//! The agent's waiting times that agent.yaml does not set.
//!
//! Tests shorten them with `HOLDFAST_TEST_TIMINGS=short`. None of them is a time limit, so the
//! short ones make nothing fail on a slow machine.

use std::time::Duration;

/// How long the agent waits before it looks again or reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timings {
    /// Failures become an alarm when they last this long: longer than a restart of etcd or an
    /// election.
    pub outage_after: Duration,
    /// The log's writer lets another agent take over when its uploads have failed for this long.
    pub handover_after: Duration,
    /// How often the log's writer looks for another writer's epoch, and for a new timeline.
    pub chain_poll: Duration,
    /// How often the log's writer lists the findings of other agents.
    pub findings_poll: Duration,
    /// Log objects are packed when the first of them is this old.
    pub pack_after: Duration,
}

impl Timings {
    /// The waiting times outside of tests.
    pub const USUAL: Timings = Timings {
        outage_after: Duration::from_secs(30),
        handover_after: Duration::from_secs(10),
        chain_poll: Duration::from_secs(15),
        findings_poll: Duration::from_secs(60),
        pack_after: Duration::from_secs(1800),
    };

    const SHORT: Timings = Timings {
        outage_after: Duration::from_secs(3),
        handover_after: Duration::from_secs(1),
        chain_poll: Duration::from_millis(1500),
        findings_poll: Duration::from_secs(1),
        pack_after: Duration::ZERO,
    };

    pub(crate) fn from_environment() -> Timings {
        match std::env::var_os("HOLDFAST_TEST_TIMINGS") {
            Some(value) if value == "short" => Timings::SHORT,
            _ => Timings::USUAL,
        }
    }
}
