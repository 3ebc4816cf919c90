//! Finds the commit of a checkout.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// How many digits of the id are printed. Git's own abbreviation differs between clones.
const DIGITS: usize = 12;

/// A checkout's commit.
pub(crate) struct Commit {
    pub(crate) id: String,
    /// The files of which one changes with the commit.
    pub(crate) files: Vec<PathBuf>,
}

/// `None` unless `root` itself is a checkout: sources may be unpacked inside another one.
pub(crate) fn find(root: &Path, git: &str) -> Option<Commit> {
    let folder = root.join(".git");
    let ask = |words: &[&str]| {
        let output = Command::new(git).arg("--git-dir").arg(&folder).args(words).output().ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    let read = |name: &str| Some(fs::read_to_string(folder.join(name)).ok()?.trim().to_owned());
    // `cargo install --git` needs no git program.
    let id = ask(&["rev-parse", "--verify", "HEAD"]).or_else(|| {
        let head = read("HEAD")?;
        head.strip_prefix("ref: ").map_or(Some(head.clone()), read)
    })?;
    let id = id.get(..DIGITS).filter(|id| id.bytes().all(|byte| byte.is_ascii_hexdigit()))?;
    let files = ["HEAD", "logs/HEAD", "refs/heads", "reftable"].map(|name| {
        ask(&["rev-parse", "--git-path", name]).map_or_else(|| folder.join(name), PathBuf::from)
    });
    let files = files.into_iter().filter(|file| file.exists()).collect();
    Some(Commit { id: id.to_owned(), files })
}
