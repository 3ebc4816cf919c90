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
        wait_for_user(&site, has_user).await;
    }
}

#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn the_last_user_of_etcd_3_4_is_missed_also_if_it_went_while_the_agent_was_stopped() {
    let (etcd, site) = (Etcd::start("3.4").await, Site::on_disk().with_short_timings());
    etcd.ctl(&["user", "add", "former", "--no-password"]);
    prepare(&site, &etcd).await;
    etcd.ctl(&["user", "delete", "former"]);
    let _agent = active(&site).await;
    wait_for_user(&site, false).await;
}

async fn wait_for_user(site: &Site, has_user: bool) {
    eventually(async || {
        let plan = configured(site, &plan(site, "-v")).await.out;
        (plan.contains("1 user") == has_user).then_some(()).ok_or(plan)
    })
    .await;
}
