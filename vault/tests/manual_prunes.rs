//! A prune by hand: the agent's retention policy, which the vault stores as the default, and clocks
//! that differ.

use crate::support::{Etcd, ManualClock, memory, options, options_with, over, small_snapshot};
use holdfast_policies::clocks::Agreement;
use holdfast_policies::retention::RetentionPolicy;
use holdfast_vault::init::VaultOptions;
use holdfast_vault::prune::{AgentPolicy, PruneOptions};
use holdfast_vault::snapshot::Summary;
use holdfast_vault::store::faults::Clocked;
use holdfast_vault::vault::Vault;
use object_store::memory::InMemory;
use std::sync::Arc;
use std::time::Duration;

async fn back_up(vault: &mut Vault, etcd: &mut Etcd) -> Summary {
    etcd.put("k", 100);
    small_snapshot(vault, etcd).await
}

fn keeping(daily: u32) -> AgentPolicy {
    AgentPolicy {
        interval: None,
        retention: RetentionPolicy { daily, ..RetentionPolicy::default() },
        zone: "Asia/Kolkata".parse().unwrap(),
        grace: Duration::from_secs(7_200),
    }
}

#[tokio::test]
async fn the_agents_policy_is_kept_until_an_agent_stores_another() {
    let inner = memory();
    let mut etcd = Etcd::new();
    let mut by_hand = Vault::init(over(inner.clone()), options(1)).await.unwrap();
    back_up(&mut by_hand, &mut etcd).await;
    assert_eq!(by_hand.agent_policy(), None, "no agent has written yet");
    for daily in [30, 9] {
        let agent =
            VaultOptions { agent_policy: Some(keeping(daily)), ..options(100 + u64::from(daily)) };
        let mut agent = Vault::open(over(inner.clone()), agent).await.unwrap();
        back_up(&mut agent, &mut etcd).await;
        // Commits of other writers copy the policy.
        by_hand.refresh().await.unwrap();
        let number = back_up(&mut by_hand, &mut etcd).await.number;
        by_hand.pin(number, "to see", 0).await.unwrap();
        let seen = Vault::open(over(inner.clone()), options(3)).await.unwrap();
        assert_eq!(seen.agent_policy(), Some(keeping(daily)));
    }
}

#[tokio::test]
async fn no_grace_deletes_at_once_although_the_stores_clock_has_whole_seconds() {
    let second_ms = 1_750_000_000_000;
    for (grace_ms, deletes) in [(0, true), (1, false)] {
        let inner = Arc::new(Clocked::new(memory(), ManualClock::new(second_ms)));
        let options = options_with(1, ManualClock::new(second_ms + 870));
        let (mut vault, mut etcd) = (Vault::init(over(inner), options).await.unwrap(), Etcd::new());
        for _ in 0..3 {
            back_up(&mut vault, &mut etcd).await;
        }
        let pruning = crate::support::prune_all_but_newest(Duration::from_millis(grace_ms));
        let condemned = vault.prune(&pruning).await.unwrap().condemned;
        let swept = vault.prune(&pruning).await.unwrap().swept;
        assert!(condemned >= 2);
        assert_eq!(swept, if deletes { condemned } else { 0 }, "{grace_ms}");
    }
}

#[tokio::test]
async fn clock_differences_are_reported_and_large_ones_stop_a_prune() {
    let start_ms = 1_750_000_000_000;
    for (ahead_minutes, reported, stopped) in
        [(0, false, false), (-5, true, false), (11, true, true)]
    {
        let store_clock = ManualClock::new(start_ms);
        let inner = Arc::new(Clocked::new(Arc::new(InMemory::new()), store_clock));
        let clock = ManualClock::new(start_ms + ahead_minutes * 60_000);
        let mut vault = Vault::init(over(inner), options_with(1, clock)).await.unwrap();
        let summary = back_up(&mut vault, &mut Etcd::new()).await;
        let agree = summary.clocks.agreement() == Agreement::Agree;
        assert_eq!(!agree, reported, "{ahead_minutes}: {:?}", summary.clocks);
        let pruning = PruneOptions::new(RetentionPolicy::default());
        let report = vault.prune(&pruning).await.unwrap();
        assert_eq!(report.skew.is_some(), reported, "{ahead_minutes}: {report:?}");
        assert_eq!(report.stopped.is_some(), stopped, "{ahead_minutes}: {report:?}");
    }
}
