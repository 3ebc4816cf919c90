//! `holdfast fleet` and the console on many clusters in an S3 server that is far away.
//!
//! Each cluster has a vault and a key of its own, a snapshot, a short log and some drills. A real
//! store has processors of its own, so the proxy repeats MinIO's first answers from memory.

mod history;

use crate::Setup;
use crate::far::{BUCKET, upload};
use crate::figures::{self, Result, against, float, median, ratio, seconds};
use crate::process::{MemoryPeak, Run, measure};
use crate::proxy::{DELAY, Proxy};
use crate::vault::Vault;
use holdfast_tests::console::Console;
use holdfast_tests::contents;
use holdfast_tests::etcd::Etcd;
use holdfast_tests::objects::Object;
use holdfast_tests::recorder::Recorder;
use holdfast_tests::s3::{Kind, S3};
use holdfast_vault::proto::Report;
use object_store::ObjectStoreExt;
use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::{Duration, Instant};

const SECONDS: f64 = 30.0;
const PEAK_MIB: f64 = 256.0;
const REQUESTS_PER_REFRESH: f64 = 5.0;
const LOG_OBJECTS: u64 = 8;
/// With these, a reader folds as many commits as it does on average.
const DRILLS: usize = 2;
/// Long enough that the first reading and the refresh of all clusters do not overlap.
const REFRESH: Duration = Duration::from_secs(100);

type Row = [String; 5];

/// Measures and prints.
pub(crate) async fn compare(
    setup: &Setup,
    clusters: u64,
    windows: &[u32],
    runs: usize,
) -> Result<()> {
    let mut rows = measure_new_vaults(setup, clusters, runs).await?;
    for days in windows {
        rows.push(history::measure_window(setup, clusters, *days, runs).await?);
    }
    let header = ["", "requests for each", "seconds", "CPU time", "peak RssAnon, MiB"];
    figures::print(&format!("{clusters} clusters, {DELAY:?} away"), header, &rows);
    Ok(())
}

async fn measure_new_vaults(setup: &Setup, clusters: u64, runs: usize) -> Result<Vec<Row>> {
    let s3 = S3::start(Kind::Minio, &[BUCKET]).await;
    let (later, proxy) = (fill(setup, &s3, clusters).await?, Proxy::caching(&s3.endpoint())?);
    let command = |name: &str| {
        let mut command = Command::new(&setup.holdfast);
        command.args([name, &format!("s3://{BUCKET}"), "--keys"]).arg(setup.dir.join("sheets"));
        command.envs(s3.environment()).env("AWS_ENDPOINT_URL", proxy.url());
        command
    };
    let (all_good, log) =
        (format!("{clusters} clusters are protected"), setup.dir.join("fleet.log"));
    let requests = |bound| against(ratio(proxy.take_requests().len() as u64, clusters), bound);
    let (mut measured, mut each) = (Vec::new(), String::new());
    for _ in 0..=runs {
        measured.push(measure(&mut command("fleet"), &log)?);
        each = requests(None);
        if !std::fs::read_to_string(&log)?.contains(&all_good) {
            return Err(format!("{} does not say that {all_good}", log.display()).into());
        }
    }
    let mut rows = vec![
        row("fleet, with MinIO on the same processors", &measured[..1], &each, None),
        row("fleet", &measured[1..], &each, Some(SECONDS)),
    ];

    let (mut command, began) = (command("console"), Instant::now());
    command.args(["--refresh", &format!("{}s", REFRESH.as_secs())]);
    let console = Console::logged_in(command).await;
    let peak = MemoryPeak::watch(console.process());
    while !console.get("/").await.1.contains(&all_good) && began.elapsed() < REFRESH {
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    rows.push(row(
        "console, until all are shown",
        &[peak.run(began)?],
        &requests(None),
        Some(SECONDS),
    ));
    let bucket = s3.client(BUCKET);
    for (name, bytes) in later {
        bucket.put(&name.into(), bytes.into()).await?;
    }
    // The disks at risk and the drills of the list are read once, and are no part of a refresh.
    tokio::time::sleep((REFRESH * 19 / 20).saturating_sub(began.elapsed())).await;
    proxy.take_requests();
    tokio::time::sleep((2 * REFRESH).saturating_sub(began.elapsed())).await;
    let (each, memory) = (requests(Some(REQUESTS_PER_REFRESH)), memory(&[peak.run(began)?]));
    rows.push([
        "console, a refresh with new log".into(),
        each,
        String::new(),
        String::new(),
        memory,
    ]);
    console.shows("/", &all_good).await;
    Ok(rows)
}

/// Uploads the vaults without the last object of each log, and gives those by name.
async fn fill(setup: &Setup, s3: &S3, clusters: u64) -> Result<Vec<(String, Vec<u8>)>> {
    let (etcd, sheets, mut later) =
        (Etcd::start("3.6").await, setup.dir.join("sheets"), Vec::new());
    let client = etcd.client();
    std::fs::create_dir(&sheets)?;
    std::fs::set_permissions(&sheets, PermissionsExt::from_mode(0o700))?;
    contents::put(&client, (0..20).map(|at| setting(at, 1)), 1).await?;
    for number in 0..clusters {
        let (vault, name) =
            (Vault::of(setup, "fleet", &etcd.endpoint(), "1d")?, format!("site-{number}"));
        vault.backup()?;
        let (folder, keys, day) =
            (vault.path("store"), vault.path("keys.yaml"), Duration::from_secs(86_400));
        let mut recorder = Recorder::begin(&folder, &keys, etcd.client(), day).await;
        let mut last = Default::default();
        for at in 0..LOG_OBJECTS {
            contents::put(&client, [setting(at, number + 2)].into_iter(), 1).await?;
            last = recorder.record(contents::revision(&client).await?).await;
        }
        recorder.compact().await;
        later.push((
            format!("{name}/{}", last.strip_prefix(&folder)?.display()),
            std::fs::read(&last)?,
        ));
        std::fs::remove_file(last)?;
        let snapshot = recorder.vault.snapshots()[0].number;
        for _ in 0..DRILLS {
            let finished_ms = jiff::Timestamp::now().as_millisecond();
            let report =
                Report { snapshot, finished_ms, passed: true, level: 6, ..Report::default() };
            recorder.vault.report(&report).await?;
        }
        upload(&name, &vault, s3, &mut BTreeMap::new()).await?;
        let (print, keys) = (recorder.vault.fingerprint(), std::fs::read_to_string(keys)?);
        let sheet = format!("# Vault s3://{BUCKET}/{name}\n# Fingerprint {print}\n{keys}");
        std::fs::write(sheets.join(name), sheet)?;
        vault.remove()?;
    }
    Ok(later)
}

fn setting(index: u64, version: u64) -> Object {
    Object { key: format!("/config/{index}"), value: version.to_string().into_bytes() }
}

fn memory(runs: &[Run]) -> String {
    let peak = runs.iter().map(|run| run.peak_anonymous).max().unwrap_or(0);
    against(float(peak) / f64::from(1 << 20), Some(PEAK_MIB))
}

fn row(name: &str, runs: &[Run], requests: &str, bound: Option<f64>) -> Row {
    let middle = |of: fn(&Run) -> Duration| median(&Vec::from_iter(runs.iter().map(of)));
    let time = against(middle(|run| run.took).as_secs_f64(), bound);
    [name.to_owned(), requests.to_owned(), time, seconds(middle(|run| run.processor)), memory(runs)]
}
