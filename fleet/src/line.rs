//! Sums up the copies of a cluster. The verdict is that of `holdfast status` on its vault, with the
//! replicas beside it.
//!
//! Nothing tells a vault from a copy that was made by hand, so each such copy is judged as the
//! vault, and the worst one gives the line.

use std::cmp::Reverse;
use std::sync::Arc;

use holdfast_policies::health::{Check, Observation, Outcome, Verdict};
use holdfast_restore::drill::{DayResult, DrillResult, PastDrill};
use holdfast_restore::readiness::{Findings, Holdings, StorePoint};
use holdfast_restore::text;
use holdfast_vault::care;
use holdfast_vault::format::ClusterId;
use holdfast_vault::restorable::RecoveryPoint;

use crate::monitor::{ClusterCopy, Location};
use crate::reading::Reading;

/// A copy with its reading, or with the reason why it has no recent one.
type RecentCopy<'a> = (&'a ClusterCopy, Result<&'a Reading, String>);

/// How a cluster is doing, worst first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// Its newest data cannot be restored.
    NotRecoverable,
    /// It is not protected.
    Problem,
    /// There is no verdict.
    #[default]
    Unreadable,
    /// Something should be corrected, but endangers no backup yet.
    Warning,
    /// The first reading is under way.
    Reading,
    /// Nothing has failed, but something is not known.
    Unproven,
    /// A recovery would work, and nothing needs attention.
    Protected,
}

/// A cluster, or an address at which clusters may be missed.
#[derive(Debug, Clone, Default)]
pub struct Line {
    /// `None`: the line is about an address.
    pub cluster: Option<ClusterId>,
    /// The cluster's name. Without one, the vault's folder and the beginning of its id.
    pub name: String,
    /// The address of the vault that the verdict is about.
    pub address: String,
    /// How it is doing.
    pub state: State,
    /// Why there is no verdict.
    pub error: String,
    /// Empty if the cluster was not read.
    pub verdict: Verdict,
    /// See [`Findings::notes`].
    pub notes: Vec<String>,
    /// What the last check has found in that vault.
    pub findings: Option<Arc<Findings>>,
    /// When that check began.
    pub checked_ms: Option<i64>,
    /// The age of the newest state in the first copy that can be read, as of that reading.
    pub at_risk_ms: Option<i64>,
    /// The vaults and then the replicas, each with the newest state first.
    pub copies: Vec<CopySummary>,
}

/// One copy of a cluster.
#[derive(Debug, Clone)]
pub struct CopySummary {
    /// Where it is.
    pub location: Location,
    /// Whether an agent has marked it as a replica.
    pub is_replica: bool,
    /// Why it is not known what it holds.
    pub error: Option<String>,
    /// Its newest state.
    pub point: Option<RecoveryPoint>,
    /// Whether that state is sound and recent, and keeps up with the first copy.
    pub is_current: bool,
}

impl State {
    fn of(verdict: &Verdict) -> State {
        match verdict.outcome() {
            Outcome::Passed => State::Protected,
            Outcome::Unknown => State::Unproven,
            Outcome::Failed if verdict.recoverable == Outcome::Failed => State::NotRecoverable,
            Outcome::Failed if verdict.problems.is_empty() => State::Warning,
            Outcome::Failed => State::Problem,
        }
    }

    /// Whether `holdfast status` would exit with 0.
    pub fn is_ok(self) -> bool {
        self >= State::Unproven
    }
}

impl Line {
    pub(crate) fn without_verdict(address: &str, state: State, error: &str) -> Line {
        let (name, address) = (address.to_owned(), address.to_owned());
        Line { name, address, state, error: error.to_owned(), ..Line::default() }
    }

    /// A reading that is older than `limit_ms` does not count.
    pub(crate) fn of<'a>(
        copies: impl Iterator<Item = &'a ClusterCopy>,
        now_ms: i64,
        limit_ms: i64,
    ) -> Line {
        let mut copies = Vec::from_iter(copies.map(|copy| (copy, recent(copy, now_ms, limit_ms))));
        copies.sort_by_key(|(copy, reading)| {
            let newest =
                |read: &&Reading| (read.point.map(|point| point.time_ms), read.head.number);
            (copy.is_replica, Reverse(reading.as_ref().ok().map(newest)))
        });
        let (first, _) = copies[0];
        let named = copies.iter().find(|(copy, _)| !copy.name.is_empty());
        let newest = copies.iter().find_map(|(_, reading)| reading.as_ref().ok().copied());
        Line {
            cluster: Some(first.location.cluster),
            name: named.map_or_else(|| unnamed(&first.location), |(copy, _)| copy.name.clone()),
            at_risk_ms: newest.and_then(Reading::age_ms),
            copies: copies.iter().map(|(copy, own)| summary(copy, own, newest)).collect(),
            ..worst(&copies)
        }
    }

    /// Its state in a few words. Unlike the causes, they name no key or object.
    pub fn title(&self) -> &'static str {
        match self.state {
            State::NotRecoverable => "Not recoverable",
            State::Problem | State::Warning => {
                self.verdict.failures().next().map_or("etcd needs care", |first| title(first.check))
            }
            State::Unreadable => "Vault unreadable",
            State::Reading => "Reading",
            State::Unproven if self.last_drill_result().is_none() => "No drill yet",
            State::Unproven => "Not proven",
            State::Protected => "Protected",
        }
    }

    /// What keeps it from being good, most serious first.
    pub fn causes(&self) -> impl Iterator<Item = &Observation> {
        let has_failed = self.verdict.outcome() == Outcome::Failed;
        let is_cause = move |note: &&Observation| !has_failed && note.outcome == Outcome::Unknown;
        self.verdict.failures().chain(self.verdict.notes.iter().filter(is_cause))
    }

    /// What an agent has found in the running etcd.
    pub fn care(&self) -> Option<care::Report> {
        self.findings.as_ref()?.care(self.checked_ms?)
    }

    /// The first cause, or why there is no verdict; and the first thing in etcd that needs care.
    pub fn cause(&self) -> String {
        let mut causes = self.causes();
        let cause = match (causes.next(), causes.count()) {
            (None, _) => self.error.clone(),
            (Some(first), 0) => first.to_string(),
            (Some(first), more) => format!("{first} (and {more} more)"),
        };
        let cause = match self.care().unwrap_or_default().needs().next() {
            Some(first) if cause.is_empty() => format!("etcd needs care: {first}"),
            Some(first) => format!("{cause}; etcd needs care: {first}"),
            None => cause,
        };
        match self.copies.iter().filter(|copy| !copy.is_replica).count() {
            vaults @ 2.. if !cause.is_empty() => {
                format!("{}, one of its {vaults} vaults: {cause}", self.address)
            }
            _ => cause,
        }
    }

    /// Such as `passed 10h 2m ago`; `None`: the cluster was not read.
    pub fn last_drill(&self, now_ms: i64) -> Option<String> {
        let Some((time_ms, result)) = self.last_drill_result() else {
            return self.findings.as_ref().map(|_| "never".to_owned());
        };
        Some(format!("{} {} ago", DayResult::from(result).words(), text::span(now_ms - time_ms)))
    }

    /// When and how the last drill ended. One that failed may have left no report.
    pub fn last_drill_result(&self) -> Option<(i64, DrillResult)> {
        let findings = self.findings.as_ref()?;
        let reported = findings.last_drill.as_ref().map(PastDrill::from);
        let reported = reported.map(|drill| (drill.finished_ms, drill.result));
        let failed = findings.status.as_ref().and_then(|status| status.failed_drill.as_ref());
        reported.max(failed.map(|drill| (drill.ended_ms, DrillResult::Failed)))
    }

    /// The number of copies that are current.
    pub fn current_copies(&self) -> usize {
        self.copies.iter().filter(|copy| copy.is_current).count()
    }
}

/// The replicas come last in `copies`. If there is nothing else, the first one is judged.
fn worst(copies: &[RecentCopy<'_>]) -> Line {
    let address = copies[0].0.location.address();
    if copies.iter().any(|(copy, _)| copy.reading.is_none()) {
        return Line::without_verdict(address, State::Reading, "");
    }
    let (vaults, replicas) =
        copies.split_at(copies.partition_point(|(copy, _)| !copy.is_replica).max(1));
    let lost = loss(vaults).map(|why| Line::without_verdict(address, State::Unreadable, &why));
    let lines = vaults.iter().map(|vault| judge(vault, replicas)).chain(lost);
    lines.min_by_key(|line| line.state).unwrap_or_default()
}

fn judge((vault, reading): &RecentCopy<'_>, replicas: &[RecentCopy<'_>]) -> Line {
    let address = vault.location.address();
    let reading = match reading {
        Ok(reading) => reading,
        Err(error) => return Line::without_verdict(address, State::Unreadable, error),
    };
    let mut findings = Findings::clone(&reading.findings);
    findings.stores.extend(replicas.iter().map(|(replica, own)| StorePoint {
        address: replica.location.address().to_owned(),
        holdings: own.clone().and_then(|own| holdings_as_of(own, reading.checked_ms)),
    }));
    let verdict = findings.verdict(reading.checked_ms, reading.max_age);
    let is_urgent = findings.care(reading.checked_ms).is_some_and(|care| care.is_urgent());
    Line {
        address: address.to_owned(),
        state: State::of(&verdict).min(if is_urgent { State::Warning } else { State::Protected }),
        notes: findings.notes(&verdict),
        verdict,
        findings: Some(reading.findings.clone()),
        checked_ms: Some(reading.checked_ms),
        ..Line::default()
    }
}

/// Why none of these can be the vault that the replicas were copied from.
fn loss(vaults: &[RecentCopy<'_>]) -> Option<String> {
    let (first, _) = vaults[0];
    if first.is_replica {
        return Some("only a replica was found, and not the vault that the agents write to".into());
    }
    vaults.iter().all(|(vault, _)| vault.head() < vault.expected_head).then(|| {
        let (_, number) = first.expected_head.unwrap_or_default();
        format!(
            "the vault was rolled back, or is an old copy: only a replica has commit {number}. \
             `holdfast vault copy --heal` from that replica repairs it"
        )
    })
}

fn recent(copy: &ClusterCopy, now_ms: i64, limit_ms: i64) -> Result<&Reading, String> {
    let reading = copy.reading.as_ref().ok_or("it is still being read")?.as_ref()?;
    match now_ms - reading.refreshed_ms {
        age_ms if age_ms > limit_ms => Err(format!("it was last read {} ago", text::span(age_ms))),
        _ => Ok(reading),
    }
}

/// A replica for a verdict of another time. Its state keeps the age that it had when it was read.
fn holdings_as_of(replica: &Reading, time_ms: i64) -> Result<Holdings, String> {
    if let Some(error) = &replica.findings.unreadable_record {
        return Err(format!("cannot read what checks have found in it: {error}"));
    }
    let mut holdings = replica.store().holdings?;
    if let Some(point) = &mut holdings.point {
        point.time_ms += time_ms - replica.refreshed_ms;
    }
    Ok(holdings)
}

fn summary(
    copy: &ClusterCopy,
    reading: &Result<&Reading, String>,
    newest: Option<&Reading>,
) -> CopySummary {
    let own = reading.as_ref().ok();
    let is_current = own.zip(newest).is_some_and(|(own, newest)| {
        let snapshot = |read: &Reading| read.findings.newest.as_ref().map(|entry| entry.number);
        let is_recent = newest.log_limit_ms() > 0
            || snapshot(own) >= snapshot(newest)
                && newest.findings.overdue_ms(newest.max_age) >= Some(newest.refreshed_ms);
        let problem = own.store().problem(own.refreshed_ms, newest.log_limit_ms());
        own.point.is_some() && is_recent && problem.is_none()
    });
    CopySummary {
        location: copy.location.clone(),
        is_replica: copy.is_replica,
        error: reading.as_ref().err().cloned(),
        point: own.and_then(|own| own.point),
        is_current,
    }
}

fn unnamed(location: &Location) -> String {
    let folder = location.address().rsplit('/').next().unwrap_or_default();
    let folder = percent_encoding::percent_decode_str(folder).decode_utf8_lossy();
    format!("{folder} ({})", &location.cluster.to_string()[..8])
}

/// One sentence about all lines, without a full stop.
pub fn headline(lines: &[Line]) -> String {
    let (clusters, places): (Vec<_>, Vec<_>) =
        lines.iter().partition(|line| line.cluster.is_some());
    let failing = |lines: &[&Line]| lines.iter().filter(|line| line.state < State::Reading).count();
    let unproven = clusters.iter().filter(|line| line.state == State::Unproven).count();
    let all = text::count(clusters.len(), "cluster");
    let of_clusters = match (failing(&clusters), unproven) {
        (1, _) => format!("1 of {all} needs attention"),
        (count @ 2.., _) => format!("{count} of {all} need attention"),
        _ if lines.iter().any(|line| line.state == State::Reading) => {
            format!("Reading, {all} so far")
        }
        _ if clusters.is_empty() => "No cluster was found".to_owned(),
        (_, 1) => format!("1 of {all} is not known to be protected"),
        (_, 2..) => format!("{unproven} of {all} are not known to be protected"),
        _ if clusters.len() == 1 => "1 cluster is protected".to_owned(),
        _ => format!("{all} are protected"),
    };
    match failing(&places) {
        0 => of_clusters,
        1 => format!("1 address needs attention. {of_clusters}"),
        count => format!("{count} addresses need attention. {of_clusters}"),
    }
}

fn title(check: Check) -> &'static str {
    match check {
        Check::NewestState | Check::Integrity | Check::Rebuild => "Backup damaged",
        Check::Stores => "Backups late or incomplete",
        Check::Findings => "Alarm from a backup",
        Check::History => "Other timeline",
        Check::Backup | Check::LastBackup => "Backup failed",
        Check::Service => "Alarm from an agent",
        Check::Replica => "Replica behind",
        Check::Locks => "Locks not extended",
        Check::Files | Check::ControlPlane => "Node files incomplete",
        Check::Drill
        | Check::Decryption
        | Check::KeyFile
        | Check::ApiServer
        | Check::Server
        | Check::ScheduledDrill
        | Check::LastDrill => "Drill failed",
        Check::Schedule => "Backups late",
        Check::Certificates | Check::Upkeep => "Needs upkeep",
    }
}
