//! The metrics that are a function of the agent's problems.

use super::gauge;
use super::known::Count;
use super::table::metrics;
use crate::report::health::Problem;
use crate::report::problems::{Class, Kind};
use crate::report::shared::CurrentState;
use holdfast_policies::promise::Shortfall;
use prometheus::IntGaugeVec;

metrics! {
    /// The metrics of the problems, which are computed for each request.
    pub(crate) struct ProblemMetrics {
        problems: IntGaugeVec = "problems" ["kind"] "Problems that make /healthz fail, by kind";
        store_reachable: Count = "store_reachable" [] "1: the store answered the last request";
        kms_reachable: Count = "key_service_reachable" [] "1: the KMS answered the last request";
        shortfalls: IntGaugeVec = "shortfalls" ["kind"]
            "Ways in which the backups fall short of the configuration: window, replica or \
            log_writer";
    }
}

impl ProblemMetrics {
    /// Sets the metrics. `failing`: the problems that fail `/healthz`.
    pub(super) fn show(&self, current: &CurrentState, failing: &[Problem]) {
        for kind in Kind::ALL.iter().filter(|kind| kind.class() != Class::Warning) {
            let count = failing.iter().filter(|problem| problem.kind == *kind).count();
            self.problems.with_label_values(&[kind.name()]).set(gauge(count as u64));
        }
        let (problems, has_opened) = (&current.state.problems, current.state.witness.is_some());
        for (metric, kind) in [
            (&self.store_reachable, Kind::StoreUnreachable),
            (&self.kms_reachable, Kind::KmsUnreachable),
        ] {
            if has_opened || problems.has(kind) {
                metric.set((!problems.has(kind)).into());
            }
        }
        for kind in Shortfall::KINDS {
            let count = problems.causes(Kind::Shortfall, kind).len();
            if count > 0 || current.has_checked_promise {
                self.shortfalls.with_label_values(&[kind]).set(gauge(count as u64));
            }
        }
    }
}
