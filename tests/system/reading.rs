//! `get`, `ls`, `diff` and `status` with the data of a real cluster, compared with upstream's
//! etcdctl.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_peers::{any_etcd, program};
use holdfast_tests::etcd::{Etcd, Options};
use holdfast_tests::site::{Login, Provider, Site};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// Unpacks the snapshot of a real cluster and restores it with etcdutl. Returns the data directory.
pub(crate) fn kubernetes(folder: &Path) -> PathBuf {
    let packed = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/k8s/k8s.db.zst");
    let (file, data_dir) = (folder.join("k8s.db"), folder.join("data"));
    let plain = zstd::decode_all(std::fs::File::open(packed).unwrap()).unwrap();
    std::fs::write(&file, plain).unwrap();
    let mut etcdutl = Command::new(program("etcdutl", any_etcd()));
    etcdutl.args(["snapshot", "restore"]).arg(&file).arg("--data-dir").arg(&data_dir);
    holdfast_peers::run(&mut etcdutl);
    data_dir
}

/// All keys at a revision, as etcdctl prints them.
fn keys_at(etcd: &Etcd, revision: &str) -> Value {
    let report = etcd.ctl(&["get", "", "--prefix", "--rev", revision, "-w", "json"]);
    serde_json::from_str::<Value>(&report).unwrap()["kvs"].take()
}

fn keys(kvs: &Value) -> BTreeMap<Vec<u8>, i64> {
    let key = |kv: &Value| STANDARD.decode(kv["key"].as_str().unwrap()).unwrap();
    let all = kvs.as_array().unwrap().iter();
    all.map(|kv| (key(kv), kv["mod_revision"].as_i64().unwrap())).collect()
}

/// The bytes of standard output, and the exit code.
fn bytes_of(site: &Site, args: &[&str]) -> (Vec<u8>, i32) {
    let output = site.command(&site.on_vault(args)).output().unwrap();
    (output.stdout, output.status.code().unwrap())
}

async fn newest(site: &Site) -> String {
    site.snapshots().await.last().unwrap()["revision"].to_string()
}

#[tokio::test]
async fn get_ls_and_diff_match_etcdctl_on_real_data() {
    let folder = TempDir::new().unwrap();
    let data_dir = kubernetes(folder.path());
    let etcd = Etcd::start_with(Options::new(any_etcd()).with_data_dir(&data_dir)).await;
    let site = Site::on_disk();
    site.configure_agent(&etcd, Login::default());
    site.init().await;
    site.back_up().await;
    let revision = newest(&site).await;
    let before = keys_at(&etcd, &revision);

    let read = site.succeed(&site.on_vault(&["get", "", "--prefix", "-o", "json"])).await.out;
    let read: Value = serde_json::from_str(&read).unwrap();
    assert!(read["kvs"] == before, "{} keys", read["count"]);
    let (listed, _) = bytes_of(&site, &["ls", "-0"]);
    let listed: Vec<&[u8]> =
        listed.split(|byte| *byte == 0).filter(|key| !key.is_empty()).collect();
    assert_eq!(listed, keys(&before).keys().collect::<Vec<_>>());
    let secrets = before.as_array().unwrap().iter().map(|kv| {
        let decode = |field: &str| STANDARD.decode(kv[field].as_str().unwrap()).unwrap();
        (String::from_utf8(decode("key")).unwrap(), decode("value"))
    });
    for (key, value) in secrets.step_by(900) {
        assert_eq!(bytes_of(&site, &["get", &key]), (value, 0), "{key}");
    }
    let long = site.succeed(&site.on_vault(&["ls", "-l", "/registry/pods/drill-0"])).await.out;
    assert!(long.lines().count() > 100 && long.lines().all(|line| line.contains("v1 Pod")));

    etcd.ctl(&["del", "--prefix", "/registry/pods/drill-0"]);
    etcd.ctl(&["put", "/registry/configmaps/odd\u{1b}key", "new"]);
    etcd.ctl(&["put", "/registry/namespaces/default", "changed"]);
    site.back_up().await;
    let after = keys_at(&etcd, &newest(&site).await);
    let (old, new) = (keys(&before), keys(&after));
    let all: BTreeSet<&Vec<u8>> = old.keys().chain(new.keys()).collect();
    let differ = |is_wanted: fn(Option<&i64>, Option<&i64>) -> bool| {
        let keys = all.iter().filter(|key| is_wanted(old.get(**key), new.get(**key)));
        keys.map(|key| json!({"key": String::from_utf8_lossy(key)})).collect::<Vec<Value>>()
    };
    let first = format!("@{revision}");
    let report = site.run(&site.on_vault(&["diff", &first, "latest", "-o", "json"])).await;
    let report: Value = serde_json::from_str(&report.out).unwrap();
    assert_eq!(report["added"], json!(differ(|old, new| old.is_none() && new.is_some())));
    assert_eq!(report["removed"], json!(differ(|old, new| old.is_some() && new.is_none())));
    let changed = differ(|old, new| old.is_some() && new.is_some() && old != new);
    assert_eq!(report["changed"], json!(changed));
    assert!(report["removed"].as_array().unwrap().len() > 100 && !changed.is_empty());
}

#[tokio::test]
async fn reading_commands_return_documented_exit_codes() {
    let etcd = Etcd::start(any_etcd()).await;
    let site = Site::on_disk();
    site.configure_agent(&etcd, Login::default());
    site.init().await;
    let status = async |more: &[&str]| {
        let report = site.run(&site.on_vault(&[&["status", "-o", "json"], more].concat())).await;
        (report.succeeded, serde_json::from_str::<Value>(&report.out).unwrap())
    };
    let (ok, report) = status(&[]).await;
    assert!(!ok && report["recoverable"] == false, "{report}");
    assert!(report["problems"][0]["text"].as_str().unwrap().contains("no snapshot"), "{report}");

    etcd.ctl(&["put", "a", "1"]);
    site.back_up().await;
    let (ok, report) = status(&[]).await;
    assert!(ok && report["recoverable"] == true && report["ok"] == true, "{report}");
    assert_eq!(report["last_backup"]["revision"], 2);
    let (ok, report) = status(&["--max-age", "0s"]).await;
    assert!(!ok && report["recoverable"] == true && report["ok"] == false, "{report}");
    let screen = site.succeed(&site.on_vault(&["status"])).await.out;
    assert!(screen.starts_with("RECOVERABLE") && screen.contains("Alarms"), "{screen}");
    assert!(screen.lines().all(|line| line.chars().count() <= 80 || line.contains("file:")));

    assert_eq!(bytes_of(&site, &["get", "a"]), (b"1".to_vec(), 0));
    assert_eq!(bytes_of(&site, &["get", "b"]), (Vec::new(), 1));
    assert_eq!(bytes_of(&site, &["diff", "latest", "latest"]), (Vec::new(), 0));
    assert_eq!(bytes_of(&site, &["diff", "@1", "latest"]), (b"+ a\n".to_vec(), 1));
    assert_eq!(bytes_of(&site, &["diff", "77", "latest"]), (Vec::new(), 2));

    // Without the key, the commands fail with an error.
    site.write_keys(&[Provider::Local("aesgcm", vec![("other", 9)])]);
    for verb in [&["status"][..], &["ls"], &["get", "a"]] {
        assert!(site.refuse(&site.on_vault(verb)).await.contains("cannot be opened"));
    }
}
