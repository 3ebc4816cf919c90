//! Commands on a vault in an S3 server that is far away, with an hour of log and with a day of it.
//!
//! A small cluster of etcd 3.6 gets the writes. The agent takes the hourly snapshots; the log comes
//! from [`Recorder`], because the agent would need the real day for it. The vault is written to a
//! folder and then uploaded.

use crate::Setup;
use crate::cluster::{MEMBER, PEER_URL, SEED};
use crate::figures::{self, Result, against, median, seconds};
use crate::process::measure;
use crate::proxy::{DELAY, Proxy};
use crate::vault::Vault;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_api::client::Client;
use holdfast_api::etcdserverpb::DeleteRangeRequest;
use holdfast_tests::contents;
use holdfast_tests::etcd::Etcd;
use holdfast_tests::objects::{Object, Random, object};
use holdfast_tests::recorder::Recorder;
use holdfast_tests::s3::{Kind, S3};
use holdfast_vault::log::Bundler;
use http::Method;
use object_store::ObjectStoreExt;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant, SystemTime};

pub(crate) const BUCKET: &str = "bench";
const KEYS: u64 = 2_000;
/// The revisions in each log object. One of them changes [`BUSY`].
const WRITES: u64 = 10;
/// A key that is deleted at the start of the log, so that a search passes the whole window.
const DELETED: &str = "/registry/configmaps/team-00/deleted";
/// A key that every log object changes, as the lease of a controller does.
const BUSY: &str = "/registry/leases/kube-system/busy";
/// The bound in seconds for opening the vault and finding the end of its log.
const OPENING: f64 = 0.8;

/// The length of the log.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Window {
    pub(crate) objects_per_hour: u64,
    pub(crate) hours: u64,
}

/// A command, and its bounds in seconds with an hour of log and with the whole window.
type Case = (&'static str, &'static [&'static str], [Option<f64>; 2]);

const RESTORE: &[&str] =
    &["restore", "--name", MEMBER, "--peer-url", PEER_URL, "--data-dir", "restored"];
const CASES: [Case; 7] = [
    ("restore", RESTORE, [Some(6.0), None]),
    ("get", &["get", BUSY], [Some(5.0), None]),
    ("ls", &["ls", "/registry/pods/"], [Some(5.0), None]),
    ("log KEY, deleted at the start", &["log", DELETED], [Some(10.0); 2]),
    ("log KEY, in every object", &["log", BUSY], [Some(3.0); 2]),
    ("get --before-delete", &["get", DELETED, "--before-delete", DELETED], [Some(10.0); 2]),
    ("status", &["status"], [Some(1.5), None]),
];

/// The cluster and the writer of its log.
struct Source {
    client: Client,
    recorder: Recorder,
    random: Random,
    objects: u64,
}

/// Measures after the first hour and after the last.
pub(crate) async fn compare(setup: &Setup, window: Window, runs: usize) -> Result<()> {
    let (etcd, s3) = (Etcd::start("3.6").await, S3::start(Kind::Minio, &[BUCKET]).await);
    let (client, proxy) = (etcd.client(), Proxy::start(&s3.endpoint())?);
    let deleted = Object { key: DELETED.to_owned(), ..object(SEED, 0, 1) };
    contents::put(&client, (0..KEYS).map(|at| object(SEED, at, 1)).chain([deleted]), 64).await?;
    let vault = Vault::of(setup, "far", &etcd.endpoint(), "1d")?;
    vault.backup()?;
    let (folder, keys) = (vault.path("store"), vault.path("keys.yaml"));
    let length = Duration::from_secs(3600 * window.hours.max(24));
    let mut recorder = Recorder::begin(&folder, &keys, client.clone(), length).await;
    recorder.bundler = Some(Bundler::default());
    let request = DeleteRangeRequest { key: DELETED.into(), ..DeleteRangeRequest::default() };
    client.kv().delete_range(request).await?;
    let mut source = Source { client, recorder, random: Random::new(SEED), objects: 0 };
    let mut uploaded = BTreeMap::new();
    for hour in 1..=window.hours {
        if hour > 1 {
            source.recorder.compact().await;
            vault.backup()?;
            vault.pack()?;
        }
        source.write(window.objects_per_hour).await?;
        if hour == 1 || hour == window.hours {
            source.recorder.write_status().await;
            upload("vault", &vault, &s3, &mut uploaded).await?;
            let rows = CASES.map(|case| row(&vault, (&s3, &proxy), case, hour > 1, runs));
            let title = format!(
                "{hour} h of log ({} objects of {WRITES} revisions) in MinIO, {DELAY:?} away",
                source.objects
            );
            let header =
                ["", "requests", "listings", "log objects", "fetched again", "CPU time", "seconds"];
            figures::print(&title, header, &rows.into_iter().collect::<Result<Vec<_>>>()?);
            let opening = against(opening(&vault, (&s3, &proxy), runs)?, Some(OPENING));
            println!("Seconds until `get` has the log's last object: {opening}");
        }
    }
    vault.remove()
}

impl Source {
    async fn write(&mut self, objects: u64) -> Result<()> {
        for _ in 0..objects {
            self.objects += 1;
            let (version, random) = (self.objects + 1, &mut self.random);
            let busy = Object { key: BUSY.to_owned(), value: version.to_string().into_bytes() };
            let others = (1..WRITES).map(|_| object(SEED, random.below(KEYS), version));
            contents::put(&self.client, others.chain([busy]), 1).await?;
            self.recorder.record(contents::revision(&self.client).await?).await;
        }
        Ok(())
    }
}

/// Uploads the files that have changed since they were last uploaded.
pub(crate) async fn upload(
    prefix: &str,
    vault: &Vault,
    s3: &S3,
    uploaded: &mut BTreeMap<PathBuf, SystemTime>,
) -> Result<()> {
    let (root, bucket, mut changed) = (vault.path("store"), s3.client(BUCKET), Vec::new());
    let mut folders = vec![root.clone()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder)? {
            let path = entry?.path();
            let modified = path.metadata()?.modified()?;
            if path.is_dir() {
                folders.push(path);
            } else if uploaded.insert(path.clone(), modified) != Some(modified) {
                changed.push(path);
            }
        }
    }
    let put = async |path: PathBuf| -> Result<()> {
        let name = format!("{prefix}/{}", path.strip_prefix(&root)?.display());
        bucket.put(&name.into(), std::fs::read(path)?.into()).await?;
        Ok(())
    };
    stream::iter(changed).map(put).buffer_unordered(16).try_collect().await
}

/// The holdfast binary on the uploaded vault, through the proxy.
pub(crate) fn command(vault: &Vault, (s3, proxy): (&S3, &Proxy), arguments: &[&str]) -> Command {
    let mut command = vault.command(arguments);
    command.args(["--from", &format!("s3://{BUCKET}/vault"), "--keys", "keys.yaml"]);
    command.envs(s3.environment()).env("AWS_ENDPOINT_URL", proxy.url());
    command
}

fn is_log_fetch(method: &Method, target: &str) -> bool {
    method == Method::GET && target.contains("/log/") && !target.contains("list-type")
}

/// The median of the seconds from a command's start to the answer with its first log object.
fn opening(vault: &Vault, (s3, proxy): (&S3, &Proxy), runs: usize) -> Result<f64> {
    let mut times = Vec::new();
    for _ in 0..runs {
        let (mut get, began) = (command(vault, (s3, proxy), &["get", BUSY]), Instant::now());
        measure(&mut get, &vault.path("far.log"))?;
        times.push(proxy.first(is_log_fetch).ok_or("no log object was read")? - began + DELAY);
        proxy.take_requests();
    }
    Ok(median(&times).as_secs_f64())
}

/// The median time of a command, and the requests of its last run.
fn row(
    vault: &Vault,
    (s3, proxy): (&S3, &Proxy),
    (name, arguments, bounds): Case,
    is_window: bool,
    runs: usize,
) -> Result<[String; 7]> {
    let (mut times, mut processor, mut requests) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..runs {
        let run = measure(&mut command(vault, (s3, proxy), arguments), &vault.path("far.log"))?;
        times.push(run.took);
        processor.push(run.processor);
        requests = proxy.take_requests();
        if arguments == RESTORE {
            std::fs::remove_dir_all(vault.path("restored"))?;
        }
    }
    let listings = requests.iter().filter(|(_, target)| target.contains("list-type")).count();
    let is_fetch = |(method, target): &&(Method, String)| is_log_fetch(method, target);
    let mut fetched: Vec<&String> = requests.iter().filter(is_fetch).map(|one| &one.1).collect();
    let fetches = fetched.len();
    fetched.sort_unstable();
    fetched.dedup();
    let again = match fetches - fetched.len() {
        again @ 1.. if arguments == RESTORE => format!("{again} ABOVE 0"),
        again => again.to_string(),
    };
    Ok([
        name.to_owned(),
        requests.len().to_string(),
        listings.to_string(),
        fetched.len().to_string(),
        again,
        seconds(median(&processor)),
        against(median(&times).as_secs_f64(), bounds[usize::from(is_window)]),
    ])
}
