//! A drill's report as one HTML page, for those who must show that they test restores. It has no
//! script and loads nothing.

mod period;
mod pictures;

use askama::Template;
use holdfast_policies::health::{Check, Observation, Outcome, Stamp, Subject, assess};
use holdfast_policies::level::legend;
use holdfast_vault::proto::Report;

use super::age::OVERDUE;
use super::report::{HASH_STEP, LOG_STEP, OVERDUE_STEP};
use super::{DataAge, DayResult, DrillReport, DrillResult, History, Level, PastDrill};
use crate::support::text;
pub use period::{page_of_period, recovery_plot};
use pictures::{RecoveryTimes, RestorableTimes};

/// The most stretches of the log that are listed; the picture has all.
const MOST_STRETCHES: usize = 10;

const LEVELS: [(Level, &str); 8] = [
    (Level::L0, "Everything that the restore needs is in the store."),
    (Level::L1, "Its bytes are those that were stored."),
    (Level::L2, "It decrypts, and has the data that was backed up."),
    (Level::L3, "It gives a sound database."),
    (Level::L4, "The revision log gives every revision after the snapshot."),
    (Level::L5, "The hash of the data and the server's answers equal those of the source."),
    (Level::L6, "An etcd server starts on it, and serves reads and writes."),
    (Level::L7, "Every Kubernetes object of a known kind decodes, and every encrypted one opens."),
];

/// What every page begins with.
struct Frame {
    title: String,
    heading: String,
    class: &'static str,
    verdict: String,
    detail: String,
    facts: Vec<(&'static str, String)>,
}

impl Frame {
    fn of_drill(
        result: &str,
        time_ms: i64,
        class: &'static str,
        verdict: String,
        detail: &str,
    ) -> Frame {
        let title = format!("Restore drill {result}, {}", text::time(time_ms));
        let heading = "Report of a restore drill".to_owned();
        Frame { title, heading, class, verdict, detail: detail.to_owned(), facts: Vec::new() }
    }
}

#[derive(Template)]
#[template(path = "frame.html")]
struct ErrorPage {
    frame: Frame,
}

#[derive(Template)]
#[template(path = "drill.html")]
struct DrillPage<'a> {
    frame: Frame,
    notes: Vec<(&'static str, String)>,
    report: &'a DrillReport,
    history: &'a History,
    drills: &'a [PastDrill],
    plot: RecoveryTimes<'a>,
}

/// The page of a drill that passed or failed.
pub fn page(report: &DrillReport, history: &History) -> String {
    let (frame, notes) = verdict(report, history);
    let frame = Frame { facts: facts(report, history), ..frame };
    let (own, drills) = past_drills(report, history);
    let plot = pictures::recovery_times(&drills, Some(&own), pictures::WIDTH);
    render(&DrillPage { frame, notes, report, history, drills: &drills, plot })
}

/// The page of a drill that could not run. It takes the place of an earlier one that passed.
pub fn page_of_error(error: &str, now_ms: i64) -> String {
    let verdict = "The drill has no result, so nothing is proven".to_owned();
    let frame = Frame::of_drill("without a result", now_ms, "bad", verdict, error);
    render(&ErrorPage { frame: Frame { facts: vec![("Time", text::time(now_ms))], ..frame } })
}

/// Spells out control characters, and those that would turn the text around them.
fn render(page: &dyn std::fmt::Display) -> String {
    let mut shown = String::new();
    for letter in page.to_string().chars() {
        let is_direction = matches!(letter, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        match is_direction || letter.is_control() && letter != '\n' {
            true => shown.extend(letter.escape_default()),
            false => shown.push(letter),
        }
    }
    shown
}

fn seconds(milliseconds: u64) -> String {
    format!("{}.{:03}", milliseconds / 1000, milliseconds % 1000)
}

/// The banner and the notes below it, with their classes. The banner is no better than they are.
fn verdict(report: &DrillReport, history: &History) -> (Frame, Vec<(&'static str, String)>) {
    let now_ms = report.finished_ms;
    let mut all = history.observations.clone();
    all.push(Observation::passed(Check::NewestState, Subject::Cluster, Stamp::default()));
    all.extend(
        history
            .problem
            .iter()
            .map(|text| Observation::failed(Check::Stores, Subject::Cluster, text)),
    );
    all.extend(report.control_plane.iter().flat_map(|coverage| coverage.observations(now_ms)));
    let unproven = report.unproven().map(|text| format!("the drill has passed, but {text}"));
    all.extend(unproven.map(|text| Observation::unknown(Check::Stores, Subject::Cluster, text)));
    let judged = assess(&all, &history.inventory, now_ms);
    let (class, result, but) = match judged.outcome() {
        Outcome::Passed => ("good", "passed", ""),
        Outcome::Unknown => ("unknown", "passed in part", ", BUT not everything is known"),
        Outcome::Failed => ("bad", "needs attention", ", BUT a recovery needs attention"),
    };
    let frame = match &report.failure {
        Some(failure) => {
            let level = failure.level;
            let verdict = format!("FAILED at level {level} {}", legend(level.number()));
            Frame::of_drill("FAILED", now_ms, "bad", verdict, &failure.reason)
        }
        None => {
            let verdict = format!("Passed: verified up to {}{but}", report.reach());
            let detail = "The backup was restored in a sandbox and tested there.";
            Frame::of_drill(result, now_ms, class, verdict, detail)
        }
    };
    let problems = judged.failures().map(|problem| ("bad", problem.to_string()));
    let notes = judged.notes.iter().map(|note| ("unknown", note.to_string()));
    (frame, problems.chain(notes).collect())
}

fn facts(report: &DrillReport, history: &History) -> Vec<(&'static str, String)> {
    let mut facts = Vec::new();
    let mut fact = |name, value: &dyn std::fmt::Display| facts.push((name, value.to_string()));
    fact("Backup", &history.source);
    if report.file.is_none() {
        fact("Cluster", &history.cluster);
    }
    let snapshot = history.snapshots.iter().find(|it| it.number == report.snapshot);
    let taken = snapshot.map(|it| format!(" of {}", text::time(it.taken_ms))).unwrap_or_default();
    let revision = (report.revision > 0).then(|| format!("revision {}, from ", report.revision));
    fact("State", &format!("{}snapshot {}{taken}", revision.unwrap_or_default(), report.snapshot));
    let (began, ended) = (text::time(report.started_ms), text::time(report.finished_ms));
    fact("Drill", &format!("{began} to {ended}, on {}", report.host));
    if let Some(ms) = report.recovery_ms {
        fact("Recovery time", &format!("{} s to the first read from the server", seconds(ms)));
        let (size, records) = (text::bytes(report.size_bytes), report.records);
        let compared = format!("{} compared one by one", report.sampled);
        fact("Data", &format!("{size}, {}, {compared}", text::count(records, "record")));
        fact("Server", &report.server);
    }
    report.keys_used().iter().for_each(|key| fact("Opened with", key));
    if let Some(coverage) = &report.control_plane {
        fact("Control plane", &coverage.summary());
        coverage.expiry(report.finished_ms).iter().for_each(|it| fact("Certificates", it));
    }
    fact("Report", &format!("{}; {}", report.id, report.recorded));
    facts
}

impl DrillPage<'_> {
    /// Each level with its claim, and the class and the words of its result.
    fn levels(&self) -> Vec<(Level, &'static str, (&'static str, &'static str))> {
        let report = self.report;
        let row = |(level, claim): (Level, &'static str)| {
            let result = match level {
                _ if report.failure.as_ref().is_some_and(|it| it.level == level) => {
                    ("bad", "FAILED")
                }
                Level::L1 | Level::L2 if report.lacks_checksum => {
                    ("faint", "no checksum to compare with")
                }
                Level::L4 if report.level > Some(level) && !report.has_step(LOG_STEP) => {
                    ("faint", "no log was needed")
                }
                Level::L5 if report.level >= Some(level) && !report.has_step(HASH_STEP) => {
                    ("faint", "no hash to compare with")
                }
                _ if report.level >= Some(level) => ("good", "proven"),
                Level::L7 if report.passed() && report.kubernetes.is_none() => return None,
                _ => ("faint", "not proven"),
            };
            Some((level, claim, result))
        };
        LEVELS.into_iter().filter_map(row).collect()
    }

    /// From the first snapshot to the newest data or to this drill.
    fn restorable_span(&self) -> Option<(i64, i64)> {
        let taken = || self.history.snapshots.iter().map(|it| it.taken_ms);
        let ends = self.history.logged.iter().map(|(_, until)| *until);
        Some((taken().min()?, taken().chain(ends).fold(self.report.finished_ms, i64::max)))
    }

    fn restorable_times(&self, from_ms: i64, until_ms: i64) -> RestorableTimes {
        pictures::restorable_times(self.history, self.report.snapshot, (from_ms, until_ms))
    }
}

/// This drill, and all drills with it, from the first to the last.
fn past_drills(report: &DrillReport, history: &History) -> (PastDrill, Vec<PastDrill>) {
    let checks = report.checks(false).iter().map(|check| check.name()).collect();
    let is_own = |stored: &&Report| holdfast_vault::format::hex(&stored.report_id) == report.id;
    let mut own = PastDrill::from(&Report { checks, ..report.message() });
    if own.result == DrillResult::Passed && report.has_step(OVERDUE_STEP) {
        own = PastDrill { result: DrillResult::Partial, summary: OVERDUE, ..own };
    }
    let others = history.drills.iter().filter(|stored| !is_own(stored));
    own.age = history.drills.iter().find(is_own).and_then(DataAge::recorded);
    let mut drills = Vec::from_iter(others.map(PastDrill::from).chain([own.clone()]));
    drills.sort_by_key(|drill| drill.finished_ms);
    (own, drills)
}
