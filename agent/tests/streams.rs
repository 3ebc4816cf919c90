//! Tests of whole rounds against a member whose stream fails: nothing is stored, and each fault has
//! its own error.

use crate::support::fake::{ChangesFault, Fake, Fault};
use crate::support::{Site, database, parts};
use holdfast_agent::daemon::run::{AgentError, once};
use holdfast_agent::report::state::AgentState;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc;

#[tokio::test(flavor = "multi_thread")]
async fn no_faulty_snapshot_stream_is_stored() {
    let (site, database) = (Site::new().await, database());
    for (fault, says) in [
        (Fault::Cut, "cut after"),
        (Fault::Fail, "disk gone"),
        (Fault::Stall, "stalled"),
        (Fault::Empty, "stalled"),
        (Fault::Flip, "SHA-256"),
        (Fault::NoDigest, "not whole pages"),
    ] {
        let (fake, url) = Fake::start(database.clone(), fault).await;
        let (_terminate, signals) = mpsc::channel(1);
        let mut config = site.config(&url, "");
        if says == "stalled" {
            config.etcd.stall_timeout = STALL;
        }
        let error = once(config, parts(), signals).await.unwrap_err();
        let AgentError::Job { reason, .. } = &error else { panic!("{fault:?}: {error}") };
        assert!(reason.contains(says), "{fault:?}: {reason}");
        assert_eq!(fake.streams.load(Ordering::SeqCst), 1);
        let vault = site.open().await;
        assert_eq!((vault.snapshots().len(), vault.head().number), (0, 1), "{fault:?}");
    }
    let state = AgentState::load(&site.path("state")).unwrap();
    assert_eq!((state.failures, state.last_round_ms), (6, 0));
    assert!(state.last_error.contains("not whole pages"));
}

/// For streams that stall. Other tests use long timeouts, because the machine may be busy.
const STALL: Duration = Duration::from_secs(1);

/// The member offers changes. The round before read the whole database, so changes are asked for.
#[tokio::test(flavor = "multi_thread")]
async fn no_faulty_stream_of_changes_is_stored() {
    let site = Site::new().await;
    let (fake, url) = Fake::start(database(), Fault::None).await;
    let round = async |stall, whole| {
        let (_terminate, signals) = mpsc::channel(1);
        let mut config = site.config(&url, "prune: {enabled: false}\n");
        (config.etcd.stall_timeout, config.etcd.snapshot_timeout) = (stall, whole);
        once(config, parts(), signals).await
    };
    let long = Duration::from_secs(600);
    let mut rounds = 0;
    for (fault, stall, whole, says) in [
        (ChangesFault::Silence, STALL, long, "stalled: nothing for 1 s after 0 bytes"),
        (ChangesFault::Stall, STALL, long, "stalled: nothing for 1 s after"),
        (ChangesFault::Trickle, long, Duration::from_secs(2), "took more than 2 s"),
        (ChangesFault::Cut, long, long, "cut after"),
        (ChangesFault::Fail, long, long, "disk gone"),
        (ChangesFault::Flip, long, long, "SHA-256"),
    ] {
        // After a failed round, the next one reads the whole database.
        fake.set_changes(ChangesFault::Stall);
        round(long, long).await.unwrap();
        rounds += 1;
        assert_eq!(fake.streams.load(Ordering::SeqCst), rounds, "{fault:?}");
        assert_eq!(fake.asked.load(Ordering::SeqCst), rounds - 1, "{fault:?}");
        fake.set_changes(fault);
        let before = crate::support::files(&site.path("vault"));
        let error = round(stall, whole).await.unwrap_err();
        let AgentError::Job { reason, .. } = &error else { panic!("{fault:?}: {error}") };
        assert!(reason.contains("stream of changes") && reason.contains(says), "{reason}");
        assert_eq!(fake.asked.load(Ordering::SeqCst), rounds, "{fault:?}");
        assert_eq!(fake.streams.load(Ordering::SeqCst), rounds, "{fault:?}: not in this round");
        assert_eq!(crate::support::files(&site.path("vault")), before, "{fault:?}");
    }
}

/// The follower is preferred. It answers its status but sends half a database, like a member that
/// defragments or whose disk fails.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_whose_stream_fails_is_skipped_and_asked_last_later() {
    for fault in [Fault::Stall, Fault::Cut, Fault::Fail, Fault::Flip] {
        let site = Site::new().await;
        let (follower, one) = Fake::start_as(2, database(), fault).await;
        let (leader, other) = Fake::start(database(), Fault::None).await;
        let streams = || [&follower, &leader].map(|fake| fake.streams.load(Ordering::SeqCst));
        for expected in [[1, 1], [1, 2]] {
            let (_terminate, signals) = mpsc::channel(1);
            let mut config = site.config(&format!("{one},{other}"), "prune: {enabled: false}\n");
            if fault == Fault::Stall {
                // The limit also holds for the sound member, which first hashes its database.
                config.etcd.stall_timeout = 8 * STALL;
            }
            once(config, parts(), signals).await.unwrap();
            assert_eq!(streams(), expected, "{fault:?}");
        }
        let state = AgentState::load(&site.path("state")).unwrap();
        let failed = &state.failed_members;
        assert!(failed.len() == 1 && failed[0].is(2) && !failed[0].damaged, "{failed:?}");
        assert!(failed[0].endpoint == one && !failed[0].reason.is_empty(), "{failed:?}");
        let is_alarm = state.alarms.iter().any(|alarm| alarm.text.contains("no sound snapshot"));
        assert!(!is_alarm, "the member may recover by itself: {:?}", state.alarms);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_same_round_reads_everything_if_changes_are_not_offered() {
    let site = Site::new().await;
    let (fake, url) = Fake::start(database(), Fault::None).await;
    for (rounds, fault) in [
        ChangesFault::Unknown,
        ChangesFault::UnknownBehindHeaders,
        ChangesFault::Busy,
        ChangesFault::Overtaken,
    ]
    .iter()
    .enumerate()
    {
        fake.set_changes(*fault);
        let (_terminate, signals) = mpsc::channel(1);
        let config = site.config(&url, "prune: {enabled: false}\n");
        once(config, parts(), signals).await.unwrap();
        assert_eq!(
            fake.asked.load(Ordering::SeqCst),
            rounds,
            "the first round has no earlier snapshot"
        );
        assert_eq!(fake.streams.load(Ordering::SeqCst), rounds + 1, "{fault:?}");
        assert_eq!(site.open().await.snapshots().len(), rounds + 1, "{fault:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_different_hash_is_an_alarm_and_the_snapshot_is_kept() {
    let site = Site::new().await;
    let (_, url) = Fake::start(database(), Fault::None).await;
    let (_terminate, signals) = mpsc::channel(1);
    once(site.config(&url, ""), parts(), signals).await.unwrap();
    let mut vault = site.open().await;
    let entry = vault.snapshots().pop().unwrap();
    let facts = vault.reader(entry.number).await.unwrap().facts();
    assert_eq!(facts.hash_kv.unwrap().hash, 0xdead_beef);
    assert_ne!(facts.restored_hash_kv.unwrap().hash, 0xdead_beef);
    assert!(facts.kubernetes && facts.encryption_key_ids.contains(&"aescbc:v1:key1".to_owned()));
    let state = AgentState::load(&site.path("state")).unwrap();
    assert!(state.alarms[0].text.contains("deadbeef"), "{:?}", state.alarms);
    assert_eq!(state.witness, Some(vault.witness()));
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_is_not_asked_while_the_store_is_unreachable() {
    let site = Site::new().await;
    let (fake, url) = Fake::start(database(), Fault::None).await;
    std::fs::rename(site.path("vault"), site.path("elsewhere")).unwrap();
    let (_terminate, signals) = mpsc::channel(1);
    once(site.config(&url, ""), parts(), signals).await.unwrap_err();
    assert_eq!(fake.streams.load(Ordering::SeqCst), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn another_vault_at_the_same_address_is_refused_with_advice() {
    let (site, other) = (Site::new().await, Site::new().await);
    let (_, url) = Fake::start(database(), Fault::None).await;
    let (_terminate, signals) = mpsc::channel(1);
    once(site.config(&url, ""), parts(), signals).await.unwrap();
    std::fs::rename(site.path("vault"), site.path("elsewhere")).unwrap();
    std::fs::rename(other.path("vault"), site.path("vault")).unwrap();
    let (_terminate, signals) = mpsc::channel(1);
    let error = once(site.config(&url, ""), parts(), signals).await.unwrap_err().to_string();
    assert!(
        error.contains("its disk is mounted") && error.contains("remove agent.json"),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_was_rolled_back_is_not_written_to() {
    let site = Site::new().await;
    let (_, url) = Fake::start(database(), Fault::None).await;
    let config = || site.config(&url, "prune: {enabled: false}\n");
    let (_terminate, signals) = mpsc::channel(1);
    once(config(), parts(), signals).await.unwrap();
    let number = site.open().await.head().number;
    for path in crate::support::files(&site.path("vault")) {
        if path.ends_with(format!("commit/0/{number:020}")) {
            std::fs::remove_file(path).unwrap();
        }
    }
    let before = crate::support::files(&site.path("vault"));
    let (_terminate, signals) = mpsc::channel(1);
    let error = once(config(), parts(), signals).await.unwrap_err();
    assert!(error.to_string().contains("rolled back"), "{error}");
    assert_eq!(crate::support::files(&site.path("vault")), before, "nothing was added");
    let state = AgentState::load(&site.path("state")).unwrap();
    assert_eq!(state.witness.unwrap().number, number);
    assert!(!state.alarms.is_empty());
}
