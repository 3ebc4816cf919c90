//! Finds the directory that an address refers to.
//!
//! On the command line, a relative path begins in the working directory; in a configuration file,
//! in the folder of that file. A folder that is named
//! like a shell variable is never created.

use super::{Address, PathContext, StoreError};
use crate::store::ownership;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};

/// Parses an address from the command line or the environment.
///
/// # Errors
/// `Configuration`.
pub fn from_argument(text: &OsStr) -> Result<Address, StoreError> {
    from_config(text, Path::new(""))
}

/// Parses an address from a configuration file in `folder`.
///
/// # Errors
/// `Configuration`.
pub fn from_config(text: &OsStr, folder: &Path) -> Result<Address, StoreError> {
    let folder = &std::env::current_dir().unwrap_or_default().join(folder);
    match Address::parse(text, &PathContext { folder, home: &home })? {
        Address::Local(path) if !path.is_absolute() => {
            let detail = "the working directory does not exist: write the absolute path".to_owned();
            Err(StoreError::Configuration { detail })
        }
        address => Ok(address),
    }
}

/// The home directory of a user. An empty name is the user that runs this process.
fn home(user: &str) -> Option<PathBuf> {
    if user.is_empty() {
        return std::env::home_dir().filter(|home| home.is_absolute());
    }
    Some(nix::unistd::User::from_name(user).ok()??.dir).filter(|home| home.is_absolute())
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
    fn only_a_known_user_has_a_home_directory() {
        assert!(home("root").is_some() && home("no such user").is_none());
    }
}
