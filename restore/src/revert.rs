//! Makes keys in a running etcd what they were in a state of the vault.
//!
//! A [`Plan`] compares that state with etcd's at one revision. A [`Cover`] says whether the vault
//! holds what the plan replaces, and [`write()`] needs a permit. Afterwards the keys
//! are compared again, and only that comparison says whether etcd has the wanted state.
//!
//! With the end of an event in its [`Scope`], a plan has only the keys that the event has written.
//! Every printed command has that end.
//!
//! Nothing is kept between runs: a second run plans what the first one has left.

mod cover;
pub mod deleted;
mod event;
mod live;
mod plan;
mod scope;
mod write;

pub use cover::{Cover, newest_point, wait_for_log};
pub use plan::{Action, Plan, Step, can_end_at};
pub use scope::{Extent, Scope};
pub use write::{Written, write};

use holdfast_api::client::ClientError;

use crate::read::browse::BrowseError;
use crate::read::point::PointError;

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
    /// The event ends in this revision, before it has begun.
    #[error("--through {0} must be above the revision to go back to")]
    EndsTooEarly(i64),
    /// The event ends in this revision, which is newer than the vault.
    #[error("the vault does not have revision {0} yet; run `holdfast backup`")]
    EndsTooLate(i64),
    /// The event ends in this revision, which is newer than etcd.
    #[error("--through {0} is above etcd's present revision")]
    EndsInFuture(i64),
}

/// Whether etcd has refused a call with this text. Its messages are part of its API.
fn is_refusal(error: &ClientError, text: &str) -> bool {
    matches!(error, ClientError::Call { status, .. } if status.message().contains(text))
}
