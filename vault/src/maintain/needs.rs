//! The one rule for what must be read before anything is deleted. It is pure.
//!
//! A store reaches the state of a snapshot through that snapshot's objects, or through an earlier
//! snapshot and the packs in between. If a deletion takes one of the two ways, the objects that
//! only the other way has become the last way to that state. A prune and a copy read these objects
//! first, each in the store where it deletes. So with any one damaged object, each kept state that
//! restored before the deletion still restores.

use crate::chain::state::StoredObject;
use crate::format::ObjectId;
use crate::proto::{CatalogueEntry, LogEpoch, PackRange};
use std::collections::{BTreeMap, BTreeSet};

/// The packs of a log, in groups of one epoch that follow each other without a gap.
pub(super) struct ContiguousPacks<'a>(Vec<Group<'a>>);

struct Group<'a> {
    timeline: &'a [u8],
    packs: Vec<(ObjectId, &'a PackRange)>,
}

impl<'a> ContiguousPacks<'a> {
    /// `packs` are in the order of epoch and number. Those of other than the `epochs` are left out.
    pub(super) fn new(epochs: &'a [LogEpoch], packs: &[(ObjectId, &'a PackRange)]) -> Self {
        let groups = packs.chunk_by(|(_, a), (_, b)| {
            (a.epoch, a.last_number + 1, a.through_revision)
                == (b.epoch, b.first_number, b.after_revision)
        });
        let group = |packs: &[(ObjectId, &'a PackRange)]| {
            let epoch = epochs.iter().find(|listed| listed.epoch == packs[0].1.epoch)?;
            Some(Group { timeline: &epoch.timeline_id, packs: packs.to_vec() })
        };
        ContiguousPacks(groups.filter_map(group).collect())
    }

    /// The packs that lead from `base` to `entry`, at least one; `None`: no packs do.
    pub(super) fn between(
        &self,
        base: &CatalogueEntry,
        entry: &CatalogueEntry,
    ) -> Option<&[(ObjectId, &'a PackRange)]> {
        self.0.iter().find_map(|Group { timeline, packs }| {
            let is_own = base.timeline_id == timeline
                && entry.timeline_id == timeline
                && (packs[0].1.after_revision..=entry.revision).contains(&base.revision);
            let with =
                |revision: i64| packs.partition_point(|(_, pack)| pack.through_revision < revision);
            let last = with(entry.revision);
            packs.get(with(base.revision + 1).min(last)..=last).filter(|_| is_own)
        })
    }

    /// Whether packs reach back to a snapshot.
    pub(super) fn reach(&self, entry: &CatalogueEntry) -> bool {
        self.0.iter().any(|Group { timeline, packs }| {
            entry.timeline_id == timeline && packs[0].1.after_revision <= entry.revision
        })
    }
}

/// What a deletion does to a snapshot of the log's window.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    /// It stays, and the log can continue it.
    Kept,
    /// It goes, and packs are to lead to its state.
    Replaced,
    /// It was before the window, and the packs after it go.
    Expired,
}

/// The objects that become the only way to a kept state.
///
/// `snapshots` are those that the log continued before the deletion, oldest first, without the
/// broken ones that stay. `objects` and `packs` are those after the deletion.
pub(super) fn needs(
    objects: &BTreeMap<ObjectId, StoredObject>,
    packs: &ContiguousPacks<'_>,
    snapshots: &[(&CatalogueEntry, Fate)],
) -> BTreeSet<ObjectId> {
    let only_of = |own: &CatalogueEntry, other: &CatalogueEntry| {
        let parts = objects.iter().filter(|(_, stored)| {
            stored.is_part_of(own.number) && !stored.is_part_of(other.number)
        });
        Vec::from_iter(parts.map(|(id, _)| *id))
    };
    let mut needed = BTreeSet::new();
    let mut base = None;
    for (index, &(entry, fate)) in snapshots.iter().enumerate() {
        match (fate, base) {
            (Fate::Kept, None) => {
                // The oldest snapshot shares the least with it.
                let earlier = snapshots.iter().find(|(earlier, fate)| {
                    *fate == Fate::Expired
                        && earlier.timeline_id == entry.timeline_id
                        && earlier.revision < entry.revision
                });
                needed.extend(earlier.into_iter().flat_map(|(earlier, _)| only_of(entry, earlier)));
            }
            (Fate::Replaced, Some(base)) => {
                // Reading on to the next snapshot covers the whole stretch without one.
                let next = snapshots.get(index + 1).and_then(|(next, _)| packs.between(base, next));
                if let Some(between) = packs.between(base, entry).map(|own| next.unwrap_or(own)) {
                    needed.extend(between.iter().map(|(id, _)| *id).chain(only_of(base, entry)));
                }
            }
            _ => {}
        }
        if fate == Fate::Kept && !entry.contested {
            base = Some(entry);
        }
    }
    needed
}
