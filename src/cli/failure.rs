//! Finds the kind of an error by the types in its chain of causes, never by its text.

use holdfast_policies::outcome::{Failed, Failure, Refused};
use holdfast_vault::VaultError;
use std::error::Error;

/// The kind that the outermost cause with a known type gives.
pub(super) fn kind_of(error: &anyhow::Error) -> Failure {
    error.chain().find_map(of_cause).unwrap_or(Failure::Other)
}

/// An error of the same kind with another message. `change` gets the present one.
pub(super) fn reword(
    error: &anyhow::Error,
    change: impl FnOnce(String) -> String,
) -> anyhow::Error {
    kind_of(error).because(change(super::describe(error))).into()
}

fn of_cause(cause: &(dyn Error + 'static)) -> Option<Failure> {
    if let Some(failed) = cause.downcast_ref::<Failed>() {
        return Some(failed.kind);
    }
    if cause.is::<Refused>() {
        return Some(Failure::Refused);
    }
    match cause.downcast_ref::<VaultError>()? {
        VaultError::NoVault { .. } => Some(Failure::NoVault),
        _ => None,
    }
}
