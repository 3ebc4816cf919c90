//! `holdfast log KEY` lists what a model lists, across the blocks of the log's key index, and says
//! when it cannot.

use super::logged::*;
use super::recorded::*;
use holdfast_tests::objects::Random;
use holdfast_tests::site::Site;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// The objects of two epochs. Each ends within a block of 64.
const EPOCHS: [usize; 2] = [200, 70];
/// The objects that change the key `edge`: the first and the last ones of blocks and epochs.
const EDGES: [usize; 9] = [0, 63, 64, 127, 191, 199, 200, 263, 269];
/// Some are prefixes of others.
const KEYS: [&str; 5] = ["edge", "hot", "rare/1", "rare/10", "rare/2"];

/// Each key's changes as revision and kind, oldest first.
#[derive(Default)]
struct Model {
    changes: BTreeMap<String, Vec<(i64, String)>>,
    /// The file and the revision of each object.
    objects: Vec<(PathBuf, i64)>,
}

impl Model {
    async fn write(seed: u64) -> (Recorded, Model) {
        let (mut log, mut model) = (Recorded::start().await, Model::default());
        let (mut random, mut live) = (Random::new(seed), BTreeSet::new());
        for at in 0..EPOCHS.iter().sum() {
            if at == EPOCHS[0] {
                log.take_over().await;
            }
            let mut keys = vec!["hot".to_owned(), format!("rare/{}", random.below(30))];
            keys.extend(EDGES.contains(&at).then(|| "edge".to_owned()));
            let kinds = keys.iter().map(|key| match live.insert(key.clone()) {
                true => "create",
                false if random.below(3) == 0 && live.remove(key) => "delete",
                false => "update",
            });
            let changes: Vec<(&String, &str)> = keys.iter().zip(kinds).collect();
            let steps = changes.iter().map(|(key, kind)| match *kind {
                "delete" => delete(key),
                _ => put(key, &at.to_string(), 0),
            });
            let (revision, file) = log.write(steps).await;
            for (key, kind) in changes {
                model.changes.entry(key.clone()).or_default().push((revision, kind.to_owned()));
            }
            model.objects.push((file, revision));
        }
        (log, model)
    }
}

/// The changes that are listed, oldest first, and whether it says that some may be missing.
async fn listed(site: &Site, key: &str) -> (Vec<(i64, String)>, bool) {
    let output = on_vault(site, &format!("log {key} -o json")).await;
    let changes: Vec<Value> =
        serde_json::from_str(&output.out).unwrap_or_else(|_| panic!("{}", messages(&output)));
    let change =
        |one: &Value| (one["revision"].as_i64().unwrap(), one["change"].as_str().unwrap().into());
    (changes.iter().rev().map(change).collect(), messages(&output).contains("may be missing"))
}

#[tokio::test]
async fn the_changes_of_a_key_are_found_in_every_block() {
    let (log, model) = Model::write(1).await;
    for key in KEYS {
        assert_eq!(listed(&log.site, key).await, (model.changes[key].clone(), false), "{key}");
        let deleted = model.changes[key].iter().rfind(|(_, kind)| kind == "delete");
        let plan = on_vault(&log.site, &plan(&log.site, &format!("--before-delete {key}"))).await;
        let chosen = plan.succeeded.then(|| planned_revision(&plan));
        assert_eq!(chosen, deleted.map(|(revision, _)| revision - 1), "{key}");
    }
    assert_eq!(listed(&log.site, "rare/").await, (Vec::new(), false));

    // Only the objects that the index names are read, so the others may be unreadable.
    let _damaged = [140, 150, 160].map(|at| Damage::Flipped.to(&model.objects[at].0));
    assert_eq!(listed(&log.site, "edge").await, (model.changes["edge"].clone(), false));
    assert!(listed(&log.site, "hot").await.1);
}

#[tokio::test]
async fn a_snapshot_gives_the_changes_behind_a_lost_object() {
    let (log, model) = Model::write(2).await;
    log.site.back_up().await;
    // One with an index, one within a block, and the end of an epoch.
    for at in [127, 100, 199] {
        let _damaged = Damage::Lost.to(&model.objects[at].0);
        for key in ["edge", "hot", "rare/1"] {
            assert_eq!(listed(&log.site, key).await.0, model.changes[key], "{key} without {at}");
        }
    }
}

#[tokio::test]
async fn no_change_is_left_out_silently_or_made_up() {
    let (mut log, model) = Model::write(3).await;
    log.recorder.compact().await;
    log.site.back_up().await;
    for (at, damage) in [(63, Damage::Flipped), (191, Damage::Halved), (64, Damage::Lost)] {
        let (file, lost) = &model.objects[at];
        let _damaged = damage.to(file);
        for key in ["edge", "hot", "rare/1"] {
            let ((found, warns), all) = (listed(&log.site, key).await, &model.changes[key]);
            let case = format!("{key} with object {at} {damage:?}: {found:?}");
            assert!(found == *all || warns, "{case}");
            assert!(found.is_sorted_by(|a, b| a.0 < b.0), "{case}");
            assert!(found.iter().all(|change| all.contains(change)), "{case}");
            let mut before = all.iter().filter(|(revision, _)| revision < lost);
            assert!(before.all(|change| found.contains(change)), "{case}");
        }
    }
}
