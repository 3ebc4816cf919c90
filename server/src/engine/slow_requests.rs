//! Logs entries and reads that took longer than `--warning-apply-duration`.
//!
//! Invariants:
//! - The log line is only built if the request was slow.
//! - It contains keys, but no values, passwords or tokens ([`text`]).
//! - Each slow request is counted once, also if its caller went away.
//!
//! Unlike upstream, `apply request took too long` omits auth tokens and shows the client's error,
//! and `request stats` has message sizes instead of counts and request text.
//! Upstream's `failed to apply request` is not logged, because the client and the metrics get the
//! error.

mod text;

use std::time::{Duration, Instant};

use holdfast_api::etcdserverpb as pb;
use holdfast_api::etcdserverpb::response_op::Response as Done;
use holdfast_core::auth::Answer as AuthAnswer;
use holdfast_core::duration::GoDuration;
use holdfast_core::request::EntryRequest;
use prost::Message;
use serde_json::json;
use tonic::Status;

use super::machine::Answer;
use super::prototext;
use crate::log::{Logger, messages};
use crate::metrics::{Counter, Metrics};

/// The error logged for a read whose caller went away or timed out.
const CANCELED: &str = "context canceled";

/// Counts and logs slow requests. Clones share the same counter.
#[derive(Clone)]
pub(crate) struct SlowRequestLog {
    expected: Duration,
    cluster_id: u64,
    member_id: u64,
    count: Counter,
    logger: Logger,
}

/// A read-only request that can be logged.
pub(crate) trait LoggedRead {
    type Response;
    /// Upstream's prefix for this kind of request.
    const PREFIX: &'static str;
    fn text(&self) -> String;
    fn answered(response: &Self::Response) -> String;
}

/// A read in progress.
pub(crate) struct TimedRead<'r, R: LoggedRead> {
    log: &'r SlowRequestLog,
    request: &'r R,
    began: Instant,
    is_done: bool,
}

impl SlowRequestLog {
    /// For these cluster and member ids; logs what takes longer than `expected`.
    pub(crate) fn new(
        expected: Duration,
        (cluster_id, member_id): (u64, u64),
        logger: Logger,
        metrics: &Metrics,
    ) -> SlowRequestLog {
        let count = metrics.counter("etcd_server_slow_apply_total");
        SlowRequestLog { expected, cluster_id, member_id, count, logger }
    }

    /// Logs an applied entry if it was slow. `revision` and `raft_term` are those of its answer.
    pub(crate) fn log_apply(
        &self,
        took: Duration,
        entry: &EntryRequest,
        outcome: &Result<Answer, Status>,
        (revision, raft_term): (i64, u64),
    ) {
        if took <= self.expected {
            return;
        }
        let (cluster_id, member_id) = (self.cluster_id, self.member_id);
        let header = pb::ResponseHeader { cluster_id, member_id, revision, raft_term };
        let response = match outcome {
            Ok(answer) => sized(size(answer, header)),
            Err(_) => refused(&entry.request, header),
        };
        let error = outcome.as_ref().err().map(Status::message);
        self.write(took, ("", &text::entry(entry)), &response, error);
    }

    /// Logs an applied entry about members if it was slow.
    pub(crate) fn log_member_entry(&self, took: Duration, entry: &EntryRequest) {
        if took > self.expected {
            self.write(took, ("", &text::entry(entry)), "", None);
        }
    }

    /// Starts timing a read.
    pub(crate) fn start_read<'r, R: LoggedRead>(&'r self, request: &'r R) -> TimedRead<'r, R> {
        TimedRead { log: self, request, began: Instant::now(), is_done: false }
    }

    fn write(
        &self,
        took: Duration,
        (prefix, request): (&str, &str),
        response: &str,
        error: Option<&str>,
    ) {
        self.count.inc();
        let duration = |time: Duration| GoDuration::from(time).to_string();
        let mut fields = vec![
            ("took", json!(duration(took))),
            ("expected-duration", json!(duration(self.expected))),
            ("prefix", json!(prefix)),
            ("request", json!(request)),
            ("response", json!(response)),
        ];
        fields.extend(error.map(|error| ("error", json!(error))));
        self.logger.warn(messages::SLOW_APPLY, &fields);
    }
}

impl<R: LoggedRead> TimedRead<'_, R> {
    /// Ends timing the read. The response has no ids in its header yet.
    pub(crate) fn done(mut self, outcome: &Result<R::Response, Status>) {
        self.is_done = true;
        match outcome {
            Ok(response) => self.write(|| R::answered(response), None),
            Err(status) => self.write(String::new, Some(status.message())),
        }
    }

    fn write(&self, response: impl FnOnce() -> String, error: Option<&str>) {
        let took = self.began.elapsed();
        if took > self.log.expected {
            self.log.write(took, (R::PREFIX, &self.request.text()), &response(), error);
        }
    }
}

impl<R: LoggedRead> Drop for TimedRead<'_, R> {
    fn drop(&mut self) {
        if !self.is_done {
            self.write(String::new, Some(CANCELED));
        }
    }
}

impl LoggedRead for pb::RangeRequest {
    type Response = pb::RangeResponse;
    const PREFIX: &'static str = "read-only range ";

    fn text(&self) -> String {
        prototext::message("etcdserverpb.RangeRequest", self)
    }

    fn answered(response: &pb::RangeResponse) -> String {
        format!("range_response_count:{} {}", response.kvs.len(), sized(response.encoded_len()))
    }
}

impl LoggedRead for pb::TxnRequest {
    type Response = pb::TxnResponse;
    const PREFIX: &'static str = "read-only txn ";

    fn text(&self) -> String {
        text::txn(self)
    }

    fn answered(response: &pb::TxnResponse) -> String {
        let ranges = response.responses.iter().filter_map(|done| match &done.response {
            Some(Done::ResponseRange(range)) => {
                Some(format!("range_response_count:{}", range.kvs.len()))
            }
            _ => None,
        });
        let ranges: Vec<String> = ranges.collect();
        format!("responses:<{}> {}", ranges.join(" "), sized(response.encoded_len()))
    }
}

fn sized(bytes: usize) -> String {
    format!("size:{bytes}")
}

/// The response that upstream logs for a refused request.
fn refused(request: &pb::InternalRaftRequest, header: pb::ResponseHeader) -> String {
    if request.lease_grant.is_some() {
        sized(0)
    } else if request.lease_revoke.is_some() {
        sized(bare_size(header))
    } else {
        String::new()
    }
}

/// Size of the response when it leaves the state machine. Responses about records and alarms have
/// no ids in their headers then.
fn size(answer: &Answer, header: pb::ResponseHeader) -> usize {
    let bare = pb::ResponseHeader { revision: header.revision, ..Default::default() };
    match answer {
        Answer::Put(response) => response.encoded_len(),
        Answer::DeleteRange(response) => response.encoded_len(),
        Answer::Txn(response) => response.encoded_len(),
        Answer::Compaction | Answer::Compacting(..) => {
            pb::CompactionResponse { header: Some(bare) }.encoded_len()
        }
        Answer::LeaseGrant(id, ttl) => {
            let (header, error) = (Some(header), String::new());
            pb::LeaseGrantResponse { header, id: *id, ttl: *ttl, error }.encoded_len()
        }
        Answer::Alarms(alarms) => {
            pb::AlarmResponse { header: None, alarms: alarms.clone() }.encoded_len()
        }
        Answer::Auth(auth) => auth_answer_size(auth, header),
        // One byte each for the field and the length.
        Answer::Token(token) => bare_size(header) + 2 + token.len(),
        Answer::Done => bare_size(header),
    }
}

/// Size of a response that is only a header.
fn bare_size(header: pb::ResponseHeader) -> usize {
    pb::LeaseRevokeResponse { header: Some(header) }.encoded_len()
}

fn auth_answer_size(auth: &AuthAnswer, bare: pb::ResponseHeader) -> usize {
    let header = Some(bare);
    match auth {
        AuthAnswer::Status { enabled, revision } => {
            let (enabled, auth_revision) = (*enabled, *revision);
            pb::AuthStatusResponse { header, enabled, auth_revision }.encoded_len()
        }
        AuthAnswer::UserRoles(roles) => {
            pb::AuthUserGetResponse { header, roles: roles.clone() }.encoded_len()
        }
        AuthAnswer::Users(users) => {
            pb::AuthUserListResponse { header, users: users.clone() }.encoded_len()
        }
        AuthAnswer::Roles(roles) => {
            pb::AuthRoleListResponse { header, roles: roles.clone() }.encoded_len()
        }
        AuthAnswer::Permissions(perm) => {
            pb::AuthRoleGetResponse { header, perm: perm.clone() }.encoded_len()
        }
        AuthAnswer::Done | AuthAnswer::LogIn(_) => bare_size(bare),
    }
}
