//! What a recovery says about a damaged member, and when it leaves the choice to the operator.

use std::fmt;

use super::RecoverError;
use super::decide::Way;
use super::survey::Survey;
use crate::salvage::Report;

/// What a salvage has found in this node's files. etcd must not start on them.
pub(super) struct Damage {
    /// The first finding.
    pub(super) cause: String,
    /// The revision that can be salvaged; 0: none.
    pub(super) revision: i64,
    /// Whether that gives the member's state at this revision.
    pub(super) is_consistent: bool,
    /// The highest revision that the member may have served.
    pub(super) highest: i64,
    /// Whether its database is well-formed, so that little of it may be wrong.
    has_sound_pages: bool,
}

impl Damage {
    pub(super) fn of(report: &Report) -> Option<Damage> {
        Some(Damage {
            cause: report.damage.first()?.clone(),
            revision: report.revision,
            is_consistent: report.is_consistent(),
            has_sound_pages: report.has_sound_pages,
            highest: report.revision.saturating_add_unsigned(report.lost_entries),
        })
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "is damaged ({}); ", self.cause)?;
        match self.revision {
            0 => f.write_str("nothing can be salvaged"),
            revision if self.is_consistent => {
                write!(f, "a salvage gives revision {revision} exactly")
            }
            revision => write!(f, "a salvage gives revision {revision} only in part"),
        }
    }
}

impl Survey {
    /// etcd may have started once more since the plan. Returns the revision.
    pub(super) fn check_as_planned(&self, report: &Report) -> Result<i64, RecoverError> {
        let planned = self.situation.local.data().map_or(1, |data| data.revision);
        if report.revision >= planned
            && (report.damage.is_empty() || report.is_consistent() || self.request.keeps_survivor)
        {
            return Ok(report.revision);
        }
        Err(RecoverError::Unfit(format!(
            "this node's files do not give revision {planned} exactly"
        )))
    }

    /// Warns of a partial salvage, and of a restore that gives up a damaged member's later writes.
    /// Only a vault replaces a broken database without a choice.
    pub(super) fn check_damage(&self, way: Way) -> Result<Option<String>, RecoverError> {
        let Some(damage) = &self.damage else { return Ok(None) };
        let (origin, stored) = (self.node.prepared.origin, self.contents.revision);
        let details =
            format!("`holdfast salvage {}` has the details", self.place.data_dir.display());
        if way == Way::Restore && !self.request.has_moment && damage.revision > stored {
            let choice = format!(
                "this node's member {damage}, which is later than the {origin}'s. {details}. \
                 Choose: --survivor continues from the salvage; --revision {stored} restores the \
                 {origin}'s data"
            );
            let must_choose = self.request.is_of_file() || damage.has_sound_pages;
            return if must_choose { Err(RecoverError::Unfit(choice)) } else { Ok(Some(choice)) };
        }
        let is_partial = way == Way::Survivor && !damage.is_consistent;
        Ok(is_partial.then(|| format!("keys may be missing, outdated or damaged; {details}")))
    }
}
