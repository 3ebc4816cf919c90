//! Reads stretches of the log, each from its pack or from its own objects.

use super::Place;
use super::objects::{Log, spawn};
use super::packed::{PackReader, take_through};
use super::packs::Pack;
use super::route::Route;
use crate::chain::ChainError;
use crate::format::{OpenedLog, OwnedRecord};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use std::ops::Range;
use std::sync::Arc;

/// The packs whose indexes are read ahead of the consumer.
const PACKS_AHEAD: usize = 16;
/// The most indexes that are kept for searches.
const KEPT_INDEXES: usize = 16;

/// A log object with its records.
pub(super) type Object = (OpenedLog, Vec<OwnedRecord>);
pub(super) type Objects = BoxStream<'static, Result<Object, ChainError>>;

/// Consecutive objects of an epoch that are read in the same way.
#[derive(Clone)]
pub(super) struct Stretch {
    pub(super) epoch: u64,
    pub(super) numbers: Range<u64>,
    pub(super) pack: Option<Arc<Pack>>,
}

impl Log {
    /// Divides these numbers. A pack that is known to be lost is left out.
    pub(super) fn stretches(&self, epoch: u64, mut numbers: Range<u64>) -> Vec<Stretch> {
        let mut all = Vec::new();
        for pack in self.packs().among(epoch, numbers.clone()).filter(|pack| !self.is_lost(pack)) {
            let own = numbers.start.max(pack.numbers().start)..numbers.end.min(pack.numbers().end);
            all.push(Stretch { epoch, numbers: numbers.start..own.start, pack: None });
            numbers.start = own.end;
            all.push(Stretch { epoch, numbers: own, pack: Some(pack.clone()) });
        }
        all.push(Stretch { epoch, numbers, pack: None });
        all.retain(|stretch| !stretch.numbers.is_empty());
        all
    }

    /// Those of these numbers that must be read from their own objects.
    pub(crate) fn unpacked(&self, epoch: u64, numbers: Range<u64>) -> Vec<Range<u64>> {
        let stretches = self.stretches(epoch, numbers).into_iter();
        stretches.filter(|stretch| stretch.pack.is_none()).map(|stretch| stretch.numbers).collect()
    }

    /// The pack of an object, unless it is known to be lost.
    pub(super) fn pack_of(&self, place: Place) -> Option<&Arc<Pack>> {
        self.packs().of(place).filter(|pack| !self.is_lost(pack))
    }

    fn is_lost(&self, pack: &Pack) -> bool {
        self.learned().lost_packs.contains_key(&pack.name)
    }

    pub(super) async fn open_pack(&self, pack: &Arc<Pack>) -> Result<Arc<PackReader>, ChainError> {
        if let Some(known) = self.learned().indexes.get(&pack.last()) {
            return Ok(known.clone());
        }
        let opened =
            PackReader::open_cached((&self.access, self.access.store()), pack, self.cache());
        let reader = Arc::new(self.note_pack(pack, opened.await)?);
        let indexes = &mut self.learned().indexes;
        if indexes.len() >= KEPT_INDEXES {
            indexes.clear();
        }
        indexes.insert(pack.last(), reader.clone());
        Ok(reader)
    }

    /// Remembers the loss of a pack, so that its objects are looked for under their own names.
    pub(super) fn note_pack<T>(
        &self,
        pack: &Pack,
        read: Result<T, ChainError>,
    ) -> Result<T, ChainError> {
        if let Some(condition) = read.as_ref().err().and_then(|error| error.condition(&pack.name)) {
            self.lose_pack(pack, condition.fault().unwrap_or_default().to_owned());
            self.access.store().damage().note(&pack.name, condition);
        }
        read
    }

    /// One object with its records.
    pub(super) async fn read_records(&self, place: Place) -> Result<Object, ChainError> {
        if let Some(pack) = self.pack_of(place) {
            let read = async {
                let reader = self.open_pack(pack).await?;
                Ok((reader.object(place.1), reader.records(place.1..place.1 + 1).await?))
            };
            match self.note_pack(pack, read.await) {
                Err(error) if error.is_lost_or_unavailable() => {}
                read => return read,
            }
        }
        let object = self.read(place).await?;
        let records = self.note(place, self.access.log_records(&object).await)?;
        Ok((object, records))
    }

    /// The objects of a route in order. Their records are left out unless asked for.
    pub(super) fn read_route(&self, route: &Route, with_records: bool) -> Objects {
        let legs = route.legs.iter();
        let stretches =
            Vec::from_iter(legs.flat_map(|leg| self.stretches(leg.epoch, leg.numbers.clone())));
        // Objects of their own are read ahead across epochs.
        let groups = stretches.chunk_by(|a, b| a.pack.is_none() && b.pack.is_none());
        let (groups, log) = (Vec::from_iter(groups.map(<[Stretch]>::to_vec)), self.clone());
        let open = move |group: Vec<Stretch>| {
            let log = log.clone();
            spawn(async move {
                Ok::<_, ChainError>(match &group[0].pack {
                    Some(pack) => {
                        let reader = log.open_pack(pack).await?;
                        log.read_packed(reader, group[0].numbers.clone(), with_records)
                    }
                    None => log.read_unpacked(group, with_records),
                })
            })
        };
        stream::iter(groups).map(open).buffered(PACKS_AHEAD).try_flatten().boxed()
    }

    fn read_unpacked(&self, group: Vec<Stretch>, with_records: bool) -> Objects {
        self.request_bundles(group.iter().flat_map(Stretch::bundles));
        let places =
            group.into_iter().flat_map(|own| own.numbers.map(move |number| (own.epoch, number)));
        match with_records {
            true => self.records_ahead(places),
            false => self.read_ahead(places).map(|(_, read)| Ok((read?, Vec::new()))).boxed(),
        }
    }

    /// The records are read when the first object is asked for, since they take much memory.
    fn read_packed(
        &self,
        reader: Arc<PackReader>,
        numbers: Range<u64>,
        with_records: bool,
    ) -> Objects {
        let log = self.clone();
        let read = async move {
            let records = match with_records {
                true => log.note_pack(reader.pack(), reader.records(numbers.clone()).await)?,
                false => Vec::new(),
            };
            let mut taken = 0;
            let objects = numbers.map(move |number| {
                let object = reader.object(number);
                let own = take_through(&records[taken..], object.through());
                taken += own.len();
                Ok((object, own))
            });
            Ok::<_, ChainError>(stream::iter(objects))
        };
        stream::once(read).try_flatten().boxed()
    }
}
