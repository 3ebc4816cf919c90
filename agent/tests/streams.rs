//! Tests of whole backups against a member whose stream fails: nothing is stored, and each fault
//! has its own error.

use crate::support::fake::{Fake, Fault};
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
    assert_eq!((state.failures, state.last_backup_ms), (6, 0));
    assert!(state.last_error.contains("not whole pages"));
}

/// For streams that stall. Other tests use long timeouts, because the machine may be busy.
const STALL: Duration = Duration::from_secs(1);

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
        let is_alarm =
            state.problems.alarms().any(|alarm| alarm.text.contains("no sound snapshot"));
        assert!(!is_alarm, "the member may recover by itself: {:?}", state.problems);
    }
}
