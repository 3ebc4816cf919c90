//! `holdfast status`: whether a recovery would work now.
//!
//! After an agent is killed, the loss of its last five minutes of log shows only in the log's age.

mod policy;

use super::access::{VaultArguments, VaultPlace};
use super::contract::Output;
use super::document::Document;
use super::output::Stream;
use super::progress::Progress;
use super::{care, intervals, now_ms, replicas, runtime, terminal};
use anyhow::ensure;
use clap::{Args, ValueEnum};
use futures::future::join_all;
use holdfast_policies::clocks::RESTORE_FUTURE_MS;
use holdfast_restore::accepted::Accepted;
use holdfast_restore::control_plane::coverage::Coverage;
use holdfast_restore::readiness::{Findings, Holdings, StorePoint, verdict_name};
use holdfast_restore::{evidence, text};
use holdfast_vault::care::{Report, Severity};
use holdfast_vault::locks::WeakestLock;
use holdfast_vault::nodes::Nodes;
use holdfast_vault::{Vault, agents};

use holdfast_agent::config::VaultConfig;
use holdfast_policies::duration::millis;
use holdfast_policies::health::{self, Check, Verdict};
use holdfast_policies::outcome::{Caveat, Failure, Kind, Outcome};
use holdfast_vault::locks::lock_margin_ms;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::Duration;

/// Column in which the values begin.
const INDENT: usize = 16;
const BACKUP_ADVICE: &str = "An alarm ends with the next backup that does not find its cause. To \
                            take one, run `holdfast backup` on that node.";

/// Arguments of `holdfast status`.
#[derive(Args)]
#[command(
    after_help = "Exit code 0: a recovery would work, the backups need no attention, and etcd \
    needs no urgent care. 1: otherwise."
)]
pub(crate) struct StatusArguments {
    #[command(flatten)]
    vault: VaultArguments,
    /// Greatest allowed age of the newest snapshot, such as 90m [default: from the agent's
    /// schedule, or 25h if that is unknown]
    #[arg(long, value_name = "DURATION", value_parser = holdfast_policies::duration::parse)]
    max_age: Option<Duration>,
    /// Record in the vault that this needs no attention; can be repeated
    #[arg(long, value_enum, value_name = "WHAT")]
    accept: Vec<Acceptable>,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
}

/// What `--accept` takes.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Acceptable {
    /// The present holes in the revision log's window cannot be repaired
    Holes,
    /// The API server's encryption keys are kept outside of the vault
    KeysElsewhere,
}

pub(crate) fn run(arguments: &StatusArguments, outcome: &Outcome) -> anyhow::Result<Document> {
    runtime()?.block_on(async {
        let place = arguments.vault.resolve(outcome)?;
        let vault = place.open(outcome).await?;
        place.report_damage(&vault);
        if !arguments.accept.is_empty() {
            accept(&arguments.accept, &place, &vault, outcome).await?;
        }
        let (now, max_age) = (now_ms(), arguments.max_age);
        let (mut findings, nodes) = gather(&place, &vault, now).await?;
        let of_opening = outcome.caveats().into_iter();
        findings.objections.splice(..0, of_opening.filter(|caveat| !caveat.is_note()));
        let verdict = findings.verdict(now, max_age);
        outcome.extend_shown(findings.caveats(now, max_age));
        let notes = findings.notes(&verdict).into_iter();
        outcome.extend_shown(notes.map(|note| Caveat::new(Kind::NotCovered, note)));
        if arguments.output == Output::Table {
            Stream::for_people().line(screen(&vault, &findings, &nodes, &verdict, now).trim_end());
        }
        let mut report = as_json(&vault, &findings, &verdict, now);
        report["policy"] = policy::as_json(&vault, &nodes);
        let shortfalls = findings.shortfalls(now, max_age).into_iter();
        report["shortfalls"] =
            shortfalls.map(|(kind, text)| json!({"kind": kind, "text": text})).collect();
        Ok(Document::object(report))
    })
}

/// Looks into the vault and its replicas.
async fn gather(place: &VaultPlace, vault: &Vault, now: i64) -> anyhow::Result<(Findings, Nodes)> {
    let mut replicas = replicas::of(place)?;
    // Agents copy no fallback chain.
    replicas.retain(|_| vault.fallback_of().is_none());
    let _progress = Progress::reading("Checking", vault.store(), 0);
    let in_replica = async |replica| {
        let look = async |copy: &Vault| {
            let records = agents::read(copy.access()).await?;
            if let Some(error) = records.iter().find_map(|record| record.content.as_ref().err()) {
                anyhow::bail!("cannot read what checks have found in it: {error}");
            }
            place.report_damage(copy);
            copy.chain().damage().adopt_findings(evidence::suspects(copy.chain(), &records));
            Ok((Holdings::of(copy.chain()).await?, copy.old_key_problem().await))
        };
        let read = replicas::read(vault, replica, look).await;
        let address = replica.address.to_string();
        let old_key = read.as_ref().ok().and_then(|(_, old_key)| old_key.as_ref());
        let old_key = old_key.map(|problem| format!("in {address}, {problem}"));
        (StorePoint { address, holdings: read.map(|(holdings, _)| holdings) }, old_key)
    };
    let ((mut findings, nodes), others) = tokio::join!(
        Findings::gather_with_nodes(vault, now),
        join_all(replicas.iter().map(in_replica))
    );
    for (replica, old_key_problem) in others {
        findings.stores.push(replica);
        findings.add_old_key_problem(old_key_problem);
    }
    let configured = place.configured.as_ref().filter(|_| !place.is_past());
    findings.lock_margins_ms = configured.map(lock_margins_ms).unwrap_or_default();
    Ok((findings, nodes))
}

async fn accept(
    what: &[Acceptable],
    place: &VaultPlace,
    vault: &Vault,
    outcome: &Outcome,
) -> anyhow::Result<()> {
    ensure!(!place.is_past(), Failure::Refused.because("with --as-of a vault is only read"));
    // This command has no --accept-partial; each caveat names its own way on.
    let permit = outcome.permit().map_err(|refused| Failure::Refused.because(refused))?;
    let mut accepted = Accepted::of(&agents::read(vault.access()).await?);
    accepted.has_keys_elsewhere |= what.contains(&Acceptable::KeysElsewhere);
    if what.contains(&Acceptable::Holes) {
        for hole in Findings::of(vault, now_ms()).await.holes {
            if !accepted.covers(&hole) {
                accepted.holes.push((hole.from_ms, hole.until_ms));
            }
        }
    }
    Ok(accepted.write(vault.chain(), &permit).await?)
}

fn lock_margins_ms(vault: &VaultConfig) -> BTreeMap<String, i64> {
    let margin_ms = vault.object_lock.as_ref().map_or(0, |it| lock_margin_ms(millis(it.period)));
    vault.locked_stores().iter().map(|(_, address)| (address.to_string(), margin_ms)).collect()
}

fn as_json(vault: &Vault, findings: &Findings, verdict: &Verdict, now: i64) -> Value {
    let witness = vault.witness();
    let status = findings.status.as_ref();
    let moment = |ms: i64| (ms > 0).then_some(ms);
    json!({
        "verdict": verdict_name(verdict.outcome()),
        "notes": findings.notes(verdict),
        "broken_snapshots": verdict.broken,
        "recoverable": verdict.recoverable != health::Outcome::Failed,
        "care": findings.care(now).as_ref().map(care::as_json),
        "problems": problems_as_json(verdict),
        "last_backup": findings.newest.as_ref().map(|newest| json!({
            "snapshot": newest.number,
            "revision": newest.revision,
            "taken_ms": newest.moment_ms(),
            "age_seconds": findings.age_ms(now) / 1000,
        })),
        "last_proven_restore": findings.proven.as_ref().map(|report| json!({
            "snapshot": report.snapshot,
            "level": report.level,
            "finished_ms": report.finished_ms,
            "recovery_ms": moment(report.recovery_ms),
        })),
        "agent": status.map(|status| json!({
            "host": status.host,
            "version": status.agent_version,
            "written_ms": status.written_ms,
            "next_run_ms": moment(status.next_run_ms),
            "overdue_ms": moment(status.overdue_ms),
            "next_drill_ms": moment(status.next_drill_ms),
        })),
        "stores": findings.stores.iter().map(|store| json!({
            "address": store.address,
            "revision": store.known().map(|point| point.revision),
            "recovery_point_ms": store.known().map(|point| point.time_ms),
            "error": store.holdings.as_ref().err(),
            "restorable": store.holdings.as_ref().ok().map(|found| intervals::as_json(&found.intervals)),
            "log_bytes": store.holdings.as_ref().ok().map(|found| found.log_bytes),
            "object_lock": store.holdings.as_ref().ok().map(|found| json!({
                "snapshot": found.locks.snapshot.as_ref().and_then(lock_as_json),
                "log": found.locks.log.as_ref().and_then(lock_as_json),
            })),
        })).collect::<Vec<_>>(),
        "last_recovery": last_recovery(vault).map(|(time_ms, text)| json!({
            "time_ms": time_ms,
            "text": text,
        })),
        "control_plane": findings.control_plane,
        "snapshots": findings.snapshots,
        "packs_log": vault.head().packs_log,
        "space_bytes": findings.space_bytes,
        "keys_open_everything": findings.locked.is_empty(),
        "newest_commit": {"era": witness.era, "number": witness.number, "sha256": witness.sha256},
        "address": vault.store().address(),
        "cluster": witness.cluster,
        "cluster_name": vault.cluster_name(),
    })
}

pub(super) fn problems_as_json(verdict: &Verdict) -> Value {
    let problems = verdict.failures().map(|problem| {
        json!({
            "check": problem.check,
            "subject": problem.subject.to_string(),
            "text": problem.to_string(),
            "since_ms": (problem.since_ms > 0).then_some(problem.since_ms),
        })
    });
    problems.collect()
}

fn lock_as_json(weakest: &WeakestLock) -> Option<Value> {
    weakest
        .lock
        .map(|lock| json!({"object": weakest.name, "until_ms": lock.until_ms, "mode": lock.mode}))
}

/// A line for each store on S3.
fn locks(findings: &Findings, now: i64) -> Vec<String> {
    let describe = |weakest: &WeakestLock| match weakest.lock {
        Some(lock) if lock.until_ms > now => format!(
            "{} until {} ({} left)",
            lock.mode,
            text::time(lock.until_ms),
            text::span(lock.until_ms - now)
        ),
        Some(lock) => format!("ended {}", text::time(lock.until_ms)),
        None => "none".to_owned(),
    };
    let line = |store: &StorePoint| {
        let locks = &store.holdings.as_ref().ok()?.locks;
        let log = locks.log.as_ref().map(|log| format!("; revision log: {}", describe(log)));
        let place = (findings.stores.len() > 1).then(|| format!(", in {}", store.address));
        Some([Some(describe(locks.snapshot.as_ref()?)), log, place].into_iter().flatten().collect())
    };
    findings.stores.iter().filter_map(line).collect()
}

/// The whole report, at most as wide as the terminal.
fn screen(
    vault: &Vault,
    findings: &Findings,
    nodes: &Nodes,
    verdict: &Verdict,
    now: i64,
) -> String {
    let mut out = Screen::default();
    let at = |ms: i64| format!("{} ({} ago)", text::time(ms), text::span(now - ms));
    let care = findings.care(now);
    summary(&mut out, findings, verdict, now);
    out.text.push('\n');
    out.field(
        "Last backup",
        &match &findings.newest {
            Some(newest) => {
                let (number, revision) = (newest.number, newest.revision);
                format!("{}, snapshot {number}, revision {revision}", at(newest.moment_ms()))
            }
            None => "none".to_owned(),
        },
    );
    if findings.stores.len() > 1 || !vault.head().log_epochs().is_empty() {
        recovery_points(&mut out, findings, now);
    }
    let own = findings.stores.first().and_then(|own| own.holdings.as_ref().ok());
    out.fields("Restorable", &own.map(|own| intervals::lines(&own.intervals)).unwrap_or_default());
    out.fields("Object lock", &locks(findings, now));
    out.fields(
        "Control plane",
        &Vec::from_iter(findings.control_plane.iter().map(Coverage::summary)),
    );
    out.fields("Policy", &policy::lines(vault, nodes));
    out.field("Next backup", &next_backup(findings, now));
    out.field("Proven restore", &proven(findings, at));
    if let Some((time_ms, text)) = last_recovery(vault) {
        let time = time_ms.map(|time_ms| format!("{}: ", at(time_ms))).unwrap_or_default();
        out.field("Last recovery", &format!("{time}{}", text::printable(text.as_bytes())));
    }
    let urgent = care.iter().flat_map(Report::needs).filter(|one| one.severity == Severity::Urgent);
    let alarms = verdict.failures().filter(|found| found.check > Check::Stores);
    let alarms = match alarms.count() + urgent.count() {
        0 if findings.status.is_none() => "unknown".to_owned(),
        0 => "none".to_owned(),
        count => format!("{count}, see above"),
    };
    out.field("Alarms", &alarms);
    out.field("Care of etcd", &care_line(care.as_ref(), now));
    let (count, space) = (findings.snapshots, text::bytes(findings.space_bytes));
    let log = own.map(|own| own.log_bytes).filter(|bytes| *bytes > 0);
    let log =
        log.map(|bytes| format!(" and {} of revision log", text::bytes(bytes))).unwrap_or_default();
    out.field("Space used", &format!("{space} for {}{log}", text::count(count, "snapshot")));
    if !vault.head().packs_log && !vault.head().log_epochs().is_empty() {
        out.field("", super::vault::PACK_ADVICE);
    }
    let keys =
        if findings.locked.is_empty() { "open everything" } else { "do not open everything" };
    out.field("Keys at hand", keys);
    let witness = vault.witness();
    let written = at(vault.head().time_ms);
    out.field("Newest commit", &format!("{}, {written}", witness.number));
    let name = vault.cluster_label();
    out.field("Vault", &format!("{}, cluster {name}", vault.store().address()));
    if vault.is_unsealed() {
        out.field(
            "",
            "NOT ENCRYPTED: anyone who can read the store can read the cluster's secrets",
        );
    }
    out.field("Next step", next_step(findings, verdict, care.as_ref()));
    terminal::fit(std::io::stdout(), out.text)
}

fn next_step(findings: &Findings, verdict: &Verdict, care: Option<&Report>) -> &'static str {
    if verdict.failures().next().is_some() || verdict.recoverable != health::Outcome::Passed {
        "correct the problems at the top; see docs/reference/messages.md"
    } else if care.is_some_and(|care| care.needs().next().is_some()) {
        "run `holdfast doctor`"
    } else if findings.proven.is_none() {
        "run `holdfast drill`"
    } else {
        "none"
    }
}

/// How `holdfast run` began the present timeline, unless that is the first. The time is known while
/// its first snapshot is kept.
fn last_recovery(vault: &Vault) -> Option<(Option<i64>, String)> {
    let timeline = vault.head().timeline.as_ref().filter(|_| vault.head().claim.is_some())?;
    let first = vault.chain().catalogue().get(timeline.since_number);
    (!timeline.parent_id.is_empty())
        .then(|| (first.map(|one| one.time_ms), timeline.reason.clone()))
}

fn care_line(report: Option<&Report>, now: i64) -> String {
    let Some(report) = report else { return "not known; run `holdfast doctor`".to_owned() };
    let needs = report.needs().count();
    let (found, age) = (text::count(needs, "finding"), text::span(now - report.time_ms));
    match report.findings.len() - needs {
        0 => format!("{found}, {age} ago"),
        unknown => format!("{found}, {age} ago; {unknown} not known, see `holdfast doctor`"),
    }
}

fn proven(findings: &Findings, at: impl Fn(i64) -> String) -> String {
    let Some(report) = &findings.proven else { return "never; run `holdfast drill`".to_owned() };
    let took = match report.recovery_ms {
        0 => String::new(),
        ms => format!(", serving after {}", text::seconds(ms)),
    };
    let (level, snapshot) = (holdfast_policies::level::explained(report.level), report.snapshot);
    format!("{}, snapshot {snapshot} up to level {level}{took}", at(report.finished_ms))
}

/// The first line, the problems and the notes.
fn summary(out: &mut Screen, findings: &Findings, verdict: &Verdict, now: i64) {
    let (age, care) = (text::span(findings.age_ms(now)), findings.care(now).unwrap_or_default());
    let needs = Vec::from_iter(care.needs().map(care::item));
    let (count, notes) = (verdict.failures().count(), findings.notes(verdict));
    let things = if count == 1 { "one thing needs".into() } else { format!("{count} things need") };
    let is_data_only = verdict.problems.iter().any(|found| {
        matches!(
            found.check,
            Check::ControlPlane | Check::Decryption | Check::KeyFile | Check::ApiServer
        )
    });
    let headline = match verdict.recoverable {
        health::Outcome::Failed => "NOT RECOVERABLE:".to_owned(),
        health::Outcome::Unknown => {
            format!("NOT KNOWN whether a restore works, and {things} attention:")
        }
        _ if count == 0 && !needs.is_empty() => {
            format!("RECOVERABLE: the newest snapshot is {age} old, BUT etcd needs care:")
        }
        _ if count == 0 => {
            format!("RECOVERABLE: the newest snapshot is {age} old, nothing needs attention.")
        }
        _ if is_data_only => format!(
            "ONLY THE DATA can be restored, to a snapshot {age} old, and {things} attention:"
        ),
        _ => format!("RECOVERABLE to a snapshot {age} old, BUT {things} attention:"),
    };
    out.paragraph(0, &headline);
    for problem in verdict.failures() {
        let since = match problem.since_ms {
            0 => String::new(),
            since => format!(" (since {})", text::time(since)),
        };
        out.paragraph(2, &format!("- {problem}{since}"));
    }
    if verdict.failures().any(|found| Check::OF_BACKUP.contains(&found.check)) {
        out.paragraph(0, BACKUP_ADVICE);
    }
    if !needs.is_empty() && (count > 0 || verdict.recoverable != health::Outcome::Passed) {
        out.paragraph(0, "etcd needs care:");
    }
    needs.iter().for_each(|item| out.paragraph(2, item));
    if !notes.is_empty() {
        out.paragraph(0, "Not covered:");
    }
    notes.iter().for_each(|note| out.paragraph(2, &format!("- note: {note}")));
}

fn recovery_points(out: &mut Screen, findings: &Findings, now: i64) {
    for (place, store) in findings.stores.iter().enumerate() {
        let point = store.known().map(|point| match now - point.time_ms {
            age if age < -RESTORE_FUTURE_MS => {
                format!("dated in the future, revision {}", point.revision)
            }
            age => format!("{} ago, revision {}", text::span(age.max(0)), point.revision),
        });
        out.field(
            if place == 0 { "Recovery point" } else { "" },
            &format!("{}, in {}", point.as_deref().unwrap_or("unknown"), store.address),
        );
    }
}

fn next_backup(findings: &Findings, now: i64) -> String {
    let Some(status) = &findings.status else {
        return format!("unknown: {}", findings.status_unknown);
    };
    let who = format!("by the agent on {}", status.host);
    match status.next_run_ms {
        _ if status.has_stopped => {
            format!("none planned: the agent on {} has stopped", status.host)
        }
        0 => format!("none planned {who}"),
        next if next > now => format!("{} (in {}) {who}", text::time(next), text::span(next - now)),
        next => format!(
            "was due {} ago {who}, last heard of {} ago",
            text::span(now - next),
            text::span(now - status.written_ms)
        ),
    }
}

#[derive(Default)]
struct Screen {
    text: String,
}

impl Screen {
    fn field(&mut self, name: &str, value: &str) {
        self.line(name, INDENT, value);
    }

    fn fields(&mut self, name: &str, values: &[String]) {
        for (at, value) in values.iter().enumerate() {
            self.field(if at == 0 { name } else { "" }, value);
        }
    }

    fn paragraph(&mut self, indent: usize, value: &str) {
        self.line("", indent, value);
    }

    fn line(&mut self, name: &str, indent: usize, value: &str) {
        let value = Vec::from_iter(value.split_whitespace()).join(" ");
        _ = writeln!(self.text, "{name:indent$}{value}");
    }
}
