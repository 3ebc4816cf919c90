//! Owner and permissions of new files.
//!
//! A service such as etcd runs as a user of its own, and an administrator works on its files as
//! root. A file that root makes therefore gets the owner of its directory, who could not read it
//! otherwise. If other users have no access to the directory, the directory's group gets the same
//! rights to the new file as it has to the directory.

use std::fs::{File, Metadata, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;

const ROOT: u32 = 0;
const GROUP: u32 = 0o070;
const GROUP_OF_A_FILE: u32 = 0o060;
const OTHERS: u32 = 0o007;
const STICKY: u32 = 0o1000;

/// Gives a file or directory that root has just made at `path` to the owner of its directory.
/// `made` is the open file, so that nobody can put another one in its place.
///
/// Does nothing if the file isn't root's, or if the file system has no owners.
pub fn give_to_directory_owner(made: &File, path: &Path) {
    let directory = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };
    let (Ok(own), Ok(directory)) = (made.metadata(), std::fs::metadata(directory)) else { return };
    let is_roots = (directory.uid(), directory.gid()) == (ROOT, ROOT);
    // Every user puts files into directories such as /tmp, so their owner means nothing.
    let is_shared = directory.mode() & STICKY != 0;
    if own.uid() != ROOT || is_roots || is_shared {
        return;
    }
    if fchown(made, Some(directory.uid()), Some(directory.gid())).is_ok() {
        let _ = made.set_permissions(Permissions::from_mode(mode(&own, directory.mode())));
    }
}

/// Gives a file the owner and the permissions of the one that it will replace.
///
/// # Errors
/// The permissions cannot be set. An owner that cannot be set is no error: only root may give
/// files away.
pub fn copy_ownership(made: &File, replaced: &Metadata) -> std::io::Result<()> {
    let own = made.metadata()?;
    if (own.uid(), own.gid()) != (replaced.uid(), replaced.gid()) {
        let _ = fchown(made, Some(replaced.uid()), Some(replaced.gid()));
    }
    made.set_permissions(Permissions::from_mode(replaced.mode() & 0o777))
}

fn mode(own: &Metadata, directory: u32) -> u32 {
    let group = if own.is_dir() { GROUP } else { GROUP_OF_A_FILE };
    let shared = if directory & OTHERS == 0 { directory & group } else { 0 };
    (own.mode() & 0o777) | shared
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::{self, DirBuilder};
    use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, chown};

    fn made(directory: &Path, is_directory: bool) -> Metadata {
        let path = directory.join("new");
        if is_directory {
            DirBuilder::new().mode(0o700).create(&path).unwrap();
        } else {
            let mut options = fs::OpenOptions::new();
            options.write(true).create_new(true).mode(0o600).open(&path).unwrap();
        }
        give_to_directory_owner(&File::open(&path).unwrap(), &path);
        fs::metadata(&path).unwrap()
    }

    #[test]
    #[ignore = "needs root"]
    fn files_made_by_root_belong_to_the_directory_owner() {
        for (directory_mode, file, directory) in [
            (0o700, 0o600, 0o700),
            (0o755, 0o600, 0o700),
            (0o770, 0o660, 0o770),
            (0o750, 0o640, 0o750),
        ] {
            for (is_directory, expected) in [(false, file), (true, directory)] {
                let folder = tempfile::tempdir().unwrap();
                chown(folder.path(), Some(12_345), Some(12_346)).unwrap();
                let permissions = Permissions::from_mode(directory_mode);
                fs::set_permissions(folder.path(), permissions).unwrap();
                let (made, around) =
                    (made(folder.path(), is_directory), fs::metadata(folder.path()).unwrap());
                assert_eq!((made.uid(), made.gid()), (around.uid(), around.gid()));
                assert_eq!(made.mode() & 0o777, expected, "in {directory_mode:o}");
            }
        }
    }
}
