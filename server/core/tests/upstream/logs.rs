//! Tests that we can read and continue the logs of etcd 3.5, 3.6 and 3.7 after a stop or a kill,
//! and that etcd starts on the entries that we appended.

use std::path::{Path, PathBuf};
use std::process::Command;

use holdfast_api::etcdserverpb::{InternalRaftRequest, PutRequest, RequestHeader};
use holdfast_core::datadir::wal_dir;
use holdfast_core::disk::FileSystem;
use holdfast_core::raftpb::{EntryKind, HardState};
use holdfast_core::wal::{self, LogContents, LogEntry, LogStart, Wal, WalOptions};
use prost::Message;

use crate::upstream::peers::{Etcd, Ports, VERSIONS, fill};

/// The number of puts to append. With such small segments they fill several.
const PUTS: u64 = 60;
const SEGMENT_BYTES: u64 = 4 << 10;

/// The newest committed snapshot that the log records. A member starts from it.
fn start(dir: &Path) -> LogStart {
    let names = wal::segment_names(&FileSystem, dir).unwrap();
    let read = |name: &str| Ok::<_, wal::WalError>(std::fs::read(dir.join(name)).unwrap());
    let log = wal::summarize(&names, read).unwrap();
    let committed = |record: &&wal::SnapshotRecord| record.index <= log.hard_state.commit;
    let newest = log.snapshots.iter().rfind(committed).unwrap();
    LogStart { index: newest.index, term: newest.term }
}

fn open(dir: &Path) -> (Wal<FileSystem>, LogContents, LogStart) {
    let dir = wal_dir(dir);
    let start = start(&dir);
    let options = WalOptions { segment_bytes: SEGMENT_BYTES, ..WalOptions::default() };
    let (wal, contents) = Wal::open(FileSystem, &dir, start, options, Box::new(())).unwrap();
    let indices = contents.entries.iter().map(|entry| entry.index);
    assert!(indices.eq(start.index + 1..=start.index + contents.entries.len() as u64));
    assert!(contents.hard_state.commit >= start.index && contents.hard_state.vote != 0);
    (wal, contents, start)
}

/// Appends committed puts of `<prefix>-<n>`, like a leader in the log's last term.
fn append(dir: &Path, prefix: &str) {
    let (mut wal, contents, start) = open(dir);
    let (mut index, state) = (wal.last_index(), contents.hard_state);
    assert!(index == start.index + contents.entries.len() as u64 && index > 100);
    for at in 0..PUTS {
        index += 1;
        let put = PutRequest {
            key: format!("{prefix}-{at}").into(),
            value: vec![b'v'; 200],
            ..PutRequest::default()
        };
        let header = Some(RequestHeader { id: index, ..RequestHeader::default() });
        let request = InternalRaftRequest { header, put: Some(put), ..Default::default() };
        let data = request.encode_to_vec().into();
        let entry = LogEntry { kind: EntryKind::Normal, term: state.term, index, data };
        wal.append([entry.borrow()], None, true).unwrap();
        wal.append([], Some(HardState { commit: index, ..state }), false).unwrap();
    }
    wal.close().unwrap();
    let segments = wal::segment_names(&FileSystem, &wal_dir(dir)).unwrap().len();
    assert!(segments > 3, "{segments} segments");
}

fn count(etcd: &Etcd, prefix: &str) -> usize {
    etcd.ctl(&["get", "--prefix", prefix, "--keys-only"]).split_whitespace().count()
}

#[test]
#[ignore = "needs upstream's etcd"]
fn each_etcd_version_and_ours_can_continue_the_others_log() {
    let members = VERSIONS.map(|version| {
        std::thread::spawn(move || {
            let root = tempfile::tempdir().unwrap();
            let dir = root.path().join("source");
            let ports = Ports::free();
            let etcd = Etcd::start(version, &dir, ports, &["--snapshot-count", "40"]);
            fill(&etcd, 1);
            drop(etcd); // killed
            append(&dir, "ours");

            let etcd = Etcd::start(version, &dir, ports, &["--snapshot-count", "40"]);
            assert_eq!(count(&etcd, "ours"), 60, "{version}");
            etcd.put("theirs-after", "x", 0);
            etcd.stop();
            append(&dir, "again");

            let etcd = Etcd::start(version, &dir, ports, &["--snapshot-count", "1000"]);
            let counts = ["ours", "theirs", "again"].map(|prefix| count(&etcd, prefix));
            assert_eq!(counts, [60, 1, 60], "{version}");
            etcd.stop();
            let (_, contents, _) = open(&dir);
            assert!(contents.repaired.is_none() && contents.entries.len() > 60, "{version}");
        })
    });
    for member in members {
        member.join().unwrap();
    }
}

/// The offsets of all frames in a log's only segment, and the end of the last one.
fn frames(dir: &Path) -> (PathBuf, Vec<usize>) {
    let path = wal_dir(dir).join("0000000000000000-0000000000000000.wal");
    let bytes = std::fs::read(&path).unwrap();
    let mut reader = wal::SegmentReader::new(&bytes, None, true);
    let mut offsets = vec![0];
    while reader.next_record().unwrap().is_some() {
        offsets.push(usize::try_from(reader.offset()).unwrap());
    }
    (path, offsets)
}

fn copy(from: &Path, to: &Path) {
    holdfast_peers::run(Command::new("cp").arg("-a").args([from, to]));
}

/// Applies `damage` to a copy of a log, opens the copy and returns the result, with a second
/// damaged copy for etcd.
fn open_damaged(source: &Path, label: &str, damage: impl Fn(&mut Vec<u8>)) -> DamagedLog {
    let root = source.parent().unwrap();
    let (ours, theirs) = (root.join(format!("{label}-ours")), root.join(format!("{label}-theirs")));
    copy(source, &ours);
    let (path, _) = frames(&ours);
    let mut bytes = std::fs::read(&path).unwrap();
    damage(&mut bytes);
    std::fs::write(&path, bytes).unwrap();
    copy(&ours, &theirs);
    let dir = wal_dir(&ours);
    let opened =
        Wal::open(FileSystem, &dir, LogStart::default(), WalOptions::default(), Box::new(()));
    DamagedLog { ours: opened.map(|(_, contents)| contents), theirs }
}

struct DamagedLog {
    /// The result of our open.
    ours: Result<LogContents, wal::WalOpenError>,
    /// The data directory for etcd.
    theirs: PathBuf,
}

#[test]
#[ignore = "needs upstream's etcd"]
fn a_torn_tail_is_repaired_like_in_etcd_and_a_hole_is_refused() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("source");
    let ports = Ports::free();
    // Otherwise the database may have the last put before the kill, whatever the log has.
    let etcd = Etcd::start("3.6", &dir, ports, &["--backend-batch-interval", "1h"]);
    for at in 0..20 {
        etcd.put(&format!("k{at:02}"), &"v".repeat(3_000), 0);
    }
    drop(etcd); // killed
    let (path, offsets) = frames(&dir);
    let name = format!("{}.broken", path.file_name().unwrap().to_str().unwrap());
    // Select the last entry. Etcd may have written a hard state after it.
    let long = |pair: &&[usize]| pair[1] - pair[0] > 3_000;
    let torn = offsets.windows(2).rfind(long).unwrap()[0];
    let sector = (torn + 700).next_multiple_of(512);

    let cut = open_damaged(&dir, "cut", |bytes| bytes.truncate(torn + 99));
    let zeroed = open_damaged(&dir, "zeroed", |bytes| bytes[sector..].fill(0));
    for (label, DamagedLog { ours, theirs }) in [("cut", cut), ("zeroed", zeroed)] {
        let repair = ours.unwrap().repaired.unwrap();
        assert_eq!(repair.offset, torn as u64, "{label}");
        assert!(repair.copy.ends_with(&name) && repair.copy.exists(), "{label}");
        let etcd = Etcd::start("3.6", &theirs, ports, &["--log-level", "info"]);
        assert!(etcd.log().contains("repaired WAL"), "{label}: {}", etcd.log());
        assert_eq!(count(&etcd, "k"), 19, "{label}");
        etcd.stop();
        assert!(wal_dir(&theirs).join(&name).exists(), "{label}");
    }

    let middle = offsets.windows(2).filter(long).nth(5).unwrap()[0];
    let flipped = open_damaged(&dir, "flipped", |bytes| bytes[middle + 400] ^= 1);
    let error = flipped.ours.unwrap_err().to_string();
    assert!(error.contains("CRC mismatch"), "{error}");
    let (output, _) = Etcd::refused("3.6", &flipped.theirs, ports);
    assert!(output.contains("crc mismatch"), "{output}");

    // A flipped bit in a frame's length: etcd treats it as a torn tail and cuts off the rest,
    // unless its database has already applied later entries. We always refuse such a log.
    let hole = open_damaged(&dir, "hole", |bytes| bytes[middle + 3] ^= 0x80);
    let error = hole.ours.unwrap_err();
    assert!(matches!(error, wal::WalOpenError::Lost { .. }), "{error}");
}

#[test]
#[ignore = "needs upstream's etcd"]
fn etcd_and_ours_refuse_a_log_that_the_other_has_locked() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("source");
    let ports = Ports::free();
    let etcd = Etcd::start("3.6", &dir, ports, &[]);
    let options = WalOptions::default();
    let held = wal_dir(&dir);
    let error = Wal::open(FileSystem, &held, LogStart::default(), options, Box::new(()));
    let error = error.unwrap_err().to_string();
    assert!(error.contains("another process holds its lock"), "{error}");
    etcd.stop();
    let (_wal, _) =
        Wal::open(FileSystem, &held, LogStart::default(), options, Box::new(())).unwrap();
    let (output, _) = Etcd::refused("3.6", &dir, ports);
    assert!(output.contains("failed to open WAL") && output.contains("locked"), "{output}");
}
