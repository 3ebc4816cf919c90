//! Why a command has not succeeded.

use std::fmt::Display;

use serde::{Deserialize, Serialize};

/// The field `kind` in JSON. Scripts depend on these names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Failure {
    /// The command line is wrong or incomplete.
    Usage,
    /// A configuration or key file cannot be read, or is wrong.
    Configuration,
    /// The address has no vault.
    NoVault,
    /// The keys do not open the vault.
    WrongKey,
    /// The store gives no answer, or denies access.
    StoreUnreachable,
    /// etcd gives no answer, or denies access.
    EtcdUnreachable,
    /// Stored data is lost or damaged.
    Damaged,
    /// There is no such key, snapshot, revision or object.
    NotFound,
    /// The command has changed nothing, because that could do harm or the user said no.
    Refused,
    /// There is a result, and its caveats say what it lacks.
    Shortfall,
    /// A comparison has found differences.
    Differences,
    /// `salvage` has found no data.
    NothingToSave,
    /// The result could not be written.
    Output,
    /// The reader of the result has closed the pipe.
    BrokenPipe,
    /// Anything else.
    #[serde(other)]
    Other,
}

/// An error whose kind is known where it is raised.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Failed {
    /// Its kind.
    pub kind: Failure,
    message: String,
}

impl Failure {
    /// An error of this kind.
    pub fn because(self, message: impl Display) -> Failed {
        Failed { kind: self, message: message.to_string() }
    }
}
