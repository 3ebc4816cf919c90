//! Simulates a group of members with random events and faults. Checks the five safety properties of
//! the paper and linearizable reads after each step.
//!
//! Invariants: the same seed gives the same trace. Faults that raft must tolerate never violate a
//! property: lost, late, duplicated and reordered messages, partitions, crashes that lose unsynced
//! data, and clocks of different speed. Members that break raft's rules do violate one, and the
//! checks detect it.

mod checks;
mod cluster;
mod member;

use std::panic::{AssertUnwindSafe, catch_unwind};

use cluster::{Cluster, Fault};

const SEEDS: u64 = 300;
const STEPS: usize = 8000;

#[test]
fn the_safety_properties_hold_for_random_events_and_faults() {
    let mut totals = Totals::default();
    for seed in 0..SEEDS {
        let mut cluster = Cluster::new(seed, Fault::None);
        cluster.run(STEPS);
        cluster.settle();
        totals.add(&cluster);
    }
    println!("{totals:?}");
    // Make sure that enough events of each kind happened.
    assert!(totals.leaders > 5 * SEEDS && totals.committed > 50 * SEEDS, "{totals:?}");
    assert!(totals.reads > 10 * SEEDS && totals.snapshots > SEEDS, "{totals:?}");
    assert!(totals.conf_changes > SEEDS && totals.crashes > 10 * SEEDS, "{totals:?}");
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    let trace = |seed| {
        let mut cluster = Cluster::new(seed, Fault::None);
        cluster.run(STEPS);
        cluster.trace()
    };
    let traces: Vec<u64> = (0..10).map(trace).collect();
    assert_eq!(traces, (0..10).map(trace).collect::<Vec<_>>());
    let different: std::collections::BTreeSet<u64> = traces.iter().copied().collect();
    assert_eq!(different.len(), traces.len(), "seeds differ");
}

#[test]
fn a_vote_that_is_not_stored_violates_a_check() {
    expect_violation(Fault::VotesAreNotStored, "leads");
}

#[test]
fn an_answer_that_is_sent_before_the_disk_write_violates_a_check() {
    expect_violation(Fault::AnswersBeforeDisk, "");
}

#[test]
fn a_read_without_heartbeats_violates_a_check() {
    expect_violation(Fault::ReadsByLease, "stale");
}

/// Checks that with some seed a check fails with a message that contains `expected`.
fn expect_violation(fault: Fault, expected: &str) {
    let found = (0..SEEDS).find_map(|seed| {
        let mut cluster = Cluster::new(seed, fault);
        let ended = catch_unwind(AssertUnwindSafe(|| cluster.run(STEPS)));
        let panic = ended.err()?;
        let text = panic.downcast_ref::<String>().cloned().unwrap_or_default();
        text.contains(expected).then_some((seed, text))
    });
    let (seed, text) = found.unwrap_or_else(|| panic!("{fault:?} violated no check"));
    println!("{fault:?}: seed {seed}: {text}");
}

/// The number of events of each kind over all seeds.
#[derive(Debug, Default)]
struct Totals {
    leaders: u64,
    committed: u64,
    reads: u64,
    snapshots: u64,
    conf_changes: u64,
    crashes: u64,
}

impl Totals {
    fn add(&mut self, cluster: &Cluster) {
        let counts = &cluster.checks.counts;
        self.leaders += counts.leaders;
        self.committed += counts.committed;
        self.reads += counts.reads;
        self.snapshots += counts.snapshots;
        self.conf_changes += counts.conf_changes;
        self.crashes += counts.crashes;
    }
}
