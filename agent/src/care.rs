//! Care of the running etcd: `holdfast doctor`, `holdfast reclaim`, and the daemon's use of both.
//!
//! ```text
//! inspector (certificates, local) → cluster ┬ diagnosis → findings
//!                                           └ reclaim/plan → reclaim
//! ```

mod certificates;
mod cluster;
mod diagnosis;
mod inspector;
mod local;
pub mod reclaim;

pub(crate) use cluster::{Pressure, needed_room};
pub use inspector::Inspector;

use crate::env::WallClock;
use crate::report::care::Kind;
use diagnosis::Memory;
use holdfast_vault::care::{Finding, Report};
use std::time::Duration;

/// How long a single examination watches a disk that has been slow at some time.
const DISK_WATCH: Duration = Duration::from_secs(10);

/// Examines a cluster, once or again and again. It only reads.
pub struct Doctor {
    /// Asks the members.
    pub inspector: Inspector,
    clock: WallClock,
    memory: Memory,
    silence: Option<String>,
}

impl Doctor {
    /// A doctor that knows nothing about the cluster yet.
    pub fn new(inspector: Inspector, clock: WallClock) -> Doctor {
        Doctor { inspector, clock, memory: Memory::default(), silence: None }
    }

    /// Takes over the samples and findings of an agent's report in the vault.
    pub fn adopt(&mut self, stored: Report) {
        self.memory.adopt(stored, None);
    }

    /// Takes over a stored report for an agent. A daemon keeps the findings about disks and
    /// elections until it has watched long enough to judge them itself.
    pub(crate) fn adopt_as_agent(&mut self, stored: Report, is_daemon: bool) {
        self.memory.adopt(stored, is_daemon.then(|| self.clock.now_ms()));
    }

    pub(crate) fn has_adopted(&self) -> bool {
        self.memory.has_adopted
    }

    /// Examines etcd for an operator, who also sees findings too recent for an agent to report.
    pub async fn examine_once(&mut self, hashes: bool) -> Report {
        let report = self.examine(false, hashes, Vec::new()).await;
        if !self.memory.doubts_disk() {
            return report;
        }
        tokio::time::sleep(DISK_WATCH).await;
        self.examine(false, hashes, Vec::new()).await
    }

    /// Why etcd gave no answer at the last examination, if it gave none.
    pub fn silence(&self) -> Option<&str> {
        self.silence.as_deref()
    }

    /// Examines etcd for an agent. `known` are the findings that the agent has from elsewhere.
    pub(crate) async fn examine_again(&mut self, known: Vec<Finding>) -> Report {
        self.examine(true, false, known).await
    }

    /// Takes the result of the agent's own `reclaim`, which may have moved the leadership.
    pub(crate) fn note_reclaim(&mut self, failure: Option<(Pressure, String)>) {
        self.expect_election();
        self.memory.note_reclaim(failure, self.clock.now_ms());
    }

    /// Keeps the next change of the leader from counting as an election.
    pub(crate) fn expect_election(&mut self) {
        self.memory.forget_term();
    }

    #[holdfast_vault::boxed(?Send)]
    async fn examine(&mut self, is_agent: bool, hashes: bool, mut known: Vec<Finding>) -> Report {
        let cluster = self.inspector.inspect(hashes).await;
        self.silence = cluster.as_ref().err().map(|why| why.reason().to_owned());
        let certificates = self.inspector.certificates().await;
        let now_ms = self.clock.now_ms();
        for certificate in certificates {
            match certificate.finding(now_ms) {
                Some(found) => known.push(found),
                None => self.memory.end(Kind::Certificate, &certificate.place),
            }
        }
        self.memory.diagnose(cluster.as_ref(), known, is_agent, now_ms)
    }
}
