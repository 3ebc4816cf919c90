//! Writes a node's files, and keeps what they replace.
//!
//! ```text
//! /var/lib/holdfast-recover/<number>/
//!     journal.json     what was done
//!     before/<path>    each file or link as it was
//!     undone/<path>    the recovery's own files, after an undo
//! ```
//!
//! An original is copied, and the journal names it, before it is replaced. A run that continues a
//! killed one writes to the same journal, so the first originals stay.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use holdfast_kube::encryption::keys_in;
use holdfast_vault::access::sha256;
use holdfast_vault::format::{hex, is_plain_path};
use holdfast_vault::proto::NodeFile;
use serde::{Deserialize, Serialize};

use super::prepare::Prepared;
use crate::member::swap::{self, DirectoryOps, DurableOps, Place};
use crate::node::control_plane::collect::AGENT_UNIT;
use crate::node::control_plane::files::{Disk, Files};
use crate::node::control_plane::unit::is_enabled;
use crate::recover::decide::Way;
use crate::recover::machine::services::{Services, run};
use crate::recover::{RecoverError, cannot, failed};
use crate::support::label;

/// Where the journals are.
pub const FOLDER: &str = "/var/lib/holdfast-recover";

/// The record of one recovery on this node.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "it is a stored format")]
pub struct Journal {
    #[serde(skip)]
    pub(crate) folder: PathBuf,
    pub(crate) began_ms: i64,
    pub(crate) state: State,
    /// The way and the revision of the data that the last run was to put in place.
    pub(crate) way: Option<(Way, i64)>,
    #[serde(rename = "has_moment")]
    pub(crate) goes_back: bool,
    pub(crate) services: Services,
    /// Whether the node had a control plane before.
    pub(crate) had_control_plane: bool,
    /// What release d1d8821 has in the place of `units`: whether the agent was enabled, and etcd's
    /// unit if it was not.
    had_agent: bool,
    new_unit: Option<String>,
    /// The units that were stopped or started, as they were before.
    #[serde(default)]
    pub(crate) units: BTreeMap<String, UnitState>,
    /// Whether every run has left etcd running.
    #[serde(default)]
    pub(crate) spares_etcd: bool,
    #[serde(default)]
    pub(crate) files_at_ms: Option<i64>,
    /// The digest of each of the node's files, as a run has left it.
    #[serde(default)]
    digests: BTreeMap<String, String>,
    /// The folders that were made or changed, with the mode, user and group of those that existed.
    #[serde(default)]
    pub(crate) folders: BTreeMap<PathBuf, Option<[u32; 3]>>,
    pub(crate) data_dir: Option<PathBuf>,
    /// The swaps of that directory before this recovery, and before its last run.
    pub(crate) swaps: Option<(Swaps, Swaps)>,
    /// The data directories of earlier runs, with their swaps before this recovery.
    #[serde(default)]
    earlier_data_dirs: BTreeMap<PathBuf, Swaps>,
    /// The members whose data differed from this node's when it had started.
    #[serde(default)]
    pub(crate) differing: Vec<String>,
    /// What k3s or rke2 must make anew, in the order in which it is moved aside.
    #[serde(default)]
    pub(crate) moves: Vec<Move>,
    /// Whether k3s or rke2 only has to start now.
    #[serde(default)]
    pub(crate) is_placed: bool,
    /// The paths that were written, and whether each existed.
    files: BTreeMap<PathBuf, bool>,
}

/// A folder or a file that is moved aside, by a recovery or by the steps that it has printed.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Move {
    pub(crate) from: PathBuf,
    pub(crate) to: PathBuf,
    /// That of `from`, if it existed.
    inode: Option<u64>,
}

fn inode(path: &Path) -> Option<u64> {
    path.symlink_metadata().ok().map(|meta| meta.ino())
}

impl Move {
    pub(crate) fn new(to: PathBuf, from: PathBuf) -> Move {
        Move { inode: inode(&from), from, to }
    }

    /// Whether `from` is no longer what it was.
    pub(crate) fn is_done(&self) -> bool {
        self.to.exists() || self.inode.is_none() && self.from.exists()
    }

    pub(crate) fn make(&self) -> Result<(), RecoverError> {
        rename(&self.from, &self.to)
    }

    /// What has taken its place is kept too.
    fn undo(&self) -> Result<(), RecoverError> {
        if !self.is_done() {
            return Ok(());
        }
        rename(&self.from, &swap::free_name(&self.to, "-undone"))?;
        rename(&self.to, &self.from)
    }
}

fn rename(from: &Path, to: &Path) -> Result<(), RecoverError> {
    if from.exists() { DurableOps.rename(from, to).map_err(cannot("move", from)) } else { Ok(()) }
}

/// A unit before a recovery.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct UnitState {
    pub(crate) is_enabled: bool,
    pub(crate) is_active: bool,
}

/// How far it has come.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum State {
    #[default]
    Begun,
    Finished,
    Undoing,
    Undone,
}

/// How many swaps a data directory lists, and the last. The list has a limit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Swaps(usize, Option<swap::Done>);

impl Swaps {
    pub(crate) fn of(place: &Place) -> Result<Swaps, RecoverError> {
        let done = swap::Journal::read(&place.journal_path()).map_err(failed)?.done;
        Ok(Swaps(done.len(), done.last().cloned()))
    }

    pub(crate) fn follows(&self, earlier: &Swaps) -> bool {
        self.0 > earlier.0 || self.0 == earlier.0 && self.1 != earlier.1
    }
}

/// Keeps a second recovery off this machine for as long as the file is open.
///
/// # Errors
/// Another one runs, or the caller is not root.
pub fn lock() -> Result<File, RecoverError> {
    if !rustix::process::geteuid().is_root() {
        return Err(RecoverError::Unfit("this changes the whole machine: run it as root".into()));
    }
    let path = "/run/holdfast-recover.lock";
    let file = File::options().create(true).append(true).mode(0o600).open(path);
    let file = file.map_err(cannot("create", path))?;
    match file.try_lock() {
        Err(fs::TryLockError::WouldBlock) => Err(RecoverError::Unfit(
            "another setup, recovery or undo runs on this machine".to_owned(),
        )),
        _ => Ok(file),
    }
}

fn numbers(parent: &Path) -> Vec<u32> {
    let entries = fs::read_dir(parent).into_iter().flatten().flatten();
    let mut found = Vec::from_iter(entries.filter_map(|it| it.file_name().to_str()?.parse().ok()));
    found.sort_unstable();
    found
}

impl Journal {
    /// The newest journal below `parent` that was not undone.
    pub(crate) fn last(parent: &Path) -> Result<Option<Journal>, RecoverError> {
        for folder in numbers(parent).into_iter().rev().map(|it| parent.join(it.to_string())) {
            let path = folder.join("journal.json");
            let bytes = match fs::read(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                read => read.map_err(cannot("read", &path))?,
            };
            let journal: Journal =
                serde_json::from_slice(&bytes).map_err(|it| cannot("read", &path)(it.into()))?;
            if journal.state != State::Undone {
                return Ok(Some(Journal { folder, ..journal }.with_units()));
            }
        }
        Ok(None)
    }

    /// Completes a journal of release d1d8821.
    fn with_units(mut self) -> Journal {
        if self.units.is_empty() && !self.services.units().is_empty() {
            for unit in self.services.units() {
                let is_enabled = self.had_control_plane || self.new_unit.as_deref() != Some(unit);
                self.units.insert(
                    unit.to_owned(),
                    UnitState { is_enabled, is_active: self.had_control_plane },
                );
            }
            self.units.insert(
                AGENT_UNIT.to_owned(),
                UnitState { is_enabled: self.had_agent, is_active: self.had_agent },
            );
        }
        self
    }

    /// Notes how a unit is, unless an earlier run has. `counts_as_active`: even if it is stopped.
    pub(crate) async fn protect_unit(&mut self, disk: &Disk, unit: &str, counts_as_active: bool) {
        let is_active = counts_as_active || run(&["systemctl", "is-active", unit]).await.is_ok();
        let state = self
            .units
            .entry(unit.to_owned())
            .or_insert(UnitState { is_enabled: is_enabled(disk, unit), is_active });
        self.had_agent |= unit == AGENT_UNIT && state.is_enabled;
    }

    /// Notes that a run is about to replace the data at this place.
    pub(crate) fn protect_data(&mut self, place: &Place) -> Result<(), RecoverError> {
        let now = Swaps::of(place)?;
        self.earlier_data_dirs = self.data_dirs();
        let first = self.earlier_data_dirs.remove(&place.data_dir).unwrap_or_else(|| now.clone());
        (self.data_dir, self.swaps) = (Some(place.data_dir.clone()), Some((first, now)));
        Ok(())
    }

    /// Each directory that a run may have replaced, with its swaps before this recovery.
    pub(crate) fn data_dirs(&self) -> BTreeMap<PathBuf, Swaps> {
        let last = self.data_dir.clone().zip(self.swaps.clone().map(|(first, _)| first));
        self.earlier_data_dirs.clone().into_iter().chain(last).collect()
    }

    pub(crate) fn written(&self) -> impl Iterator<Item = &PathBuf> {
        self.files.keys()
    }

    /// Whether a run was interrupted, or has printed steps that nobody has begun.
    pub(crate) fn is_unfinished(&self) -> bool {
        let is_untouched = |one: &Move| !one.is_done() && inode(&one.from) == one.inode;
        let waits =
            !self.is_placed && !self.moves.is_empty() && self.moves.iter().all(is_untouched);
        self.state == State::Begun || self.state == State::Finished && waits
    }

    /// Whether a run has written and removed all the files of its plan.
    pub(crate) fn has_written_files(&self) -> bool {
        !self.digests.is_empty()
    }

    /// The files that somebody has changed or removed since a run left them.
    pub(crate) fn corrected(&self, disk: &Disk) -> BTreeSet<String> {
        let changed =
            self.digests.iter().filter(|(path, left)| digest(disk, path).as_ref() != Some(left));
        changed.map(|(path, _)| path.clone()).collect()
    }

    /// The files that an undo puts back, and that were changed after the run.
    pub(crate) fn edited(&self, disk: &Disk) -> Vec<(String, PathBuf)> {
        let located = self
            .corrected(disk)
            .into_iter()
            .filter_map(|path| Some(path.clone()).zip(destination(disk, &path).ok()));
        located
            .filter(|(_, real)| self.state != State::Undoing && self.files.contains_key(real))
            .collect()
    }

    /// If the data stays, it may need keys that were added after the run. Takes the files with such
    /// keys out of the undo, and returns them.
    pub(crate) fn spare_new_keys(&mut self, disk: &Disk) -> Vec<String> {
        let mut spared = self.edited(disk);
        spared.retain(|(path, _)| {
            self.way.is_none() && !keys_in(&disk.content(path).unwrap_or_default()).is_empty()
        });
        self.files.retain(|file, _| spared.iter().all(|(_, real)| real != file));
        spared.into_iter().map(|(path, _)| path).collect()
    }

    /// Notes how a run leaves these files.
    pub(crate) fn note_contents<'a>(
        &mut self,
        disk: &Disk,
        paths: impl Iterator<Item = &'a String>,
    ) {
        self.digests.extend(paths.filter_map(|path| Some((path.clone(), digest(disk, path)?))));
    }

    /// The journal that a run goes on with. Another choice of files overrides the corrections.
    pub(crate) fn continuing(unfinished: Option<Journal>, node: &Prepared, now_ms: i64) -> Journal {
        let mut journal = unfinished.unwrap_or_else(|| Journal {
            had_control_plane: node.is_installed,
            spares_etcd: true,
            ..Journal::next(Path::new(FOLDER), now_ms)
        });
        if std::mem::replace(&mut journal.files_at_ms, node.files_at_ms) != node.files_at_ms {
            journal.digests.clear();
        }
        journal.state = State::Begun;
        journal.moves.retain(Move::is_done);
        journal
    }

    /// A new one, not written yet.
    pub(crate) fn next(parent: &Path, began_ms: i64) -> Journal {
        let number = numbers(parent).last().map_or(1, |last| last + 1);
        Journal { folder: parent.join(number.to_string()), began_ms, ..Journal::default() }
    }

    pub(crate) fn save(&self) -> Result<(), RecoverError> {
        let path = self.folder.join("journal.json");
        let bytes = serde_json::to_vec_pretty(self).map_err(failed)?;
        let saved =
            make_folders(&self.folder, 0o700).and_then(|()| DurableOps.replace_file(&path, &bytes));
        saved.map_err(cannot("write", &path))
    }

    fn kept(&self, folder: &str, path: &Path) -> PathBuf {
        self.folder.join(folder).join(path.strip_prefix("/").unwrap_or(path))
    }

    /// Keeps what is at these paths.
    pub(crate) fn protect(&mut self, paths: &[PathBuf]) -> Result<(), RecoverError> {
        for path in paths {
            if !self.files.contains_key(path) {
                let existed = copy(path, &self.kept("before", path), 0o700);
                self.files.insert(path.clone(), existed.map_err(cannot("keep", path))?);
            }
        }
        self.save()
    }

    /// Puts back what was moved aside, the last first.
    pub(crate) fn undo_moves(&mut self) -> Result<(), RecoverError> {
        while let Some(last) = self.moves.pop() {
            last.undo()?;
            self.save()?;
        }
        Ok(())
    }

    /// Puts every original back, and removes what had none.
    pub(crate) fn put_back(&self) -> Result<usize, RecoverError> {
        for (path, existed) in &self.files {
            let (own, failure) = (self.kept("undone", path), cannot("put back", path));
            if own.symlink_metadata().is_err() {
                copy(path, &own, 0o700).map_err(&failure)?;
            }
            if !existed {
                DurableOps.remove_file(path).map_err(&failure)?;
            } else if !copy(&self.kept("before", path), path, 0o755).map_err(&failure)? {
                return Err(failure(io::ErrorKind::NotFound.into()));
            }
        }
        for (path, before) in self.folders.iter().rev() {
            match before {
                Some(permissions) if path.is_dir() => set_permissions(path, *permissions)?,
                // It stays if something else is in it by now.
                _ => drop(fs::remove_dir(path)),
            }
        }
        Ok(self.files.len())
    }
}

fn digest(disk: &Disk, path: &str) -> Option<String> {
    Some(hex(&sha256(&disk.content(path)?)))
}

/// Gives a folder this mode, user and group.
pub(crate) fn set_permissions(
    folder: &Path,
    [mode, uid, gid]: [u32; 3],
) -> Result<(), RecoverError> {
    let set = || {
        let opened = File::options()
            .read(true)
            .custom_flags(nix::libc::O_DIRECTORY | nix::libc::O_NOFOLLOW)
            .open(folder)?;
        set_owner_and_mode(&opened, mode, (uid, gid))
    };
    set().map_err(cannot("set the owner and mode of", folder))
}

/// The numbers that a user and a group have on this machine, or else those that they had.
pub(crate) fn owner(
    disk: &Disk,
    (user, uid): (&str, u32),
    (group, gid): (&str, u32),
) -> (u32, u32) {
    let id =
        |table, name| Some(disk.accounts(table).into_iter().find(|account| account.0 == name)?.1);
    (id("/etc/passwd", user).unwrap_or(uid), id("/etc/group", group).unwrap_or(gid))
}

/// Where a folder of the node is. Links are followed only if root has made them.
pub(crate) fn locate_trusted(disk: &Disk, folder: &str) -> io::Result<PathBuf> {
    let trusted = [0, rustix::process::geteuid().as_raw()];
    disk.locate_through(folder, |link| {
        link.symlink_metadata().is_ok_and(|meta| trusted.contains(&meta.uid()))
    })
}

/// Where a path of the node is written. A link in its place is replaced, never followed. Links in
/// its folders are followed only if root has made them.
///
/// # Errors
/// The path is not plain, leads through another user's link, or is a folder.
pub fn destination(disk: &Disk, path: &str) -> Result<PathBuf, RecoverError> {
    let unfit = |why: &str| RecoverError::Unfit(format!("will not write {path:?}: {why}"));
    let (folder, name) = path.rsplit_once('/').filter(|_| is_plain_path(path)).unzip();
    let (Some(folder), Some(name)) = (folder, name) else { return Err(unfit("it is not plain")) };
    let real = locate_trusted(disk, folder).map_err(|error| unfit(&error.to_string()))?.join(name);
    match real.symlink_metadata() {
        Ok(meta) if !meta.is_file() && !meta.is_symlink() => Err(unfit("it is not a file")),
        _ => Ok(real),
    }
}

/// Writes a file atomically and durably, for the accounts that have its owners' names here.
///
/// # Errors
/// The system's.
pub fn write(disk: &Disk, file: &NodeFile, to: &Path) -> Result<(), RecoverError> {
    let owner = owner(disk, (&file.user, file.uid), (&file.group, file.gid));
    replace(to, 0o755, |new| fill(new, &mut &file.content[..], file.mode, owner))
        .map_err(cannot("write", to))
}

/// Makes a link in the same way.
pub(crate) fn link(target: &str, to: &Path) -> Result<(), RecoverError> {
    replace(to, 0o755, |new| std::os::unix::fs::symlink(target, new)).map_err(cannot("write", to))
}

/// Copies a program, for root.
pub(crate) fn copy_program(from: &Path, to: &Path) -> io::Result<()> {
    replace(to, 0o755, |new| fill(new, &mut File::open(from)?, 0o755, (0, 0)))
}

/// Copies a file or a link with its owner and mode; false if there is none.
fn copy(from: &Path, to: &Path, folder_mode: u32) -> io::Result<bool> {
    let meta = match from.symlink_metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        meta => meta?,
    };
    replace(to, folder_mode, |new| match meta.is_symlink() {
        true => std::os::unix::fs::symlink(fs::read_link(from)?, new),
        false => fill(new, &mut File::open(from)?, meta.mode(), (meta.uid(), meta.gid())),
    })?;
    Ok(true)
}

fn fill(path: &Path, content: &mut dyn io::Read, mode: u32, owner: (u32, u32)) -> io::Result<()> {
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    io::copy(content, &mut file)?;
    file.flush()?;
    set_owner_and_mode(&file, mode, owner)
}

fn set_owner_and_mode(file: &File, mode: u32, owner: (u32, u32)) -> io::Result<()> {
    if rustix::process::geteuid().is_root() {
        std::os::unix::fs::fchown(file, Some(owner.0), Some(owner.1))?;
    }
    file.set_permissions(fs::Permissions::from_mode(mode & 0o7777))?;
    file.sync_all()
}

/// The new file has a hidden name at first, which kubelet does not read.
fn replace(
    path: &Path,
    folder_mode: u32,
    make: impl FnOnce(&Path) -> io::Result<()>,
) -> io::Result<()> {
    let folder = path.parent().unwrap_or(path);
    // Other machines may write to the same folder, such as their recovery sheets.
    let writer =
        [path.as_os_str().as_encoded_bytes(), rustix::system::uname().nodename().to_bytes()]
            .concat();
    let new = folder.join(format!(".holdfast-new-{}", hex(&sha256(&writer)[..8])));
    make_folders(folder, folder_mode)?;
    DurableOps.remove_file(&new)?;
    make(&new)?;
    label::copy(folder, &new);
    fs::rename(&new, path)?;
    File::open(folder)?.sync_all()
}

/// The mode does not depend on the caller's umask, since other users may need the files.
pub(crate) fn make_folders(folder: &Path, mode: u32) -> io::Result<()> {
    let missing = Vec::from_iter(folder.ancestors().take_while(|it| !it.exists()));
    for new in missing.into_iter().rev().filter(|it| !it.as_os_str().is_empty()) {
        DirBuilder::new().mode(mode).create(new)?;
        fs::set_permissions(new, fs::Permissions::from_mode(mode))?;
        File::open(new.join(".."))?.sync_all()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::control_plane::files::private_file;

    #[test]
    fn writers_in_one_folder_do_not_swap_their_contents() {
        let folder = tempfile::tempdir().unwrap();
        let [one, two] = ["one", "two"].map(|name| folder.path().join(name));
        let meanwhile = || replace(&two, 0o755, |new| fs::write(new, "2"));
        replace(&one, 0o755, |new| fs::write(new, "1").and_then(|()| meanwhile())).unwrap();
        assert_eq!([one, two].map(|path| fs::read_to_string(path).unwrap()), ["1", "2"]);
    }

    #[test]
    fn a_file_gets_the_label_of_its_folder_and_new_data_that_of_the_old() {
        const LABEL: &str = "system_u:object_r:container_file_t:s0";
        let folder = tempfile::tempdir().unwrap();
        let [data, log] = ["data", "log"].map(|name| folder.path().join(name));
        for old in [data.join("member"), log.clone()] {
            fs::create_dir_all(old).unwrap();
        }
        if [&data, &log].iter().any(|old| label::text_of(old, Some(LABEL)).is_none()) {
            return;
        }
        let place = Place::inspect(&data).unwrap().with_log_dir(&log).unwrap();
        let new = swap::Workspace::prepare(&place, &mut DurableOps).unwrap();
        for name in ["member/snap", "member/wal"] {
            fs::create_dir_all(new.build_dir().join(name)).unwrap();
        }
        new.swap_in(&mut DurableOps, 0).unwrap();
        replace(&data.join("file"), 0o755, |new| fs::write(new, "")).unwrap();
        for path in [data.join("member/snap"), data.join("file"), data, log] {
            assert_eq!(label::text_of(&path, None).as_deref(), Some(LABEL), "{path:?}");
        }
    }

    #[test]
    fn moves_are_undone_however_far_each_run_has_come() {
        for steps in 0..32 {
            let (folder, is_done) = (tempfile::tempdir().unwrap(), |step| steps >> step & 1 == 1);
            let (from, mut journal) = (folder.path().join("db"), Journal::next(folder.path(), 0));
            is_done(4).then(|| fs::write(&from, "original").unwrap());
            for run in 0..2 {
                let to = from.with_extension(run.to_string());
                journal.moves.push(Move::new(to, from.clone()));
                is_done(run).then(|| journal.moves[run].make().unwrap());
                (is_done(run + 2) && !from.exists()).then(|| fs::write(&from, "new").unwrap());
            }
            // An undo was killed before it could note its first step.
            journal.moves[1].undo().unwrap();
            journal.undo_moves().unwrap();
            assert_eq!(fs::read_to_string(&from).ok().as_deref(), is_done(4).then_some("original"));
        }
    }

    #[test]
    fn the_first_originals_come_back_and_no_link_is_followed() {
        let folder = tempfile::tempdir().unwrap();
        let (disk, at) = (Disk { root: folder.path().into() }, |name| folder.path().join(name));
        fs::write(at("old"), "original").unwrap();
        fs::write(at("victim"), "untouched").unwrap();
        std::os::unix::fs::symlink(at("victim"), at("link")).unwrap();
        std::os::unix::fs::symlink("../../..", at("up")).unwrap();
        for content in ["first run", "second run"] {
            let last = Journal::last(&at("journals")).unwrap();
            let mut journal = last.unwrap_or_else(|| Journal::next(&at("journals"), 0));
            for path in ["/old", "/link", "/up/new"] {
                let to = destination(&disk, path).unwrap();
                journal.protect(std::slice::from_ref(&to)).unwrap();
                write(&disk, &private_file(path, content), &to).unwrap();
            }
        }
        let read = |name| fs::read_to_string(at(name)).unwrap();
        assert_eq!(
            [read("link"), read("new"), read("victim")],
            ["second run", "second run", "untouched"]
        );
        for _ in 0..2 {
            Journal::last(&at("journals")).unwrap().unwrap().put_back().unwrap();
            assert!(read("old") == "original" && at("link").is_symlink() && !at("new").exists());
        }
        assert!(["/a/../b", "b", "/journals"].iter().all(|it| destination(&disk, it).is_err()));
    }
}
