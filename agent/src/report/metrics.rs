//! The metrics for Prometheus. Names begin with `holdfast_`. Times are seconds since 1970, or 0 if
//! there is none.
//!
//! - A value that is not known yet has no sample. The last known values survive a restart, so a
//!   restart neither triggers nor silences an alert on a time.
//! - A cluster without any backup shows the time 0 as soon as a backup is overdue.
//! - No label holds a key, a value, or anything else that grows without limit. Steps, jobs and
//!   kinds of failure are fixed words.

mod care;
mod certificates;
mod known;
mod locks;
mod problems;
mod reference;
mod revision_log;
mod table;

pub use reference::reference;

use crate::config::EtcdConfig;
use crate::report::shared::CurrentState;
use crate::report::state::AgentState;
use holdfast_policies::health::Check;
use holdfast_policies::schedule::Schedule;
use jiff::Timestamp;
use known::{Count, Persistent, Seconds};
use prometheus::{GaugeVec, IntCounter, IntCounterVec, IntGaugeVec, TextEncoder};
use std::collections::BTreeMap;
use std::time::Duration;

table::metrics! {
    /// All metrics of the agent. Clones are the same metrics.
    pub struct Metrics {
        agent: IntGaugeVec = "agent_info" ["version"] "Version of the running agent";
        cluster: IntGaugeVec = "cluster_info" ["id", "name"]
            "Id and name of the cluster in the vault";
        pub last_success: Seconds = "last_success_timestamp_seconds" []
            "When the last completed backup began";
        pub recovery_point: Seconds = "recovery_point_timestamp_seconds" []
            "When the newest snapshot was taken";
        recovery_point_age: Seconds = "recovery_point_age_seconds" [] "Age of the newest snapshot";
        pub next_run: Seconds = "next_run_timestamp_seconds" [] "When the next backup is due";
        pub waiting: Seconds = "spool_waiting_timestamp_seconds" []
            "When the snapshot that waits for upload was taken; 0: none waits";
        pub snapshot: Count = "snapshot_number" [] "Number of the newest snapshot";
        pub revision: Count = "snapshot_revision" [] "Revision of the newest snapshot";
        pub records: Count = "snapshot_records" [] "Live records in the newest snapshot";
        pub snapshots: Count = "snapshots" [] "Snapshots in the vault";
        pub failures_in_a_row: Count = "failures_in_a_row" []
            "Backups that failed since the last completed one";
        pub recovery_only: Count = "recovery_only_seeds" []
            "Data keys that only the recovery key opens";
        pub recovery_only_chains: Count = "recovery_only_chains" []
            "Fallback chains that only the recovery key opens";
        pub alarms: Count = "alarms" [] "Open alarms; `holdfast status` lists them";
        pub damaged: Count = "damaged_objects" []
            "Missing or damaged objects that the newest snapshot needs";
        pub broken: Count = "broken_snapshots" [] "Snapshots that need a missing or damaged object";
        pub live_bytes: Count = "snapshot_live_bytes" []
            "Size of the live records in the newest snapshot";
        pub stream_bytes: Count = "stream_bytes" [] "Size of the last snapshot stream";
        pub uploaded_bytes: Count = "uploaded_bytes" []
            "Bytes that the last snapshot added to the store";
        rss_anon: Count = "process_rss_anon_bytes" [] "Anonymous memory of this process";
        pub uploaded_bytes_total: IntCounter = "stored_bytes_total" []
            "Bytes that this process uploaded to the store";
        step_seconds: GaugeVec = "round_step_seconds" ["step"]
            "Duration of each step of the last backup";
        pub completed: IntCounterVec = "jobs_completed_total" ["job"] "Completed jobs";
        failures: IntCounterVec = "jobs_failed_total" ["job", "kind"]
            "Failed jobs, by kind of failure";
        contested: IntCounterVec = "contested_records_total" ["right"]
            "Records that differ from their backup at the same revision; the label says which \
            version most members have";
        pub running: IntGaugeVec = "job_running" ["job"] "1: this job is running";
        pub forgotten: IntCounter = "forgotten_total" [] "Snapshots that prunes removed";
        pub swept: IntCounter = "swept_total" [] "Objects that prunes deleted from the store";
        certificate_expiries: IntGaugeVec = "certificate_expiry_seconds" ["file"]
            "When the first certificate in a file expires, in seconds since 1970";
        pub proven_level: Count = "proven_level" []
            "What the last passed drill proved; 6: etcd starts; 7: Kubernetes objects are \
            readable too; -1: none yet";
        pub drill_passed: Count = "drill_passed" []
            "1: the last drill passed; 0: it failed; -1: none yet";
        pub proven_time: Seconds = "proven_timestamp_seconds" [] "When the last drill passed";
        pub drill_time: Seconds = "drill_timestamp_seconds" [] "When the last drill ended";
        pub drill_recovery: Seconds = "drill_recovery_seconds" []
            "Time from an empty directory to the first linearizable read in the last drill";
        pub drill_step_seconds: GaugeVec = "drill_step_seconds" ["step"]
            "Duration of each step of the last drill";
    }
    and {
        /// The revision log and the replicas.
        pub log: revision_log::LogMetrics;
        /// The object locks.
        pub locks: locks::LockMetrics;
        pub(crate) care: care::CareMetrics;
        problems: problems::ProblemMetrics;
    }
}

impl Metrics {
    /// The metrics of a new process, whose spool is empty.
    pub fn new() -> Metrics {
        let metrics = Metrics::default();
        metrics.waiting.set(0.0);
        metrics.agent.with_label_values(&[env!("CARGO_PKG_VERSION")]).set(1);
        metrics
    }

    /// Reads the expiry dates of the certificates that the agent uses for etcd.
    pub(crate) fn read_certificates(&self, etcd: &EtcdConfig) {
        let files = [&etcd.ca_file, &etcd.cert_file].into_iter().flatten();
        certificates::update(&self.certificate_expiries, files);
    }

    /// Records how long a step of a backup took.
    pub fn step(&self, step: &str, took: Duration) {
        self.step_seconds.with_label_values(&[step]).set(took.as_secs_f64());
    }

    /// Shows the cluster's id and name.
    pub(crate) fn show_cluster(&self, id: &str, name: &str) {
        self.cluster.reset();
        self.cluster.with_label_values(&[id, name]).set(1);
    }

    /// Counts a failed job.
    pub fn failed(&self, job: &'static str, kind: &'static str) {
        self.failures.with_label_values(&[job, kind]).inc();
    }

    /// Counts a verdict on a contested record.
    pub fn contested(&self, right: &'static str) {
        self.contested.with_label_values(&[right]).inc();
    }

    /// Counts a completed job.
    pub fn done(&self, job: &'static str) {
        self.completed.with_label_values(&[job]).inc();
    }

    /// The values that survive a restart, with their names in the state file.
    fn persistent(&self) -> [(&'static str, &dyn Persistent); 18] {
        [
            ("lastSuccess", &self.last_success),
            ("recoveryPoint", &self.recovery_point),
            ("snapshot", &self.snapshot),
            ("revision", &self.revision),
            ("records", &self.records),
            ("liveBytes", &self.live_bytes),
            ("streamBytes", &self.stream_bytes),
            ("uploadedBytes", &self.uploaded_bytes),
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
        ]
    }

    /// The known values, for the state file.
    pub fn written(&self) -> BTreeMap<String, i64> {
        let known =
            |(name, value): (&str, &dyn Persistent)| Some((name.to_owned(), value.written()?));
        self.persistent().into_iter().filter_map(known).collect()
    }

    /// Takes over the values of the last process.
    pub fn read(&self, written: &BTreeMap<String, i64>) {
        for (name, value) in self.persistent() {
            if let Some(written) = written.get(name) {
                value.read(*written);
            }
        }
    }

    /// Shows the values of the state file.
    pub fn restore(&self, state: &AgentState) {
        self.read(&state.metrics);
        self.failures_in_a_row.set(state.failures.into());
        if let Some(mark) = &state.snapshot {
            self.recovery_point.set(seconds(mark.taken_ms));
            self.last_success.set(seconds(state.last_backup_ms));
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
    pub fn show(&self, current: &CurrentState, backups: &Schedule, now: Timestamp) {
        let health = current.health();
        let verdict = health.verdict(backups, now);
        let failing = Vec::from_iter(verdict.problems.iter().map(|found| health.problem(found)));
        self.problems.show(current, &failing);
        self.log.show_recovery_points(&current.recovery_points_ms);
        let count = |is_counted: fn(Check) -> bool| {
            gauge(verdict.problems.iter().filter(|found| is_counted(found.check)).count() as u64)
        };
        self.alarms.set(count(|check| {
            Check::OF_BACKUP.contains(&check) && check != Check::Schedule
                || matches!(check, Check::ControlPlane | Check::Rebuild)
        }));
        self.log.outages.set(count(|check| {
            matches!(check, Check::Service | Check::Replica | Check::Locks | Check::Files)
        }));
        // The counts of damaged objects and broken snapshots are known once the vault was read.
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
    pub(crate) fn show_no_drill_yet(&self) {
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
    pub(crate) fn show_no_backup_yet(&self) {
        for time in [&self.last_success, &self.recovery_point] {
            if !time.is_known() {
                time.set(0.0);
            }
        }
    }

    /// The metrics page, with the values that are measured now. `now_ms`: milliseconds since 1970.
    pub fn page(&self, now_ms: i64) -> prometheus::Result<String> {
        if self.recovery_point.is_known() {
            // Without any backup this is the time since 1970, like `time() - timestamp` in a query.
            let age = seconds(now_ms) - self.recovery_point.get();
            self.recovery_point_age.set(age.max(0.0));
        }
        if let Some(bytes) = rss_anon_bytes() {
            self.rss_anon.set(bytes);
        }
        let families = self.collectors().into_iter().flat_map(|metric| metric.collect());
        let families = families.filter(|family| !family.get_metric().is_empty());
        TextEncoder.encode_to_string(&Vec::from_iter(families))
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
pub(crate) fn rss_anon_bytes() -> Option<i64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?;
    let kib: i64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kib * 1024)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::problems::Kind;

    fn has(page: &str, line: &str) -> bool {
        page.lines().any(|have| have == line)
    }

    #[test]
    fn the_page_shows_every_value() {
        let metrics = Metrics::new();
        metrics.recovery_point.set(1_000.0);
        metrics.step("stream", Duration::from_millis(1_500));
        metrics.failed("round", "store");
        metrics.done("round");
        metrics.uploaded_bytes_total.inc_by(42);
        let text = metrics.page(1_060_000).unwrap();
        for line in [
            "holdfast_recovery_point_age_seconds 60",
            "holdfast_round_step_seconds{step=\"stream\"} 1.5",
            "holdfast_jobs_failed_total{job=\"round\",kind=\"store\"} 1",
            "holdfast_jobs_completed_total{job=\"round\"} 1",
            "holdfast_stored_bytes_total 42",
        ] {
            assert!(has(&text, line), "{line} in\n{text}");
        }
        assert!(metrics.rss_anon.get() > 100_000, "the process uses some memory");
        assert!(has(&text, "# TYPE holdfast_jobs_completed_total counter"), "{text}");
    }

    #[test]
    fn an_unknown_value_has_no_sample() {
        let metrics = Metrics::new();
        let page = |metrics: &Metrics| metrics.page(90_000).unwrap();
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
            assert_eq!(samples(&before, name), 0, "{name} in\n{before}");
        }
        metrics.show_no_backup_yet();
        let after = page(&metrics);
        assert!(has(&after, "holdfast_recovery_point_timestamp_seconds 0"), "{after}");
        assert!(has(&after, "holdfast_recovery_point_age_seconds 90"), "{after}");
        metrics.recovery_point.set(60.0);
        metrics.show_no_backup_yet();
        assert!(has(&page(&metrics), "holdfast_recovery_point_age_seconds 30"));
    }

    #[test]
    fn each_serious_problem_shows_under_its_kind_and_in_a_metric_that_has_an_alert() {
        let rules = include_str!("../../../etc/prometheus/holdfast.rules.yaml");
        let backups = Schedule::parse("0 * * * *", &holdfast_policies::zone::Zone::utc()).unwrap();
        for kind in Kind::ALL.iter().filter(|kind| kind.is_of_backup() || kind.is_of_duty()) {
            let (metrics, now) = (Metrics::new(), Timestamp::UNIX_EPOCH);
            let mut current = CurrentState::default();
            current.state.problems.set(*kind, "", ["cause".to_owned()]);
            metrics.show(&current, &backups, now);
            let page = metrics.page(0).unwrap();
            let own = format!("holdfast_problems{{kind=\"{}\"}} 1", kind.name());
            let counted = page.lines().filter(|line| line.starts_with("holdfast_problems"));
            assert!(counted.filter(|line| !line.ends_with(" 0")).eq([&own]), "{page}");
            let alerted = if kind.is_of_duty() { "holdfast_outages" } else { "holdfast_alarms" };
            assert!(has(&page, &format!("{alerted} 1")) && rules.contains(alerted), "{page}");
        }
    }

    #[test]
    fn counters_are_those_whose_names_end_in_total() {
        let metrics = Metrics::new();
        for family in metrics.collectors().iter().flat_map(|metric| metric.collect()) {
            let is_counter = family.get_field_type() == prometheus::proto::MetricType::COUNTER;
            assert_eq!(is_counter, family.name().ends_with("_total"), "{}", family.name());
        }
    }

    #[test]
    fn known_values_survive_a_restart() {
        let (before, after) = (Metrics::new(), Metrics::new());
        before.broken.set(0);
        before.proven_time.set(1_700_000_000.25);
        let written = before.written();
        assert_eq!(written.len(), 2, "{written:?}");
        after.read(&written);
        assert_eq!(after.written(), written);
        assert!(after.broken.is_known() && after.proven_time.get() == 1_700_000_000.25);
    }
}
