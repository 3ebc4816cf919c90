//! Plants a marker in every string of Kubernetes' own fixtures, and looks for it in the pages.

use crate::daemon::logged::{delete, put};
use crate::daemon::recorded::Recorded;
use holdfast_tests::console::Console;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The fields that a page may show.
const SHOWN: &str = include_str!("shown_fields.txt");
/// These hold free text in some places, so the list has each after the name of its parent.
const AMBIGUOUS: [&str; 7] = ["value", "values", "image", "host", "hosts", "path", "selector"];

/// Replaces each text by one that names its field. A time would not be valid otherwise.
fn plant(value: &mut Value, [parent, name]: [&str; 2], version: u32) {
    match value {
        Value::String(text) if text.parse::<jiff::Timestamp>().is_err() => {
            *text = match AMBIGUOUS.contains(&name) || parent == "custom" {
                true => format!("MARK~{parent}.{name}~{version}"),
                false => format!("MARK~{name}~{version}"),
            };
        }
        Value::Array(items) => items.iter_mut().for_each(|it| plant(it, [parent, name], version)),
        Value::Object(fields) => {
            fields.iter_mut().for_each(|(field, it)| plant(it, [name, field], version));
        }
        _ => {}
    }
}

/// The newest fixture of each kind in each group, and a custom resource that is named like a pod.
fn objects() -> Vec<Value> {
    let mut all = BTreeMap::new();
    for release in include_str!("../../../kube/schema/releases.txt").lines() {
        let folder = std::fs::read_dir(holdfast_peers::peer("k8s-fixtures").join(release)).unwrap();
        let mut paths = Vec::from_iter(folder.map(|entry| entry.unwrap().path()));
        paths.sort();
        for path in paths.iter().filter(|path| path.extension().unwrap() == "json") {
            let object: Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
            let group = object["apiVersion"].as_str().and_then(|own| own.split_once('/'));
            let name = (group.unwrap_or_default().0.to_owned(), object["kind"].to_string());
            if object["metadata"]["uid"].is_string() {
                all.insert(name, object);
            }
        }
    }
    let pod = &all[&(String::new(), "\"Pod\"".to_owned())];
    let custom = json!({"apiVersion": "example.com/v1", "kind": "Pod",
        "spec": {"custom": {"name": "", "image": "", "kind": ""}}, "metadata": pod["metadata"]});
    all.into_values().chain([custom]).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the fixtures of k8s.io/api"]
async fn by_default_no_page_has_a_text_outside_the_listed_fields() {
    let (mut log, objects) = (Recorded::start().await, objects());
    let key = |at: usize| format!("/registry/things/shop/{at}");
    let mut revisions = Vec::new();
    for version in [1, 2] {
        for (at, object) in objects.iter().enumerate() {
            let mut planted = object.clone();
            plant(&mut planted, ["", ""], version);
            planted["apiVersion"] = object["apiVersion"].clone();
            planted["kind"] = object["kind"].clone();
            planted["metadata"].as_object_mut().unwrap().remove("deletionTimestamp");
            let step = put(&key(at), &planted.to_string(), 0);
            revisions.push(crate::daemon::logged::write(&log.client, [step]).await);
        }
    }
    log.write((0..objects.len()).step_by(2).map(|at| delete(&key(at)))).await;

    let console = Console::logged_in(log.site.command(&log.site.on_vault(&["console"]))).await;
    let (cluster, today) = (console.first_cluster().await, jiff::Timestamp::now().strftime("%F"));
    let (first, second) = (revisions[objects.len() - 1], revisions.last().unwrap());
    let views = ["timeline", "deletions?all=1", "space", "browse?ns=shop"].map(str::to_owned);
    let mut paths = Vec::from(views);
    paths.push(format!("drills?first={today}&last={today}"));
    // Each text differs, so a diff has them all.
    let diff = |at| format!("browse?key={}&from=@{first}&at=@{second}", key(at));
    paths.extend((0..objects.len()).map(diff));
    paths.extend((0..objects.len()).step_by(9).map(|at| format!("browse?key={}", key(at))));
    let mut shown = BTreeSet::new();
    for path in paths {
        let (status, page) = console.get(&format!("{cluster}{path}")).await;
        assert_eq!(status, 200, "{page}");
        let marks = page.split("MARK~").skip(1).filter_map(|rest| rest.split_once('~'));
        shown.extend(marks.map(|(field, _)| field.to_owned()));
    }
    let listed = BTreeSet::from_iter(SHOWN.split_whitespace().map(str::to_owned));
    let differing = Vec::from_iter(shown.symmetric_difference(&listed).map(String::as_str));
    assert!(objects.len() > 80 && differing.is_empty(), "these differ: {}", differing.join(" "));
}
