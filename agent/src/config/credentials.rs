//! Where the settings of stores come from: the variables of the process, and a file such as
//! `agent.env` beside the configuration, which systemd reads for the agent's unit.
//!
//! The `AWS_…` variables of `agent.env` count only if the process has none of its own, and likewise
//! for the other services. A file that a flag names comes first. The file is read again while a
//! store is in use, and then counts as missing if it cannot be read.

use holdfast_policies::document::{read_text, read_variables};
use holdfast_vault::store::Environment;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use zeroize::Zeroizing;

/// The file's name.
pub const FILE: &str = "agent.env";
/// The largest file that is read.
const MAX_BYTES: usize = 64 << 10;

/// The source of the settings of stores. The default: the process alone.
#[derive(Debug, Clone, Default)]
pub struct Credentials {
    file: Option<PathBuf>,
    /// What the file had when the process began; `None`: a flag names the file.
    at_start: Option<Environment>,
    /// The settings in use, which name the same servers as the first ones, and whether newer ones
    /// were refused for naming others.
    in_force: Arc<Mutex<(Environment, bool)>>,
}

/// The file that a flag names is of no use.
#[derive(Debug, thiserror::Error)]
#[error("{}: cannot read the store's credentials: {reason}", path.display())]
pub struct CredentialsError {
    path: PathBuf,
    reason: String,
}

impl Credentials {
    /// The credentials for a configuration file in `folder`.
    pub fn beside(folder: &Path) -> Credentials {
        let file = folder.join(FILE);
        Credentials {
            at_start: Some(read(&file).unwrap_or_default()),
            file: Some(file),
            ..Credentials::default()
        }
    }

    /// The credentials in a file that the user has named.
    ///
    /// # Errors
    /// It cannot be read, or has no setting of a store.
    pub fn named(path: &Path) -> Result<Credentials, CredentialsError> {
        let wrong = |reason: String| CredentialsError { path: path.to_owned(), reason };
        if !path.metadata().map_err(|error| wrong(error.to_string()))?.is_file() {
            return Err(wrong("this is not a regular file".to_owned()));
        }
        if read(path).map_err(|error| wrong(error.to_string()))?.is_empty() {
            return Err(wrong("it has no line such as AWS_ACCESS_KEY_ID=…, AZURE_STORAGE_KEY=… or GOOGLE_APPLICATION_CREDENTIALS=…".to_owned()));
        }
        Ok(Credentials { file: Some(path.to_owned()), ..Credentials::default() })
    }

    /// A copy that may take settings with other servers, for a reload.
    #[must_use]
    pub(crate) fn with_new_servers(&self) -> Credentials {
        Credentials { in_force: Arc::default(), ..self.clone() }
    }

    /// The settings as they are now, unless they name other servers than at first: all stores that
    /// a process opens must be the same ones.
    pub fn environment(&self) -> Environment {
        let (now, mut in_force) =
            (self.read(), self.in_force.lock().unwrap_or_else(PoisonError::into_inner));
        if in_force.0.is_empty() || in_force.0.has_servers_of(&now) {
            *in_force = (now, false);
        } else if !std::mem::replace(&mut in_force.1, true) {
            tracing::warn!(
                "The store's settings name another server; the old ones stay until a reload."
            );
        }
        in_force.0.clone()
    }

    fn read(&self) -> Environment {
        let now = self.file.as_deref().and_then(|file| read(file).ok()).unwrap_or_default();
        match &self.at_start {
            Some(at_start) => Environment::of_process().following(at_start, now),
            None => now.or(Environment::of_process()),
        }
    }
}

fn read(path: &Path) -> io::Result<Environment> {
    let mut bytes = Zeroizing::new(Vec::with_capacity(MAX_BYTES + 2));
    File::open(path)?.take(MAX_BYTES as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > MAX_BYTES {
        return Err(io::Error::other("it is larger than 64 KiB"));
    }
    let text = read_text(&bytes).map_err(|it| io::Error::other(it.to_string()))?;
    Ok(Environment::new(read_variables(&text), None))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_read_as_systemd_and_a_shell_read_them() {
        let text = "\u{feff}# S3\r\nAWS_REGION = eu-1\r\n; AWS_A=1\nexport AWS_SECRET_ACCESS_KEY=\"a=b'c\"\n\nx\n";
        let expected = [("AWS_REGION", "eu-1"), ("AWS_SECRET_ACCESS_KEY", "a=b'c")];
        let expected = expected.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(read_variables(text), expected);
    }

    #[test]
    fn only_a_reload_takes_another_server() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let write =
            |host| std::fs::write(&file, format!("AWS_ENDPOINT_URL=http://{host}\n")).unwrap();
        write("a");
        let credentials = Credentials::named(file.path()).unwrap();
        let first = credentials.environment();
        write("b");
        assert!(credentials.environment().has_servers_of(&first));
        assert!(!credentials.with_new_servers().environment().has_servers_of(&first));
    }

    #[test]
    fn a_missing_file_is_an_error_only_if_it_was_named() {
        assert!(Credentials::beside(Path::new("/nowhere")).at_start.unwrap().is_empty());
        assert!(Credentials::named(Path::new("/nowhere/agent.env")).is_err());
    }
}
