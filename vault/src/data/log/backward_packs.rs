//! Searches many packs at the same time for the changes of some keys, in bounded memory.

use super::backward::KeyFilter;
use super::objects::{Log, spawn};
use super::packed::{PackReader, Selection, take_through};
use super::packs::Pack;
use super::stream::{Object, Objects, Stretch};
use crate::chain::ChainError;
use crate::store::MemoryBudget;
use futures::{FutureExt, StreamExt, stream};
use std::sync::Arc;

/// The most packs in each of the two steps: reading keys, and reading values.
const PACKS_AHEAD: usize = 32;
/// The memory of each step. Packs take their shares in order, so the first never waits for a later.
const AHEAD_MIB: u16 = 40;
/// What a revision takes in memory without its value.
const REVISION_BYTES: u64 = 64;

/// A pack whose keys were read.
struct Searched {
    stretch: Stretch,
    /// The route takes the revisions above this one from it.
    after: i64,
    found: Result<(Arc<PackReader>, Selection), ChainError>,
}

impl Log {
    /// Each stretch comes with the revision above which the route takes its records.
    pub(super) fn packs_backward(
        &self,
        stretches: Vec<(Stretch, i64)>,
        wanted: KeyFilter,
    ) -> Objects {
        let (keys, values) = (MemoryBudget::new(AHEAD_MIB), MemoryBudget::new(AHEAD_MIB));
        let (log, filter) = (self.clone(), wanted.clone());
        let searched = stream::iter(stretches.into_iter().rev())
            .then(move |item| {
                keys.clone().reserve(key_bytes(pack_of(&item.0))).map(|share| (item, share))
            })
            .map(move |((stretch, after), share)| {
                let search = log.clone().read_keys(stretch, after, filter.clone());
                spawn(async move { (search.await, share) })
            })
            .buffered(PACKS_AHEAD);
        let log = self.clone();
        searched
            .then(move |(pack, _)| {
                let bytes = pack.found.as_ref().map_or(0, |(reader, own)| reader.bytes_for(own));
                values.clone().reserve(bytes).map(|share| (pack, share))
            })
            .map(move |(pack, share)| {
                let objects = log.clone().read_values(pack, wanted.clone());
                // The stream holds the share until it is consumed.
                spawn(async move {
                    objects
                        .await
                        .inspect(move |_| {
                            let _held = &share;
                        })
                        .boxed()
                })
            })
            .buffered(PACKS_AHEAD)
            .flatten()
            .boxed()
    }

    async fn read_keys(self, stretch: Stretch, after: i64, wanted: KeyFilter) -> Searched {
        let search = async {
            let reader = self.open_pack(pack_of(&stretch)).await?;
            let selection = reader.select(stretch.numbers.clone(), Some(&wanted)).await?;
            Ok((reader, selection))
        };
        let found = search.await;
        Searched { stretch, after, found }
    }

    /// If the pack is lost, its log objects are looked for under their own names.
    async fn read_values(self, searched: Searched, wanted: KeyFilter) -> Objects {
        let Searched { stretch, after, found } = searched;
        let read = async { selected_objects(found?, after).await };
        match self.note_pack(pack_of(&stretch), read.await) {
            Ok(objects) => stream::iter(objects.into_iter().rev()).map(Ok).boxed(),
            Err(error) if error.is_lost_or_unavailable() => {
                self.objects_backward(&[(stretch, after)], wanted, 0)
            }
            Err(error) => stream::iter([Err(error)]).boxed(),
        }
    }
}

fn pack_of(stretch: &Stretch) -> &Arc<Pack> {
    stretch.pack.as_ref().expect("these stretches are packed")
}

/// An estimate, since only the pack knows the lengths of its keys.
fn key_bytes(pack: &Pack) -> u64 {
    let revisions = pack.range.through_revision.abs_diff(pack.range.after_revision);
    revisions.saturating_mul(REVISION_BYTES).max(pack.object.size_bytes / 4)
}

/// The objects with selected records above a revision, oldest first.
async fn selected_objects(
    (reader, selection): (Arc<PackReader>, Selection),
    after: i64,
) -> Result<Vec<Object>, ChainError> {
    let mut records = reader.read(&selection).await?;
    records.retain(|record| record.revision.0 > after);
    let (mut objects, mut rest) = (Vec::new(), &records[..]);
    while let Some(next) = rest.first() {
        let object = reader.object(reader.index.number_of(next.revision.0));
        let own = take_through(rest, object.through());
        rest = &rest[own.len()..];
        objects.push((object, own));
    }
    Ok(objects)
}
