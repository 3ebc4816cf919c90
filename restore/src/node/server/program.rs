//! The etcd program to start: an etcd binary, or the server in a Holdfast binary.
//!
//! The bundled server is always the running program, even if its file was replaced by a newer one.

use std::fmt;
use std::path::{Path, PathBuf};

/// The command that starts the server.
const COMMAND: &str = "server";
/// The running program, for the case that its file was replaced.
const OWN_IMAGE: &str = "/proc/self/exe";

/// A program that takes etcd's flags.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerProgram {
    file: PathBuf,
    is_holdfast: bool,
}

impl ServerProgram {
    /// The server in the running program, which must be a Holdfast binary.
    pub fn bundled() -> ServerProgram {
        let own = std::env::current_exe().ok().filter(|path| path.exists());
        ServerProgram::in_holdfast(own.unwrap_or_else(|| PathBuf::from(OWN_IMAGE)))
    }

    /// The server in a Holdfast binary.
    pub fn in_holdfast(file: impl Into<PathBuf>) -> ServerProgram {
        ServerProgram { file: file.into(), is_holdfast: true }
    }

    /// The given etcd binary, or else the bundled server.
    pub fn named_or_bundled(file: Option<&Path>) -> ServerProgram {
        file.map_or_else(ServerProgram::bundled, ServerProgram::from)
    }

    /// The file to run; a name without a slash is looked up in PATH.
    pub(crate) fn file(&self) -> &Path {
        &self.file
    }

    pub(crate) fn is_bundled(&self) -> bool {
        self.is_holdfast
    }

    /// The argument before etcd's flags.
    pub(super) fn command(&self) -> Option<&'static str> {
        self.is_holdfast.then_some(COMMAND)
    }
}

/// An etcd binary.
impl From<PathBuf> for ServerProgram {
    fn from(file: PathBuf) -> ServerProgram {
        ServerProgram { file, is_holdfast: false }
    }
}

/// An etcd binary.
impl From<&Path> for ServerProgram {
    fn from(file: &Path) -> ServerProgram {
        ServerProgram::from(file.to_owned())
    }
}

impl fmt::Display for ServerProgram {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.file.display().fmt(f)?;
        self.command().map_or(Ok(()), |command| write!(f, " {command}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bundled_server_is_the_running_program() {
        let bundled = ServerProgram::named_or_bundled(None);
        assert_eq!(bundled.file(), std::env::current_exe().unwrap());
        assert_eq!(
            (bundled.command(), bundled.to_string().ends_with(" server")),
            (Some(COMMAND), true)
        );
        let named = ServerProgram::named_or_bundled(Some(Path::new("etcd")));
        assert_eq!((named.command(), named.to_string()), (None, "etcd".to_owned()));
    }
}
