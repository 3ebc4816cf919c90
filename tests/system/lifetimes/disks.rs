//! The bundled server on full and read-only disks, and with truncated or damaged files. It ends, or
//! does not start, with a log line that says what to do. It never panics and never makes the damage
//! worse. After the disk is repaired, all acknowledged writes are there.

use crate::checks::{self, State};
use holdfast_tests::contents;
use holdfast_tests::etcd::{BUNDLED, Etcd, Options};
use holdfast_tests::objects::{Object, Random, object};
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use tempfile::TempDir;

/// A small disk in memory. A shell mounts it in a namespace of its own, and the test reaches it
/// through that shell's root directory.
struct SmallDisk {
    shell: Child,
    orders: ChildStdin,
    answers: BufReader<ChildStdout>,
    folder: TempDir,
}

impl SmallDisk {
    fn new(mib: u64) -> SmallDisk {
        let folder = TempDir::new().unwrap();
        let mut command = Command::new("unshare");
        command.args(["--user", "--map-root-user", "--mount", "sh"]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut shell = command.spawn().unwrap();
        let (orders, answers) = (shell.stdin.take().unwrap(), shell.stdout.take().unwrap());
        let mut disk = SmallDisk { shell, orders, answers: BufReader::new(answers), folder };
        disk.run(&format!("mount -t tmpfs -o size={mib}m none {}", disk.mounted().display()));
        disk
    }

    fn mounted(&self) -> &Path {
        self.folder.path()
    }

    /// The path of the disk for other processes.
    fn path(&self) -> PathBuf {
        let place = self.mounted().strip_prefix("/").unwrap();
        PathBuf::from(format!("/proc/{}/root", self.shell.id())).join(place)
    }

    fn run(&mut self, command: &str) {
        writeln!(self.orders, "{command} && echo done || echo failed").unwrap();
        let mut answer = String::new();
        self.answers.read_line(&mut answer).unwrap();
        assert_eq!(answer, "done\n", "{command}: are user namespaces allowed on this machine?");
    }

    fn remount(&mut self, how: &str) {
        self.run(&format!("mount -o remount,{how} {}", self.mounted().display()));
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = self.shell.kill();
        let _ = self.shell.wait();
    }
}

/// The paths of all files below a folder, sorted.
fn files(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { found.extend(files(&path)) } else { found.push(path) }
    }
    found.sort();
    found
}

/// The paths of all files except the reserved WAL segment, which the next start removes.
fn lasting_files(folder: &Path) -> Vec<PathBuf> {
    let is_reserved = |path: &PathBuf| path.extension().is_some_and(|it| it == "tmp");
    files(folder).into_iter().filter(|path| !is_reserved(path)).collect()
}

/// Checks that a fatal log line contains these words, and that nothing panicked.
fn assert_fatal_error(log: &str, words: &[&str]) {
    assert!(!log.contains("panicked"), "{log}");
    let fatal = log.lines().rev().find(|line| line.contains("\"level\":\"fatal\""));
    let fatal = fatal.unwrap_or_else(|| panic!("no fatal line in {log}"));
    for word in words {
        assert!(fatal.contains(word), "{word:?} is not in {fatal}");
    }
}

fn large(at: u64) -> Object {
    Object { key: format!("full/{at:05}"), value: vec![b'0' + (at % 10) as u8; 48 << 10] }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs user namespaces"]
async fn full_disk_stops_the_member_without_data_loss() {
    // There is space for two WAL segments, but not for a third; the rest is for the database.
    let disk = SmallDisk::new(280);
    let ballast = disk.path().join("ballast");
    std::fs::write(&ballast, vec![1; 70 << 20]).unwrap();
    let options = Options::new(BUNDLED).with_data_dir(&disk.path().join("data"));
    let mut etcd = Etcd::start_with(options).await;
    let client = etcd.client();
    let mut acknowledged = 0;
    while contents::put(&client, std::iter::once(large(acknowledged)), 1).await.is_ok() {
        acknowledged += 1;
    }
    assert!(acknowledged > 20, "only {acknowledged}");
    let words = ["No space left on device", "make room on that disk"];
    assert_fatal_error(&etcd.ended().await, &words);
    let left = lasting_files(&disk.path());
    // Repeated starts do not make it worse.
    for _ in 0..3 {
        match etcd.try_boot().await {
            Ok(()) => etcd.kill().await,
            Err(log) => assert_fatal_error(&log, &words),
        }
        assert_eq!(lasting_files(&disk.path()), left);
    }
    std::fs::remove_file(&ballast).unwrap();
    etcd.boot().await;
    let client = etcd.client();
    let now = contents::read(&client).await;
    let now = now.unwrap_or_else(|error| panic!("{error}; the log: {}", etcd.log_tail()));
    for at in 0..acknowledged {
        let Object { key, value } = large(at);
        let found = now.records.get(key.as_bytes()).unwrap_or_else(|| panic!("{key} is lost"));
        assert_eq!(found.value, value, "{key}");
    }
    let kept = now.records.len() as u64;
    assert!(kept <= acknowledged + 1, "{kept} of {acknowledged}");
    contents::put(&client, (0..50).map(|at| object(1, at, 1)), 1).await.unwrap();
    etcd.stop().await;
    checks::assert_valid_for_bbolt(&etcd.database());
}

/// The sizes of the WAL segments, in their order.
fn segments(etcd: &Etcd) -> Vec<u64> {
    let all = files(&etcd.data_dir().join("member/wal"));
    let segments = all.iter().filter(|path| path.extension().is_some_and(|it| it == "wal"));
    segments.map(|path| path.metadata().unwrap().len()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs user namespaces"]
async fn member_continues_without_space_for_a_wal_segment() {
    // One segment is reserved, and there is no space for a second one beside the database.
    let disk = SmallDisk::new(150);
    let options = Options::new(BUNDLED).with_data_dir(&disk.path().join("data"));
    let mut etcd = Etcd::start_with(options).await;
    let client = etcd.client();
    // The keys stay the same, so the log grows but the database does not.
    let few =
        |round: u64| (0..100).map(move |at| Object { key: large(at).key, ..large(at + round) });
    for round in 0..17 {
        contents::put(&client, few(round), 4).await.unwrap();
        let revision = contents::read(&client).await.unwrap().revision;
        contents::compact(&client, revision).await.unwrap();
    }
    let lengths = segments(&etcd);
    assert_eq!(lengths.len(), 2, "{lengths:?}");
    assert!(lengths[1] < 32 << 20, "the second segment grows in steps: {lengths:?}");
    let before = State::read(&client).await.unwrap();
    etcd.kill().await;
    etcd.boot().await;
    let client = etcd.client();
    before.assert_same(
        &State::read(&client).await.unwrap(),
        "killed while the segment grows in steps",
    );
    // When the disk is full, it ends without losing data.
    let ballast = disk.path().join("ballast");
    let free = free_bytes(&disk.path());
    std::fs::write(&ballast, vec![1; free - (1 << 20)]).unwrap();
    let mut acknowledged = 0;
    while contents::put(&client, std::iter::once(large(1_000 + acknowledged)), 1).await.is_ok() {
        acknowledged += 1;
    }
    let words = ["No space left on device", "make room on that disk"];
    assert_fatal_error(&etcd.ended().await, &words);
    std::fs::remove_file(&ballast).unwrap();
    etcd.boot().await;
    let now = contents::read(&etcd.client()).await.unwrap();
    for at in 0..acknowledged {
        let Object { key, value } = large(1_000 + at);
        assert_eq!(
            now.records.get(key.as_bytes()).map(|it| &it.value[..]),
            Some(&value[..]),
            "{key}"
        );
    }
    etcd.stop().await;
    checks::assert_valid_for_bbolt(&etcd.database());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs user namespaces"]
async fn defragmentation_without_disk_space_changes_nothing() {
    let disk = SmallDisk::new(176);
    let options = Options::new(BUNDLED).with_data_dir(&disk.path().join("data"));
    let mut etcd = Etcd::start_with(options).await;
    contents::put(&etcd.client(), (0..200).map(large), 1).await.unwrap();
    // Then all data is in the database file, and there is no space for a second segment.
    etcd.stop().await;
    etcd.boot().await;
    let client = etcd.client();
    let before = State::read(&client).await.unwrap();
    let free = free_bytes(&disk.path());
    std::fs::write(disk.path().join("ballast"), vec![1; free - (4 << 20)]).unwrap();
    let refused = etcd.ctl_refused(&["defrag"]).await;
    assert!(refused.contains("No space left on device"), "{refused}");
    assert!(refused.contains("the database is unchanged"), "{refused}");
    let endpoint = etcd.endpoint();
    let stopped =
        holdfast_tests::holdfast::refuse(&["ctl", "--endpoints", &endpoint, "defrag", "--cluster"]);
    assert!(stopped.contains("member/snap/db.tmp.*"), "{stopped}");
    assert!(files(&disk.path()).iter().all(|path| !path.to_string_lossy().contains("db.tmp")));
    before.assert_same(&State::read(&client).await.unwrap(), "not defragmented");
    std::fs::remove_file(disk.path().join("ballast")).unwrap();
    etcd.ctl(&["defrag"]);
    before.assert_same(&State::read(&client).await.unwrap(), "defragmented");
    etcd.stop().await;
}

/// The free space on the disk, in bytes.
fn free_bytes(path: &Path) -> usize {
    let mut command = Command::new("stat");
    let output =
        holdfast_tests::etcd::run(command.args(["--file-system", "-c", "%a %S"]).arg(path));
    output.split_whitespace().map(|number| number.parse::<usize>().unwrap()).product()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs user namespaces"]
async fn read_only_disk_is_refused_with_a_clear_error() {
    let mut disk = SmallDisk::new(176);
    let options = Options::new(BUNDLED).with_data_dir(&disk.path().join("data"));
    let mut etcd = Etcd::start_with(options).await;
    contents::put(&etcd.client(), (0..100).map(|at| object(1, at, 1)), 1).await.unwrap();
    let before = State::read(&etcd.client()).await.unwrap();
    etcd.kill().await;
    let left = files(&disk.path());
    disk.remount("ro");
    let log = etcd.try_boot().await.unwrap_err();
    assert_fatal_error(&log, &["Read-only file system", "mount it for writing"]);
    disk.remount("rw");
    assert_eq!(files(&disk.path()), left);
    etcd.boot().await;
    before.assert_same(&State::read(&etcd.client()).await.unwrap(), "mounted for writing again");
}

/// A copy of a data directory in memory: path, content without the zeros at the end, length.
struct DirectoryCopy(Vec<(PathBuf, Vec<u8>, u64)>);

impl DirectoryCopy {
    fn of(folder: &Path) -> DirectoryCopy {
        let file = |path: PathBuf| {
            let mut bytes = std::fs::read(&path).unwrap();
            let len = bytes.len() as u64;
            bytes.truncate(bytes.iter().rposition(|byte| *byte != 0).map_or(0, |at| at + 1));
            (path, bytes, len)
        };
        DirectoryCopy(files(folder).into_iter().map(file).collect())
    }

    fn restore(&self, folder: &Path) {
        for path in files(folder) {
            std::fs::remove_file(path).unwrap();
        }
        for (path, bytes, len) in &self.0 {
            std::fs::write(path, bytes).unwrap();
            std::fs::File::options().write(true).open(path).unwrap().set_len(*len).unwrap();
        }
    }

    fn bytes(&self, what: impl Fn(&Path) -> bool) -> (&Path, &[u8]) {
        let (path, bytes, _) = self.0.iter().find(|(path, ..)| what(path)).unwrap();
        (path, bytes)
    }
}

/// A killed member with history, and its data.
async fn killed_member() -> (Etcd, State) {
    let mut etcd =
        Etcd::start_with(Options::new(BUNDLED).with_flags(&["--snapshot-count=50"])).await;
    let client = etcd.client();
    contents::put(&client, (0..300).map(|at| object(1, at % 200, at)), 1).await.unwrap();
    contents::compact(&client, 150).await.unwrap();
    let state = State::read(&client).await.unwrap();
    etcd.kill().await;
    (etcd, state)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn truncated_wal_is_used_or_refused_with_a_clear_error() {
    let (mut etcd, state) = killed_member().await;
    let folder = etcd.data_dir().to_owned();
    let kept = DirectoryCopy::of(&folder);
    let (wal, bytes) = kept
        .bytes(|path| path.to_string_lossy().ends_with("0000000000000000-0000000000000000.wal"));
    let mut random = Random::new(7);
    for _ in 0..6 {
        let cut = random.below(bytes.len() as u64);
        std::fs::File::options().write(true).open(wal).unwrap().set_len(cut).unwrap();
        match etcd.try_boot().await {
            Ok(()) => {
                // Data in the database is there; data that was only in the log may be lost.
                let now = contents::read(&etcd.client()).await.unwrap();
                assert!(now.revision <= state.contents.revision, "cut at {cut}");
                etcd.kill().await;
            }
            Err(log) => assert_fatal_error(&log, &["WAL"]),
        }
        kept.restore(&folder);
    }
    etcd.boot().await;
    state.assert_same(&State::read(&etcd.client()).await.unwrap(), "put back");
}

/// The numbers of the pages with a header, which contains their own number. Overflow pages have
/// none, and only the first two pages have checksums, so damage in overflow pages cannot be
/// detected.
fn pages_with_header(bytes: &[u8]) -> Vec<usize> {
    let is_head = |(page, bytes): &(usize, &[u8])| bytes.starts_with(&(*page as u64).to_le_bytes());
    let pages_with_header = bytes.chunks(4096).enumerate().filter(is_head);
    pages_with_header.map(|(page, _)| page).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_database_is_refused_with_a_clear_error() {
    let (mut etcd, state) = killed_member().await;
    let (folder, database) = (etcd.data_dir().to_owned(), etcd.database());
    let kept = DirectoryCopy::of(&folder);
    let whole = std::fs::read(&database).unwrap();
    let pages_with_header = pages_with_header(&whole);
    assert!(pages_with_header.len() > 50, "{pages_with_header:?}");
    let mut random = Random::new(11);
    let mut refused = 0;
    for round in 0..12 {
        let mut damaged = whole.clone();
        let page = pages_with_header
            [usize::try_from(random.below(pages_with_header.len() as u64)).unwrap()];
        // Damages one page, or all from there on, like a file that was truncated and extended
        // again.
        let end = if round % 4 == 3 { damaged.len() } else { (page + 1) * 4096 };
        damaged[page * 4096..end].fill(0xA5);
        if round == 0 {
            damaged[..8192].fill(0);
        }
        std::fs::write(&database, &damaged).unwrap();
        match etcd.try_boot().await {
            // The member may start if the page was free.
            Ok(()) => {
                let now = State::read(&etcd.client()).await.unwrap();
                state.assert_same(&now, &format!("page {page} is free"));
                etcd.kill().await;
            }
            Err(log) => {
                assert_fatal_error(&log, &["database"]);
                refused += 1;
            }
        }
        kept.restore(&folder);
    }
    assert!(refused > 2, "{refused}");
    etcd.boot().await;
    state.assert_same(&State::read(&etcd.client()).await.unwrap(), "put back");
}
