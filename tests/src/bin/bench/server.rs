//! Compares the bundled server with etcd 3.6: load tests, memory, snapshots, restarts, and idle
//! watchers and connections.
//!
//! Both members run, but only one is measured at a time; in each round another one begins. Ratios
//! are medians of corresponding runs. The load client itself uses much processor time, so the
//! server's processor time is printed too.

use crate::Setup;
use crate::cluster::{upstream_restore, upstream_save_from};
use crate::figures::{self, Result, above, against, median_of, ratio, seconds};
use crate::idle;
use crate::load::{KEY, LOADS, Load, LoadResult};
use crate::member::{Member, SIDES, Side, data_dir};
use crate::process::measure;
use holdfast_api::etcdserverpb::PutRequest;
use holdfast_tests::etcd::run;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// The upper bound for the ratio of the memory.
const MEMORY: f64 = 0.5;
/// The lower bound for the speed of a snapshot, relative to upstream.
const SNAPSHOT: f64 = 1.5;
/// The lower bound for the speed of a restart, relative to upstream.
const RESTART: f64 = 2.0;

/// A measurement of both servers in each round, upstream's first.
type Pairs = Vec<[f64; 2]>;

/// The amount of work.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Scale {
    /// Measured rounds.
    pub(crate) runs: usize,
    /// The share of the operations in load tests, in percent.
    pub(crate) share: u64,
}

/// Measures and prints everything.
pub(crate) async fn compare(setup: &Setup, store: &Path, scale: Scale) -> Result<()> {
    under_load(setup, scale).await?;
    idle::compare(setup, scale.share).await?;
    with_store(setup, store, scale.runs).await
}

async fn under_load(setup: &Setup, scale: Scale) -> Result<()> {
    let mut members = Vec::new();
    for side in SIDES {
        let member = Member::start(setup, side, "load").await?;
        let (key, value) = (KEY.as_bytes().to_vec(), vec![b'v'; 256]);
        let put = PutRequest { key, value, ..PutRequest::default() };
        member.client()?.kv().put(put).await?;
        members.push(vec![member]);
    }
    run_loads("Load tests: etcd 3.6 and the bundled server", &LOADS, members, scale).await
}

/// Runs load tests on a cluster of each side, prints them and removes the clusters.
pub(crate) async fn run_loads(
    title: &str,
    loads: &[Load],
    members: Vec<Vec<Member>>,
    scale: Scale,
) -> Result<()> {
    let mut rows = Vec::new();
    for load in loads {
        rows.push(row(load, &run_rounds(load, &members, scale)?));
    }
    for member in members.into_iter().flatten() {
        member.remove().await?;
    }
    let header = [
        "", "ops/s", "bundled", "ratio", "CPU/op", "bundled", "ratio", "RssAnon", "bundled",
        "ratio",
    ];
    figures::print(title, header, &rows);
    Ok(())
}

/// Runs the rounds of a load test. In each round another server begins.
fn run_rounds(load: &Load, members: &[Vec<Member>], scale: Scale) -> Result<Vec<[LoadResult; 2]>> {
    let mut rounds = Vec::new();
    for round in 0..scale.runs {
        let mut results = [LoadResult::default(); 2];
        for turn in 0..members.len() {
            let place = (round + turn) % members.len();
            run(&mut Command::new("sync"));
            results[place] = load.run(&members[place], scale.share)?;
        }
        rounds.push(results);
    }
    Ok(rounds)
}

fn row(load: &Load, rounds: &[[LoadResult; 2]]) -> [String; 10] {
    let pairs = |figure: fn(&LoadResult) -> f64| -> Pairs {
        rounds.iter().map(|both| both.each_ref().map(figure)).collect()
    };
    let rates = pairs(|results| results.rate);
    let spent = pairs(|results| results.processor_us);
    let memory = pairs(|results| ratio(results.memory, 1));
    let middle =
        |pairs: &Pairs, side: usize| median_of(&pairs.iter().map(|p| p[side]).collect::<Vec<_>>());
    let [mib_theirs, mib_ours] = [0, 1].map(|side| middle(&memory, side) / f64::from(1 << 20));
    [
        load.name.to_owned(),
        format!("{:.0}", middle(&rates, 0)),
        format!("{:.0}", middle(&rates, 1)),
        above(median_ratio(&rates), load.least_rate),
        format!("{:.1} µs", middle(&spent, 0)),
        format!("{:.1} µs", middle(&spent, 1)),
        against(median_ratio(&spent), load.most_processor),
        format!("{mib_theirs:.1} MiB"),
        format!("{mib_ours:.1} MiB"),
        against(median_ratio(&memory), Some(MEMORY)),
    ]
}

/// The median ratio of the bundled server to upstream.
fn median_ratio(pairs: &Pairs) -> f64 {
    median_of(&pairs.iter().map(|[theirs, ours]| ours / theirs.max(1e-9)).collect::<Vec<_>>())
}

/// The measurements with the store.
#[derive(Default)]
struct StoreFigures {
    boots: Pairs,
    boot_processor: Pairs,
    saves: Pairs,
    save_processor: Pairs,
    memory: Pairs,
}

async fn with_store(setup: &Setup, store: &Path, runs: usize) -> Result<()> {
    for side in SIDES {
        run(&mut upstream_restore(store, &data_dir(setup, side, "store")));
    }
    let mut figures = StoreFigures::default();
    for round in 0..=runs {
        let mut both = [[0.0; 5]; 2];
        for turn in 0..SIDES.len() {
            let place = (round + turn) % SIDES.len();
            both[place] = measure_on_store(setup, SIDES[place]).await?;
        }
        // The first round is not measured: it fills the page cache, and the bundled server does the
        // extra work of a first start.
        if round == 0 {
            continue;
        }
        let [theirs, ours] = both;
        let all = [
            &mut figures.boots,
            &mut figures.boot_processor,
            &mut figures.saves,
            &mut figures.save_processor,
            &mut figures.memory,
        ];
        for (at, pairs) in all.into_iter().enumerate() {
            pairs.push([theirs[at], ours[at]]);
        }
    }
    for side in SIDES {
        std::fs::remove_dir_all(data_dir(setup, side, "store"))?;
    }
    print_store(&figures);
    Ok(())
}

/// Starts a server on the store, saves a snapshot and stops it. Returns time and processor time of
/// the start and of the snapshot, in seconds, and the memory in bytes.
async fn measure_on_store(setup: &Setup, side: Side) -> Result<[f64; 5]> {
    run(&mut Command::new("sync"));
    let member = Member::start(setup, side, "store").await?;
    let booted = member.processor()?;
    let to = setup.dir.join("saved.db");
    let save = measure(&mut upstream_save_from(&member.url(), &to), &setup.dir.join("save.log"))?;
    let saving = member.processor()?.saturating_sub(booted);
    let memory = ratio(member.memory()?, 1);
    let boot = member.boot;
    member.stop().await;
    std::fs::remove_file(to)?;
    let seconds = [boot, booted, save.took, saving].map(|took: Duration| took.as_secs_f64());
    Ok([seconds[0], seconds[1], seconds[2], seconds[3], memory])
}

fn print_store(figures: &StoreFigures) {
    let middle =
        |pairs: &Pairs, side: usize| median_of(&pairs.iter().map(|p| p[side]).collect::<Vec<_>>());
    let shown = |pairs: &Pairs, side| seconds(Duration::from_secs_f64(middle(pairs, side)));
    let timed = |what: &str, pairs: &Pairs, bound: Option<f64>| {
        let ratio = against(median_ratio(pairs), bound.map(|times| 1.0 / times));
        [what.to_owned(), shown(pairs, 0), shown(pairs, 1), ratio]
    };
    let [theirs, ours] = [0, 1].map(|side| {
        let bytes = middle(&figures.memory, side) / f64::from(1 << 20);
        format!("{bytes:.1} MiB")
    });
    let memory = against(median_ratio(&figures.memory), Some(MEMORY));
    let rows = [
        timed("restart to the first linearizable read", &figures.boots, Some(RESTART)),
        timed("CPU time of the restart", &figures.boot_processor, None),
        timed("etcdctl snapshot save", &figures.saves, Some(SNAPSHOT)),
        timed("CPU time of the server for the snapshot", &figures.save_processor, None),
        ["RssAnon afterwards".to_owned(), theirs, ours, memory],
    ];
    figures::print("Servers with the store", ["", "etcd 3.6", "bundled", "ratio"], &rows);
}
