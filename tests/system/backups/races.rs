//! Two agents with one vault and one member. Each snapshot has the member's data at its revision.

use crate::backups::proxy::{Proxy, Trouble};
use crate::backups::steps::{
    LoggedBackup, another_agent, assert_restores_to, one_backup, site_for, write,
};
use crate::checks::State;
use holdfast_tests::etcd::{BUNDLED, Etcd};
use holdfast_tests::site::Site;

/// Numbers and revisions of the snapshots after the first `known` ones.
async fn added(site: &Site, known: usize) -> Vec<(u64, i64)> {
    let all = site.snapshots().await;
    let figure = |entry: &serde_json::Value| {
        (entry["number"].as_u64().unwrap(), entry["revision"].as_i64().unwrap())
    };
    all[known..].iter().map(figure).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_that_is_overtaken_stores_no_older_snapshot() {
    let etcd = Etcd::start(BUNDLED).await;
    let (client, site) = (etcd.client(), site_for(&etcd).await);
    write(&client, 300, 1..2).await;
    let proxy = Proxy::start(&etcd.endpoint()).await;
    let slow = another_agent(&site, &etcd, "slow", &proxy.endpoint());
    let quick = another_agent(&site, &etcd, "quick", &etcd.endpoint());
    for agent in [&slow, &quick] {
        assert!(one_backup(&site, agent).await.succeeded);
    }
    write(&client, 300, 2..3).await;
    proxy.cause(Trouble::Hold);
    let (loser, (winner, won)) = tokio::join!(one_backup(&site, &slow), async {
        proxy.wait_for_hold().await;
        write(&client, 300, 3..4).await;
        let won = State::read(&client).await.unwrap();
        let winner = one_backup(&site, &quick).await;
        proxy.release();
        (winner, won)
    });
    let winner = LoggedBackup::of(&winner);
    assert!(winner.hash_equal && winner.alarms == 0, "{winner:?}");
    assert!(!loser.succeeded && loser.err.contains("behind the vault"), "{}", loser.err);
    let added = added(&site, 2).await;
    assert!(matches!(added[..], [(_, revision)] if revision == won.contents.revision), "{added:?}");
    assert_restores_to(&site, None, &won, "winner").await;
    for (version, agent, name) in [(5, &slow, "slow"), (6, &quick, "quick")] {
        write(&client, 20, version..version + 1).await;
        let state = State::read(&client).await.unwrap();
        let backup = LoggedBackup::of(&one_backup(&site, agent).await);
        assert!(backup.hash_equal && backup.alarms == 0, "{name}: {backup:?}");
        assert_restores_to(&site, None, &state, name).await;
    }
}

/// Neither agent is delayed. In any order, both backups succeed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_simultaneous_backups_both_succeed() {
    let etcd = Etcd::start(BUNDLED).await;
    let (client, site) = (etcd.client(), site_for(&etcd).await);
    write(&client, 200, 1..2).await;
    let agents = ["one", "two"].map(|name| another_agent(&site, &etcd, name, &etcd.endpoint()));
    for agent in &agents {
        assert!(one_backup(&site, agent).await.succeeded);
    }
    let (mut known, mut stored) = (2, 0);
    for version in 2..6 {
        write(&client, 200, version..version + 1).await;
        let state = State::read(&client).await.unwrap();
        let (one, two) = tokio::join!(one_backup(&site, &agents[0]), one_backup(&site, &agents[1]));
        for output in [&one, &two] {
            assert!(output.succeeded, "{}", output.err);
            let backup = LoggedBackup::of(output);
            assert!(backup.alarms == 0 && backup.records > 0, "{backup:?}");
        }
        let added = added(&site, known).await;
        assert!(
            matches!(added.len(), 1 | 2),
            "one may find the other's snapshot as new as its own: {added:?}"
        );
        known += added.len();
        stored += added.len();
        for (number, revision) in added {
            assert_eq!(revision, state.contents.revision);
            let name = format!("restored-{number}");
            assert_restores_to(&site, Some(number), &state, &name).await;
        }
    }
    assert!(stored >= 4, "each backup stored at least one");
}
