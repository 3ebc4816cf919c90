//! The restore of the store with an hour of log after its snapshot, and with several, beside
//! etcdutl's restore of a plain snapshot of the same revision.
//!
//! The two take turns. A first round fills the page cache and is not counted.

use crate::Setup;
use crate::cluster::{self, Cluster, upstream_restore};
use crate::figures::{self, Result, against, mebibytes, median, median_ratio, ratio, seconds};
use crate::process::{Run, measure};
use crate::server::Scale;
use crate::traffic::{Daemon, Traffic};
use crate::vault::Vault;
use holdfast_tests::etcd::run;
use std::process::Command;
use std::time::Duration;

const WRITES_PER_SECOND: u64 = 200;
const PEAK_BYTES: u64 = 256 << 20;
/// The bound for the restored file, as a ratio to the source's bytes in use.
const FILE_BOUND: f64 = 1.1;
/// Memory counts as flat up to this ratio.
const FLAT: f64 = 1.25;

/// The restores at one length of the log.
struct Restores {
    stored_bytes: u64,
    in_use_bytes: u64,
    file_bytes: u64,
    ours: Vec<Run>,
    theirs: Vec<Run>,
}

/// `hours`: the length of the long log.
pub(crate) async fn compare(
    setup: &Setup,
    cluster: &Cluster,
    scale: Scale,
    hours: u32,
) -> Result<()> {
    let vault = Vault::create(setup, "replay", cluster)?;
    vault.backup()?;
    let (snapshot, writes) = (vault.stored()?, WRITES_PER_SECOND * 3600 * scale.share / 100);
    let mut daemon = Daemon::start(&vault, cluster.revision().await?).await?;
    let (mut traffic, mut measured) = (Traffic::new(cluster), Vec::new());
    for hour in 1..=hours {
        traffic.hour(writes, &mut daemon).await?;
        if hour != 1 && hour != hours {
            continue;
        }
        // The second of these objects follows a question of the agent about the last compaction.
        for _ in 0..2 {
            daemon.stored(traffic.burst(1).await?).await?;
        }
        if vault.logged("Round complete.") > 0 {
            return Err("the agent took a snapshot, so a restore would read less of the log".into());
        }
        let stored_bytes = vault.stored()?.since(snapshot).bytes;
        measured.push(restore(setup, cluster, (&vault, stored_bytes), scale.runs).await?);
    }
    daemon.stop().await?;
    print(writes, hours, &measured[0], &measured[measured.len() - 1]);
    vault.remove()
}

async fn restore(
    setup: &Setup,
    cluster: &Cluster,
    (vault, stored_bytes): (&Vault, u64),
    runs: usize,
) -> Result<Restores> {
    let (plain, data_dir) = (setup.dir.join("replay.db"), setup.dir.join("restored"));
    cluster::save(cluster.etcd(), &plain);
    let in_use_bytes = cluster.etcd().status().await.db_size_in_use.unsigned_abs();
    let (mut ours, mut theirs, mut file_bytes) = (Vec::new(), Vec::new(), 0);
    for turn in 0..2 * (runs + 1) {
        run(&mut Command::new("sync"));
        if (turn + turn / 2) % 2 == 0 {
            ours.push(vault.restore(&data_dir, true)?);
            file_bytes = std::fs::metadata(cluster::database(&data_dir))?.len();
        } else {
            let log = setup.dir.join("etcdutl.log");
            theirs.push(measure(&mut upstream_restore(&plain, &data_dir), &log)?);
        }
        if turn == 0 {
            crate::recovery::boot(setup, &data_dir, cluster.revision().await?).await?;
        }
        std::fs::remove_dir_all(&data_dir)?;
    }
    std::fs::remove_file(plain)?;
    let (ours, theirs) = (ours.split_off(1), theirs.split_off(1));
    Ok(Restores { stored_bytes, in_use_bytes, file_bytes, ours, theirs })
}

fn took(runs: &[Run]) -> Vec<Duration> {
    runs.iter().map(|run| run.took).collect()
}

fn peak(runs: &[Run]) -> u64 {
    runs.iter().map(|run| run.peak_anonymous).max().unwrap_or(0)
}

fn print(writes: u64, hours: u32, short: &Restores, long: &Restores) {
    let row = |name: &str, figure: &dyn Fn(&Restores) -> String| {
        [name.to_owned(), figure(short), figure(long)]
    };
    let memory = |one: &Restores| {
        let comparison = if peak(&one.ours) <= PEAK_BYTES { "bound" } else { "ABOVE" };
        format!("{} ({comparison} {})", mebibytes(peak(&one.ours)), mebibytes(PEAK_BYTES))
    };
    let processor = |runs: &[Run]| runs.iter().map(|run| run.processor).collect::<Vec<_>>();
    let to_etcdutl = |one: &Restores| median_ratio(&took(&one.ours), &took(&one.theirs));
    let slower = median_ratio(&took(&long.ours), &took(&short.ours));
    let larger = ratio(peak(&long.ours), peak(&short.ours));
    let rows = [
        row("the log as stored", &|one| mebibytes(one.stored_bytes)),
        row("the source's bytes in use", &|one| mebibytes(one.in_use_bytes)),
        row("the restored file", &|one| mebibytes(one.file_bytes)),
        row("ratio", &|one| against(ratio(one.file_bytes, one.in_use_bytes), Some(FILE_BOUND))),
        row("peak RssAnon", &memory),
        ["ratio to one hour".to_owned(), String::new(), against(larger, Some(FLAT))],
        row("holdfast restore, CPU time", &|one| seconds(median(&processor(&one.ours)))),
        row("holdfast restore", &|one| seconds(median(&took(&one.ours)))),
        ["ratio to one hour".to_owned(), String::new(), against(slower, Some(hours.into()))],
        row("etcdutl snapshot restore", &|one| seconds(median(&took(&one.theirs)))),
        [
            "ratio to etcdutl".to_owned(),
            against(to_etcdutl(short), Some(1.0)),
            against(to_etcdutl(long), None),
        ],
    ];
    let title = format!("Restore with a log of {writes} writes of 3 kB and 12 compactions an hour");
    figures::print(&title, ["", "1 hour", &format!("{hours} hours")], &rows);
}
