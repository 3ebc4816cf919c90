//! Tells whether a recovery would work now, from the state of a vault and of its agent.
//!
//! Reads what `holdfast_vault::restorable` reads, the newest snapshot's body, one or two drill
//! reports and the agent's status. A vault is recoverable if the newest snapshot's body can be
//! decrypted and the keys for all its objects are available. The agent's status is shown with its
//! age; if it cannot be read, it counts as unknown. The evaluation is a pure function of the
//! findings and the time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::StreamExt;
use holdfast_policies::duration;
use holdfast_vault::Vault;
use holdfast_vault::access::AccessError;
use holdfast_vault::chain::Chain;
use holdfast_vault::format::SeedId;
use holdfast_vault::hidden::LogSearch;
use holdfast_vault::locks::Locks;
use holdfast_vault::log::Log;
use holdfast_vault::proto::{CatalogueEntry, ObjectKind, Report, Status};
use holdfast_vault::restorable::{Interval, RecoveryPoint, Restorable};
use holdfast_vault::snapshot::SnapshotError;
use holdfast_vault::snapshot::view::SnapshotView;
use holdfast_vault::status::AgentStatus;

use crate::node::control_plane::coverage::Coverage;
use crate::read::fetch::candidate;
use crate::support::text;

/// Greatest allowed age of the newest snapshot if the agent's schedule is unknown.
pub const DEFAULT_AGE: Duration = Duration::from_secs(25 * 3600);

/// What was found in a vault.
#[derive(Debug, Clone, Default)]
pub struct Findings {
    /// The newest snapshot that is not from the future.
    pub newest: Option<CatalogueEntry>,
    /// Why that one cannot be opened.
    pub unreadable: Option<String>,
    /// Number of snapshots.
    pub snapshots: usize,
    /// Bytes of all stored objects.
    pub space_bytes: u64,
    /// Seeds that are in use.
    pub seeds: usize,
    /// Provider and key id of the keys that are missing to open all seeds.
    pub locked: BTreeSet<String>,
    /// Whether the newest snapshot needs one of the missing keys.
    pub newest_is_locked: bool,
    /// The newest drill that passed.
    pub proven: Option<Report>,
    /// The newest drill that failed, unless a later one supersedes it.
    pub failed: Option<Report>,
    /// When a drill of the newest state last passed; 0: never.
    pub newest_passed_ms: i64,
    /// The agent's status; `None` if it cannot be read.
    pub status: Option<Status>,
    /// Why the agent's status is unknown.
    pub status_unknown: String,
    /// Missing parts of the chain, hidden objects, and seeds without a wrap.
    pub gaps: Vec<String>,
    /// See [`Vault::recovery_key_problem`].
    pub recovery_key_problem: Option<String>,
    /// The vault's store, and the replicas that the caller adds.
    pub stores: Vec<StorePoint>,
    /// The least time that a lock must have left by this machine's configuration, by store.
    pub lock_margins_ms: BTreeMap<String, i64>,
    /// Whether the vault alone is enough for the control plane.
    pub control_plane: Option<Coverage>,
}

/// What one store holds.
#[derive(Debug, Clone)]
pub struct StorePoint {
    /// Its address.
    pub address: String,
    /// What can be restored from it, or why it cannot be read.
    pub holdings: Result<Holdings, String>,
}

/// What can be restored from a store.
#[derive(Debug, Clone, Default)]
pub struct Holdings {
    /// Its newest state.
    pub point: Option<RecoveryPoint>,
    /// What hides a newer one.
    pub problem: Option<String>,
    /// All revisions, oldest first.
    pub intervals: Vec<Interval>,
    /// The bytes of the revision log.
    pub log_bytes: u64,
    /// The weakest object locks under its newest state.
    pub locks: Locks,
}

impl Holdings {
    /// Looks into a store. `suspects`: objects that were found damaged before.
    ///
    /// # Errors
    /// It cannot be read, or the keys do not open its newest state.
    pub async fn find(chain: &Chain, suspects: &[String]) -> Result<Holdings, SnapshotError> {
        let found = Restorable::suspecting(chain, Log::list(chain), suspects).await?;
        found.check_keys(chain).await?;
        let (point, intervals, log_bytes) =
            (found.recovery_point(), found.intervals(), found.log.bytes());
        let locks = chain.weakest_locks(found.newest.as_ref().map(|span| &span.route)).await?;
        Ok(Holdings { point, problem: found.problem, intervals, log_bytes, locks })
    }
}

impl StorePoint {
    /// Its newest state, if that is known.
    pub fn known(&self) -> Option<RecoveryPoint> {
        self.holdings.as_ref().ok()?.point
    }

    /// A lock with less than `margin_ms` left. If that is unknown, one that has ended.
    fn lock_problem(&self, now_ms: i64, margin_ms: Option<i64>) -> Option<String> {
        let locks = &self.holdings.as_ref().ok()?.locks;
        let was_locked = || locks.snapshot.as_ref()?.lock.map(|_| 0);
        let both = [(&locks.snapshot, margin_ms.or_else(was_locked)?), (&locks.log, 0)].into_iter();
        let mut weakest =
            both.filter_map(|(weakest, margin_ms)| Some((weakest.as_ref()?, margin_ms)));
        let (weak, _) = weakest.find(|(it, margin_ms)| {
            it.lock.is_none_or(|lock| lock.until_ms < now_ms + margin_ms)
        })?;
        let (address, name) = (&self.address, &weak.name);
        Some(match weak.lock {
            Some(lock) => {
                let verb = if lock.until_ms > now_ms { "ends" } else { "ended" };
                format!(
                    "in {address}, the object lock of {name} was not extended: it {verb} {}",
                    text::time(lock.until_ms)
                )
            }
            None => format!(
                "in {address}, {name} has no object lock, or these credentials lack s3:GetObjectRetention"
            ),
        })
    }

    /// `limit_ms`: how old the state may be; 0: no limit.
    fn problem(&self, now_ms: i64, limit_ms: i64) -> Option<String> {
        let address = &self.address;
        match &self.holdings {
            Err(error) => {
                return Some(format!("the recovery point of {address} is unknown: {error}"));
            }
            Ok(Holdings { problem: Some(problem), .. }) => {
                return Some(format!("in {address}, {problem}"));
            }
            Ok(_) => {}
        }
        let age_ms = now_ms - self.known()?.time_ms;
        (0 < limit_ms && limit_ms < age_ms).then(|| {
            format!(
                "the revision log in {address} ends {} ago: its agent does not write it, or a \
                 clock is wrong",
                text::span(age_ms)
            )
        })
    }
}

/// Something that needs attention.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadinessProblem {
    /// What is wrong.
    pub text: String,
    /// Since when, milliseconds since 1970; 0: unknown.
    pub since_ms: i64,
}

/// The result of the evaluation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Readiness {
    /// Whether there is a snapshot and the keys for it.
    pub recoverable: bool,
    /// What needs attention, most serious first.
    pub problems: Vec<ReadinessProblem>,
}

impl Readiness {
    /// Whether a recovery would work and nothing needs attention.
    pub fn is_ok(&self) -> bool {
        self.recoverable && self.problems.is_empty()
    }
}

impl Findings {
    /// Reads the state of a vault. For `suspects` see [`Holdings::find`].
    pub async fn gather(vault: &Vault, suspects: &[String], now_ms: i64) -> Findings {
        let chain = vault.chain();
        let not_future = |entry: &&CatalogueEntry| !candidate(entry).is_future(now_ms);
        let newest = chain.catalogue().entries().rev().find(not_future).cloned();
        let objects = chain.state().objects();
        let mut findings = Findings {
            snapshots: chain.catalogue().len(),
            space_bytes: objects.values().map(|extant| extant.object.size_bytes).sum(),
            gaps: chain.gaps().iter().map(|gap| format!("{}: {}", gap.name, gap.detail)).collect(),
            recovery_key_problem: vault.recovery_key_problem(None).await,
            ..Findings::default()
        };
        let view = async {
            let Some(newest) = &newest else { return Ok(None) };
            let view = SnapshotView::open(chain, newest.number).await?;
            Ok::<_, SnapshotError>(Coverage::find(chain, view.facts(), None, now_ms).await)
        };
        let (lost, hidden, holdings, viewed, reports, status, ()) = futures::join!(
            chain.lost_head(),
            chain.hidden(LogSearch::Missing),
            Holdings::find(chain, suspects),
            view,
            last_reports(vault),
            vault.read_status(),
            findings.try_keys(vault)
        );
        findings.gaps.extend(lost.map(|gap| format!("{}: {}", gap.name, gap.detail)));
        let has_problem = holdings.as_ref().is_ok_and(|found| found.problem.is_some());
        let hidden = if has_problem { chain.hidden(LogSearch::Whole).await } else { hidden };
        match hidden {
            Ok(hidden) => findings
                .gaps
                .extend(hidden.filter(|_| chain.gaps().is_empty()).map(|it| it.to_string())),
            Err(error) => findings.gaps.push(format!("cannot search for deleted objects: {error}")),
        }
        findings.space_bytes += holdings.as_ref().map_or(0, |holdings| holdings.log_bytes);
        let (address, holdings) =
            (vault.store().address().to_owned(), holdings.map_err(|error| error.to_string()));
        findings.stores.push(StorePoint { address, holdings });
        findings.unreadable = viewed.as_ref().err().map(ToString::to_string);
        findings.control_plane = viewed.ok().flatten();
        findings.newest = newest;
        findings.judge_drills(&reports);
        match status {
            AgentStatus::Known(status) => findings.status = Some(*status),
            AgentStatus::Unknown { reason } => findings.status_unknown = reason,
        }
        findings
    }

    /// Tries to open every seed that a stored object uses.
    async fn try_keys(&mut self, vault: &Vault) {
        let mut used: BTreeSet<_> =
            vault.chain().state().data_seeds().into_iter().cloned().collect();
        let mut live = BTreeSet::new();
        for extant in vault.chain().state().objects().values() {
            for seed in [&extant.object.data_seed_id, &extant.object.index_seed_id] {
                used.insert(seed.clone());
                if extant.removed.is_none() {
                    live.insert(seed.clone());
                }
            }
        }
        let seeds = vault.head().seeds.iter().filter(|seed| used.contains(&seed.seed_id));
        let seeds = seeds.filter_map(|seed| Some((seed, SeedId::from_bytes(&seed.seed_id).ok()?)));
        let tries: Vec<_> = seeds
            .map(|(seed, id)| async move { (seed, id, vault.access().ensure_seed(id).await) })
            .collect();
        let mut tries = futures::stream::iter(tries).buffered(16);
        while let Some((seed, id, opened)) = tries.next().await {
            self.seeds += 1;
            if let Err(error) = opened {
                tracing::info!(seed = %id, %error, "the available keys do not open this seed");
                let is_gone = matches!(error, AccessError::WrapsGone { .. });
                self.gaps.extend(is_gone.then(|| error.to_string()));
                let wraps = seed.wraps.iter().filter(|_| !is_gone);
                self.locked.extend(wraps.map(|wrap| match wrap.provider_name.as_str() {
                    "" => format!("{} {}", wrap.provider_kind, wrap.key_id),
                    name => format!("{} {name} {}", wrap.provider_kind, wrap.key_id),
                }));
                self.newest_is_locked |= live.contains(&seed.seed_id);
            }
        }
    }

    /// The time from which the newest snapshot is too old: `max_age` after it was taken, or as the
    /// agent's schedule says.
    pub fn overdue_ms(&self, max_age: Option<Duration>) -> Option<i64> {
        let taken_ms = candidate(self.newest.as_ref()?).taken_ms;

        if let Some(max_age) = max_age {
            return Some(taken_ms.saturating_add(duration::millis(max_age)));
        }
        let status = self.status.as_ref().filter(|status| status.overdue_ms > 0);
        let Some(status) = status else {
            return Some(taken_ms.saturating_add(duration::millis(DEFAULT_AGE)));
        };
        // For a snapshot that is newer than the status, the limit moves by the difference.
        let newer = taken_ms.saturating_sub(status.written_ms).max(0);
        Some(status.overdue_ms.saturating_add(newer))
    }

    /// Evaluates the findings. `max_age` replaces the limit from the agent's schedule.
    pub fn evaluate(&self, now_ms: i64, max_age: Option<Duration>) -> Readiness {
        let mut problems = Vec::new();
        let mut add =
            |text: String, since_ms: i64| problems.push(ReadinessProblem { text, since_ms });
        let recoverable = match (&self.newest, &self.unreadable) {
            (None, _) if self.snapshots > 0 => {
                add("every snapshot is dated in the future: check this machine's clock".into(), 0);
                false
            }
            (None, _) => {
                add("the vault has no snapshot yet".into(), 0);
                false
            }
            (Some(newest), Some(reason)) => {
                add(format!("snapshot {} cannot be opened: {reason}", newest.number), 0);
                false
            }
            (Some(_), None) => {
                !self.newest_is_locked
                    && self.stores.first().is_none_or(|own| own.known().is_some())
            }
        };
        if !self.locked.is_empty() {
            let keys: Vec<&str> = self.locked.iter().map(String::as_str).collect();
            let what =
                if self.newest_is_locked { "the newest snapshot" } else { "older snapshots" };
            let keys = keys.join(", or ");
            add(
                format!(
                    "the available keys do not open {what}; this needs one of these keys: {keys}"
                ),
                0,
            );
        }
        if let Some(overdue_ms) = self.overdue_ms(max_age).filter(|overdue_ms| *overdue_ms < now_ms)
        {
            add(
                format!("the newest snapshot is {} old", text::span(self.age_ms(now_ms))),
                overdue_ms,
            );
        }
        self.gaps.iter().for_each(|gap| add(gap.clone(), 0));
        self.control_plane.iter().flat_map(|it| it.problems(now_ms)).for_each(|text| add(text, 0));
        let limit_ms = self.status.as_ref().map_or(0, |status| status.log_overdue_ms);
        // The vault's own store is left out if the reason was given above.
        self.stores
            .iter()
            .skip(usize::from(self.newest_is_locked || self.unreadable.is_some()))
            .filter_map(|store| store.problem(now_ms, limit_ms))
            .for_each(|text| add(text, 0));
        self.stores
            .iter()
            .filter_map(|store| self.lock_problem(store, now_ms))
            .for_each(|text| add(text, 0));
        let reported = || self.status.iter().flat_map(|status| &status.problems);
        if let Some(text) = &self.recovery_key_problem
            && !reported().any(|problem| problem.text.ends_with(text))
        {
            add(text.clone(), 0);
        }
        for problem in reported() {
            let writer = self.status.as_ref().map(|status| &status.host);
            let other = problem.origin.as_ref().filter(|origin| Some(&origin.host) != writer);
            let host = other.map(|origin| format!(" (found on {})", origin.host));
            add(problem.text.clone() + &host.unwrap_or_default(), problem.since_ms);
        }
        if let Some((text, since_ms)) = self.failed_drill() {
            // The agent lists a drill that failed among its problems.
            if !reported().any(|problem| problem.text.starts_with("the last drill ")) {
                add(text, since_ms);
            }
        }
        Readiness { recoverable, problems }
    }

    /// Locks may end only if the agent says that it does not extend them. Its status is not locked,
    /// so a missing one does not excuse them.
    fn lock_problem(&self, store: &StorePoint, now_ms: i64) -> Option<String> {
        let configured = self.lock_margins_ms.get(&store.address).copied();
        let status = self.status.as_ref();
        let recorded = status
            .filter(|it| it.locked_stores.contains(&store.address))
            .map(|it| it.lock_margin_ms);
        let margin_ms = configured.max(recorded);
        (margin_ms.is_some() || status.is_none()).then(|| store.lock_problem(now_ms, margin_ms))?
    }

    /// Age of the newest snapshot.
    pub fn age_ms(&self, now_ms: i64) -> i64 {
        let taken_ms = self.newest.as_ref().map_or(now_ms, |newest| candidate(newest).taken_ms);
        now_ms.saturating_sub(taken_ms).max(0)
    }

    /// Takes reports, newest first. A drill of an older state does not speak for the newest.
    fn judge_drills(&mut self, reports: &[Report]) {
        let passed = || reports.iter().filter(|report| report.passed);
        let of_newest = passed().find(|report| !report.is_of_older_state);
        self.newest_passed_ms = of_newest.map_or(0, |report| report.finished_ms);
        self.proven = passed().next().cloned();
        let any_passed_ms = passed().next().map_or(0, |report| report.finished_ms);
        let stands = |report: &&Report| {
            let passed_ms =
                if report.is_of_older_state { any_passed_ms } else { self.newest_passed_ms };
            !report.passed && report.finished_ms > passed_ms
        };
        self.failed = reports.iter().find(stands).cloned();
        if let Some((coverage, drill)) = self.control_plane.as_mut().zip(of_newest) {
            coverage.add_findings(drill);
        }
    }

    /// The last failed drill, unless a later one passed.
    fn failed_drill(&self) -> Option<(String, i64)> {
        if let Some(failed) = &self.failed {
            let text = format!("the last drill failed: {}", failed.failure);
            return Some((text, failed.finished_ms));
        }
        let failed = self.status.as_ref()?.failed_drill.as_ref()?;
        let text = match failed.level.as_str() {
            "" => format!("the last drill could not run: {}", failed.reason),
            level => format!("the last drill failed at {level}: {}", failed.reason),
        };
        (failed.ended_ms > self.newest_passed_ms).then_some((text, failed.ended_ms))
    }
}

/// The drills' reports, newest first, back to the last one that passed on the newest state.
pub async fn last_reports(vault: &Vault) -> Vec<Report> {
    let live = vault.chain().state().live().map(|(_, extant)| extant);
    let mut reports: Vec<_> =
        live.filter(|extant| extant.object.kind() == ObjectKind::Report).collect();
    reports.sort_by_key(|extant| std::cmp::Reverse(extant.added));
    let mut read = Vec::<Report>::new();
    for extant in reports {
        match vault.access().read_message::<Report>(&extant.object).await {
            Ok((report, _)) => read.push(report),
            Err(error) => tracing::warn!(%error, "cannot read a drill's report"),
        }
        if read.last().is_some_and(|report| report.passed && !report.is_of_older_state) {
            break;
        }
    }
    read
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_vault::proto::{FailedDrill, Problem};

    const HOUR: i64 = 3_600_000;
    const NOW: i64 = 1_800_000_000_000;

    fn fresh() -> Findings {
        let newest = CatalogueEntry { number: 7, taken_ms: NOW - HOUR / 2, ..Default::default() };
        let status = Status {
            written_ms: NOW - HOUR / 2 + 5000,
            overdue_ms: NOW + HOUR,
            ..Status::default()
        };
        Findings { newest: Some(newest), snapshots: 3, status: Some(status), ..Findings::default() }
    }

    fn texts(findings: &Findings, now_ms: i64) -> (bool, String) {
        let readiness = findings.evaluate(now_ms, None);
        let texts: Vec<String> =
            readiness.problems.into_iter().map(|problem| problem.text).collect();
        (readiness.recoverable, texts.join(" | "))
    }

    #[test]
    fn new_snapshot_with_keys_is_ok() {
        assert!(fresh().evaluate(NOW, None).is_ok());
        let unknown = Findings { status: None, ..fresh() };
        assert!(unknown.evaluate(NOW, None).is_ok());
    }

    #[test]
    fn snapshot_age_limit_comes_from_the_schedule_or_is_25_hours() {
        let (recoverable, text) = texts(&fresh(), NOW + 2 * HOUR);
        assert!(recoverable && text == "the newest snapshot is 2h 30m old", "{text}");
        let unknown = Findings { status: None, ..fresh() };
        assert!(unknown.evaluate(NOW + 24 * HOUR, None).is_ok());
        assert!(!unknown.evaluate(NOW + 25 * HOUR, None).is_ok());
        assert!(!fresh().evaluate(NOW, Some(Duration::from_mins(20))).is_ok());
        // Another agent took one after the status was written.
        let mut newer = fresh();
        newer.newest.as_mut().unwrap().taken_ms = NOW + HOUR;
        assert!(newer.evaluate(NOW + 2 * HOUR, None).is_ok());
        assert!(!newer.evaluate(NOW + 3 * HOUR, None).is_ok());
    }

    #[test]
    fn vault_is_not_recoverable_without_snapshot_or_keys() {
        assert_eq!(
            texts(&Findings::default(), NOW),
            (false, "the vault has no snapshot yet".into())
        );
        let future = Findings { snapshots: 2, ..Findings::default() };
        assert!(texts(&future, NOW).1.contains("clock"));
        let locked = BTreeSet::from(["kms vault-1 k7".to_owned()]);
        let mut findings = Findings { locked, ..fresh() };
        let (recoverable, text) = texts(&findings, NOW);
        assert!(recoverable && text.contains("older snapshots") && text.contains("k7"), "{text}");
        findings.newest_is_locked = true;
        assert!(!findings.evaluate(NOW, None).recoverable);
        let unreadable = Findings { unreadable: Some("the body is gone".into()), ..fresh() };
        assert_eq!(
            texts(&unreadable, NOW),
            (false, "snapshot 7 cannot be opened: the body is gone".into())
        );
    }

    #[test]
    fn failed_drill_is_reported_until_one_passes() {
        let mut findings = fresh();
        let failed =
            |finished_ms| Report { finished_ms, failure: "L5".into(), ..Report::default() };
        findings.failed = Some(failed(NOW - HOUR));
        assert!(texts(&findings, NOW).1.contains("the last drill failed: L5"));
        findings.judge_drills(&[Report {
            finished_ms: NOW - 1,
            passed: true,
            ..Report::default()
        }]);
        assert!(findings.evaluate(NOW, None).is_ok());
        let drill =
            FailedDrill { ended_ms: NOW, reason: "no room".into(), ..FailedDrill::default() };
        let status = findings.status.as_mut().unwrap();
        status.failed_drill = Some(drill);
        let text = "the last drill failed: it could not be done: no room";
        status.problems = vec![Problem { text: text.into(), since_ms: 5, ..Problem::default() }];
        assert_eq!(texts(&findings, NOW).1, text, "it is reported once");
    }
}
