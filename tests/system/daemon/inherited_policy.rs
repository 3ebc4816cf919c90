//! An agent without a retention policy follows the policy that the vault records.

use super::logged::{active, prepare, printed, reconfigure};
use super::running::{cluster, configure};
use super::trust::open;
use holdfast_vault::access::Inherited;
use holdfast_vault::proto;
use holdfast_vault::prune::AgentPolicy;

const RETENTION: &str = "retention:\n  last: 100\n";
const DAY_MS: i64 = 86_400_000;

#[tokio::test]
async fn a_further_agent_deletes_nothing_that_the_recorded_policy_keeps() {
    let (_etcd, site) = cluster(1).await;
    site.init().await;
    let further = site.neighbour();
    reconfigure(&further, RETENTION, "");
    configure(&site, "prune: {grace: 9d}\nschedule: {timeZone: Europe/Berlin}\n", "");
    site.back_up().await;
    let recorded = open(&site, None).await.agent_policy().unwrap();
    for _ in 0..26 {
        further.back_up().await;
    }
    assert_eq!(site.snapshots().await.len(), 27);
    assert_eq!(open(&site, None).await.agent_policy().unwrap(), recorded);
    configure(&further, "prune: {grace: 2h}\n", "");
    further.back_up().await;
    let changed = open(&site, None).await.agent_policy().unwrap();
    assert_eq!((changed.retention.last, changed.grace.as_secs()), (100, 7200));
}

#[tokio::test]
async fn a_running_agent_follows_a_changed_policy_and_only_a_longer_window() {
    let (etcd, site) = cluster(1).await;
    prepare(&site, &etcd).await;
    let further = site.neighbour();
    reconfigure(&further, RETENTION, "");
    reconfigure(&site, "recoveryPoint: 1s", "recoveryPoint: 1s\n  window: 3d");
    let mut first = active(&site).await;
    first.signal("TERM");
    first.ended().await;
    let recorded = async || {
        let vault = open(&site, None).await;
        let window_ms = vault.head().revision_log.as_ref().unwrap().window_ms;
        (vault.agent_policy().unwrap().retention.last, window_ms)
    };
    let mut second = active(&further).await;
    assert_eq!(recorded().await, (100, 3 * DAY_MS));
    reconfigure(&site, "last: 100", "last: 200");
    site.back_up().await;
    further.back_up().await;
    assert_eq!(recorded().await, (200, 3 * DAY_MS));
    second.signal("TERM");
    second.ended().await;
    printed(&site, "vault prune --keep-last 1 --keep-log 1h").await;
    let _again = active(&further).await;
    assert!(recorded().await.1 >= DAY_MS);
}

#[test]
fn the_default_of_earlier_releases_gains_the_rule_last() {
    let own = AgentPolicy::default().to_proto();
    let earlier = proto::AgentPolicy { last: 0, ..own.clone() };
    let all = Inherited { retention: true, zone: true, grace: true };
    assert_eq!(
        all.apply(&own, &proto::Commit { agent_policy: Some(earlier), ..Default::default() }),
        own
    );
}
