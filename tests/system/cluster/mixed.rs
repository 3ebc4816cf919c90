//! The bundled server and upstream's in one cluster, over TLS and under load. Each kind leads once,
//! answers the other's forwarded requests, and sends it a snapshot.

use super::{exists, options, put};
use holdfast_api::etcdserverpb as pb;
use holdfast_tests::accounts::Accounts;
use holdfast_tests::contents;
use holdfast_tests::etcd::{BUNDLED, Cluster, Etcd};
use holdfast_tests::pki::Pki;
use holdfast_tests::workload::{Workload, eventually, until};
use std::sync::Arc;

/// A member that was away for a hundred entries needs a snapshot.
const SHORT_LOG: [&str; 2] = ["--snapshot-count=50", "--snapshot-catchup-entries=10"];

async fn grant(member: &Etcd, ttl: i64) -> i64 {
    let request = pb::LeaseGrantRequest { ttl, id: 0 };
    eventually(async || member.client().lease().lease_grant(request).await).await.get_ref().id
}

/// The TTL after a keep-alive, and the lease's granted TTL and number of keys.
async fn renew(member: &Etcd, id: i64) -> (i64, i64, usize) {
    eventually(async || {
        let mut leases = member.client().lease();
        let stream = leases
            .lease_keep_alive(futures::stream::iter([pb::LeaseKeepAliveRequest { id }]))
            .await?;
        let renewed = stream.into_inner().message().await?.unwrap();
        let found = leases
            .lease_time_to_live(pb::LeaseTimeToLiveRequest { id, keys: true })
            .await?
            .into_inner();
        Ok::<_, tonic::Status>((renewed.ttl, found.granted_ttl, found.keys.len()))
    })
    .await
}

/// Kills `follower`, changes everything while it is away, and brings it back.
async fn fall_behind(
    cluster: &mut Cluster,
    load: &Workload,
    leader: usize,
    follower: usize,
    round: usize,
) {
    cluster.elect(leader).await;
    cluster.members[follower].kill().await;
    let (leading, name) = (&cluster.members[leader], format!("user-{leader}-{round}"));
    let (short, long) = (grant(leading, 2).await, grant(leading, 3_600).await);
    put(leading, &name, long).await;
    let options = Some(holdfast_api::authpb::UserAddOptions { no_password: true });
    let user = pb::AuthUserAddRequest { name: name.clone().into(), options, ..Default::default() };
    eventually(async || match leading.client().auth().user_add(user.clone()).await {
        Err(status) if !status.message().contains("already exists") => Err(status),
        _ => Ok(()),
    })
    .await;
    load.advance(300).await;
    eventually(async || contents::compact(&leading.client(), load.watched_revision()).await).await;
    let expired = pb::LeaseTimeToLiveRequest { id: short, keys: false };
    eventually(async || match leading.client().lease().lease_time_to_live(expired).await {
        Ok(found) if found.get_ref().granted_ttl == 0 => Ok(()),
        other => Err(other),
    })
    .await;
    cluster.members[follower].boot().await;
    let following = &cluster.members[follower];
    assert_eq!(
        (renew(following, long).await, renew(following, short).await),
        ((3_600, 3_600, 1), (0, 0, 0))
    );
    assert!(
        eventually(async || Accounts::read(&following.client()).await)
            .await
            .users
            .contains_key(name.as_bytes())
    );
    // The follower must have learned from the snapshot which key belongs to the lease.
    eventually(async || {
        let outcome =
            following.client().lease().lease_revoke(pb::LeaseRevokeRequest { id: long }).await;
        if exists(following, &name).await { Err(outcome) } else { Ok(()) }
    })
    .await;
}

async fn run(versions: [&str; 3]) {
    let mut cluster =
        Cluster::of(&options().with_tls(&Arc::new(Pki::new())).with_flags(&SHORT_LOG), &versions)
            .await;
    let load = Workload::start(cluster.members.iter().map(Etcd::client), 2);
    for (leader, follower) in [(0, 1), (1, 0)] {
        // On a busy machine another member may take the lead and send the snapshot.
        for round in 0.. {
            assert!(round < 10, "no snapshot was sent:\n{}", cluster.members[leader].log_tail());
            fall_behind(&mut cluster, &load, leader, follower, round).await;
            if cluster.members[leader].log().contains("sending database snapshot") {
                break;
            }
        }
        until("the snapshot is applied", || {
            cluster.members[follower].log().contains("applied snapshot")
        })
        .await;
    }
    for (leader, replaced) in [(0, 1), (1, 0)] {
        cluster.elect(leader).await;
        let id = cluster.members[replaced].id().await;
        cluster.members[replaced].kill().await;
        // When the last member of 3.5 is gone, the cluster's version rises and 3.5 can't return.
        let version =
            if replaced == 0 && versions[0] == "3.5" { "3.6" } else { versions[replaced] };
        cluster.replace(replaced, id, version).await;
    }
    for member in &mut cluster.members {
        member.kill().await;
    }
    cluster.members.iter_mut().for_each(Etcd::spawn);
    load.advance(100).await;
    let history = load.finish().await;
    eprintln!(
        "{versions:?}: {} calls answered, {} revisions, equal HashKV",
        history.calls.len() - history.failures(),
        history.watched_revision()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs upstream's etcd"]
async fn members_agree_with_etcd_3_5() {
    tokio::join!(run([BUNDLED, "3.5", "3.5"]), run(["3.5", BUNDLED, BUNDLED]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs upstream's etcd"]
async fn members_agree_with_etcd_3_6() {
    tokio::join!(run([BUNDLED, "3.6", "3.6"]), run(["3.6", BUNDLED, BUNDLED]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs upstream's etcd"]
async fn members_agree_with_etcd_3_7() {
    tokio::join!(run([BUNDLED, "3.7", "3.7"]), run(["3.7", BUNDLED, BUNDLED]));
}

/// Upstream's leader proposes its own compactions without a user.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs upstream's etcd"]
async fn automatic_compaction_of_an_upstream_leader_applies_with_authentication_on() {
    let flags = ["--auto-compaction-mode=periodic", "--auto-compaction-retention=1s"];
    let cluster = Cluster::of(
        &options().with_tls(&Arc::new(Pki::new())).with_flags(&flags),
        &["3.6", BUNDLED],
    )
    .await;
    cluster.elect(0).await;
    for command in ["user add root --no-password", "user grant-role root root", "auth enable"] {
        cluster.members[0].ctl(&command.split(' ').collect::<Vec<_>>());
    }
    put(&cluster.members[0], "key", 0).await;
    eventually(async || match contents::hashes(&cluster.client(), 0).await {
        Ok(hashes) if hashes.iter().all(|it| it.1 >= 2) => Ok(()),
        other => Err(other),
    })
    .await;
}
