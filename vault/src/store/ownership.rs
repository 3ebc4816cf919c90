//! New files and folders get the owner of the folder that they are in.
//!
//! Services run as their own users, and administrators sometimes run the same program as root. The
//! service must still be able to read and replace the files that root created.
//!
//! Owner and permissions are changed through the open handle, so somebody with write access to the
//! folder cannot redirect the change to another file. A folder with the sticky bit, such as /tmp,
//! is shared by all users: its files keep their owner. It is no error if the system refuses a
//! change of owner (no rights, an NFS share with root squash, a file system without owners).

use rustix::fs::OFlags;
use std::fs::{DirBuilder, File, Metadata, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::Path;

/// The sticky bit: only a file's owner may replace it.
const STICKY: u32 = 0o1000;

/// Gives `file`, just created in `folder`, the folder's owner, group and permissions.
///
/// # Errors
/// Errors of reading the folder or the file. A refused change is not an error.
pub fn adopt(file: &File, folder: &Path) -> io::Result<()> {
    if let Some(folder) = adopt_owner(file, folder)? {
        let is_folder = file.metadata()?.is_dir();
        // The setgid bit makes new files inherit a folder's group; on a file it means something
        // else.
        let mode = folder.mode() & if is_folder { 0o2777 } else { 0o666 };
        allowed(file.set_permissions(Permissions::from_mode(mode)))?;
    }
    Ok(())
}

/// Gives `file`, just created in `folder`, the folder's owner and group, but keeps its permissions:
/// for files with a cluster's unencrypted data. Returns the folder's metadata, or `None` for a
/// folder with the sticky bit.
///
/// # Errors
/// As [`adopt`].
pub fn adopt_owner(file: &File, folder: &Path) -> io::Result<Option<Metadata>> {
    let folder = match folder.as_os_str().is_empty() {
        true => std::fs::metadata(".")?,
        false => std::fs::metadata(folder)?,
    };
    if folder.mode() & STICKY != 0 {
        return Ok(None);
    }
    let now = file.metadata()?;
    if now.gid() != folder.gid() {
        // Separate from the change of owner: a user may give a file to one of his groups, but not
        // to another user.
        allowed(fchown(file, None, Some(folder.gid())))?;
    }
    if now.uid() != folder.uid() {
        allowed(fchown(file, Some(folder.uid()), None))?;
    }
    Ok(Some(folder))
}

/// Creates the folder `path` and its missing parents, each with the owner and permissions of its
/// parent, and syncs the folders whose entries changed.
///
/// # Errors
/// The system's.
pub(crate) fn create_folders(path: &Path) -> io::Result<()> {
    create(path, 0o777, adopt)
}

/// Like [`create_folders`], but fails if the parent is missing.
pub(super) fn create_folder(path: &Path) -> io::Result<()> {
    create_in_parent(path, 0o777, adopt)
}

/// The same for private data: mode 0700, with the owner of the parent folder.
///
/// # Errors
/// The system's.
pub fn create_private_folders(path: &Path) -> io::Result<()> {
    create(path, 0o700, |folder, above| adopt_owner(folder, above).map(|_| ()))
}

/// Gives a new folder the owner of its parent.
type Adopt = fn(&File, &Path) -> io::Result<()>;

fn create(path: &Path, mode: u32, adopt: Adopt) -> io::Result<()> {
    if path.as_os_str().is_empty() || path.is_dir() {
        return Ok(());
    }
    create(path.parent().unwrap_or(Path::new("")), mode, adopt)?;
    create_in_parent(path, mode, adopt)
}

fn create_in_parent(path: &Path, mode: u32, adopt: Adopt) -> io::Result<()> {
    let parent = path.parent().unwrap_or(Path::new(""));
    match DirBuilder::new().mode(mode).create(path) {
        // Another process created it meanwhile and sets its owner.
        Err(error) if error.kind() == ErrorKind::AlreadyExists && path.is_dir() => return Ok(()),
        made => made?,
    }
    // Don't follow a symbolic link that replaced the folder meanwhile.
    let flags = (OFlags::NOFOLLOW | OFlags::DIRECTORY).bits().cast_signed();
    let folder = File::options().read(true).custom_flags(flags).open(path)?;
    adopt(&folder, parent)?;
    let above = if parent.as_os_str().is_empty() { Path::new(".") } else { parent };
    File::open(above)?.sync_all()
}

/// Ignores that the system refuses a change.
fn allowed(changed: io::Result<()>) -> io::Result<()> {
    match changed {
        Err(error) if is_refusal(&error) => {
            tracing::debug!(%error, "cannot change owner or permissions of a new file");
            Ok(())
        }
        other => other,
    }
}

fn is_refusal(error: &io::Error) -> bool {
    // An owner that has no number in this user namespace gives EINVAL.
    use ErrorKind as K;
    matches!(error.kind(), K::PermissionDenied | K::Unsupported | K::InvalidInput)
}

/// Replaces a file as a whole, through `NAME.new`. It is on disk when this returns, has the
/// folder's owner, and nobody else can read it.
///
/// # Errors
/// The system's. The file is unchanged then.
pub fn replace_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let folder = &std::path::absolute(path)?.with_file_name("");
    let name = path.file_name().unwrap_or_default();
    // With a fixed name, interrupted calls leave only one file. It may belong to another user.
    let _ = std::fs::remove_file(folder.join(format!("{}.new", name.display())));
    let mut builder = tempfile::Builder::new();
    let mut file = builder.prefix(name).rand_bytes(0).suffix(".new").tempfile_in(folder)?;
    adopt_owner(file.as_file(), folder)?;
    file.write_all(bytes)?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    File::open(folder)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::chown;

    fn folder(mode: u32) -> tempfile::TempDir {
        let folder = tempfile::tempdir().unwrap();
        std::fs::set_permissions(folder.path(), Permissions::from_mode(mode)).unwrap();
        folder
    }

    #[test]
    #[ignore = "needs root"]
    fn what_root_makes_belongs_to_the_folders_owner_unless_that_is_sticky() {
        let stranger = (12_345, 23_456);
        for (mode, expected) in [(0o750, stranger), (0o2770, stranger), (0o1777, (0, 0))] {
            let folder = folder(mode);
            let folder = folder.path();
            chown(folder, Some(stranger.0), Some(stranger.1)).unwrap();
            adopt(&File::create(folder.join("shared")).unwrap(), folder).unwrap();
            adopt_owner(&File::create(folder.join("private")).unwrap(), folder).unwrap();
            create_folders(&folder.join("a/b/c")).unwrap();
            for name in ["shared", "private", "a", "a/b", "a/b/c"] {
                let found = std::fs::metadata(folder.join(name)).unwrap();
                assert_eq!((found.uid(), found.gid()), expected, "{name} in {mode:o}");
            }
        }
    }

    #[test]
    fn new_files_inherit_permissions() {
        for (mode, expected) in [(0o700, 0o600), (0o750, 0o640), (0o2775, 0o664)] {
            let folder = folder(mode);
            let file = File::create(folder.path().join("new")).unwrap();
            file.set_permissions(Permissions::from_mode(0o400)).unwrap();
            adopt(&file, folder.path()).unwrap();
            assert_eq!(file.metadata().unwrap().mode() & 0o7777, expected);
        }
    }

    #[test]
    fn adopt_owner_keeps_the_permissions() {
        let folder = folder(0o755);
        let file = File::create(folder.path().join("new")).unwrap();
        file.set_permissions(Permissions::from_mode(0o600)).unwrap();
        adopt_owner(&file, folder.path()).unwrap();
        assert_eq!(file.metadata().unwrap().mode() & 0o7777, 0o600);
    }

    #[test]
    fn files_in_a_sticky_folder_keep_their_permissions() {
        let folder = folder(0o1777);
        let file = File::create(folder.path().join("new")).unwrap();
        let before = file.metadata().unwrap();
        adopt(&file, folder.path()).unwrap();
        assert_eq!(file.metadata().unwrap().mode(), before.mode());
    }

    #[test]
    fn new_folders_inherit_permissions() {
        let folder = folder(0o2770);
        let meta = std::fs::metadata(folder.path()).unwrap();
        let deep = folder.path().join("a/b/c");
        create_folders(&deep).unwrap();
        create_folders(&deep).unwrap();
        for name in ["a", "a/b", "a/b/c"] {
            let found = std::fs::metadata(folder.path().join(name)).unwrap();
            assert_eq!(found.mode(), meta.mode(), "{name}");
        }
        std::fs::write(folder.path().join("file"), "").unwrap();
        assert!(create_folders(&folder.path().join("file/below")).is_err());
    }
}
