//! Which checks a drill has made, and the reports in a vault as observations.

use std::collections::BTreeMap;

use futures::StreamExt;
use holdfast_policies::health::{Check, Observation, Stamp, Subject, standing};
use holdfast_vault::access::AccessError;
use holdfast_vault::chain::{Chain, ChainError};
use holdfast_vault::proto::{self, Report};
use holdfast_vault::reports::{RECENT, ReportKey};

use super::report::{API_SERVER_STEP, OVERDUE_STEP};
use super::{DrillReport, DrillRequest, Level};

/// A scheduled drill restores the newest state and an older one.
const PER_DRILL: usize = 2;

const UNSEARCHED: &str =
    "it is not known which objects a drill has found damaged; run `holdfast drill`";

const UNSERVED: &str = "it is not known whether your own etcd binary serves the data: its last \
                        drill failed; run `holdfast drill --server FILE`";

/// The newest reports of a vault, by their commits; `None`: it cannot be opened.
#[derive(Debug, Clone, Default)]
pub struct Reports(BTreeMap<ReportKey, Option<Report>>);

impl Reports {
    /// Reads those that verdicts depend on, unless it has them. They repeat older failures.
    pub async fn update(self, chain: &Chain) -> Result<Reports, ChainError> {
        self.with_newest(chain, RECENT).await
    }

    /// Reads those of the last scheduled drill.
    pub(crate) async fn latest(chain: &Chain) -> Result<Reports, ChainError> {
        Reports::default().with_newest(chain, PER_DRILL).await
    }

    /// Whether they show a passed drill of the newest state, and repeat the failures of all others.
    pub(crate) fn cover_all(&self, chain: &Chain) -> bool {
        let covered = self.iter().map(|report| report.standing_through).max().unwrap_or(0);
        self.newest_passed().is_some()
            && chain
                .reports()
                .keys()
                .rev()
                .take(RECENT)
                .all(|key| key.0 <= covered || self.0.contains_key(key))
    }

    #[holdfast_vault::boxed]
    pub(super) async fn with_newest(
        mut self,
        chain: &Chain,
        count: usize,
    ) -> Result<Reports, ChainError> {
        let (mut all, mut reads) = (BTreeMap::new(), Vec::new());
        for (key, object) in chain.reports().into_iter().rev().take(count) {
            match self.0.remove(&key).flatten() {
                Some(known) => drop(all.insert(key, Some(known))),
                None => reads.push(async move { (key, chain.access().read_message(object).await) }),
            }
        }
        let mut reads = futures::stream::iter(reads).buffer_unordered(32);
        while let Some((key, read)) = reads.next().await {
            match read {
                Err(AccessError::Store(error)) if !error.is_lost_or_unavailable() => {
                    return Err(error.into());
                }
                read => all.insert(key, read.ok().map(|(report, _)| report)),
            };
        }
        Ok(Reports(all))
    }

    /// The newest first.
    pub fn iter(&self) -> impl Iterator<Item = &Report> {
        self.0.values().rev().flatten()
    }

    /// The oldest first, with `None` for each that cannot be opened.
    pub(super) fn in_order(&self) -> impl Iterator<Item = Option<&Report>> {
        self.0.values().map(Option::as_ref)
    }

    /// The last drill that passed on the newest state.
    pub fn newest_passed(&self) -> Option<&Report> {
        self.iter().find(|report| report.passed && !report.is_of_older_state)
    }

    /// What they have observed.
    pub fn observations(&self, chain: &Chain) -> Vec<Observation> {
        let mut all = Vec::new();
        for ((commit, _), report) in &self.0 {
            let at = Stamp {
                commit: *commit,
                time_ms: report.as_ref().map_or(0, |known| known.finished_ms),
            };
            let Some(report) = report else {
                all.push(unknown(
                    at,
                    Check::Drill,
                    "a drill's report cannot be read; run `holdfast drill`",
                ));
                continue;
            };
            all.extend(report.standing.iter().map(|earlier| earlier.read("", 0)));
            all.extend(of_report(report, chain, at));
        }
        all
    }

    /// The failures that the next report takes over, so that they outlast their own reports.
    pub(super) fn standing(&self, chain: &Chain, now_ms: i64) -> Vec<proto::Observation> {
        let all = self.observations(chain);
        let is_kept = |found: &&Observation| match found.subject {
            Subject::Snapshot(number) => chain.catalogue().get(number).is_some(),
            _ => true,
        };
        standing(&all, now_ms)
            .into_iter()
            .filter(is_kept)
            .map(|found| proto::Observation::of(found, 0))
            .collect()
    }
}

fn unknown(at: Stamp, check: Check, text: &str) -> Observation {
    Observation { at, ..Observation::unknown(check, Subject::Cluster, text) }
}

fn of_report(report: &Report, chain: &Chain, at: Stamp) -> Vec<Observation> {
    let mut all = Vec::new();
    let is_gone = chain.catalogue().get(report.snapshot).is_none();
    for check in checks_of(report) {
        let on = |subject| observation(report, check, subject, at);
        let snapshot = on(Subject::Snapshot(report.snapshot));
        match check {
            _ if report.is_of_older_state => all.push(snapshot),
            _ if report.passed => all.extend([snapshot, on(Subject::Cluster)]),
            // The path may have been wrong, so a drill with another server ends the failure.
            Check::Server => all.push(unknown(at, check, UNSERVED)),
            // Later snapshots may need the same objects.
            Check::Integrity if is_gone => all.push(unknown(at, check, UNSEARCHED)),
            Check::Integrity | Check::Rebuild => all.push(snapshot),
            _ => all.push(on(Subject::Cluster)),
        }
    }
    if report.passed || report.is_of_older_state {
        all.push(observation(report, Check::LastDrill, Subject::Cluster, at));
    }
    all
}

fn observation(report: &Report, check: Check, subject: Subject, at: Stamp) -> Observation {
    if report.passed {
        return Observation::passed(check, subject, at);
    }
    let Report { snapshot, host, failure, .. } = report;
    let (which, state) = match report.is_of_older_state && check != Check::LastDrill {
        true => ("a drill of an older state", format!(" --snapshot {snapshot}")),
        false => ("the last drill", String::new()),
    };
    let flags = match check {
        Check::Decryption | Check::KeyFile => " --encryption-config FILE",
        Check::ApiServer => " --api-server FILE",
        _ => "",
    };
    let text = format!(
        "{which} failed: {failure} (snapshot {snapshot}, on {host}); this ends when `holdfast drill{state}{flags}` passes"
    );
    Observation { at, since_ms: at.time_ms, ..Observation::failed(check, subject, text) }
}

/// A report of an earlier version has only the level that it has reached.
pub(super) fn checks_of(report: &Report) -> Vec<Check> {
    match (report.passed, report.level) {
        _ if !report.checks.is_empty() => {
            report.checks.iter().map(|name| Check::named(name)).collect()
        }
        (true, 7..) => vec![Check::Drill, Check::Integrity, Check::Rebuild, Check::Decryption],
        (true, _) => vec![Check::Drill, Check::Integrity, Check::Rebuild],
        (false, ..2) => vec![Check::Drill, Check::Integrity],
        (false, 2) => vec![Check::Drill, Check::Rebuild],
        (false, 6..) => vec![Check::Decryption],
        (false, _) => vec![Check::Drill],
    }
}

impl DrillReport {
    /// What it has observed, for a vault that takes no commit with its report.
    pub fn observations(&self, request: &DrillRequest, chain: &Chain) -> Vec<Observation> {
        let at = Stamp { commit: chain.head().number, time_ms: self.finished_ms };
        of_report(&self.with_checks(request, chain), chain, at)
    }

    pub(super) fn with_checks(&self, request: &DrillRequest, chain: &Chain) -> Report {
        // The newest state needs all that an earlier one on the same snapshot does.
        let newest = chain.catalogue().latest().map(|entry| entry.number);
        let concerns_newest = !self.passed() && newest == Some(self.snapshot);
        let mut checks = self.checks(request.kubernetes.encryption_config.is_some());
        let tells_of_server = self.failure.as_ref().is_none_or(|found| found.level == Level::L6);
        let is_own_check = !request.server.is_bundled() && !request.is_of_older_state;
        checks.extend((tells_of_server && is_own_check).then_some(Check::Server));
        let checks = checks.iter().map(|check| check.name()).collect();
        Report {
            checks,
            is_of_older_state: request.is_of_older_state && !concerns_newest,
            ..self.message()
        }
    }

    /// The checks that it has passed, or those that it has failed, the drill's own first.
    /// `has_key_file`: it was given an EncryptionConfiguration.
    pub fn checks(&self, has_key_file: bool) -> Vec<Check> {
        let objects = self.kubernetes.as_ref();
        let has_opened_all = objects.is_none_or(|objects| objects.not_decrypted.is_empty());
        let has_opened_any = objects.is_some_and(|objects| !objects.decrypted.is_empty());
        match self.failure.as_ref().map(|failure| failure.level) {
            Some(Level::L0 | Level::L1 | Level::L2) => vec![Check::Drill, Check::Integrity],
            Some(Level::L3 | Level::L5) => vec![Check::Drill, Check::Rebuild],
            Some(Level::L7) if self.has_step(API_SERVER_STEP) => vec![Check::ApiServer],
            Some(Level::L7) if has_key_file => vec![Check::KeyFile],
            Some(Level::L7) if has_opened_any => vec![Check::Decryption],
            Some(_) => vec![Check::Drill],
            None => {
                let mut passed = vec![Check::Drill, Check::Integrity, Check::Rebuild];
                passed.extend(has_opened_all.then_some(Check::Decryption));
                passed.extend(
                    (has_opened_all && (has_key_file || !has_opened_any)).then_some(Check::KeyFile),
                );
                passed.extend(
                    (objects.is_none() || self.has_step(API_SERVER_STEP))
                        .then_some(Check::ApiServer),
                );
                passed
            }
        }
    }

    /// What it has left open although it passed.
    pub(super) fn unproven(&self) -> Option<String> {
        let objects = self.kubernetes.as_ref();
        match objects.map_or(0, |objects| objects.not_decrypted.values().sum()) {
            _ if !self.passed() => None,
            count @ 1u64.. => Some(format!(
                "it could not decrypt {}",
                crate::support::text::count(count, "value")
            )),
            _ if self.lacks_checksum => Some("the file has no checksum".to_owned()),
            _ if self.level < Some(Level::L6) => {
                Some("the data was not compared with the source".to_owned())
            }
            _ if objects.is_some() && self.level < Some(Level::L7) => {
                Some("not every Kubernetes object was read".to_owned())
            }
            _ if self.has_step(OVERDUE_STEP) => Some("the restored data is overdue".to_owned()),
            _ => None,
        }
    }
}
