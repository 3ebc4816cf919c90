//! Tests of appending: the number of writes and syncs, purging, spare segments on a real disk, and
//! the snapshots after which a log can be opened.

use std::path::Path;
use std::sync::{Arc, Mutex};

use crate::disk::FileSystem;
use crate::raftpb::{Entry, EntryKind, HardState};
use crate::wal::simdisk::SimDisk;
use crate::wal::test_history::*;
use crate::wal::*;

#[test]
fn the_log_continues_after_a_received_snapshot() {
    let disk = SimDisk::default();
    create_parent_dirs(&disk);
    let dir = Path::new(DIR);
    let mut wal = Wal::create(disk.clone(), dir, METADATA, options(), Box::new(())).unwrap();
    let data = bytes::Bytes::from(vec![1; 2_000]);
    let entry = |index| LogEntry { kind: EntryKind::Normal, term: 3, index, data: data.clone() };
    wal.append([entry(1).borrow()], Some(HardState { term: 3, vote: 7, commit: 1 }), true).unwrap();
    wal.save_snapshot(&SnapshotRecord { index: 50, term: 3, conf_state: None }).unwrap();
    let state = HardState { term: 3, vote: 9, commit: 50 };
    wal.append([entry(51).borrow()], Some(state), true).unwrap();
    for index in 52..60 {
        wal.append([entry(index).borrow()], None, true).unwrap();
    }
    wal.save_snapshot(&SnapshotRecord { index: 59, term: 3, conf_state: None }).unwrap();
    let names = segment_names(&disk, dir).unwrap();
    let firsts: Vec<u64> = names.iter().map(|name| parse_segment_name(name).unwrap().1).collect();
    assert_eq!(firsts, [0, 52, 54, 56, 58, 60][..firsts.len()]);
    wal.release_to(56);
    assert_eq!(wal.purge_task(1).run().unwrap(), names[..2], "the segment with entry 55 is kept");
    drop(wal);
    let start = LogStart { index: 59, term: 3 };
    let late = Wal::open(disk.copy(), dir, start, options(), Box::new(())).unwrap().1;
    assert_eq!((late.hard_state, late.entries.len()), (state, 0));
}

#[test]
fn an_append_takes_one_write_and_one_sync_and_calls_the_observer() {
    #[derive(Clone, Default)]
    struct Count(Arc<Mutex<(usize, usize)>>);
    impl SyncObserver for Count {
        fn begins(&mut self) {
            self.0.lock().unwrap().0 += 1;
        }
        fn ended(&mut self) {
            self.0.lock().unwrap().1 += 1;
        }
    }
    let disk = SimDisk::default();
    create_parent_dirs(&disk);
    let (dir, count) = (Path::new(DIR), Count::default());
    let observer = Box::new(count.clone());
    let mut wal = Wal::create(disk.clone(), dir, METADATA, options(), observer).unwrap();
    let (before, syncs) = (disk.operations(), count.0.lock().unwrap().0);
    let entries: Vec<LogEntry> = (1..=5)
        .map(|index| {
            let data = bytes::Bytes::from_static(b"x");
            LogEntry { kind: EntryKind::Normal, term: 1, index, data }
        })
        .collect();
    let state = HardState { term: 1, vote: 7, commit: 4 };
    wal.append(entries.iter().map(LogEntry::borrow), Some(state), true).unwrap();
    assert_eq!(disk.operations() - before, 2, "one write, one sync");
    wal.append([], Some(HardState { commit: 5, ..state }), false).unwrap();
    assert_eq!(disk.operations() - before, 2, "a new commit index alone is not written yet");
    assert_eq!(*count.0.lock().unwrap(), (syncs + 1, syncs + 1));
    let gap = LogEntry { index: 9, ..entries[0].clone() };
    assert!(matches!(wal.append([gap.borrow()], None, true), Err(WalWriteError::Order { .. })));
}

#[test]
fn unlocked_segments_are_purged_except_the_newest_five() {
    let disk = SimDisk::default();
    create_parent_dirs(&disk);
    let mut history = History::default();
    write_random_history(&disk, &mut history, 1, 150).unwrap();
    let names = segment_names(&disk, Path::new(DIR)).unwrap();
    assert!(names.len() > 8, "{names:?}");
    let (mut wal, contents) = open(&disk).unwrap();
    assert_eq!(wal.purge_task(5).run().unwrap(), Vec::<String>::new(), "all are locked");
    wal.release_to(contents.entries.len() as u64);
    let purged = wal.purge_task(5).run().unwrap();
    assert_eq!(purged, names[..names.len() - 5]);
    let error = open(&disk).unwrap_err();
    assert!(matches!(error, WalOpenError::StartsAfterSnapshot { index: 0 }), "{error}");
}

#[test]
fn a_log_can_be_opened_only_at_a_recorded_snapshot() {
    let disk = SimDisk::default();
    create_parent_dirs(&disk);
    let dir = Path::new(DIR);
    let mut wal = Wal::create(disk.clone(), dir, METADATA, options(), Box::new(())).unwrap();
    let data = bytes::Bytes::from(vec![1; 900]);
    for index in 1..=9 {
        let entry = LogEntry { kind: EntryKind::Normal, term: 2, index, data: data.clone() };
        let state = HardState { term: 2, vote: 7, commit: index };
        wal.append([entry.borrow()], Some(state), true).unwrap();
        if index == 6 {
            wal.save_snapshot(&SnapshotRecord { index, term: 2, conf_state: None }).unwrap();
        }
    }
    drop(wal);
    let at = |index, term| {
        let start = LogStart { index, term };
        Wal::open(disk.copy(), dir, start, options(), Box::new(())).map(|(_, contents)| contents)
    };
    let contents = at(6, 2).unwrap();
    assert_eq!(contents.entries.iter().map(|it| it.index).collect::<Vec<_>>(), [7, 8, 9]);
    assert!(matches!(at(5, 2), Err(WalOpenError::NoSnapshot { index: 5, term: 2 })));
    assert!(matches!(at(6, 3), Err(WalOpenError::OtherSnapshot { found: 2, .. })));
    assert!(matches!(at(70, 3), Err(WalOpenError::Lost { .. } | WalOpenError::NoSnapshot { .. })));
    let other = Wal::create(disk, dir, METADATA, options(), Box::new(()));
    assert!(matches!(other, Err(WalWriteError::Exists { .. })));
}

/// Also checks that a failed spare is not requested again at each write. Otherwise, on a nearly
/// full disk, the attempts take the space that the database needs, and the member stops.
#[test]
fn segments_on_a_real_disk_are_reserved_and_locked() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("wal.d");
    let default = WalOptions::default();
    let mut wal = Wal::create(FileSystem, &dir, METADATA, default, Box::new(())).unwrap();
    let first = dir.join("0000000000000000-0000000000000000.wal");
    assert_eq!(first.metadata().unwrap().len(), SEGMENT_BYTES);
    assert_eq!(
        std::fs::read_dir(root.path()).unwrap().count(),
        1,
        "no temporary directory is left"
    );
    let entry = Entry { kind: EntryKind::Normal, term: 1, index: 1, data: b"one" };
    wal.append([entry], Some(HardState { term: 1, vote: 7, commit: 0 }), true).unwrap();
    wal.spare_task().map(|_| wal.add_spare(None)).unwrap();
    assert!(wal.spare_task().is_none(), "a failed spare is not requested again");
    drop(wal);
    let reopened = Wal::open(FileSystem, &dir, LogStart::default(), default, Box::new(()));
    let (mut wal, _) = reopened.unwrap();
    wal.spare_task().map(|task| wal.add_spare(task.prepare().ok())).unwrap();
    let again = Wal::open(FileSystem, &dir, LogStart::default(), default, Box::new(()));
    let error = again.unwrap_err();
    assert!(error.to_string().contains("another process holds its lock"), "{error}");
    assert!(dir.join("0.tmp").exists());
    drop(wal);
    let (wal, contents) =
        Wal::open(FileSystem, &dir, LogStart::default(), default, Box::new(())).unwrap();
    assert_eq!((contents.entries.len(), contents.repaired), (1, None));
    assert!(!dir.join("0.tmp").exists(), "the spare of a killed member is removed");
    wal.close().unwrap();
}

/// A deposed leader has entries that were never committed, also above the index of a later
/// snapshot. Its log must open without them.
#[test]
fn uncommitted_entries_of_a_former_leader_do_not_survive_a_snapshot() {
    for is_received in [true, false] {
        let (disk, dir) = (SimDisk::default(), Path::new(DIR));
        create_parent_dirs(&disk);
        let mut wal = Wal::create(disk.clone(), dir, METADATA, options(), Box::new(())).unwrap();
        let of = |term| move |index| Entry { kind: EntryKind::Normal, term, index, data: b"x" };
        let state = |term, commit| Some(HardState { term, vote: 0, commit });
        wal.append((1..=9).map(of(2)), state(2, 2), true).unwrap();
        if !is_received {
            wal.append((3..=5).map(of(3)), state(3, 5), true).unwrap();
        }
        wal.save_snapshot(&SnapshotRecord { index: 5, term: 3, conf_state: None }).unwrap();
        for last in 5..8 {
            wal.append((last.max(6)..=last).map(of(3)), state(3, 5), true).unwrap();
            let start = LogStart { index: 5, term: 3 };
            let read = Wal::open(disk.copy(), dir, start, options(), Box::new(())).unwrap().1;
            let found = read.entries.iter().map(|entry| (entry.term, entry.index));
            assert!(found.eq((6..=last).map(|index| (3, index))));
        }
    }
}

#[test]
fn entries_of_a_purged_segment_can_be_replaced() {
    let (disk, dir) = (SimDisk::default(), Path::new(DIR));
    create_parent_dirs(&disk);
    let mut wal = Wal::create(disk.clone(), dir, METADATA, options(), Box::new(())).unwrap();
    let entry = |term, index| Entry { kind: EntryKind::Normal, term, index, data: &[1; 2_000] };
    for (term, index) in (1..8).map(|index| (2, index)).chain([(3, 2)]) {
        wal.append([entry(term, index)], Some(HardState { term, vote: 0, commit: 1 }), true)
            .unwrap();
    }
    let names = segment_names(&disk, dir).unwrap();
    let read = |name: &str| Ok::<_, WalError>(disk.read(&dir.join(name)).unwrap());
    assert_eq!(summarize(&names[1..], read).unwrap().last_index, 2);
}
