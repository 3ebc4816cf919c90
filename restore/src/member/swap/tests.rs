//! Interrupts restores and undos at every step. Afterwards, the old or the complete new directory
//! must be there.

use super::place::is_mount_point;
use super::*;
use std::collections::BTreeMap;

/// Carries out the first `left` operations and then fails, like a machine that loses power.
struct CrashAfter {
    left: usize,
}

impl CrashAfter {
    fn step(&mut self) -> io::Result<()> {
        if self.left == 0 {
            return Err(io::Error::other("power lost"));
        }
        self.left -= 1;
        Ok(())
    }
}

impl DirectoryOps for CrashAfter {
    fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        self.step()?;
        DurableOps.rename(from, to)
    }

    fn replace_file(&mut self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        self.step()?;
        DurableOps.replace_file(path, bytes)
    }

    fn remove_file(&mut self, path: &Path) -> io::Result<()> {
        self.step()?;
        DurableOps.remove_file(path)
    }

    fn remove_tree(&mut self, path: &Path) -> io::Result<()> {
        self.step()?;
        DurableOps.remove_tree(path)
    }
}

const NOW: i64 = 1_800_000_000_000;

struct Fixture {
    root: tempfile::TempDir,
    mounted: bool,
}

impl Fixture {
    fn new(mounted: bool, existing: bool) -> Fixture {
        let root = tempfile::tempdir().unwrap();
        let fixture = Fixture { root, mounted };
        let data_dir = fixture.data_dir();
        if existing {
            fill(&data_dir, "old");
        } else if mounted {
            fs::create_dir_all(&data_dir).unwrap();
        }
        fixture
    }

    fn data_dir(&self) -> PathBuf {
        fs::canonicalize(self.root.path()).unwrap().join("etcd")
    }

    fn place(&self) -> Place {
        Place::with_layout(self.data_dir(), self.mounted).unwrap()
    }

    /// A complete restore that writes `content`.
    fn restore(
        &self,
        content: &str,
        ops: &mut dyn DirectoryOps,
    ) -> Result<Option<PathBuf>, SwapError> {
        recover(&self.place(), ops)?;
        let workspace = Workspace::prepare(&self.place(), ops)?;
        fill(workspace.build_dir(), content);
        workspace.swap_in(ops, NOW)
    }

    fn content(&self) -> Option<String> {
        fs::read_to_string(self.data_dir().join("member/snap/db")).ok()
    }

    /// All databases, by path below the root.
    fn databases(&self) -> BTreeMap<String, String> {
        fn walk(dir: &Path, root: &Path, out: &mut BTreeMap<String, String>) {
            for entry in fs::read_dir(dir).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() {
                    walk(&path, root, out);
                } else if path.ends_with("snap/db") {
                    let name = path.strip_prefix(root).unwrap().display().to_string();
                    out.insert(name, fs::read_to_string(&path).unwrap());
                }
            }
        }
        let mut out = BTreeMap::new();
        walk(self.root.path(), self.root.path(), &mut out);
        out
    }
}

fn fill(data_dir: &Path, content: &str) {
    fs::create_dir_all(data_dir.join("member/snap")).unwrap();
    fs::create_dir_all(data_dir.join("member/wal")).unwrap();
    fs::write(data_dir.join("member/snap/db"), content).unwrap();
}

#[test]
fn interrupted_restore_leaves_the_old_or_the_new_directory() {
    for (mounted, existing) in [(false, true), (true, true), (false, false), (true, false)] {
        let mut steps = 0;
        loop {
            let fixture = Fixture::new(mounted, existing);
            let outcome = fixture.restore("new", &mut CrashAfter { left: steps });
            let finished = outcome.is_ok();
            drop(outcome);
            let recovered = recover(&fixture.place(), &mut DurableOps);
            assert!(recovered.is_ok(), "cut after {steps}: {recovered:?}");
            let content = fixture.content();
            let old = existing.then(|| "old".to_owned());
            let new = Some("new".to_owned());
            assert!(content == old || content == new, "cut after {steps}: {content:?}");
            assert!(!finished || content == new);
            let all = fixture.databases();
            assert_eq!(existing, all.values().any(|content| content == "old"), "{steps}: {all:?}");
            assert!(!exists(&fixture.place().build_dir));
            assert_eq!(recover(&fixture.place(), &mut DurableOps).unwrap(), Recovered::Clean);
            // The next restore and its undo still work.
            fixture.restore("newer", &mut DurableOps).unwrap();
            assert_eq!(fixture.content().as_deref(), Some("newer"));
            undo(&fixture.place(), &mut DurableOps, NOW).unwrap();
            assert_eq!(fixture.content(), content);
            if finished {
                break;
            }
            steps += 1;
        }
        assert!(steps >= 4, "only {steps} steps were interrupted");
    }
}

/// A crash can also interrupt the recovery itself. The next one must recognize its unfinished
/// state.
#[test]
fn interrupted_recovery_can_be_repeated() {
    for first_cut in 0..8 {
        for second_cut in 0..6 {
            let fixture = Fixture::new(false, true);
            let _ = fixture.restore("new", &mut CrashAfter { left: first_cut });
            let _ = recover(&fixture.place(), &mut CrashAfter { left: second_cut });
            recover(&fixture.place(), &mut DurableOps).unwrap();
            assert!(fixture.databases().values().any(|content| content == "old"));
            assert!(fixture.content().is_some());
        }
    }
}

#[test]
fn interrupted_undo_keeps_both_directories() {
    for existing in [true, false] {
        for steps in 0.. {
            let fixture = Fixture::new(false, existing);
            fixture.restore("new", &mut DurableOps).unwrap();
            let finished = undo(&fixture.place(), &mut CrashAfter { left: steps }, NOW).is_ok();
            recover(&fixture.place(), &mut DurableOps).unwrap();
            let all = fixture.databases();
            assert!(all.values().any(|content| content == "new"), "{all:?}");
            assert_eq!(all.len(), 1 + usize::from(existing));
            let before = existing.then(|| "old".to_owned());
            assert!(fixture.content() == before || fixture.content().as_deref() == Some("new"));
            if finished {
                assert_eq!(fixture.content(), before);
                break;
            }
        }
    }
}

/// A member whose log is on another disk (`etcd --wal-dir`).
impl Fixture {
    fn log_dir(&self) -> PathBuf {
        fs::canonicalize(self.root.path()).unwrap().join("fast").join("wal")
    }

    fn with_log(mounted: bool, existing: bool) -> Fixture {
        let fixture = Fixture::new(mounted, existing);
        fs::create_dir_all(fixture.log_dir().parent().unwrap()).unwrap();
        if existing {
            fs::remove_dir(fixture.data_dir().join("member/wal")).unwrap();
            fs::create_dir(fixture.log_dir()).unwrap();
            fs::write(fixture.log_dir().join("0.wal"), "old").unwrap();
        }
        fixture
    }

    fn restore_both(&self, content: &str, ops: &mut dyn DirectoryOps) -> Result<(), SwapError> {
        let place = self.place().with_log_dir(&self.log_dir()).unwrap();
        recover(&place, ops)?;
        let workspace = Workspace::prepare(&place, ops)?;
        fill(workspace.build_dir(), content);
        fs::write(workspace.build_dir().join("member/wal/0.wal"), content).unwrap();
        workspace.swap_in(ops, NOW).map(|_| ())
    }

    /// The log that a member with `--wal-dir` reads.
    fn log(&self) -> Option<String> {
        fs::read_to_string(self.log_dir().join("0.wal")).ok()
    }
}

#[test]
fn separate_log_always_matches_its_database() {
    for (mounted, existing) in [(false, true), (true, true), (false, false)] {
        for steps in 0.. {
            let fixture = Fixture::with_log(mounted, existing);
            let before = fixture.content();
            let finished = fixture.restore_both("new", &mut CrashAfter { left: steps }).is_ok();
            // The recovery can be interrupted as well.
            let _ = recover(&fixture.place(), &mut CrashAfter { left: steps % 3 });
            recover(&fixture.place(), &mut DurableOps).unwrap();
            assert_eq!(fixture.content(), fixture.log(), "cut after {steps}");
            assert!(!exists(&fixture.log_dir().with_extension("partial")), "cut after {steps}");
            assert!(!fixture.data_dir().join("member/wal").exists());
            if finished {
                assert_eq!(fixture.content().as_deref(), Some("new"));
                for cut in 0.. {
                    let undone = undo(&fixture.place(), &mut CrashAfter { left: cut }, NOW);
                    recover(&fixture.place(), &mut DurableOps).unwrap();
                    assert_eq!(fixture.content(), fixture.log(), "an undo cut after {cut}");
                    if undone.is_ok() || fixture.content() == before {
                        break;
                    }
                }
                assert_eq!(fixture.content(), before);
                break;
            }
        }
    }
}

#[test]
fn log_below_the_data_directory_is_moved_with_it() {
    let fixture = Fixture::new(false, true);
    let log = fixture.data_dir().join("log/wal");
    let place = || fixture.place().with_log_dir(&log);
    assert!(place().is_err(), "its parent must exist");
    fs::create_dir_all(&log).unwrap();
    recover(&place().unwrap(), &mut DurableOps).unwrap();
    let workspace = Workspace::prepare(&place().unwrap(), &mut DurableOps).unwrap();
    fill(workspace.build_dir(), "new");
    fs::write(workspace.build_dir().join("member/wal/0.wal"), "new").unwrap();
    let aside = workspace.swap_in(&mut DurableOps, NOW).unwrap().unwrap();
    assert_eq!(fs::read_to_string(log.join("0.wal")).unwrap(), "new");
    assert!(aside.join("log/wal").is_dir());
    let usual = fixture.place().with_log_dir(&fixture.data_dir().join("member/wal"));
    assert!(usual.is_err() || usual.unwrap().log_dir.is_none());
    assert!(fixture.place().with_log_dir(Path::new("/proc")).is_err(), "a mount point");
}

#[test]
fn data_directory_without_a_member_keeps_its_mode() {
    assert_directory_is_kept(None);
}

#[test]
#[ignore = "needs root"]
fn data_directory_without_a_member_keeps_its_owner() {
    assert_directory_is_kept(Some((4321, 1234)));
}

fn assert_directory_is_kept(owner: Option<(u32, u32)>) {
    use std::os::unix::fs::MetadataExt;
    let fixture = Fixture::new(false, false);
    let data_dir = fixture.data_dir();
    fs::create_dir(&data_dir).unwrap();
    fs::set_permissions(&data_dir, fs::Permissions::from_mode(0o750)).unwrap();
    if let Some((user, group)) = owner {
        std::os::unix::fs::chown(&data_dir, Some(user), Some(group)).unwrap();
    }
    let before = fs::metadata(&data_dir).unwrap();
    let link = fixture.root.path().join("link");
    std::os::unix::fs::symlink(&data_dir, &link).unwrap();
    let restore = |content: &str| {
        let place = Place::inspect(&link).unwrap();
        recover(&place, &mut DurableOps).unwrap();
        let workspace = Workspace::prepare(&place, &mut DurableOps).unwrap();
        fill(workspace.build_dir(), content);
        workspace.swap_in(&mut DurableOps, NOW).unwrap()
    };
    assert_eq!(restore("first"), None);
    assert!(restore("second").is_some_and(|aside| aside.starts_with(&data_dir)));
    assert_eq!(fixture.content().as_deref(), Some("second"));
    let after = fs::metadata(&data_dir).unwrap();
    assert_eq!((after.ino(), after.mode()), (before.ino(), before.mode()));
    for path in ["member", "member/snap/db", "member.holdfast-restore.json"] {
        let meta = fs::metadata(data_dir.join(path)).unwrap();
        let ours = (before.uid(), before.gid());
        assert_eq!((meta.uid(), meta.gid()), ours, "{path}");
    }
    undo(&Place::inspect(&link).unwrap(), &mut DurableOps, NOW).unwrap();
    assert_eq!(fixture.content().as_deref(), Some("first"));
    undo(&Place::inspect(&link).unwrap(), &mut DurableOps, NOW).unwrap();
    assert_eq!(fixture.content(), None);
    assert!(data_dir.is_dir());
}

#[test]
fn undo_reverts_one_restore_at_a_time() {
    let fixture = Fixture::new(false, true);
    fixture.restore("second", &mut DurableOps).unwrap();
    fixture.restore("third", &mut DurableOps).unwrap();
    assert_eq!(fixture.databases().len(), 3, "two restores within one second");
    assert!(undo(&fixture.place(), &mut DurableOps, NOW).unwrap().put_back);
    assert_eq!(fixture.content().as_deref(), Some("second"));
    undo(&fixture.place(), &mut DurableOps, NOW).unwrap();
    assert_eq!(fixture.content().as_deref(), Some("old"));
    let error = undo(&fixture.place(), &mut DurableOps, NOW).unwrap_err();
    assert!(matches!(error, SwapError::NothingToUndo(_)));
    assert!(!exists(&fixture.place().journal_path()));
    assert_eq!(fixture.databases().len(), 3, "nothing is ever deleted");
}

#[test]
fn unknown_directories_and_journals_are_not_touched() {
    let fixture = Fixture::new(false, true);
    let place = fixture.place();
    fill(&place.build_dir, "somebody's");
    let error = fixture.restore("new", &mut DurableOps).unwrap_err();
    assert!(matches!(error, SwapError::NotOurs(_)), "{error}");
    assert_eq!(fixture.databases().len(), 2);
    fs::remove_dir_all(&place.build_dir).unwrap();

    fs::write(place.journal_path(), b"{\"version\":1,\"done\":[],\"pend").unwrap();
    assert!(matches!(fixture.restore("new", &mut DurableOps), Err(SwapError::Journal { .. })));
    fs::write(place.journal_path(), b"{\"version\":9,\"done\":[],\"pending\":null}").unwrap();
    assert!(matches!(fixture.restore("new", &mut DurableOps), Err(SwapError::Journal { .. })));
    fs::remove_file(place.journal_path()).unwrap();

    // Somebody removed a directory after the crash.
    let _ = fixture.restore("new", &mut CrashAfter { left: 3 });
    assert!(!exists(&place.target));
    fs::remove_dir_all(&place.build_dir).unwrap();
    assert!(matches!(recover(&place, &mut DurableOps), Err(SwapError::Inconsistent { .. })));
}

#[test]
fn restore_refuses_running_servers_and_other_restores() {
    let fixture = Fixture::new(false, true);
    let database = File::open(fixture.data_dir().join("member/snap/db")).unwrap();
    let database = holdfast_bolt::LockedFile::exclusive(database).unwrap().unwrap();
    let error = fixture.restore("new", &mut DurableOps).unwrap_err();
    assert!(matches!(error, SwapError::Running(_)), "{error}");
    drop(database);
    recover(&fixture.place(), &mut DurableOps).unwrap();
    let workspace = Workspace::prepare(&fixture.place(), &mut DurableOps).unwrap();
    let error = fixture.restore("new", &mut DurableOps).unwrap_err();
    assert!(matches!(error, SwapError::Busy(_)), "{error}");
    workspace.discard(&mut DurableOps).unwrap();
    assert_eq!(fixture.content().as_deref(), Some("old"));
    fixture.restore("new", &mut DurableOps).unwrap();
}

#[test]
fn invalid_paths_are_refused_and_links_are_resolved() {
    let fixture = Fixture::new(false, true);
    let link = fixture.root.path().join("link");
    std::os::unix::fs::symlink(fixture.data_dir(), &link).unwrap();
    assert_eq!(Place::inspect(&link).unwrap().data_dir, fixture.data_dir());
    assert!(Place::inspect(Path::new("/")).is_err());
    assert!(Place::inspect(&fixture.root.path().join("no/such")).is_err());
    assert!(Place::inspect(&fixture.data_dir().join("member/snap/db")).is_err());
    assert!(is_mount_point(Path::new("/proc")) && !is_mount_point(&fixture.data_dir()));
}
