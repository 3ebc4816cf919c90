//! Users and roles belong to the state, although no revision shows their changes.

use super::logged::*;
use super::recorded::{configured, plan};
use holdfast_peers::any_etcd;
use holdfast_tests::etcd::Etcd;
use holdfast_tests::site::Site;
use holdfast_tests::workload::eventually;

#[tokio::test]
async fn each_change_of_users_gets_a_snapshot() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk().with_short_timings());
    prepare(&site, &etcd).await;
    let _agent = active(&site).await;
    for (change, has_user) in [("add former --no-password", true), ("delete former", false)] {
        etcd.ctl(&Vec::from_iter(["user"].into_iter().chain(change.split(' '))));
        eventually(async || {
            let plan = configured(&site, &plan(&site, "")).await.out;
            (plan.contains("1 user") == has_user).then_some(()).ok_or(plan)
        })
        .await;
    }
}
