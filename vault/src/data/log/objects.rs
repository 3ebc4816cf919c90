//! Reads log objects: single ones, many ahead of their consumer, and few to find a revision.

use super::Place;
use super::cache::Cache;
use super::listing::{Listing, Run};
use crate::chain::access::{Access, AccessError};
use crate::chain::{Chain, ChainError};
use crate::format::{
    Header, MAX_LOG_BYTES, ObjectName, OpenedLog, OwnedRecord, has_sound_trailer, open_log,
};
use crate::proto::{LogObject, LogPosition, ObjectKind};
use crate::store::{Store, StoreError};
use bytes::Bytes;
use futures::future::{RemoteHandle, try_join_all};
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// How often an object is read before it counts as damaged in the store and not on the way.
const READS: usize = 3;
/// How much is requested ahead of the consumer.
const AHEAD_BYTES: u64 = 16 << 20;
/// Each request to a remote store takes a connection.
const AHEAD_REQUESTS: usize = 128;
/// Objects that one step of a search asks a remote store for.
const SEARCH_WIDTH: usize = 12;
/// Above this number, summaries are read again instead of being remembered.
const SUMMARIES: usize = 8192;

/// The log in one store, as it was listed. Clones share what has been read.
#[derive(Clone)]
pub struct Log {
    pub(super) access: Arc<Access>,
    listing: Arc<Listing>,
    learned: Arc<Mutex<Learned>>,
    cache: Option<Arc<Mutex<Cache>>>,
    /// How many objects a reader asks for before it has consumed any.
    pub(super) first_requests: usize,
}

#[derive(Default)]
pub(super) struct Learned {
    summaries: BTreeMap<Place, Arc<LogSummary>>,
    /// Objects that are listed but cannot be read, with the reason.
    pub(super) damaged: BTreeMap<Place, String>,
    /// The digest of each snapshot's last record, by the snapshot's number.
    pub(super) snapshots: BTreeMap<u64, Bytes>,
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

/// Where a lineage's log ends.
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
    /// Lists the log. Without one, the store is not asked.
    #[crate::boxed]
    pub async fn list(chain: &Chain) -> Result<Log, ChainError> {
        let (access, listing) = (chain.access().clone(), Listing::of(chain).await?.into());
        Ok(Log { access, listing, learned: Arc::default(), cache: None, first_requests: 8 })
    }

    /// Makes it keep what it fetches from a remote store.
    #[must_use]
    pub fn caching(self) -> Log {
        Log { cache: self.is_remote().then(Arc::default), ..self }
    }

    /// Takes over what an earlier listing has read of objects that are still there.
    #[must_use]
    pub fn knowing(self, earlier: &Log) -> Log {
        let mut summaries = earlier.learned().summaries.clone();
        summaries.retain(|place, summary| self.size(*place) == Some(summary.size_bytes));
        let snapshots =
            earlier.learned().snapshots.iter().next_back().map(|(n, d)| (*n, d.clone()));
        *self.learned() =
            Learned { summaries, snapshots: snapshots.into_iter().collect(), ..Learned::default() };
        self
    }

    /// Reads these objects, so that routes avoid those that are damaged. No listing shows that.
    pub(crate) async fn reread(&self, names: &[String]) -> Result<(), ChainError> {
        let listed = names
            .iter()
            .filter_map(|name| self.access.names().parse_log(name))
            .filter(|place| self.size(*place).is_some());
        let mut reads = self.read_ahead(Vec::from_iter(listed).into_iter());
        while let Some((_, read)) = reads.next().await {
            read.err().filter(|error| !error.is_loss()).map_or(Ok(()), Err)?;
        }
        Ok(())
    }

    /// The objects that reading has shown to be lost or damaged, oldest first, with the reason.
    pub fn damaged(&self) -> BTreeMap<Place, String> {
        self.learned().damaged.clone()
    }

    /// All epochs, oldest first.
    pub fn runs(&self) -> &[Run] {
        &self.listing.runs
    }

    /// The number of its objects.
    pub fn objects(&self) -> usize {
        self.runs().iter().map(|run| run.sizes.len()).sum()
    }

    /// Their bytes.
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

    /// The epochs of a lineage, newest first.
    pub(super) fn runs_of<'a>(&'a self, lineage: &'a [u8]) -> impl Iterator<Item = &'a Run> {
        self.runs().iter().rev().filter(move |run| run.listed.lineage_id == lineage)
    }

    pub(super) fn learned(&self) -> MutexGuard<'_, Learned> {
        lock(&self.learned)
    }

    fn is_remote(&self) -> bool {
        self.access.store().local_file("").is_none()
    }

    /// The length of an object; `None`: the store lacks it.
    pub fn size(&self, (epoch, number): Place) -> Option<u64> {
        self.run(epoch)?.sizes.get(&number).copied()
    }

    fn run(&self, epoch: u64) -> Option<&Run> {
        self.runs().binary_search_by_key(&epoch, Run::epoch).ok().map(|at| &self.runs()[at])
    }

    /// Says so if an epoch whose commit is lost has revisions of `lineage` above `revision`.
    pub(crate) fn unlisted_after(&self, lineage: &[u8], revision: i64) -> Option<String> {
        let end = self.listing.unlisted_end.as_ref()?;
        let (epoch, through) = (end.epoch, end.through_revision);
        (end.lineage_id == lineage && through > revision).then(|| {
            format!(
                "epoch {epoch} of the log goes on to revision {through}, but the commit that began \
                 it is missing"
            )
        })
    }

    /// Why an object cannot be read, as far as that is known.
    pub(super) fn fault(&self, place: Place) -> Option<String> {
        let name = || self.access.names().log(place.0, place.1);
        match self.size(place) {
            None => Some(format!("{} is missing", name())),
            Some(0) => Some(format!("{} is empty", name())),
            Some(_) if self.run(place.0).is_some_and(|run| run.lacks_seed) => {
                Some(format!("the wrapped keys of {} are missing", name()))
            }
            Some(_) => self.learned().damaged.get(&place).cloned(),
        }
    }

    /// Remembers the loss of an object, so that later routes avoid it.
    pub(super) fn note<T>(
        &self,
        place: Place,
        read: Result<T, ChainError>,
    ) -> Result<T, ChainError> {
        if let Err(error) = &read
            && error.is_loss()
        {
            let mut learned = self.learned();
            learned.summaries.remove(&place);
            learned.damaged.insert(place, error.to_string());
        }
        read
    }

    pub(super) async fn read(&self, place: Place) -> Result<OpenedLog, ChainError> {
        if let Some(bytes) = self.cache.as_ref().and_then(|cache| lock(cache).get(place))
            && let Ok(log) = self.access.open_log(place, bytes).await
        {
            return Ok(log);
        }
        let log = self.note(place, self.access.read_log(place.0, place.1).await)?;
        if let Some(cache) = &self.cache {
            lock(cache).put(place, log.bytes());
        }
        Ok(log)
    }

    /// The objects at these places, in this order, each with its place.
    pub(crate) fn read_ahead(
        &self,
        places: impl Iterator<Item = Place> + Send + 'static,
    ) -> BoxStream<'static, (Place, Result<OpenedLog, ChainError>)> {
        type Request = (Place, RemoteHandle<Result<OpenedLog, ChainError>>);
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
                    let reader = log.clone();
                    bytes += log.size(place).unwrap_or(0);
                    ahead.push_back((place, spawn(async move { reader.read(place).await })));
                }
                let (place, request) = ahead.pop_front()?;
                bytes -= log.size(place).unwrap_or(0);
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
    pub(super) async fn summary(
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
            Err(error) if error.is_loss() => return Ok(None),
            read => Arc::new(LogSummary::of(read?)),
        };
        let summaries = &mut self.learned().summaries;
        if summaries.len() >= SUMMARIES {
            summaries.clear();
        }
        summaries.insert(place, summary.clone());
        Ok(Some(summary))
    }

    /// The last of these objects that is neither lost nor damaged.
    pub(crate) async fn last_readable(
        &self,
        run: &Run,
        numbers: Range<u64>,
    ) -> Result<Option<Arc<LogSummary>>, ChainError> {
        for (number, _) in run.sizes.range(numbers).rev() {
            if let Some(last) = self.summary((run.epoch(), *number)).await? {
                return Ok(Some(last));
            }
        }
        Ok(None)
    }

    /// The first readable one of these objects for which `holds` is true. It must be true for all
    /// later ones too.
    pub(crate) async fn first_where(
        &self,
        run: &Run,
        numbers: Range<u64>,
        holds: &(dyn Fn(&LogSummary) -> bool + Sync),
    ) -> Result<Option<Arc<LogSummary>>, ChainError> {
        let (epoch, width) = (run.epoch(), if self.is_remote() { SEARCH_WIDTH } else { 2 });
        let mut left: Vec<u64> = run.sizes.range(numbers.clone()).map(|(at, _)| *at).collect();
        let range = (epoch, numbers.start)..(epoch, numbers.end);
        let mut probed: Vec<_> =
            self.learned().summaries.range(range).map(|(_, known)| known.clone()).collect();
        let mut found: Option<Arc<LogSummary>> = None;
        loop {
            let at = probed.partition_point(|summary| !holds(summary));
            let after = at.checked_sub(1).map_or(0, |before| probed[before].number());
            found = probed.get(at).cloned().or(found);
            let before = found.as_ref().map_or(u64::MAX, |found| found.number());
            left.retain(|number| (after + 1..before).contains(number));
            left.retain(|number| self.fault((epoch, *number)).is_none());
            if left.is_empty() {
                return Ok(found);
            }
            // The first one is among them, since an epoch often begins with what is looked for.
            let probes = left.iter().step_by(left.len().div_ceil(width));
            let reads: Vec<_> = probes.map(|number| self.summary((epoch, *number))).collect();
            probed = try_join_all(reads).await?.into_iter().flatten().collect();
        }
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

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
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
    /// Reads and opens a log object. Needs only the index seed.
    #[crate::boxed]
    pub async fn read_log(&self, epoch: u64, number: u64) -> Result<OpenedLog, ChainError> {
        let name = self.names().log(epoch, number);
        for _ in 0..READS {
            let bytes = self.store().get(&name, MAX_LOG_BYTES).await?;
            match self.open_log((epoch, number), bytes.clone()).await {
                Err(_) if !has_sound_trailer(&bytes) => {}
                opened => return opened,
            }
        }
        let detail = "its SHA-256 does not match its trailer".to_owned();
        Err(ChainError::Damaged { name, detail })
    }

    async fn open_log(&self, place: Place, bytes: Bytes) -> Result<OpenedLog, ChainError> {
        let header = Header::parse(&bytes, ObjectName { kind: ObjectKind::Log, id: None });
        self.ensure_listed_seed(header.map_err(AccessError::from)?.index_seed).await?;
        let expected = self.expected(ObjectKind::Log, None);
        Ok(open_log(bytes, &expected, place, &self.keyring()).map_err(AccessError::from)?)
    }

    /// The records of a log object.
    pub async fn log_records(&self, log: &OpenedLog) -> Result<Vec<OwnedRecord>, ChainError> {
        if let Some(seed) = log.object.header.data_seed {
            self.ensure_listed_seed(seed).await?;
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
