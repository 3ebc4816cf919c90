//! An agent of the last release and a new one share a vault. `make upgrade` names the released
//! binary in `HOLDFAST_RELEASED`; without it, both agents are new.

use super::logged::{State, prepare, put, reconfigure, write};
use super::running::Agent;
use holdfast_peers::any_etcd;
use holdfast_tests::etcd::Etcd;
use holdfast_tests::site::{Provider, Site};
use holdfast_tests::workload::eventually;
use std::path::{Path, PathBuf};

/// The key with which a site begins.
const OLD_KEY: (&str, u8) = ("first", 0x11);
const NEW_KEY: (&str, u8) = ("second", 0x22);

/// A machine with one version of the binary.
struct Node<'a> {
    program: &'a Path,
    site: &'a Site,
}

impl Node<'_> {
    /// Runs a command with the node's configuration, and gives its standard output.
    async fn succeed(&self, line: &str) -> String {
        let mut command = self.site.command_of(self.program, &Vec::from_iter(line.split(' ')));
        command.env("HOLDFAST_CONFIG", self.site.path("agent.yaml")).env("HOLDFAST_LOG", "warn");
        let output = tokio::process::Command::from(command).output().await.unwrap();
        let out = String::from_utf8_lossy(&output.stdout).into_owned();
        let err = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{} {line}:\n{out}{err}", self.program.display());
        out
    }
}

fn install_keys(nodes: &[Node<'_>], keys: &[(&'static str, u8)]) {
    for node in nodes {
        node.site.write_keys(&[Provider::Local("aesgcm", keys.to_vec())]);
    }
}

async fn back_up_in_turn(etcd: &Etcd, nodes: &[Node<'_>]) {
    for node in nodes {
        write(&etcd.client(), [put("turn", &node.program.to_string_lossy(), 0)]).await;
        node.succeed("backup").await;
    }
}

/// `first` writes the log until it hands over to `second`.
async fn prune_and_rotate(first: &Path, second: &Path) {
    let etcd = Etcd::start(any_etcd()).await;
    let site = Site::on_disk().with_short_timings();
    prepare(&site, &etcd).await;
    let oldest = site.snapshots().await[0]["number"].clone();
    reconfigure(&site, "last: 100", "last: 2");
    let other = site.neighbour();
    let nodes = [Node { program: first, site: &site }, Node { program: second, site: &other }];
    write(&etcd.client(), [put("before the log", "", 0)]).await;
    site.back_up().await;

    let mut writer = Agent::start_as(first, &site, &[]);
    writer.stored(write(&etcd.client(), [put("begun", "", 0)]).await).await;
    let mut standby = Agent::start_as(second, &other, &[]);
    standby.logged("Standby").await;
    let early = write(&etcd.client(), [put("logged", "early", 0)]).await;
    writer.stored(write(&etcd.client(), [put("logged", "late", 0)]).await).await;
    back_up_in_turn(&etcd, &nodes).await;
    let is_pruned = async || site.snapshots().await.iter().all(|one| one["number"] != oldest);
    eventually(async || is_pruned().await.then_some(()).ok_or("no agent prunes")).await;

    // Kubernetes' order. The new agent wraps the data keys of both.
    install_keys(&nodes, &[OLD_KEY, NEW_KEY]);
    install_keys(&nodes, &[NEW_KEY, OLD_KEY]);
    eventually(async || {
        back_up_in_turn(&etcd, &nodes).await;
        let keys = site.succeed(&site.on_vault(&["vault", "keys"])).await.out;
        keys.contains("not needed").then_some(()).ok_or(keys)
    })
    .await;
    install_keys(&nodes, &[NEW_KEY]);
    back_up_in_turn(&etcd, &nodes).await;

    writer.signal("TERM");
    writer.ended().await;
    standby.stored(write(&etcd.client(), [put("handed over", "", 0)]).await).await;
    standby.signal("TERM");
    standby.ended().await;
    for node in &nodes {
        node.succeed("vault prune --grace=0s").await;
    }
    for node in &nodes {
        node.succeed("vault check").await;
        assert_eq!(node.succeed(&format!("get logged --revision={early}")).await, "early");
    }
    State::of(&etcd).await.assert_restored(&site, &[]).await;
}

#[tokio::test]
async fn agents_of_two_versions_prune_and_rotate_the_key_in_both_roles() {
    let new = holdfast_peers::holdfast();
    match std::env::var_os("HOLDFAST_RELEASED").map(PathBuf::from) {
        Some(old) => {
            prune_and_rotate(&old, &new).await;
            prune_and_rotate(&new, &old).await;
        }
        None => prune_and_rotate(&new, &new).await,
    }
}
