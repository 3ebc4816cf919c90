//! Brings a control-plane node back, from the vault and from what is left of its cluster.
//!
//! Each part may use those before it: [`contents`] reads the vault's state, [`decide`] is a pure
//! function of what was seen, `machine` calls programs and members, `files` works out the node's
//! files, and `look` asks the members. [`plan`] can be printed. Only [`execute`] changes the node,
//! with the restore, the swap and the growth of this crate.
//!
//! Every run looks again, so a run after a killed one finishes the work. The [`journal`] keeps what
//! was replaced, for [`undo`], and tells what the operator has corrected since. [`distribution`]
//! and [`memberless`] serve the nodes whose data is not ours to place.

pub mod contents;
pub mod decide;
pub mod execute;
mod files;
mod look;
mod machine;
pub mod plan;

pub use execute::{distribution, memberless, undo};
pub(crate) use files::api_server;
pub use files::{installation, journal, prepare};
pub use look::earlier::stored_node;
pub use look::{elsewhere, stopped, survey};
pub use machine::addresses::is_local_url;
pub use machine::probe::versions;
pub use machine::{leader, services};

use std::path::{Path, PathBuf};

/// Why a recovery stopped.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// What was found rules it out.
    #[error(transparent)]
    Refused(#[from] decide::Refusal),
    /// Something on this machine or in the vault is not as it must be.
    #[error("{0}")]
    Unfit(String),
    /// Another program has failed.
    #[error("`{command}` failed: {said}")]
    Program {
        /// Its command line.
        command: String,
        /// The end of its output.
        said: String,
    },
    /// A wait has ended in vain.
    #[error("waited in vain for {what}: {last}")]
    Late {
        /// What did not happen.
        what: String,
        /// What was last seen.
        last: String,
    },
    /// A unit or a pod ends whenever it is started.
    #[error("{what} keeps failing. The end of its log ({source_of_log}):\n{log}")]
    Failing {
        /// The unit or the pod.
        what: String,
        /// Where all of its log is.
        source_of_log: String,
        /// Indented lines, each with its line break.
        log: String,
    },
    /// A file operation failed.
    #[error("cannot {what} {path}: {source}")]
    Io {
        /// The operation.
        what: &'static str,
        /// The file.
        path: PathBuf,
        /// Why.
        source: std::io::Error,
    },
    /// The vault, a restore, a growth or a server has failed.
    #[error(transparent)]
    Failed(Box<dyn std::error::Error + Send + Sync>),
}

impl From<crate::read::fetch::FetchError> for RecoverError {
    fn from(error: crate::read::fetch::FetchError) -> RecoverError {
        failed(error)
    }
}

fn failed(error: impl std::error::Error + Send + Sync + 'static) -> RecoverError {
    RecoverError::Failed(Box::new(error))
}

fn cannot(what: &'static str, path: impl AsRef<Path>) -> impl Fn(std::io::Error) -> RecoverError {
    move |source| RecoverError::Io { what, path: path.as_ref().to_owned(), source }
}

#[cfg(test)]
mod tests;
