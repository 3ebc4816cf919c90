//! Finds the kind of an error by the types in its chain of causes, never by its text.
//!
//! `holdfast_agent::failure` knows the errors of vaults and of etcd. As there, each variant with
//! `#[error(transparent)]` is followed by hand.

use super::output;
use holdfast_agent::AgentError;
use holdfast_policies::outcome::Failure;
use holdfast_restore::browse::BrowseError;
use holdfast_restore::check::CheckError;
use holdfast_restore::drill::DrillError;
use holdfast_restore::export::ExportError;
use holdfast_restore::fetch::FetchError;
use holdfast_restore::grow::GrowError;
use holdfast_restore::objects::edits::EditError;
use holdfast_restore::objects::keys::KeyFileError;
use holdfast_restore::objects::search::SearchError;
use holdfast_restore::plan::PlanError;
use holdfast_restore::point::PointError;
use holdfast_restore::recover::RecoverError;
use holdfast_restore::restore::RestoreError;
use holdfast_restore::revert::RevertError;
use holdfast_restore::salvage::RescueError;
use holdfast_restore::select::SelectError;
use holdfast_restore::swap::SwapError;
use std::error::Error;
use std::io;

/// The kind that the outermost cause with a known type gives.
pub(super) fn kind_of(error: &anyhow::Error) -> Failure {
    // The chain lacks an error that came in a box.
    let boxed = error.downcast_ref::<Box<dyn Error + Send + Sync>>();
    let kind = error.chain().find_map(of_cause).or_else(|| of_cause(&**boxed?));
    kind.unwrap_or(Failure::Other)
}

/// An error of the same kind with another message. `change` gets the present one.
pub(super) fn reword(
    error: &anyhow::Error,
    change: impl FnOnce(String) -> String,
) -> anyhow::Error {
    kind_of(error).because(change(super::describe(error))).into()
}

fn of_cause(cause: &(dyn Error + 'static)) -> Option<Failure> {
    holdfast_agent::failure::of_cause(cause)
        .or_else(|| cause.downcast_ref().and_then(of_agent))
        .or_else(|| cause.is::<SelectError>().then_some(Failure::NotFound))
        .or_else(|| cause.is::<KeyFileError>().then_some(Failure::Configuration))
        .or_else(|| cause.downcast_ref().and_then(of_io))
        .or_else(|| cause.downcast_ref().and_then(of_export))
        .or_else(|| cause.downcast_ref().and_then(of_fetch))
        .or_else(|| cause.downcast_ref().and_then(of_browse))
        .or_else(|| cause.downcast_ref().and_then(of_point))
        .or_else(|| cause.downcast_ref().and_then(of_plan))
        .or_else(|| cause.downcast_ref().and_then(of_swap))
        .or_else(|| cause.downcast_ref().and_then(of_restore))
        .or_else(|| cause.downcast_ref().and_then(of_check))
        .or_else(|| cause.downcast_ref().and_then(of_drill))
        .or_else(|| cause.downcast_ref().and_then(of_revert))
        .or_else(|| cause.downcast_ref().and_then(of_search))
        .or_else(|| cause.downcast_ref().and_then(of_edit))
        .or_else(|| cause.downcast_ref().and_then(of_recover))
        .or_else(|| cause.downcast_ref().and_then(of_grow))
        .or_else(|| cause.downcast_ref().and_then(of_rescue))
}

fn of_agent(error: &AgentError) -> Option<Failure> {
    match error {
        AgentError::Job { kind, .. } => Some(*kind),
        AgentError::Refused(_) => Some(Failure::Refused),
        _ => None,
    }
}

fn of_io(error: &io::Error) -> Option<Failure> {
    let lost = output::stdout_failure().filter(|lost| lost.kind() == error.kind())?;
    Some(if lost.kind() == io::ErrorKind::BrokenPipe {
        Failure::BrokenPipe
    } else {
        Failure::Output
    })
}

fn of_export(error: &ExportError) -> Option<Failure> {
    matches!(error, ExportError::Exists(_) | ExportError::Place { .. }).then_some(Failure::Refused)
}

fn of_fetch(error: &FetchError) -> Option<Failure> {
    match error {
        FetchError::Snapshot(error) => of_cause(&**error),
        FetchError::Export(error) => of_export(error),
        FetchError::Scan(_) | FetchError::KeyTwice { .. } => Some(Failure::Damaged),
        _ => None,
    }
}

fn of_browse(error: &BrowseError) -> Option<Failure> {
    match error {
        BrowseError::Fetch(error) => of_fetch(error),
        BrowseError::Output(error) => of_io(error),
        BrowseError::Record { .. } => Some(Failure::Damaged),
        _ => None,
    }
}

fn of_point(error: &PointError) -> Option<Failure> {
    match error {
        PointError::Log(error) => of_cause(error),
        PointError::History(error) => of_browse(error),
        PointError::BeforeDeletion { source, .. } => of_point(source),
        PointError::Unreached { obstacle: Some(_), .. } => Some(Failure::Damaged),
        PointError::Select(_)
        | PointError::Unreached { .. }
        | PointError::NotDeleted(_)
        | PointError::NotDeletedInFile(_) => Some(Failure::NotFound),
    }
}

fn of_plan(error: &PlanError) -> Option<Failure> {
    (!matches!(error, PlanError::Entropy(_))).then_some(Failure::Refused)
}

fn of_swap(error: &SwapError) -> Option<Failure> {
    match error {
        SwapError::Running(_)
        | SwapError::Busy(_)
        | SwapError::NotOurs(_)
        | SwapError::Path { .. } => Some(Failure::Refused),
        SwapError::NothingToUndo(_) | SwapError::AsideGone { .. } => Some(Failure::NotFound),
        _ => None,
    }
}

fn of_restore(error: &RestoreError) -> Option<Failure> {
    match error {
        RestoreError::Fetch(error) => of_fetch(error),
        RestoreError::Swap(error) => of_swap(error),
        RestoreError::HashDiffers { .. } => Some(Failure::Damaged),
        _ => None,
    }
}

fn of_check(error: &CheckError) -> Option<Failure> {
    if let CheckError::Fetch(error) = error { of_fetch(error) } else { None }
}

fn of_drill(error: &DrillError) -> Option<Failure> {
    match error {
        DrillError::Keys(_) => Some(Failure::Configuration),
        DrillError::NoSnapshot(_) => Some(Failure::NotFound),
        _ => None,
    }
}

fn of_revert(error: &RevertError) -> Option<Failure> {
    match error {
        RevertError::Browse(error) => of_browse(error),
        RevertError::Point(error) => of_point(error),
        RevertError::Etcd(error) => of_cause(error),
        RevertError::Kubernetes(_) | RevertError::EndsTooEarly(_) => Some(Failure::Refused),
        RevertError::EndsTooLate(_) | RevertError::EndsInFuture(_) => Some(Failure::NotFound),
    }
}

fn of_search(error: &SearchError) -> Option<Failure> {
    match error {
        SearchError::Browse(error) => of_browse(error),
        SearchError::Point(error) => of_point(error),
        SearchError::Refused(_) => Some(Failure::Refused),
        SearchError::Unknown(_) => Some(Failure::NotFound),
        _ => None,
    }
}

fn of_edit(error: &EditError) -> Option<Failure> {
    match error {
        EditError::Browse(error) => of_browse(error),
        EditError::Point(error) => of_point(error),
        EditError::Read(_) => None,
        _ => Some(Failure::NotFound),
    }
}

fn of_recover(error: &RecoverError) -> Option<Failure> {
    match error {
        RecoverError::Refused(_) | RecoverError::Unfit(_) => Some(Failure::Refused),
        RecoverError::Failed(error) => of_cause(&**error),
        _ => None,
    }
}

fn of_grow(error: &GrowError) -> Option<Failure> {
    match error {
        GrowError::Client(error) => of_cause(error),
        GrowError::Wanted { .. } | GrowError::OtherLearner { .. } => Some(Failure::Refused),
        GrowError::Unhealthy { .. }
        | GrowError::Unreachable { .. }
        | GrowError::NotServing { .. } => Some(Failure::EtcdUnreachable),
        GrowError::HashDiffers { .. } => Some(Failure::Damaged),
        _ => None,
    }
}

fn of_rescue(error: &RescueError) -> Option<Failure> {
    match error {
        RescueError::Fetch(error) => of_fetch(error),
        RescueError::Export(error) => of_export(error),
        RescueError::InUse(_) => Some(Failure::Refused),
        RescueError::NoMember(_) => Some(Failure::NotFound),
        RescueError::Path { source, .. } => {
            (source.kind() == io::ErrorKind::NotFound).then_some(Failure::NotFound)
        }
        _ => None,
    }
}
