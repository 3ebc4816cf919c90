//! The interface between the listeners and the running member.
//!
//! Invariant: only [`Member::read`] waits. All other methods answer from memory, because health
//! pages and every RPC call them.

use crate::grpc::Refusal;
use holdfast_api::etcdserverpb::{AlarmMember, Member as MemberInfo, ResponseHeader};
use tokio::sync::watch;

/// The member's ids and current position, for response headers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Position {
    /// The cluster's id.
    pub cluster_id: u64,
    /// The member's id.
    pub member_id: u64,
    /// The store's current revision.
    pub revision: i64,
    /// The raft term.
    pub raft_term: u64,
}

impl Position {
    /// The response header for this position.
    pub fn header(self) -> ResponseHeader {
        ResponseHeader {
            cluster_id: self.cluster_id,
            member_id: self.member_id,
            revision: self.revision,
            raft_term: self.raft_term,
        }
    }
}

/// A running member.
#[async_trait::async_trait]
pub trait Member: Send + Sync + 'static {
    /// Its ids and current position.
    fn position(&self) -> Position;

    /// The index of the last raft entry that it has applied; 0 if that is not known.
    fn applied_index(&self) -> u64 {
        0
    }

    /// The leader's id, or 0 if there is none. The receiver is notified of changes.
    fn leader(&self) -> watch::Receiver<u64>;

    /// Whether it is a learner, which has no vote.
    fn is_learner(&self) -> bool;

    /// The cluster version such as `3.6.0`, once it is set.
    fn cluster_version(&self) -> Option<String>;

    /// The version of the stored schema such as `3.6.0`, if there is one.
    fn storage_version(&self) -> Option<String>;

    /// The raised alarms.
    fn alarms(&self) -> Vec<AlarmMember>;

    /// All members, sorted by id.
    fn members(&self) -> Vec<MemberInfo>;

    /// Whether that member has connected to this one's peer port.
    fn is_dialled_by(&self, id: u64) -> bool;

    /// Whether authentication is enabled.
    fn is_auth_enabled(&self) -> bool;

    /// A number that grows with each change of a user or a role; 0 if that is not known.
    fn auth_revision(&self) -> u64 {
        0
    }

    /// Whether it has failed because its log lacks entries that it had acknowledged.
    fn has_lost_entries(&self) -> bool {
        false
    }

    /// Whether a downgrade is running.
    fn is_downgrading(&self) -> bool;

    /// Whether RPCs are served. False during a defragmentation with the gate
    /// `StopGRPCServiceOnDefrag`.
    fn serving(&self) -> watch::Receiver<bool>;

    /// Reads one key without access checks: with `serializable` from this member's state, otherwise
    /// after the leader has confirmed it.
    ///
    /// # Errors
    /// Why it cannot be read.
    async fn read(&self, serializable: bool) -> Result<(), Refusal>;
}
