//! The page of all drills of a period.

use std::collections::BTreeSet;

use askama::Template;

use super::pictures::{self, RecoveryTimes};
use super::{Frame, render, seconds};
use crate::support::text;
use crate::verify::drill::{Audit, Day, DayResult, DrillResult, PastDrill};

#[derive(Template)]
#[template(path = "period.html")]
struct PeriodPage<'a> {
    frame: Frame,
    audit: &'a Audit,
    overdue_days: usize,
    months: Vec<&'a [Day]>,
    results: BTreeSet<DayResult>,
    drills: &'a [PastDrill],
    plot: RecoveryTimes<'a>,
}

/// The page that shows an auditor whether restores were tested in a period, and on how old data.
pub fn page_of_period(audit: &Audit) -> String {
    let overdue = audit.drills.iter().filter(|drill| drill.is_overdue());
    render(&PeriodPage {
        frame: frame(audit),
        audit,
        overdue_days: BTreeSet::from_iter(overdue.map(PastDrill::date)).len(),
        months: audit.days.chunk_by(|a, b| a.date.month() == b.date.month()).collect(),
        results: audit.days.iter().map(|day| day.result).collect(),
        drills: &audit.drills,
        plot: pictures::recovery_times(&audit.drills, None, pictures::WIDTH),
    })
}

/// The page's plot of recovery times as an SVG element, `width` units wide. It has no styles, but
/// the classes `grid`, `dot`, `triangle` and `cross`.
pub fn recovery_plot(drills: &[PastDrill], width: u16) -> String {
    render(&pictures::recovery_times(drills, None, width.into()))
}

fn frame(audit: &Audit) -> Frame {
    let count = |result| audit.days.iter().filter(|day| day.result == result).count();
    let passed = count(DayResult::Passed);
    let due = audit.days.len() - count(DayResult::Pending) - count(DayResult::BeforeVault);
    let proven = format!("Restores were proven on {passed} of {}", text::count(due, "day"));
    let (class, verdict) = match count(DayResult::Failed) {
        _ if audit.drills.is_empty() => ("bad", "No drill is recorded for this period".to_owned()),
        0 => (if passed == due { "good" } else { "unknown" }, proven),
        days => ("bad", format!("{proven}, and FAILED on {days}")),
    };
    let detail = "A drill restores the backup in a sandbox, starts etcd on it and checks the data.";
    let mut facts = vec![
        ("Period", audit.period.to_string()),
        ("Days", audit.days_summary()),
        ("Drills", audit.drills_summary()),
    ];
    facts.extend(audit.recovery_summary().map(|times| ("Recovery time", times)));
    facts.extend(audit.age_summary().map(|ages| ("Age of data", ages)));
    facts.push(("Backup", audit.source.to_string()));
    facts.push(("Cluster id", audit.cluster.to_string()));
    facts.push(("Vault read", text::time(audit.read_ms)));
    let heading = format!("Restore drills of {}", audit.name());
    let title = format!("{heading}, {}", audit.period);
    Frame { title, heading, class, verdict, detail: detail.to_owned(), facts }
}
