//! RPC metrics under the names of Go's middleware: calls started, calls handled by code, messages
//! received and sent, and with `--metrics=extensive` the duration.
//!
//! Invariants:
//! - Every call is counted as handled exactly once. If the client cancels, the code is `Canceled`.
//! - All series exist from the start at zero, as in upstream.

use super::methods::{Method, methods};
use crate::metrics::{Counter, Histogram, Metrics};
use prometheus::{HistogramOpts, HistogramVec, IntCounterVec, Opts};
use std::sync::{Arc, PoisonError, RwLock};
use tonic::Status;

/// Names of gRPC's codes in metrics, by number.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];
/// A status as Go's library prints it; upstream uses this text in some responses.
pub(crate) fn go_error(status: &Status) -> String {
    let number = usize::try_from(i32::from(status.code())).unwrap_or_default();
    let code = CODES.get(number).copied().unwrap_or("Unknown");
    format!("rpc error: code = {code} desc = {}", status.message())
}

/// Counters of one method.
#[derive(Debug)]
struct Row {
    started: Counter,
    handled: [Counter; CODES.len()],
    received: Counter,
    sent: Counter,
    seconds: Histogram,
}

/// Counters of all methods. Clones share them.
#[derive(Debug, Clone)]
pub struct RpcMetrics {
    rows: Arc<Vec<Row>>,
}

impl RpcMetrics {
    /// Creates the counters and adds them to the page of `metrics`.
    pub fn new(metrics: &Metrics, extensive: bool) -> RpcMetrics {
        RpcMetrics { rows: Arc::new(rows(metrics, extensive).expect("the names are valid")) }
    }

    fn row(&self, method: &Method) -> Option<&Row> {
        self.rows.get(method.index)
    }

    pub(super) fn started(&self, method: &Method) {
        if let Some(row) = self.row(method) {
            row.started.inc();
        }
    }

    pub(super) fn received(&self, method: &Method, messages: u64) {
        if let Some(row) = self.row(method) {
            row.received.inc_by(messages);
        }
    }

    pub(super) fn sent(&self, method: &Method, messages: u64) {
        if let Some(row) = self.row(method) {
            row.sent.inc_by(messages);
        }
    }

    pub(super) fn handled(&self, method: &Method, code: i32, seconds: f64) {
        let Some(row) = self.row(method) else { return };
        let code = usize::try_from(code).unwrap_or(2);
        if let Some(count) = row.handled.get(code).or(row.handled.get(2)) {
            count.inc();
        }
        row.seconds.observe(seconds);
    }
}

/// Number of client versions whose counters are cached.
const MAX_VERSIONS: usize = 16;

/// Counts calls by the client's API version and by type (unary or stream).
#[derive(Debug)]
pub(super) struct ClientVersions {
    metrics: Metrics,
    /// Cached counters by version and type.
    cached: RwLock<Vec<(String, &'static str, Counter)>>,
}

impl ClientVersions {
    pub(super) fn new(metrics: &Metrics) -> ClientVersions {
        ClientVersions { metrics: metrics.clone(), cached: RwLock::default() }
    }

    /// Counts a call.
    pub(super) fn count(&self, version: &str, kind: &'static str) {
        let cached = self.cached.read().unwrap_or_else(PoisonError::into_inner);
        let known = cached.iter().find(|(of, what, _)| *what == kind && of == version);
        if let Some((_, _, counter)) = known {
            counter.inc();
            return;
        }
        drop(cached);
        let counter =
            self.metrics.counter_with("etcd_server_client_requests_total", &[version, kind]);
        counter.inc();
        let mut cached = self.cached.write().unwrap_or_else(PoisonError::into_inner);
        if cached.len() < MAX_VERSIONS {
            cached.push((version.to_owned(), kind, counter));
        }
    }
}

fn rows(metrics: &Metrics, extensive: bool) -> prometheus::Result<Vec<Row>> {
    const LABELS: [&str; 4] = ["grpc_code", "grpc_method", "grpc_service", "grpc_type"];
    let counters = |name, help, labels| {
        let family = IntCounterVec::new(Opts::new(name, help), labels)?;
        metrics.registry().register(Box::new(family.clone())).map(|()| family)
    };
    let of_method = &LABELS[1..];
    let started = counters("grpc_server_started_total", "Number of calls started.", of_method)?;
    let received =
        counters("grpc_server_msg_received_total", "Number of messages received.", of_method)?;
    let sent = counters("grpc_server_msg_sent_total", "Number of messages sent.", of_method)?;
    let handled =
        counters("grpc_server_handled_total", "Number of calls completed, by code.", &LABELS)?;
    let options = HistogramOpts::new("grpc_server_handling_seconds", "Seconds per call.");
    let seconds = HistogramVec::new(options, of_method)?;
    if extensive {
        metrics.registry().register(Box::new(seconds.clone()))?;
    }
    let row = |method: &Method| {
        let labels @ [name, service, shape] = [&method.name, &method.service, method.shape.name()];
        Row {
            started: started.with_label_values(&labels),
            handled: CODES.map(|code| handled.with_label_values(&[code, name, service, shape])),
            received: received.with_label_values(&labels),
            sent: sent.with_label_values(&labels),
            seconds: seconds.with_label_values(&labels),
        }
    };
    Ok(methods().list().iter().map(row).collect())
}
