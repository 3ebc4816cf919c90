//! Measures time, processor time and memory of backups, compared with `etcdctl snapshot save`.

use crate::Setup;
use crate::cluster::{Cluster, upstream_save};
use crate::figures::{self, Result, against, mebibytes, median, median_ratio, seconds};
use crate::process::{Run, measure};
use crate::vault::Vault;
use holdfast_tests::etcd::run;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

/// The steps of each round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// `etcdctl snapshot save`.
    Save,
    /// A backup into an empty vault.
    First,
    /// A second backup, without changes in between.
    NothingNew,
    /// A third backup, after updates and a compaction.
    Updated,
}

const STEPS: [Step; 4] = [Step::Save, Step::First, Step::NothingNew, Step::Updated];
/// One in this many keys is updated before the third backup.
const UPDATED_IS_ONE_IN: u64 = 168;

/// What is measured on a store of some size, and the bounds for it.
pub(crate) struct Plan {
    steps: &'static [Step],
    /// The time of a first backup, as a ratio to `etcdctl snapshot save`.
    ratio: f64,
    peak_mib: u64,
}

/// For the store of 1,000 MB.
pub(crate) const USUAL: Plan = Plan { steps: &STEPS, ratio: 1.0, peak_mib: 128 };
/// For one that is eight times as large.
pub(crate) const HUGE: Plan = Plan { steps: &[Step::Save, Step::First], ratio: 1.1, peak_mib: 256 };

impl Step {
    fn name(self) -> &'static str {
        match self {
            Step::Save => "etcdctl snapshot save",
            Step::First => "first backup",
            Step::NothingNew => "nothing new",
            Step::Updated => "updates, a compaction",
        }
    }
}

/// Runs the steps in turn, in `rounds` measured rounds.
pub(crate) async fn compare(
    setup: &Setup,
    cluster: &mut Cluster,
    plan: &Plan,
    rounds: usize,
) -> Result<()> {
    let plain = setup.dir.join("compared.db");
    let mut runs: [Vec<Run>; STEPS.len()] = Default::default();
    // The first round fills the page cache and is not measured.
    for round in 0..=rounds {
        let vault = Vault::create(setup, &format!("vault-{round}"), cluster)?;
        for (step, runs) in plan.steps.iter().copied().zip(&mut runs) {
            if step == Step::Updated {
                cluster.update(cluster.keys().div_ceil(UPDATED_IS_ONE_IN), 0).await?;
                cluster.compact().await?;
            }
            run(&mut Command::new("sync"));
            let run = match step {
                Step::Save => {
                    let log = setup.dir.join("save.log");
                    let run = measure(&mut upstream_save(cluster.etcd(), &plain), &log)?;
                    std::fs::remove_file(&plain)?;
                    run
                }
                Step::First | Step::NothingNew | Step::Updated => vault.backup()?.run,
            };
            if round > 0 {
                runs.push(run);
            }
        }
        vault.remove()?;
    }
    print(plan, &runs);
    Ok(())
}

fn print(plan: &Plan, runs: &[Vec<Run>; STEPS.len()]) {
    let took = |runs: &[Run]| -> Vec<Duration> { runs.iter().map(|run| run.took).collect() };
    let processor =
        |runs: &[Run]| -> Vec<Duration> { runs.iter().map(|run| run.processor).collect() };
    let theirs = &runs[0];
    let rows = plan.steps.iter().zip(runs).map(|(step, own)| {
        let peak = own.iter().map(|run| run.peak_anonymous).max().unwrap_or(0);
        let comparison = if peak <= plan.peak_mib << 20 { "" } else { " ABOVE" };
        let bound = (*step == Step::First).then_some(plan.ratio);
        [
            step.name().to_owned(),
            seconds(median(&took(own))),
            against(median_ratio(&took(own), &took(theirs)), bound),
            seconds(median(&processor(own))),
            against(median_ratio(&processor(own), &processor(theirs)), None),
            format!("{}{comparison}", mebibytes(peak)),
        ]
    });
    let rows: Vec<_> = rows.collect();
    let header = ["", "time", "ratio", "CPU time", "ratio", "peak RssAnon"];
    figures::print("Backup compared with etcdctl snapshot save", header, &rows);
}

/// A vault with one snapshot, and the plain snapshot file of the same revision.
pub(crate) struct First {
    pub(crate) vault: Vault,
    pub(crate) plain: PathBuf,
    /// The revision of both.
    pub(crate) revision: i64,
}

/// Creates and measures both.
pub(crate) async fn first(setup: &Setup, cluster: &Cluster) -> Result<First> {
    let bound_mib = USUAL.peak_mib;
    let (vault, plain) =
        (Vault::create(setup, "vault", cluster)?, setup.dir.join("plain/snapshot.db"));
    std::fs::create_dir_all(setup.dir.join("plain"))?;
    let theirs = measure(&mut upstream_save(cluster.etcd(), &plain), &setup.dir.join("save.log"))?;
    let plain_bytes = std::fs::metadata(&plain)?.len();
    let first = vault.backup()?;
    let again = vault.backup()?;
    let within = first.run.peak_anonymous.max(again.run.peak_anonymous) <= bound_mib << 20;
    let comparison = if within { "within" } else { "ABOVE" };
    let row = |what: &str, run: Run, stored: u64| {
        let (took, processor) = (seconds(run.took), seconds(run.processor));
        [what.to_owned(), took, processor, mebibytes(run.peak_anonymous), mebibytes(stored)]
    };
    let rows = [
        row("etcdctl snapshot save", theirs, plain_bytes),
        row("holdfast agent --once, first", first.run, first.added.bytes),
        row("holdfast agent --once, nothing new", again.run, again.added.bytes),
    ];
    let title = format!("First backup: the agent's peak memory is {comparison} {bound_mib} MiB");
    figures::print(&title, ["", "time", "CPU time", "peak RssAnon", "stored"], &rows);
    Ok(First { vault, plain, revision: cluster.revision().await? })
}
