//! SELinux labels. A pod may use only files with a label for containers, and a directory that is
//! built beside another does not inherit that one's.

use std::path::Path;

use rustix::fs::{XattrFlags, getxattr, lgetxattr, lsetxattr};

const ATTRIBUTE: &str = "security.selinux";
/// A label with many categories is long.
const MAX_BYTES: usize = 4096;

/// Gives `path` and all below it the label of `model`, if that has one. A failure stops nothing,
/// because the label that the files have may do.
pub(crate) fn copy(model: &Path, path: &Path) {
    if let Some(Err(error)) = of(model).map(|label| set(path, &label)) {
        tracing::info!(%error, path = %path.display(), "cannot copy the SELinux label");
    }
}

/// The label of a path, if it has one.
pub(crate) fn of(path: &Path) -> Option<Vec<u8>> {
    let mut label = [0; MAX_BYTES];
    let length = getxattr(path, ATTRIBUTE, &mut label).ok()?;
    Some(label[..length].to_vec())
}

fn set(path: &Path, label: &[u8]) -> std::io::Result<()> {
    let mut own = [0; MAX_BYTES];
    if !lgetxattr(path, ATTRIBUTE, &mut own).is_ok_and(|length| own[..length] == *label) {
        lsetxattr(path, ATTRIBUTE, label, XattrFlags::empty())?;
    }
    if path.symlink_metadata()?.is_dir() {
        std::fs::read_dir(path)?.try_for_each(|entry| set(&entry?.path(), label))?;
    }
    Ok(())
}

/// The label of a path, after it has got `new`. `None` if only root may set one, or a policy.
#[cfg(test)]
pub(crate) fn text_of(path: &Path, new: Option<&str>) -> Option<String> {
    new.map(|label| set(path, label.as_bytes())).transpose().ok()?;
    let mut label = [0; MAX_BYTES];
    let length = lgetxattr(path, ATTRIBUTE, &mut label).ok()?;
    Some(String::from_utf8_lossy(&label[..length]).trim_end_matches('\0').to_owned())
}
