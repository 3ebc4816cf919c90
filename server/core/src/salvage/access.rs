//! Whether the member has let a request through.
//!
//! A checkpoint has the users and alarms of its own time, and their changes cannot be undone. So
//! the state machine can judge only the requests after the last change that it contains.

use std::sync::Arc;

use holdfast_api::etcdserverpb::TxnRequest;
use holdfast_api::etcdserverpb::request_op::Request;

use super::SalvageError;
use super::checkpoint::Checkpoint;
use super::files::Files;
use super::log::{Entry, Kind, Log};
use super::machine::Machine;
use crate::alarm::Alarms;
use crate::auth::AuthError;
use crate::backend::shared;
use crate::buckets::{AUTH, AUTH_ROLES, AUTH_USERS};
use crate::machine::ApplyError;
use crate::request::EntryRequest;

const ROOT: &[u8] = b"root";
/// The changes of users with which their pages are checked.
const CHECKED_CHANGES: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Permission {
    Granted,
    /// It was refused, or it is a change of users or alarms that the checkpoint has.
    Skipped,
    Unknown,
}

/// The changes of users and alarms that a checkpoint contains.
#[derive(Default)]
pub(super) struct Access {
    /// The index of each, and the auth revision before it.
    changes: Vec<(u64, u64)>,
    /// The last one that concerns every user: an alarm, or authentication turned on or off.
    last_switch: u64,
    /// From each of these entries on, at least these alarms were raised.
    alarms: Vec<(u64, Alarms)>,
    /// Where an entry may be lost, which may have ended an alarm.
    term_starts: Vec<u64>,
    /// Whether the release may check less in a transaction than the state machine does.
    is_before_3_6: bool,
    /// Before this entry, the WAL may lack a change that the checkpoint has.
    pub(super) complete_from: u64,
}

impl Access {
    pub(super) fn of(log: &Log, checkpoint: &Checkpoint) -> Result<Access, SalvageError> {
        let mut access = Access { is_before_3_6: checkpoint.is_before_3_6(), ..Access::default() };
        access.term_starts = log.term_starts(checkpoint.index).to_vec();
        for entry in contained(log, checkpoint) {
            let EntryRequest { auth_revision, request, .. } = *log.request(entry)?;
            access.changes.push((entry.index, auth_revision));
            if let Some(alarm) = &request.alarm {
                let mut raised = access.alarms_at(entry.index).cloned().unwrap_or_default();
                raised.apply(alarm);
                access.alarms.push((entry.index, raised));
            }
            if request.alarm.is_some()
                || request.auth_enable.is_some()
                || request.auth_disable.is_some()
            {
                access.last_switch = entry.index;
            }
        }
        Ok(access)
    }

    /// The alarms that the WAL shows to be raised at an entry.
    fn alarms_at(&self, index: u64) -> Option<&Alarms> {
        let (since, raised) =
            self.alarms[..self.alarms.partition_point(|it| it.0 < index)].last()?;
        let term = |index| self.term_starts.partition_point(|start| *start <= index);
        (term(*since) == term(index)).then_some(raised)
    }

    pub(super) fn permission(
        &self,
        machine: &Machine,
        index: u64,
        entry: &EntryRequest,
    ) -> Permission {
        let next = self.changes.get(self.changes.partition_point(|change| change.0 < index));
        let checked = machine.state.check_allowed(&entry.request, &entry.identity());
        let has_users =
            shared(&machine.state.auth).check_authenticated(&Default::default()).is_err();
        match (next, checked) {
            (Some(&(next, _)), _) if next == index => Permission::Skipped,
            _ if index < self.last_switch => {
                match self.alarms_at(index).map(|raised| raised.check(&entry.request)) {
                    Some(Err(_)) => Permission::Skipped,
                    _ => Permission::Unknown,
                }
            }
            (_, Err(_)) if index < self.complete_from => Permission::Unknown,
            (_, Err(ApplyError::Alarm(_))) => Permission::Skipped,
            (Some(&(_, revision)), _) if has_users && entry.request.lease_grant.is_none() => {
                match entry.username == ROOT && entry.auth_revision >= revision {
                    true => Permission::Granted,
                    false => Permission::Unknown,
                }
            }
            (_, Ok(())) => Permission::Granted,
            (_, Err(ApplyError::Auth(AuthError::PermissionDenied)))
                if self.is_before_3_6
                    && entry.request.txn.as_ref().is_some_and(has_newer_checks) =>
            {
                Permission::Unknown
            }
            (_, Err(_)) => Permission::Skipped,
        }
    }
}

fn contained<'a>(
    log: &'a Log,
    checkpoint: &Checkpoint,
) -> impl DoubleEndedIterator<Item = &'a Entry> {
    log.entries().filter(|entry| entry.kind == Kind::Access && entry.index <= checkpoint.index)
}

/// Whether it has an operation that etcd 3.4.23 does not check.
fn has_newer_checks(txn: &TxnRequest) -> bool {
    txn.success.iter().chain(&txn.failure).any(|operation| match &operation.request {
        Some(Request::RequestTxn(_)) => true,
        Some(Request::RequestPut(put)) => put.prev_kv || put.lease != 0,
        _ => false,
    })
}

/// Whether a page with users or roles is older than its checkpoint. If it is not, repeating their
/// last changes leaves them as they are.
pub(super) fn lacks_changes(
    files: &Arc<Files>,
    log: &Log,
    checkpoint: &Checkpoint,
) -> Result<bool, SalvageError> {
    let judge = Machine::open(files, &checkpoint.small, [])?;
    let mut open = checkpoint.small.clone();
    open.create(AUTH).clear();
    let mut machine = Machine::open(files, &open, [])?;
    for entry in
        Vec::from_iter(contained(log, checkpoint).rev().take(CHECKED_CHANGES)).into_iter().rev()
    {
        let entry = log.request(entry)?;
        let is_admin = entry.username.is_empty()
            || shared(&judge.state.auth).check_admin(&entry.identity()).is_ok();
        // etcd 3.4 logs the password, and each member salts it.
        let password = entry.request.auth_user_change_password.as_ref();
        let is_repeatable = password.is_none_or(|change| !change.hashed_password.is_empty());
        if is_admin && is_repeatable && entry.request.auth_enable.is_none() {
            machine.apply(&entry)?;
        }
    }
    let repeated = machine.into_small_buckets()?;
    Ok([AUTH_USERS, AUTH_ROLES].iter().any(|name| repeated.entries(name).ne(open.entries(name))))
}
