//! Makes keys in a running etcd what they were in a state of the vault.
//!
//! A [`Plan`] compares that state with etcd's at one revision. A [`Cover`] says whether the vault
//! holds what the plan replaces, and [`write()`] needs a permit. Afterwards the keys
//! are compared again, and only that comparison says whether etcd has the wanted state.
//!
//! Nothing is kept between runs: a second run plans what the first one has left.

mod cover;
pub mod deleted;
mod live;
mod plan;
mod write;

pub use cover::{Cover, newest_point, wait_for_log};
pub use plan::{Action, Extent, Plan, Step};
pub use write::{Written, write};

use holdfast_api::client::ClientError;

use crate::read::browse::BrowseError;
use crate::read::point::PointError;
use crate::support::shell::{shell_line, shell_word};

/// Why keys cannot be reverted.
#[derive(Debug, thiserror::Error)]
pub enum RevertError {
    /// The vault or a temporary file cannot be read.
    #[error(transparent)]
    Browse(#[from] BrowseError),
    /// The vault's newest state cannot be found.
    #[error(transparent)]
    Point(#[from] PointError),
    /// etcd does not answer, or refuses.
    #[error(transparent)]
    Etcd(#[from] ClientError),
    /// The range has this key of Kubernetes.
    #[error(
        "{} belongs to Kubernetes, and a write past its API server does harm. Use `holdfast kube \
         undelete` or `holdfast kube revert`",
        .0.escape_ascii()
    )]
    Kubernetes(Vec<u8>),
}

/// The command that reverts a key or a prefix.
pub fn command_line(key: &[u8], flags: &[String]) -> String {
    let (flags, word) = (shell_line(flags), shell_word(key));
    match key.starts_with(b"-") {
        true => format!("holdfast revert {flags} -- {word}"),
        false => format!("holdfast revert {word} {flags}"),
    }
}

/// Whether etcd has refused a call with this text. Its messages are part of its API.
fn is_refusal(error: &ClientError, text: &str) -> bool {
    matches!(error, ClientError::Call { status, .. } if status.message().contains(text))
}
