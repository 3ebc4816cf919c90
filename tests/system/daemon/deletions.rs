//! "Before the deletion" means before it began, and a large deletion does not stop the log.

use super::logged::*;
use super::recorded::*;
use holdfast_api::etcdserverpb::request_op::Request;
use holdfast_api::etcdserverpb::{DeleteRangeRequest, LeaseRevokeRequest, PutRequest};
use holdfast_core::wire::put_bytes;
use holdfast_peers::any_etcd;
use holdfast_tests::contents;
use holdfast_tests::etcd::{BUNDLED, Etcd, Options};

use holdfast_tests::site::{Login, Site};

/// How the API server stores an object.
#[derive(Debug, Clone, Copy)]
enum Encoding {
    Protobuf,
    Json,
    Cbor,
}

const ENCODINGS: [Encoding; 3] = [Encoding::Protobuf, Encoding::Json, Encoding::Cbor];
const TIME: &str = "2026-03-01T12:00:00Z";

impl Encoding {
    /// A write of an object. Its annotation is long, and mentions the field that it may lack.
    fn put(self, key: &str, is_terminating: bool) -> Request {
        let note = "deletionTimestamp ".repeat(300);
        let value = match self {
            Encoding::Protobuf => {
                let time = [8, 0xc0, 0xd9, 0x90, 0xcd, 6];
                let mut metadata = message(&[(1, key.as_bytes()), (8, &time)]);
                metadata.extend(if is_terminating { message(&[(9, &time)]) } else { Vec::new() });
                metadata.extend(message(&[(12, &message(&[(1, b"note"), (2, note.as_bytes())]))]));
                let kind = message(&[(1, b"v1"), (2, b"Namespace")]);
                let object = message(&[(1, &metadata), (2, &message(&[(1, b"kubernetes")]))]);
                [&b"k8s\0"[..], &message(&[(1, &kind), (2, &object), (3, b""), (4, b"")])].concat()
            }
            Encoding::Json => {
                let mut metadata = serde_json::json!({"annotations": {"note": note}, "name": key});
                if is_terminating {
                    metadata["deletionTimestamp"] = TIME.into();
                }
                format!("{}\n", serde_json::json!({"kind": "Shop", "metadata": metadata})).into()
            }
            Encoding::Cbor => {
                let field = if is_terminating { "deletionTimestamp" } else { "creationTimestamp" };
                let [kind, shop, metadata, annotations, name, note, field, time] =
                    ["kind", "Shop", "metadata", "annotations", "note", &note, field, TIME]
                        .map(byte_string);
                let (tag, map) = (vec![0xd9, 0xd9, 0xf7], |entries: u8| vec![0xa0 + entries]);
                let inner = [map(2), annotations, map(1), name, note, field, time].concat();
                [tag, map(2), kind, shop, metadata, inner].concat()
            }
        };
        Request::RequestPut(PutRequest { key: key.into(), value, ..PutRequest::default() })
    }
}

fn message(fields: &[(u64, &[u8])]) -> Vec<u8> {
    let mut message = Vec::new();
    fields.iter().for_each(|(number, bytes)| put_bytes(&mut message, *number, bytes));
    message
}

fn byte_string(text: &str) -> Vec<u8> {
    let head = match u16::try_from(text.len()).unwrap().to_be_bytes() {
        [0, short @ ..24] => vec![0x40 + short],
        [high, low] => vec![0x59, high, low],
    };
    [&head, text.as_bytes()].concat()
}

fn delete_prefix(prefix: &str) -> Request {
    let (key, range_end) = (prefix.into(), [prefix.as_bytes(), &[0xff]].concat());
    Request::RequestDeleteRange(DeleteRangeRequest { key, range_end, ..Default::default() })
}

/// The revision that a restore with these options chooses, without a warning.
async fn chosen(site: &Site, options: &str) -> i64 {
    let plan = on_vault(site, &plan(site, options)).await;
    assert_eq!(warnings(&plan), "", "{options}");
    planned_revision(&plan)
}

#[tokio::test]
async fn a_deletion_begins_with_the_first_deletion_timestamp_in_every_encoding() {
    let (mut log, mut expected) = (Recorded::start().await, Vec::new());
    for encoding in ENCODINGS {
        let key = format!("/registry/shops/{encoding:?}");
        // An earlier life, whose deletion is not the one that is looked for.
        log.write([encoding.put(&key, false)]).await;
        log.write([encoding.put(&key, true)]).await;
        log.write([delete(&key)]).await;
        log.write([encoding.put(&key, false)]).await;
        log.write([encoding.put(&key, false)]).await;
        let (before, _) = log.write([put("content", "", 0)]).await;
        log.write([encoding.put(&key, true)]).await;
        log.write([delete("content")]).await;
        assert_eq!(chosen(&log.site, &format!("--before-delete {key}")).await, before, "{key}");
        log.recorder.compact().await;
        log.site.back_up().await;
        log.write([encoding.put(&key, true)]).await;
        log.write([delete(&key)]).await;
        log.write([encoding.put(&key, false), put(&format!("{key}-2"), "", 0)]).await;
        log.write([delete(&format!("{key}-2"))]).await;
        expected.push((key, before));
    }
    for (key, before) in expected {
        assert_eq!(chosen(&log.site, &format!("--before-delete {key}")).await, before, "{key}");
    }
    let exact = on_vault(&log.site, "ls --before-delete /registry/shops/").await;
    assert!(messages(&exact).contains("no deletion of this key"), "{}", messages(&exact));
}

#[tokio::test]
async fn snapshots_alone_show_where_a_deletion_began() {
    let (etcd, site) = super::running::cluster(0).await;
    let client = etcd.client();
    site.init().await;
    for encoding in ENCODINGS {
        let key = format!("/registry/{encoding:?}/shop");
        let before = write(&client, [encoding.put(&key, false)]).await;
        for step in [encoding.put(&key, true), encoding.put(&key, true), delete(&key)] {
            write(&client, [step]).await;
        }
        site.back_up().await;
        assert_eq!(chosen(&site, &format!("--before-delete {key}")).await, before);
        let prefix = format!("--before-delete-prefix /registry/{encoding:?}/");
        assert_eq!(chosen(&site, &prefix).await, before);
    }
}

#[tokio::test]
async fn a_prefix_goes_back_to_the_beginning_of_its_last_series_of_deletions() {
    let (mut log, start_ms) = (Recorded::start().await, between_ms().await);
    let key = |name: &str| format!("/registry/pods/shop/{name}");
    let [slow, quick, plain] = ENCODINGS;
    let mut at = async |second: i64, step: Request| {
        let revision = write(&log.client, [step]).await;
        log.recorder.record_at(revision, start_ms + second * 1000).await;
        revision
    };
    for (encoding, name) in [(slow, "slow"), (quick, "quick"), (plain, "plain"), (plain, "old")] {
        at(0, encoding.put(&key(name), false)).await;
    }
    at(10, delete(&key("old"))).await;
    let before_all = at(100, put("/registry/pods/shopping/other", "", 0)).await;
    // It terminates for ten minutes, and is deleted in the series.
    let before_quick = at(200, slow.put(&key("slow"), true)).await;
    at(800, quick.put(&key("quick"), true)).await;
    at(850, delete(&key("quick"))).await;
    at(900, delete(&key("slow"))).await;
    at(950, delete(&key("plain"))).await;
    at(2000, delete("/registry/pods/shopping/other")).await;

    let site = &log.site;
    assert_eq!(chosen(site, &format!("--before-delete-prefix {}", key(""))).await, before_all);
    assert_eq!(chosen(site, &format!("--before-delete-prefix {}", key("q"))).await, before_quick);
    let listed = printed(site, &format!("ls {0} --before-delete-prefix {0}", key(""))).await;
    assert_eq!(listed.lines().collect::<Vec<_>>(), ["plain", "quick", "slow"].map(key));
    assert!(!on_vault(site, "ls --before-delete-prefix /registry/secrets/").await.succeeded);
}

#[tokio::test]
async fn a_deletion_whose_beginning_cannot_be_seen_gets_a_note() {
    let mut log = Recorded::start().await;
    for value in ["k8s:enc:aesgcm:v1:key:one", "k8s:enc:aesgcm:v1:key:two"] {
        log.write([put("/registry/secrets/a/b", value, 0)]).await;
    }
    log.write([delete("/registry/secrets/a/b")]).await;
    for option in ["--before-delete /registry/secrets/a/b", "--before-delete-prefix /registry/"] {
        let plan = on_vault(&log.site, &plan(&log.site, option)).await;
        assert_eq!(planned_revision(&plan), 4);
        assert!(caveats(&plan).contains("has encrypted the value"), "{}", messages(&plan));
    }
}

/// The planned revision and the caveats.
async fn warned(site: &Site, options: &str) -> (i64, String) {
    let plan = on_vault(site, &plan(site, options)).await;
    (planned_revision(&plan), caveats(&plan))
}

#[tokio::test]
async fn a_series_is_not_divided_by_the_times_at_which_a_late_agent_received_it() {
    let (mut log, start_ms) = (Recorded::start().await, between_ms().await);
    let (before, _) = log.write(["p/a", "p/b", "p/c"].map(|key| put(key, "", 0))).await;
    log.recorder.record_at(write(&log.client, [delete("p/a")]).await, start_ms + 1000).await;
    let late = write(&log.client, [delete("p/b")]).await;
    log.recorder.late(late, start_ms + 2000);
    log.recorder.record_at(late, start_ms + 600_000).await;
    let (revision, warning) = warned(&log.site, "--before-delete-prefix p/").await;
    assert!(revision == before && warning.contains("is unknown"), "{revision}: {warning}");

    // However late the others were, this one is more than a minute after them.
    let last = write(&log.client, [delete("p/c")]).await;
    log.recorder.late(last, start_ms + 700_000);
    log.recorder.record_at(last, start_ms + 900_000).await;
    assert_eq!(chosen(&log.site, "--before-delete-prefix p/").await, late);
}

#[tokio::test]
async fn a_series_goes_on_from_where_a_slow_object_began_to_terminate() {
    let (mut log, start_ms) = (Recorded::start().await, between_ms().await);
    let json = Encoding::Json;
    let (before, _) = log.write(["p/a", "p/b", "p/c", "p/d"].map(|key| json.put(key, false))).await;
    let steps = [
        (100, delete("p/a")),
        (101, json.put("p/b", true)),
        (200, json.put("p/c", true)),
        (201, delete("p/b")),
        (202, delete("p/d")),
        (900, delete("p/c")),
    ];
    for (second, step) in steps {
        log.recorder.record_at(write(&log.client, [step]).await, start_ms + second * 1000).await;
    }
    assert_eq!(chosen(&log.site, "--before-delete-prefix p/").await, before);
}

#[tokio::test]
async fn a_series_of_more_than_a_minute_goes_on_across_gaps_which_are_counted() {
    let mut log = Recorded::start().await;
    let (before, _) = log.write(["p/a", "p/b", "p/c"].map(|key| put(key, "", 0))).await;
    let start_ms = between_ms().await;
    log.recorder.record_at(write(&log.client, [delete("p/a")]).await, start_ms).await;
    let gaps = [log.make_gap().await, log.make_gap().await];
    for (second, key) in [(55, "p/b"), (110, "p/c")] {
        let revision = write(&log.client, [delete(key)]).await;
        log.recorder.record_at(revision, start_ms + second * 1000).await;
    }
    for option in ["--before-delete-prefix p/", "--before-delete p/a"] {
        let (revision, warning) = warned(&log.site, option).await;
        assert_eq!(revision, before, "{option}: {warning}");
        assert!(warning.contains(&format!("2 periods up to revision {}", gaps[1])), "{warning}");
    }
}

#[tokio::test]
async fn a_series_that_only_a_snapshot_knows_gets_a_warning() {
    let (etcd, site) = super::running::cluster(0).await;
    let before = write(&etcd.client(), ["p/a", "p/b"].map(|key| put(key, "", 0))).await;
    for key in ["p/a", "p/b"] {
        write(&etcd.client(), [delete(key)]).await;
    }
    site.init().await;
    site.back_up().await;
    let (revision, warning) = warned(&site, "--before-delete-prefix p/").await;
    assert!(revision == before && warning.contains("count as one"), "{revision}: {warning}");
}

#[tokio::test]
async fn deletions_that_a_compaction_may_hide_get_a_warning() {
    let (etcd, site) = super::running::cluster(0).await;
    let client = etcd.client();
    write(&client, ["p/a", "p/b", "p/c", "key", "stays"].map(|key| put(key, "", 0))).await;
    site.init().await;
    site.back_up().await;
    write(&client, [delete("p/a")]).await;
    let compacted = write(&client, [put("other", "", 0)]).await;
    contents::compact(&client, compacted).await.unwrap();
    write(&client, [delete("p/b")]).await;
    let before_key = write(&client, [delete("p/c")]).await;
    write(&client, [delete("key")]).await;
    site.back_up().await;
    let (revision, warning) = warned(&site, "--before-delete-prefix p/").await;
    assert!(revision == compacted && warning.contains("may have begun there"), "{warning}");
    assert_eq!(chosen(&site, "--before-delete key").await, before_key);

    let data_dir = site.restore("restored", "3.6", &["--bump=none", "--before-delete=key"]).await;
    drop(etcd);
    let etcd = Etcd::start_with(Options::new(any_etcd()).with_data_dir(&data_dir)).await;
    for step in [put("key", "again", 0), delete("key"), put("other", "", 0)] {
        write(&etcd.client(), [step]).await;
    }
    contents::compact(&etcd.client(), before_key + 3).await.unwrap();
    site.configure_agent(&etcd, Login::default());
    site.back_up().await;
    let (_, warning) = warned(&site, "--before-delete key").await;
    assert!(warning.contains("a later deletion may be among them"), "{warning}");
}

/// Deletes `count` keys by a range, and as many by the end of their lease.
async fn the_log_has_large_deletions(version: &str, count: usize) {
    let etcd = Etcd::start_with(Options::new(version).with_flags(&["--max-txn-ops=2000"])).await;
    let (site, client) = (Site::on_disk(), etcd.client());
    let lease = grant(&client, 3600).await;
    for (prefix, lease) in [("/registry/pods/", 0), ("/registry/events/", lease)] {
        for first in (0..count).step_by(1000) {
            let key = |number| format!("{prefix}{}/{number:08}", "namespace-".repeat(15));
            write(&client, (first..first + 1000).map(|number| put(&key(number), "", lease))).await;
        }
    }
    prepare(&site, &etcd).await;
    let mut agent = active(&site).await;
    write(&client, [delete_prefix("/registry/pods/")]).await;
    // On a busy machine, upstream gives up waiting for so many deletions, but carries them out.
    holdfast_tests::workload::eventually(async || {
        match client.lease().lease_revoke(LeaseRevokeRequest { id: lease }).await {
            Err(status) if !status.message().ends_with("lease not found") => Err(status),
            _ => Ok(()),
        }
    })
    .await;
    agent.stored(write(&client, [put("after", "", 0)]).await).await;
    assert_eq!(agent.metric(INCIDENTS), Some(0.0), "{}", agent.tail());
    drop(agent);
    assert_eq!(site.snapshots().await.len(), 1, "only the log has the deletions");
    assert_eq!(printed(&site, "ls").await, "after\nfirst\n");
    let listed = printed(&site, "ls --before-delete-prefix /registry/events/").await;
    assert_eq!(listed.lines().count(), count + 1);
}

#[tokio::test]
async fn the_log_has_large_deletions_of_the_bundled_server() {
    the_log_has_large_deletions(BUNDLED, 12_000).await;
}

#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn the_log_has_large_deletions_of_3_6() {
    the_log_has_large_deletions("3.6", 50_000).await;
}
