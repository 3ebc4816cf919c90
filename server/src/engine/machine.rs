//! Applies requests with the state machine of `holdfast_core`, and adds what only a running member
//! has: answers for gRPC, login tokens and metrics. The apply thread owns it.

use std::sync::Arc;
use std::time::Duration;

use holdfast_api::etcdserverpb::{AlarmMember, DeleteRangeResponse, PutResponse, TxnResponse};
use holdfast_api::mvccpb::Event;
use holdfast_core::auth;
use holdfast_core::change::BucketChange;
pub(crate) use holdfast_core::machine::Shared;
use holdfast_core::machine::{ApplyError, Effect};
use holdfast_core::mvcc::{MvccError, Store};
use holdfast_core::request::EntryRequest;
use tokio::sync::oneshot;
use tonic::{Code, Status};
use zeroize::Zeroizing;

use super::identity::Authenticator;
use super::request_metrics::RequestMetrics;

/// The answer to a request, without the ids in its header.
pub(crate) enum Answer {
    /// A put.
    Put(PutResponse),
    /// A deletion.
    DeleteRange(DeleteRangeResponse),
    /// A transaction.
    Txn(TxnResponse),
    /// A compaction was accepted.
    Compaction,
    /// The same for a caller that waits until the deletions are on disk, which the receiver tells.
    /// With a refusal, they are those of an earlier compaction.
    Compacting(oneshot::Receiver<()>, Option<Status>),
    /// A granted lease: id and TTL in seconds.
    LeaseGrant(i64, i64),
    /// The alarms that were listed, raised or cleared.
    Alarms(Vec<AlarmMember>),
    /// Users and roles.
    Auth(auth::Answer),
    /// The token of a login. Secret.
    Token(Zeroizing<String>),
    /// Only a header.
    Done,
}

/// The outcome of an entry.
pub(crate) struct Outcome {
    /// For the caller.
    pub(crate) answer: Result<Answer, Status>,
    /// Changes of records, all in one revision.
    pub(crate) events: Vec<Event>,
}

/// A failure after which the member must stop.
#[derive(Debug, thiserror::Error)]
#[error("an entry could only be applied in part: {0}; the member must stop")]
pub(crate) struct ApplyFailed(#[from] MvccError);

/// The state machine.
pub(crate) struct StateMachine {
    pub(crate) store: Store,
    pub(crate) shared: Arc<Shared>,
    /// Creates and ends login tokens.
    pub(crate) authenticator: Arc<Authenticator>,
    /// Metrics of requests.
    pub(crate) request_metrics: RequestMetrics,
}

impl StateMachine {
    /// Applies the request of the entry at `index` at `now`, the time since the member's start.
    pub(crate) fn apply(
        &mut self,
        entry: &EntryRequest,
        index: u64,
        now: Duration,
    ) -> Result<Outcome, ApplyFailed> {
        let refusal = match self.shared.apply(&mut self.store, entry, now) {
            Ok((effect, events)) => {
                return Ok(Outcome { answer: self.answer(effect, entry, index, now), events });
            }
            Err(ApplyError::Mvcc(error)) if error.is_fatal() => return Err(error.into()),
            Err(ApplyError::Mvcc(error)) => status(error),
            Err(ApplyError::Alarm(error)) => status(error),
            Err(ApplyError::Auth(error)) => status(error),
            Err(ApplyError::Lease(error)) => status(error),
        };
        Ok(Outcome { answer: Err(refusal), events: Vec::new() })
    }

    fn answer(
        &mut self,
        effect: Effect,
        entry: &EntryRequest,
        index: u64,
        now: Duration,
    ) -> Result<Answer, Status> {
        Ok(match effect {
            Effect::Put(response) => Answer::Put(response),
            Effect::DeleteRange(response) => Answer::DeleteRange(response),
            Effect::Txn(response) => {
                self.request_metrics.record_txn(&response);
                Answer::Txn(response)
            }
            Effect::Compaction => Answer::Compaction,
            Effect::LeaseGrant(id, ttl_seconds) => {
                self.request_metrics.leases_granted.inc();
                #[expect(clippy::cast_precision_loss, reason = "a histogram's sum is a float")]
                self.request_metrics.lease_seconds.observe(ttl_seconds as f64);
                Answer::LeaseGrant(id, ttl_seconds)
            }
            Effect::LeaseRevoke => {
                self.request_metrics.leases_revoked.inc();
                Answer::Done
            }
            Effect::Alarms(listed) => Answer::Alarms(listed),
            Effect::Auth(answer, logged_out) => {
                self.authenticator.log_out(&logged_out);
                match (answer, &entry.request.authenticate) {
                    (auth::Answer::LogIn(identity), Some(login)) => {
                        let token =
                            self.authenticator.log_in(&login.simple_token, index, &identity, now);
                        Answer::Token(token.map_err(status)?)
                    }
                    (answer, _) => Answer::Auth(answer),
                }
            }
            Effect::Done => Answer::Done,
        })
    }

    /// Stores changes of leases, users, members or alarms.
    pub(crate) fn store_changes(&self, changes: impl IntoIterator<Item = BucketChange>) {
        self.store.backend().change(changes);
    }
}

/// An error of `holdfast_core` that clients receive.
pub(crate) trait GrpcError: std::fmt::Display {
    /// The number of the gRPC code.
    fn code_number(&self) -> i32;
}

/// The gRPC status for an error.
#[expect(clippy::needless_pass_by_value, reason = "used in `map_err`")]
pub(crate) fn status(error: impl GrpcError) -> Status {
    Status::new(Code::from_i32(error.code_number()), error.to_string())
}

impl GrpcError for MvccError {
    fn code_number(&self) -> i32 {
        self.code() as i32
    }
}

impl GrpcError for auth::AuthError {
    fn code_number(&self) -> i32 {
        self.code()
    }
}

impl GrpcError for holdfast_core::lease::LeaseError {
    fn code_number(&self) -> i32 {
        self.code()
    }
}

impl GrpcError for holdfast_core::alarm::AlarmRefusal {
    fn code_number(&self) -> i32 {
        self.code()
    }
}

#[cfg(test)]
pub(crate) mod tests;
