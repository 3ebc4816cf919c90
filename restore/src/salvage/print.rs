//! The report of a salvage, for people and for programs.

use std::fmt::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_core::salvage::{Doubt, Report, Verdict};
use holdfast_kube::layout::Layout;
use serde_json::{Value, json};

use crate::support::text::count;

/// The keys and the ranges of revisions that the text lists.
const LISTED: usize = 20;

/// The report, with the verdict at its end.
pub fn as_text(report: &Report) -> String {
    let (verdict, mut text) = (report.verdict(), String::new());
    let none = (report.damage.is_empty() && verdict == Verdict::Exact).then(|| "none found".into());
    let sections = [
        ("Damage", report.damage.iter().cloned().chain(none).collect()),
        ("Evidence", report.evidence.clone()),
        ("Values", values(report)),
        ("Lost", losses(report)),
        ("Doubtful", doubts(report)),
        ("Note", notes(report)),
    ];
    for (mut title, lines) in sections {
        for line in lines {
            _ = writeln!(text, "{:<10}{line}", std::mem::take(&mut title));
        }
    }
    let (revision, keys) = (report.revision, count(report.keys, "key"));
    text + &match verdict {
        Verdict::Exact => match report.unconfirmed {
            Some(tail) => format!(
                "\nEXACT up to revision {}, then {} up to revision {revision}: {keys}.",
                tail.after_revision,
                unconfirmed_entries(tail.requests)
            ),
            None => format!("\nEXACT up to revision {revision}: {keys}."),
        },
        Verdict::Partial if report.is_consistent() => {
            let verb = if report.lost_entries > 0 { "are" } else { "may be" };
            format!(
                "\nPARTIAL: {keys} as they were at revision {revision}; later writes {verb} lost."
            )
        }
        Verdict::Partial => {
            format!("\nPARTIAL: {keys} at revision {revision}, with the losses and doubts above.")
        }
        Verdict::Nothing => {
            "\nNOTHING TO SAVE: no records of etcd were found, and no WAL that begins early enough."
                .into()
        }
    }
}

fn unconfirmed_entries(number: u64) -> String {
    format!("{number} unconfirmed {}", if number == 1 { "entry" } else { "entries" })
}

fn values(report: &Report) -> Vec<String> {
    let all = [
        (report.compared_values, "proven by the checksums of the WAL or the backup"),
        (report.decoded_values, "without a checksum, but decoded as Kubernetes objects"),
        (report.unchecked_values, "not checked: no checksum, and nothing to compare with"),
    ];
    all.iter()
        .filter(|(number, _)| *number > 0)
        .map(|(number, how)| format!("{number} {how}"))
        .collect()
}

fn losses(report: &Report) -> Vec<String> {
    let ranges =
        report.lost_revisions.iter().take(LISTED).map(|lost| match lost.clone().into_inner() {
            (first, last) if first == last => first.to_string(),
            (first, last) => format!("{first} to {last}"),
        });
    let ranges = Vec::from_iter(ranges.chain(more(report.lost_revisions.len() as u64))).join(", ");
    let (revision, later) = (report.revision, count(report.lost_entries, "request"));
    let all = [
        (!ranges.is_empty()).then(|| format!("revisions {ranges}")),
        (!ranges.is_empty())
            .then(|| "keys written then may be missing or outdated, deleted ones back".into()),
        (report.lost_entries > 0).then(|| format!("up to {later} after revision {revision}")),
    ];
    all.into_iter().flatten().collect()
}

fn doubts(report: &Report) -> Vec<String> {
    let layout = Layout::default();
    let keys = report.doubtful_keys.iter().take(LISTED).map(|(key, doubt)| {
        let name = match layout.parts(key) {
            Some([resource, "", name]) => format!("{resource} {name}"),
            Some([resource, namespace, name]) => format!("{resource} {namespace}/{name}"),
            None => String::from_utf8_lossy(key).into_owned(),
        };
        match *doubt == Doubt::Damaged && name.as_bytes() != key {
            true => format!("{}: {doubt} ({})", name.escape_debug(), key.escape_ascii()),
            false => format!("{}: {doubt}", name.escape_debug()),
        }
    });
    report.doubts.iter().cloned().chain(keys).chain(more(report.doubtful_count)).collect()
}

fn more(total: u64) -> Option<String> {
    let rest = total.saturating_sub(LISTED as u64);
    (rest > 0).then(|| format!("and {rest} more (see -o json)"))
}

fn notes(report: &Report) -> Vec<String> {
    let others = (report.members > 1).then(|| {
        format!(
            "this is one of {} members, and the others may have later writes. If they have a \
             quorum, let this one join again instead",
            report.members
        )
    });
    report.notes.iter().cloned().chain(others).collect()
}

/// The report as the fields of a JSON object.
pub fn as_json(report: &Report) -> Value {
    let layout = Layout::default();
    let key = |(key, doubt): &(Vec<u8>, Doubt)| {
        let object = layout.parts(key).map(|[resource, namespace, name]| {
            json!({"resource": resource, "namespace": namespace, "name": name})
        });
        let exact = str::from_utf8(key).is_err().then(|| STANDARD.encode(key));
        json!({"key": String::from_utf8_lossy(key), "key_base64": exact, "object": object, "reason": doubt})
    };
    let lost =
        report.lost_revisions.iter().map(|lost| json!({"first": lost.start(), "last": lost.end()}));
    json!({
        "verdict": report.verdict(),
        "revision": report.revision,
        "confirmed_revision": report.unconfirmed.map_or(report.revision, |tail| tail.after_revision),
        "unconfirmed_requests": report.unconfirmed.map_or(0, |tail| tail.requests),
        "highest_revision": Some(report.highest_revision).filter(|highest| *highest < i64::MAX),
        "keys": report.keys,
        "consistent": report.is_consistent(),
        "damage": report.damage,
        "evidence": report.evidence,
        "values": {
            "compared": report.compared_values,
            "decoded": report.decoded_values,
            "unchecked": report.unchecked_values,
        },
        "lost_revisions": Vec::from_iter(lost),
        "lost_requests": report.lost_entries,
        "doubts": report.doubts,
        "doubtful_keys": Vec::from_iter(report.doubtful_keys.iter().map(key)),
        "doubtful_count": report.doubtful_count,
        "notes": notes(report),
    })
}
