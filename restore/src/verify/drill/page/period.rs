//! The page of all drills of a period.

use std::collections::BTreeSet;
use std::fmt::Display;

use super::markup::Markup;
use super::{drill_table, end, head, pictures, verdict};
use crate::support::text;
use crate::verify::drill::{AgedAudit, Audit, DayResult, PastDrill};

/// The page that shows an auditor whether restores were tested in a period, without the ages of
/// the restored data.
pub fn page_of_period(audit: &Audit) -> String {
    page_of_aged_period(&audit.clone().into())
}

/// The page that shows an auditor whether restores were tested in a period, and on how old data.
#[doc(hidden)]
pub fn page_of_aged_period(audit: &AgedAudit) -> String {
    let heading = format!("Restore drills of {}", audit.name());
    let mut out = head(&format!("{heading}, {}", audit.period), &heading);
    banner(&mut out, audit);
    summary(&mut out, audit);
    calendar(&mut out, audit);
    gaps(&mut out, audit);
    if !audit.drills.is_empty() {
        out.add("<h2>Recovery times</h2>\n<figure>", &[]);
        pictures::recovery_times(&mut out, &audit.drills, None, pictures::WIDTH);
        let caption = "<figcaption>From an empty directory to the first read from the restored \
            etcd. A triangle is a drill that passed in part. A cross is one that failed; it lies \
            at 0 if no server answered.\
            </figcaption></figure>\n<h2>All drills</h2>\n";
        out.add(caption, &[]);
        drill_table(&mut out, &audit.aged_drills());
    }
    end(out)
}

/// The page's plot of recovery times as an SVG element, `width` units wide. It has no styles, but
/// the classes `grid`, `dot`, `triangle` and `cross`.
pub fn recovery_plot(drills: &[PastDrill], width: u16) -> String {
    let mut out = Markup::default();
    pictures::recovery_times(&mut out, drills, None, width.into());
    out.finish()
}

fn banner(out: &mut Markup, audit: &AgedAudit) {
    let count = |result| audit.days.iter().filter(|day| day.result == result).count();
    let passed = count(DayResult::Passed);
    let due = audit.days.len() - count(DayResult::Pending) - count(DayResult::BeforeVault);
    let proven = format!("Restores were proven on {passed} of {}", text::count(due, "day"));
    let (class, title) = match count(DayResult::Failed) {
        _ if audit.drills.is_empty() => ("bad", "No drill is recorded for this period".to_owned()),
        0 => (if passed == due { "good" } else { "unknown" }, proven),
        days => ("bad", format!("{proven}, and FAILED on {days}")),
    };
    let detail = "A drill restores the backup in a sandbox, starts etcd on it and checks the data.";
    verdict(out, class, &title, detail);
    let mut overdue = audit.aged_drills();
    overdue.retain(|(_, age)| age.is_some_and(|age| age.is_overdue()));
    if let days @ 1.. = BTreeSet::from_iter(overdue.iter().map(|(drill, _)| drill.date())).len() {
        let warning = "<p class=\"unknown\">On {}, a drill restored data that was overdue: \
            backups were missing. Such a day does not count as proven.</p>\n";
        out.add(warning, &[&text::count(days, "day")]);
    }
    audit.notes.iter().for_each(|note| out.add("<p class=\"unknown\">{}</p>\n", &[note]));
}

fn summary(out: &mut Markup, audit: &AgedAudit) {
    out.add("<dl>\n", &[]);
    let mut fact =
        |name: &str, value: &dyn Display| out.add("<dt>{}</dt><dd>{}</dd>\n", &[&name, value]);
    fact("Period", &audit.period);
    fact("Days", &audit.days_summary());
    fact("Drills", &audit.drills_summary());
    audit.recovery_summary().iter().for_each(|times| fact("Recovery time", times));
    audit.age_summary().iter().for_each(|ages| fact("Age of data", ages));
    fact("Backup", &audit.source);
    fact("Cluster id", &audit.cluster);
    fact("Vault read", &text::time(audit.read_ms));
    out.add("</dl>\n", &[]);
}

/// One row for each month.
fn calendar(out: &mut Markup, audit: &Audit) {
    let start = "<h2>Days</h2>\n<figure><div class=\"wide\"><table class=\"days\"><tr><td></td>";
    out.add(start, &[]);
    (1..=31).for_each(|day| out.add("<th>{}</th>", &[&day]));
    for month in audit.days.chunk_by(|a, b| a.date.month() == b.date.month()) {
        out.add("</tr>\n<tr><th>{}</th>", &[&month[0].date.strftime("%b %Y")]);
        (1..month[0].date.day()).for_each(|_| out.add("<td></td>", &[]));
        for day in month {
            let (cell, result) = ("<td class=\"{}\" title=\"{}: {}\">{}</td>", day.result);
            out.add(cell, &[&result.id(), &day.date, &result.words(), &result.sign()]);
        }
    }
    out.add("</tr></table></div>\n<figcaption>", &[]);
    for result in BTreeSet::from_iter(audit.days.iter().map(|day| day.result)) {
        out.add("{}&nbsp;{}&emsp;", &[&result.sign(), &result.words()]);
    }
    let caption = "<br>A day has the result of its worst drill. A drill that wrote nothing to the \
        vault is not counted.</figcaption></figure>\n";
    out.add(caption, &[]);
}

fn gaps(out: &mut Markup, audit: &Audit) {
    let gaps = audit.gaps();
    if gaps.is_empty() {
        return;
    }
    out.add("<h2>Days without evidence</h2>\n", &[]);
    out.table(&["When", "#Days", "Result"]);
    for gap in gaps.iter().rev() {
        let row = "<tr><td>{}</td><td class=\"number\">{}</td><td>{}</td></tr>\n";
        out.add(row, &[&gap.period, &gap.days, &gap.result.words()]);
    }
    out.add("</table>\n", &[]);
}
