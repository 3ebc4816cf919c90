//! The checks of `holdfast status`: whether the stores have a recent state, and the keys open it.
//! They are judged together with the vault's [`Evidence`].

mod fallback;
mod shortfalls;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::StreamExt;
use holdfast_core::versions::too_old_warning;
use holdfast_policies::clocks::RESTORE_FUTURE_MS;
use holdfast_policies::duration;
use holdfast_policies::health::{
    Check, Inventory, Observation, Outcome, Stamp, Subject, Verdict, assess,
};
use holdfast_policies::outcome::{Caveat, Kind};
use holdfast_policies::promise::Hole;
use holdfast_vault::access::AccessError;
use holdfast_vault::chain::Chain;
use holdfast_vault::format::SealingKeyId;
use holdfast_vault::hidden::LogSearch;
use holdfast_vault::locks::Locks;
use holdfast_vault::log::{Obstacle, Place};
use holdfast_vault::nodes::{self, Nodes};
use holdfast_vault::proto::{CatalogueEntry, Report, Status};
use holdfast_vault::restorable::{Interval, RecoveryPoint, Restorable, Scope};
use holdfast_vault::snapshot::SnapshotError;
use holdfast_vault::status::AgentStatus;
use holdfast_vault::{StoreError, Vault, care};

use super::accepted::Accepted;
use super::evidence::{Evidence, damaged_objects, inventory};
use super::objections::unstored_keys;
use crate::node::control_plane::coverage::Coverage;
use crate::read::fetch::candidate;
use crate::support::text;

/// Greatest allowed age of the newest snapshot if the agent's schedule is unknown.
pub const DEFAULT_AGE: Duration = Duration::from_secs(25 * 3600);

/// The alarm for [`Vault::recovery_key_problem`].
pub const RECOVERY_KEY: &str = "the recovery key does not open everything";

/// What JSON and metrics call a verdict.
pub fn verdict_name(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Passed => "good",
        Outcome::Failed => "bad",
        Outcome::Unknown => "unknown",
    }
}

/// A status from the future does not tell when the next backup is overdue: its clock was wrong, or
/// this machine's is.
pub(super) fn without_future_deadline(status: Status, now_ms: i64) -> Status {
    match status.written_ms > now_ms.saturating_add(RESTORE_FUTURE_MS) {
        true => Status { overdue_ms: 0, ..status },
        false => status,
    }
}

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
    /// Sealing keys that are in use.
    pub sealing_keys: usize,
    /// Provider and id of the keys that are missing to open all sealing keys.
    pub locked: BTreeSet<String>,
    /// Whether the newest snapshot needs one of the missing keys.
    pub newest_is_locked: bool,
    /// The newest drill that passed.
    pub proven: Option<Report>,
    /// The newest drill that failed, unless a later one supersedes it.
    pub failed: Option<Report>,
    /// The newest drill.
    pub last_drill: Option<Report>,
    /// When a drill of the newest state last passed; 0: never.
    pub newest_passed_ms: i64,
    /// The agent's status; `None` if it cannot be read.
    pub status: Option<Status>,
    /// Why the agent's status is unknown.
    pub status_unknown: String,
    /// Missing parts of the chain, hidden objects, and sealing keys without a wrap.
    pub gaps: Vec<String>,
    /// See [`Vault::recovery_key_problem`].
    pub recovery_key_problem: Option<String>,
    /// The vault's store, and the replicas that the caller adds.
    pub stores: Vec<StorePoint>,
    /// The least time that a lock must have left by this machine's configuration, by store.
    pub lock_margins_ms: BTreeMap<String, i64>,
    /// Whether the vault alone is enough for the control plane.
    pub control_plane: Option<Coverage>,
    /// What agents and drills have observed.
    pub observations: Vec<Observation>,
    /// Why the findings of an agent or a check cannot be opened.
    pub unreadable_record: Option<String>,
    /// The subjects of those observations.
    pub inventory: Inventory,
    /// What the vault lacks although its newest state may restore. Each names its remedy.
    pub objections: Vec<Caveat>,
    /// The holes in the window, also the accepted ones.
    pub holes: Vec<Hole>,
    /// What a person has accepted.
    pub accepted: Accepted,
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
    /// See [`Restorable::log_end`].
    pub log_end: Option<Place>,
    /// The weakest object locks under its newest state.
    pub locks: Locks,
    /// The snapshots that need a lost or unavailable object.
    pub broken: BTreeSet<u64>,
}

impl Holdings {
    /// Looks into a store.
    ///
    /// # Errors
    /// It cannot be read, or the keys do not open its newest state.
    pub async fn of(chain: &Chain) -> Result<Holdings, SnapshotError> {
        Ok(Holdings::with_restorable(chain).await?.0)
    }

    async fn with_restorable(chain: &Chain) -> Result<(Holdings, Restorable), SnapshotError> {
        let found = Restorable::of(chain, Scope::All).await?;
        found.check_keys(chain).await?;
        let packs = chain.state().objects().values().filter(|one| one.object.pack.is_some());
        let log_bytes = found.log.bytes() + packs.map(|one| one.object.size_bytes).sum::<u64>();
        let (point, intervals) = (found.recovery_point(), found.intervals());
        let locks = chain.weakest_locks(found.newest.as_ref().map(|span| &span.route)).await?;
        let (log_end, broken) = (found.log_end(), found.broken.keys().copied().collect());
        let problem = found.problem.clone();
        Ok((Holdings { point, problem, intervals, log_bytes, log_end, locks, broken }, found))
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

    /// What is wrong with it. `limit_ms`: how old the state may be; 0: no limit.
    pub fn problem(&self, now_ms: i64, limit_ms: i64) -> Option<String> {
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
    /// Reads the state of a vault.
    pub async fn of(vault: &Vault, now_ms: i64) -> Findings {
        Findings::gather_with_nodes(vault, now_ms).await.0
    }

    /// Like [`Findings::of`], and also gives the vault's nodes.
    pub async fn gather_with_nodes(vault: &Vault, now_ms: i64) -> (Findings, Nodes) {
        let chain = vault.chain();
        let not_future = |entry: &&CatalogueEntry| !candidate(entry).is_future(now_ms);
        let newest = chain.catalogue().entries().rev().find(not_future).cloned();
        let objects = chain.state().objects();
        let mut findings = Findings {
            snapshots: chain.catalogue().len(),
            space_bytes: objects
                .values()
                .filter(|one| one.object.pack.is_none())
                .map(|one| one.object.size_bytes)
                .sum(),
            gaps: chain.gaps().iter().map(ToString::to_string).collect(),
            recovery_key_problem: vault.recovery_key_problem(None).await,
            ..Findings::default()
        };
        let evidence = findings.read_evidence(vault, now_ms).await;
        let view = async {
            let Some(newest) = &newest else { return Ok(None) };
            evidence.coverage(chain, newest.number, now_ms).await
        };
        let (lost, hidden, holdings, viewed, nodes, unmarked, ()) = futures::join!(
            chain.lost_head(),
            chain.hidden(LogSearch::Missing),
            Holdings::with_restorable(chain),
            view,
            nodes::read(vault.access(), now_ms),
            fallback::problem(chain),
            findings.try_keys(vault)
        );
        let failed = |text| Observation::failed(Check::Stores, Subject::Cluster, text);
        findings.observations.extend(unmarked.map(failed));
        let nodes = findings.add_nodes(chain, nodes);
        if let Ok((_, restorable)) = &holdings {
            findings.add_promise(chain, &nodes.policy(chain.head()), restorable, now_ms).await;
        }
        let holdings = holdings.map(|(holdings, _)| holdings);
        findings.add_old_key_problem(vault.old_key_problem().await);
        // Reported objects were read again, so one that a sound snapshot needs has been put back.
        if let Ok(Holdings { broken, .. }) = &holdings {
            let Inventory { snapshots, objects, .. } = &mut findings.inventory;
            objects.retain(|_, needed_by| {
                snapshots.range(needed_by.clone()).all(|number| broken.contains(number))
            });
        }
        findings.gaps.extend(lost.map(|gap| gap.to_string()));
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
        findings.add_unstored_keys(chain).await;
        (findings, nodes)
    }

    /// The objections to lost pinned snapshots and to holes in the window, without other checks.
    #[holdfast_vault::boxed]
    pub async fn losses(vault: &Vault, now_ms: i64) -> Vec<Caveat> {
        let (chain, mut findings) = (vault.chain(), Findings::default());
        if chain.head().pins.is_empty() && chain.head().revision_log.is_none() {
            return Vec::new();
        }
        let (_, nodes) = futures::join!(
            findings.read_evidence(vault, now_ms),
            nodes::read(vault.access(), now_ms)
        );
        let policy = nodes.unwrap_or_default().policy(chain.head());
        match Restorable::of(chain, Scope::All).await {
            Ok(restorable) => findings.add_losses(chain, &policy, &restorable, now_ms),
            Err(error) => {
                let text = format!("it is not known whether older states can be restored: {error}");
                return vec![Caveat::new(Kind::CheckFailed, text)];
            }
        }
        findings.objections
    }

    /// A vault that has the nodes' files and lacks a key fails the check of the control plane.
    async fn add_unstored_keys(&mut self, chain: &Chain) {
        if let Some(coverage) = self.control_plane.as_ref().filter(|it| !it.stores_files) {
            let ids = coverage.lacking_keys.clone();
            self.objections.extend(unstored_keys(chain, ids, &self.accepted).await);
        }
    }

    /// Adds that a store still needs a key that is not the first in the key file.
    pub fn add_old_key_problem(&mut self, problem: Option<String>) {
        let failed = |text| Observation::failed(Check::Upkeep, Subject::Cluster, text);
        self.observations.extend(problem.map(failed));
    }

    /// Adds the replicas that no node keeps, and the policies that are not known.
    fn add_nodes(&mut self, chain: &Chain, read: Result<Nodes, StoreError>) -> Nodes {
        let unknown = |text| Observation::unknown(Check::Upkeep, Subject::Cluster, text);
        let nodes = read.unwrap_or_else(|error| {
            self.observations.push(unknown(format!("cannot read the nodes' policies: {error}")));
            Nodes::default()
        });
        self.observations.extend(nodes.doubt().map(unknown));
        self.observations.extend(nodes.neglected_replicas(chain, self.status.as_ref()));
        nodes
    }

    /// Also reports the objects that were found damaged to the store's account.
    async fn read_evidence(&mut self, vault: &Vault, now_ms: i64) -> Evidence {
        let chain = vault.chain();
        let evidence = Evidence::read_current(chain, now_ms).await.unwrap_or_else(|error| {
            self.gaps.push(format!("cannot read what agents and drills have found: {error}"));
            Evidence::default()
        });
        self.observations = evidence.observations(chain, now_ms);
        self.inventory = inventory(chain, &self.observations);
        self.accepted = Accepted::of(&evidence.records);
        let mut errors = evidence.records.iter().filter_map(|record| record.content.as_ref().err());
        self.unreadable_record = errors.next().cloned();
        self.status = evidence.status.clone().map(|status| without_future_deadline(status, now_ms));
        if let Some(status) = &mut self.status {
            care::Report::add_records(status, &evidence.records, now_ms);
            for seen in &mut self.observations {
                // Nobody has taken the place of the last writer, so its silence solves nothing.
                let is_listed =
                    status.agent == 0 && status.problems.iter().any(|one| one.text == seen.text);
                seen.until_ms.take_if(|_| is_listed || seen.agent == status.agent);
                if seen.host == status.host {
                    seen.host.clear();
                }
            }
        } else if let AgentStatus::Unknown { reason } = vault.read_status().await {
            self.status_unknown = reason;
        }
        let (verdict, reports) =
            (assess(&self.observations, &self.inventory, now_ms), &evidence.reports);
        let stands = |report: &&Report| {
            verdict.failures().any(|found| found.at.time_ms == report.finished_ms)
        };
        self.failed = reports.iter().find(stands).cloned();
        self.last_drill = reports.iter().next().cloned();
        self.proven = reports.iter().find(|report| report.passed).cloned();
        self.newest_passed_ms = reports.newest_passed().map_or(0, |report| report.finished_ms);
        chain.damage().adopt_findings(damaged_objects(chain, &verdict));
        evidence
    }

    /// Tries to open every sealing key that a stored object uses.
    async fn try_keys(&mut self, vault: &Vault) {
        let mut used: BTreeSet<_> =
            vault.chain().state().data_keys().into_iter().cloned().collect();
        let mut live = BTreeSet::new();
        for extant in vault.chain().state().objects().values() {
            for key in [&extant.object.data_key_id, &extant.object.index_key_id] {
                used.insert(key.clone());
                if extant.removed.is_none() && extant.object.pack.is_none() {
                    live.insert(key.clone());
                }
            }
        }
        let sealing_keys = vault.head().sealing_keys.iter().filter(|key| used.contains(&key.id));
        let sealing_keys =
            sealing_keys.filter_map(|key| Some((key, SealingKeyId::from_bytes(&key.id).ok()?)));
        let tries: Vec<_> = sealing_keys
            .map(|(key, id)| async move { (key, id, vault.access().ensure_key(id).await) })
            .collect();
        let mut tries = futures::stream::iter(tries).buffered(16);
        while let Some((key, id, opened)) = tries.next().await {
            self.sealing_keys += 1;
            if let Err(error) = opened {
                tracing::info!(seed = %id, %error, "the available keys do not open this data key");
                let is_gone = matches!(error, AccessError::WrapsGone { .. });
                self.gaps.extend(is_gone.then(|| error.to_string()));
                let wraps = key.wraps.iter().filter(|_| !is_gone);
                self.locked.extend(wraps.map(|wrap| match wrap.provider_name.as_str() {
                    "" => format!("{} {}", wrap.provider_kind, wrap.key_id),
                    name => format!("{} {name} {}", wrap.provider_kind, wrap.key_id),
                }));
                self.newest_is_locked |= live.contains(&key.id);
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
        let verdict = self.verdict(now_ms, max_age);
        let problem = |found: &Observation| ReadinessProblem {
            text: found.to_string(),
            since_ms: found.since_ms,
        };
        let problems = verdict.failures().map(problem).collect();
        Readiness { recoverable: verdict.recoverable != Outcome::Failed, problems }
    }

    /// Like [`Findings::evaluate`], with all three answers.
    pub fn verdict(&self, now_ms: i64, max_age: Option<Duration>) -> Verdict {
        let failed = |check, text: String| Observation::failed(check, Subject::Cluster, text);
        let mut all = self.observations.clone();
        all.push(Observation::passed(Check::NewestState, Subject::Cluster, Stamp::default()));
        all.extend(self.unopened().map(|text| failed(Check::NewestState, text)));
        if !self.locked.is_empty() || self.newest_is_locked {
            let (check, what) = match self.newest_is_locked {
                true => (Check::NewestState, "the newest snapshot"),
                false => (Check::Stores, "older snapshots"),
            };
            let keys = Vec::from_iter(self.locked.iter().cloned()).join(", or ");
            let why = if keys.is_empty() {
                "a wrapped key is lost"
            } else {
                "this needs one of these keys: "
            };
            all.push(failed(check, format!("the available keys do not open {what}; {why}{keys}")));
        }
        if let Some((since_ms, overdue)) = self.overdue(now_ms, max_age) {
            all.push(Observation { since_ms, ..failed(Check::Stores, overdue.text().to_owned()) });
        }
        all.extend(self.objections.iter().map(|found| match found.kind() {
            Kind::SecretsLocked => failed(Check::ControlPlane, found.text().to_owned()),
            _ => failed(Check::Stores, found.text().to_owned()),
        }));
        let too_old =
            self.newest.iter().filter_map(|newest| too_old_warning(newest.etcd_version()));
        all.extend(too_old.map(|text| failed(Check::Upkeep, text)));
        all.extend(self.gaps.iter().map(|gap| failed(Check::Stores, gap.clone())));
        all.extend(self.control_plane.iter().flat_map(|coverage| coverage.observations(now_ms)));
        let late = self.late_writers(now_ms, max_age).into_iter();
        all.extend(late.map(|(_, text)| failed(Check::Stores, text)));
        for (number, store) in self.stores.iter().enumerate() {
            let is_explained = number == 0 && (self.newest_is_locked || self.unreadable.is_some());
            let check = if number == 0 && store.known().is_none() {
                Check::NewestState
            } else {
                Check::Stores
            };
            let problem = store.problem(now_ms, 0).filter(|_| !is_explained);
            all.extend(problem.map(|text| failed(check, text)));
            all.extend(self.lock_problem(store, now_ms).map(|text| failed(Check::Stores, text)));
        }
        let recovery_key = self.recovery_key_problem.iter();
        all.extend(
            recovery_key
                .map(|text| failed(Check::Service, format!("alarm: {RECOVERY_KEY}: {text}"))),
        );
        let unknown = |text| Observation::unknown(Check::Stores, Subject::Cluster, text);
        all.extend(self.proven.is_none().then(|| unknown("no drill has proven a restore yet")));
        all.extend(self.status.is_none().then(|| unknown("it is not known whether an agent runs")));
        // Agents with an id have an object of their own, by which they are missed.
        let is_silent =
            |status: &Status| status.agent == 0 && (1..now_ms).contains(&status.overdue_ms);
        all.extend(
            self.status
                .as_ref()
                .is_some_and(is_silent)
                .then(|| unknown("the agent has missed its backups")),
        );
        let mut verdict = assess(&all, &self.inventory, now_ms);
        verdict.broken.extend(
            self.stores.iter().take(1).flat_map(|own| &own.holdings).flat_map(|own| &own.broken),
        );
        verdict
    }

    /// Since when the newest snapshot is too old, and the objection to that.
    fn overdue(&self, now_ms: i64, max_age: Option<Duration>) -> Option<(i64, Caveat)> {
        let since_ms = self.overdue_ms(max_age).filter(|overdue_ms| *overdue_ms < now_ms)?;
        let age = text::span(self.age_ms(now_ms));
        let text = format!("the newest snapshot is {age} old; run `holdfast backup`");
        Some((since_ms, Caveat::new(Kind::Overdue, text)))
    }

    /// The failures of [`Findings::verdict`] as caveats, and what etcd urgently needs.
    pub fn caveats(&self, now_ms: i64, max_age: Option<Duration>) -> Vec<Caveat> {
        let mut all = self.objections.clone();
        all.extend(self.overdue(now_ms, max_age).map(|(_, overdue)| overdue));
        for found in self.verdict(now_ms, max_age).failures() {
            if all.iter().all(|known| known.text() != found.text) {
                all.push(Caveat::new(Kind::CheckFailed, found));
            }
        }
        let care = self.care(now_ms).unwrap_or_default();
        let urgent = care.needs().filter(|found| found.severity == care::Severity::Urgent);
        all.extend(urgent.map(|found| Caveat::new(Kind::CheckFailed, found)));
        all
    }

    /// What is not known, and what older states have lost.
    pub fn notes(&self, verdict: &Verdict) -> Vec<String> {
        let broken = verdict.broken.last().map(|newest| {
            let count = text::count(verdict.broken.len(), "snapshot");
            format!(
                "{count} cannot be restored, the newest being {newest}; see `holdfast vault check`"
            )
        });
        // The holes of the vault itself are objections, unless they were accepted.
        let holes =
            self.stores.iter().skip(1).filter_map(|store| {
                let (_newest, older) = store.holdings.as_ref().ok()?.intervals.split_last()?;
                let has_loss =
                    older.iter().any(|one| matches!(one.obstacle, Some(Obstacle::Lost(_))));
                has_loss.then(|| format!(
                "{} has lost a part of its revision log; see `holdfast vault check`. `holdfast \
                 vault copy --heal` repairs it from another copy", store.address
            ))
            });
        broken
            .into_iter()
            .chain(holes)
            .chain(self.accepted_holes())
            .chain(verdict.notes.iter().map(ToString::to_string))
            .collect()
    }

    /// Why the newest snapshot was not opened.
    fn unopened(&self) -> Option<String> {
        Some(match &self.newest {
            None if self.snapshots > 0 => {
                "every snapshot is dated in the future: check this machine's clock".into()
            }
            None => "the vault has no snapshot yet".into(),
            Some(newest) => format!(
                "snapshot {} cannot be opened: {}",
                newest.number,
                self.unreadable.as_ref()?
            ),
        })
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

    /// What an agent has last found in the running etcd; `None`: no agent has looked lately.
    pub fn care(&self, now_ms: i64) -> Option<care::Report> {
        let status = self.status.as_ref()?;
        // A running agent writes only when its findings change.
        let is_running = !status.has_stopped && now_ms < status.overdue_ms;
        let end_ms = if is_running { status.written_ms } else { now_ms };
        let oldest_ms = end_ms.saturating_sub(duration::millis(DEFAULT_AGE));
        let own = care::Report::of(status).filter(|report| {
            report.time_ms > oldest_ms && (!status.has_stopped || report.needs().count() > 0)
        });
        care::Report::of_all_agents(own, status)
    }

    /// Age of the newest snapshot.
    pub fn age_ms(&self, now_ms: i64) -> i64 {
        let taken_ms = self.newest.as_ref().map_or(now_ms, |newest| candidate(newest).taken_ms);
        now_ms.saturating_sub(taken_ms).max(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
    fn snapshot_of_etcd_3_3_needs_attention() {
        let mut findings = fresh();
        findings.newest.as_mut().unwrap().source_version = "3.3.25".into();
        assert!(texts(&findings, NOW).1.starts_with("etcd 3.3.25 is not supported"));
    }

    #[test]
    fn snapshot_age_limit_comes_from_the_schedule_or_is_25_hours() {
        let (recoverable, text) = texts(&fresh(), NOW + 2 * HOUR);
        assert!(
            recoverable && text.starts_with("the newest snapshot is 2h 30m old; run"),
            "{text}"
        );
        let [overdue] = fresh().caveats(NOW + 2 * HOUR, None).try_into().unwrap();
        assert_eq!(overdue.kind(), Kind::Overdue);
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
        let failed = |time_ms, text| Observation {
            at: Stamp::time(time_ms),
            ..Observation::failed(Check::Drill, Subject::Cluster, text)
        };
        findings.observations.push(failed(NOW - HOUR, "L5"));
        assert_eq!(texts(&findings, NOW).1, "L5");
        findings.observations.push(Observation::passed(
            Check::Drill,
            Subject::Cluster,
            Stamp::time(NOW - 2),
        ));
        assert!(findings.evaluate(NOW, None).is_ok());
        findings.observations.extend([failed(NOW - 1, "the report"), failed(NOW, "the agent")]);
        assert_eq!(texts(&findings, NOW).1, "the agent", "it is reported once");
    }
}
