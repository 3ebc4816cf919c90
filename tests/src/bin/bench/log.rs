//! The revision log beside etcd 3.6: a snapshot from it against a backup that reads the database,
//! and puts with and without its watch.

use crate::Setup;
use crate::cluster::Cluster;
use crate::figures::{self, Result, against, mebibytes, median, median_ratio, seconds};
use crate::member::{Member, Side};
use crate::process::processor_time_of;
use crate::vault::Vault;
use holdfast_api::etcdserverpb::PutRequest;
use holdfast_tests::workload::until;
use std::path::PathBuf;
use std::time::{Duration, Instant};

const UPDATES: u64 = 10_000;
const CLIENTS: u32 = 50;

/// Starts the daemon and waits for a line of its log.
async fn start(vault: &Vault, line: &str) -> Result<(tokio::process::Child, u32)> {
    let daemon = vault.start_logging()?;
    until(line, || vault.logged(line) > 0).await;
    let id = daemon.id().ok_or("the agent has ended")?;
    Ok((daemon, id))
}

/// Without `baseline`, only the snapshots from the log are measured.
pub(crate) async fn snapshots(
    setup: &Setup,
    cluster: &mut Cluster,
    baseline: Option<PathBuf>,
    runs: usize,
) -> Result<()> {
    let (vault, etcd) = (Vault::create(setup, "log", cluster)?, cluster.etcd().process());
    let whole = baseline
        .map(|holdfast| {
            Vault::create(&Setup { dir: setup.dir.clone(), holdfast }, "log-baseline", cluster)
        })
        .transpose()?;
    let (mut daemon, agent) = start(&vault, "Starting a job").await?;
    let first = vault.backup_of(agent)?.peak_anonymous;
    // A killed one may not have saved the time of its backup, and would read everything again.
    holdfast_peers::signal("TERM", agent);
    daemon.wait().await?;
    whole.as_ref().map(Vault::backup).transpose()?;
    let (_daemon, agent) = start(&vault, "role=Active").await?;
    let cold = vault.backup_of(agent)?;
    let (mut agents, mut ours, mut theirs, mut peak) =
        (Vec::new(), Vec::new(), Vec::new(), cold.peak_anonymous);
    for _ in 0..runs {
        cluster.update(UPDATES, 0).await?;
        cluster.compact().await?;
        let before = processor_time_of(etcd)?;
        let backup = vault.backup_of(agent)?;
        ours.push(backup.processor + processor_time_of(etcd)? - before);
        agents.push(backup.processor);
        peak = peak.max(backup.peak_anonymous);
        if let Some(whole) = &whole {
            // The baseline's log is not read: other versions word it differently.
            let before = processor_time_of(etcd)?;
            theirs.push(whole.backup()?.run.processor + processor_time_of(etcd)? - before);
        }
    }
    if vault.logged("whole=false") != runs + 1 {
        return Err("a backup read the whole database".into());
    }
    let mut rows = vec![
        ("from the log: CPU of agent and etcd", seconds(median(&ours))),
        ("of that the agent", seconds(median(&agents))),
        ("the agent's first backup after a start", seconds(cold.processor)),
        ("peak RssAnon of the agent", mebibytes(peak)),
        ("peak RssAnon in the first backup", mebibytes(first)),
    ];
    if !theirs.is_empty() {
        rows.extend([
            ("baseline: CPU of agent and etcd", seconds(median(&theirs))),
            ("ratio", against(median_ratio(&ours, &theirs), Some(0.1))),
        ]);
    }
    let rows: Vec<_> = rows.into_iter().map(|(name, figure)| [name.to_owned(), figure]).collect();
    figures::print(
        &format!("A snapshot after {UPDATES} updates and a compaction"),
        ["", "median"],
        &rows,
    );
    Ok(())
}

/// Two members take turns; an agent follows the second.
pub(crate) async fn puts(setup: &Setup, runs: usize) -> Result<()> {
    let members = [
        Member::start(setup, Side::Upstream, "alone").await?,
        Member::start(setup, Side::Upstream, "watched").await?,
    ];
    let vault = Vault::of(setup, "log-puts", &members[1].url(), "1d")?;
    let (_daemon, mut rows) = (start(&vault, "role=Active").await?, Vec::new());
    for (name, rate, count) in [("500 a second", 500, 5_000), ("without pause", u32::MAX, 30_000)] {
        let mut figures: [[Vec<Duration>; 2]; 2] = Default::default();
        for turn in 0..2 * runs {
            let side = (turn + turn / 2) % 2;
            for (all, one) in figures.iter_mut().zip(load(&members[side], rate, count).await?) {
                all[side].push(one);
            }
        }
        for ([alone, watched], (what, bound)) in
            figures.iter().zip([("CPU per put", 1.2), ("p99", 1.1)])
        {
            rows.push([
                format!("{name}, {what}"),
                format!("{:.1?}", median(alone)),
                format!("{:.1?}", median(watched)),
                against(median_ratio(watched, alone), Some(bound)),
            ]);
        }
    }
    figures::print("Puts of 1 KiB to etcd 3.6", ["", "alone", "with the log", "ratio"], &rows);
    for member in members {
        member.remove().await?;
    }
    Ok(())
}

/// The member's processor time per put, and the 99th percentile of the latency.
async fn load(member: &Member, rate: u32, count: u32) -> Result<[Duration; 2]> {
    let (client, before, began) = (&member.client()?, member.processor()?, Instant::now());
    let one = |first: u32| async move {
        let mut latencies = Vec::new();
        for number in (first..count).step_by(CLIENTS as usize) {
            tokio::time::sleep_until((began + Duration::from_secs(number.into()) / rate).into())
                .await;
            let (key, asked) = (format!("key/{number}").into_bytes(), Instant::now());
            client
                .kv()
                .put(PutRequest { key, value: vec![1; 1024], ..PutRequest::default() })
                .await?;
            latencies.push(asked.elapsed());
        }
        Ok::<_, tonic::Status>(latencies)
    };
    let mut latencies = futures::future::try_join_all((0..CLIENTS).map(one)).await?.concat();
    latencies.sort();
    Ok([(member.processor()? - before) / count, latencies[latencies.len() * 99 / 100]])
}
