//! The processor time that an hour of protection costs the agent and etcd together, beside that of
//! one `etcdctl snapshot save`.
//!
//! Recording is measured in real time, in turns with and without an agent, and scaled to an hour.
//! The hourly snapshot is measured after a whole hour's writes, and the daily reading of the whole
//! database counts with a 24th. Drills are left out.

use crate::Setup;
use crate::cluster::{Cluster, upstream_save};
use crate::figures::{self, Result, against, median, seconds};
use crate::process::{measure_beside, processor_time_of};
use crate::server::Scale;
use crate::traffic::{Daemon, Traffic};
use crate::vault::Vault;
use std::time::Duration;

const WRITES_PER_SECOND: u32 = 50;
/// The length of a turn, for a share of 100 %.
const TURN_SECONDS: u64 = 60;
/// The agent seals an object in this time. Each turn is a multiple of it.
const OBJECT_SECONDS: u64 = 5;

/// Medians of processor time in one turn.
struct Recording {
    agent: Duration,
    etcd_alone: Duration,
    etcd_followed: Duration,
}

pub(crate) async fn compare(setup: &Setup, cluster: &Cluster, scale: Scale) -> Result<()> {
    let (vault, etcd) = (Vault::create(setup, "protection", cluster)?, cluster.etcd().process());
    let (mut traffic, plain) = (Traffic::new(cluster), setup.dir.join("protection.db"));
    vault.backup()?;
    let (mut saves, mut readings) = (Vec::new(), Vec::new());
    for _ in 0..scale.runs {
        let log = setup.dir.join("save.log");
        let (save, beside) =
            measure_beside(&mut upstream_save(cluster.etcd(), &plain), &log, etcd)?;
        std::fs::remove_file(&plain)?;
        saves.push(save.processor + beside.processor);
        traffic.burst(WRITES_PER_SECOND.into()).await?;
        let (backup, beside, _) = vault.backup_beside(etcd)?;
        readings.push(backup.run.processor + beside.processor);
    }
    let turn = (TURN_SECONDS * scale.share).div_ceil(100).next_multiple_of(OBJECT_SECONDS);
    let turn = u32::try_from(turn)?;
    let recording = record(&vault, cluster, &mut traffic, turn, scale.runs).await?;
    let writes = u64::from(WRITES_PER_SECOND) * 3600 * scale.share / 100;
    let backup = backups(&vault, cluster, &mut traffic, writes, scale.runs).await?;

    let hourly = |time: Duration| time * 3600 / turn;
    let added = recording.etcd_followed.saturating_sub(recording.etcd_alone);
    let (reading, save) = (median(&readings) / 24, median(&saves));
    let total = hourly(recording.agent + added) + backup + reading;
    let rows = [
        (format!("recording: the agent, scaled from {turn} s"), hourly(recording.agent)),
        (format!("recording: what it adds to etcd, scaled from {turn} s"), hourly(added)),
        (format!("a snapshot from the log after {writes} writes"), backup),
        ("a 24th of the daily reading of the whole database".to_owned(), reading),
        ("an hour of protection".to_owned(), total),
        ("one etcdctl snapshot save".to_owned(), save),
        ("etcd without an agent, for the writes alone".to_owned(), hourly(recording.etcd_alone)),
    ];
    let rows = rows.map(|(name, time)| {
        [name, seconds(time), against(time.as_secs_f64() / save.as_secs_f64(), None)]
    });
    let title = format!("An hour at {WRITES_PER_SECOND} writes of 3 kB a second, with etcd's part");
    figures::print(&title, ["", "CPU time", "in saves"], &rows);
    vault.remove()
}

async fn record(
    vault: &Vault,
    cluster: &Cluster,
    traffic: &mut Traffic<'_>,
    turn_seconds: u32,
    runs: usize,
) -> Result<Recording> {
    let etcd = cluster.etcd().process();
    let (mut agent, mut alone, mut followed) = (Vec::new(), Vec::new(), Vec::new());
    for turn in 0..2 * runs {
        let daemon = match (turn + turn / 2) % 2 {
            0 => None,
            _ => Some(Daemon::start(vault, cluster.revision().await?).await?),
        };
        let process = daemon.as_ref().map(Daemon::process).transpose()?;
        let agent_time = || process.map_or(Ok(Duration::ZERO), processor_time_of);
        let before = (processor_time_of(etcd)?, agent_time()?);
        traffic.steady(WRITES_PER_SECOND, turn_seconds).await?;
        let spent = processor_time_of(etcd)? - before.0;
        let Some(daemon) = daemon else {
            alone.push(spent);
            continue;
        };
        agent.push(agent_time()? - before.1);
        followed.push(spent);
        daemon.stop().await?;
    }
    let [agent, etcd_alone, etcd_followed] = [agent, alone, followed].map(|times| median(&times));
    Ok(Recording { agent, etcd_alone, etcd_followed })
}

/// The median cost of a snapshot from the log after an hour's writes.
async fn backups(
    vault: &Vault,
    cluster: &Cluster,
    traffic: &mut Traffic<'_>,
    writes: u64,
    runs: usize,
) -> Result<Duration> {
    let mut daemon = Daemon::start(vault, cluster.revision().await?).await?;
    let (agent, etcd, mut costs) = (daemon.process()?, cluster.etcd().process(), Vec::new());
    // The first backup of a daemon reads what the later ones remember.
    vault.backup_of(agent)?;
    let from_log = |daemon: &Daemon| daemon.metric("holdfast_log_snapshots_total");
    for _ in 0..runs {
        traffic.hour(writes, &mut daemon).await?;
        let (count, before) = (from_log(&daemon), processor_time_of(etcd)?);
        costs.push(vault.backup_of(agent)?.processor + processor_time_of(etcd)? - before);
        if from_log(&daemon) <= count {
            return Err("a backup read the whole database".into());
        }
    }
    daemon.stop().await?;
    Ok(median(&costs))
}
