//! Steady writes of 3 kB to the store's keys, with the compactions of an API server, and the agent
//! that records them.

use crate::cluster::{self, Cluster, SEED};
use crate::figures::Result;
use crate::vault::Vault;
use holdfast_tests::contents;
use holdfast_tests::objects::{Object, Random, object};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};
use tokio::process::Child;

/// The API server compacts once in this time, at the revision of the time before.
const PERIOD_SECONDS: u64 = 300;
const VALUE_BYTES: usize = 3_000;
/// The agent counts as stuck if it stores nothing for this long.
const TIMEOUT: Duration = Duration::from_secs(300);

/// The writes to a cluster.
pub(crate) struct Traffic<'a> {
    cluster: &'a Cluster,
    random: Random,
    /// The revision of the next compaction.
    due: Option<i64>,
}

/// The agent as a daemon with the revision log. Killed when dropped.
pub(crate) struct Daemon {
    child: Child,
    port: u16,
}

impl<'a> Traffic<'a> {
    pub(crate) fn new(cluster: &'a Cluster) -> Traffic<'a> {
        Traffic { cluster, random: Random::new(SEED), due: None }
    }

    /// A new version of a random key.
    fn next(&mut self) -> Object {
        let index = self.random.below(self.cluster.keys());
        let mut next = object(SEED, index, self.random.below(1 << 40));
        while next.value.len() < VALUE_BYTES {
            next.value.extend(object(SEED, index, self.random.below(1 << 40)).value);
        }
        next.value.truncate(VALUE_BYTES);
        next
    }

    /// Writes as fast as the server takes it. Returns the last revision.
    pub(crate) async fn burst(&mut self, writes: u64) -> Result<i64> {
        contents::put(&self.cluster.client()?, (0..writes).map(|_| self.next()), 1).await?;
        self.cluster.revision().await
    }

    /// Writes in real time.
    pub(crate) async fn steady(&mut self, per_second: u32, seconds: u32) -> Result<()> {
        let client = self.cluster.client()?;
        let mut ticks = tokio::time::interval(Duration::from_secs(1) / per_second);
        for _ in 0..per_second * seconds {
            ticks.tick().await;
            contents::put(&client, std::iter::once(self.next()), 1).await?;
        }
        Ok(())
    }

    /// Writes an hour's revisions and compactions without a pause, except that no compaction
    /// overtakes the agent. Returns when the log has all of it.
    pub(crate) async fn hour(&mut self, writes: u64, daemon: &mut Daemon) -> Result<()> {
        let periods = 3600 / PERIOD_SECONDS;
        for _ in 0..periods {
            let revision = self.burst(writes.div_ceil(periods)).await?;
            if let Some(due) = self.due.replace(revision) {
                daemon.stored(due).await?;
                cluster::compact(self.cluster.etcd(), due);
            }
        }
        daemon.stored(self.cluster.revision().await?).await
    }
}

impl Daemon {
    /// Starts it, and waits until it has stored this revision.
    pub(crate) async fn start(vault: &Vault, revision: i64) -> Result<Daemon> {
        let [port, _] = holdfast_peers::free_ports();
        let child = vault.start_logging_with(&format!("listen: 127.0.0.1:{port}\n"))?;
        let mut daemon = Daemon { child, port };
        daemon.stored(revision).await?;
        Ok(daemon)
    }

    pub(crate) fn process(&self) -> Result<u32> {
        Ok(self.child.id().ok_or("the agent has ended")?)
    }

    /// Waits until it has stored a revision.
    pub(crate) async fn stored(&mut self, revision: i64) -> Result<()> {
        let (mut last, mut since) = (None, Instant::now());
        loop {
            let stored = self.metric("holdfast_log_revision");
            if stored >= Some(revision) {
                return Ok(());
            }
            if stored != last {
                (last, since) = (stored, Instant::now());
            }
            if self.child.try_wait()?.is_some() || since.elapsed() > TIMEOUT {
                return Err(format!("the agent does not store revision {revision}").into());
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// The value of a metric that counts; `None` if the agent does not answer.
    pub(crate) fn metric(&self, name: &str) -> Option<i64> {
        let (mut stream, mut page) =
            (TcpStream::connect(("127.0.0.1", self.port)).ok()?, String::new());
        stream.set_read_timeout(Some(TIMEOUT)).ok()?;
        stream.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n").ok()?;
        stream.read_to_string(&mut page).ok()?;
        page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
    }

    /// Ends it by SIGTERM, so that the next one need not wait for its lease.
    pub(crate) async fn stop(mut self) -> Result<()> {
        holdfast_peers::signal("TERM", self.process()?);
        self.child.wait().await?;
        Ok(())
    }
}
