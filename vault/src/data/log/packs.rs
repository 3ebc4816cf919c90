//! The packs that a chain names.

use super::Place;
use super::search::Mark;
use crate::chain::Chain;
use crate::format::ObjectId;
use crate::proto::{ObjectKind, ObjectRef, PackRange};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// A pack in the live set.
#[derive(Debug, PartialEq)]
pub struct Pack {
    /// Its id.
    pub id: ObjectId,
    /// Its name in the store.
    pub name: String,
    /// What it holds.
    pub range: PackRange,
    /// Its reference.
    pub object: ObjectRef,
}

/// All of them. No two have the same log object.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Packs(BTreeMap<Place, Arc<Pack>>);

impl Pack {
    /// The numbers of its log objects.
    pub fn numbers(&self) -> Range<u64> {
        self.range.first_number..self.range.last_number + 1
    }

    /// The place of the last one.
    pub fn last(&self) -> Place {
        (self.range.epoch, self.range.last_number)
    }

    pub(crate) fn mark(&self) -> Mark {
        let PackRange { through_revision: through, sealed_ms, unbroken_after, .. } = self.range;
        Mark { through, sealed_ms, unbroken_after }
    }
}

impl Chain {
    /// Its packs. Of two that overlap, which no version writes, only one counts.
    pub fn packs(&self) -> Packs {
        let mut packs = Packs::default();
        for (id, stored) in self.state().live() {
            let is_sound =
                || crate::format::check_reference(&stored.object, ObjectKind::Pack).is_ok();
            if let Some(range) = stored.object.pack.as_deref().filter(|_| is_sound()) {
                let name = self.access().names().object(ObjectKind::Pack, *id);
                let pack =
                    Pack { id: *id, name, range: range.clone(), object: stored.object.clone() };
                if packs.among(range.epoch, pack.numbers()).next().is_none() {
                    packs.0.insert(pack.last(), Arc::new(pack));
                }
            }
        }
        packs
    }
}

impl Packs {
    /// By epoch and number.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Arc<Pack>> {
        self.0.values()
    }

    /// Those with any of these objects, in order.
    pub fn among(&self, epoch: u64, numbers: Range<u64>) -> impl Iterator<Item = &Arc<Pack>> {
        let later = self.0.range((epoch, numbers.start)..=(epoch, u64::MAX)).map(|(_, pack)| pack);
        later.take_while(move |pack| !numbers.is_empty() && pack.range.first_number < numbers.end)
    }

    /// The one with this object.
    pub fn of(&self, (epoch, number): Place) -> Option<&Arc<Pack>> {
        self.among(epoch, number..number.saturating_add(1)).next()
    }

    /// The last one of an epoch.
    pub(crate) fn last_of(&self, epoch: u64) -> Option<&Arc<Pack>> {
        self.0.range((epoch, 0)..=(epoch, u64::MAX)).next_back().map(|(_, pack)| pack)
    }

    /// The number of an epoch from which on nothing is packed.
    pub fn end_of(&self, epoch: u64) -> u64 {
        self.last_of(epoch).map_or(1, |last| last.numbers().end)
    }
}
