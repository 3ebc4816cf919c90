//! Compares verified restores from a vault, and the start of the member, with upstream's restore of
//! a plain file.
//!
//! The programs take turns, and each round begins with another one. A first round fills the page
//! cache and is not counted. The disk is synced before each run, so that the writes of one run do
//! not slow the next.

use crate::Setup;
use crate::backup::First;
use crate::cluster::{self, MEMBER, upstream_restore};
use crate::figures::{self, Result, against, mebibytes, median, median_ratio, seconds};
use crate::process::{Run, measure};
use holdfast_api::client::{Client, ClientConfig};
use holdfast_peers::peer;
use holdfast_restore::server::{Server, ServerSpec};
use holdfast_tests::contents;
use holdfast_tests::etcd::free_ports;
use holdfast_tests::etcd::run;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// The upper bound for the time of a restore, as a ratio to upstream's.
const BOUND: f64 = 1.05;
/// The timeout for a start.
const READY: Duration = Duration::from_secs(300);

/// How the data is restored.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Method {
    Upstream,
    Ours,
    OursWithHash,
}

const METHODS: [Method; 3] = [Method::Upstream, Method::Ours, Method::OursWithHash];

impl Method {
    fn name(self) -> &'static str {
        match self {
            Method::Upstream => "etcdutl snapshot restore of the plain file",
            Method::Ours => "holdfast restore, verified to L2",
            Method::OursWithHash => "holdfast restore, HashKV verified too (default)",
        }
    }
}

/// All runs of one method.
#[derive(Default)]
struct Series {
    restores: Vec<Run>,
    totals: Vec<Duration>,
    file_bytes: u64,
}

/// Restores `runs` times with each method, starts the member each time, and prints the results.
pub(crate) async fn compare(setup: &Setup, first: &First, runs: usize) -> Result<()> {
    let mut series = METHODS.map(|_| Series::default());
    for round in 0..=runs {
        for turn in 0..METHODS.len() {
            let place = (round + turn) % METHODS.len();
            let (method, series) = (METHODS[place], &mut series[place]);
            let data_dir = setup.dir.join("restored");
            run(&mut Command::new("sync"));
            let restore = match method {
                Method::Upstream => measure(
                    &mut upstream_restore(&first.plain, &data_dir),
                    &setup.dir.join("etcdutl.log"),
                )?,
                Method::Ours => first.vault.restore(&data_dir, false)?,
                Method::OursWithHash => first.vault.restore(&data_dir, true)?,
            };
            series.file_bytes = std::fs::metadata(cluster::database(&data_dir))?.len();
            let boot = boot(setup, &data_dir, first.revision).await?;
            std::fs::remove_dir_all(&data_dir)?;
            if round > 0 {
                series.restores.push(restore);
                series.totals.push(restore.took + boot);
            }
        }
    }
    print(&series);
    Ok(())
}

/// Starts etcd 3.6 with fsync. Returns the time until its first linearizable read.
pub(crate) async fn boot(setup: &Setup, data_dir: &Path, revision: i64) -> Result<Duration> {
    let spec = ServerSpec {
        program: peer("etcd-3.6").into(),
        data_dir: data_dir.to_owned(),
        name: MEMBER.to_owned(),
        listens: free_ports().into(),
        initial_cluster: String::new(),
        joins: false,
        token: "bench".to_owned(),
        log: setup.dir.join("restored.log"),
        extra: cluster::FLAGS.map(str::to_owned).to_vec(),
        tls: false,
    };
    let client = Client::lazy(ClientConfig::new([spec.client_url()]))?;
    let mut server = Server::start(spec)?;
    let ready = server
        .wait_ready(READY, || async { contents::revision(&client).await.map(|_| ()) })
        .await?;
    let serves = contents::revision(&client).await?;
    server.stop(READY).await;
    if serves != revision {
        return Err(format!("the restored member is at revision {serves}, not {revision}").into());
    }
    Ok(ready)
}

fn print(series: &[Series; 3]) {
    let took =
        |series: &Series| -> Vec<Duration> { series.restores.iter().map(|run| run.took).collect() };
    let theirs = &series[0];
    let mut rows = Vec::new();
    for (method, own) in METHODS.into_iter().zip(series) {
        let times = took(own);
        let (least, most) = (times.iter().min().copied(), times.iter().max().copied());
        let processor: Vec<Duration> = own.restores.iter().map(|run| run.processor).collect();
        let peak = own.restores.iter().map(|run| run.peak_anonymous).max().unwrap_or(0);
        let bound = (method == Method::Ours).then_some(BOUND);
        rows.push([
            method.name().to_owned(),
            seconds(median(&times)),
            format!(
                "{} - {}",
                seconds(least.unwrap_or_default()),
                seconds(most.unwrap_or_default())
            ),
            against(median_ratio(&times, &took(theirs)), bound),
            seconds(median(&processor)),
            mebibytes(peak),
            mebibytes(own.file_bytes),
            seconds(median(&own.totals)),
            against(median_ratio(&own.totals, &theirs.totals), None),
        ]);
    }
    let header = [
        "",
        "restore",
        "min - max",
        "ratio",
        "CPU time",
        "peak RssAnon",
        "db file",
        "with start",
        "ratio",
    ];
    figures::print("Restore, and start to the first linearizable read", header, &rows);
}
