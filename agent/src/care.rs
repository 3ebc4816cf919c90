//! Care of the running etcd: `holdfast doctor`, `holdfast reclaim`, and the same in the daemon.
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
    /// Without a memory of the cluster.
    pub fn new(inspector: Inspector, clock: WallClock) -> Doctor {
        Doctor { inspector, clock, memory: Memory::default(), silence: None }
    }

    /// Goes on from an agent's report in the vault.
    pub fn adopt(&mut self, stored: Report) {
        self.memory.adopt(stored, None);
    }

    /// The same for an agent. A daemon's own series of answers is too short to end what it adopts.
    pub(crate) fn adopt_as_agent(&mut self, stored: Report, is_daemon: bool) {
        self.memory.adopt(stored, is_daemon.then(|| self.clock.now_ms()));
    }

    pub(crate) fn has_adopted(&self) -> bool {
        self.memory.has_adopted
    }

    /// For a person, who is told also of what has not lasted yet.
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

    /// For an agent, with what it has found by other means.
    pub(crate) async fn examine_again(&mut self, known: Vec<Finding>) -> Report {
        self.examine(true, false, known).await
    }

    /// Takes the result of the agent's own `reclaim`, which may have moved the leadership.
    pub(crate) fn note_reclaim(&mut self, failure: Option<(Pressure, String)>) {
        self.expect_election();
        self.memory.note_reclaim(failure, self.clock.now_ms());
    }

    /// The next change of the leader is no trouble.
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
