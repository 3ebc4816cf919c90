//! Compares the users of a stopped member with the vault's. They have no history, so a member that
//! has changed them since its start cannot show that it ever had the vault's.

use crate::state::{Data, Start};

/// What was read from the member's files and from the vault.
pub(crate) struct UserFacts {
    /// The member's auth revision after its unconfirmed entries.
    pub(crate) at_end: u64,
    /// The vault's auth revision.
    pub(crate) stored: u64,
    /// The revision of the vault's keys.
    pub(crate) stored_revision: i64,
    /// Whether the member has the same users and roles, with or without those entries.
    pub(crate) are_equal: bool,
}

impl UserFacts {
    /// Adds the result to `data`, whose start may be unchecked.
    pub(crate) fn judge(&self, data: &mut Data, unchecked: Option<Start>) {
        data.lacks_users = self.at_end < self.stored;
        data.differs |= data.lacks_users && data.revision > self.stored_revision;
        let has_begun_below = unchecked.is_some_and(|start| !start.had_users(self.stored));
        data.is_hidden |=
            !data.lacks_users && !self.are_equal && (has_begun_below || self.at_end == self.stored);
    }
}
