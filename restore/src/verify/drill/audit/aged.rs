//! An audit with the age of the data that each of its drills has restored.

use std::ops::Deref;

use serde::{Serialize, Serializer};

use super::{Audit, Day, DrillResult, PastDrill, Period};
use crate::support::text;
use crate::verify::drill::DataAge;

/// The drills of a period, each with the age of its data. [`Audit`] and [`PastDrill`] are released
/// types that take no further field.
#[doc(hidden)]
#[derive(Debug, Clone)]
pub struct AgedAudit {
    pub(super) audit: Audit,
    /// One for each drill; `None`: it is not known.
    pub(super) ages: Vec<Option<DataAge>>,
}

impl AgedAudit {
    /// The drills with the ages of their data, oldest first.
    pub fn aged_drills(&self) -> Vec<(&PastDrill, Option<DataAge>)> {
        self.audit.drills.iter().zip(self.ages.iter().copied()).collect()
    }

    /// Leaves out the texts of failures, which can name keys and objects.
    #[must_use]
    pub fn without_names(self) -> AgedAudit {
        AgedAudit { audit: self.audit.without_names(), ..self }
    }

    /// The oldest data that a drill of the newest state has restored, and how many drills restored
    /// overdue data or data of an unknown age. Failed drills do not count.
    pub fn age_summary(&self) -> Option<String> {
        let mut drills = self.aged_drills();
        drills.retain(|(drill, _)| drill.result != DrillResult::Failed);
        let overdue = drills.iter().filter(|(_, age)| age.is_some_and(|age| age.is_overdue()));
        let overdue = overdue.count();
        drills.retain(|(drill, _)| !drill.is_of_older_state);
        let unknown = drills.iter().filter(|(_, age)| age.is_none()).count();
        let oldest = drills.iter().filter_map(|(_, age)| *age).max_by_key(|age| age.ms);
        let mut parts = Vec::from_iter(oldest.map(|age| format!("oldest {age}")));
        for (count, words) in [(overdue, "overdue in"), (unknown, "not known for")] {
            parts.extend((count > 0).then(|| format!("{words} {}", text::count(count, "drill"))));
        }
        (!parts.is_empty()).then(|| parts.join(", "))
    }
}

impl Deref for AgedAudit {
    type Target = Audit;

    fn deref(&self) -> &Audit {
        &self.audit
    }
}

impl From<Audit> for AgedAudit {
    /// No age is known.
    fn from(audit: Audit) -> AgedAudit {
        AgedAudit { ages: vec![None; audit.drills.len()], audit }
    }
}

/// The JSON of an [`Audit`], with further fields for each drill.
#[derive(Serialize)]
struct AuditFields<'a> {
    source: &'a str,
    cluster: &'a str,
    cluster_name: &'a str,
    read_ms: i64,
    period: Period,
    drills: Vec<DrillFields<'a>>,
    days: &'a [Day],
    notes: &'a [String],
}

#[derive(Serialize)]
struct DrillFields<'a> {
    #[serde(flatten)]
    drill: &'a PastDrill,
    data_age_ms: Option<i64>,
    data_age_limit_ms: Option<i64>,
    is_data_age_estimated: bool,
    is_data_overdue: bool,
}

impl Serialize for AgedAudit {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Audit { source, cluster, cluster_name, read_ms, period, drills: _, days, notes } =
            &self.audit;
        let drills = self.aged_drills().into_iter().map(|(drill, age)| DrillFields {
            drill,
            data_age_ms: age.map(|age| age.ms),
            data_age_limit_ms: age.and_then(|age| age.limit_ms),
            is_data_age_estimated: age.is_some_and(|age| age.is_estimate),
            is_data_overdue: age.is_some_and(|age| age.is_overdue()),
        });
        let drills = drills.collect();
        AuditFields {
            source,
            cluster,
            cluster_name,
            read_ms: *read_ms,
            period: *period,
            drills,
            days,
            notes,
        }
        .serialize(serializer)
    }
}
