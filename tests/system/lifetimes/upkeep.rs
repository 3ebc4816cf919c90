//! Background work of a member: corruption checks, compaction and the removal of old files, with
//! the same log lines as upstream.

use holdfast_api::client::Client;
use holdfast_api::etcdserverpb::{AlarmRequest, AlarmType, CompactionRequest, PutRequest};
use holdfast_bolt::{Db, MappedFile};
use holdfast_peers::{any_etcd, each_etcd};
use holdfast_tests::etcd::{BUNDLED, Etcd, Options, free_ports};
use holdfast_tests::objects::object;
use holdfast_tests::{contents, holdfast, seed};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(60);

async fn until(what: &str, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !holds() {
        assert!(Instant::now() < deadline, "never: {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corruption_checks_follow_their_flags() {
    for version in each_etcd(&["3.6", BUNDLED]) {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("log");
        let outputs = format!("--log-outputs={}", path.display());
        let flags = [
            "--experimental-initial-corrupt-check",
            "--corrupt-check-time=300ms",
            "--feature-gates=CompactHashCheck=true",
            "--compact-hash-check-time=300ms",
            "--log-level=info",
            &outputs,
        ];
        let mut etcd = Etcd::start_with(Options::new(version).with_flags(&flags)).await;
        let log = || std::fs::read_to_string(&path).unwrap();
        assert!(
            !log().contains("initial corruption"),
            "{version}: a new member has nothing to check"
        );
        contents::put(&etcd.client(), (0..20).map(|at| object(1, at, 1)), 1).await.unwrap();
        for at in [5, 10] {
            contents::compact(&etcd.client(), at).await.unwrap();
        }
        let lines = [
            "\"enabled corruption checking\"",
            "\"finished peer corruption check\",\"number-of-peers-checked\":0",
            "\"finished scheduled compaction\"",
            "\"storing new hash\"",
            "\"starting compact hash check\"",
            "\"finished compaction hash check\",\"number-of-hashes-checked\":2",
        ];
        for line in lines {
            until(&format!("{version}: {line}"), || log().contains(line)).await;
        }
        etcd.stop().await;
        etcd.boot().await;
        for line in [
            "starting initial corruption check",
            "initial corruption checking passed; no corruption",
        ] {
            assert!(log().contains(line), "{version}: {line}");
        }
        assert!(etcd.ctl(&["alarm", "list"]).is_empty(), "{version}");
        etcd.stop().await;
    }
}

/// Changes the first byte of a value in the file back and forth, at all its places.
fn damage_repeatedly(database: &Path, value: &[u8], stop: &AtomicBool) {
    let file = File::options().read(true).write(true).open(database).unwrap();
    let bytes = std::fs::read(database).unwrap();
    let found = bytes.windows(value.len()).enumerate().filter(|(_, window)| *window == value);
    let places: Vec<u64> = found.map(|(at, _)| at as u64).collect();
    assert!(!places.is_empty(), "the value is in the file");
    let write = |byte: u8| places.iter().for_each(|at| file.write_all_at(&[byte], *at).unwrap());
    while !stop.load(Ordering::Relaxed) {
        write(!value[0]);
        std::thread::yield_now();
        write(value[0]);
        std::thread::yield_now();
    }
}

async fn alarms(client: &Client) -> Vec<i32> {
    let listed = client.maintenance().alarm(AlarmRequest::default()).await;
    let alarms = client.check("Alarm", listed).unwrap().alarms;
    alarms.iter().map(|alarm| alarm.alarm).collect()
}

/// The database file changes under the member, and its own check must detect that. It must raise
/// the alarm in its own name: with authentication on, a call without a login is refused.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damage_raises_an_alarm_with_authentication_enabled() {
    let flags = ["--corrupt-check-time=1ms"];
    let etcd = Etcd::start_with(Options::new(BUNDLED).with_flags(&flags)).await;
    let value = b"a value that is nowhere else in the file";
    let put = || PutRequest { key: b"one".to_vec(), value: value.to_vec(), ..Default::default() };
    etcd.client().kv().put(put()).await.unwrap();
    seed::authentication(&etcd.client()).await.unwrap();
    let root = etcd.client_as(seed::ROOT.0, seed::ROOT.1);
    let folder = tempfile::tempdir().unwrap();
    // A snapshot reads the file, so all writes are in it now.
    etcd.save_snapshot(&root, &folder.path().join("all")).await.unwrap();
    assert!(alarms(&root).await.is_empty());
    let (stop, database) = (AtomicBool::new(false), etcd.database());
    let raised = std::thread::scope(|scope| {
        scope.spawn(|| damage_repeatedly(&database, value, &stop));
        let deadline = Instant::now() + TIMEOUT;
        let raised = tokio::task::block_in_place(|| {
            tokio::runtime::Handle::current().block_on(async {
                let mut raised = Vec::new();
                while raised.is_empty() && Instant::now() < deadline {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                    raised = alarms(&root).await;
                }
                raised
            })
        });
        stop.store(true, Ordering::Relaxed);
        raised
    });
    assert_eq!(raised, [AlarmType::Corrupt as i32]);
    let refused = root.kv().put(put()).await.unwrap_err();
    assert_eq!(refused.message(), "etcdserver: corrupt cluster");
}

/// The number of records in a database file or a snapshot.
fn records(file: &Path) -> usize {
    let db = Db::open(MappedFile::open(file).unwrap()).unwrap();
    let mut cursor = db.bucket(b"key").unwrap().unwrap().cursor();
    let mut count = usize::from(cursor.first().unwrap().is_some());
    while cursor.next().unwrap().is_some() {
        count += 1;
    }
    count
}

/// Waits until the number of records changes, and returns it.
async fn records_after(etcd: &Etcd, before: usize) -> usize {
    let folder = tempfile::tempdir().unwrap();
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let file = folder.path().join("snapshot");
        etcd.save_snapshot(&etcd.client(), &file).await.unwrap();
        // Without the SHA-256 at the end.
        let length = file.metadata().unwrap().len() - 32;
        File::options().write(true).open(&file).unwrap().set_len(length).unwrap();
        let now = records(&file);
        if now != before {
            return now;
        }
        assert!(Instant::now() < deadline, "there are still {before} records");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compaction_follows_its_batch_and_pause_flags() {
    for (version, prefix) in
        [(any_etcd(), "compaction"), (BUNDLED, "compaction"), (BUNDLED, "experimental-compaction")]
    {
        let batch = format!("--{prefix}-batch-limit=20");
        let flags = [batch.as_str(), &format!("--{prefix}-sleep-interval=1h")];
        let mut etcd = Etcd::start_with(Options::new(version).with_flags(&flags)).await;
        let client = etcd.client();
        // Four records for each of 30 keys.
        for (form, at) in (0..4).flat_map(|form| (0..30).map(move |at| (form, at))) {
            contents::put(&client, std::iter::once(object(1, at, form)), 1).await.unwrap();
        }
        let revision = contents::revision(&client).await.unwrap() - 10;
        let request = CompactionRequest { revision, physical: false };
        client.check("Compact", client.kv().compact(request).await).unwrap();
        assert_eq!(records_after(&etcd, 120).await, 100, "{version}: the first batch is removed");
        etcd.stop().await;
        assert_eq!(records(&etcd.database()), 100, "{version}: no other batch is removed");
        let flags = [batch.as_str(), &format!("--{prefix}-sleep-interval=1ms")];
        let options = Options::new(version).with_data_dir(etcd.data_dir()).with_flags(&flags);
        let mut again = Etcd::start_with(options).await;
        // The newest record of each key at the compaction, and ten newer ones.
        let mut left = 100;
        while left != 40 {
            left = records_after(&again, left).await;
        }
        again.stop().await;
    }
}

fn count(folder: &Path, suffix: &str) -> usize {
    let names = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name());
    names.filter(|name| name.to_string_lossy().ends_with(suffix)).count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_snapshot_files_are_removed_at_start_and_periodically() {
    for version in each_etcd(&["3.6", BUNDLED]) {
        let flags = ["--snapshot-count=10", "--max-snapshots=2"];
        let mut etcd = Etcd::start_with(Options::new(version).with_flags(&flags)).await;
        let folder = etcd.data_dir().join("member/snap");
        let client = etcd.client();
        // Upstream saves only one snapshot for entries that it applies together.
        for at in 0..8 {
            contents::put(&client, (0..15).map(|of| object(1, of, at)), 1).await.unwrap();
        }
        // The check at the start found nothing, and the next one follows after half a minute.
        until(&format!("{version}: more files than the limit"), || count(&folder, ".snap") > 4)
            .await;
        etcd.stop().await;
        etcd.boot().await;
        until(&format!("{version}: old files are removed"), || count(&folder, ".snap") == 2).await;
        etcd.stop().await;
    }
}

/// A file of a running process in /proc. The server is not dumpable, so only root reads most.
fn proc_file(process: u32, file: &str) -> Vec<u8> {
    std::fs::read(format!("/proc/{process}/{file}")).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root"]
async fn idle_server_returns_freed_memory_and_keeps_its_name() {
    let mut etcd = Etcd::start(BUNDLED).await;
    let (client, process) = (etcd.client(), etcd.process());
    for key in 0..100 {
        let put = holdfast_api::etcdserverpb::PutRequest {
            key: vec![key + 1],
            value: vec![key; 1 << 20],
            ..Default::default()
        };
        client.kv().put(put).await.unwrap();
    }
    let (key, range_end) = (vec![0], vec![0]);
    let all = holdfast_api::etcdserverpb::RangeRequest {
        key,
        range_end,
        keys_only: true,
        ..Default::default()
    };
    client.kv().range(all).await.unwrap();
    let memory = || holdfast_tests::crowd::anonymous_bytes(process).unwrap();
    until("the memory of the values is returned", || memory() < 50 << 20).await;
    let (name, program) = (proc_file(etcd.process(), "comm"), proc_file(etcd.process(), "cmdline"));
    let called = program.split(|byte| *byte == 0).next().unwrap();
    let called = Path::new(std::str::from_utf8(called).unwrap()).file_name().unwrap();
    assert_eq!(std::str::from_utf8(&name).unwrap().trim(), called.to_str().unwrap());
    etcd.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn option_before_the_server_command_is_accepted() {
    for format in ["json", "text"] {
        let folder = tempfile::tempdir().unwrap();
        let [client, peer] = free_ports_of_a_member();
        let data = format!("--data-dir={}", folder.path().join("data").display());
        let urls = [
            format!("--listen-client-urls={client}"),
            format!("--advertise-client-urls={client}"),
            format!("--listen-peer-urls={peer}"),
            format!("--initial-advertise-peer-urls={peer}"),
            format!("--initial-cluster=default={peer}"),
        ];
        let log = folder.path().join("log");
        let mut command = holdfast::command(&["--log-format", format, "server", &data]);
        command.args(urls);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(File::create(&log).unwrap());
        let mut server = Ended(command.spawn().unwrap());
        let config = holdfast_api::client::ClientConfig::new([client]);
        let lines = || std::fs::read_to_string(&log).unwrap();
        until("it is ready", || lines().contains("ready to serve client requests")).await;
        contents::revision(&Client::lazy(config).unwrap()).await.unwrap();

        holdfast_peers::signal("TERM", server.0.id());
        server.0.wait().unwrap();
        // The server's log lines have upstream's format in any case.
        assert!(lines().lines().count() > 10);
        for line in lines().lines() {
            let line: serde_json::Value = serde_json::from_str(line).expect(line);
            assert!(line["level"].is_string() && line["msg"].is_string(), "{line}");
        }
    }
}

/// A process that is killed at the end of the test.
struct Ended(std::process::Child);

impl Drop for Ended {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Client URL and peer URL for a new member.
fn free_ports_of_a_member() -> [String; 2] {
    let ports = free_ports();
    [ports.client, ports.peer].map(|port| format!("http://127.0.0.1:{port}"))
}

#[test]
fn link_named_etcd_runs_the_server() {
    let folder = tempfile::tempdir().unwrap();
    let link = folder.path().join("etcd");
    std::os::unix::fs::symlink(holdfast_peers::holdfast(), &link).unwrap();
    let result = std::process::Command::new(&link).arg("--version").output().unwrap();
    assert!(result.status.success(), "{result:?}");
    assert!(String::from_utf8_lossy(&result.stdout).starts_with("etcd Version: "), "{result:?}");
}
