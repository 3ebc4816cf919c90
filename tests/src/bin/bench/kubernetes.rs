//! Compares the bundled server with etcd 3.6 on the requests that Kubernetes makes, over TLS and
//! with fsync. Both clusters run, and take turns in being measured.

mod requests;

use crate::Setup;
use crate::cluster::FLAGS;
use crate::figures::{self, Result, above, against, median_of};
use crate::process::processor_time_of;
use crate::server::Scale;
use holdfast_tests::etcd::{Cluster, Options, run};
use holdfast_tests::pki::Pki;
use requests::Store;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

/// Writes in a run with a share of 100 %.
const WRITES: u64 = 30_000;
/// The lower bound for the ratio of the operations per second.
const RATE: f64 = 2.0;
/// The upper bound for the ratio of the processor time.
const PROCESSOR: f64 = 0.4;

/// The members of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Layout {
    /// One member.
    One,
    /// Three members.
    Three,
    /// Three members with a round trip of 2 ms between them.
    Apart,
}

/// Operations per second; the servers' processor time for each, in microseconds; the 99th
/// percentiles of writes and of pages, in milliseconds.
type Figures = [f64; 4];

/// Measures and prints everything.
pub(crate) async fn compare(
    setup: &Setup,
    keys: u64,
    layouts: &[Layout],
    scale: Scale,
) -> Result<()> {
    let (pki, mut rows) = (Arc::new(Pki::new()), Vec::new());
    for layout in layouts {
        let mut sides = Vec::new();
        for version in ["3.6", &setup.holdfast.to_string_lossy()] {
            let options = Options {
                extra: FLAGS.map(str::to_owned).to_vec(),
                folders: Some(setup.dir.clone()),
                peer_delay_ms: u64::from(*layout == Layout::Apart),
                ..Options::new(version).with_tls(&pki)
            };
            let cluster = Cluster::start(options, if *layout == Layout::One { 1 } else { 3 }).await;
            let store = Store::fill(&cluster, keys).await?;
            sides.push((cluster, store, Vec::new()));
        }
        // The first round is not measured: the files grow to their lasting size in it.
        for round in 0..=scale.runs {
            for turn in [round % 2, 1 - round % 2] {
                let (cluster, store, runs) = &mut sides[turn];
                let figures = measure(cluster, store, WRITES * scale.share / 100).await?;
                runs.extend((round > 0).then_some(figures));
            }
        }
        rows.extend(rows_of(*layout, &sides[0].2, &sides[1].2));
        for member in sides.iter_mut().flat_map(|(cluster, ..)| &mut cluster.members) {
            member.kill().await;
        }
    }
    let title = format!("The requests of Kubernetes on {keys} keys");
    figures::print(&title, ["", "etcd 3.6", "bundled", "ratio"], &rows);
    Ok(())
}

async fn measure(cluster: &Cluster, store: &mut Store, writes: u64) -> Result<Figures> {
    let processor = || -> Result<Duration> {
        cluster.members.iter().map(|member| processor_time_of(member.process())).sum()
    };
    run(&mut Command::new("sync"));
    let before = processor()?;
    let done = store.run(writes).await?;
    let operations = f64::from(u32::try_from(done.writes.len() + done.pages.len())?);
    let spent = processor()?.saturating_sub(before).as_secs_f64();
    let p99 = |mut times: Vec<Duration>| {
        times.sort_unstable();
        times.get(times.len() * 99 / 100).map_or(0.0, |time| time.as_secs_f64() * 1e3)
    };
    let rate = operations / done.took.as_secs_f64();
    Ok([rate, spent * 1e6 / operations, p99(done.writes), p99(done.pages)])
}

fn rows_of(layout: Layout, theirs: &[Figures], ours: &[Figures]) -> [[String; 4]; 4] {
    let name = match layout {
        Layout::One => "one member",
        Layout::Three => "three members",
        Layout::Apart => "three, 2 ms apart",
    };
    let what = ["operations/s", "CPU/op, µs", "p99 of writes, ms", "p99 of pages, ms"];
    std::array::from_fn(|at| {
        let median =
            |runs: &[Figures]| median_of(&runs.iter().map(|it| it[at]).collect::<Vec<_>>());
        let (theirs, ours) = (median(theirs), median(ours));
        let ratio = match at {
            0 => above(ours / theirs, RATE),
            1 => against(ours / theirs, Some(PROCESSOR)),
            _ => against(ours / theirs, Some(1.0)),
        };
        [format!("{name}: {}", what[at]), format!("{theirs:.1}"), format!("{ours:.1}"), ratio]
    })
}
