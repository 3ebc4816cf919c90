//! Members that have lost their data start beside a member that has data.

use super::{exists, options, put};
use holdfast_tests::etcd::Cluster;
use holdfast_tests::workload::until;

const WAITING: &str = "waiting to found the cluster";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn founders_wait_while_a_peer_serves_another_cluster() {
    for flag in ["--initial-cluster-token=other", "--force-new-cluster"] {
        let mut cluster = Cluster::start(options(), 3).await;
        for member in &mut cluster.members {
            member.kill().await;
        }
        let (other, founders) = cluster.members.split_first_mut().unwrap();
        if flag.contains("token") {
            std::fs::remove_dir_all(other.data_dir()).unwrap();
        }
        let (usual, alone) = (other.flags().clone(), other.peer_url());
        other.flags().extend([flag.to_owned(), format!("--initial-cluster=m1={alone}")]);
        other.boot().await;
        for founder in founders {
            std::fs::remove_dir_all(founder.data_dir()).unwrap();
            founder.spawn();
            until("it waits", || founder.log().contains(WAITING)).await;
            assert!(!founder.database().exists());
        }

        other.kill().await;
        std::fs::remove_dir_all(other.data_dir()).unwrap();
        *other.flags() = usual;
        other.boot().await;
        put(&cluster.members[1], "together", 0).await;
        assert!(exists(&cluster.members[2], "together").await);
    }
}
