//! Notices that the store has lost the end of the log, as a file server does after a failover.
//!
//! A store that goes back loses its last objects first, and no later upload shows that. So each
//! object is asked for once its successor is stored, and the last one while no successor comes.

use super::{Log, Place};
use std::time::Duration;

/// How often the last object is asked for while no other is stored.
const IDLE_CHECK_EVERY: Duration = Duration::from_secs(45);
/// The most objects that are asked for after many were stored at once.
const MOST_AT_ONCE: u64 = 32;

impl Log<'_> {
    /// Asks the store's monitor for a check when a stored log object is gone. Never ends.
    pub(super) async fn watch_for_rollback(&self) {
        let mut stored = self.link.stored_place.subscribe();
        let mut previous: Option<Place> = None;
        loop {
            let is_idle = tokio::time::timeout(IDLE_CHECK_EVERY, stored.changed()).await.is_err();
            let Some((last, _)) = *stored.borrow_and_update() else { continue };
            let places = match previous {
                _ if is_idle && self.link.role() != super::Role::Active => Vec::new(),
                Some(previous) if is_idle => vec![previous],
                Some(previous) => before(previous, last),
                None => Vec::new(),
            };
            let is_lost = self.is_any_lost(&places).await;
            if is_lost {
                self.link.check_wanted.send_replace(());
            }
            // A loss is reported to the monitor only once.
            previous = (!is_idle || previous.is_some() && !is_lost).then_some(last);
        }
    }

    /// Whether one of these objects is gone or empty. The upload reports a store that is away.
    async fn is_any_lost(&self, places: &[Place]) -> bool {
        for &(epoch, number) in places {
            let name = self.access.names().log(epoch, number);
            let found = self.access.store().head(&name).await;
            if found.map_or_else(|error| error.is_loss(), |object| object.size_bytes == 0) {
                tracing::warn!(name, "A log object that was stored is gone or empty.");
                return true;
            }
        }
        false
    }
}

/// The objects from `previous` up to the one before `last`, as far as their names are known.
fn before(previous: Place, last: Place) -> Vec<Place> {
    let first = if previous.0 == last.0 { previous.1 + 1 } else { 1 };
    let between = first.max(last.1.saturating_sub(MOST_AT_ONCE))..last.1;
    std::iter::once(previous).chain(between.map(|number| (last.0, number))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_object_is_asked_for_once_it_has_a_successor() {
        assert_eq!(before((1, 7), (1, 8)), [(1, 7)]);
        assert_eq!(before((1, 7), (1, 10)), [(1, 7), (1, 8), (1, 9)]);
        assert_eq!(before((1, 7), (2, 2)), [(1, 7), (2, 1)]);
        assert_eq!(before((1, 7), (1, 9000)).len(), 33);
    }
}
