//! Compares clusters of the bundled server and of etcd 3.6: puts on three members, the failover
//! after the leader is killed, and the time that an empty member needs to receive the store.

use crate::Setup;
use crate::cluster::{MEMBER, upstream_restore};
use crate::figures::{self, Result, against, median_of, ratio};
use crate::load::CLUSTER_LOADS;
use crate::member::{Member, SIDES, Side};
use crate::server::{Scale, run_loads};
use holdfast_api::client::{Client, ClientConfig};
use holdfast_api::etcdserverpb as pb;
use holdfast_restore::server::{Server, ServerSpec};
use holdfast_tests::crowd::anonymous_bytes;
use holdfast_tests::etcd::run;
use holdfast_tests::workload::eventually;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// A put that was sent to the dead leader is never answered, so the client tries again this soon.
const ATTEMPT: Duration = Duration::from_millis(50);

/// Measures and prints everything.
pub(crate) async fn compare(setup: &Setup, store: &Path, scale: Scale) -> Result<()> {
    let mut clusters = Vec::new();
    for side in SIDES {
        clusters.push(three_members(setup, side).await?);
    }
    let [mut failovers, mut transfers, mut memory] = <[[Vec<f64>; 2]; 3]>::default();
    let turns = |runs| (0..runs).flat_map(|round: usize| [round % 2, 1 - round % 2]);
    // Election timeouts are random, so this needs more runs.
    for side in turns(2 * scale.runs + 1) {
        failovers[side].push(failover(&mut clusters[side]).await?);
    }
    run_loads("Load tests on three members", &CLUSTER_LOADS, clusters, scale).await?;
    let mut leaders = Vec::new();
    for side in SIDES {
        leaders.push(restored_leader(setup, side, store).await?);
    }
    for side in turns(scale.runs) {
        let (seconds, bytes) =
            catch_up(setup, SIDES[side], &leaders[side].0, &leaders[side].1).await?;
        transfers[side].push(seconds);
        memory[side].push(ratio(bytes, 1 << 20));
    }
    for (leader, _) in leaders {
        leader.remove().await?;
    }
    let row = |what: &str, sides: [Vec<f64>; 2], unit: &str, bound| {
        let [theirs, ours] = sides.map(|runs| median_of(&runs));
        [
            what.to_owned(),
            format!("{theirs:.2} {unit}"),
            format!("{ours:.2} {unit}"),
            against(ours / theirs, Some(bound)),
        ]
    };
    let rows = [
        row("first put after kill -9 of the leader", failovers, "s", 1.0),
        row("an empty member receives the store", transfers, "s", 1.0 / 1.5),
        row("its RssAnon afterwards", memory, "MiB", 0.5),
    ];
    figures::print("Failover and catching up", ["", "etcd 3.6", "bundled", "ratio"], &rows);
    Ok(())
}

async fn three_members(setup: &Setup, side: Side) -> Result<Vec<Member>> {
    let specs = ["m1", "m2", "m3"]
        .map(|name| ServerSpec { name: name.to_owned(), ..Member::spec(setup, side, name, &[]) });
    let all = specs.each_ref().map(|spec| format!("{}={}", spec.name, spec.peer_url())).join(",");
    futures::future::try_join_all(
        specs.map(|spec| Member::boot(ServerSpec { initial_cluster: all.clone(), ..spec })),
    )
    .await
}

async fn put(client: &Client) -> Result<i64> {
    let answer =
        client.kv().put(pb::PutRequest { key: "probe".into(), ..Default::default() }).await?;
    Ok(answer.into_inner().header.map_or(0, |header| header.revision))
}

async fn failover(members: &mut Vec<Member>) -> Result<f64> {
    let mut leader = 0;
    for (at, member) in members.iter().enumerate() {
        put(&member.client()?).await?;
        let status = member.client()?.members()[0].status().await?;
        if status.header.is_some_and(|header| header.member_id == status.leader) {
            leader = at;
        }
    }
    let (leader, client) = (members.remove(leader), members[0].client()?);
    let began = Instant::now();
    let spec = leader.kill().await;
    eventually(async || timeout(ATTEMPT, put(&client)).await?).await;
    let took = began.elapsed();
    members.push(Member::boot(spec).await?);
    Ok(took.as_secs_f64())
}

/// A single member with the store, and its peer URL.
async fn restored_leader(setup: &Setup, side: Side, store: &Path) -> Result<(Member, String)> {
    let spec = Member::spec(setup, side, "leader", &[]);
    run(&mut upstream_restore(store, &spec.data_dir));
    let (url, leader) = (spec.peer_url(), Member::boot(spec).await?);
    let id = leader.client()?.members()[0].status().await?.leader;
    leader
        .client()?
        .cluster()
        .member_update(pb::MemberUpdateRequest { id, peer_urls: vec![url.clone()] })
        .await?;
    Ok((leader, url))
}

/// The seconds from a learner's start until it serves the leader's last write, and its memory.
async fn catch_up(setup: &Setup, side: Side, leader: &Member, url: &str) -> Result<(f64, u64)> {
    let mut spec =
        ServerSpec { name: "new".to_owned(), joins: true, ..Member::spec(setup, side, "new", &[]) };
    spec.initial_cluster = format!("{MEMBER}={url},new={}", spec.peer_url());
    let (client, learner) =
        (leader.client()?, Client::lazy(ClientConfig::new([spec.client_url()]))?);
    let add = pb::MemberAddRequest { peer_urls: vec![spec.peer_url()], is_learner: true };
    let id = client.cluster().member_add(add).await?.into_inner().member.map_or(0, |it| it.id);
    let read = pb::RangeRequest {
        key: "probe".into(),
        serializable: true,
        revision: put(&client).await?,
        ..Default::default()
    };
    run(&mut Command::new("sync"));
    let server = Server::start(spec.clone())?;
    eventually(async || learner.kv().range(read.clone()).await).await;
    let figures = (server.started().elapsed().as_secs_f64(), anonymous_bytes(server.id())?);
    server.kill().await;
    client.cluster().member_remove(pb::MemberRemoveRequest { id }).await?;
    std::fs::remove_dir_all(spec.data_dir)?;
    Ok(figures)
}
