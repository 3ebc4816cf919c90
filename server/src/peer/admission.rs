//! Holds back the raft messages of a peer until the engine has checked that peer.
//!
//! Invariants:
//! - A peer's first message waits for a check that began after the message arrived.
//! - An isolated member neither takes nor sends raft messages.

use std::collections::BTreeSet;

use tokio::sync::watch;

/// The peers whose raft messages pass.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) enum Admitted {
    #[default]
    All,
    /// These peers. The messages of the others wait.
    Checked(BTreeSet<u64>),
    /// The member is isolated, and all messages are dropped.
    Nobody,
}

/// Decides which raft messages pass.
#[derive(Debug, Default)]
pub(crate) struct Admission {
    admitted: watch::Sender<Admitted>,
    senders: watch::Sender<BTreeSet<u64>>,
}

impl Admission {
    pub(crate) fn set(&self, admitted: Admitted) {
        self.admitted.send_replace(admitted);
    }

    /// Subscribes to the peers whose messages have had to wait.
    pub(crate) fn watch_senders(&self) -> watch::Receiver<BTreeSet<u64>> {
        self.senders.subscribe()
    }

    pub(crate) fn is_isolated(&self) -> bool {
        *self.admitted.borrow() == Admitted::Nobody
    }

    /// Waits until all peers are admitted.
    pub(crate) async fn wait_until_open(&self) {
        let _ = self.admitted.subscribe().wait_for(|admitted| *admitted == Admitted::All).await;
    }

    /// Whether a message of `peer` passes. Waits until that is decided.
    pub(super) async fn admits(&self, peer: u64) -> bool {
        let is_decided = |admitted: &Admitted| match admitted {
            Admitted::Checked(peers) => peers.contains(&peer),
            Admitted::All | Admitted::Nobody => true,
        };
        if !is_decided(&self.admitted.borrow()) {
            self.senders.send_if_modified(|senders| senders.insert(peer));
            let _ = self.admitted.subscribe().wait_for(is_decided).await;
        }
        !self.is_isolated()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn first_message_waits_for_the_check_of_its_sender() {
        for (decision, passes) in [(Admitted::Checked([2].into()), true), (Admitted::Nobody, false)]
        {
            let admission = Admission::default();
            admission.set(Admitted::Checked([1].into()));
            let mut waiting = Box::pin(admission.admits(2));
            assert_eq!((&mut waiting).now_or_never(), None);
            assert_eq!(*admission.watch_senders().borrow(), [2].into());
            admission.set(decision);
            assert_eq!(waiting.now_or_never(), Some(passes));
        }
    }
}
