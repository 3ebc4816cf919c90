//! Tests that a later backup, also of another process, verifies what was stored and not read back.

use crate::support::fake::{Fake, Fault};
use crate::support::{Site, database, eventually, files, parts};
use holdfast_agent::daemon::cycle::Job;
use holdfast_agent::daemon::run::{AgentError, once};
use holdfast_agent::report::state::AgentState;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc;

fn state(site: &Site) -> AgentState {
    AgentState::load(&site.path("state")).unwrap()
}

/// One backup of a process of its own.
async fn backup(site: &Site, url: &str) -> Result<(), AgentError> {
    let (_terminate, signals) = mpsc::channel(1);
    once(site.config(url, ""), parts(), signals).await.map(|_| ())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_records_the_unverified_commit_before_it_stores_anything() {
    let site = Site::new().await;
    let next = site.open().await.head().number + 1;
    let (fake, url) = Fake::start(database(), Fault::Stall).await;
    let mut config = site.config(&url, "");
    config.etcd.stall_timeout = Duration::from_secs(600);
    let (terminate, signals) = mpsc::channel(1);
    let running = once(config, parts(), signals);
    let watching = async {
        eventually("the stream", || fake.streams.load(Ordering::SeqCst) > 0).await;
        assert_eq!(state(&site).unverified_from, Some(next));
        terminate.send(()).await.unwrap();
    };
    let (left, ()) = tokio::join!(running, watching);
    let left = left.unwrap_err();
    assert!(matches!(left, AgentError::Interrupted(Job::Backup)), "{left}");
    assert_eq!(state(&site).unverified_from, Some(next));
}

/// Without the recorded commit, the next backup would read back only its own objects.
#[tokio::test(flavor = "multi_thread")]
async fn the_next_backup_verifies_what_an_earlier_one_did_not() {
    let site = Site::new().await;
    let (_, url) = Fake::start(database(), Fault::None).await;
    backup(&site, &url).await.unwrap();
    let first = state(&site);
    assert_eq!(first.unverified_from, None);
    let number = first.snapshot.as_ref().unwrap().number;

    // The state after a SIGKILL between the commit and the verification, and a store that changed a
    // byte.
    AgentState { unverified_from: Some(number), ..first }.save(&site.path("state")).unwrap();
    let segments = files(&site.path("vault"));
    let is_segment = |path: &&std::path::PathBuf| path.to_string_lossy().contains("/seg/");
    let segment = segments.iter().find(is_segment).unwrap();
    let mut bytes = std::fs::read(segment).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(segment, bytes).unwrap();

    let error = backup(&site, &url).await.unwrap_err().to_string();
    assert!(error.contains("other bytes in the store"), "{error}");
    let after = state(&site);
    assert_eq!(after.damaged.len(), 1, "{after:?}");
    assert_eq!(
        after.unverified_from,
        Some(number + 1),
        "the damaged snapshot is recorded, later ones are still unverified"
    );

    // The next backup stores the content again and verifies it.
    backup(&site, &url).await.unwrap();
    let after = state(&site);
    assert_eq!(after.unverified_from, None, "{after:?}");
    assert!(after.damaged.iter().all(|one| one.repaired), "{after:?}");
}
