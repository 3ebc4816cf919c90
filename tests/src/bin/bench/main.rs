//! `make bench`: compares Holdfast with etcd, etcdutl and restic on this machine.
//!
//! All parts use the same store, which is generated once and cached. They measure the first backup,
//! restores (compared with etcdutl), the growth of the vault (compared with the new records alone
//! and with restic), a day of hourly backups, the bundled server under load (compared with etcd
//! 3.6), restores with a long revision log, and
//! the cost of an hour of protection. The parts `far`, `fleet`, `kubernetes`, `objects` and `year`
//! have data of their own.
//!
//! The benchmark prints results and their bounds. A result outside its bound is no failure; a
//! program that fails is. Compared programs run alternately, and the medians count. All processes
//! are ended before it exits.
//!
//! `bench --holdfast PATH --only PART` repeats one part, and `--huge` adds the backups of 8 GB.

mod backup;
mod cluster;
mod day;
mod far;
mod figures;
mod fleet;
mod growth;
mod idle;
mod kubernetes;
mod load;
mod log;
mod member;
mod objects;
mod process;
mod protection;
mod proxy;
mod recovery;
mod reference;
mod replay;
mod replication;
mod restic;
mod salvage;
mod server;
mod store;
mod traffic;
mod vault;
mod year;

use clap::{Parser, ValueEnum};
use cluster::Cluster;
use far::Window;
use figures::Result;
use server::Scale;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use store::StoreSpec;

/// Compares Holdfast with etcd, etcdutl and restic.
#[derive(Parser)]
struct Arguments {
    /// The holdfast binary
    #[arg(long, value_name = "FILE")]
    holdfast: PathBuf,
    /// The binary whose whole backups the revision log is compared with [default: the same]
    #[arg(long, value_name = "FILE")]
    baseline: Option<PathBuf>,
    /// Approximate size of the store's database, in MB
    #[arg(long, value_name = "MB", default_value_t = 1000)]
    size_mb: u64,
    /// Make the store eight times as large, and measure only the first backup and the salvage
    #[arg(long)]
    huge: bool,
    /// What to measure [default: everything]
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Part>,
    /// Number of runs of each comparison
    #[arg(long, default_value_t = 5)]
    runs: usize,
    /// Numbers of updates before a backup. Each is measured twice, the second time after a
    /// defragmentation [default: 1000 and 10000 for a store of 1000 MB, in proportion for others]
    #[arg(long, value_delimiter = ',')]
    updates: Vec<u64>,
    /// Number of simulated hours
    #[arg(long, default_value_t = 24)]
    hours: u64,
    /// Hours of the long log in the part `replay`
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    replay_hours: u32,
    /// Log objects in an hour, for the store that is far away
    #[arg(long, value_name = "N", default_value_t = 720)]
    log_objects: u64,
    /// The windows of the revision log for the parts `year` and `fleet`, in days
    #[arg(long, value_name = "N", value_delimiter = ',', default_value = "1,35,365")]
    days: Vec<u32>,
    /// Share of the operations in each load test, and of the writes in a simulated hour, in percent
    #[arg(long, value_name = "PERCENT", default_value_t = 100)]
    share: u64,
    /// The clusters for the requests of Kubernetes
    #[arg(long, value_enum, value_delimiter = ',', default_value = "one,three,apart")]
    layouts: Vec<kubernetes::Layout>,
    /// The numbers of Kubernetes objects for the commands that read them
    #[arg(long, value_name = "N", value_delimiter = ',', default_value = "15000,150000")]
    objects: Vec<u64>,
    /// The number of clusters in the part `fleet`
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u64).range(2..))]
    clusters: u64,
    /// Working folder, removed at the end; a folder of an earlier run is replaced
    #[arg(long, value_name = "DIR", default_value = "target/bench")]
    dir: PathBuf,
    /// Folder for generated stores [default: holdfast/bench in the user's cache folder]
    #[arg(long, value_name = "DIR")]
    cache: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Backups of the whole store, against `etcdctl snapshot save`.
    Backup,
    /// Restore and boot, against etcdutl.
    Recovery,
    /// The salvage of a damaged member, against a restore by etcdutl.
    Salvage,
    /// Size of a second backup, compared with the new records alone and with restic.
    Growth,
    /// Hourly backups.
    Day,
    /// The bundled server, against etcd 3.6.
    Server,
    /// Three members of the bundled server, against three of etcd 3.6.
    Cluster,
    /// The requests of Kubernetes on one member and on three, against etcd 3.6.
    Kubernetes,
    /// The revision log: snapshots from it, and what it costs etcd
    Log,
    /// Commands on a store that is far away, with an hour of log and with --hours of it.
    Far,
    /// `holdfast fleet` and the console on --clusters in a store that is far away.
    Fleet,
    /// `holdfast kube` and a drill on Kubernetes objects, against etcdutl, etcd and kube-apiserver.
    Objects,
    /// Restores with one hour of log and with --replay-hours, against etcdutl.
    Replay,
    /// The processor time of an hour of protection, against `etcdctl snapshot save`.
    Protection,
    /// The requests of agents and commands with --days of log. Takes an hour of real time.
    Year,
}

/// The working folder and the holdfast binary.
struct Setup {
    dir: PathBuf,
    holdfast: PathBuf,
}

impl Setup {
    /// Empties the folder. Returns an error for an existing folder that no benchmark created.
    fn new(dir: &Path, holdfast: &Path) -> Result<Setup> {
        let mark = dir.join(".holdfast-bench");
        if dir.exists() {
            if !mark.exists() {
                let dir = dir.display();
                return Err(format!(
                    "{dir} exists and was not created by a benchmark; choose another folder with --dir"
                )
                .into());
            }
            std::fs::remove_dir_all(dir)?;
        }
        std::fs::create_dir_all(dir)?;
        std::fs::write(&mark, "")?;
        let holdfast =
            holdfast.canonicalize().map_err(|error| format!("{}: {error}", holdfast.display()))?;
        Ok(Setup { dir: dir.canonicalize()?, holdfast })
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.expect("a runtime starts");
    match runtime.block_on(bench(&arguments)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("\nbench: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn bench(arguments: &Arguments) -> Result<()> {
    let wanted = |part| arguments.only.is_empty() || arguments.only.contains(&part);
    let setup = Setup::new(&arguments.dir, &arguments.holdfast)?;
    print_machine();
    let window = Window { objects_per_hour: arguments.log_objects, hours: arguments.hours };
    if !arguments.huge && wanted(Part::Far) {
        far::compare(&setup, window, arguments.runs).await?;
    }
    if !arguments.huge && wanted(Part::Fleet) {
        fleet::compare(&setup, arguments.clusters, &arguments.days, arguments.runs).await?;
    }
    if !arguments.huge && wanted(Part::Objects) {
        objects::compare(&setup, &arguments.objects, window, arguments.runs).await?;
    }
    if !arguments.huge && wanted(Part::Kubernetes) {
        let scale = Scale { runs: arguments.runs, share: arguments.share };
        kubernetes::compare(&setup, 150 * arguments.size_mb, &arguments.layouts, scale).await?;
    }
    if !arguments.huge && wanted(Part::Year) {
        year::compare(&setup, &arguments.days, arguments.share).await?;
    }
    let size_mb = if arguments.huge { 8 * arguments.size_mb } else { arguments.size_mb };
    if wanted(Part::Salvage) {
        salvage::compare(&setup, size_mb, arguments.runs).await?;
    }
    let needs_no_store = |part: &Part| {
        matches!(
            part,
            Part::Far | Part::Fleet | Part::Kubernetes | Part::Objects | Part::Year | Part::Salvage
        )
    };
    if !arguments.only.is_empty() && arguments.only.iter().all(needs_no_store) {
        return Ok(std::fs::remove_dir_all(&setup.dir)?);
    }
    let spec = StoreSpec::of_size(size_mb);
    let plain = store::obtain(&spec, &cache(arguments)?).await?;
    compare_apart(arguments, &setup, &plain, &spec).await?;
    let alone =
        |part: &Part| !matches!(part, Part::Backup | Part::Recovery | Part::Growth | Part::Day);
    if !arguments.only.is_empty() && arguments.only.iter().all(alone) {
        return Ok(std::fs::remove_dir_all(&setup.dir)?);
    }
    let mut cluster = Cluster::boot(&setup, &plain, &spec).await?;
    if wanted(Part::Backup) {
        let plan = if arguments.huge { &backup::HUGE } else { &backup::USUAL };
        backup::compare(&setup, &mut cluster, plan, arguments.runs).await?;
    }
    if arguments.huge || arguments.only == [Part::Backup] {
        cluster.stop().await;
        return Ok(std::fs::remove_dir_all(&setup.dir)?);
    }
    let first = backup::first(&setup, &cluster).await?;
    if wanted(Part::Recovery) {
        cluster.stop().await;
        recovery::compare(&setup, &first, arguments.runs).await?;
        cluster.start().await;
    }
    if wanted(Part::Growth) {
        growth::compare(&setup, &mut cluster, &first, &updates(arguments)).await?;
    }
    if wanted(Part::Day) {
        day::simulate(&setup, &mut cluster, arguments.hours).await?;
    }
    cluster.stop().await;
    Ok(std::fs::remove_dir_all(&setup.dir)?)
}

/// The parts that start members of their own.
async fn compare_apart(
    arguments: &Arguments,
    setup: &Setup,
    plain: &Path,
    spec: &StoreSpec,
) -> Result<()> {
    let wanted = |part| arguments.only.is_empty() || arguments.only.contains(&part);
    let scale = Scale { runs: arguments.runs, share: arguments.share };
    if !arguments.huge && wanted(Part::Server) {
        server::compare(setup, plain, scale).await?;
    }
    if !arguments.huge && wanted(Part::Cluster) {
        replication::compare(setup, plain, scale).await?;
    }
    if wanted(Part::Log) {
        let baseline = arguments.baseline.as_ref().unwrap_or(&arguments.holdfast).canonicalize()?;
        let mut cluster = Cluster::boot(setup, plain, spec).await?;
        log::snapshots(setup, &mut cluster, (!arguments.huge).then_some(baseline), arguments.runs)
            .await?;
        cluster.stop().await;
        std::fs::remove_dir_all(cluster.etcd().data_dir())?;
        if !arguments.huge {
            log::puts(setup, arguments.runs).await?;
        }
    }
    for part in [Part::Replay, Part::Protection] {
        if arguments.huge || !wanted(part) {
            continue;
        }
        let mut cluster = Cluster::boot(setup, plain, spec).await?;
        match part {
            Part::Replay => replay::compare(setup, &cluster, scale, arguments.replay_hours).await?,
            _ => protection::compare(setup, &cluster, scale).await?,
        }
        cluster.stop().await;
        std::fs::remove_dir_all(cluster.etcd().data_dir())?;
    }
    Ok(())
}

/// The numbers of updates for the steps.
fn updates(arguments: &Arguments) -> Vec<u64> {
    match arguments.updates[..] {
        [] => vec![arguments.size_mb.max(10), 10 * arguments.size_mb.max(10)],
        ref given => given.to_vec(),
    }
}

fn cache(arguments: &Arguments) -> Result<PathBuf> {
    if let Some(folder) = &arguments.cache {
        return Ok(folder.clone());
    }
    let cache = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from);
    let home = || std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".cache"));
    let cache = cache
        .or_else(home)
        .ok_or("neither HOME nor XDG_CACHE_HOME is set; choose a folder with --cache")?;
    Ok(cache.join("holdfast/bench"))
}

/// Prints the number of processors and the load of the machine.
fn print_machine() {
    let processors = std::thread::available_parallelism().map_or(0, |count| count.get());
    let load = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let load = load.split_whitespace().next().unwrap_or("unknown").to_owned();
    println!("{processors} processors, load {load} at the start");
}
