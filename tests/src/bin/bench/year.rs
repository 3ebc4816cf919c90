//! What agents and commands ask of an S3 server when the log fills a long window.
//!
//! For each window, three agents with one replica run in real time on a tiny database, which gets
//! one write in every five seconds. A drill is counted, and then an hour with its backup.

mod bill;
pub(crate) mod past;

use crate::Setup;
use crate::cluster::{MEMBER, PEER_URL};
use crate::figures::{self, Result, against, float, mebibytes, seconds};
use crate::process::{Run, measure};
use crate::proxy::{DELAY, Proxy};
use crate::vault::Vault;
use bill::Bill;
use futures::{StreamExt, TryStreamExt};
use holdfast_tests::contents;
use holdfast_tests::etcd::Etcd;
use holdfast_tests::s3::{Kind, S3};
use jiff::{SignedDuration, Timestamp};
use object_store::memory::InMemory;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};
use std::fs::File;
use std::time::Duration;
use tokio::process::{Child, Command};

const BUCKETS: [&str; 2] = ["main", "replica"];
const NODES: [&str; 3] = ["cp1", "cp2", "cp3"];
const UNIT: &str = "[Service]\nExecStart=/usr/bin/etcd --name default --data-dir /var/lib/etcd\n";
/// The agents get this time to start, and to finish a backup.
const SETTLING: SignedDuration = SignedDuration::from_mins(5);
const DOLLARS_BOUND: f64 = 9.5;
/// The commands, each with the bound for its requests.
const COMMANDS: [(&str, &[&str], f64); 2] = [
    ("restore", &["restore", "--name", MEMBER, "--peer-url", PEER_URL, "--data-dir", "new"], 100.0),
    ("status", &["status"], 30.0),
];

/// A cluster with its vault.
struct Site<'a> {
    days: u32,
    etcd: Etcd,
    folder: Vault,
    s3: &'a S3,
    /// Counts the agents' requests.
    proxy: Proxy,
    agents: Vec<Child>,
}

/// `share`: the percentage of the hour that is counted. Only a whole one gives the price.
pub(crate) async fn compare(setup: &Setup, windows: &[u32], share: u64) -> Result<()> {
    let (s3, mut sites) = (S3::start(Kind::Minio, &BUCKETS).await, Vec::new());
    for days in windows {
        sites.push(Site::create(setup, &s3, *days).await?);
    }
    let counted = SignedDuration::from_mins(i64::try_from((60 * share).div_ceil(100))?);
    let backup = Timestamp::now() + counted.max(SETTLING * 2) + SignedDuration::from_mins(1);
    let backup = Timestamp::from_second(backup.as_second() / 60 * 60)?;
    for site in &mut sites {
        site.start_agents(backup)?;
    }
    let end = backup + SETTLING;
    write_until(&sites, Timestamp::now() + SETTLING / 2).await?;
    // A scheduled drill restores two states.
    let drills = sites.iter().map(|site| Ok(2.0 * site.command(&["drill"])?.0.dollars()));
    let drills = drills.collect::<Result<Vec<_>>>()?;
    write_until(&sites, end - counted.max(SETTLING * 2)).await?;
    let starts = Vec::from_iter(sites.iter().map(|site| Bill::take(&site.proxy)));
    write_until(&sites, backup - SignedDuration::from_secs(90)).await?;
    let mut rows = Vec::new();
    for site in &sites {
        for (name, arguments, bound) in COMMANDS {
            let (bill, run) = site.command(arguments)?;
            println!("{name}, {} d: {}", site.days, bill.profile());
            let requests = against(float(bill.requests()), Some(bound));
            let title = format!("{name}, window {} d", site.days);
            rows.push([title, requests, mebibytes(bill.downloaded), seconds(run.took)]);
        }
    }
    let title = format!("Commands before the next backup, with MinIO {DELAY:?} away");
    figures::print(&title, ["", "requests", "downloads", "time"], &rows);
    let backups = Vec::from_iter(sites.iter().map(|site| site.logged("Round complete.")));
    write_until(&sites, end).await?;
    let hours = Vec::from_iter(sites.iter().map(|site| Bill::take(&site.proxy)));
    let mut rows = Vec::new();
    for (at, (site, hour)) in sites.iter().zip(hours).enumerate() {
        if site.logged("Round complete.") == backups[at] || site.logged(" ERROR ") > 0 {
            return Err(
                format!("the agents for {} d have failed; see their logs", site.days).into()
            );
        }
        println!("the agents, {} d: {}", site.days, hour.profile());
        rows.push([
            format!("{} d", site.days),
            hour.writes.to_string(),
            hour.lists.to_string(),
            hour.reads.to_string(),
            mebibytes(hour.downloaded),
            against(720.0 * hour.dollars() + 30.0 * drills[at], Some(DOLLARS_BOUND)),
            format!("{:.4}", starts[at].dollars()),
        ]);
    }
    let header = ["window", "PUT", "LIST", "GET, HEAD", "downloads", "$ in 30 days", "$ to start"];
    figures::print(
        &format!("Three agents and one replica in {:#}", counted.max(SETTLING * 2)),
        header,
        &rows,
    );
    Ok(())
}

/// Writes once in five seconds, and compacts as an API server does.
async fn write_until(sites: &[Site<'_>], end: Timestamp) -> Result<()> {
    let (mut ticks, mut count) = (tokio::time::interval(Duration::from_secs(5)), 0);
    while Timestamp::now() < end {
        count += 1;
        for client in sites.iter().map(|site| site.etcd.client()) {
            let revision = past::write(&client).await?;
            if count % 60 == 0 {
                contents::compact(&client, revision - 30).await?;
            }
        }
        ticks.tick().await;
    }
    Ok(())
}

impl<'a> Site<'a> {
    async fn create(setup: &Setup, s3: &'a S3, days: u32) -> Result<Site<'a>> {
        let etcd = Etcd::start("3.6").await;
        let folder = Vault::of(setup, &format!("year-{days}"), &etcd.endpoint(), "1d")?;
        let objects = past::live(&etcd, &folder, days).await?;
        for bucket in BUCKETS {
            upload(&objects, &s3.client(bucket), &days.to_string()).await?;
        }
        println!("A vault with {days} d of log is ready at {:.0}.", Timestamp::now());
        let proxy = Proxy::start(&s3.endpoint())?;
        Ok(Site { days, etcd, folder, s3, proxy, agents: Vec::new() })
    }

    /// The first one takes its hourly backup at this time, and the others a minute apart.
    fn start_agents(&mut self, backup: Timestamp) -> Result<()> {
        let (days, endpoint, root) = (self.days, self.etcd.endpoint(), self.folder.path("root"));
        std::fs::create_dir_all(root.join("etc/systemd/system"))?;
        std::fs::write(root.join("etc/systemd/system/etcd.service"), UNIT)?;
        // As much as the files of a kubeadm node.
        std::fs::write(root.join("etc/files"), "0123456789".repeat(6_000))?;
        for (later, node) in (0..).zip(NODES) {
            let minute = (backup.as_second() / 60 + later) % 60;
            let config = format!(
                "etcd: {{endpoints: ['{endpoint}']}}\n\
                 vault: {{url: 's3://main/{days}', replicas: ['s3://replica/{days}'], \
                 encryptionConfig: keys.yaml}}\n\
                 stateDirectory: {node}\n\
                 controlPlane: {{root: '{}', node: {node}, paths: [/etc/files]}}\n\
                 revisionLog: {{window: {days}d}}\n\
                 schedule: {{rounds: '{minute} * * * *', jitter: 0s}}\n",
                root.display()
            );
            std::fs::write(self.folder.path(&format!("{node}.yaml")), config)?;
            let mut agent =
                Command::from(self.folder.command(&["agent", "--config", &format!("{node}.yaml")]));
            agent.envs(self.s3.environment()).env("AWS_ENDPOINT_URL", self.proxy.url());
            agent.stderr(File::create(self.folder.path(&format!("{node}.log")))?);
            self.agents.push(agent.kill_on_drop(true).spawn()?);
        }
        Ok(())
    }

    /// How often the agents have logged this.
    fn logged(&self, text: &str) -> usize {
        let log = |node| std::fs::read_to_string(self.folder.path(&format!("{node}.log")));
        NODES.map(|node| log(node).unwrap_or_default().matches(text).count()).iter().sum()
    }

    /// Runs a command on the vault's own store.
    fn command(&self, arguments: &[&str]) -> Result<(Bill, Run)> {
        let (proxy, mut command) =
            (Proxy::start(&self.s3.endpoint())?, self.folder.command(arguments));
        command.args(["--from", &format!("s3://main/{}", self.days), "--keys", "keys.yaml"]);
        command.envs(self.s3.environment()).env("AWS_ENDPOINT_URL", proxy.url());
        let run = measure(&mut command, &self.folder.path("command.log"))?;
        Ok((Bill::take(&proxy), run))
    }
}

pub(crate) async fn upload(
    objects: &InMemory,
    bucket: &impl ObjectStore,
    folder: &str,
) -> Result<()> {
    let put = async |object: object_store::Result<ObjectMeta>| {
        let name = object?.location;
        let bytes = objects.get(&name).await?.bytes().await?;
        bucket.put(&format!("{folder}/{name}").into(), bytes.into()).await.map(drop)
    };
    Ok(objects.list(None).map(put).buffer_unordered(16).try_collect().await?)
}
