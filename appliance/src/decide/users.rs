//! Compares a member's users with the vault's. They have no history, so a member that has changed
//! them cannot show that it ever had the vault's. Its start decides instead.

use crate::state::{Data, Start};
use holdfast_core::buckets::SmallBuckets;

/// The users in the vault's newest snapshot.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct StoredUsers {
    /// `None`: they cannot be read.
    pub(crate) auth_revision: Option<u64>,
    /// Switching authentication on is the only change that raises no auth revision.
    pub(crate) is_enabled: bool,
    pub(crate) raft_index: u64,
    /// The member that gave the snapshot.
    pub(crate) source: u64,
}

/// The users in a stopped member's files, after its unconfirmed entries.
pub(crate) struct OwnUsers {
    pub(crate) auth_revision: u64,
    pub(crate) is_enabled: bool,
    /// Whether they are the vault's, with or without those entries.
    pub(crate) are_equal: bool,
}

impl StoredUsers {
    /// Those of a snapshot, without its source.
    pub(crate) fn of(small: &SmallBuckets, raft_index: u64) -> StoredUsers {
        let auth_revision = Some(small.auth_revision());
        StoredUsers { auth_revision, is_enabled: small.is_auth_enabled(), raft_index, source: 0 }
    }

    /// Whether a member had them at its start. `is_enabled`: it is known to authenticate now. Where
    /// auth revisions do not tell, it must have had the whole snapshot.
    pub(crate) fn were_in(self, start: Start, is_enabled: bool) -> bool {
        match self.auth_revision.filter(|_| is_enabled || !self.is_enabled) {
            Some(..=1) => true,
            Some(stored) if start.auth_revision > 0 => start.auth_revision >= stored,
            _ => start.end.index >= self.raft_index,
        }
    }

    /// Adds the result to the `data` of a stopped member. The vault's keys have `revision`.
    pub(crate) fn judge(
        self,
        own: &OwnUsers,
        unchecked: Option<Start>,
        revision: i64,
        data: &mut Data,
    ) {
        let (own_state, stored) =
            ((Some(own.auth_revision), own.is_enabled), (self.auth_revision, self.is_enabled));
        data.lacks_users = own_state < stored;
        data.differs |= data.lacks_users && data.revision > revision;
        let has_begun_below = unchecked.is_some_and(|start| !self.were_in(start, own.is_enabled));
        data.is_hidden |=
            !data.lacks_users && !own.are_equal && (has_begun_below || own_state == stored);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::Position;

    #[test]
    fn the_raft_index_decides_where_auth_revisions_cannot() {
        let stored =
            StoredUsers { auth_revision: Some(4), is_enabled: true, raft_index: 50, source: 1 };
        let unreadable = StoredUsers { auth_revision: None, ..stored };
        for (index, has_snapshot) in [(49, false), (50, true)] {
            let start = |auth_revision| Start {
                end: Position { revision: 1, index },
                revision: 1,
                auth_revision,
            };
            assert!(stored.were_in(start(4), true) && !stored.were_in(start(3), true));
            assert_eq!(stored.were_in(start(4), false), has_snapshot, "authentication is off");
            assert_eq!(stored.were_in(start(0), true), has_snapshot, "an earlier release's record");
            assert_eq!(unreadable.were_in(start(4), true), has_snapshot);
        }
    }
}
