//! Alarms: which member raised which alarm, and which requests an alarm blocks.
//!
//! Each alarm is a key of the bucket `alarm`: the marshalled `AlarmMember`, with an empty value. It
//! stays until it is disarmed, even if its member has left the cluster.
//!
//! Raising an alarm twice changes nothing. Which requests are refused depends only on the kinds of
//! raised alarms, not on the members that raised them, so all members refuse the same requests.

use std::collections::BTreeSet;

use holdfast_api::etcdserverpb::alarm_request::AlarmAction;
use holdfast_api::etcdserverpb::request_op::Request;
use holdfast_api::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmType, InternalRaftRequest, RequestOp, TxnRequest,
};
use prost::Message;

use crate::buckets;
use crate::change::BucketChange;

/// The alarms of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Alarms {
    /// (kind, member id). The kind is the protobuf number, so unknown kinds are kept.
    raised: BTreeSet<(i32, u64)>,
}

/// The alarm that blocks a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AlarmRefusal {
    /// NOSPACE is raised. gRPC: `ResourceExhausted`.
    #[error("etcdserver: mvcc: database space exceeded")]
    NoSpace,
    /// CORRUPT is raised. gRPC: `DataLoss`.
    #[error("etcdserver: corrupt cluster")]
    Corrupt,
}

impl AlarmRefusal {
    /// The number of the gRPC status code.
    pub fn code(self) -> i32 {
        match self {
            AlarmRefusal::NoSpace => 8,
            AlarmRefusal::Corrupt => 15,
        }
    }
}

impl Alarms {
    /// Reads the keys of the bucket `alarm`.
    ///
    /// # Errors
    /// A key is not an `AlarmMember`.
    pub fn restore<'a>(
        keys: impl IntoIterator<Item = &'a [u8]>,
    ) -> Result<Self, prost::DecodeError> {
        let mut raised = BTreeSet::new();
        for key in keys {
            let member = AlarmMember::decode(key)?;
            raised.insert((member.alarm, member.member_id));
        }
        Ok(Alarms { raised })
    }

    /// Applies a request. Returns the alarms for the response and the change to store. An unknown
    /// action does nothing.
    pub fn apply(&mut self, request: &AlarmRequest) -> (Vec<AlarmMember>, Option<BucketChange>) {
        let (member, change) = match AlarmAction::try_from(request.action) {
            Ok(AlarmAction::Get) => return (self.list(request.alarm), None),
            Ok(AlarmAction::Activate) => self.activate(request.member_id, request.alarm),
            Ok(AlarmAction::Deactivate) => {
                self.deactivate(request.member_id, request.alarm).unzip()
            }
            Err(_) => (None, None),
        };
        (member.into_iter().collect(), change)
    }

    /// Raises an alarm for a member. `kind` is the protobuf number. Returns the alarm for the
    /// response and the change to store, which is `None` if the alarm was already raised. NONE
    /// raises nothing.
    pub(crate) fn activate(
        &mut self,
        member_id: u64,
        kind: i32,
    ) -> (Option<AlarmMember>, Option<BucketChange>) {
        if kind == AlarmType::None as i32 {
            return (None, None);
        }
        let member = AlarmMember { member_id, alarm: kind };
        let is_new = self.raised.insert((kind, member_id));
        let change = BucketChange::put(buckets::ALARM, member.encode_to_vec(), Vec::new());
        (Some(member), is_new.then_some(change))
    }

    /// Clears an alarm. Returns `None` if it was not raised.
    pub(crate) fn deactivate(
        &mut self,
        member_id: u64,
        kind: i32,
    ) -> Option<(AlarmMember, BucketChange)> {
        let member = AlarmMember { member_id, alarm: kind };
        let was_raised = self.raised.remove(&(kind, member_id));
        let change = BucketChange::delete(buckets::ALARM, member.encode_to_vec());
        was_raised.then_some((member, change))
    }

    /// The alarms of a kind, or all alarms for NONE, sorted by kind, then by member.
    pub fn list(&self, kind: i32) -> Vec<AlarmMember> {
        let all = kind == AlarmType::None as i32;
        let wanted = self.raised.iter().filter(|(of, _)| all || *of == kind);
        wanted.map(|&(alarm, member_id)| AlarmMember { member_id, alarm }).collect()
    }

    /// Whether an alarm of this kind is raised by any member.
    pub fn is_raised(&self, kind: AlarmType) -> bool {
        let kind = kind as i32;
        self.raised.range((kind, 0)..=(kind, u64::MAX)).next().is_some()
    }

    /// Checks an entry when it is applied. Reads that do not go through raft are not checked.
    ///
    /// etcd applies its checks in this order: administrator rights
    /// ([`crate::auth::Auth::check_admin`]), alarms, key permissions
    /// ([`crate::auth::Auth::check_operation`]), quota.
    ///
    /// # Errors
    /// The alarm that blocks the request.
    pub fn check(&self, request: &InternalRaftRequest) -> Result<(), AlarmRefusal> {
        if self.is_raised(AlarmType::Corrupt) && touches_data(request) {
            return Err(AlarmRefusal::Corrupt);
        }
        if self.is_raised(AlarmType::Nospace) && takes_space(request) {
            return Err(AlarmRefusal::NoSpace);
        }
        Ok(())
    }
}

/// Whether CORRUPT blocks the request: everything that reads or changes keys or leases. Alarms,
/// users, members, versions and lease checkpoints pass.
fn touches_data(request: &InternalRaftRequest) -> bool {
    request.range.is_some()
        || request.put.is_some()
        || request.delete_range.is_some()
        || request.txn.is_some()
        || request.compaction.is_some()
        || request.lease_grant.is_some()
        || request.lease_revoke.is_some()
}

/// Whether NOSPACE blocks the request.
fn takes_space(request: &InternalRaftRequest) -> bool {
    request.put.is_some()
        || request.lease_grant.is_some()
        || request.txn.as_ref().is_some_and(txn_puts)
}

/// Whether a transaction contains a put in any branch, at any depth.
fn txn_puts(txn: &TxnRequest) -> bool {
    let puts = |op: &RequestOp| match &op.request {
        Some(Request::RequestPut(_)) => true,
        Some(Request::RequestTxn(inner)) => txn_puts(inner),
        _ => false,
    };
    txn.success.iter().chain(&txn.failure).any(puts)
}

#[cfg(test)]
mod tests;
