//! Metrics of requests, applied entries, keys and leases, under upstream's names.

use std::sync::OnceLock;
use std::time::Duration;

use holdfast_api::etcdserverpb::response_op::Response as Done;
use holdfast_api::etcdserverpb::{InternalRaftRequest, TxnResponse};
use holdfast_api::mvccpb::Event;

use crate::metrics::{Counter, Gauge, Histogram, Metrics};

const APPLY_SECONDS: &str = "etcd_server_apply_duration_seconds";
const RANGE_SECONDS: &str = "etcd_server_range_duration_seconds";

/// Kinds of entries, as the metrics name them.
const KINDS: usize = 7;
const NAMES: [&str; KINDS] =
    ["Put", "DeleteRange", "Txn", "Compaction", "LeaseGrant", "LeaseRevoke", "Other"];

/// Metrics of requests. Clones share the same counters.
#[derive(Clone)]
pub(crate) struct RequestMetrics {
    metrics: Metrics,
    ranges: Counter,
    puts: Counter,
    deletes: Counter,
    txns: Counter,
    keys: Gauge,
    put_bytes: Gauge,
    pub(crate) proposals_failed: Counter,
    pub(crate) events_sent: Counter,
    pub(crate) watch_streams: Gauge,
    pub(crate) leases_granted: Counter,
    pub(crate) leases_revoked: Counter,
    pub(crate) leases_renewed: Counter,
    pub(crate) lease_seconds: Histogram,
    range_took: OnceLock<Histogram>,
    /// Created when the first entry of the kind is applied, so that unused kinds are not on the
    /// page.
    took: [OnceLock<Histogram>; KINDS],
}

/// Operations in one transaction.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
struct Operations {
    ranges: u64,
    puts: u64,
    deletes: u64,
}

impl RequestMetrics {
    /// Registers them.
    pub(crate) fn new(metrics: &Metrics) -> RequestMetrics {
        RequestMetrics {
            ranges: metrics.counter("etcd_mvcc_range_total"),
            puts: metrics.counter("etcd_mvcc_put_total"),
            deletes: metrics.counter("etcd_mvcc_delete_total"),
            txns: metrics.counter("etcd_mvcc_txn_total"),
            keys: metrics.gauge("etcd_debugging_mvcc_keys_total"),
            put_bytes: metrics.gauge("etcd_debugging_mvcc_total_put_size_in_bytes"),
            proposals_failed: metrics.counter("etcd_server_proposals_failed_total"),
            events_sent: metrics.counter("etcd_debugging_mvcc_events_total"),
            watch_streams: metrics.gauge("etcd_debugging_mvcc_watch_stream_total"),
            leases_granted: metrics.counter("etcd_debugging_lease_granted_total"),
            leases_revoked: metrics.counter("etcd_debugging_lease_revoked_total"),
            leases_renewed: metrics.counter("etcd_debugging_lease_renewed_total"),
            lease_seconds: metrics.histogram("etcd_debugging_lease_ttl_total"),
            range_took: OnceLock::new(),
            took: [const { OnceLock::new() }; KINDS],
            metrics: metrics.clone(),
        }
    }

    /// Sets the number of live keys at start.
    #[expect(clippy::cast_precision_loss, reason = "Prometheus values are floats")]
    pub(crate) fn set_key_count(&self, keys: i64) {
        self.keys.set(keys as f64);
    }

    /// Counts created and deleted keys, and the bytes of puts.
    #[expect(clippy::cast_precision_loss, reason = "Prometheus values are floats")]
    pub(crate) fn count_events(&self, events: &[Event]) {
        for event in events {
            let Some(record) = event.kv.as_ref().filter(|_| !event.is_delete()) else {
                self.keys.add(-1.0);
                continue;
            };
            self.put_bytes.add((record.key.len() + record.value.len()) as f64);
            if record.version == 1 {
                self.keys.add(1.0);
            }
        }
    }

    /// Counts a range request outside of transactions.
    pub(crate) fn record_range(&self, took: Duration, succeeded: bool) {
        self.ranges.inc();
        if succeeded {
            let range = || self.metrics.histogram_with(RANGE_SECONDS, &["true"]);
            self.range_took.get_or_init(range).observe(took.as_secs_f64());
        } else {
            let failed = self.metrics.histogram_with(RANGE_SECONDS, &["false"]);
            failed.observe(took.as_secs_f64());
        }
    }

    /// Counts a transaction's operations. Like upstream, one with a single operation counts only as
    /// that operation.
    pub(crate) fn record_txn(&self, response: &TxnResponse) {
        let mut done = Operations::default();
        done.add(response);
        self.count(done);
    }

    /// Counts an applied entry.
    pub(crate) fn record_apply(
        &self,
        request: &InternalRaftRequest,
        took: Duration,
        succeeded: bool,
    ) {
        let kind = kind(request);
        let (Some(name), Some(place)) = (NAMES.get(kind), self.took.get(kind)) else { return };
        if succeeded {
            let histogram = || self.metrics.histogram_with(APPLY_SECONDS, &[name, "true", "v3"]);
            place.get_or_init(histogram).observe(took.as_secs_f64());
            match kind {
                0 => self.puts.inc(),
                1 => self.deletes.inc(),
                _ => {}
            }
        } else {
            let failed = self.metrics.histogram_with(APPLY_SECONDS, &[name, "false", "v3"]);
            failed.observe(took.as_secs_f64());
        }
    }

    fn count(&self, done: Operations) {
        self.ranges.inc_by(done.ranges);
        self.puts.inc_by(done.puts);
        self.deletes.inc_by(done.deletes);
        if done.ranges + done.puts + done.deletes > 1 {
            self.txns.inc();
        }
    }
}

impl Operations {
    fn add(&mut self, response: &TxnResponse) {
        for done in response.responses.iter().filter_map(|done| done.response.as_ref()) {
            match done {
                Done::ResponseRange(_) => self.ranges += 1,
                Done::ResponsePut(_) => self.puts += 1,
                Done::ResponseDeleteRange(_) => self.deletes += 1,
                Done::ResponseTxn(nested) => self.add(nested),
            }
        }
    }
}

/// The position of a request's kind in [`NAMES`].
fn kind(request: &InternalRaftRequest) -> usize {
    let is = [
        request.put.is_some(),
        request.delete_range.is_some(),
        request.txn.is_some(),
        request.compaction.is_some(),
        request.lease_grant.is_some(),
        request.lease_revoke.is_some(),
    ];
    is.iter().position(|is| *is).unwrap_or(KINDS - 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_api::etcdserverpb::{PutRequest, PutResponse, RangeResponse, ResponseOp};
    use holdfast_api::mvccpb::KeyValue;
    use holdfast_api::mvccpb::event::EventType;

    fn done(response: Done) -> ResponseOp {
        ResponseOp { response: Some(response) }
    }

    /// A deleted key must leave the metric at once, not when it is compacted.
    #[test]
    fn deleted_keys_are_not_counted() {
        let metrics = Metrics::new();
        let request_metrics = RequestMetrics::new(&metrics);
        request_metrics.set_key_count(3);
        let event = |kind: EventType, version| Event {
            r#type: kind as i32,
            kv: Some(KeyValue { version, ..KeyValue::default() }),
            prev_kv: None,
        };
        let (put, delete) = (EventType::Put, EventType::Delete);
        request_metrics.count_events(&[
            event(put, 1),
            event(put, 2),
            event(put, 1),
            event(delete, 0),
        ]);
        assert!(metrics.page().contains("\netcd_debugging_mvcc_keys_total 4\n"));
    }

    #[test]
    fn transactions_with_one_operation_count_as_that_operation() {
        let metrics = Metrics::new();
        let request_metrics = RequestMetrics::new(&metrics);
        let put = InternalRaftRequest { put: Some(PutRequest::default()), ..Default::default() };
        request_metrics.record_apply(&put, Duration::ZERO, true);
        request_metrics.record_apply(&put, Duration::ZERO, false);
        let one = vec![done(Done::ResponsePut(PutResponse::default()))];
        let one = TxnResponse { responses: one, ..TxnResponse::default() };
        request_metrics.record_txn(&one);
        assert_eq!((request_metrics.puts.get(), request_metrics.txns.get()), (2, 0));
        let range = done(Done::ResponseRange(RangeResponse::default()));
        let responses = vec![range, done(Done::ResponseTxn(one))];
        request_metrics.record_txn(&TxnResponse { responses, ..TxnResponse::default() });
        request_metrics.record_range(Duration::ZERO, true);
        let counts = [&request_metrics.puts, &request_metrics.ranges, &request_metrics.txns]
            .map(Counter::get);
        assert_eq!(counts, [3, 2, 1]);
        let page = metrics.page();
        for line in [
            r#"etcd_server_apply_duration_seconds_count{op="Put",success="true",version="v3"} 1"#,
            r#"etcd_server_range_duration_seconds_count{success="true"} 1"#,
        ] {
            assert!(page.contains(line), "{line} not in {page}");
        }
    }
}
