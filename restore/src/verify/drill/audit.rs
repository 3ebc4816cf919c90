//! Says whether restores were tested in a period: its drills, and a result for each day.
//!
//! [`DrillLog::read`] reads the vault, and [`DrillLog::audit`] is pure. A day has passed only
//! if the vault can show all of its drills, and none of them has restored overdue data.
//!
//! Drills with `--no-record`, manual drills of a replica and manual drills that cannot start leave
//! no trace. A scheduled drill that cannot run shows only as each machine's last finding between
//! two reports.

mod day;
mod past_drill;
mod period;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use holdfast_policies::duration::millis;
use holdfast_vault::Vault;
use holdfast_vault::agents::{self, AgentRecord};
use holdfast_vault::chain::ChainError;
use holdfast_vault::proto::{CatalogueEntry, Report};
use holdfast_vault::reports::{FEWEST, KEPT_DAYS, MOST};
use jiff::civil::Date;
use serde::Serialize;

pub use day::{Day, DayResult, Stretch};
pub use past_drill::{DrillResult, PastDrill};
pub use period::{Period, PeriodError, utc_date};

use super::unrecorded::unrecorded;
use super::{DataAge, Reports, age};
use crate::support::text;
use crate::verify::readiness::DEFAULT_AGE;

/// All that a vault knows of past drills.
#[derive(Debug, Clone, Default)]
pub struct DrillLog {
    source: String,
    cluster: String,
    cluster_name: String,
    created_ms: i64,
    read_ms: i64,
    has_gaps: bool,
    reports: Reports,
    records: Vec<AgentRecord>,
    /// The snapshots that the vault still has, by their numbers.
    snapshots: BTreeMap<u64, CatalogueEntry>,
    /// The limit for the data of a report that records none.
    assumed_limit_ms: i64,
}

/// The drills of a period.
#[derive(Debug, Clone, Serialize)]
pub struct Audit {
    /// The vault's address.
    pub source: String,
    /// The cluster's id in the vault.
    pub cluster: String,
    /// Its name; empty if it has none.
    pub cluster_name: String,
    /// When the vault was read.
    pub read_ms: i64,
    /// The days that it covers.
    pub period: Period,
    /// The drills, oldest first.
    pub drills: Vec<PastDrill>,
    /// Every day, oldest first.
    pub days: Vec<Day>,
    /// Why days are unknown. These name no keys or objects.
    pub notes: Vec<String>,
}

/// Days on which there may have been drills that cannot be listed, and why.
type Doubt = (RangeInclusive<Date>, String);

impl DrillLog {
    /// Reads the vault, except for the reports that are `known` from an earlier call.
    #[holdfast_vault::boxed]
    pub async fn read(vault: &Vault, known: DrillLog) -> Result<DrillLog, ChainError> {
        let (chain, access) = (vault.chain(), vault.access());
        let reports = known.reports.with_newest(chain, usize::MAX);
        let (reports, records, lost_head, limit_ms) =
            futures::join!(reports, agents::read(access), chain.lost_head(), age::limit_ms(vault));
        let snapshots = chain.catalogue().entries().map(|entry| (entry.number, entry.clone()));
        Ok(DrillLog {
            source: vault.store().address().to_owned(),
            cluster: access.cluster().to_string(),
            cluster_name: vault.cluster_name().to_owned(),
            // The first index key is never dropped.
            created_ms: vault
                .head()
                .sealing_keys
                .iter()
                .map(|key| key.created_ms)
                .min()
                .unwrap_or(0),
            read_ms: access.clock().now_ms(),
            has_gaps: !chain.gaps().is_empty() || lost_head.is_some(),
            reports: reports?,
            records: records?,
            snapshots: snapshots.collect(),
            // The schedule may have been slower than it is today.
            assumed_limit_ms: limit_ms.unwrap_or(0).max(millis(DEFAULT_AGE)),
        })
    }

    /// The day on which the cluster was added to the vault.
    pub fn created(&self) -> Date {
        utc_date(self.created_ms)
    }

    /// The drills of `period` with the ages of their data, and the result of each day. `max_age`
    /// replaces the limit that each drill took from the agent's schedule.
    pub fn audit(&self, period: Period, max_age: Option<Duration>) -> Audit {
        let mut drills = self.drills(max_age);
        drills.retain(|drill| period.dates().contains(&drill.date()));
        let (doubts, mut notes, mut days) = (self.doubts(), Vec::new(), Vec::new());
        for date in period.days() {
            let rest = &drills[drills.partition_point(|drill| drill.date() < date)..];
            let own = &rest[..rest.partition_point(|drill| drill.date() == date)];
            let doubt = doubts.iter().find(|(dates, _)| dates.contains(&date));
            let result = match own.iter().map(|drill| drill.result).max() {
                Some(DrillResult::Failed) => DayResult::Failed,
                None if date < self.created() => DayResult::BeforeVault,
                _ if doubt.is_some() => DayResult::Unknown,
                Some(result) => result.into(),
                None if date >= utc_date(self.read_ms) => DayResult::Pending,
                None => DayResult::Missed,
            };
            let is_new = |why: &&String| result != DayResult::BeforeVault && !notes.contains(*why);
            notes.extend(doubt.map(|(_, why)| why).filter(is_new).cloned());
            days.push(Day { date, result, drills: own.len() });
        }
        Audit {
            source: self.source.clone(),
            cluster: self.cluster.clone(),
            cluster_name: self.cluster_name.clone(),
            read_ms: self.read_ms,
            period,
            drills,
            days,
            notes,
        }
    }

    /// The age of a report's data: as it is recorded, or else as far as it can be inferred.
    fn age(&self, report: &Report, max_age: Option<Duration>) -> Option<DataAge> {
        let max_age_ms = max_age.map(millis);
        if let Some(age) = DataAge::recorded(report) {
            let limit_ms = age.limit_ms.map(|recorded_ms| max_age_ms.unwrap_or(recorded_ms));
            return Some(DataAge { limit_ms, ..age });
        }
        let same = self.reports.iter().filter(|other| other.snapshot == report.snapshot);
        // A time before the vault existed comes from a wrong clock.
        let times = same.map(|other| other.finished_ms).filter(|ms| *ms >= self.created_ms);
        let limit_ms = max_age_ms.unwrap_or(self.assumed_limit_ms);
        DataAge::estimated(report, self.snapshots.get(&report.snapshot), times.min()?, limit_ms)
    }

    fn drills(&self, max_age: Option<Duration>) -> Vec<PastDrill> {
        let mut failed = unrecorded(&self.records, &self.reports);
        failed.extend(self.reports.iter().flat_map(|report| report.unrecorded.clone()));
        // Drills that ran at the same time have taken over the same ones.
        failed.sort_by_key(|drill| drill.finished_ms);
        failed.dedup();
        let judged = |report| PastDrill::judged(report, self.age(report, max_age));
        let mut all = Vec::from_iter(self.reports.iter().map(judged));
        all.extend(failed.into_iter().map(PastDrill::from));
        all.sort_by_key(|drill| drill.finished_ms);
        all
    }

    fn doubts(&self) -> Vec<Doubt> {
        let (mut doubts, today) = (Vec::new(), utc_date(self.read_ms));
        if self.has_gaps {
            let why = "The vault has lost commits, so reports may be missing; run `holdfast vault \
                       check`.";
            doubts.push((Date::MIN..=Date::MAX, why.to_owned()));
        }
        let reports = Vec::from_iter(self.reports.in_order());
        let possible = self.created().yesterday().unwrap_or(Date::MIN)..=today;
        let dates = reports.iter().map(|report| report.map(|it| utc_date(it.finished_ms)));
        let dates = Vec::from_iter(dates.map(|date| date.filter(|it| possible.contains(it))));
        let next = |at: usize| dates[at..].iter().find_map(|date| *date).unwrap_or(Date::MAX);
        let previous = |at: usize| dates[..at].iter().rev().find_map(|date| *date);
        if reports.len() >= FEWEST && !reports[0].is_some_and(|report| report.is_first) {
            let why = format!(
                "Reports up to {} may have been removed. A vault keeps them for {KEPT_DAYS} days, \
                 but at most {MOST}; earlier versions of Holdfast keep {FEWEST}.",
                next(0).min(today)
            );
            doubts.push((Date::MIN..=next(0), why));
        }
        for at in (0..dates.len()).filter(|at| dates[*at].is_none()) {
            let dated = reports[at].map(|report| utc_date(report.finished_ms));
            let why = match dated {
                None => "A report cannot be read, so its day and its result are not known; run \
                         `holdfast vault check`."
                    .to_owned(),
                Some(date) => format!("A report is dated {date}: a clock is wrong."),
            };
            doubts.extend(dated.map(|date| (date..=date, why.clone())));
            let (before, after) = (previous(at).unwrap_or(Date::MIN), next(at));
            doubts.push((before.min(after)..=before.max(after), why));
        }
        for lost in self.records.iter().filter(|record| record.content.is_err()) {
            let written = utc_date(lost.object.modified_ms);
            let before = dates.iter().flatten().copied().filter(|date| *date <= written).max();
            let why = "An agent's findings cannot be read. They may tell of a failed drill.";
            doubts.push((before.unwrap_or(Date::MIN)..=written, why.to_owned()));
        }
        doubts
    }
}

impl Audit {
    /// The cluster's name, or else its id.
    pub fn name(&self) -> &str {
        if self.cluster_name.is_empty() { &self.cluster } else { &self.cluster_name }
    }

    /// The same without the texts of failures, which can name keys and objects.
    #[must_use]
    pub fn without_names(mut self) -> Audit {
        self.drills.iter_mut().for_each(|drill| drill.failure = None);
        self
    }

    /// The drills by result, such as `31 passed, 1 failed`.
    pub fn drills_summary(&self) -> String {
        day::tally(self.drills.iter().map(|drill| drill.result.into()))
    }

    /// The days by result, such as `28 passed, 3 without a drill`.
    pub fn days_summary(&self) -> String {
        day::tally(self.days.iter().map(|day| day.result))
    }

    /// The median and the longest recovery time of the drills that did not fail.
    pub fn recovery_summary(&self) -> Option<String> {
        let passed = self.drills.iter().filter(|drill| drill.result != DrillResult::Failed);
        let mut times = Vec::from_iter(passed.filter_map(|drill| drill.recovery_ms));
        times.sort_unstable();
        let (longest, count) = (text::seconds(*times.last()?), times.len());
        let median = text::seconds(times[(count - 1) / 2].midpoint(times[count / 2]));
        Some(format!("median {median}, longest {longest}"))
    }

    /// The oldest data that a drill of the newest state has restored, and how many drills restored
    /// overdue data or data of an unknown age. Failed drills do not count.
    pub fn age_summary(&self) -> Option<String> {
        let passed = self.drills.iter().filter(|drill| drill.result != DrillResult::Failed);
        let overdue = passed.clone().filter(|drill| drill.is_overdue()).count();
        let ages = passed.filter(|drill| !drill.is_of_older_state).map(|drill| drill.age);
        let unknown = ages.clone().filter(Option::is_none).count();
        let oldest = ages.flatten().max_by_key(|age| age.ms);
        let mut parts = Vec::from_iter(oldest.map(|age| format!("oldest {age}")));
        for (count, words) in [(overdue, "overdue in"), (unknown, "not known for")] {
            parts.extend((count > 0).then(|| format!("{words} {}", text::count(count, "drill"))));
        }
        (!parts.is_empty()).then(|| parts.join(", "))
    }

    /// The runs of days that have no drill or are unknown, oldest first.
    pub fn gaps(&self) -> Vec<Stretch> {
        let runs = self.days.chunk_by(|a, b| a.result == b.result);
        runs.filter(|run| run[0].drills == 0 || run[0].result == DayResult::Unknown)
            .map(|run| Stretch {
                period: Period { first: run[0].date, last: run[run.len() - 1].date },
                days: run.len(),
                result: run[0].result,
            })
            .collect()
    }
}
