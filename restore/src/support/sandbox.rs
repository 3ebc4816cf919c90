//! The private directory of a drill, which is always removed afterwards.
//!
//! ```text
//! <parent>/holdfast-drill-<16 hex digits>/   mode 0700
//!     lock                                  locked while the drill runs
//!     server.pid                            the server's process id
//!     data/                                 the member
//!     server.log
//!     client.sock, peer.sock                the server's sockets
//!     api-server.*, tokens.csv              a kube-apiserver's log and throw-away credentials
//! ```
//!
//! It is removed when dropped. If a drill was killed, the next drill with the same parent directory
//! removes what it left: it kills the server by its process id, but only if that process's command
//! line contains this directory, and then removes the directory. The directory of a running drill
//! is locked and never touched. Only such directories of our own user are removed.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use holdfast_bolt::LockedFile;
use holdfast_vault::format::hex;
use holdfast_vault::ownership::create_private_folders;
use rustix::process::{Pid, Signal, kill_process};

const PREFIX: &str = "holdfast-drill-";
/// A younger directory without a lock file may belong to a drill that is just starting.
const UNLOCKED_AGE: Duration = Duration::from_secs(600);
/// How long to wait for a killed server to end.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// The directory of one drill.
#[derive(Debug)]
pub(crate) struct Sandbox {
    path: PathBuf,
    /// The sandboxes of killed drills that could not be removed, with the reason.
    left: Vec<(PathBuf, io::Error)>,
    _lock: LockedFile,
}

impl Sandbox {
    /// Creates `parent` if it is missing, removes what killed drills left there, and creates a new
    /// directory.
    pub(crate) fn create(parent: &Path) -> io::Result<Sandbox> {
        create_private_folders(parent)?;
        let left = remove_abandoned(parent)?;
        let mut random = [0; 8];
        getrandom::fill(&mut random).map_err(io::Error::other)?;
        let path = fs::canonicalize(parent)?.join(format!("{PREFIX}{}", hex(&random)));
        DirBuilder::new().mode(0o700).create(&path)?;
        // Locked before it is renamed to `lock`, so that no other drill sees it unlocked.
        let new = path.join("lock.new");
        let lock = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&new)?;
        let lock = LockedFile::exclusive(lock)?.ok_or(io::ErrorKind::WouldBlock)?;
        fs::rename(&new, path.join("lock"))?;
        Ok(Sandbox { path, left, _lock: lock })
    }

    /// The directory.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// The member's data directory.
    pub(crate) fn data_dir(&self) -> PathBuf {
        self.path.join("data")
    }

    /// The server's log.
    pub(crate) fn log(&self) -> PathBuf {
        self.path.join("server.log")
    }

    /// Writes down the server's process id for the next drill, in case this one is killed.
    pub(crate) fn record_server(&self, id: u32) -> io::Result<()> {
        fs::write(self.path.join("server.pid"), id.to_string())
    }

    /// Removes the directory. Gives the sandboxes that stay, with the reason.
    pub(crate) fn remove(mut self) -> Vec<(PathBuf, io::Error)> {
        let own = fs::remove_dir_all(&self.path).err().map(|error| (self.path.clone(), error));
        self.left.drain(..).chain(own).collect()
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        // After `remove` it does not exist. If removing fails, the next drill tries again.
        let _ = fs::remove_dir_all(&self.path);
    }
}

/// Removes what killed drills left in `parent`. Gives what stays.
fn remove_abandoned(parent: &Path) -> io::Result<Vec<(PathBuf, io::Error)>> {
    let mut left = Vec::new();
    let ours = rustix::process::geteuid().as_raw();
    for entry in fs::read_dir(parent)? {
        let entry = entry?;
        let path = entry.path();
        let named = entry.file_name().to_str().is_some_and(|name| name.starts_with(PREFIX));
        let meta = fs::symlink_metadata(&path);
        let is_ours = meta.is_ok_and(|meta| meta.is_dir() && meta.uid() == ours);
        if !named || !is_ours || !is_abandoned(&path) {
            continue;
        }
        kill_server(&path);
        match fs::remove_dir_all(&path) {
            Ok(()) => {
                tracing::info!(path = %path.display(), "removed the sandbox of a killed drill");
            }
            // Another drill has been faster.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => left.push((path, error)),
        }
    }
    Ok(left)
}

fn is_abandoned(path: &Path) -> bool {
    match File::open(path.join("lock")) {
        Ok(lock) => matches!(LockedFile::exclusive(lock), Ok(Some(_))),
        Err(_) => {
            let age = fs::metadata(path).and_then(|meta| meta.modified());
            let age = age.ok().and_then(|time| SystemTime::now().duration_since(time).ok());
            age.is_some_and(|age| age > UNLOCKED_AGE)
        }
    }
}

/// Kills the server of an abandoned sandbox, if that process still runs and is that server.
fn kill_server(sandbox: &Path) {
    let recorded = fs::read_to_string(sandbox.join("server.pid")).unwrap_or_default();
    let Some(pid) = recorded.trim().parse().ok().and_then(Pid::from_raw) else { return };
    let runs = || {
        let line = fs::read(format!("/proc/{}/cmdline", pid.as_raw_nonzero())).unwrap_or_default();
        let data_dir = sandbox.join("data");
        line.split(|byte| *byte == 0).any(|word| word == data_dir.as_os_str().as_encoded_bytes())
    };
    if !runs() {
        return;
    }
    tracing::info!(pid = pid.as_raw_nonzero(), "killing the server of a killed drill");
    let _ = kill_process(pid, Signal::KILL);
    let end = std::time::Instant::now() + KILL_TIMEOUT;
    while runs() && std::time::Instant::now() < end {
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_parent_directory_is_created() {
        let folder = tempfile::tempdir().unwrap();
        let parent = folder.path().join("holdfast/drills");
        drop(Sandbox::create(&parent).unwrap());
        assert_eq!(fs::metadata(&parent).unwrap().mode() & 0o777, 0o700);
    }

    #[test]
    fn abandoned_sandboxes_are_removed_and_running_ones_kept() {
        let parent = tempfile::tempdir().unwrap();
        let running = Sandbox::create(parent.path()).unwrap();
        let mode = fs::metadata(&running.path).unwrap().mode();
        assert_eq!(mode & 0o777, 0o700);
        let killed = Sandbox::create(parent.path()).unwrap();
        fs::create_dir_all(killed.data_dir().join("member")).unwrap();
        let left = killed.path.clone();
        // As after SIGKILL: the directory exists and its lock is free.
        std::mem::forget(killed);
        fs::remove_file(left.join("lock")).unwrap();
        fs::write(left.join("lock"), b"").unwrap();
        fs::create_dir(parent.path().join("holdfast-drill-of-somebody")).unwrap();
        fs::write(parent.path().join("holdfast-drill-file"), b"").unwrap();
        let next = Sandbox::create(parent.path()).unwrap();
        assert!(!left.exists() && running.path.exists() && next.path.exists());
        assert!(
            parent.path().join("holdfast-drill-of-somebody").exists(),
            "too young to be removed"
        );
        let path = running.path.clone();
        drop(running);
        assert!(!path.exists());
        assert!(next.remove().is_empty());
    }

    #[test]
    fn a_sandbox_that_cannot_be_removed_is_reported() {
        let parent = tempfile::tempdir().unwrap();
        let sandbox = Sandbox::create(parent.path()).unwrap();
        let path = sandbox.path.clone();
        fs::rename(&path, parent.path().join("moved")).unwrap();
        fs::write(&path, b"").unwrap();
        assert!(matches!(&sandbox.remove()[..], [(left, _)] if *left == path));
    }

    #[test]
    fn server_of_an_abandoned_sandbox_is_killed() {
        let parent = tempfile::tempdir().unwrap();
        let left = fs::canonicalize(parent.path()).unwrap().join("holdfast-drill-0123456789abcdef");
        fs::create_dir(&left).unwrap();
        fs::write(left.join("lock"), b"").unwrap();
        let mut child = std::process::Command::new("/bin/sh")
            .args(["-c", "echo; read word", "etcd", "--data-dir"])
            .arg(left.join("data"))
            .stdin(std::process::Stdio::piped())
            .stdout(std::process::Stdio::piped())
            .spawn()
            .unwrap();
        // Its command line appears in /proc a moment after `spawn` has returned.
        io::Read::read_exact(child.stdout.as_mut().unwrap(), &mut [0]).unwrap();
        fs::write(left.join("server.pid"), child.id().to_string()).unwrap();
        // Another abandoned sandbox with the id of an unrelated process, which must not be killed.
        let other = left.with_file_name("holdfast-drill-fedcba9876543210");
        fs::create_dir(&other).unwrap();
        fs::write(other.join("lock"), b"").unwrap();
        fs::write(other.join("server.pid"), std::process::id().to_string()).unwrap();
        // `wait` would close the input, which ends the shell too.
        let input = child.stdin.take();
        let waiter = std::thread::spawn(move || child.wait().unwrap());
        drop(Sandbox::create(parent.path()).unwrap());
        drop(input);
        assert_eq!(waiter.join().unwrap().code(), None, "a signal ended it");
        assert!(!left.exists() && !other.exists());
    }
}
