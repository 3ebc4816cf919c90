//! What the agents have found in the running etcd. That says nothing about the backups.
//!
//! It is stored as observations of the check `Care`: a [`Report`] in the status, and a [`Room`] in
//! each agent's own object. An agent that cannot become active puts its findings there too. They
//! are marked as passed, so that earlier versions ignore them.

mod lock;

pub use lock::ReclaimLock;

use crate::data::agents::AgentRecord;
use crate::proto::{Observation, Status};
use serde::Serialize;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The check of all these observations.
pub const CHECK: &str = "Care";
/// An agent with an outage renews its object well within this time.
const RECENT_MS: u64 = 5 * 60_000;
/// Precedes the subject of a finding that a reader has taken from an agent's own object.
const OF_RECORD: &str = "record/";

/// How much a finding matters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// It could not be checked, or has not lasted yet.
    Unknown,
    /// It should be corrected.
    Warning,
    /// etcd fails, or will soon.
    Urgent,
}

/// Something in etcd that needs care.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// A fixed word, such as `space`.
    pub kind: String,
    /// What tells it from others of its kind, such as a member's id.
    pub subject: String,
    /// How much it matters.
    pub severity: Severity,
    /// The cause.
    pub text: String,
    /// The next step; may be empty.
    pub advice: String,
    /// When it was first found.
    pub since_ms: i64,
    /// Since when it could not be checked again; 0: the last examination has found it.
    #[serde(skip)]
    pub unchecked_ms: i64,
}

/// The database of the fullest member, in the interval that ends at `time_ms`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Sample {
    /// The last measurement of the interval.
    pub time_ms: i64,
    /// The file at that time.
    pub file_bytes: u64,
    /// The least that was in use.
    pub used_bytes: u64,
    /// 0: there is no limit.
    pub quota_bytes: u64,
    /// The last compaction; 0: none.
    pub compact_revision: u64,
}

/// The result of an examination.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    /// When it was made.
    pub time_ms: i64,
    /// The most severe first.
    pub findings: Vec<Finding>,
    /// The oldest first.
    pub samples: Vec<Sample>,
    /// When the process of each member started. That tells the cluster from a copy of its disks.
    pub started_ms: BTreeMap<u64, i64>,
}

/// The free space on one member's disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Room {
    /// The member.
    pub member: u64,
    /// What a file may take there.
    pub free_bytes: u64,
}

impl Severity {
    /// Its name in the vault and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Severity::Unknown => "unknown",
            Severity::Warning => "warning",
            Severity::Urgent => "urgent",
        }
    }
}

impl Finding {
    /// One without a next step and a time.
    pub fn new(kind: &str, subject: &str, severity: Severity, text: &str) -> Finding {
        let (kind, subject) = (kind.to_owned(), subject.to_owned());
        let text = text.replace(char::is_control, " ");
        Finding {
            kind,
            subject,
            severity,
            text,
            advice: String::new(),
            since_ms: 0,
            unchecked_ms: 0,
        }
    }

    /// The same with a next step.
    #[must_use]
    pub fn advise(self, advice: impl Into<String>) -> Finding {
        Finding { advice: advice.into(), ..self }
    }

    /// The same when it stays because it cannot be checked again.
    #[must_use]
    pub fn unchecked(&self, now_ms: i64) -> Finding {
        if !self.is_checked() {
            return self.clone();
        }
        let text = format!("{} (not checked again)", self.text);
        Finding { text, unchecked_ms: now_ms.max(1), ..self.clone() }
    }

    /// Whether the last examination has found it.
    pub fn is_checked(&self) -> bool {
        self.unchecked_ms == 0
    }

    /// Whether both are about the same thing.
    pub fn is_same(&self, other: &Finding) -> bool {
        self.kind == other.kind && self.subject == other.subject
    }

    /// Stays the same while only its figures change.
    pub fn id(&self) -> String {
        format!("finding/{}/{}/{}", self.severity.name(), self.kind, self.subject)
    }

    /// As it is stored. A long text is cut at its end, so the advice comes first.
    pub fn observation(&self) -> Observation {
        let text = format!("{}\n{}", self.advice, self.text);
        Observation { since_ms: self.since_ms, ..observation(&self.id(), self.unchecked_ms, text) }
    }

    fn read(seen: &Observation) -> Option<Finding> {
        let (severity, rest) = seen.subject.split_once("finding/")?.1.split_once('/')?;
        let ((kind, subject), (advice, text)) =
            rest.split_once('/').zip(seen.text.split_once('\n'))?;
        let known = [Severity::Unknown, Severity::Urgent];
        let severity = known.into_iter().find(|known| known.name() == severity);
        let found = Finding::new(kind, subject, severity.unwrap_or(Severity::Warning), text);
        Some(Finding {
            since_ms: seen.since_ms,
            unchecked_ms: seen.time_ms,
            ..found.advise(advice)
        })
    }
}

impl std::fmt::Display for Finding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let separator = if self.advice.is_empty() { "" } else { "; " };
        write!(f, "{}{separator}{}", self.text, self.advice)
    }
}

impl Sample {
    /// From the bytes of the file, those in use, the quota, and the compaction revision.
    pub fn new(time_ms: i64, figures: [u64; 4]) -> Sample {
        let [file_bytes, used_bytes, quota_bytes, compact_revision] = figures;
        Sample { time_ms, file_bytes, used_bytes, quota_bytes, compact_revision }
    }
}

impl Report {
    /// `None`: the writer of this status has not examined etcd.
    pub fn of(status: &Status) -> Option<Report> {
        let sample = |seen: &Observation| Some(Sample::new(seen.time_ms, numbers(seen)?));
        let start = |seen: &Observation| numbers(seen).map(|[member]| (member, seen.time_ms));
        Some(Report {
            started_ms: named(status, "started").filter_map(start).collect(),
            time_ms: named(status, "examined").next()?.time_ms,
            findings: named(status, "finding/").filter_map(Finding::read).collect(),
            samples: named(status, "size").filter_map(sample).collect(),
        })
    }

    /// Adds to a `status` that was read what running agents have put into their own `records`
    /// since. Only [`Report::of_all_agents`] reads that.
    pub fn add_records(status: &mut Status, records: &[AgentRecord], now_ms: i64) {
        let written_ms = status.written_ms;
        let running = records.iter().filter_map(|record| record.running(now_ms));
        let newer = running.filter(|record| record.written_ms > written_ms);
        for seen in newer.flat_map(|record| named(record, "finding/")) {
            let subject = format!("{OF_RECORD}{}", seen.subject);
            status.observations.push(Observation { subject, ..seen.clone() });
        }
    }

    /// Adds the findings that [`Report::add_records`] has put into `status` to the writer's `own`.
    pub fn of_all_agents(mut own: Option<Report>, status: &Status) -> Option<Report> {
        for found in named(status, OF_RECORD).filter_map(Finding::read) {
            let report = own.get_or_insert_default();
            report.time_ms = report.time_ms.max(found.since_ms);
            report.findings.retain(|old| !old.is_same(&found) || old.severity >= found.severity);
            if !report.findings.iter().any(|old| old.is_same(&found)) {
                report.findings.push(found);
                report.findings.sort_by_key(|found| Reverse(found.severity));
            }
        }
        own
    }

    /// The findings that are known.
    pub fn needs(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(|found| found.severity > Severity::Unknown)
    }

    /// Whether etcd fails, or will soon.
    pub fn is_urgent(&self) -> bool {
        self.needs().any(|found| found.severity == Severity::Urgent)
    }

    /// See [`Finding::id`].
    pub fn ids(&self) -> Vec<String> {
        self.findings.iter().map(Finding::id).collect()
    }

    /// As it is stored.
    pub fn observations(&self) -> Vec<Observation> {
        let findings = self.findings.iter().map(Finding::observation);
        let samples = self.samples.iter().map(|sample| {
            let Sample { time_ms, file_bytes, used_bytes, quota_bytes, compact_revision } = sample;
            let text = format!("{file_bytes} {used_bytes} {quota_bytes} {compact_revision}");
            observation("size", *time_ms, text)
        });
        let examined = observation("examined", self.time_ms, String::new());
        let starts = self
            .started_ms
            .iter()
            .map(|(member, ms)| observation("started", *ms, member.to_string()));
        [examined].into_iter().chain(findings).chain(starts).chain(samples).collect()
    }
}

impl AgentRecord {
    /// Its content, if its agent has not stopped, and keeps its schedule or has just written it.
    pub fn running(&self, now_ms: i64) -> Option<&Status> {
        let own = self.content.as_ref().ok().filter(|own| !own.has_stopped)?;
        (now_ms < own.overdue_ms || now_ms.abs_diff(own.written_ms) < RECENT_MS).then_some(own)
    }

    /// Whether its agent has just written it, by that agent's clock and by the store's.
    pub fn is_recent(&self, now_ms: i64) -> bool {
        let written_ms = self.content.as_ref().map_or(0, |own| own.written_ms);
        [written_ms, self.object.modified_ms].iter().all(|ms| now_ms.abs_diff(*ms) < RECENT_MS)
    }
}

impl Room {
    /// How often a figure is stored again for its record to stay recent.
    pub const RENEWAL: std::time::Duration = std::time::Duration::from_millis(RECENT_MS * 2 / 5);

    /// From its parts.
    pub fn new(member: u64, free_bytes: u64) -> Room {
        Room { member, free_bytes }
    }

    /// The one in an agent's object.
    pub fn of(record: &Status) -> Option<Room> {
        let [member, free_bytes] = named(record, "room").find_map(numbers)?;
        Some(Room { member, free_bytes })
    }

    /// As it is stored.
    pub fn observation(&self) -> Observation {
        observation("room", 0, format!("{} {}", self.member, self.free_bytes))
    }
}

fn observation(subject: &str, time_ms: i64, text: String) -> Observation {
    let (check, subject) = (CHECK.to_owned(), subject.to_owned());
    Observation { check, subject, passed: Some(true), time_ms, text, ..Observation::default() }
}

fn named<'a>(status: &'a Status, prefix: &'a str) -> impl Iterator<Item = &'a Observation> {
    let all = status.observations.iter();
    all.filter(move |seen| seen.check == CHECK && seen.subject.starts_with(prefix))
}

/// The first numbers of the text. Later versions may add more.
fn numbers<const N: usize>(seen: &Observation) -> Option<[u64; N]> {
    let numbers = seen.text.split(' ').take(N).map_while(|word| word.parse().ok());
    Vec::from_iter(numbers).try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_is_read_as_it_was_written_and_fails_no_check_of_an_earlier_version() {
        let severities = [Severity::Urgent, Severity::Warning, Severity::Unknown];
        let finding = |severity| Finding::new("disk", "https://a/b", severity, "c\nd").advise("e");
        let samples = vec![Sample::new(6, [4, 3, u64::MAX, 1])];
        let mut report = Report {
            time_ms: 7,
            findings: severities.map(finding).into(),
            samples,
            started_ms: [(u64::MAX, 5)].into(),
        };
        report.findings[1] = report.findings[1].unchecked(5).unchecked(6);
        assert_eq!(report.findings[1].text, "c d (not checked again)");
        let mut status = Status { observations: report.observations(), ..Status::default() };
        status.observations.push(Room::new(8, 9).observation());
        assert_eq!((Report::of(&status), Room::of(&status)), (Some(report), Some(Room::new(8, 9))));
        assert!(status.observations.iter().all(|seen| seen.passed == Some(true)));
        assert_eq!(Report::of(&Status::default()), None);
    }
}
