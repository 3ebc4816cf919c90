//! The age of the data that a drill has restored. A drill of overdue data passes its checks, but
//! does not show that the cluster could have been restored as it was on that day.
//!
//! A stored report has the age and its limit as two entries of `steps`.

use std::fmt;

use holdfast_vault::Vault;
use holdfast_vault::proto::{CatalogueEntry, Report, Step};

use crate::read::select::Selected;
use crate::support::text;
use crate::verify::readiness::{Findings, without_future_deadline};

/// What a list says of a drill that has passed on overdue data.
pub(super) const OVERDUE: &str = "the restored data was overdue";
/// The names of the two entries. They are part of the stored format.
const AGE_ENTRY: &str = "data age";
const LIMIT_ENTRY: &str = "data age limit";
/// The agent allows each backup this long, so no schedule gives a lower limit.
const SHORTEST_LIMIT_MS: i64 = 600_000;
/// Data that is dated further than this after its drill has no known age: a clock is wrong.
const CLOCK_TOLERANCE_MS: i64 = 600_000;

/// How old the restored data was when a drill began.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DataAge {
    pub(super) ms: i64,
    /// `None`: the drill chose an older state while the newest one was recent enough.
    pub(super) limit_ms: Option<i64>,
    /// Whether it is the age of the snapshot, inferred for a report that records none. The
    /// revision log may have added newer data.
    pub(super) is_estimate: bool,
}

impl DataAge {
    fn between(data_ms: i64, drill_ms: i64, limit_ms: Option<i64>) -> Option<DataAge> {
        let ms = drill_ms.saturating_sub(data_ms);
        let age = DataAge { ms: ms.max(0), limit_ms, is_estimate: false };
        (data_ms > 0 && ms >= -CLOCK_TOLERANCE_MS).then_some(age)
    }

    /// The age of `selected` at `now_ms`. `limit_ms` is that of the newest snapshot.
    pub(super) fn of_state(
        vault: &Vault,
        selected: &Selected,
        limit_ms: Option<i64>,
        now_ms: i64,
    ) -> Option<DataAge> {
        // A snapshot does not record when its earlier revisions were written. Its own age is a
        // lower bound, which is enough to show that they are overdue.
        let entry = vault.chain().catalogue().get(selected.number)?;
        let logged_ms = selected.log.as_ref().map_or(0, |tail| tail.time_ms.max(tail.complete_ms));
        let age = DataAge::between(entry.moment_ms().max(logged_ms), now_ms, limit_ms)?;
        let is_earlier = selected.trim_to.is_some_and(|revision| revision < entry.revision);
        (!is_earlier || age.is_overdue()).then_some(age)
    }

    /// The age that a report records; `None` for those of release 2dcb2fdb and earlier.
    pub(super) fn recorded(report: &Report) -> Option<DataAge> {
        let entry = |name: &str| {
            report.steps.iter().find(|step| step.name == name).map(|step| step.milliseconds)
        };
        Some(DataAge { ms: entry(AGE_ENTRY)?, limit_ms: entry(LIMIT_ENTRY), is_estimate: false })
    }

    /// Infers the age for a report that records none, from the time of its snapshot. If the
    /// snapshot is gone, it is older than its first drill, which began at `first_drill_ms`.
    pub(super) fn estimated(
        report: &Report,
        snapshot: Option<&CatalogueEntry>,
        first_drill_ms: i64,
        limit_ms: i64,
    ) -> Option<DataAge> {
        if report.is_of_older_state {
            return None;
        }
        let taken_ms = snapshot.map_or(first_drill_ms, CatalogueEntry::moment_ms);
        let age = DataAge::between(taken_ms, report.finished_ms, Some(limit_ms))?;
        // A lower bound within the limit says nothing.
        (snapshot.is_some() || age.is_overdue()).then_some(DataAge { is_estimate: true, ..age })
    }

    /// The entries that record it in a report's `steps`.
    pub(super) fn entries(self) -> impl Iterator<Item = Step> {
        [(AGE_ENTRY, Some(self.ms)), (LIMIT_ENTRY, self.limit_ms)].into_iter().filter_map(
            |(name, ms)| Some(Step { name: name.to_owned(), milliseconds: ms?, ..Step::default() }),
        )
    }

    /// Whether a newer backup should have existed.
    pub fn is_overdue(&self) -> bool {
        self.limit_ms.is_some_and(|limit_ms| self.ms > limit_ms)
    }
}

impl fmt::Display for DataAge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", if self.is_estimate { "about " } else { "" }, text::span(self.ms))
    }
}

/// The age at which `status` calls the vault's newest snapshot too old; `None` without a snapshot.
pub(super) async fn limit_ms(vault: &Vault) -> Option<i64> {
    let newest = vault.chain().catalogue().latest()?.clone();
    let taken_ms = newest.moment_ms();
    let now_ms = vault.access().clock().now_ms();
    let status = vault.read_status().await.known().cloned();
    let status = status.map(|status| without_future_deadline(status, now_ms));
    let findings = Findings { newest: Some(newest), status, ..Findings::default() };
    let overdue_ms = findings.overdue_ms(None)?;
    Some(overdue_ms.saturating_sub(taken_ms).max(SHORTEST_LIMIT_MS))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    #[test]
    fn a_report_gives_back_the_age_and_the_limit_that_it_records() {
        for (limit_ms, is_overdue) in
            [(None, false), (Some(2 * HOUR_MS), false), (Some(2 * HOUR_MS - 1), true)]
        {
            let age = DataAge::between(HOUR_MS, 3 * HOUR_MS, limit_ms).unwrap();
            let report = Report { steps: age.entries().collect(), ..Report::default() };
            assert_eq!(DataAge::recorded(&report), Some(age));
            assert_eq!((age.to_string().as_str(), age.is_overdue()), ("2h 0m", is_overdue));
        }
        assert_eq!(DataAge::recorded(&Report::default()), None);
    }

    #[test]
    fn data_from_the_future_has_no_age() {
        assert_eq!(DataAge::between(HOUR_MS + 5, HOUR_MS, None).map(|age| age.ms), Some(0));
        assert_eq!(DataAge::between(2 * HOUR_MS, HOUR_MS, None), None);
    }

    #[test]
    fn an_old_report_is_judged_by_its_snapshot_or_by_the_first_drill_of_it() {
        let report = Report { finished_ms: 100 * HOUR_MS, ..Report::default() };
        let estimate = |report: &Report, taken_hour: Option<i64>, first_hour: i64| {
            let entry = taken_hour
                .map(|hour| CatalogueEntry { taken_ms: hour * HOUR_MS, ..Default::default() });
            DataAge::estimated(report, entry.as_ref(), first_hour * HOUR_MS, 25 * HOUR_MS)
                .map(|age| (age.to_string(), age.is_overdue()))
        };
        assert_eq!(estimate(&report, Some(99), 100), Some(("about 1h 0m".into(), false)));
        assert_eq!(estimate(&report, Some(52), 100), Some(("about 2d 0h".into(), true)));
        assert_eq!(estimate(&report, None, 76), None);
        assert_eq!(estimate(&report, None, 52), Some(("about 2d 0h".into(), true)));
        assert_eq!(estimate(&Report { is_of_older_state: true, ..report }, Some(52), 52), None);
    }
}
