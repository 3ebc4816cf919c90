//! What a recovery says about a damaged member.

use std::fmt;

use holdfast_core::salvage::{Doubt, Verdict};
use holdfast_policies::outcome::{Caveat, Kind};

use super::survey::Survey;
use crate::recover::RecoverError;
use crate::recover::decide::Way;
use crate::salvage::Report;

/// What a salvage has found in this node's files. etcd must not start on them.
pub(crate) struct Damage {
    /// The first finding.
    pub(crate) cause: String,
    /// The revision that can be salvaged; 0: none.
    pub(crate) revision: i64,
    /// Whether that gives the member's state at this revision.
    pub(crate) is_consistent: bool,
    /// Whether it also proves that no write followed.
    is_exact: bool,
    /// The highest revision that the member may have served.
    pub(crate) highest: i64,
    /// The first keys whose values look damaged, as text.
    damaged_keys: Vec<String>,
}

impl Damage {
    pub(crate) fn of(report: &Report) -> Option<Damage> {
        let damaged = report.doubtful_keys.iter().filter(|(_, doubt)| *doubt == Doubt::Damaged);
        Some(Damage {
            cause: report.damage.first()?.clone(),
            revision: report.revision,
            is_consistent: report.is_consistent(),
            is_exact: report.verdict() == Verdict::Exact,
            damaged_keys: damaged.take(20).map(|(key, _)| key.escape_ascii().to_string()).collect(),
            highest: Some(report.highest_revision)
                .filter(|highest| *highest < i64::MAX)
                .unwrap_or(report.revision.saturating_add_unsigned(report.lost_entries)),
        })
    }

    fn caveat(&self, details: &str) -> Option<Caveat> {
        if !self.is_consistent {
            let text =
                format!("keys may be missing, outdated or damaged; before you go on, {details}");
            return Some(Caveat::new(Kind::SurvivorDamaged, text));
        }
        let text = format!("writes may have followed revision {}; {details}", self.revision);
        (!self.is_exact).then(|| Caveat::new(Kind::LaterWrites, text))
    }

    /// What remains to do on a node that has continued from the salvage.
    pub(crate) fn pending(&self) -> Option<String> {
        let keys = self.damaged_keys.join(", ");
        (!keys.is_empty())
            .then(|| format!("delete or rewrite the keys with damaged values: {keys}"))
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "is damaged ({}); ", self.cause)?;
        match self.revision {
            0 => f.write_str("nothing can be salvaged"),
            revision if self.is_consistent && self.highest > revision => {
                write!(f, "a salvage gives revision {revision}, without the writes after it")
            }
            revision if self.is_exact => write!(f, "a salvage gives revision {revision} exactly"),
            revision if self.is_consistent => {
                write!(f, "a salvage gives revision {revision}, and writes may have followed it")
            }
            revision => write!(f, "a salvage gives revision {revision} only in part"),
        }
    }
}

impl Survey {
    /// etcd may have started once more since the plan. Returns the revision.
    pub(crate) fn check_as_planned(&self, report: &Report) -> Result<i64, RecoverError> {
        let planned = self.situation.local.data().map_or(1, |data| data.revision);
        let stored = if self.request.keeps_survivor { 0 } else { self.contents.revision };
        let planned = planned.max(stored);
        if report.revision >= planned
            && (report.damage.is_empty() || report.is_consistent() || self.request.keeps_survivor)
        {
            return Ok(report.revision);
        }
        Err(RecoverError::Unfit(format!(
            "this node's files do not give revision {planned} exactly"
        )))
    }

    /// The caveat of a recovery that continues from a partial salvage.
    pub(crate) fn partial_salvage(&self, way: Way) -> Option<Caveat> {
        self.damage.as_ref().filter(|_| way == Way::Survivor)?.caveat(&self.salvage_advice())
    }

    pub(crate) fn salvage_advice(&self) -> String {
        format!("`holdfast salvage {}` has the details", self.place.data_dir.display())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_exact_salvage_is_continued_without_a_caveat() {
        let kind = |change: fn(&mut Report)| {
            let mut report = Report::default();
            (report.revision, report.damage) = (7, vec!["a file is damaged".to_owned()]);
            change(&mut report);
            Damage::of(&report).unwrap().caveat("").map(|caveat| caveat.kind())
        };
        assert_eq!(kind(|_| {}), None);
        assert_eq!(kind(|report| report.lost_entries = 1), Some(Kind::LaterWrites));
        assert_eq!(kind(|report| report.doubts.push(String::new())), Some(Kind::SurvivorDamaged));
    }
}
