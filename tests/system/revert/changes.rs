//! `log --prefix` and `diff`, which show what there is to revert; and a log that has lost a part.

use super::{Scene, put_bytes};
use crate::daemon::logged::{delete, put, write};
use crate::daemon::recorded::{Damage, Recorded, between_ms, moment};
use serde_json::{Value, json};

#[tokio::test]
async fn log_and_diff_show_the_changes_of_a_prefix() {
    let mut log = Recorded::start().await;
    let old = [put("/d/json", r#"{"b":1,"a":2}"#, 0), put("/d/same", "1", 0), put("/e", "1", 0)];
    let snapshot = write(&log.client, old).await;
    log.site.back_up().await;
    let object = r#"{"kind":"Secret","apiVersion":"v1","metadata":{"uid":"1"},"data":"hidden"}"#;
    let secrets = [put("/registry/secrets/a/b", "hidden", 0), put("/own/secrets/a/b", object, 0)];
    let (middle, _) = log.write(secrets.into_iter().chain([put("/d/gone", "bye", 0)])).await;
    let time = moment(between_ms().await);
    let (_, lost) = log.write([put("/d/json", r#"{"b":1,"a":3}"#, 0), delete("/d/gone")]).await;
    let (end, _) = log.write([put_bytes(b"/d/bin", b"\xff\x1b"), put("/d/same", "1", 0)]).await;
    let Recorded { etcd, site, client, .. } = log;
    let scene = Scene { etcd, client, site };

    let listed = scene.run("holdfast log /d/ --prefix -o json").await.has(0, &[]).out;
    let listed: Vec<Value> = serde_json::from_str(&listed).unwrap();
    let row = |row: &Value| format!("{} {} {}", row["revision"], row["change"], row["key"]);
    let rows = Vec::from_iter(listed.iter().map(|one| row(one).replace('"', "")));
    let wanted = "6 update /d/same,6 create /d/bin,5 delete /d/gone,5 update /d/json,\
        4 create /d/gone,3 create /d/same,3 create /d/json";
    assert_eq!(rows.join(","), wanted);
    let table = scene.run("holdfast log /d/ --prefix -n 3").await.has(0, &["KEY\n", "-  /d/gone"]);
    assert_eq!(table.out.lines().count(), 4);
    scene.run("holdfast log /d/").await.has(1, &[]);

    let patches = scene.run(&format!("holdfast diff {time} now /d/ -p")).await.has(1, &[]);
    let wanted = r#"+ /d/bin
    (binary: none -> 2 B)
- /d/gone
    @@ -1 +0,0 @@
    -bye
~ /d/json
    @@ -1,4 +1,4 @@
     {
       "b": 1,
    -  "a": 2
    +  "a": 3
     }
~ /d/same
    (the same value)
"#;
    assert_eq!(patches.out, wanted);
    assert!(!patches.err.contains("Note"), "{patches:?}");
    let all = scene.run("holdfast diff latest now -p -o json").await.has(1, &["kube diff"]);
    assert!(!all.out.contains("hidden") && !all.err.contains("Note"), "{all:?}");
    let added = &serde_json::from_str::<Value>(&all.out).unwrap()["added"];
    assert_eq!(added[0], json!({"key": "/d/bin", "patch": "(binary: none -> 2 B)\n"}));

    let further = format!("(revision {snapshot}), but the log goes on to revision {end}");
    let forwards = scene.run("holdfast diff @2 latest /none").await.has(0, &[&further]);
    assert!(!forwards.err.contains("backwards"), "{forwards:?}");
    let line = format!("holdfast diff @{middle} latest /d/");
    scene.run(&line).await.has(1, &["runs backwards", "- /d/gone"]);

    // The log ends early, so the state that a time selects may be an older one.
    let time = moment(between_ms().await);
    let _damaged = Damage::Lost.to(&lost);
    let refused = scene.revert(&format!("/d/ --prefix --time {time} --wait 0s")).await;
    refused.has(1, &[&format!("give --revision {middle}")]);
    assert_eq!(scene.revision().await, end);
}
