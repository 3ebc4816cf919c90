//! The state machine: what each committed request does to records, leases, users and alarms. The
//! server applies its log with it, and a salvage the log of a damaged member.
//!
//! Invariant: the outcome of an entry depends only on the entries before it, not on a clock, a
//! file's size or chance, so that all members agree. Only the leader tracks when leases expire.

use std::sync::RwLock;
use std::time::Duration;

use holdfast_api::etcdserverpb::{
    AlarmMember, DeleteRangeResponse, InternalRaftRequest, PutResponse, TxnResponse,
};
use holdfast_api::mvccpb::Event;
use holdfast_api::mvccpb::event::EventType;

use crate::alarm::{AlarmRefusal, Alarms};
use crate::auth::{self, Auth, AuthError, Identity, LoggedOut};
use crate::backend::{exclusive, shared};
use crate::lease::{LeaseError, Leases};
use crate::mvcc::{MvccError, Store};
use crate::request::EntryRequest;

/// The state besides the records. Readers share it with the one thread that applies entries.
#[derive(Debug)]
pub struct Shared {
    /// The leases and their keys.
    pub leases: RwLock<Leases>,
    /// Users and roles.
    pub auth: RwLock<Auth>,
    /// The raised alarms.
    pub alarms: RwLock<Alarms>,
}

/// What a request has done.
#[derive(Debug)]
pub enum Effect {
    /// A put.
    Put(PutResponse),
    /// A deletion.
    DeleteRange(DeleteRangeResponse),
    /// A transaction.
    Txn(TxnResponse),
    /// A compaction was accepted.
    Compaction,
    /// A granted lease: id and TTL in seconds.
    LeaseGrant(i64, i64),
    /// A lease was revoked.
    LeaseRevoke,
    /// The alarms that were listed, raised or cleared.
    Alarms(Vec<AlarmMember>),
    /// The answer about users and roles, and whose logins end.
    Auth(auth::Answer, LoggedOut),
    /// Nothing that the client is told.
    Done,
}

/// Why a request had no effect.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    /// An alarm blocks it.
    #[error(transparent)]
    Alarm(#[from] AlarmRefusal),
    /// Its user must not do it, or it does not fit the users and roles.
    #[error(transparent)]
    Auth(#[from] AuthError),
    /// It does not fit the leases.
    #[error(transparent)]
    Lease(#[from] LeaseError),
    /// It does not fit the records. After [`MvccError::is_fatal`] the store is unusable.
    #[error(transparent)]
    Mvcc(#[from] MvccError),
}

/// The effect of a request, and its changes of records, which are all in one revision.
type Applied = Result<(Effect, Vec<Event>), ApplyError>;

impl Shared {
    /// Applies a request at `now`, the time since the member's start.
    ///
    /// # Errors
    /// See [`ApplyError`].
    pub fn apply(&self, store: &mut Store, entry: &EntryRequest, now: Duration) -> Applied {
        self.check_allowed(&entry.request, &entry.identity())?;
        self.apply_allowed(store, entry, now)
    }

    pub(crate) fn apply_allowed(
        &self,
        store: &mut Store,
        entry: &EntryRequest,
        now: Duration,
    ) -> Applied {
        let (request, identity) = (&entry.request, entry.identity());
        let of_users = exclusive(&self.auth).apply(&identity, request).transpose()?;
        let effect = if let Some(applied) = of_users {
            store.backend().change(applied.changes);
            Effect::Auth(applied.answer, applied.logged_out)
        } else if let Some(compaction) = &request.compaction {
            store.schedule_compaction(compaction.revision)?;
            Effect::Compaction
        } else if let Some(grant) = &request.lease_grant {
            let granted = exclusive(&self.leases).grant(grant.id, grant.ttl, now)?;
            store.backend().change([granted.change]);
            Effect::LeaseGrant(grant.id, granted.ttl_seconds)
        } else if let Some(request) = &request.lease_checkpoint {
            for lease in &request.checkpoints {
                let change =
                    exclusive(&self.leases).checkpoint(lease.id, lease.remaining_ttl, true, now);
                store.backend().change(change);
            }
            Effect::Done
        } else if let Some(alarm) = &request.alarm {
            let (listed, change) = exclusive(&self.alarms).apply(alarm);
            store.backend().change(change);
            Effect::Alarms(listed)
        } else {
            return self.apply_to_records(store, request);
        };
        Ok((effect, Vec::new()))
    }

    /// Checks in upstream's order: alarms, then key permissions. The right to compact or to change
    /// alarms is checked before proposing: upstream's members propose their own without a user.
    pub(crate) fn check_allowed(
        &self,
        request: &InternalRaftRequest,
        identity: &Identity,
    ) -> Result<(), ApplyError> {
        let auth = shared(&self.auth);
        shared(&self.alarms).check(request)?;
        Ok(auth.check_operation(identity, request, &shared(&self.leases))?)
    }

    fn apply_to_records(&self, store: &mut Store, request: &InternalRaftRequest) -> Applied {
        let exists = |id: i64| shared(&self.leases).contains(id);
        let (effect, events) = if let Some(put) = &request.put {
            let applied = store.put(put, &exists)?;
            (Effect::Put(applied.response), applied.events)
        } else if let Some(delete) = &request.delete_range {
            let applied = store.delete_range(delete)?;
            (Effect::DeleteRange(applied.response), applied.events)
        } else if let Some(txn) = &request.txn {
            let applied = store.txn(txn, &exists)?;
            (Effect::Txn(applied.response), applied.events)
        } else if let Some(revoke) = &request.lease_revoke {
            let revoked = exclusive(&self.leases).revoke(revoke.id)?;
            let applied = store.delete_keys(revoked.keys)?;
            store.backend().change([revoked.change]);
            return Ok((Effect::LeaseRevoke, applied.events));
        } else {
            (Effect::Done, Vec::new())
        };
        self.update_lease_keys(&events);
        Ok((effect, events))
    }

    /// Attaches each key that was put to its lease and to no other; detaches deleted keys.
    fn update_lease_keys(&self, events: &[Event]) {
        if events.is_empty() {
            return;
        }
        let mut leases = exclusive(&self.leases);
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
}
