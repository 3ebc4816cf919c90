//! With any one damaged object, a prune and a copy keep each state of the window that restored.

use super::{DAY_MS, HOUR_MS, Scene, flip, packing};
use crate::log::{append, begin};
use crate::support::*;
use holdfast_vault::copy::CopyMode;
use holdfast_vault::log::{Log, LogTail, Until};
use holdfast_vault::prune::PruneOptions;
use std::collections::BTreeSet;
use std::time::Duration;

/// Seven snapshots at random hours, with packs between them. Some share their segments.
async fn history(seed: u64) -> Scene {
    let mut scene = Scene::new().await;
    let Scene { vault, etcd, clock, .. } = &mut scene;
    etcd.noise = etcd.noise.wrapping_add(seed);
    let mut writer = begin(vault, 5).await.unwrap();
    for _ in 0..6 {
        clock.forward(HOUR_MS * [1, 3, 20][usize::try_from(etcd.random(3)).unwrap()]);
        for _ in 0..2 {
            let key = format!("key{}", etcd.random(3));
            etcd.put(&key, 40);
            append(vault, &mut writer, etcd, etcd.revision).await.unwrap();
        }
        etcd.compact(etcd.revision);
        small_snapshot(vault, etcd).await;
        vault.pack(&packing()).await.unwrap();
    }
    // The originals go, and no snapshot does.
    let all = PruneOptions { policy: keep_newest(9), ..prune_all_but_newest(Duration::ZERO) };
    scene.vault.prune(&all).await.unwrap();
    scene.clock.forward(3 * DAY_MS);
    scene
}

async fn duplicate(inner: &Inner) -> Inner {
    let copy = memory();
    for name in names(inner, "").await {
        put(&copy, &name, get(inner, &name).await).await;
    }
    copy
}

/// The revisions whose records a store gives, from any snapshot and the log after it.
async fn restoring(scene: &Scene, inner: &Inner) -> BTreeSet<i64> {
    let mut vault = scene.open(inner).await;
    let mut revisions = BTreeSet::new();
    for base in vault.snapshots() {
        if read_inline(&mut vault, base.number).await.is_err() {
            continue;
        }
        let log = Log::list(vault.chain()).await.unwrap();
        let tail = LogTail::find(&log, vault.chain(), &base, Until::End).await.unwrap();
        let mut cursor = tail.cursor();
        while cursor.next_records(tail.through).await.unwrap().is_some() {}
        revisions.extend(base.revision..=cursor.reached());
    }
    revisions
}

/// Prunes until the objects are deleted.
async fn prune(scene: &Scene, inner: &Inner, options: &PruneOptions) {
    let clocked: Inner = std::sync::Arc::new(holdfast_vault::store::faults::Clocked::new(
        inner.clone(),
        scene.clock.clone(),
    ));
    let vault_options = options_with(77, scene.clock.clone());
    let mut vault = holdfast_vault::Vault::open(over(clocked), vault_options).await.unwrap();
    for _ in 0..2 {
        assert_eq!(vault.prune(options).await.unwrap().stopped, None);
    }
}

#[tokio::test]
async fn any_one_damaged_object_costs_no_further_state_in_a_prune_or_a_copy() {
    for seed in 0..4 {
        let scene = history(seed).await;
        let snapshots = scene.vault.snapshots();
        // The window begins at the first snapshot, or at a later one.
        let start = &snapshots[usize::try_from(seed).unwrap()];
        let window_ms = scene.vault.access().clock().now_ms() - start.time_ms - 1000;
        let options =
            PruneOptions { log_window_ms: Some(window_ms), ..prune_all_but_newest(Duration::ZERO) };
        let pruned = duplicate(&scene.inner).await;
        prune(&scene, &pruned, &options).await;
        let mut source = scene.open(&pruned).await;
        assert!(source.snapshots().len() < snapshots.len(), "seed {seed}");
        assert_eq!(source.snapshots()[0].number, start.number, "seed {seed}");

        let mut objects = names(&scene.inner, "").await;
        objects.retain(|name| ["/seg/", "/body/", "/pack/"].iter().any(|kind| name.contains(kind)));
        for name in objects {
            let vault = duplicate(&scene.inner).await;
            let last = get(&vault, &name).await.len() - 70;
            for offset in [300, last] {
                flip(&vault, &name, offset).await;
            }
            let replica = duplicate(&vault).await;
            let promised = restoring(&scene, &vault).await.split_off(&start.revision);
            prune(&scene, &vault, &options).await;
            source.copy_to(&over(replica.clone()), CopyMode::Mirror).await.unwrap();
            for (store, inner) in [("vault", &vault), ("replica", &replica)] {
                let lost = &promised - &restoring(&scene, inner).await;
                assert!(lost.is_empty(), "seed {seed}, {name}: the {store} has lost {lost:?}");
            }
        }
    }
}
