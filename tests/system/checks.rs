//! Compares the data of clusters, and checks files with upstream's tools. The tools get copies,
//! because some of them write to the file.

use futures::StreamExt;
use holdfast_api::client::{Client, ClientError};
use holdfast_api::etcdserverpb::{WatchCreateRequest, WatchRequest, watch_request};
use holdfast_bolt::{Db, MappedFile};
use holdfast_peers::{peer, with_upstream};
use holdfast_tests::accounts::Accounts;
use holdfast_tests::contents::{self, Contents};
use holdfast_tests::etcd::{Etcd, Options, run};
use holdfast_tests::objects::object;
use holdfast_tests::seed;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;

/// The data of a cluster for comparisons.
#[derive(Debug, Clone)]
pub(crate) struct State {
    /// Live records, and the revision.
    pub(crate) contents: Contents,
    /// Leases, users, roles.
    pub(crate) accounts: Accounts,
    /// The compaction revision, and HashKV at the current revision.
    pub(crate) hash: (i64, u32),
}

impl State {
    /// Reads the state of a cluster.
    pub(crate) async fn read(client: &Client) -> Result<State, ClientError> {
        let contents = contents::read(client).await?;
        let mut accounts = Accounts::read(client).await?;
        // From 3.6 on, the answer contains a permission for all keys that is not in the store.
        if let Some(shown) = accounts.roles.get_mut(&b"root"[..]) {
            shown.retain(|permission| !permission.key.is_empty());
        }
        let hashes = contents::hashes(client, 0).await?;
        let (_, compacted, hash) = hashes.into_iter().next().expect("a client has a member");
        Ok(State { contents, accounts, hash: (compacted, hash) })
    }

    /// Checks that both states are equal.
    pub(crate) fn assert_same(&self, other: &State, what: &str) {
        self.assert_live_data_same(other, what);
        assert_eq!(self.contents.revision, other.contents.revision, "{what}: revision");
        assert_eq!(self.hash, other.hash, "{what}: compaction revision and HashKV");
    }

    /// Checks that `other` has the same live records, leases, users and roles, and that its
    /// revision is higher by at least `lifted`.
    pub(crate) fn assert_same_after_bump(&self, other: &State, lifted: i64, what: &str) {
        self.assert_live_data_same(other, what);
        let least = self.contents.revision + lifted;
        assert!(other.contents.revision >= least, "{what}: {}", other.contents.revision);
        // Everything before is compacted, so no watcher can continue at a revision of the old
        // cluster.
        assert_eq!(other.hash.0, other.contents.revision, "{what}: compaction revision");
    }

    fn assert_live_data_same(&self, other: &State, what: &str) {
        let differences = self.contents.differences(&other.contents);
        assert_eq!(differences, Vec::<String>::new(), "{what}: records");
        assert_eq!(self.contents.records.len(), other.contents.records.len(), "{what}: records");
        assert_eq!(self.accounts, other.accounts, "{what}: leases, users, roles");
    }
}

/// A client. With authentication on, it logs in as root.
pub(crate) fn client_of(etcd: &Etcd, auth: bool) -> Client {
    if auth { etcd.client_as(seed::ROOT.0, seed::ROOT.1) } else { etcd.client() }
}

/// Starts a version of etcd on a data directory and reads its state. It must also accept a write.
pub(crate) async fn boot(data_dir: &Path, version: &str, auth: bool) -> State {
    let etcd = Etcd::start_with(Options::new(version).with_data_dir(data_dir)).await;
    check_running(&etcd, auth).await
}

async fn check_running(etcd: &Etcd, auth: bool) -> State {
    let (version, client) = (etcd.version(), client_of(etcd, auth));
    let state = State::read(&client).await;
    let state = state.unwrap_or_else(|error| panic!("{version}: {error}\n{}", etcd.log_tail()));
    if auth {
        let reader = etcd.client_as(seed::READER.0, seed::READER.1);
        contents::revision(&reader).await.expect("the reader's password and roles still work");
        contents::revision(&etcd.client()).await.expect_err("a read without a login fails");
    }
    // An alarm of the old cluster would prevent writes.
    let written = contents::put(&client, std::iter::once(object(99, 1, 1)), 1).await;
    written.unwrap_or_else(|error| panic!("{version} refuses a write: {error}"));
    state
}

/// Starts a version of etcd on a data directory with a raised revision. A client with a revision of
/// the old cluster must get an error that it is compacted, and the first available revision.
/// Otherwise the client would continue with wrong data.
pub(crate) async fn boot_after_bump(
    data_dir: &Path,
    version: &str,
    auth: bool,
    before: &State,
) -> State {
    let etcd = Etcd::start_with(Options::new(version).with_data_dir(data_dir)).await;
    let client = client_of(&etcd, auth);
    let old = before.contents.revision;
    let rev = format!("--rev={old}");
    let user = format!("--user={}:{}", seed::ROOT.0, seed::ROOT.1);
    let login = if auth { &[&*user][..] } else { &[] };
    // The backup's own revision must be compacted too.
    for verb in [&["get", "--prefix", "", &rev][..], &["watch", "--prefix", "", &rev]] {
        let output = etcd.ctl_refused(&[login, verb].concat()).await;
        let is_compacted = output.contains("required revision has been compacted");
        assert!(is_compacted, "{version}: {} at {old}: {output}", verb[0]);
    }
    let begins = watch_from(&client, old).await.expect("there is a response to the watch");
    let state = check_running(&etcd, auth).await;
    assert_eq!(begins, state.contents.revision, "{version}: first available revision");
    state
}

/// The first available revision in the answer to a watch from an old revision; 0 if the watch is
/// accepted.
async fn watch_from(client: &Client, start_revision: i64) -> Result<i64, ClientError> {
    let create = WatchCreateRequest {
        key: vec![0],
        range_end: vec![0],
        start_revision,
        ..WatchCreateRequest::default()
    };
    let request =
        WatchRequest { request_union: Some(watch_request::RequestUnion::CreateRequest(create)) };
    // The stream of requests stays open, because its end would end the watch.
    let requests = futures::stream::iter([request]).chain(futures::stream::pending());
    let mut answers = client.check("Watch", client.watch().watch(requests).await)?;
    loop {
        let answer = tokio::time::timeout(Duration::from_secs(30), answers.message()).await;
        let answer = answer.expect("a response in time").expect("no error");
        let answer = answer.expect("the stream is open");
        if answer.canceled || !answer.events.is_empty() {
            return Ok(answer.compact_revision);
        }
    }
}

/// Checks that no version in a data directory is higher than that of the etcd that will run on it.
/// 3.5 has no storage version, and 3.6 refuses that of 3.7.
pub(crate) fn check_versions(data_dir: &Path, target: &str) {
    let (_folder, copy) = copied(&data_dir.join("member/snap/db"));
    let db = Db::open(MappedFile::open(&copy).unwrap()).unwrap();
    let read = |bucket: &[u8], key: &[u8]| {
        let found = db.bucket(bucket).unwrap()?.get(key).unwrap()?;
        Some(String::from_utf8(found.into_owned()).unwrap())
    };
    let storage = read(b"meta", b"storageVersion");
    let cluster = read(b"cluster", b"clusterVersion");
    let limit = format!("{target}.0");
    assert!(cluster.as_ref().is_none_or(|version| *version <= limit), "{target}: {cluster:?}");
    match target {
        "3.5" => assert_eq!(storage, None, "3.5"),
        _ => assert!(storage.as_ref().is_none_or(|version| *version <= limit), "{storage:?}"),
    }
}

/// The scheduled and the finished compaction in the database of a stopped member.
pub(crate) fn compaction_marks(database: &Path) -> [Option<Vec<u8>>; 2] {
    let db = Db::open(MappedFile::open(database).unwrap()).unwrap();
    let meta = db.bucket(b"meta").unwrap().expect("every database has it");
    [&b"scheduledCompactRev"[..], b"finishedCompactRev"]
        .map(|name| meta.get(name).unwrap().map(Vec::from))
}

/// Runs upstream's `bbolt check` on a copy of the file, or our own check in a run without it.
pub(crate) fn assert_valid_for_bbolt(file: &Path) {
    let (_folder, copy) = copied(file);
    if !with_upstream() {
        let report = holdfast_bolt::check(&Db::open(MappedFile::open(&copy).unwrap()).unwrap());
        return assert!(report.as_ref().unwrap().is_ok(), "{}: {report:?}", file.display());
    }
    let output = run(Command::new(peer("bbolt")).arg("check").arg(&copy));
    assert_eq!(output.trim(), "OK", "{}", file.display());
}

/// Checks an exported file with etcdutl, and restores it with a hash check. Returns the data
/// directory.
pub(crate) fn etcdutl_restores(version: &str, export: &Path, revision: i64) -> (TempDir, PathBuf) {
    let (folder, copy) = copied(export);
    let etcdutl = || {
        let mut command = Command::new(peer(&format!("etcdutl-{version}")));
        command.arg("snapshot");
        command
    };
    let status = run(etcdutl().args(["status", "-w", "json"]).arg(&copy));
    let status: Value = serde_json::from_str(&status).expect("JSON");
    // etcdutl shows the revision of the last record, and 0 for an empty store, which is at revision
    // 1.
    let last = if revision == 1 { 0 } else { revision };
    assert_eq!(status["revision"].as_i64(), Some(last), "{status}");
    let (folder_again, copy) = copied(export);
    drop(folder);
    let data_dir = folder_again.path().join("data");
    run(etcdutl().arg("restore").arg(&copy).arg("--data-dir").arg(&data_dir));
    (folder_again, data_dir)
}

fn copied(file: &Path) -> (TempDir, PathBuf) {
    let folder = TempDir::new().expect("a folder for a copy");
    let copy = folder.path().join("copy.db");
    std::fs::copy(file, &copy).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    (folder, copy)
}
