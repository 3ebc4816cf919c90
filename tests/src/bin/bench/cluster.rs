//! A single-member cluster of etcd 3.6 with the store.
//!
//! It does not fsync, so that the latency of the disk does not affect measurements.

use crate::Setup;
use crate::figures::{Result, mebibytes};
use crate::store::{StoreSpec, shuffled_prefix};
use holdfast_api::client::{Client, ClientConfig};
use holdfast_peers::peer;
use holdfast_tests::contents;
use holdfast_tests::etcd::{Etcd, Options, run};
use holdfast_tests::objects::{Random, object};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// The seed for all generated data.
pub(crate) const SEED: u64 = 2026;
/// A quota for the largest store, of 8 GB, and its history.
pub(crate) const FLAGS: [&str; 1] = ["--quota-backend-bytes=34359738368"];
/// The timeout for a request to a busy member.
const TIMEOUT: Duration = Duration::from_secs(300);
/// The same, for upstream's tools.
const TOOL_TIMEOUT: &str = "--command-timeout=30m";
/// The version of the objects after the first update; higher than all in the generated store.
const FIRST_VERSION: u64 = 1_000;

/// The cluster, running or stopped.
pub(crate) struct Cluster {
    etcd: Etcd,
    spec: StoreSpec,
    random: Random,
    version: u64,
}

impl Cluster {
    /// Restores the store's snapshot file with etcdutl, which keeps the pages as they are, and
    /// starts the member.
    pub(crate) async fn boot(setup: &Setup, store: &Path, spec: &StoreSpec) -> Result<Cluster> {
        let data_dir = setup.dir.join("source");
        run(&mut upstream_restore(store, &data_dir));
        let etcd =
            Etcd::start_with(Options::new("3.6").with_flags(&FLAGS).with_data_dir(&data_dir)).await;
        let cluster =
            Cluster { etcd, spec: *spec, random: Random::new(SEED), version: FIRST_VERSION };
        let status = cluster
            .client()?
            .members()
            .first()
            .ok_or("a client without endpoints")?
            .status()
            .await?;
        let (size, used) = (status.db_size.unsigned_abs(), status.db_size_in_use.unsigned_abs());
        println!("etcd 3.6 has started: {}, of that {} in use", mebibytes(size), mebibytes(used));
        Ok(cluster)
    }

    pub(crate) fn etcd(&self) -> &Etcd {
        &self.etcd
    }

    pub(crate) fn keys(&self) -> u64 {
        self.spec.keys
    }

    pub(crate) fn client(&self) -> Result<Client> {
        slow_client(&self.etcd)
    }

    pub(crate) async fn stop(&mut self) {
        self.etcd.stop().await;
    }

    pub(crate) async fn start(&mut self) {
        self.etcd.boot().await;
    }

    /// Updates `count` keys, each in its own revision. `hot_percent` of them are among the 2 % of
    /// the keys that change often.
    pub(crate) async fn update(&mut self, count: u64, hot_percent: u64) -> Result<()> {
        self.version += 1;
        let hot = (count * hot_percent / 100).min(self.spec.keys / 50);
        let mut keys = shuffled_prefix(self.spec.keys / 50, hot, &mut self.random);
        let rest = count.saturating_sub(hot);
        keys.extend(shuffled_prefix(self.spec.keys, rest, &mut self.random));
        let version = self.version;
        let objects = keys.into_iter().map(|index| object(SEED, index, version));
        contents::put(&self.client()?, objects, 1).await?;
        Ok(())
    }

    /// Compacts at the current revision and waits until the old records are removed.
    pub(crate) async fn compact(&self) -> Result<()> {
        let revision = contents::revision(&self.client()?).await?;
        compact(&self.etcd, revision);
        Ok(())
    }

    pub(crate) fn defragment(&self) {
        self.etcd.ctl(&[TOOL_TIMEOUT, "defrag"]);
    }

    pub(crate) async fn revision(&self) -> Result<i64> {
        Ok(contents::revision(&self.client()?).await?)
    }
}

/// A client with a long timeout.
pub(crate) fn slow_client(etcd: &Etcd) -> Result<Client> {
    Ok(Client::lazy(ClientConfig {
        request_timeout: TIMEOUT,
        ..ClientConfig::new([etcd.endpoint()])
    })?)
}

/// Compacts with etcdctl and waits until the old records are removed.
pub(crate) fn compact(etcd: &Etcd, revision: i64) {
    etcd.ctl(&[TOOL_TIMEOUT, "compact", "--physical", &revision.to_string()]);
}

/// Saves a snapshot with etcdctl.
pub(crate) fn save(etcd: &Etcd, to: &Path) {
    run(&mut upstream_save(etcd, to));
}

/// The command `etcdctl snapshot save`.
pub(crate) fn upstream_save(etcd: &Etcd, to: &Path) -> Command {
    upstream_save_from(&etcd.endpoint(), to)
}

/// The same command for any member.
pub(crate) fn upstream_save_from(endpoint: &str, to: &Path) -> Command {
    let mut command = Command::new(peer("etcdctl-3.6"));
    command.arg("--endpoints").arg(endpoint).args([TOOL_TIMEOUT, "snapshot", "save"]).arg(to);
    command
}

/// The command `etcdutl snapshot restore` for a member `default`.
pub(crate) fn upstream_restore(snapshot: &Path, data_dir: &Path) -> Command {
    let mut command = Command::new(peer("etcdutl-3.6"));
    command.args(["snapshot", "restore"]).arg(snapshot).arg("--data-dir").arg(data_dir);
    command.args(["--name", MEMBER, "--initial-cluster", &format!("{MEMBER}={PEER_URL}")]);
    command.args(["--initial-advertise-peer-urls", PEER_URL]);
    command
}

/// The name of all members in the benchmark.
pub(crate) const MEMBER: &str = "default";
/// The peer URL of restored members. Nothing connects to it in a single-member cluster.
pub(crate) const PEER_URL: &str = "http://127.0.0.1:2380";

/// The database file in a member's data directory.
pub(crate) fn database(data_dir: &Path) -> PathBuf {
    data_dir.join("member/snap/db")
}
