//! Bundles: copies of 32 small log objects under one name, so that the log which is not packed yet
//! takes few requests.
//!
//! A bundle is only a cache. No commit names it, and it is neither locked nor copied. A reader uses
//! it only for an object that the store lists with the same length, and opens that as usual. If
//! anything is wrong with it, the reader asks for the object itself.

use super::Place;
use super::objects::{Log, lock, spawn};
use super::stream::Stretch;
use crate::chain::Chain;
use crate::format::SealingKeyId;
use crate::store::{Fetch, MAX_LISTED, ObjectInfo, StoreError};
use bytes::Bytes;
use futures::FutureExt;
use std::collections::VecDeque;

/// The log objects in a bundle. The number of its last one is a multiple of this.
const OBJECTS: u64 = 32;
/// Larger objects get no bundle, since their bytes cost more than their requests.
const MAX_BYTES: usize = 1 << 20;
/// The bundles that a reader keeps in memory.
const KEPT: usize = 32;
/// The bundles that a reader asks for at its start: usually those of an hour.
const REQUESTED: usize = 24;

/// Those that a reader has asked for, each with its last place, oldest request first.
pub(super) type Bundles = VecDeque<(Place, Fetch<Bytes>)>;

/// Collects the objects that a writer has stored.
#[derive(Debug, Default)]
pub struct Bundler {
    /// The object that continues `bytes`; `None`: this bundle is given up.
    next: Option<Place>,
    bytes: Vec<u8>,
}

impl Bundler {
    /// Adds an object, and gives the bundle that ends with it.
    pub fn add(&mut self, place @ (epoch, number): Place, object: &[u8]) -> Option<Bytes> {
        if number % OBJECTS == 1 {
            *self = Bundler { next: Some(place), bytes: Vec::new() };
        }
        let length = u32::try_from(object.len()).unwrap_or(u32::MAX).to_le_bytes();
        if self.next != Some(place) || self.bytes.len() + length.len() + object.len() > MAX_BYTES {
            *self = Bundler::default();
            return None;
        }
        self.next = Some((epoch, number + 1));
        self.bytes.extend_from_slice(&length);
        self.bytes.extend_from_slice(object);
        number.is_multiple_of(OBJECTS).then(|| std::mem::take(&mut self.bytes).into())
    }
}

/// The object with this number, from the bytes of its bundle.
fn object_in(mut bundle: &[u8], number: u64) -> Option<&[u8]> {
    let mut next = || {
        let (length, rest) = bundle.split_first_chunk()?;
        let object;
        (object, bundle) = rest.split_at_checked(u32::from_le_bytes(*length).try_into().ok()?)?;
        Some(object)
    };
    (0..=number.checked_sub(1)? % OBJECTS).try_fold(&[][..], |_, _| next())
}

impl Stretch {
    /// The last place of each bundle that may have some of its objects.
    pub(super) fn bundles(&self) -> impl DoubleEndedIterator<Item = Place> {
        let (start, last) = (self.numbers.start, self.numbers.end.saturating_sub(1));
        (start.div_ceil(OBJECTS)..=last.div_ceil(OBJECTS)).map(|at| (self.epoch, at * OBJECTS))
    }
}

impl Log {
    /// The bytes of an object, if this reader uses bundles and one has them.
    pub(super) async fn bundled(&self, place @ (epoch, number): Place) -> Option<Bytes> {
        let size = self.size(place)?;
        let bundle = self.bundle((epoch, number.next_multiple_of(OBJECTS)))?.await?;
        let object = object_in(&bundle, number).filter(|object| object.len() as u64 == size)?;
        Some(bundle.slice_ref(object))
    }

    /// Asks for the first of these bundles at once. Reading objects ahead reaches only four.
    pub(super) fn request_bundles(&self, ends: impl Iterator<Item = Place>) {
        ends.take(REQUESTED).for_each(|last| drop(self.bundle(last)));
    }

    /// The request for the bundle that ends with an object; `None`: this reader takes none there.
    fn bundle(&self, last @ (epoch, number): Place) -> Option<Fetch<Bytes>> {
        let (mut bundles, run) = (lock(self.bundles.as_ref()?), self.run(epoch)?);
        if number >= run.numbers.end || number < self.packs().end_of(epoch) {
            return None;
        }
        if let Some((_, known)) = bundles.iter().find(|(own, _)| *own == last) {
            return Some(known.clone());
        }
        let (store, name) =
            (self.access.store().clone(), self.access.names().bundle(&run.listed, number));
        let fetch = spawn(async move { store.get(&name, MAX_BYTES as u64).await.ok() });
        let fetch = fetch.boxed().shared();
        if bundles.len() == KEPT {
            bundles.pop_front();
        }
        bundles.push_back((last, fetch.clone()));
        Some(fetch)
    }
}

/// The bundles whose objects are packed or have expired.
pub(crate) async fn unneeded_bundles(chain: &Chain) -> Result<Vec<ObjectInfo>, StoreError> {
    let (head, names) = (chain.head(), chain.access().names());
    if !head.packs_log {
        return Ok(Vec::new());
    }
    let (packs, mut listed) =
        (chain.packs(), chain.access().store().list_all(&names.bundles(), MAX_LISTED).await?);
    let is_unneeded = |(key, last): (SealingKeyId, u64)| {
        let own = head.log_epochs().iter().find(|listed| listed.data_key_id == key.to_bytes());
        own.is_none_or(|own| last < own.first_number.max(packs.end_of(own.epoch)))
    };
    listed.retain(|item| names.parse_bundle(&item.name).is_some_and(is_unneeded));
    Ok(listed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn only_whole_rows_of_small_objects_are_bundled() {
        let ends = |places: &mut dyn Iterator<Item = Place>, size: usize| {
            let mut bundler = Bundler::default();
            Vec::from_iter(places.filter(|place| bundler.add(*place, &vec![0; size]).is_some()))
        };
        assert_eq!(ends(&mut (2..100).map(|number| (1, number)), 9), [(1, 64), (1, 96)]);
        assert_eq!(ends(&mut (1..40).chain(41..97).map(|it| (1, it)), 9), [(1, 32), (1, 96)]);
        assert_eq!(ends(&mut (1..65).map(|number| (number / 60, number)), 9), [(0, 32)]);
        assert_eq!(ends(&mut (1..65).map(|number| (1, number)), MAX_BYTES / 32), []);
    }

    proptest! {
        #[test]
        fn a_bundle_gives_each_object_and_a_cut_one_no_other_bytes(
            objects in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..9), 32),
            cut in 0usize..128,
        ) {
            let mut bundler = Bundler::default();
            let added = (33..).zip(&objects).map(|(number, one)| bundler.add((1, number), one));
            let bundle = added.flatten().next().unwrap();
            for (number, object) in (33..).zip(&objects) {
                prop_assert_eq!(object_in(&bundle, number), Some(&object[..]));
                prop_assert!(object_in(&bundle[..cut], number).is_none_or(|found| found == object));
                object_in(&bundle[cut..], number);
            }
        }
    }
}
