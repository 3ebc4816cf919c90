//! Remembers which commits have not been read back and verified, also after failures, restarts and
//! kills.
//!
//! The first unverified commit is in the state file before a backup stores anything. It is cleared
//! only when everything since that commit was read back and matches what was sent, or was searched
//! and recorded as damaged.

use super::Worker;
use crate::report::state::AgentState;
use holdfast_vault::Vault;

impl Worker {
    /// Marks what this backup will store as unverified. Gives the state before that.
    pub(super) fn mark_unverified(&self, vault: &Vault) -> AgentState {
        let next = vault.head().number.saturating_add(1);
        let mut current = self.context.shared.lock();
        let earlier = current.state.clone();
        current.state.unverified_from.get_or_insert(next);
        if let Err(error) = current.save(&self.context.config.state_directory) {
            // The backup continues: a snapshot is worth more than this note.
            tracing::error!(
                %error,
                "Cannot write the state file: after a restart, unverified snapshots would not be \
                 read back."
            );
        }
        earlier
    }

    /// Records that everything stored so far was read back and matches what was sent.
    pub(super) fn clear_unverified(&self) {
        self.context.shared.lock().state.unverified_from = None;
    }
}

impl AgentState {
    /// The damage in snapshot `number` is recorded, so verification continues with the next one.
    pub(super) fn skip_searched(&mut self, number: u64) {
        if let Some(from) = &mut self.unverified_from
            && *from <= number
        {
            *from = number.saturating_add(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verification_continues_after_a_searched_snapshot() {
        let mut state = AgentState::default();
        state.skip_searched(4);
        assert_eq!(state.unverified_from, None);
        state.unverified_from = Some(4);
        for (searched, from) in [(3, 4), (4, 5), (9, 10), (2, 10)] {
            state.skip_searched(searched);
            assert_eq!(state.unverified_from, Some(from));
        }
    }
}
