//! Finds the directory that an address refers to.
//!
//! On the command line, a relative path begins in the working directory; in a configuration file,
//! in the folder of that file. Earlier versions read some addresses differently (relative to the
//! working directory, or `~` as a folder name). A vault in such a place is still found, with a
//! warning. A folder that is named like a shell variable is never created.

use super::{Address, PathContext, StoreError};
use crate::format::ROOT_NAME;
use crate::store::ownership;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::sync::Once;

/// Parses an address from the command line or the environment.
///
/// # Errors
/// `Configuration`.
pub fn from_argument(text: &OsStr) -> Result<Address, StoreError> {
    let working = std::env::current_dir().unwrap_or_default();
    find(text, &working, &working)
}

/// Parses an address from a configuration file in `folder`.
///
/// # Errors
/// `Configuration`.
pub fn from_config(text: &OsStr, folder: &Path) -> Result<Address, StoreError> {
    let working = std::env::current_dir().unwrap_or_default();
    find(text, &working.join(folder), &working)
}

fn find(text: &OsStr, folder: &Path, working: &Path) -> Result<Address, StoreError> {
    static WARNED: Once = Once::new();
    let address = Address::parse(text, &PathContext { folder, home: &home })?;
    let Address::Local(path) = &address else { return Ok(address) };
    if !path.is_absolute() {
        let detail = "the working directory does not exist: write the absolute path".to_owned();
        return Err(StoreError::Configuration { detail });
    }
    // A URL has always had the same meaning, and no folder name begins like one.
    let before = working.join(text);
    if before == *path || contains_vault(path) || !contains_vault(&before) {
        return Ok(address);
    }
    let before = Address::Local(before.components().collect());
    WARNED.call_once(|| {
        tracing::warn!(
            "there is no vault at {address}, but there is one at {before}, where earlier versions \
             looked for it. Using that one; write {before} as the address"
        );
    });
    Ok(before)
}

fn contains_vault(path: &Path) -> bool {
    path.join(ROOT_NAME).is_file() || path.join("c").is_dir()
}

/// The home directory of a user. An empty name is the user that runs this process.
fn home(user: &str) -> Option<PathBuf> {
    if user.is_empty() {
        return std::env::home_dir().filter(|home| home.is_absolute());
    }
    home_in(&std::fs::read_to_string("/etc/passwd").ok()?, user)
}

/// Reads the sixth field of a user's line in passwd(5).
fn home_in(users: &str, user: &str) -> Option<PathBuf> {
    let line = users.lines().find(|line| line.split(':').next() == Some(user))?;
    line.split(':').nth(5).filter(|home| home.starts_with('/')).map(PathBuf::from)
}

/// The canonical path of the directory `path`, which is created if `create` is set.
pub(super) fn directory(path: &Path, create: bool) -> Result<PathBuf, StoreError> {
    let wrong = |detail: String| StoreError::Configuration {
        detail: format!("directory {}: {detail}", path.display()),
    };
    let hint = variable(path).map(|name| {
        format!(
            "{name} is not replaced here: write its value (or create the folder first, if it is \
             really named so)"
        )
    });
    if create && !path.exists() {
        if let Some(hint) = hint {
            return Err(wrong(hint));
        }
        ownership::create_folders(path).map_err(|error| wrong(error.to_string()))?;
    }
    match std::fs::canonicalize(path) {
        Ok(found) if found.is_dir() => Ok(found),
        Ok(_) => Err(wrong("it is a file".to_owned())),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Err(hint
            .map_or_else(|| StoreError::NoDirectory { path: path.display().to_string() }, wrong)),
        Err(error) => Err(wrong(error.to_string())),
    }
}

/// The variable that a shell would have replaced: `$NAME` or `${NAME}`.
fn variable(path: &Path) -> Option<String> {
    let text = path.to_str()?;
    let (_, behind) = text.split_once('$')?;
    let is_name = |one: char| one.is_ascii_alphanumeric() || one == '_';
    let name = behind.strip_prefix('{').unwrap_or(behind);
    let name = name.split(|one| !is_name(one)).next()?;
    let starts = name.starts_with(|one: char| one.is_ascii_alphabetic() || one == '_');
    starts.then(|| format!("${name}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn make_vault(folder: &Path) {
        std::fs::create_dir_all(folder).unwrap();
        std::fs::write(folder.join(ROOT_NAME), "").unwrap();
    }

    #[test]
    fn configured_paths_are_relative_to_the_file_and_old_vaults_are_found() {
        let place = tempfile::tempdir().unwrap();
        let (etc, working) = (place.path().join("etc"), place.path().join("work"));
        let find = |text: &str| match super::find(text.as_ref(), &etc, &working).unwrap() {
            Address::Local(path) => path,
            other => panic!("{other}"),
        };
        assert_eq!(find("vault"), etc.join("vault"));
        make_vault(&working.join("vault"));
        assert_eq!(find("vault"), working.join("vault"), "the only vault");
        make_vault(&etc.join("vault"));
        assert_eq!(find("vault"), etc.join("vault"));
        // Earlier versions read the tilde as a folder name.
        make_vault(&working.join("~/a backup 5%"));
        assert_eq!(find("~/a backup 5%"), working.join("~/a backup 5%"));
        let absolute = place.path().join("elsewhere");
        assert_eq!(find(absolute.to_str().unwrap()), absolute);
    }

    #[test]
    fn a_folder_named_like_a_shell_variable_is_not_created() {
        let place = tempfile::tempdir().unwrap();
        for name in ["$HOME/backup", "${CLUSTER}", "etcd-$NODE"] {
            let path = place.path().join(name);
            for create in [true, false] {
                let why = directory(&path, create).unwrap_err().to_string();
                assert!(why.contains("is not replaced here"), "{name}: {why}");
            }
            std::fs::create_dir_all(&path).unwrap();
            assert!(directory(&path, true).is_ok(), "{name} is there");
        }
        assert!(directory(&place.path().join("100$"), true).is_ok());
        assert!(directory(&place.path().join("US$5"), true).is_ok());
    }

    #[test]
    fn home_directories_are_read_from_passwd() {
        let users = "root:x:0:0:root:/root:/bin/sh\netcd:x:7:7:,,:/var/lib/etcd:/bin/false\nno:x\n";
        assert_eq!(home_in(users, "etcd"), Some(PathBuf::from("/var/lib/etcd")));
        assert_eq!((home_in(users, "no"), home_in(users, "etc")), (None, None));
    }
}
