//! A member with data starts beside members that have founded its cluster again, or that lag.

use super::{exists, options, put};
use holdfast_api::etcdserverpb::CompactionRequest;
use holdfast_tests::etcd::{BUNDLED, Cluster, Etcd};
use holdfast_tests::workload::until;

/// The first two members have the key `new`. The third is stopped, and has the key `old`.
async fn founded_again(version: &str) -> Cluster {
    let mut cluster = Cluster::of(&options(), &[version, version, BUNDLED]).await;
    put(&cluster.members[2], "old", 0).await;
    cluster.members[2].stop().await;
    let founders = &mut cluster.members[..2];
    for founder in founders.iter_mut() {
        founder.kill().await;
        std::fs::remove_dir_all(founder.data_dir()).unwrap();
    }
    founders.iter_mut().for_each(Etcd::spawn);
    put(&founders[0], "new", 0).await;
    cluster
}

async fn start_isolated(survivor: &mut Etcd) {
    survivor.spawn();
    until("it is isolated", || survivor.log().contains("lack this member's history")).await;
}

async fn both_histories_stay_whole(version: &str) {
    let mut cluster = founded_again(version).await;
    let [first, second, survivor] = &mut cluster.members[..] else { unreachable!() };
    // The hashes cannot be compared after this.
    first.client().kv().compact(CompactionRequest { revision: 2, physical: true }).await.unwrap();
    start_isolated(survivor).await;
    for _ in 0..20 {
        put(first, "new", 0).await;
    }
    assert!(exists(second, "new").await && !exists(second, "old").await);
    for member in [&mut *survivor, first, second] {
        member.kill().await;
    }
    survivor.flags().push("--force-new-cluster".to_owned());
    survivor.boot().await;
    assert!(exists(survivor, "old").await && !exists(survivor, "new").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survivor_stays_out_of_a_cluster_that_was_founded_again() {
    both_histories_stay_whole(BUNDLED).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs upstream's etcd"]
async fn survivor_stays_out_of_a_cluster_that_upstream_founded_again() {
    for version in ["3.5", "3.6"] {
        both_histories_stay_whole(version).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survivor_forms_no_quorum_with_one_founder() {
    let mut cluster = founded_again(BUNDLED).await;
    cluster.members[1].kill().await;
    start_isolated(&mut cluster.members[2]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_forms_a_quorum_with_a_peer_that_missed_its_first_start() {
    let mut cluster = founded_again(BUNDLED).await;
    let [first, lagging, late] = &mut cluster.members[..] else { unreachable!() };
    lagging.stop().await;
    std::fs::remove_dir_all(late.data_dir()).unwrap();
    late.boot().await;
    put(late, "later", 0).await;
    first.kill().await;
    late.stop().await;
    lagging.spawn();
    late.boot().await;
    assert!(exists(lagging, "later").await);
}
