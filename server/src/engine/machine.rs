//! The state machine: what each committed request does to records, leases, users and alarms.
//!
//! The apply thread owns it and applies entries in order. Readers share the parts behind locks.
//!
//! Invariant: the outcome of an entry depends only on the entries before it, not on a clock, a
//! file's size or chance, so that all members agree. Only the leader tracks when leases expire.

use std::sync::{Arc, RwLock};
use std::time::Duration;

use holdfast_api::etcdserverpb::{
    AlarmMember, AlarmRequest, CompactionRequest, DeleteRangeResponse, InternalRaftRequest,
    LeaseCheckpointRequest, LeaseGrantRequest, PutResponse, TxnResponse,
};
use holdfast_api::mvccpb::Event;
use holdfast_api::mvccpb::event::EventType;
use holdfast_core::alarm::Alarms;
use holdfast_core::auth::{self, Auth, Identity};
use holdfast_core::change::BucketChange;
use holdfast_core::lease::Leases;
use holdfast_core::mvcc::{MvccError, Store};
use holdfast_core::request::EntryRequest;
use tokio::sync::oneshot;
use tonic::{Code, Status};
use zeroize::Zeroizing;

use super::identity::Authenticator;
use super::request_metrics::RequestMetrics;
use crate::locks::{read, write};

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
    Compacting(oneshot::Receiver<()>),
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

/// State that readers and the apply thread share, besides the records.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) leases: RwLock<Leases>,
    pub(crate) auth: RwLock<Auth>,
    pub(crate) alarms: RwLock<Alarms>,
}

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
        let request = &entry.request;
        let identity = Identity { user: entry.username.clone(), revision: entry.auth_revision };
        match self.check_allowed(request, &identity) {
            Ok(()) => {}
            Err(status) => return Ok(Outcome::refused(status)),
        }
        if let Some(outcome) = self.apply_auth(request, &identity, index, now) {
            return Ok(outcome);
        }
        if let Some(outcome) = self.apply_records(request)? {
            return Ok(outcome);
        }
        if let Some(outcome) = self.apply_leases(request, now)? {
            return Ok(outcome);
        }
        Ok(match &request.alarm {
            Some(alarm) => self.apply_alarm(alarm),
            None => Outcome::answered(Answer::Done),
        })
    }

    /// Checks in upstream's order: alarms, then key permissions. The right to compact or to change
    /// alarms is checked before proposing: upstream's members propose their own without a user.
    fn check_allowed(
        &self,
        request: &InternalRaftRequest,
        identity: &Identity,
    ) -> Result<(), Status> {
        let auth = read(&self.shared.auth);
        read(&self.shared.alarms).check(request).map_err(status)?;
        auth.check_operation(identity, request, &read(&self.shared.leases)).map_err(status)
    }

    fn apply_auth(
        &mut self,
        request: &InternalRaftRequest,
        identity: &Identity,
        index: u64,
        now: Duration,
    ) -> Option<Outcome> {
        let applied = write(&self.shared.auth).apply(identity, request)?;
        Some(match applied {
            Ok(applied) => {
                self.store_changes(applied.changes);
                self.authenticator.log_out(&applied.logged_out);
                match (applied.answer, &request.authenticate) {
                    (auth::Answer::LogIn(identity), Some(login)) => {
                        let token =
                            self.authenticator.log_in(&login.simple_token, index, &identity, now);
                        match token {
                            Ok(token) => Outcome::answered(Answer::Token(token)),
                            Err(refusal) => Outcome::refused(status(refusal)),
                        }
                    }
                    (answer, _) => Outcome::answered(Answer::Auth(answer)),
                }
            }
            Err(refusal) => Outcome::refused(status(refusal)),
        })
    }

    fn apply_records(
        &mut self,
        request: &InternalRaftRequest,
    ) -> Result<Option<Outcome>, ApplyFailed> {
        let shared = Arc::clone(&self.shared);
        let exists = |id: i64| read(&shared.leases).contains(id);
        let done = if let Some(put) = &request.put {
            let applied = self.store.put(put, &exists);
            applied.map(|applied| (Answer::Put(applied.response), applied.events))
        } else if let Some(delete) = &request.delete_range {
            let applied = self.store.delete_range(delete);
            applied.map(|applied| (Answer::DeleteRange(applied.response), applied.events))
        } else if let Some(txn) = &request.txn {
            let applied = self.store.txn(txn, &exists);
            applied.map(|applied| {
                self.request_metrics.record_txn(&applied.response);
                (Answer::Txn(applied.response), applied.events)
            })
        } else if let Some(compaction) = &request.compaction {
            self.compact(compaction).map(|()| (Answer::Compaction, Vec::new()))
        } else {
            return Ok(None);
        };
        let (answer, events) = match done {
            Ok(done) => done,
            Err(error) if error.is_fatal() => return Err(error.into()),
            Err(error) => return Ok(Some(Outcome::refused(status(error)))),
        };
        self.update_lease_keys(&events);
        Ok(Some(Outcome { answer: Ok(answer), events }))
    }

    fn compact(&mut self, compaction: &CompactionRequest) -> Result<(), MvccError> {
        self.store.schedule_compaction(compaction.revision)
    }

    fn apply_leases(
        &mut self,
        request: &InternalRaftRequest,
        now: Duration,
    ) -> Result<Option<Outcome>, ApplyFailed> {
        if let Some(grant) = &request.lease_grant {
            return Ok(Some(self.grant(grant, now)));
        }
        if let Some(checkpoint) = &request.lease_checkpoint {
            self.checkpoint(checkpoint, now);
            return Ok(Some(Outcome::answered(Answer::Done)));
        }
        let Some(revoke) = &request.lease_revoke else { return Ok(None) };
        let revoked = match write(&self.shared.leases).revoke(revoke.id) {
            Ok(revoked) => revoked,
            Err(refusal) => return Ok(Some(Outcome::refused(status(refusal)))),
        };
        self.request_metrics.leases_revoked.inc();
        let applied = self.store.delete_keys(revoked.keys)?;
        self.store_changes([revoked.change]);
        Ok(Some(Outcome { answer: Ok(Answer::Done), events: applied.events }))
    }

    fn grant(&mut self, grant: &LeaseGrantRequest, now: Duration) -> Outcome {
        let granted = write(&self.shared.leases).grant(grant.id, grant.ttl, now);
        match granted {
            Ok(granted) => {
                self.store_changes([granted.change]);
                self.request_metrics.leases_granted.inc();
                #[expect(clippy::cast_precision_loss, reason = "a histogram's sum is a float")]
                self.request_metrics.lease_seconds.observe(granted.ttl_seconds as f64);
                Outcome::answered(Answer::LeaseGrant(grant.id, granted.ttl_seconds))
            }
            Err(refusal) => Outcome::refused(status(refusal)),
        }
    }

    fn checkpoint(&mut self, request: &LeaseCheckpointRequest, now: Duration) {
        let mut leases = write(&self.shared.leases);
        let changes: Vec<_> = request
            .checkpoints
            .iter()
            .filter_map(|one| leases.checkpoint(one.id, one.remaining_ttl, true, now))
            .collect();
        drop(leases);
        self.store_changes(changes);
    }

    fn apply_alarm(&mut self, request: &AlarmRequest) -> Outcome {
        let (listed, change) = write(&self.shared.alarms).apply(request);
        self.store_changes(change);
        Outcome::answered(Answer::Alarms(listed))
    }

    /// Attaches each key that was put to its lease and to no other; detaches deleted keys.
    fn update_lease_keys(&self, events: &[Event]) {
        if events.is_empty() {
            return;
        }
        let mut leases = write(&self.shared.leases);
        for event in events {
            let Some(record) = &event.kv else { continue };
            if event.r#type == EventType::Put as i32 && record.lease != 0 {
                // The lease existed when the request was checked.
                let _ = leases.attach(record.lease, &record.key);
            } else {
                leases.detach(&record.key);
            }
        }
    }

    /// Stores changes of leases, users, members or alarms.
    pub(crate) fn store_changes(&self, changes: impl IntoIterator<Item = BucketChange>) {
        self.store.backend().change(changes);
    }
}

impl Outcome {
    fn answered(answer: Answer) -> Outcome {
        Outcome { answer: Ok(answer), events: Vec::new() }
    }

    fn refused(status: Status) -> Outcome {
        Outcome { answer: Err(status), events: Vec::new() }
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
