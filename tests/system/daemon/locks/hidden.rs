//! Commands notice what a versioned bucket hides, and `--as-of` reads it.

use super::{advised_time, backed_up, servers, status};
use crate::daemon::logged::*;
use crate::daemon::recorded::Recorded;
use crate::daemon::running::{Agent, configure};
use futures::{StreamExt, TryStreamExt};
use holdfast_peers::any_etcd;
use holdfast_tests::etcd::Etcd;
use holdfast_tests::kms::KeyPlugin;
use holdfast_tests::s3::{KINDS, Kind, S3};
use holdfast_tests::site::{Login, Provider, Site};
use object_store::{ObjectStore, ObjectStoreExt};
use std::collections::BTreeMap;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// The last key in the bucket that contains `part`.
async fn last(s3: &S3, part: &str) -> String {
    let keys = s3.versions("backups").await.into_iter().map(|(key, _)| key);
    format!("backups/{}", keys.filter(|key| key.contains(part)).max().unwrap())
}

/// Removes all versions of the keys that end in `end`.
async fn erase(s3: &S3, end: &str) {
    for (key, id) in s3.versions("backups").await {
        if format!("backups/{key}").ends_with(end) {
            s3.call("DELETE", &format!("backups/{key}?versionId={id}"), "", None).await;
        }
    }
}

/// Removes the only other evidence of a lost end.
pub(super) async fn erase_status(s3: &S3) {
    erase(s3, "/status").await;
}

async fn back_up(site: &Site, etcd: &Etcd, key: &str) {
    write(&etcd.client(), [put(key, "", 0)]).await;
    site.back_up().await;
}

async fn heal(site: &Site, from: &str) {
    let keys = site.keys().display().to_string();
    site.succeed(&["vault", "copy", "--heal", "--from", from, "--to", site.url(), "--keys", &keys])
        .await;
}

/// `status` and `vault check` fail and name a time, as of which the vault is whole and has `key`.
async fn assert_way_out(site: &Site, key: &str) {
    let (shown, checked) = (
        site.run(&site.on_vault(&["status"])).await,
        site.run(&site.on_vault(&["vault", "check"])).await,
    );
    assert!(!shown.succeeded && !checked.succeeded, "{}{}", shown.out, checked.out);
    let said = format!("{} {}", shown.out, shown.err);
    let time = advised_time(&said).unwrap_or_else(|| panic!("{said}"));
    assert!(advised_time(&checked.err).is_some(), "{}", checked.err);
    assert!(!said.contains("--rebuild-root"), "{said}");
    site.succeed(&site.on_vault(&["vault", "check", "--as-of", &time])).await;
    site.succeed(&site.on_vault(&["get", key, "--as-of", &time])).await;
}

#[tokio::test]
#[ignore = "needs S3 servers"]
async fn a_drill_that_may_not_commit_still_records_what_it_has_found() {
    let (s3, etcd) = servers(KINDS[0]).await;
    let site = backed_up(&s3, &etcd, "").await;
    s3.call("PUT", &last(&s3, "/seg/").await, "pay us", None).await;
    let head = last(&s3, "/commit/").await;
    site.run(&site.on_vault(&["drill"])).await;
    assert!(printed(&site, "status").await.contains("damaged: object"));
    assert_eq!(last(&s3, "/commit/").await, head);
    back_up(&site, &etcd, "later").await;
    let server = site.script("server", "#!/bin/sh\necho etcd Version: 3.6.0\n");
    printed(&site, &format!("drill --server {server}")).await;
    assert!(printed(&site, "status").await.contains("the last drill failed"));
    let page = site.path("page.html");
    printed(&site, &format!("drill --report {}", page.display())).await;
    assert!(!printed(&site, "status").await.contains("the last drill failed"));
    assert!(std::fs::read_to_string(page).unwrap().contains("verdict bad"));
}

#[tokio::test]
#[ignore = "needs S3 servers"]
async fn each_kind_of_hidden_object_is_noticed_and_read_as_of_before() {
    let etcd = Etcd::start(any_etcd()).await;
    let cases = [
        ("DELETE", &["prod/vault"][..]),
        ("PUT", &["prod/vault"]),
        ("DELETE", &["/commit/"]),
        ("PUT", &["/commit/"]),
        ("PUT", &["/seg/"]),
        ("DELETE", &["/body/", "/keys/", "/keys2/"]),
    ];
    for kind in KINDS {
        for (method, parts) in cases {
            let s3 = S3::with_object_lock(kind, &["backups"]).await;
            let site = backed_up(&s3, &etcd, "").await;
            erase_status(&s3).await;
            for part in parts {
                let body = if method == "PUT" { "pay us" } else { "" };
                s3.call(method, &last(&s3, part).await, body, None).await;
            }
            eprintln!("{kind:?} {method} {parts:?}");
            assert_way_out(&site, "first").await;
        }
    }
}

#[tokio::test]
#[ignore = "needs S3 servers"]
async fn hidden_end_of_the_log_is_noticed_by_commands_and_a_hidden_segment_by_the_agent() {
    for kind in KINDS {
        let (s3, etcd) = servers(kind).await;
        let site = Site::on_s3(&s3, "backups/prod");
        prepare(&site, &etcd).await;
        let mut agent = active(&site).await;
        agent.stored(write(&etcd.client(), [put("last", "", 0)]).await).await;
        drop(agent);
        erase_status(&s3).await;
        s3.call("DELETE", &last(&s3, "/log/").await, "", None).await;
        assert_way_out(&site, "last").await;
        let data_dir = site.path("restored");
        let restore =
            ["restore", "--name", "a", "--peer-url", "http://127.0.0.1:2380", "--data-dir"];
        let line = site.on_vault(&[&restore[..], &[data_dir.to_str().unwrap()]].concat());
        let refusal = site.refuse(&line).await;
        assert!(advised_time(&refusal).is_some(), "{refusal}");
        let listed = site.run(&site.on_vault(&["ls"])).await;
        assert!(listed.code == 3 && advised_time(&listed.err).is_some(), "{}", listed.err);

        // Of the same length, so that no plain listing shows it.
        let site = Site::on_s3(&s3, "backups/zone");
        prepare(&site, &etcd).await;
        configure(&site, "", "  objectLock: {period: 1h}\n");
        let segment = s3
            .versions("backups")
            .await
            .into_iter()
            .find(|(key, _)| key.starts_with("zone/") && key.contains("/seg/"))
            .unwrap();
        let path = segment.0.as_str().into();
        let size = s3.client("backups").head(&path).await.unwrap().size;
        s3.call("PUT", &format!("backups/{path}"), &"x".repeat(size.try_into().unwrap()), None)
            .await;
        active(&site).await.says(503, "--as-of").await;
        assert!(s3.lock("backups", &segment).await.is_some(), "the original is not locked");
    }
}

#[tokio::test]
#[ignore = "needs S3 servers"]
async fn prune_hides_nothing_and_the_past_is_only_read() {
    for kind in KINDS {
        let (s3, etcd) = servers(kind).await;
        let site = backed_up(&s3, &etcd, "  objectLock: {period: 1h}\n").await;
        let before = format!("{:.3}", jiff::Timestamp::now());
        write(&etcd.client(), [delete("first"), put("second", "", 0)]).await;
        site.back_up().await;
        site.succeed(&site.on_vault(&["vault", "prune", "--keep-last", "1", "--grace", "0s"]))
            .await;
        let found = status(&site).await;
        assert!(found["ok"] == true && found["snapshots"] == 1, "{found}");
        site.succeed(&site.on_vault(&["vault", "check"])).await;

        let versions = s3.versions("backups").await;
        let past = |line: &str| {
            site.on_vault(&[line.split(' ').collect(), vec!["--as-of", &before]].concat())
        };
        for line in ["get first", "ls", "snapshots", "drill", "vault keys"] {
            site.succeed(&past(line)).await;
        }
        for line in
            ["vault prune", "vault prune --dry-run", "vault pin 2 --reason why", "vault rewrap"]
        {
            assert!(site.refuse(&past(line)).await.contains("only read"), "{line}");
        }
        assert_eq!(s3.versions("backups").await, versions);
        let early = site.refuse(&site.on_vault(&["snapshots", "--as-of", "2 days ago"])).await;
        assert!(early.contains("has no vault as of"), "{early}");
    }
}

#[tokio::test]
#[ignore = "needs S3 servers"]
async fn as_of_refuses_a_store_without_versions() {
    let (s3, etcd) = (S3::start(Kind::Minio, &["backups"]).await, Etcd::start(any_etcd()).await);
    let (site, on_disk) = (backed_up(&s3, &etcd, "").await, Site::on_disk());
    on_disk.init().await;
    for site in [site, on_disk] {
        let refusal = site.refuse(&site.on_vault(&["snapshots", "--as-of", "1 minute ago"])).await;
        assert!(refusal.contains("needs an S3 bucket that keeps versions"), "{refusal}");
    }
}

/// Deletes every key, as `aws s3 rm --recursive` does.
async fn delete_all(s3: &S3) {
    for (key, _) in s3.versions("backups").await {
        s3.call("DELETE", &format!("backups/{key}"), "", None).await;
    }
}

#[tokio::test]
#[ignore = "needs S3 servers"]
async fn an_early_loss_does_not_cost_later_backups_nor_does_late_versioning() {
    for kind in KINDS {
        let (s3, etcd) = (S3::start(kind, &["backups"]).await, Etcd::start(any_etcd()).await);
        let site = backed_up(&s3, &etcd, "").await;
        s3.keep_versions("backups").await;
        s3.call("DELETE", &last(&s3, "/body/").await, "", None).await;
        back_up(&site, &etcd, "later").await;
        assert_way_out(&site, "later").await;
        delete_all(&s3).await;
        assert_way_out(&site, "later").await;
        let backup = site.refuse(&["agent", "--once", "--config", &config(&site)]).await;
        assert!(advised_time(&backup).is_some() && !backup.contains("--rebuild-root"), "{backup}");
    }
}

#[tokio::test]
#[ignore = "needs S3 servers"]
async fn a_new_vault_over_a_hidden_one_needs_consent() {
    let (s3, etcd) = servers(Kind::Minio).await;
    let mut site = backed_up(&s3, &etcd, "").await;
    // Unlike AWS, this server lists folders that have only hidden objects.
    let empty = "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n<ListBucketResult/>";
    let proxy = intercept(&s3, ("list-type=2&prefix=prod%2Fc%2F ", empty)).await;
    site.add_variable("AWS_ENDPOINT_URL", &proxy);
    delete_all(&s3).await;
    let keys = site.keys().display().to_string();
    let init = ["vault", "init", site.url(), "--keys", &keys, "-o", "json", "--accept-partial"];
    for (words, code) in [(&init[..7], 1), (&init[..], 3)] {
        let output = site.run(words).await;
        assert!(output.code == code && output.out.contains("vault_hidden"), "{}", output.out);
        assert!(advised_time(&output.err).is_some(), "{}", output.err);
    }
}

#[tokio::test]
#[ignore = "needs S3 servers"]
async fn agent_keeps_a_hidden_vault_locked() {
    for kind in KINDS {
        let (s3, etcd) = servers(kind).await;
        let site = backed_up(&s3, &etcd, "  objectLock: {period: 1h}\n").await;
        let versions = s3.versions("backups").await;
        delete_all(&s3).await;
        reconfigure(&site, "1h", "9d");
        let mut agent = Agent::start(&site, &[]);
        agent.says(503, "objects are hidden").await;
        let week = jiff::Timestamp::now() + jiff::SignedDuration::from_hours(7 * 24);
        for version in
            versions.iter().filter(|(key, _)| key.contains("/seg/") || key.contains("/commit/"))
        {
            assert!(s3.lock("backups", version).await.unwrap().1 > week, "{kind:?} {version:?}");
        }
    }
}

#[tokio::test]
#[ignore = "needs S3 servers"]
async fn healed_object_is_read_in_its_sound_version() {
    let (s3, etcd) = servers(Kind::Minio).await;
    let site = backed_up(&s3, &etcd, "").await;
    let (key, id) =
        s3.versions("backups").await.into_iter().find(|(key, _)| key.contains("/seg/")).unwrap();
    let copy = site.path("copy").display().to_string();
    site.succeed(&site.on_vault(&["vault", "copy", "--to", &copy])).await;
    s3.call("PUT", &format!("backups/{key}"), "pay us", None).await;
    s3.call("DELETE", &format!("backups/{key}?versionId={id}"), "", None).await;
    heal(&site, &copy).await;
    back_up(&site, &etcd, "later").await;
    site.succeed(&site.on_vault(&["vault", "check"])).await;
    erase_status(&s3).await;
    s3.call("DELETE", &last(&s3, "/body/").await, "", None).await;
    assert_way_out(&site, "later").await;
    s3.call("DELETE", &format!("backups/{key}"), "", None).await;
    assert_way_out(&site, "later").await;
    delete_all(&s3).await;
    assert_way_out(&site, "later").await;
}

#[tokio::test]
#[ignore = "needs S3 servers"]
async fn log_takes_no_epoch_whose_objects_are_hidden() {
    for kind in KINDS {
        let (s3, etcd) = servers(kind).await;
        let site = Site::on_s3(&s3, "backups/prod");
        prepare(&site, &etcd).await;
        let old = last(&s3, "/hint").await.replace("hint", "log/2/00000000000000000001");
        s3.call("PUT", &old, "of a chain that was rolled back", None).await;
        s3.call("DELETE", &old, "", None).await;
        active(&site).await.stored(write(&etcd.client(), [put("new", "", 0)]).await).await;
        assert!(last(&s3, "/log/").await.contains("/log/3/"), "{kind:?}");
    }
}

#[tokio::test]
#[ignore = "needs S3 servers"]
async fn name_that_was_deleted_and_later_overwritten_costs_nothing_in_between() {
    for part in ["/body/", "/commit/0/00000000000000000001"] {
        let (s3, etcd) = servers(Kind::Minio).await;
        let site = Site::on_s3(&s3, "backups/prod");
        prepare(&site, &etcd).await;
        let (name, mut agent) = (last(&s3, part).await, active(&site).await);
        agent.stored(write(&etcd.client(), [put("before", "", 0)]).await).await;
        s3.call("DELETE", &name, "", None).await;
        agent.stored(write(&etcd.client(), [put("between", "", 0)]).await).await;
        drop(agent);
        s3.call("PUT", &name, "pay us", None).await;
        assert_way_out(&site, "between").await;
    }
}

/// Four backups are deleted and the operator accepts that. Then each of `keys` gets a backup.
async fn rolled_back(keys: &[&str]) -> (S3, Site) {
    let (s3, etcd) = servers(Kind::Minio).await;
    let site = backed_up(&s3, &etcd, "").await;
    let kept = s3.versions("backups").await;
    for key in ["a", "b", "c", "d"] {
        back_up(&site, &etcd, key).await;
    }
    for (key, _) in s3.versions("backups").await.iter().filter(|it| !kept.contains(it)) {
        s3.call("DELETE", &format!("backups/{key}"), "", None).await;
    }
    std::fs::remove_file(site.path("state/agent.json")).unwrap();
    for key in keys {
        back_up(&site, &etcd, key).await;
    }
    site.succeed(&site.on_vault(&["vault", "check"])).await;
    (s3, site)
}

#[tokio::test]
#[ignore = "needs S3 servers"]
async fn history_that_was_given_up_is_neither_missed_nor_advised() {
    let (s3, site) = rolled_back(&["new", "newer"]).await;
    s3.call("PUT", &last(&s3, "/commit/0/00000000000000000003").await, "pay us", None).await;
    assert_way_out(&site, "newer").await;
    delete_all(&s3).await;
    assert_way_out(&site, "newer").await;
}

#[tokio::test]
#[ignore = "needs S3 servers"]
async fn first_commit_after_a_rollback_is_found_below_markers_and_junk() {
    let (s3, site) = rolled_back(&["new"]).await;
    erase_status(&s3).await;
    s3.call("DELETE", &last(&s3, "/commit/0/00000000000000000003").await, "", None).await;
    assert_way_out(&site, "new").await;
    delete_all(&s3).await;
    for (key, _) in s3.versions("backups").await.into_iter().collect::<BTreeMap<_, _>>() {
        s3.call("PUT", &format!("backups/{key}"), "pay us", None).await;
    }
    assert_way_out(&site, "new").await;
}

#[tokio::test]
#[ignore = "needs S3 servers"]
async fn junk_after_the_head_and_commits_of_another_cluster_do_not_mislead() {
    let (s3, etcd) = servers(Kind::Minio).await;
    let site = backed_up(&s3, &etcd, "").await;
    back_up(&site, &etcd, "last").await;
    erase_status(&s3).await;
    let head = last(&s3, "/commit/").await;
    let junk = format!("{}9", &head[..head.len() - 1]);
    s3.call("PUT", &junk, "pay us", None).await;
    s3.call("DELETE", &junk, "", None).await;
    site.succeed(&site.on_vault(&["vault", "check"])).await;
    s3.call("PUT", &junk, "pay us", None).await;
    s3.call("DELETE", &head, "", None).await;
    assert_way_out(&site, "last").await;

    s3.call("DELETE", &junk, "", None).await;
    site.succeed(&[
        "vault",
        "init",
        "--add-cluster",
        "--name",
        "other",
        "--config",
        &config(&site),
    ])
    .await;
    let cluster = head.split('/').nth(3).unwrap();
    let said = site.refuse(&site.on_vault(&["status"])).await;
    assert!(said.contains("--cluster") && advised_time(&said).is_none(), "{said}");
    for (key, _) in s3.versions("backups").await.iter().filter(|it| it.0.contains(cluster)) {
        s3.call("DELETE", &format!("backups/{key}"), "", None).await;
    }
    for _ in 0..20 {
        site.succeed(&site.on_vault(&[
            "vault",
            "rewrap",
            "--new-index-seed",
            "--cluster",
            "other",
        ]))
        .await;
    }
    let said = site.run(&site.on_vault(&["vault", "check", "--cluster", cluster])).await.err;
    let time = advised_time(&said).unwrap_or_else(|| panic!("{said}"));
    site.succeed(&site.on_vault(&["get", "last", "--cluster", cluster, "--as-of", &time])).await;
}

fn config(site: &Site) -> String {
    site.path("agent.yaml").display().to_string()
}

#[tokio::test]
#[ignore = "needs S3 servers"]
async fn log_that_went_on_after_the_loss_of_the_head_is_read_too() {
    let (s3, etcd) = servers(Kind::Minio).await;
    let site = Site::on_s3(&s3, "backups/prod");
    prepare(&site, &etcd).await;
    let mut agent = active(&site).await;
    agent.stored(write(&etcd.client(), [put("before", "", 0)]).await).await;
    agent.stored(write(&etcd.client(), [put("after", "", 0)]).await).await;
    drop(agent);
    // The last log object is stored again, so that the order does not depend on the agent's timers.
    let (late, client) = (last(&s3, "/log/").await, s3.client("backups"));
    let path = late.strip_prefix("backups/").unwrap().into();
    let bytes = client.get(&path).await.unwrap().bytes().await.unwrap();
    erase(&s3, &late).await;
    erase_status(&s3).await;
    s3.call("DELETE", &last(&s3, "/commit/").await, "", None).await;
    client.put(&path, bytes.into()).await.unwrap();

    assert_way_out(&site, "after").await;
    for line in [&["vault", "prune"][..], &["vault", "pin", "2", "--reason", "why"]] {
        assert!(site.refuse(&site.on_vault(line)).await.contains("was deleted"), "{line:?}");
    }
}

#[tokio::test]
#[ignore = "needs S3 servers"]
async fn replaced_object_does_not_cost_the_backups_after_it() {
    for (kind, part) in KINDS.into_iter().flat_map(|it| ["/log/", "/keys/"].map(|part| (it, part)))
    {
        let (s3, etcd) = servers(kind).await;
        let site = Site::on_s3(&s3, "backups/prod");
        prepare(&site, &etcd).await;
        let mut agent = active(&site).await;
        agent.stored(write(&etcd.client(), [put("before", "", 0)]).await).await;
        s3.call("PUT", &last(&s3, part).await, "pay us", None).await;
        agent.stored(write(&etcd.client(), [put("after", "", 0)]).await).await;
        drop(agent);
        let said = site.run(&site.on_vault(&["vault", "check"])).await.err;
        let time = advised_time(&said).unwrap_or_else(|| panic!("{kind:?} {part}: {said}"));
        site.succeed(&site.on_vault(&["get", "after", "--as-of", &time])).await;
        delete_all(&s3).await;
        assert_way_out(&site, "after").await;
    }
}

#[tokio::test]
#[ignore = "needs S3 servers"]
async fn older_copy_in_place_of_a_deleted_vault_does_not_hide_the_newer_backups() {
    let (s3, etcd) = servers(Kind::Minio).await;
    let site = backed_up(&s3, &etcd, "").await;
    let copy = site.path("copy").display().to_string();
    site.succeed(&site.on_vault(&["vault", "copy", "--to", &copy])).await;
    back_up(&site, &etcd, "later").await;
    delete_all(&s3).await;
    let keys = site.keys().display().to_string();
    let refusal = site.refuse(&["vault", "init", site.url(), "--keys", &keys]).await;
    assert!(advised_time(&refusal).is_some(), "{refusal}");
    heal(&site, &copy).await;
    assert_way_out(&site, "later").await;
}

/// Stores the newest version of a key again, as the only one.
async fn upload_again(s3: &S3, key: &str) {
    let (client, path) = (s3.client("backups"), key.strip_prefix("backups/").unwrap().into());
    let bytes = client.get(&path).await.unwrap().bytes().await.unwrap();
    erase(s3, key).await;
    client.put(&path, bytes.into()).await.unwrap();
}

#[tokio::test]
#[ignore = "needs S3 servers"]
async fn order_of_uploads_does_not_matter() {
    let (s3, etcd) = servers(Kind::Minio).await;
    let site = backed_up(&s3, &etcd, "").await;
    back_up(&site, &etcd, "later").await;
    upload_again(&s3, &last(&s3, "/commit/0/00000000000000000001").await).await;
    delete_all(&s3).await;
    assert_way_out(&site, "later").await;
}

#[tokio::test]
#[ignore = "needs S3 servers"]
async fn store_that_is_filled_with_another_history_is_read_in_the_last_one() {
    let (s3, etcd) = servers(Kind::Minio).await;
    let site = Site::on_disk();
    prepare(&site, &etcd).await;
    let (keys, bucket) = (site.keys().display().to_string(), Site::on_s3(&s3, "backups/prod"));
    std::fs::copy(site.keys(), bucket.keys()).unwrap();
    let copy = async |from: &str, to: &str| {
        bucket.succeed(&["vault", "copy", "--from", from, "--to", to, "--keys", &keys]).await;
    };
    let [base, long] = ["base", "long"].map(|name| bucket.path(name).display().to_string());
    copy(site.url(), &base).await;
    let log = async |keys: &[&str]| {
        let mut agent = active(&site).await;
        for key in keys {
            agent.stored(write(&etcd.client(), [put(key, "", 0)]).await).await;
        }
    };
    log(&["a", "b", "c", "d"]).await;
    copy(site.url(), &long).await;
    std::fs::remove_dir_all(site.url().trim_start_matches("file://")).unwrap();
    std::fs::remove_dir_all(site.path("state")).unwrap();
    copy(&base, site.url()).await;
    log(&["short"]).await;
    for (from, key) in [(&*long, "d"), (site.url(), "short"), (&long, "d")] {
        copy(from, bucket.url()).await;
        bucket.succeed(&bucket.on_vault(&["vault", "check"])).await;
        delete_all(&s3).await;
        assert_way_out(&bucket, key).await;
    }
}

/// The endpoint of a proxy of the store that gives this answer to requests with these words.
async fn intercept(s3: &S3, rule: (&'static str, &'static str)) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, target) = (listener.local_addr().unwrap(), s3.endpoint().replace("http://", ""));
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            tokio::spawn(forward(near, target.clone(), rule));
        }
    });
    format!("http://{address}")
}

async fn forward(
    mut near: TcpStream,
    target: String,
    (words, own_answer): (&str, &str),
) -> std::io::Result<()> {
    let mut far = TcpStream::connect(target).await?;
    let (mut request, mut answer) = (vec![0; 1 << 16], vec![0; 1 << 16]);
    loop {
        tokio::select! {
            length = near.read(&mut request) => match &request[..length?] {
                [] => return Ok(()),
                part if String::from_utf8_lossy(part).contains(words) => {
                    return near.write_all(own_answer.as_bytes()).await;
                }
                part => far.write_all(part).await?,
            },
            length = far.read(&mut answer) => match &answer[..length?] {
                [] => return Ok(()),
                part => near.write_all(part).await?,
            },
        }
    }
}

#[tokio::test]
#[ignore = "needs S3 servers"]
async fn check_fails_if_it_cannot_search() {
    let (s3, etcd) = servers(Kind::Minio).await;
    let site = backed_up(&s3, &etcd, "").await;
    let refusal = "HTTP/1.1 403 No\r\nconnection: close\r\n\r\n";
    let proxy = intercept(&s3, ("commit%2F&versions", refusal)).await;
    let mut check =
        tokio::process::Command::from(site.command(&site.on_vault(&["vault", "check"])));
    let output = check.env("AWS_ENDPOINT_URL", proxy).output().await.unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && said.contains("cannot search"), "{said}");
}

#[tokio::test]
#[ignore = "needs S3 servers and a KMS plugin"]
async fn fallback_chain_counts_as_a_backup_until_it_is_removed() {
    for kind in KINDS {
        let ((s3, etcd), mut plugin) = (servers(kind).await, KeyPlugin::start());
        let site = Site::on_s3(&s3, "backups/prod");
        site.write_keys(&[Provider::Kms("hsm", plugin.endpoint())]);
        site.configure_agent(&etcd, Login::default());
        let [keys, paper, copy] =
            [site.keys(), site.path("paper"), site.path("copy")].map(|it| it.display().to_string());
        let made =
            site.succeed(&["vault", "init", site.url(), "--keys", &keys, "--recovery"]).await;
        let word = |mark| made.out.split_whitespace().find(|it| it.starts_with(mark)).unwrap();
        std::fs::write(&paper, word("HFKEY-")).unwrap();
        configure(&site, "", &format!("  recoveryRecipient: {}\n", word("HFPUB-")));
        back_up(&site, &etcd, "first").await;
        plugin.kill();
        back_up(&site, &etcd, "relieved").await;
        plugin.restart();
        let marker = last(&s3, "/relief/").await;
        let fallback = marker.rsplit('/').next().unwrap();
        for (key, _) in s3.versions("backups").await.iter().filter(|it| it.0.contains(fallback)) {
            s3.call("DELETE", &format!("backups/{key}"), "", None).await;
        }
        assert!(site.succeed(&site.on_vault(&["vault", "check"])).await.err.contains(fallback));

        delete_all(&s3).await;
        let time = advised_time(&site.refuse(&site.on_vault(&["vault", "check"])).await).unwrap();
        let own = ["vault", "copy", "--as-of", &time, "--to", &copy];
        assert!(site.succeed(&site.on_vault(&own)).await.err.contains(fallback));
        let chosen = ["--cluster", fallback, "--recovery-key-file", &paper];
        site.succeed(&site.on_vault(&[&own[..], &chosen].concat())).await;
        site.succeed(&["get", "first", "--from", &copy, "--keys", &keys]).await;
        site.succeed(&[&["get", "relieved", "--from", &copy][..], &chosen].concat()).await;
    }
}

#[tokio::test]
#[ignore = "needs S3 servers"]
async fn as_of_reads_a_log_with_more_versions_than_one_listing_has() {
    let (s3, mut log) = (S3::start(Kind::Minio, &["backups"]).await, Recorded::start().await);
    s3.keep_versions("backups").await;
    let mut revisions = Vec::new();
    for number in 0..1_100 {
        revisions.push(log.write([put("key", &number.to_string(), 0)]).await.0);
    }
    let site = Site::on_s3(&s3, "backups/prod");
    std::fs::copy(log.site.keys(), site.keys()).unwrap();
    let keys = site.keys().display().to_string();
    site.succeed(&["vault", "copy", "--from", log.site.url(), "--to", site.url(), "--keys", &keys])
        .await;
    let bucket = s3.client("backups");
    let names = bucket.list(None).map_ok(|object| object.location).boxed();
    bucket.delete_stream(names).try_collect::<Vec<_>>().await.unwrap();
    let time = advised_time(&site.refuse(&site.on_vault(&["status"])).await).unwrap();
    for number in [3, 999, 1_099] {
        let line = format!("get key --as-of {time} --revision {}", revisions[number]);
        assert_eq!(printed(&site, &line).await, number.to_string());
    }
}
