//! The metrics for Prometheus. Names begin with `holdfast_`. Times are seconds since 1970, or 0 if
//! there is none.
//!
//! - A value that is not known yet has no sample. The last known values survive a restart, so a
//!   restart neither triggers nor silences an alert on a time.
//! - A cluster without any backup shows the time 0 as soon as a backup is overdue.
//! - No label holds a key, a value, or anything else that grows without limit. Steps, jobs and
//!   kinds of failure are fixed words.

pub(crate) mod care;
pub mod certificates;
mod known;
mod locks;
mod reference;
mod revision_log;
mod shortfalls;
mod text;

pub use known::{Count, OptionalGauge, Persistent, Seconds};
pub use reference::reference;

use crate::config::EtcdConfig;
use crate::report::http::Form;
use crate::report::state::AgentState;
use holdfast_policies::health::{Check, Verdict};
use prometheus_client::encoding::{EncodeLabelSet, text::encode};
use prometheus_client::metrics::{counter::Counter, family::Family, gauge::Gauge, info::Info};
use prometheus_client::registry::{Registry, Unit};
use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

/// The label of a job's step.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct StepLabel {
    /// `store`, `member`, `stream`, `scan`, `hash`, `write`, `verify` and others; a drill has its
    /// own steps.
    pub step: String,
}

/// The label of a job.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct JobLabel {
    /// `round`, `prune`, `drill`, `wraps`.
    pub job: &'static str,
}

/// The labels of a failed job.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct FailureLabel {
    /// `round`, `prune`, `drill`, `wraps`.
    pub job: &'static str,
    /// See `RoundError::kind`.
    pub kind: &'static str,
}

/// The label of a verdict on a contested record.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct VerdictLabel {
    /// The correct version: `older`, `streamed` or `undecided`.
    pub right: &'static str,
}

/// All metrics of the agent. Cheap to clone; clones are the same metrics.
#[derive(Debug, Clone, Default)]
pub struct Metrics {
    /// When the last completed round began.
    pub last_success: Seconds,
    /// When the newest snapshot's stream began.
    pub recovery_point: Seconds,
    /// The age of the newest snapshot; computed when the page is read.
    pub recovery_point_age: Seconds,
    /// When the next round is due.
    pub next_run: Seconds,
    /// Number of the newest snapshot.
    pub snapshot: Count,
    /// Its revision.
    pub revision: Count,
    /// Its live records.
    pub records: Count,
    /// The size of its live records.
    pub live_bytes: Count,
    /// The size of the last stream.
    pub stream_bytes: Count,
    /// Bytes that the last snapshot added to the store.
    pub uploaded_bytes: Count,
    /// Bytes that all snapshots of this process added to the store.
    pub uploaded_bytes_total: Counter,
    /// Seconds of each step of the last round.
    pub step_seconds: Family<StepLabel, Gauge<f64, AtomicU64>>,
    /// Completed jobs.
    pub completed: Family<JobLabel, Counter>,
    /// Failed jobs.
    pub failures: Family<FailureLabel, Counter>,
    /// Attempts that failed since the last completed round.
    pub failures_in_a_row: Count,
    /// 1: the store answered the last request.
    pub store_reachable: Count,
    /// 1: the key service answered the last request.
    pub key_service: Count,
    /// Seeds that only the recovery key opens.
    pub recovery_only: Count,
    /// Relief chains of earlier processes that only the recovery key opens.
    pub recovery_only_chains: Count,
    /// When the snapshot that waits in the spool was taken; 0: none waits.
    pub waiting: Seconds,
    /// Contested records, by verdict.
    pub contested: Family<VerdictLabel, Counter>,
    /// 1: this job is running.
    pub running: Family<JobLabel, Gauge>,
    /// Alarms.
    pub alarms: Count,
    /// Missing or damaged objects that the newest snapshot needs.
    pub damaged: Count,
    /// Snapshots that need a missing or damaged object.
    pub broken: Count,
    /// The highest level, L0 to L7, that the last passed drill proved; -1: none yet.
    pub proven_level: Count,
    /// When that drill ended.
    pub proven_time: Seconds,
    /// 1: the last drill passed; 0: it failed; -1: none yet.
    pub drill_passed: Count,
    /// When the last drill ended.
    pub drill_time: Seconds,
    /// The time from an empty directory to the first linearizable read, measured by the last drill.
    pub drill_recovery: Seconds,
    /// Seconds of each step of the last drill.
    pub drill_step_seconds: Family<StepLabel, Gauge<f64, AtomicU64>>,
    /// When etcd's certificates expire, by file.
    pub certificate_expiries: certificates::Expiries,
    /// Snapshots in the vault.
    pub snapshots: Count,
    /// Snapshots that prunes of this process removed.
    pub forgotten: Counter,
    /// Objects that prunes of this process deleted.
    pub swept: Counter,
    /// Anonymous memory of the process; read when the page is read.
    pub rss_anon: Count,
    /// The revision log and the replicas.
    pub log: revision_log::LogMetrics,
    /// The cluster's id and name.
    pub cluster: Family<[(&'static str, String); 2], Gauge>,
    /// The object locks.
    pub locks: locks::LockMetrics,
}

impl Metrics {
    /// New metrics, and the registry that shows them.
    pub fn new() -> (Metrics, Registry) {
        let metrics = Metrics::default();
        // The spool of a new process is empty.
        metrics.waiting.set(0.0);
        let mut registry = Registry::with_prefix("holdfast");
        metrics.register_state(&mut registry);
        metrics.register_jobs(&mut registry);
        metrics.register_drill(&mut registry);
        metrics.log.register(&mut registry);
        metrics.locks.register(&mut registry);
        (metrics, registry)
    }

    fn register_state(&self, registry: &mut Registry) {
        let info = Info::new([("version", env!("CARGO_PKG_VERSION"))]);
        registry.register("agent", "Version of the running agent", info);
        registry.register(
            "cluster_info",
            "Id and name of the cluster in the vault",
            self.cluster.clone(),
        );
        let seconds = |registry: &mut Registry, name: &str, help: &str, gauge: &Seconds| {
            registry.register_with_unit(name, help, Unit::Seconds, gauge.clone());
        };
        let times = [
            ("last_success_timestamp", "When the last completed backup began", &self.last_success),
            (
                "recovery_point_timestamp",
                "When the newest snapshot was taken",
                &self.recovery_point,
            ),
            ("recovery_point_age", "Age of the newest snapshot", &self.recovery_point_age),
            ("next_run_timestamp", "When the next backup is due", &self.next_run),
            (
                "spool_waiting_timestamp",
                "When the snapshot that waits for upload was taken; 0: none waits",
                &self.waiting,
            ),
        ];
        for (name, help, gauge) in times {
            seconds(registry, name, help, gauge);
        }
        let gauges = [
            ("snapshot_number", "Number of the newest snapshot", &self.snapshot),
            ("snapshot_revision", "Revision of the newest snapshot", &self.revision),
            ("snapshot_records", "Live records in the newest snapshot", &self.records),
            ("snapshots", "Snapshots in the vault", &self.snapshots),
            (
                "failures_in_a_row",
                "Backups that failed since the last completed one",
                &self.failures_in_a_row,
            ),
            ("store_reachable", "1: the store answered the last request", &self.store_reachable),
            ("key_service_reachable", "1: the KMS answered the last request", &self.key_service),
            (
                "recovery_only_seeds",
                "Data keys that only the recovery key opens",
                &self.recovery_only,
            ),
            (
                "recovery_only_chains",
                "Fallback chains that only the recovery key opens",
                &self.recovery_only_chains,
            ),
            ("alarms", "Open alarms; `holdfast status` lists them", &self.alarms),
            (
                "damaged_objects",
                "Missing or damaged objects that the newest snapshot needs",
                &self.damaged,
            ),
            ("broken_snapshots", "Snapshots that need a missing or damaged object", &self.broken),
        ];
        for (name, help, gauge) in gauges {
            registry.register(name, help, gauge.clone());
        }
        let sizes = [
            ("snapshot_live", "Size of the live records in the newest snapshot", &self.live_bytes),
            ("stream", "Size of the last snapshot stream", &self.stream_bytes),
            ("uploaded", "Bytes that the last snapshot added to the store", &self.uploaded_bytes),
            ("process_rss_anon", "Anonymous memory of this process", &self.rss_anon),
        ];
        for (name, help, gauge) in sizes {
            registry.register_with_unit(name, help, Unit::Bytes, gauge.clone());
        }
    }

    fn register_jobs(&self, registry: &mut Registry) {
        let uploaded = self.uploaded_bytes_total.clone();
        registry.register(
            "stored_bytes",
            "Bytes that this process uploaded to the store",
            uploaded,
        );
        let help = "Duration of each step of the last backup";
        let steps = self.step_seconds.clone();
        registry.register_with_unit("round_step", help, Unit::Seconds, steps);
        registry.register("jobs_completed", "Completed jobs", self.completed.clone());
        registry.register("jobs_failed", "Failed jobs, by kind of failure", self.failures.clone());
        let contested = "Records that differ from their backup at the same revision; the label \
            says which version most members have";
        registry.register("contested_records", contested, self.contested.clone());
        registry.register("job_running", "1: this job is running", self.running.clone());
        registry.register("forgotten", "Snapshots that prunes removed", self.forgotten.clone());
        registry.register(
            "swept",
            "Objects that prunes deleted from the store",
            self.swept.clone(),
        );
        registry.register_with_unit(
            "certificate_expiry",
            "When the first certificate in a file expires, in seconds since 1970",
            Unit::Seconds,
            self.certificate_expiries.clone(),
        );
    }

    fn register_drill(&self, registry: &mut Registry) {
        let level = "What the last passed drill proved; 6: etcd starts; 7: Kubernetes objects are readable too; -1: none yet";
        registry.register("proven_level", level, self.proven_level.clone());
        let passed = "1: the last drill passed; 0: it failed; -1: none yet";
        registry.register("drill_passed", passed, self.drill_passed.clone());
        let times = [
            ("proven_timestamp", "When the last drill passed", &self.proven_time),
            ("drill_timestamp", "When the last drill ended", &self.drill_time),
            (
                "drill_recovery",
                "Time from an empty directory to the first linearizable read in the last drill",
                &self.drill_recovery,
            ),
        ];
        for (name, help, gauge) in times {
            registry.register_with_unit(name, help, Unit::Seconds, gauge.clone());
        }
        let steps = self.drill_step_seconds.clone();
        registry.register_with_unit(
            "drill_step",
            "Duration of each step of the last drill",
            Unit::Seconds,
            steps,
        );
    }

    /// Reads the expiry dates of the certificates that the agent uses for etcd.
    pub fn read_certificates(&self, etcd: &EtcdConfig) {
        let files = [&etcd.ca_file, &etcd.cert_file].into_iter().flatten();
        certificates::update(&self.certificate_expiries, files);
    }

    /// Records how long a step of a round took.
    pub fn step(&self, step: &str, took: Duration) {
        let label = StepLabel { step: step.to_owned() };
        self.step_seconds.get_or_create(&label).set(took.as_secs_f64());
    }

    /// Shows the cluster's id and name.
    pub fn show_cluster(&self, id: &str, name: &str) {
        self.cluster.clear();
        self.cluster.get_or_create(&[("id", id.to_owned()), ("name", name.to_owned())]).set(1);
    }

    /// Counts a failed job.
    pub fn failed(&self, job: &'static str, kind: &'static str) {
        self.failures.get_or_create(&FailureLabel { job, kind }).inc();
    }

    /// Counts a verdict on a contested record.
    pub fn contested(&self, right: &'static str) {
        self.contested.get_or_create(&VerdictLabel { right }).inc();
    }

    /// Counts a completed job.
    pub fn done(&self, job: &'static str) {
        self.completed.get_or_create(&JobLabel { job }).inc();
    }

    /// The values that survive a restart, with their names in the state file.
    fn persistent(&self) -> [(&'static str, &dyn Persistent); 21] {
        [
            ("lastSuccess", &self.last_success),
            ("recoveryPoint", &self.recovery_point),
            ("snapshot", &self.snapshot),
            ("revision", &self.revision),
            ("records", &self.records),
            ("liveBytes", &self.live_bytes),
            ("streamBytes", &self.stream_bytes),
            ("uploadedBytes", &self.uploaded_bytes),
            ("storeReachable", &self.store_reachable),
            ("keyService", &self.key_service),
            ("recoveryOnly", &self.recovery_only),
            ("recoveryOnlyChains", &self.recovery_only_chains),
            ("damaged", &self.damaged),
            ("broken", &self.broken),
            ("provenLevel", &self.proven_level),
            ("provenTime", &self.proven_time),
            ("drillPassed", &self.drill_passed),
            ("drillTime", &self.drill_time),
            ("drillRecovery", &self.drill_recovery),
            ("snapshots", &self.snapshots),
            ("holes", &self.log.shortfalls),
        ]
    }

    /// The known values, for the state file.
    pub fn written(&self) -> BTreeMap<String, i64> {
        let known =
            |(name, value): (&str, &dyn Persistent)| Some((name.to_owned(), value.written()?));
        let values = self.persistent().into_iter().filter_map(known);
        values.chain(self.log.shortfalls.written_holes()).collect()
    }

    /// Takes over the values of the last process.
    pub fn read(&self, written: &BTreeMap<String, i64>) {
        for (name, value) in self.persistent() {
            if let Some(written) = written.get(name) {
                value.read(*written);
            }
        }
        self.log.shortfalls.read_holes(written);
    }

    /// Shows the values of the state file.
    pub fn restore(&self, state: &AgentState) {
        self.read(&state.metrics);
        self.failures_in_a_row.set(state.failures.into());
        self.alarms.set(gauge(state.alarms.len() as u64));
        if let Some(mark) = &state.snapshot {
            self.recovery_point.set(seconds(mark.taken_ms));
            self.last_success.set(seconds(state.last_round_ms));
            self.snapshot.set(gauge(mark.number));
            self.revision.set(mark.revision);
        }
        match &state.drill_failure {
            Some(failure) => {
                self.drill_passed.set(0);
                self.drill_time.set(seconds(failure.at_ms));
            }
            None if state.last_drill_ms == 0 => {
                // A known value may come from the vault, if another machine ran a drill.
                for level in [&self.drill_passed, &self.proven_level] {
                    if !level.is_known() {
                        level.set(-1);
                    }
                }
            }
            // A drill ran and did not fail.
            None if !self.drill_passed.is_known() => {
                self.drill_passed.set(1);
                self.drill_time.set(seconds(state.last_drill_ms));
            }
            None => {}
        }
    }

    /// Sets the metrics that say whether the cluster is protected.
    pub(crate) fn show(&self, verdict: &Verdict) {
        let count = |is_counted: fn(Check) -> bool| {
            gauge(verdict.problems.iter().filter(|found| is_counted(found.check)).count() as u64)
        };
        self.alarms.set(count(|check| {
            Check::OF_ROUND.contains(&check) && check != Check::Schedule
                || matches!(check, Check::ControlPlane | Check::Rebuild)
        }));
        self.log.outages.set(count(|check| {
            matches!(check, Check::Service | Check::Replica | Check::Locks | Check::Files)
        }));
        // Both are known once the vault was read.
        if self.broken.is_known() {
            self.damaged.set(count(|check| check == Check::Integrity));
        }
        if count(Check::is_drill) > 0 {
            self.drill_passed.set(0);
        } else if self.drill_passed.get() == 0 {
            self.drill_passed.set(if self.proven_time.get() > 0.0 { 1 } else { -1 });
        }
    }

    /// Called after the vault was read: shows that no drill has passed, unless a value is known.
    pub fn show_no_drill_yet(&self) {
        for time in [&self.proven_time, &self.drill_time, &self.drill_recovery] {
            if !time.is_known() {
                time.set(0.0);
            }
        }
        if !self.proven_level.is_known() {
            self.proven_level.set(-1);
        }
    }

    /// Called when there should be a backup and there is none: shows the time 0, so that alerts on
    /// the backup's age fire.
    pub fn show_no_backup_yet(&self) {
        for time in [&self.last_success, &self.recovery_point] {
            if !time.is_known() {
                time.set(0.0);
            }
        }
    }

    /// The metrics page, with the values that are measured now. `now_ms`: milliseconds since 1970.
    pub fn page(
        &self,
        registry: &Registry,
        form: Form,
        now_ms: i64,
    ) -> Result<String, std::fmt::Error> {
        if self.recovery_point.is_known() {
            // Without any backup this is the time since 1970, like `time() - timestamp` in a query.
            let age = seconds(now_ms) - self.recovery_point.get();
            self.recovery_point_age.set(age.max(0.0));
        }
        if let Some(bytes) = rss_anon_bytes() {
            self.rss_anon.set(bytes);
        }
        let mut page = String::new();
        encode(&mut page, registry)?;
        Ok(match form {
            Form::OpenMetrics => page,
            Form::Prometheus => text::prometheus(&page),
        })
    }
}

/// Converts milliseconds to seconds.
#[expect(clippy::cast_precision_loss, reason = "exact to the millisecond for 200,000 years")]
pub fn seconds(ms: i64) -> f64 {
    ms as f64 / 1000.0
}

/// Converts a count for a gauge.
pub fn gauge(count: u64) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

/// The process's anonymous memory (`RssAnon`) in bytes; `None` if the kernel does not report it.
pub fn rss_anon_bytes() -> Option<i64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?;
    let kib: i64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kib * 1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn has(page: &str, line: &str) -> bool {
        page.lines().any(|have| have == line)
    }

    #[test]
    fn the_page_shows_every_value_in_both_formats() {
        let (metrics, registry) = Metrics::new();
        metrics.recovery_point.set(1_000.0);
        metrics.step("stream", Duration::from_millis(1_500));
        metrics.failed("round", "store");
        metrics.done("round");
        metrics.uploaded_bytes_total.inc_by(42);
        let open = metrics.page(&registry, Form::OpenMetrics, 1_060_000).unwrap();
        let text = metrics.page(&registry, Form::Prometheus, 1_060_000).unwrap();
        for line in [
            "holdfast_recovery_point_age_seconds 60.0",
            "holdfast_round_step_seconds{step=\"stream\"} 1.5",
            "holdfast_jobs_failed_total{job=\"round\",kind=\"store\"} 1",
            "holdfast_jobs_completed_total{job=\"round\"} 1",
            "holdfast_stored_bytes_total 42",
        ] {
            assert!(has(&open, line) && has(&text, line), "{line} in\n{open}");
        }
        assert!(metrics.rss_anon.get() > 100_000, "the process uses some memory");
        assert!(open.ends_with("# EOF\n") && !text.contains("# EOF"));
        assert!(has(&text, "# TYPE holdfast_jobs_completed_total counter"), "{text}");
    }

    #[test]
    fn an_unknown_value_has_a_type_line_and_no_sample() {
        let (metrics, registry) = Metrics::new();
        let page = |metrics: &Metrics| metrics.page(&registry, Form::OpenMetrics, 90_000).unwrap();
        let before = page(&metrics);
        let samples = |page: &str, name: &str| {
            page.lines().filter(|line| line.starts_with(&format!("{name} "))).count()
        };
        for name in [
            "holdfast_recovery_point_timestamp_seconds",
            "holdfast_recovery_point_age_seconds",
            "holdfast_last_success_timestamp_seconds",
            "holdfast_proven_timestamp_seconds",
            "holdfast_store_reachable",
            "holdfast_snapshots",
        ] {
            assert!(has(&before, &format!("# TYPE {name} gauge")), "{name} in\n{before}");
            assert_eq!(samples(&before, name), 0, "{name} in\n{before}");
        }
        metrics.show_no_backup_yet();
        let after = page(&metrics);
        assert!(has(&after, "holdfast_recovery_point_timestamp_seconds 0.0"), "{after}");
        assert!(has(&after, "holdfast_recovery_point_age_seconds 90.0"), "{after}");
        metrics.recovery_point.set(60.0);
        metrics.show_no_backup_yet();
        assert!(has(&page(&metrics), "holdfast_recovery_point_age_seconds 30.0"));
    }

    #[test]
    fn known_values_survive_a_restart() {
        let ((before, _), (after, _)) = (Metrics::new(), Metrics::new());
        before.store_reachable.set(0);
        before.proven_time.set(1_700_000_000.25);
        let written = before.written();
        assert_eq!(written.len(), 2, "{written:?}");
        after.read(&written);
        assert_eq!(after.written(), written);
        assert!(after.store_reachable.is_known() && after.proven_time.get() == 1_700_000_000.25);
    }
}
