//! What a revert writes, what it leaves alone, and what its exit code says.

use super::{Scene, put_bytes};
use crate::daemon::logged::{active, delete, grant, prepare, put, write};
use crate::daemon::recorded::{between_ms, moment};
use holdfast_api::etcdserverpb::{DeleteRangeRequest, LeaseRevokeRequest, request_op::Request};
use holdfast_peers::{any_etcd, each_etcd};
use holdfast_tests::etcd::{Etcd, Options};
use holdfast_tests::site::Site;
use serde_json::{Value, json};

async fn revoke(scene: &Scene, id: i64) {
    scene.client.lease().lease_revoke(LeaseRevokeRequest { id }).await.unwrap();
}

fn delete_all(key: &str, end: &str) -> Request {
    let (key, range_end) = (key.into(), end.into());
    Request::RequestDeleteRange(DeleteRangeRequest { key, range_end, ..Default::default() })
}

#[tokio::test]
async fn prefix_returns_within_low_limits_and_the_undo_outlasts_a_compaction() {
    for version in each_etcd(&["3.4", "3.5", "3.6", "3.7"]) {
        let limits = ["--max-txn-ops=5", "--max-request-bytes=20000"];
        let scene = Scene::start(Options::new(version).with_flags(&limits)).await;
        let client = &scene.client;
        for number in 0..30 {
            let value = vec![number; if number < 6 { 9000 } else { usize::from(number) }];
            write(client, [put_bytes(format!("/a/{number:02}").as_bytes(), &value)]).await;
        }
        let odd = [put_bytes(b"/a/\xff\0", b"\0\xff"), put("/a/empty", "", 0), put("/a0", "1", 0)];
        write(client, odd).await;
        let (living, ended) = (grant(client, 900).await, grant(client, 900).await);
        let then = write(client, [put("/a/lock", "1", living), put("/a/gone", "1", ended)]).await;
        let mut wanted = scene.keys("/a/").await;
        scene.site.back_up().await;
        revoke(&scene, ended).await;
        write(client, [delete_all("/a/", "/a0")]).await;
        write(client, [put("/a/07", "wrong", 0), put("/a/new", "1", 0), put("/a0", "2", 0)]).await;
        let (before, revision) = (scene.keys("/a/").await, scene.revision().await);

        let line = format!("/a/ --prefix --revision {then} --prune");
        scene.revert(&line).await.has(1, &["lacks 2 values", "/a/07", "Run `holdfast backup`"]);
        scene.revert(&format!("{line} --dry-run")).await.has(1, &["lacks 2 values"]);
        scene.site.back_up().await;
        let listed = ["+ /a/29\n", "+ /a/\\xff\\x00\n", "~ /a/07\n", "- /a/new\n", "! /a/gone "];
        scene.revert(&format!("{line} --dry-run")).await.has(0, &listed);
        scene.run(&format!("holdfast revert {line}")).await.has(1, &["11 more", "give --yes"]);
        assert_eq!(scene.revision().await, revision, "{version}");

        let done = scene.revert(&line).await.has(0, &["33 keys of 33"]);
        wanted.retain(|_, (_, lease)| *lease == 0);
        assert_eq!(scene.keys("/a/").await, wanted, "{version}");
        let outside = holdfast_tests::contents::read(client).await.unwrap();
        assert_eq!(outside.records[&b"/a0"[..]].value, "2");
        scene.confirmed(done.resume()).await.has(0, &["except for 2 keys with a lease"]);
        assert_eq!(scene.revision().await, outside.revision);

        scene.compact().await;
        scene.site.back_up().await;
        scene.confirmed(done.undo()).await.has(0, &[]);
        assert_eq!(scene.keys("/a/").await, before, "{version}");

        // A put of this size fits. With its comparison, which repeats the key, it does not.
        let key = format!("/b/{}", "k".repeat(3000));
        let then = write(client, [put(&key, &"v".repeat(16_000), 0), put("/b/z", "1", 0)]).await;
        write(client, [delete_all("/b/", "/b0")]).await;
        scene.site.back_up().await;
        let line = format!("/b/ --prefix --revision {then}");
        scene.revert(&line).await.has(1, &["1 key of 2", "1 key too large"]);
    }
}

#[tokio::test]
async fn no_key_that_had_a_lease_or_has_one_is_written() {
    let scene = Scene::start(Options::new(any_etcd())).await;
    let client = &scene.client;
    let [old, new, short] =
        [grant(client, 900).await, grant(client, 900).await, grant(client, 900).await];
    let then = [
        put("/pg/leader", "one", old),
        put("/pg/member", "primary", old),
        put("/pg/config", "good", 0),
        put("/pg/freed", "1", old),
        put("/pg/short", "1", short),
        put("/own/key", "1", 0),
        put("/own/other", "1", 0),
    ];
    let then = write(client, then).await;
    let later = [
        put("/pg/leader", "two", new),
        put("/pg/member", "replica", old),
        put("/pg/config", "bad", 0),
        put("/pg/freed", "1", 0),
        delete("/pg/short"),
        put("/pg/joined", "1", new),
        put("/own/key", "2", new),
    ];
    write(client, later).await;
    scene.site.back_up().await;

    let done = scene.revert(&format!("/pg/ --prefix --revision {then} --prune")).await;
    let last =
        format!("The keys that begin with /pg/ are as in revision {then}, except for 5 keys");
    done.has(0, &["! /pg/short", "1 key of 1", &last]);
    let wanted = [
        ("/pg/leader", "two", new),
        ("/pg/member", "replica", old),
        ("/pg/config", "good", 0),
        ("/pg/freed", "1", 0),
        ("/pg/joined", "1", new),
    ];
    let wanted = wanted.map(|(key, value, lease)| (key.into(), (value.into(), lease)));
    assert_eq!(scene.keys("/pg/").await, wanted.into());

    let revision = scene.revision().await;
    for key in ["/pg/leader", "/pg/short", "/pg/joined --prune"] {
        scene.revert(&format!("{key} --revision {then}")).await.has(1, &["1 key with a lease"]);
    }
    scene.revert(&format!("/pg/l --prefix --revision {then}")).await.has(0, &["Note: 1 key with"]);
    let line = format!("/own/ --prefix --revision {then}");
    scene.revert(&line).await.has(1, &["1 key held with a lease"]);
    assert_eq!(scene.revision().await, revision);
}

#[tokio::test]
async fn only_what_was_named_and_confirmed_is_written() {
    let scene = Scene::start(Options::new(any_etcd())).await;
    let client = &scene.client;
    let odd = b"-it's \xff\n";
    let then =
        [put("/c/a", "1", 0), put("/c/ab", "1", 0), put("/c/b", "1", 0), put_bytes(odd, b"")];
    let then = write(client, then).await;
    scene.site.back_up().await;
    write(client, [delete_all("-", "/d")]).await;

    // No value is replaced, so the vault need not know the deletion. The undo needs it.
    let line = format!("--revision {then} -- $'-it\\'s \\xff\\n'");
    let done = scene.revert(&line).await.has(0, &["before etcd's next compaction"]);
    scene.confirmed(done.resume()).await.has(0, &["1 unchanged"]);
    scene.site.back_up().await;
    scene.confirmed(done.undo()).await.has(0, &["1 to delete"]);

    scene.revert("/c/a --before-delete").await.has(0, &["1 key of 1"]);
    assert_eq!(scene.keys("/c/").await.len(), 1);
    write(client, [put("/c/new", "password", 0), put("/c/b", "password", 0)]).await;
    scene.site.back_up().await;
    scene.revert(&format!("/c/new --revision {then}")).await.has(1, &["did not exist", "--prune"]);
    scene.revert(&format!("/c --revision {then}")).await.has(1, &["add --prefix"]);
    scene.revert("/c --before-delete /c/a --prune").await.has(1, &["add --prefix"]);
    let moving = scene.revert("/c/ --prefix --before-delete --prune").await;
    moving.has(1, &["would then undo. Give --revision"]);
    scene.revert("/c/a").await.has(2, &["--time"]);

    let revision = scene.revision().await;
    let mut asking = scene.ask("/c/ --prefix --before-delete").await;
    asking.answer("n");
    let declined = asking.ended().await.has(1, &["nothing was changed", "/c/new  (made since"]);
    assert!(!declined.out.contains("password") && scene.revision().await == revision);

    // A key that needed no write at the time of the plan counts too.
    let mut asking = scene.ask("/c/ --prefix --before-delete").await;
    write(client, [put("/c/a", "2", 0)]).await;
    asking.answer("y");
    asking.ended().await.has(1, &["Not reverted:\n  ~ /c/a\n", "1 key changed by another"]);

    let line = format!("/c/ --prefix --revision {then} --patch -o json");
    let report = |out: &str| serde_json::from_str::<Value>(out).unwrap();
    let refused = report(&scene.revert(&line).await.has(1, &[]).out);
    assert!(refused["ok"] == false && refused["error"].to_string().contains("lacks"), "{refused}");
    assert!(refused["kind"] == "refused" && refused["keys"][0]["key"] == "/c/a", "{refused}");
    scene.site.back_up().await;
    let done = report(&scene.revert(&line).await.has(0, &[]).out);
    let keys = json!([
        {"key": "/c/a", "action": "update", "patch": "@@ -1 +1 @@\n-2\n+1\n"},
        {"key": "/c/new", "action": "keep"},
    ]);
    assert_eq!((&done["ok"], &done["written"], &done["keys"]), (&json!(true), &json!(1), &keys));
    assert!(!done["undo"].to_string().contains("--prune"), "{done}");
    assert_eq!(scene.keys("/c/").await.len(), 4);

    // The vault knows only an earlier deletion.
    write(client, [delete("/c/new")]).await;
    scene.revert("/c/ --prefix --before-delete").await.has(1, &["not know yet that /c/new was"]);
}

#[tokio::test]
async fn the_end_of_a_lease_is_not_the_deletion_that_a_prefix_goes_back_to() {
    let scene = Scene::start(Options::new(any_etcd())).await;
    let (client, lease) = (&scene.client, grant(&scene.client, 3600).await);
    write(client, [put("/s/member", "", lease), put("/s/config", "old", 0)]).await;
    write(client, [delete("/s/member")]).await;
    write(client, [put("/s/config", "new", 0), put("/s/member", "", lease)]).await;
    let before = write(client, [delete("/s/config")]).await - 1;
    write(client, [delete("/s/member")]).await;
    scene.site.back_up().await;
    let done = scene.revert("/s/ --prefix --before-delete").await;
    done.has(0, &[&format!("--revision {before}")]);
    assert_eq!(scene.keys("/s/").await[&b"/s/config"[..]].0, b"new");

    write(client, [put("/t/a", "", 0), put("/t/b", "1", 0)]).await;
    for step in [delete("/t/a"), put("/t/b", "2", 0), delete("/t/b")] {
        write(client, [step]).await;
    }

    // The same accident again, which the vault does not know yet.
    let revision = write(client, [put("/s/", "", 0)]).await;
    scene.site.back_up().await;
    write(client, [delete("/s/config")]).await;
    scene.revert("/s/ --prefix --before-delete").await.has(1, &["not know yet that /s/config"]);
    scene.revert(&format!("/s/ --revision {revision}")).await.has(0, &["only the key /s/ itself"]);
    scene.revert("/t/ --prefix --before-delete").await.has(1, &["lacks their last values"]);
}

#[tokio::test]
async fn the_command_that_deleted_prints_replaces_no_key_that_exists_again() {
    let scene = Scene::start(Options::new(any_etcd())).await;
    let client = &scene.client;
    write(client, [put("/pg/config", "old", 0), put("/pg/initialize", "old", 0)]).await;
    write(client, [delete_all("/pg/", "/pg0")]).await;
    write(client, [put("/pg/initialize", "new", 0)]).await;
    scene.site.back_up().await;
    let listed = scene.run("holdfast deleted").await.has(0, &["2 keys that begin with /pg/"]);
    let done = scene.confirmed(listed.out.lines().last().unwrap()).await;
    let done = done.has(1, &["1 key of 1", "1 key written since"]);
    scene.confirmed(done.resume()).await.has(1, &["1 unchanged"]);
    let values = scene.keys("/pg/").await.into_values().map(|(value, _)| value);
    assert_eq!(Vec::from_iter(values), [b"old", b"new"]);
    let line = "/pg/initialize --before-delete --only-missing";
    scene.revert(line).await.has(1, &["changes no key that exists"]);

    // A key that was only changed is not missing.
    let then = write(client, [put("/pg/gone", "", 0)]).await;
    write(client, [put("/pg/config", "edited", 0), delete("/pg/gone")]).await;
    scene.site.back_up().await;
    let line = format!("/pg/ --prefix --only-missing --revision {then}");
    scene.revert(&line).await.has(0, &["except for 1 key with another value"]);
}

#[tokio::test]
async fn revert_waits_for_the_log_and_its_undo_needs_no_backup() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let scene = Scene { client: etcd.client(), etcd, site };
    let mut agent = active(&scene.site).await;
    agent.stored(write(&scene.client, [put("/r/1", "good", 0)]).await).await;
    let (wanted, time) = (scene.keys("/r/").await, moment(between_ms().await));

    // The agent is stopped until the revert waits for it.
    agent.signal("STOP");
    write(&scene.client, [put("/r/1", "bad", 0), put("/r/2", "bad", 0)]).await;
    let before = scene.keys("/r/").await;
    let line = format!("/r/ --prefix --time {time} --prune --wait");
    scene.revert(&format!("{line} 0s")).await.has(1, &["lacks 2 values"]);
    let wake = format!("grep -m1 Waiting; kill -CONT {}; cat", agent.id());
    let line = format!("set -o pipefail; holdfast revert {line} 2m 2>&1 | {{ {wake}; }}");
    let done = scene.confirmed(&line).await.has(0, &["Waiting until the revision log"]);
    assert_eq!(scene.keys("/r/").await, wanted);
    scene.confirmed(&format!("{} --wait 2m", done.undo())).await.has(0, &[]);
    assert_eq!(scene.keys("/r/").await, before);

    write(&scene.client, [delete("/r/1")]).await;
    scene.revert("/r/1 --before-delete --wait 2m").await.has(0, &[]);
    assert_eq!(scene.keys("/r/").await, before);
}
