//! Says whether a member would start on its files, with the checks of a start. Changes nothing.

use super::carry_out::check_log_reaches;
use super::decide::plan_restart;
use super::{BootstrapError, CarryOutError, MemberDirs, RestartPlan, SurveyError, survey};
use crate::wal::{self, LogDisk, LogStart};

/// Why a member does not start, by the step at which it stops.
#[derive(Debug, thiserror::Error)]
pub enum Obstacle {
    /// A file cannot be read.
    #[error(transparent)]
    Survey(#[from] SurveyError),
    /// The files do not belong together.
    #[error(transparent)]
    Decide(#[from] BootstrapError),
    /// The WAL does not continue the snapshot or the database.
    #[error(transparent)]
    CarryOut(#[from] CarryOutError),
}

impl Obstacle {
    /// Whether the files are at fault, and not the flags, the disk or a running member.
    pub fn is_damage(&self) -> bool {
        use {BootstrapError as Decide, CarryOutError as CarryOut, SurveyError as Survey};
        match self {
            Obstacle::Survey(Survey::Segments(error))
            | Obstacle::CarryOut(CarryOut::Open(error)) => {
                !matches!(error, wal::WalOpenError::Disk { .. })
            }
            Obstacle::Survey(error) => !matches!(error, Survey::Disk { .. } | Survey::Map(_)),
            Obstacle::CarryOut(error) => {
                !matches!(error, CarryOut::Disk { .. } | CarryOut::Write(_))
            }
            Obstacle::Decide(error) => matches!(
                error,
                Decide::NoReceivedDatabase { .. }
                    | Decide::NoSnapshot { .. }
                    | Decide::LogLost { .. }
            ),
        }
    }
}

/// How the member would restart; `None` if no member has used the directory. The records in its
/// database are not read.
///
/// # Errors
/// The first obstacle.
pub fn inspect<D: LogDisk>(disk: &D, dirs: &MemberDirs) -> Result<Option<RestartPlan>, Obstacle> {
    let Some(plan) = plan_restart(&survey(disk, dirs)?, dirs, &mut Vec::new())? else {
        return Ok(None);
    };
    let start = plan.snapshot.as_ref().map_or_else(LogStart::default, |snapshot| LogStart {
        index: snapshot.metadata.index,
        term: snapshot.metadata.term,
    });
    let last = wal::verify(disk, dirs.wal(), start).map_err(CarryOutError::from)?;
    check_log_reaches(plan.consistent_index, last)?;
    Ok(Some(plan))
}
