//! A drill's report as one HTML page, for those who must show that they test restores. It has no
//! script and loads nothing.

mod markup;
mod period;
mod pictures;

use std::collections::BTreeMap;
use std::fmt::Display;

use holdfast_policies::health::{Check, Observation, Outcome, Stamp, Subject, assess};
use holdfast_policies::level::legend;
use holdfast_vault::proto::Report;

use super::age::OVERDUE;
use super::report::{HASH_STEP, LOG_STEP, OVERDUE_STEP};
use super::{DataAge, DayResult, DrillReport, DrillResult, History, Level, Objects, PastDrill};
use crate::support::text;
use markup::Markup;
pub use period::{page_of_aged_period, page_of_period, recovery_plot};
use pictures::DAY_MS;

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

/// The page of a drill that passed or failed.
pub fn page(report: &DrillReport, history: &History) -> String {
    let mut out = banners(report, history);
    summary(&mut out, report, history);
    levels(&mut out, report);

    restorable_times(&mut out, report, history);
    past_drills(&mut out, report, history);
    report.kubernetes.iter().for_each(|objects| kubernetes(&mut out, objects));
    out.add("<h2>Steps of this drill</h2>\n", &[]);
    out.table(&["Step", "#Seconds", "Result"]);
    for step in &report.steps {
        let row = "<tr><td class=\"short\">{}</td><td class=\"number\">{}</td><td>{}</td></tr>\n";
        out.add(row, &[&step.name, &seconds(step.milliseconds), &step.detail]);
    }
    out.add("</table>\n", &[]);
    end(out)
}

/// The page of a drill that could not run. It takes the place of an earlier one that passed.
pub fn page_of_error(error: &str, now_ms: i64) -> String {
    let mut out = begin("without a result", now_ms);
    verdict(&mut out, "bad", "The drill has no result, so nothing is proven", error);
    out.add("<dl><dt>Time</dt><dd>{}</dd></dl>\n", &[&text::time(now_ms)]);
    end(out)
}

fn begin(verdict: &str, time_ms: i64) -> Markup {
    head(&format!("Restore drill {verdict}, {}", text::time(time_ms)), "Report of a restore drill")
}

fn head(title: &str, heading: &str) -> Markup {
    let mut out = Markup::default();
    let head = r#"<!doctype html>
<html lang="en"><head><meta charset="utf-8">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>{}</title>
<style>
"#;
    out.add(head, &[&title]);
    out.add(include_str!("page/style.css"), &[]);
    out.add("</style></head><body>\n<h1>{}</h1>\n", &[&heading]);
    out
}

fn end(mut out: Markup) -> String {
    let footer = "<footer>Written by Holdfast {}. All times are UTC.</footer>\n</body></html>\n";
    out.add(footer, &[&env!("CARGO_PKG_VERSION")]);
    out.finish()
}

fn verdict(out: &mut Markup, class: &str, title: &str, detail: &str) {
    let part = "<p class=\"verdict {}\"><strong>{}</strong><span>{}</span></p>\n";
    out.add(part, &[&class, &title, &detail]);
}

fn seconds(milliseconds: u64) -> String {
    format!("{}.{:03}", milliseconds / 1000, milliseconds % 1000)
}

/// The beginning of the page. Its first banner is no better than the others.
fn banners(report: &DrillReport, history: &History) -> Markup {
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
    let mut out = begin(if report.passed() { result } else { "FAILED" }, now_ms);
    match &report.failure {
        Some(failure) => {
            verdict(
                &mut out,
                "bad",
                &format!("FAILED at level {} {}", failure.level, legend(failure.level.number())),
                &failure.reason,
            );
        }
        None => {
            let title = format!("Passed: verified up to {}{but}", report.reach());
            verdict(
                &mut out,
                class,
                &title,
                "The backup was restored in a sandbox and tested there.",
            );
        }
    }
    out.add("<ul>\n", &[]);
    let problems = judged.failures().map(|problem| ("bad", problem));
    for (class, found) in problems.chain(judged.notes.iter().map(|note| ("unknown", note))) {
        out.add("<li class=\"{}\">{}</li>\n", &[&class, found]);
    }
    out.add("</ul>\n", &[]);
    out
}

fn summary(out: &mut Markup, report: &DrillReport, history: &History) {
    out.add("<dl>\n", &[]);
    let mut fact =
        |name: &str, value: &dyn Display| out.add("<dt>{}</dt><dd>{}</dd>\n", &[&name, value]);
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
    out.add("</dl>\n", &[]);
}

fn levels(out: &mut Markup, report: &DrillReport) {
    out.add("<h2>What was proven</h2>\n", &[]);
    out.table(&["Level", "Claim", "Result"]);
    for (level, claim) in LEVELS {
        let (class, result) = match level {
            _ if report.failure.as_ref().is_some_and(|it| it.level == level) => ("bad", "FAILED"),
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
            Level::L7 if report.passed() && report.kubernetes.is_none() => continue,
            _ => ("faint", "not proven"),
        };
        let row = "<tr><td>{}</td><td>{}</td><td class=\"short {}\">{}</td></tr>\n";
        out.add(row, &[&level, &claim, &class, &result]);
    }
    out.add("</table>\n<ul>\n", &[]);
    report.notes.iter().for_each(|note| out.add("<li>{}</li>\n", &[note]));
    out.add("</ul>\n", &[]);
}

fn kubernetes(out: &mut Markup, objects: &Objects) {
    out.add("<h2>Kubernetes</h2>\n<dl><dt>Objects</dt><dd>{}</dd>\n", &[&objects.summary()]);
    if let Some(origin) = &objects.keys_from {
        out.add("<dt>Keys from</dt><dd>{}</dd>\n", &[origin]);
    }
    let served = objects.api_server.as_ref().map(ToString::to_string);
    let served = served.as_deref().unwrap_or("none has served this data in this drill");
    out.add("<dt>API server</dt><dd>{}</dd></dl>\n", &[&served]);
    let mut counts = |titles, parts: [(&BTreeMap<String, u64>, &str, &str); 2]| {
        if parts.iter().all(|(counts, ..)| counts.is_empty()) {
            return;
        }
        out.table(titles);
        for (counts, class, result) in parts {
            for (name, count) in counts {
                let row = "<tr><td>{}</td><td class=\"number\">{}</td><td class=\"short {}\">{}</td></tr>\n";
                out.add(row, &[name, count, &class, &result]);
            }
        }
        out.add("</table>\n", &[]);
    };
    counts(
        &["Encryption key", "#Values", "Result"],
        [(&objects.not_decrypted, "bad", "NOT opened"), (&objects.decrypted, "", "opened")],
    );
    counts(
        &["Kind", "#Objects", "Result"],
        [(&objects.kinds, "", "decoded"), (&objects.unknown_kinds, "faint", "unknown kind")],
    );
}

fn restorable_times(out: &mut Markup, report: &DrillReport, history: &History) {
    out.add("<h2>Times that can be restored</h2>\n", &[]);
    history.problem.iter().for_each(|problem| out.add("<p class=\"bad\">{}</p>\n", &[problem]));
    let taken = || history.snapshots.iter().map(|it| it.taken_ms);
    let Some(from_ms) = taken().min() else { return };
    let ends = history.logged.iter().map(|(_, until)| *until);
    let until_ms = taken().chain(ends).fold(report.finished_ms, i64::max);
    out.add("<figure>", &[]);
    pictures::restorable_times(out, history, report.snapshot, (from_ms, until_ms));
    if until_ms.saturating_sub(from_ms) > 4 * DAY_MS {
        out.add("<figcaption>The last two days, enlarged:</figcaption>", &[]);
        let last_days = (until_ms.saturating_sub(2 * DAY_MS), until_ms);
        pictures::restorable_times(out, history, report.snapshot, last_days);
    }
    let caption = "<figcaption>{} since {}. A stroke is a snapshot, a cross one that has lost an \
        object, and the ring marks that of this drill. Within a bar, every moment can be restored. \
        This comes from a listing of the store: the drill has restored one state.\
        </figcaption></figure>\n";
    out.add(caption, &[&text::count(history.snapshots.len(), "snapshot"), &text::time(from_ms)]);
    if history.logged.is_empty() {
        return;
    }
    out.table(&["Every moment from", "Until", "#Length"]);
    for (from, until) in history.logged.iter().rev().take(MOST_STRETCHES) {
        let length = text::span(until.saturating_sub(*from));
        let row = "<tr><td>{}</td><td>{}</td><td class=\"number\">{}</td></tr>\n";
        out.add(row, &[&text::time(*from), &text::time(*until), &length]);
    }
    if let more @ 1.. = history.logged.len().saturating_sub(MOST_STRETCHES) {
        out.add("<tr><td colspan=\"3\">and {} before these</td></tr>\n", &[&more]);
    }
    out.add("</table>\n", &[]);
}

fn past_drills(out: &mut Markup, report: &DrillReport, history: &History) {
    let checks = report.checks(false).iter().map(|check| format!("{check:?}")).collect();
    let is_own = |stored: &&Report| holdfast_vault::format::hex(&stored.report_id) == report.id;
    let aged = |stored: &Report| (PastDrill::from(stored), DataAge::recorded(stored));
    let mut own = PastDrill::from(&Report { checks, ..report.message() });
    if own.result == DrillResult::Passed && report.has_step(OVERDUE_STEP) {
        own = PastDrill { result: DrillResult::Partial, summary: OVERDUE, ..own };
    }
    let others = history.drills.iter().filter(|stored| !is_own(stored));
    let mut rows = Vec::from_iter(others.map(aged));
    rows.push((own.clone(), history.drills.iter().find(is_own).and_then(DataAge::recorded)));
    rows.sort_by_key(|(drill, _)| drill.finished_ms);
    let (drills, ages): (Vec<_>, Vec<_>) = rows.into_iter().unzip();
    out.add("<h2>Recovery times of drills</h2>\n<figure>", &[]);
    pictures::recovery_times(out, &drills, Some(&own), pictures::WIDTH);
    let caption = "<figcaption>From an empty directory to the first read from the restored etcd, \
        in this drill (ring) and the recent ones before it. A triangle is a drill that passed in \
        part. A cross is one that failed; it lies at 0 if no server answered.\
        </figcaption></figure>\n";
    out.add(caption, &[]);
    drill_table(out, &Vec::from_iter(drills.iter().zip(ages)));
}

/// Lists `drills` with the ages of their data, from the last to the first.
fn drill_table(out: &mut Markup, drills: &[(&PastDrill, Option<DataAge>)]) {
    out.add("<div class=\"wide\">", &[]);
    out.table(&["Ended", "#Snapshot", "#Age of data", "#Seconds", "Machine", "Result"]);
    for (drill, age) in drills.iter().rev() {
        let took = drill.recovery_ms.map(|ms| seconds(ms.unsigned_abs())).unwrap_or_default();
        let snapshot = drill.snapshot.map(|number| number.to_string()).unwrap_or_default();
        let class = match drill.result {
            DrillResult::Passed => "reason",
            DrillResult::Partial => "unknown reason",
            DrillResult::Failed => "bad reason",
        };
        let row = "<tr><td class=\"short\">{}</td><td class=\"number\">{}</td>";
        out.add(row, &[&text::time(drill.finished_ms), &snapshot]);
        let mark = if age.is_some_and(|age| age.is_overdue()) { " unknown" } else { "" };
        let age = age.map(|age| age.to_string()).unwrap_or_default();
        let numbers = "<td class=\"number{}\">{}</td><td class=\"number\">{}</td>";
        out.add(numbers, &[&mark, &age, &took]);
        let rest = "<td class=\"machine\">{}</td><td class=\"{}\">{}; {}</td></tr>\n";
        let result = DayResult::from(drill.result).words();
        out.add(rest, &[&drill.host, &class, &result, &drill.details()]);
    }
    out.add("</table></div>\n", &[]);
}
