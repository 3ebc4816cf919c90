//! Reads log objects: single ones, and many ahead of their consumer.

use super::Place;
use super::bundles::Bundles;
use super::cache::{Cache, Key};
use super::listing::{Listing, Run};
use super::packed::PackReader;
use super::packs::{Pack, Packs};
use super::search::Mark;
use crate::chain::access::{Access, AccessError};
use crate::chain::{Chain, ChainError};
use crate::format::{
    Header, MAX_LOG_BYTES, ObjectName, OpenedLog, OwnedRecord, has_sound_trailer, open_log,
};
use crate::proto::{LogObject, LogPosition, ObjectKind};
use crate::store::{Condition, Store, StoreError};
use bytes::Bytes;
use futures::future::RemoteHandle;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// How often an object is read before it counts as damaged in the store and not on the way.
pub(super) const READS: usize = 3;
/// How much is requested ahead of the consumer.
const AHEAD_BYTES: u64 = 16 << 20;
/// Each request to a remote store takes a connection.
const AHEAD_REQUESTS: usize = 128;
/// Above this number, summaries are read again instead of being remembered.
const SUMMARIES: usize = 8192;

/// The log in one store, as it was listed. Clones share what has been read.
#[derive(Clone)]
pub struct Log {
    pub(super) access: Arc<Access>,
    listing: Arc<Listing>,
    learned: Arc<Mutex<Learned>>,
    cache: Option<Arc<Mutex<Cache>>>,
    /// Whether the store may have bundles that count: a view of its past has none.
    has_bundles: bool,
    /// `None`: it reads the objects themselves, as checks and drills must.
    pub(super) bundles: Option<Arc<Mutex<Bundles>>>,
    /// How many objects a reader asks for before it has consumed any.
    pub(super) first_requests: usize,
}

#[derive(Default)]
pub(super) struct Learned {
    pub(super) summaries: BTreeMap<Place, Arc<LogSummary>>,
    /// The pages that were listed later, by epoch and index.
    pub(super) pages: BTreeSet<(u64, u64)>,
    /// The lengths of their objects.
    pub(super) sizes: BTreeMap<Place, u64>,
    /// Objects that cannot be read, although the first listing does not show that, with the reason.
    pub(super) damaged: BTreeMap<Place, String>,
    /// The same for packs, by name.
    pub(super) lost_packs: BTreeMap<String, String>,
    /// The packs that were opened last, by their last place.
    pub(super) indexes: BTreeMap<Place, Arc<PackReader>>,
    /// The digest of each snapshot's last record, by the snapshot's number.
    pub(super) snapshots: BTreeMap<u64, Bytes>,
}

impl Learned {
    /// Forgets what was read of an object that has another length by now.
    pub(super) fn forget_other_summary(&mut self, place: Place, size: Option<u64>) {
        if self.summaries.get(&place).is_some_and(|known| Some(known.size_bytes) != size) {
            self.summaries.remove(&place);
        }
    }
}

/// A log object without its records, times, leases and key index.
#[derive(Debug, Clone, PartialEq)]
pub struct LogSummary {
    /// Its position.
    pub position: LogPosition,
    /// The rest of its message.
    pub message: LogObject,
    size_bytes: u64,
}

/// Where a timeline's log ends.
#[derive(Debug, Clone)]
pub struct LogEnd {
    /// Its last readable object.
    pub last: Arc<LogSummary>,
    /// Its last records, oldest first and without a gap; none if it ends with a gap.
    pub records: Vec<OwnedRecord>,
}

impl LogSummary {
    /// Its last revision.
    pub fn through(&self) -> i64 {
        self.position.through_revision
    }

    pub(super) fn mark(&self) -> Mark {
        let LogObject { sealed_ms, unbroken_after, .. } = self.message;
        Mark { through: self.through(), sealed_ms, unbroken_after }
    }

    pub(crate) fn number(&self) -> u64 {
        self.position.number
    }

    fn of(log: OpenedLog) -> LogSummary {
        let size_bytes = log.size_bytes();
        let message = LogObject {
            time_deltas_ms: Vec::new(),
            used_leases: Vec::new(),
            lease_list: None,
            key_index: Bytes::new(),
            ..log.message
        };
        LogSummary { position: log.position, message, size_bytes }
    }
}

impl Log {
    pub(super) fn new(chain: &Chain, listing: Listing) -> Log {
        let (access, listing) = (chain.access().clone(), listing.into());
        let has_bundles = chain.head().packs_log && access.store().past_ms().is_none();
        let (learned, cache, bundles) = (Arc::default(), None, None);
        Log { access, listing, learned, cache, has_bundles, bundles, first_requests: 8 }
    }

    /// For a command that reads objects several times. It hashes each of them once, and keeps what
    /// it fetches from a remote store. See also [`Store::keeping_small_objects`].
    #[must_use]
    pub fn caching(self) -> Log {
        let log = Log { cache: Some(Arc::default()), ..self };
        if log.access.store().keeps_small_objects() { log.with_bundles() } else { log }
    }

    /// Takes small objects from their bundles, as a restore does.
    #[must_use]
    pub fn with_bundles(self) -> Log {
        Log { bundles: (self.has_bundles && self.is_remote()).then(Arc::default), ..self }
    }

    /// Takes over what an earlier listing has read of objects that are still there.
    #[must_use]
    pub fn knowing(self, earlier: &Log) -> Log {
        let mut summaries = earlier.learned().summaries.clone();
        summaries.retain(|place, summary| {
            self.is_early(*place) || self.size(*place) == Some(summary.size_bytes)
        });
        let snapshots =
            earlier.learned().snapshots.iter().next_back().map(|(n, d)| (*n, d.clone()));
        let damaged = self.damaged();
        let snapshots = snapshots.into_iter().collect();
        *self.learned() = Learned { summaries, snapshots, damaged, ..Learned::default() };
        if earlier.cache.is_some() { self.caching() } else { self }
    }

    /// Reads the `wanted` ones of the log objects and packs that the account of damage doubts, so
    /// that routes avoid those that are damaged. No listing shows that.
    #[crate::boxed]
    pub(crate) async fn verify_doubted(
        &self,
        wanted: &(dyn Fn(Place) -> bool + Sync),
    ) -> Result<(), ChainError> {
        let damage = self.access.store().damage();
        let doubted = damage.doubted();
        for pack in self.packs().iter().filter(|pack| doubted.contains(&pack.name)) {
            let epoch = pack.range.epoch;
            if pack.numbers().any(|number| wanted((epoch, number)))
                && !self.verify_pack(pack).await?
            {
                self.list_part(epoch, pack.numbers()).await?;
            }
        }
        let names = self.access.names();
        let mut places = Vec::from_iter(doubted.iter().filter_map(|name| names.parse_log(name)));
        places.retain(|place| self.is_early(*place) || self.size(*place).is_some());
        places.retain(|place| wanted(*place) && self.pack_of(*place).is_none());
        let mut reads = self.read_ahead(places.into_iter());
        while let Some(((epoch, number), read)) = reads.next().await {
            match read {
                Ok(_) => damage.note(&names.log(epoch, number), Condition::Readable),
                Err(error) if error.is_lost_or_unavailable() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Whether the store returns a pack with the digest that the chain names. If not, readers do
    /// without it.
    pub(crate) async fn verify_pack(&self, pack: &Pack) -> Result<bool, ChainError> {
        let condition = self.access.store().verify(&pack.name, &pack.object.sha256).await?;
        if let Some(reason) = condition.fault() {
            self.lose_pack(pack, reason.to_owned());
        }
        Ok(condition == Condition::Readable)
    }

    /// The objects that reading has shown to be lost or damaged, oldest first, with the reason.
    pub fn damaged(&self) -> BTreeMap<Place, String> {
        self.learned().damaged.clone()
    }

    /// The same for packs, by name.
    pub fn lost_packs(&self) -> BTreeMap<String, String> {
        self.learned().lost_packs.clone()
    }

    /// The packs, as the chain names them.
    pub fn packs(&self) -> &Packs {
        &self.listing.packs
    }

    pub(super) fn cache(&self) -> Option<Arc<Mutex<Cache>>> {
        self.cache.clone().filter(|_| self.is_remote())
    }

    /// All epochs, oldest first.
    pub fn runs(&self) -> &[Run] {
        &self.listing.runs
    }

    /// The number of its objects that are not packed.
    pub fn objects(&self) -> usize {
        self.runs().iter().map(Run::objects).sum()
    }

    /// Their bytes; see [`Run::bytes`].
    pub fn bytes(&self) -> u64 {
        self.runs().iter().map(Run::bytes).sum()
    }

    /// The last readable object of the newest epoch that has one.
    #[crate::boxed]
    pub async fn newest(&self) -> Result<Option<Arc<LogSummary>>, ChainError> {
        for run in self.runs().iter().rev() {
            if let Some(last) = self.last_readable(run, run.numbers.clone()).await? {
                return Ok(Some(last));
            }
        }
        Ok(None)
    }

    /// The epochs of a timeline, newest first.
    pub(super) fn runs_of<'a>(&'a self, timeline: &'a [u8]) -> impl Iterator<Item = &'a Run> {
        self.runs().iter().rev().filter(move |run| run.listed.timeline_id == timeline)
    }

    pub(super) fn learned(&self) -> MutexGuard<'_, Learned> {
        lock(&self.learned)
    }

    pub(super) fn is_remote(&self) -> bool {
        self.access.store().local_file("").is_none()
    }

    pub(super) fn run(&self, epoch: u64) -> Option<&Run> {
        self.runs().binary_search_by_key(&epoch, Run::epoch).ok().map(|at| &self.runs()[at])
    }

    /// Says so if an epoch whose commit is lost has revisions of `timeline` above `revision`.
    pub(crate) fn unlisted_after(&self, timeline: &[u8], revision: i64) -> Option<String> {
        let end = self.listing.unlisted_end.as_ref()?;
        let (epoch, through) = (end.epoch, end.through_revision);
        (end.timeline_id == timeline && through > revision).then(|| {
            format!(
                "epoch {epoch} of the log goes on to revision {through}, but the commit that began \
                 it is missing"
            )
        })
    }

    /// Remembers the loss of an object, so that later routes avoid it.
    pub(super) fn note<T>(
        &self,
        place: Place,
        read: Result<T, ChainError>,
    ) -> Result<T, ChainError> {
        let Err(error) = &read else { return read };
        let name = self.access.names().log(place.0, place.1);
        if let Some(condition) = error.condition(&name) {
            let mut learned = self.learned();
            learned.summaries.remove(&place);
            learned.damaged.extend(condition.fault().map(|reason| (place, reason.to_owned())));
            // With a pack, the object itself is gone as planned.
            if self.packs().of(place).is_none() {
                self.access.store().damage().note_met(&name, condition);
            }
        }
        read
    }

    pub(super) async fn read(&self, place: Place) -> Result<OpenedLog, ChainError> {
        if let Some(pack) = self.pack_of(place) {
            match self.open_pack(pack).await {
                Err(error) if error.is_lost_or_unavailable() => {}
                reader => return Ok(reader?.object(place.1)),
            }
        }
        if let Some(log) = self.read_again(place).await {
            return Ok(log);
        }
        let bundled = async { self.access.open_log(place, self.bundled(place).await?).await.ok() };
        let read = match bundled.await {
            Some(log) => Ok(log),
            None => self.note(place, self.access.read_log(place.0, place.1).await),
        };
        if read.as_ref().is_err_and(ChainError::is_lost_or_unavailable) {
            // Its neighbours may be lost too.
            self.list_part(place.0, place.1..place.1 + 1).await?;
        }
        // With a pack, the object itself is gone as planned.
        let log = read.map_err(|error| {
            match self.packs().of(place).filter(|_| error.is_lost_or_unavailable()) {
                Some(pack) => ChainError::Damaged {
                    name: pack.name.clone(),
                    detail: "this pack is lost or cannot be read".to_owned(),
                },
                None => error,
            }
        })?;
        if let Some(cache) = &self.cache {
            let mut cache = lock(cache);
            cache.note(place, &log);
            if self.is_remote() {
                cache.put(Key::Object(place), log.bytes());
            }
        }
        Ok(log)
    }

    /// An object that was read before, from the cache or from its file.
    async fn read_again(&self, place: Place) -> Option<OpenedLog> {
        let (cache, access) = (self.cache.as_ref()?, &self.access);
        let verified = lock(cache).verified(place)?;
        let name = access.names().log(place.0, place.1);
        let bytes = match self.is_remote() {
            true => lock(cache).get(Key::Object(place))?,
            false => access.store().get(&name, MAX_LOG_BYTES).await.ok()?,
        };
        verified.reopen(bytes, &access.expected(ObjectKind::Log, None), place, &access.keyring())
    }

    /// The objects at these places, in this order, each with its place.
    pub(crate) fn read_ahead(
        &self,
        places: impl Iterator<Item = Place> + Send + 'static,
    ) -> BoxStream<'static, (Place, Result<OpenedLog, ChainError>)> {
        type Request = (Place, u64, RemoteHandle<Result<OpenedLog, ChainError>>);
        let most = if self.is_remote() { AHEAD_REQUESTS } else { 4 };
        // Many readers stop early, so the number of requests grows with what was consumed.
        let width = self.first_requests.min(most);
        let start = (self.clone(), places.fuse(), VecDeque::<Request>::new(), 0, width);
        futures::stream::unfold(
            start,
            move |(log, mut places, mut ahead, mut bytes, width)| async move {
                while ahead.len() < width
                    && bytes < AHEAD_BYTES
                    && let Some(place) = places.next()
                {
                    // The lengths limit how much is on its way.
                    let listed = match log.is_remote() {
                        true => log.list_part(place.0, place.1..place.1 + 1).await,
                        false => Ok(false),
                    };
                    let size = if listed.is_ok() { log.size(place) } else { Some(AHEAD_BYTES) };
                    let (reader, size) = (log.clone(), size.unwrap_or(0));
                    bytes += size;
                    let request = spawn(async move {
                        listed?;
                        reader.read(place).await
                    });
                    ahead.push_back((place, size, request));
                }
                let (place, size, request) = ahead.pop_front()?;
                bytes -= size;
                Some(((place, request.await), (log, places, ahead, bytes, most.min(width + 7))))
            },
        )
        .boxed()
    }

    /// Like [`Log::read_ahead`], with the records of each object.
    pub(super) fn records_ahead(
        &self,
        places: impl Iterator<Item = Place> + Send + 'static,
    ) -> BoxStream<'static, Result<(OpenedLog, Vec<OwnedRecord>), ChainError>> {
        let log = self.clone();
        let decode = move |(place, read): (Place, Result<OpenedLog, ChainError>)| {
            let log = log.clone();
            spawn(async move {
                let object = read?;
                let records = log.note(place, log.access.log_records(&object).await)?;
                Ok((object, records))
            })
        };
        self.read_ahead(places).map(decode).buffered(3).boxed()
    }

    /// `None`: the object is lost or damaged.
    pub(crate) async fn summary(
        &self,
        place: Place,
    ) -> Result<Option<Arc<LogSummary>>, ChainError> {
        if self.fault(place).is_some() {
            return Ok(None);
        }
        if let Some(known) = self.learned().summaries.get(&place) {
            return Ok(Some(known.clone()));
        }
        let summary = match self.read(place).await {
            Err(error) if error.is_lost_or_unavailable() => return Ok(None),
            read => Arc::new(LogSummary::of(read?)),
        };
        let summaries = &mut self.learned().summaries;
        if summaries.len() >= SUMMARIES {
            summaries.clear();
        }
        summaries.insert(place, summary.clone());
        Ok(Some(summary))
    }
}

/// Runs `work` as a task until it ends or the handle is dropped.
pub(super) fn spawn<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> RemoteHandle<T> {
    let (task, handle) = work.remote_handle();
    tokio::spawn(task);
    handle
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl PartialEq for Log {
    fn eq(&self, other: &Log) -> bool {
        self.listing == other.listing
    }
}

impl std::fmt::Debug for Log {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Log({} epochs, {} objects)", self.runs().len(), self.objects())
    }
}

impl Access {
    /// Reads and opens a log object. Needs only the index key.
    #[crate::boxed]
    pub async fn read_log(&self, epoch: u64, number: u64) -> Result<OpenedLog, ChainError> {
        let name = self.names().log(epoch, number);
        for _ in 0..READS {
            let bytes = self.get_once_ahead(&name, MAX_LOG_BYTES).await?;
            match self.open_log((epoch, number), bytes.clone()).await {
                Err(_) if !has_sound_trailer(&bytes) => {}
                opened => return opened,
            }
        }
        let detail = "its SHA-256 does not match its trailer".to_owned();
        Err(ChainError::Damaged { name, detail })
    }

    /// Opens the bytes of a log object.
    pub async fn open_log(&self, place: Place, bytes: Bytes) -> Result<OpenedLog, ChainError> {
        let header = Header::parse(&bytes, ObjectName { kind: ObjectKind::Log, id: None });
        self.ensure_listed_key(header.map_err(AccessError::from)?.index_key).await?;
        let expected = self.expected(ObjectKind::Log, None);
        Ok(open_log(bytes, &expected, place, &self.keyring()).map_err(AccessError::from)?)
    }

    /// The records of a log object.
    pub async fn log_records(&self, log: &OpenedLog) -> Result<Vec<OwnedRecord>, ChainError> {
        if let Some(key) = log.data_key() {
            self.ensure_listed_key(key).await?;
        }
        Ok(log.records(&self.keyring()).map_err(AccessError::from)?)
    }
}

impl Store {
    /// Reads a log object or a commit; `None`: its trailer shows that it is damaged.
    pub async fn get_sealed(&self, name: &str) -> Result<Option<Bytes>, StoreError> {
        for _ in 0..READS {
            let bytes = self.get(name, MAX_LOG_BYTES).await?;
            if has_sound_trailer(&bytes) {
                return Ok(Some(bytes));
            }
        }
        Ok(None)
    }
}
