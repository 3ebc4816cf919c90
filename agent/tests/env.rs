//! A backup takes its time, its randomness and its store from the `Env`, and from nowhere else.

use crate::support::fake::{Fake, Fault};
use crate::support::{Site, database, parts};
use holdfast_agent::Env;
use holdfast_agent::context::Context;
use holdfast_agent::daemon::cycle::Job;
use holdfast_agent::daemon::jobs::Worker;
use holdfast_agent::env::WallClock;
use holdfast_agent::report::state::AgentState;
use holdfast_agent::vaults::VaultPlace;
use holdfast_vault::clock::Clock;
use holdfast_vault::format::SeededEntropy;
use holdfast_vault::{Store, Vault};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const NOW_MS: i64 = 1_000_000_000_000;

struct Stopped;

impl Clock for Stopped {
    fn now_ms(&self) -> i64 {
        NOW_MS
    }

    fn boot_ms(&self) -> i64 {
        0
    }
}

/// The names of all objects after one backup.
async fn backed_up(seed: u64) -> BTreeSet<String> {
    let (site, (_, url)) = (Site::new().await, Fake::start(database(), Fault::None).await);
    let store = Store::temporary(site.folder.path(), "elsewhere").unwrap();
    let (opened, seeds) = (store.clone(), AtomicU64::new(seed << 32));
    let env = Env {
        clock: WallClock(Arc::new(Stopped)),
        entropy: Arc::new(move || {
            Box::new(SeededEntropy::new(seeds.fetch_add(1, Ordering::Relaxed)))
        }),
        stores: Arc::new(move |_, _, _| Ok(opened.clone())),
        ..parts().env
    };
    let config = Arc::new(site.config(&url, ""));
    std::fs::create_dir(site.path("state")).unwrap();
    let place = VaultPlace::configured(&config.vault, &env).unwrap();
    Vault::init(store.clone(), place.options()).await.unwrap();
    let context = Context::new(config, env, AgentState::default());
    let done = Worker::new(context, parts().drill, Arc::default()).run(Job::Backup).await;
    assert_eq!(done.report.map(|report| report.entry.taken_ms), Some(NOW_MS), "{:?}", done.error);
    assert!(site.open().await.snapshots().is_empty(), "the configured folder is not used");
    store.list_all("c", 1000).await.unwrap().into_iter().map(|object| object.name).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn one_seed_gives_the_same_objects_twice() {
    let first = backed_up(1).await;
    assert_eq!(first, backed_up(1).await);
    assert!(first.len() > 5 && first.is_disjoint(&backed_up(2).await), "{first:?}");
}
