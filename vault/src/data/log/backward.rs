//! Reads the log from its end backwards: the changes of some keys, or its last records.

use super::Place;
use super::objects::{Log, LogEnd, spawn};
use super::route::{Leg, Route};
use super::stream::{Object, Objects, Stretch};
use crate::chain::ChainError;
use crate::chain::access::AccessError;
use crate::format::{BLOCK_OBJECTS, OpenedLog, SealingKeyId, block_bit};
use crate::proto::IndexedKey;
use futures::{StreamExt, TryStreamExt};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// Which writes of a key are looked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Writes {
    /// None.
    None,
    /// Its deletions.
    Deletions,
    /// All.
    All,
}

/// Says that for each key. It may come to want less during a search, but never more.
pub type KeyFilter = Arc<dyn Fn(&[u8]) -> Writes + Send + Sync>;

/// The most blocks whose key indexes are read in one step.
const BLOCKS_AHEAD: usize = 128;
/// The most wanted keys of a block that are kept, to ask the filter again.
const KEYS_KEPT: usize = 512;

impl Log {
    /// The objects of a route that may change a wanted key, newest first, each with at least the
    /// wanted records that the route takes from it. After a lost object the stream goes on. The
    /// caller expects to go through at least `percent` of the route; a remote store may be asked
    /// for that part at once.
    pub fn backward(&self, route: &Route, wanted: KeyFilter, percent: usize) -> Objects {
        let of_leg = |leg: &Leg| {
            let (stretches, after) = (self.stretches(leg.epoch, leg.numbers.clone()), leg.after);
            stretches.into_iter().map(move |stretch| (stretch, after))
        };
        let stretches = Vec::from_iter(route.legs.iter().flat_map(of_leg));
        let groups = stretches.chunk_by(|(a, _), (b, _)| a.pack.is_some() == b.pack.is_some());
        let (groups, log) = (Vec::from_iter(groups.rev().map(<[_]>::to_vec)), self.clone());
        let count = |group: &Vec<(Stretch, i64)>| -> u64 {
            group.iter().map(|(own, _)| own.numbers.end - own.numbers.start).sum()
        };
        let expected = groups.iter().map(count).sum::<u64>() * percent as u64 / 100;
        let reaches_second = groups.first().is_some_and(|newest| count(newest) < expected);
        let read = move |group: Vec<(Stretch, i64)>| match group[0].0.pack {
            Some(_) => log.packs_backward(group, wanted.clone()),
            None => log.objects_backward(&group, wanted.clone(), percent),
        };
        // The packs are then asked for beside the newer objects.
        let (mut groups, early) =
            (groups.into_iter().map(read), reaches_second && self.is_remote());
        let begun = Vec::from_iter(groups.by_ref().take(if early { 2 } else { 0 }).map(begin));
        futures::stream::iter(begun.into_iter().chain(groups)).flatten().boxed()
    }

    pub(super) fn objects_backward(
        &self,
        stretches: &[(Stretch, i64)],
        wanted: KeyFilter,
        percent: usize,
    ) -> Objects {
        self.request_bundles(stretches.iter().flat_map(|(own, _)| own.bundles()).rev());
        // Each part lies in one block of one stretch.
        let mut parts = Vec::new();
        for (Stretch { epoch, numbers, .. }, after) in stretches {
            let mut start = numbers.start;
            while start < numbers.end {
                let end = numbers.end.min(start.next_multiple_of(BLOCK_OBJECTS) + 1);
                parts.push(Part { epoch: *epoch, numbers: start..end, after: *after });
                start = end;
            }
        }
        // The steps grow from what the caller expects, since most searches end early.
        let first = (parts.len() * percent / 100).clamp(2, BLOCKS_AHEAD);
        let steps = std::iter::successors(Some(first), |count| Some(BLOCKS_AHEAD.min(count * 4)));
        let batches = steps.map_while(move |count| {
            (!parts.is_empty()).then(|| parts.split_off(parts.len().saturating_sub(count)))
        });
        let log = self.clone();
        let read = move |batch: Vec<Part>| {
            // A search that has come this far is likely to go on.
            let mut log = log.clone();
            log.first_requests = log.first_requests.max(batch.len());
            spawn(log.read_parts(batch, wanted.clone()))
        };
        futures::stream::iter(batches).map(read).buffered(2).try_flatten().boxed()
    }

    async fn read_parts(self, parts: Vec<Part>, wanted: KeyFilter) -> Result<Objects, ChainError> {
        for parts in parts.chunk_by(|a, b| a.epoch == b.epoch).filter(|_| self.is_remote()) {
            let numbers = parts[0].numbers.start..parts[parts.len() - 1].numbers.end;
            self.list_part(parts[0].epoch, numbers).await?;
        }
        let mut indexes: Vec<Place> = parts.iter().map(Part::index).collect();
        indexes.retain(|place| self.fault(*place).is_none());
        let (mut reads, mut changed) = (self.read_ahead(indexes.into_iter()), BTreeMap::new());
        while let Some((place, read)) = reads.next().await {
            let found = match read {
                Ok(object) => self.changed_in_block(&object, &wanted).await,
                Err(error) => Err(error),
            };
            match found {
                Err(error) if error.is_lost_or_unavailable() => {}
                found => drop(changed.insert(place, found?)),
            }
        }
        // The objects of a block are chosen as late as possible, when the filter wants least.
        let places = parts.into_iter().rev().flat_map(move |part| {
            let changed = changed.get(&part.index()).map_or(u64::MAX, |it| it.objects(&wanted));
            let numbers = part.numbers.rev().filter(move |at| changed & block_bit(*at) != 0);
            numbers.map(move |number| ((part.epoch, number), part.after))
        });
        let (sender, afters) = futures::channel::mpsc::unbounded();
        let places =
            places.map_while(move |(at, after)| sender.unbounded_send(after).ok().and(Some(at)));
        let objects = self.records_ahead(places).zip(afters);
        let taken = |(read, after): (Result<Object, ChainError>, i64)| {
            let (object, mut records) = read?;
            records.retain(|record| record.revision.0 > after);
            Ok((object, records))
        };
        Ok(objects.map(taken).boxed())
    }

    /// The objects of a block that change a wanted key; all if it has no key index.
    async fn changed_in_block(
        &self,
        last: &OpenedLog,
        wanted: &KeyFilter,
    ) -> Result<Changed, ChainError> {
        let run = self.runs().iter().find(|run| run.epoch() == last.position.epoch);
        let key = run.and_then(|run| SealingKeyId::from_bytes(&run.listed.data_key_id).ok());
        let Some(key) = key.filter(|_| !last.message.key_index.is_empty()) else {
            return Ok(Changed::Objects(u64::MAX));
        };
        self.access.ensure_key(key).await?;
        let index = last.key_index(&self.access.keyring()).map_err(AccessError::from)?;
        let mut keys = index.keys;
        keys.retain(|entry| wanted_objects(entry, wanted) != 0);
        keys.shrink_to_fit();
        let (is_few, changed) = (keys.len() <= KEYS_KEPT, Changed::Keys(keys));
        Ok(if is_few { changed } else { Changed::Objects(changed.objects(wanted)) })
    }

    /// Opens everything in an object: its records and its key index.
    pub(crate) async fn open_all(&self, object: &OpenedLog) -> Result<(), ChainError> {
        let place = (object.position.epoch, object.position.number);
        self.note(place, self.access.log_records(object).await)?;
        self.changed_in_block(object, &(Arc::new(|_: &[u8]| Writes::None) as KeyFilter))
            .await
            .map(drop)
    }

    /// The end of a timeline's log with at most `most` records; `None`: it has no object, or a
    /// later timeline has one.
    #[crate::boxed]
    pub async fn end(&self, timeline: &[u8], most: usize) -> Result<Option<LogEnd>, ChainError> {
        let last = self.newest().await?.filter(|last| last.position.timeline_id == timeline);
        let Some(last) = last else { return Ok(None) };
        let (mut records, mut wanted) = (Vec::new(), last.through());
        let runs: Vec<_> = self.runs_of(timeline).collect();
        for run in runs {
            while records.len() < most
                && wanted > last.message.unbroken_after.max(run.listed.after_revision)
                && let Some(found) = self.first_above(run, run.numbers.clone(), wanted - 1).await?
                && found.message.after_revision < wanted
            {
                let (_, earlier) = self.read_records((run.epoch(), found.number())).await?;
                let earlier = earlier.into_iter().rev();
                let earlier = earlier.skip_while(|record| record.revision.0 > wanted);
                records.extend(earlier.take(most - records.len()));
                wanted = found.message.after_revision;
            }
            // An older epoch may have gone on in another history.
            if !records.is_empty() {
                break;
            }
        }
        records.reverse();
        Ok(Some(LogEnd { last, records }))
    }
}

/// Reads up to the first object, before anybody asks for it.
fn begin(objects: Objects) -> Objects {
    let begun = spawn(async move {
        let mut objects = objects.fuse();
        futures::stream::iter(objects.next().await).chain(objects)
    });
    futures::stream::once(begun).flatten().boxed()
}

/// What a block's key index has for a filter.
enum Changed {
    /// One bit for each object.
    Objects(u64),
    /// The keys that the filter has wanted.
    Keys(Vec<IndexedKey>),
}

impl Changed {
    /// The objects to read, as bits.
    fn objects(&self, wanted: &KeyFilter) -> u64 {
        match self {
            Changed::Objects(bits) => *bits,
            Changed::Keys(keys) => keys.iter().fold(0, |all, it| all | wanted_objects(it, wanted)),
        }
    }
}

fn wanted_objects(entry: &IndexedKey, wanted: &KeyFilter) -> u64 {
    match wanted(&entry.key) {
        Writes::None => 0,
        Writes::Deletions => entry.deleted,
        Writes::All => entry.changed,
    }
}

/// Objects of one block.
struct Part {
    epoch: u64,
    numbers: Range<u64>,
    /// The route takes the revisions above this one from them.
    after: i64,
}

impl Part {
    /// The object with the block's key index.
    fn index(&self) -> Place {
        (self.epoch, self.numbers.start.next_multiple_of(BLOCK_OBJECTS))
    }
}
