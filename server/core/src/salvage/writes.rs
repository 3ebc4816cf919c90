//! What a request may do to keys, as far as that shows without the state.

use std::collections::HashSet;

use holdfast_api::etcdserverpb::alarm_request::AlarmAction;
use holdfast_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use holdfast_api::etcdserverpb::request_op::Request;
use holdfast_api::etcdserverpb::{
    Compare, DeleteRangeRequest, InternalRaftRequest, PutRequest, TxnRequest,
};

use super::files::{Fingerprint, Located};

/// When a write happens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Condition {
    Always,
    /// If its key does not exist. Kubernetes creates objects this way.
    Absent,
    /// If its key has this mod revision. Kubernetes updates and deletes objects this way.
    Revision(i64),
    Other,
}

#[derive(Clone, Copy)]
pub(super) enum Write<'a> {
    Put(&'a PutRequest),
    Delete(&'a DeleteRangeRequest),
}

impl<'a> Write<'a> {
    /// Key and range end.
    pub(super) fn range(self) -> (&'a [u8], &'a [u8]) {
        match self {
            Write::Put(put) => (&put.key, &[]),
            Write::Delete(delete) => (&delete.key, &delete.range_end),
        }
    }
}

/// The writes and the compares of a request, in all branches.
#[derive(Default)]
pub(super) struct Writes<'a> {
    pub(super) writes: Vec<(Write<'a>, Condition)>,
    pub(super) compares: Vec<&'a Compare>,
    /// Whether an operation can fail the whole request, or depends on the record before.
    may_fail: bool,
}

impl<'a> Writes<'a> {
    pub(super) fn of(request: &'a InternalRaftRequest) -> Writes<'a> {
        let mut all = Writes::default();
        let single = request.put.iter().map(Write::Put);
        let single = single.chain(request.delete_range.iter().map(Write::Delete));
        all.writes.extend(single.map(|write| (write, Condition::Always)));
        request.txn.iter().for_each(|txn| all.add_txn(txn, true));
        let is_alone = all.writes.len() == 1;
        let may_fail =
            |put: &PutRequest| put.ignore_value || put.ignore_lease || put.lease != 0 && !is_alone;
        if all.may_fail || all.puts().any(may_fail) {
            all.writes.iter_mut().for_each(|(_, condition)| *condition = Condition::Other);
        }
        // If a request either puts or deletes a key, the key may be gone afterwards.
        all.writes.sort_by_key(|write| matches!(write, (Write::Delete(_), Condition::Other)));
        all
    }

    pub(super) fn puts(&self) -> impl Iterator<Item = &'a PutRequest> {
        self.writes.iter().filter_map(|(write, _)| match write {
            Write::Put(put) => Some(*put),
            Write::Delete(_) => None,
        })
    }

    /// The keys that a compare expects to have a certain mod revision, with that revision.
    pub(super) fn named_revisions(&self) -> impl Iterator<Item = (&'a [u8], i64)> {
        self.compares.iter().filter_map(|compare| match compare.target_union {
            Some(TargetUnion::ModRevision(revision @ 1..))
                if compare.target == CompareTarget::Mod as i32
                    && compare.result == CompareResult::Equal as i32
                    && compare.range_end.is_empty() =>
            {
                Some((&*compare.key, revision))
            }
            _ => None,
        })
    }

    /// Whether one of them can have made the record, which has this key.
    pub(super) fn can_give(&self, key: &[u8], record: &Located) -> bool {
        self.writes.iter().any(|(write, _)| match write {
            Write::Put(put) if put.key != key || record.is_tombstone => false,
            Write::Put(put) => {
                put.ignore_value || Fingerprint::of(key, &put.value) == record.fingerprint
            }
            Write::Delete(delete) => {
                record.is_tombstone && *delete.key <= *key && covers(write.range(), key)
            }
        })
    }

    fn add_txn(&mut self, txn: &'a TxnRequest, is_outermost: bool) {
        self.compares.extend(&txn.compare);
        let success = txn.success.iter().map(|operation| (operation, is_outermost));
        let failure = txn.failure.iter().map(|operation| (operation, false));
        for (operation, is_plain) in success.chain(failure) {
            let write = match &operation.request {
                Some(Request::RequestPut(put)) => Write::Put(put),
                Some(Request::RequestDeleteRange(delete)) => Write::Delete(delete),
                Some(Request::RequestTxn(nested)) => {
                    self.add_txn(nested, false);
                    continue;
                }
                Some(Request::RequestRange(range)) => {
                    self.may_fail |= range.revision != 0;
                    continue;
                }
                None => continue,
            };
            let condition =
                if is_plain { condition(&txn.compare, write) } else { Condition::Other };
            self.writes.push((write, condition));
        }
    }
}

fn condition(compares: &[Compare], write: Write<'_>) -> Condition {
    let compare = match compares {
        [] => return Condition::Always,
        [compare] if compare.range_end.is_empty() && write.range() == (&compare.key, &[]) => {
            compare
        }
        _ => return Condition::Other,
    };
    match (CompareTarget::try_from(compare.target), &compare.target_union) {
        _ if compare.result != CompareResult::Equal as i32 => Condition::Other,
        (Ok(CompareTarget::Mod), None | Some(TargetUnion::ModRevision(0)))
        | (Ok(CompareTarget::Create), None | Some(TargetUnion::CreateRevision(0)))
        | (Ok(CompareTarget::Version), None | Some(TargetUnion::Version(0))) => Condition::Absent,
        (Ok(CompareTarget::Mod), Some(TargetUnion::ModRevision(revision))) => {
            Condition::Revision(*revision)
        }
        _ => Condition::Other,
    }
}

/// Whether it changes users, roles or alarms, and so which later requests are refused.
pub(super) fn changes_access(request: &InternalRaftRequest) -> bool {
    request.alarm.is_some_and(|alarm| alarm.action != AlarmAction::Get as i32)
        || request.auth_enable.is_some()
        || request.auth_disable.is_some()
        || request.auth_user_add.is_some()
        || request.auth_user_delete.is_some()
        || request.auth_user_change_password.is_some()
        || request.auth_user_grant_role.is_some()
        || request.auth_user_revoke_role.is_some()
        || request.auth_role_add.is_some()
        || request.auth_role_delete.is_some()
        || request.auth_role_grant_permission.is_some()
        || request.auth_role_revoke_permission.is_some()
}

/// Whether a request's key and range end include `key`, which is not below the first.
pub(super) fn covers((first, end): (&[u8], &[u8]), key: &[u8]) -> bool {
    match end {
        [] => key == first,
        [0] => true,
        _ => key < end,
    }
}

/// The ranges of all requests, by their first keys. Each has the furthest end so far.
pub(super) struct Ranges<'a>(Vec<(&'a [u8], &'a [u8])>);

impl<'a> Ranges<'a> {
    pub(super) fn of(all: &'a HashSet<(Vec<u8>, Vec<u8>)>) -> Ranges<'a> {
        let mut ranges = Vec::from_iter(all.iter().map(|(key, end)| (&key[..], &end[..])));
        ranges.sort_unstable();
        let mut furthest: &[u8] = &[];
        for (_, end) in &mut ranges {
            furthest = std::cmp::max_by_key(furthest, *end, |end| (*end == [0], *end));
            *end = furthest;
        }
        Ranges(ranges)
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        let before = &self.0[..self.0.partition_point(|(first, _)| *first <= key)];
        before.last().is_some_and(|range| covers(*range, key))
    }
}
