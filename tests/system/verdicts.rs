//! `vault prune` uses the results of drills, which are stored in the vault.

use holdfast_peers::{any_etcd, program};
use holdfast_tests::contents;
use holdfast_tests::etcd::Etcd;
use holdfast_tests::objects::object;
use holdfast_tests::site::{Login, Site};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

fn segments(folder: &Path) -> BTreeSet<PathBuf> {
    let entries = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    entries
        .flat_map(|path| if path.is_dir() { segments(&path) } else { BTreeSet::from([path]) })
        .filter(|path| path.parent().is_some_and(|folder| folder.ends_with("seg")))
        .collect()
}

/// Without the results of drills, a newer broken snapshot would take the place of an older good
/// one.
#[tokio::test]
async fn prune_keeps_a_good_snapshot_instead_of_a_broken_one() {
    let etcd = Etcd::start(any_etcd()).await;
    let site = Site::on_disk();
    site.configure_agent(&etcd, Login::default());
    site.init().await;
    let put = |from, to| (from..to).map(|index| object(51, index, 1));
    contents::put(&etcd.client(), put(0, 100), 1).await.unwrap();
    site.back_up().await;
    let before = segments(&site.path("vault"));
    contents::put(&etcd.client(), put(100, 200), 1).await.unwrap();
    site.back_up().await;
    let number = |at: usize, all: &[serde_json::Value]| all[at]["number"].as_u64().unwrap();
    let all = site.snapshots().await;
    let (good, rotten) = (number(0, &all), number(1, &all));
    assert!(good < rotten);

    let after = segments(&site.path("vault"));
    for path in after.difference(&before) {
        let mut bytes = std::fs::read(path).unwrap();
        bytes[400] ^= 1;
        std::fs::write(path, bytes).unwrap();
    }
    // Before the drill, the newer, broken snapshot replaces the older one.
    let prune = site.on_vault(&["vault", "prune", "--keep-last", "1"]);
    let plan = [&prune[..], &["--dry-run".to_owned()]].concat();
    let planned = site.succeed(&plan).await.out;
    assert!(planned.contains("forget") && !planned.contains("Broken, so not counted"), "{planned}");

    let server = program("etcd", any_etcd()).display().to_string();
    let drill = site.on_vault(&["drill", "--server", &server]);
    let drilled = site.run(&drill).await;
    assert!(!drilled.succeeded && drilled.out.contains("FAILED"), "{}", drilled.out);
    let planned = site.succeed(&plan).await.out;
    let line = format!("Broken, so not counted by the retention rules: snapshot {rotten}\n");
    assert!(planned.contains(&line) && !planned.contains("forget"), "{planned}");
    site.succeed(&prune).await;
    assert_eq!(site.snapshots().await.len(), 2, "the good snapshot stays");
    let restored = site.restore("restored", "3.6", &["--snapshot", &good.to_string()]).await;
    assert!(restored.join("member/snap/db").is_file());

    // The damage is repaired. The prune then checks the snapshot itself, not only the drill's
    // report.
    for path in after.difference(&before) {
        let mut bytes = std::fs::read(path).unwrap();
        bytes[400] ^= 1;
        std::fs::write(path, bytes).unwrap();
    }
    let planned = site.succeed(&plan).await.out;
    assert!(planned.contains("forget") && !planned.contains("Broken, so not counted"), "{planned}");
}
