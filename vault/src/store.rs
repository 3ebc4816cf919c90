//! Object stores: a local directory, S3, Azure or Google, behind one type with typed errors.
//!
//! An acknowledged write is durable. The local directory syncs files and folders. In object_store
//! 0.14, put, multipart completion and new directories are synced under `with_fsync(true)`; deletes
//! are not, so deleted objects may reappear after a crash. Every call has a time limit. Idempotent
//! calls are repeated with growing, jittered pauses. A create is never repeated here, since only
//! its caller can distinguish its own earlier success from that of another writer. Memory is
//! bounded.

mod address;
mod archive;
mod azure;
pub mod blocking;
mod budget;
pub mod clock;
mod connection;
mod damage;
mod deletions;
pub(crate) mod digest;
mod directory;
pub mod doctor;
mod environment;
mod error;
mod error_response;
#[cfg(feature = "faults")]
pub mod faults;
mod google;
mod http;
mod leftovers;
pub mod locate;
mod lock;
mod log_versions;
mod masked;
mod originals;
pub mod ownership;
mod parts;
mod past;
mod rate_limit;
mod reserve;
mod retry_policy;
mod s3;
mod silence;
mod small_objects;
mod temporary;
mod unavailable;
mod unfinished;
mod upload;
mod versions;

pub use address::{Address, PathContext, Service};
pub use budget::MemoryBudget;
pub use connection::Settings;
pub use damage::{Condition, Damage};
pub(crate) use deletions::Deletions;
pub use environment::Environment;
pub use error::StoreError;
pub(crate) use error::is_bad_medium;
pub use lock::{Lock, LockMode};
pub(crate) use originals::{Usage, distinct};
pub(crate) use reserve::with_reserve;
pub(crate) use small_objects::Fetch;
pub use temporary::TEMPORARY_RESERVE_BYTES;
pub(crate) use unfinished::ABANDONED_MS;
pub use upload::{PART_BYTES, Upload};
pub use versions::ObjectVersion;

use bytes::Bytes;
use connection::Connector;
use error::{classify, classify_read};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{GetOptions, GetResult, MultipartUpload, ObjectStore, ObjectStoreExt, PutMode};
use std::ffi::OsStr;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Semaphore, watch};

/// The objects in one answer to a listing.
pub const PAGE_OBJECTS: usize = 1000;
/// The most objects of one folder that are listed.
pub(crate) const MAX_LISTED: usize = 4_000_000;

/// How many times longer than `call_timeout` a transfer to or from a bucket may go on.
const SLOW_TRANSFER: u32 = 24;

/// How a store is opened, with its time limits and retries.
#[derive(Debug, Clone)]
pub struct StoreOptions {
    /// Create a missing local directory (for `init`; never for a restore).
    pub create: bool,
    /// Maximum number of attempts of an idempotent call.
    pub attempts: u32,
    /// Pause before the second attempt. It doubles each time up to `max_pause`, with jitter.
    pub first_pause: Duration,
    /// Longest pause between two attempts.
    pub max_pause: Duration,
    /// Time limit of one attempt. A bucket has more time, as long as it is not silent.
    pub call_timeout: Duration,
    /// Seed of the jitter; `None`: from the system.
    pub jitter_seed: Option<u64>,
    /// Maximum bytes per second for uploads; `None`: no limit.
    pub upload_bytes_per_second: Option<u64>,
}

impl Default for StoreOptions {
    fn default() -> Self {
        StoreOptions {
            create: false,
            attempts: 5,
            first_pause: Duration::from_millis(200),
            max_pause: Duration::from_secs(10),
            call_timeout: Duration::from_secs(150),
            jitter_seed: None,
            upload_bytes_per_second: None,
        }
    }
}

/// Metadata of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectInfo {
    /// Its name, relative to the store's address.
    pub name: String,
    /// Its length.
    pub size_bytes: u64,
    /// When it was written, by the store's clock, in milliseconds since 1970.
    pub modified_ms: i64,
    /// The version id, if the bucket is versioned.
    pub version: Option<String>,
}

/// An open store. Cheap to clone; clones share the limit on parts that are uploaded at the same
/// time.
#[derive(Clone)]
pub struct Store {
    connector: Arc<Connector>,
    /// `None`: it is no bucket.
    service: Option<Service>,
    past: Option<Arc<past::Past>>,
    small_objects: Option<small_objects::SmallObjects>,
    share: Option<Arc<budget::Share>>,
    prefix: Path,
    directory: Option<PathBuf>,
    is_temporary: bool,
    address: Arc<str>,
    options: Arc<StoreOptions>,
    parts: Arc<Semaphore>,
    retry_policy: Arc<retry_policy::RetryPolicy>,
    rate_limit: Arc<rate_limit::RateLimit>,
    read: Arc<AtomicU64>,
    damage: Arc<Damage>,
    refuses_conditions: Arc<AtomicBool>,
    /// Number of abandoned uploads that are being aborted at the store.
    aborting: watch::Sender<usize>,
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Store").field("address", &self.address).finish_non_exhaustive()
    }
}

impl Store {
    /// Opens the store at `address`, as given on a command line: a path, `file:///path`, or
    /// `s3://bucket/prefix` with the credentials and the endpoint from the environment
    /// (AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_SESSION_TOKEN, AWS_REGION, AWS_ENDPOINT_URL)
    /// or from ~/.aws.
    pub fn open(address: &str, options: StoreOptions) -> Result<Store, StoreError> {
        let address = locate::from_argument(OsStr::new(address))?;
        Store::at(&address, &Environment::of_process(), options)
    }

    /// Opens the store at `address`.
    pub fn at(
        address: &Address,
        environment: &Environment,
        options: StoreOptions,
    ) -> Result<Store, StoreError> {
        let environment = environment.clone();
        Store::following(address, Box::new(move || environment.clone()), options)
    }

    /// Opens the store at `address`, and uses new credentials as soon as `settings` gives them.
    pub fn following(
        address: &Address,
        settings: Settings,
        options: StoreOptions,
    ) -> Result<Store, StoreError> {
        match address {
            Address::Local(path) => {
                let path = locate::directory(path, options.create)?;
                let inner = directory::Directory::open(&path, options.create)
                    .map_err(|error| StoreError::Configuration { detail: error::brief(&error) })?;
                let store = Store::with_backend(Arc::new(inner), &address.to_string(), options);
                Ok(Store { directory: Some(path), ..store })
            }
            Address::Bucket { service, bucket, prefix } => {
                let wrong = |error: object_store::path::Error| error.to_string();
                let prefix = Path::parse(prefix).map_err(wrong);
                let prefix = prefix.map_err(|detail| StoreError::Configuration { detail })?;
                let connector = Connector::open(*service, bucket, settings)?;
                let store = Store::new(connector, &address.to_string(), options);
                Ok(Store { prefix, service: Some(*service), ..store })
            }
        }
    }

    /// The store at `address`, which must lie below this one. In a bucket, both share their
    /// connections.
    pub fn below(&self, address: &Address) -> Result<Store, StoreError> {
        let Address::Bucket { prefix, .. } = address else {
            return Store::at(address, &Environment::default(), (*self.options).clone());
        };
        let prefix = Path::parse(prefix)
            .map_err(|error| StoreError::Configuration { detail: error.to_string() })?;
        let address = address.to_string().into();
        Ok(Store {
            prefix,
            address,
            small_objects: None,
            read: Arc::default(),
            damage: Arc::default(),
            ..self.clone()
        })
    }

    /// The same store and connections, with an empty account of damage.
    pub(crate) fn with_own_account(&self) -> Store {
        Store { damage: Arc::default(), ..self.clone() }
    }

    /// A store with any back end, called `address` in messages. For tests and fault injection.
    pub fn with_backend(
        inner: Arc<dyn ObjectStore>,
        address: &str,
        options: StoreOptions,
    ) -> Store {
        Store::new(Connector::fixed(inner), address, options)
    }

    /// An empty store in a file without a name in `directory`, called `address` in messages. It
    /// ends with its last clone, or with the process.
    pub fn temporary(directory: &std::path::Path, address: &str) -> std::io::Result<Store> {
        let inner = Arc::new(temporary::Temporary::create(directory)?);
        let store = Store::with_backend(inner, address, StoreOptions::default());
        Ok(Store { is_temporary: true, ..store })
    }

    /// Whether it is from [`Store::temporary`]. Then its vault holds an imported snapshot file.
    pub fn is_temporary(&self) -> bool {
        self.is_temporary
    }

    fn new(connector: Connector, address: &str, options: StoreOptions) -> Store {
        let rate_limit = Arc::new(rate_limit::RateLimit::new(options.upload_bytes_per_second));
        Store {
            connector: Arc::new(connector),
            service: None,
            past: None,
            small_objects: None,
            share: None,
            prefix: Path::default(),
            directory: None,
            is_temporary: false,
            address: address.into(),
            retry_policy: Arc::new(retry_policy::RetryPolicy::new(&options)),
            options: Arc::new(options),
            parts: Arc::new(Semaphore::new(2)),
            rate_limit,
            read: Arc::default(),
            damage: Arc::default(),
            refuses_conditions: Arc::default(),
            aborting: watch::Sender::new(0),
        }
    }

    /// The address, safe to print.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Whether a retention policy can forbid replacing an object here. S3 adds a version instead.
    pub(crate) fn may_refuse_overwrites(&self) -> bool {
        matches!(self.service, Some(Service::Azure | Service::Google))
    }

    /// Bytes of objects read so far, by this store and its clones.
    pub fn read_bytes(&self) -> u64 {
        self.read.load(Ordering::Relaxed)
    }

    /// Counts bytes that a reader read directly from an object's file.
    pub(crate) fn count_read(&self, bytes: usize) {
        self.read.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// The file of object `name`, if the store is a local directory, so that readers can read it
    /// directly.
    pub fn local_file(&self, name: &str) -> Option<PathBuf> {
        self.directory.as_ref().map(|directory| directory.join(name))
    }

    /// Creates `name` if it does not exist. This is attempted only once; after any error, the
    /// caller must read the object to see whether it was created.
    ///
    /// # Errors
    /// `AlreadyExists`: the name is taken, possibly by a concurrent create or by an earlier attempt
    /// of this process. `Unreachable`: the create may or may not have taken effect.
    #[crate::boxed]
    pub async fn put_if_absent(&self, name: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.check_writable(name)?;
        let (path, connection) = (self.path(name), self.connector.get());
        let call = connection.put(&path, bytes.into(), PutMode::Create);
        match self.with_timeout(name, call).await {
            // A store may look at its retention policy before it looks at the condition.
            Err(StoreError::Retained { name, .. }) => Err(StoreError::AlreadyExists { name }),
            answer => answer,
        }
    }

    /// Like [`Store::put_if_absent`], for a name that has no other writer. In a store that refuses
    /// the condition, it looks first.
    #[crate::boxed]
    pub async fn put_new(&self, name: &str, bytes: Bytes) -> Result<(), StoreError> {
        if !self.refuses_conditions.load(Ordering::Relaxed) {
            match self.put_if_absent(name, bytes.clone()).await {
                Err(StoreError::Unsupported { .. }) => {}
                answer => return answer,
            }
        }
        if self.exists(name).await? {
            return Err(StoreError::AlreadyExists { name: self.full(name) });
        }
        self.put(name, bytes).await?;
        self.refuses_conditions.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Writes `name` and replaces an existing object. Repeated after temporary errors.
    #[crate::boxed]
    pub async fn put(&self, name: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.check_writable(name)?;
        let (path, connection) = (self.path(name), self.connector.get());
        self.rate_limit.wait(bytes.len()).await;
        self.retry(name, || connection.put(&path, bytes.clone().into(), PutMode::Overwrite)).await
    }

    /// Begins an upload of unknown length to `name`, in parts of 8 MiB. All uploads of this store
    /// together send at most two parts at a time.
    pub fn upload(&self, name: &str) -> Upload {
        Upload::new(self.clone(), name)
    }

    /// Reads the whole of `name`. Fails if it is longer than `max_bytes`.
    #[crate::boxed]
    pub async fn get(&self, name: &str, max_bytes: u64) -> Result<Bytes, StoreError> {
        if let Some(kept) = self.kept(name).filter(|kept| kept.len() as u64 <= max_bytes) {
            return Ok(kept);
        }
        self.retry_call(name, || async {
            let answer = self.begin_reading(name, None).await?;
            let size = answer.meta.size;
            if size > max_bytes {
                let detail = format!("{size} bytes, expected at most {max_bytes}");
                return Err(StoreError::Size { name: self.full(name), detail });
            }
            let bytes =
                answer.bytes().await.map_err(|error| classify_read(&self.full(name), &error))?;
            if bytes.len() as u64 != size {
                let detail = format!("the response ended after {} of {size} bytes", bytes.len());
                return Err(StoreError::Unreachable { name: self.full(name), detail });
            }
            self.count_read(bytes.len());
            Ok(bytes)
        })
        .await
    }

    /// Reads the bytes `range` of `name`. Fails if they are not all there.
    #[crate::boxed]
    pub async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        if let (Some(kept), Ok(start), Ok(end)) =
            (self.kept(name), usize::try_from(range.start), usize::try_from(range.end))
            && let Some(part) = kept.get(start..end)
        {
            return Ok(kept.slice_ref(part));
        }
        let wanted = range.end.saturating_sub(range.start);
        self.retry_call(name, || async {
            let answer = self.begin_reading(name, Some(range.clone())).await?.bytes().await;
            let bytes = answer.map_err(|error| classify_read(&self.full(name), &error))?;
            if bytes.len() as u64 != wanted {
                let detail = format!("got {} of {wanted} bytes for range {range:?}", bytes.len());
                return Err(StoreError::Size { name: self.full(name), detail });
            }
            self.count_read(bytes.len());
            Ok(bytes)
        })
        .await
    }

    async fn begin_reading(
        &self,
        name: &str,
        range: Option<Range<u64>>,
    ) -> Result<GetResult, StoreError> {
        let version = self.in_past(name).await?.and_then(|info| info.version);
        let options = GetOptions { version, range: range.map(Into::into), ..GetOptions::default() };
        self.request(name, options).await
    }

    /// Size and time of `name`.
    #[crate::boxed]
    pub async fn head(&self, name: &str) -> Result<ObjectInfo, StoreError> {
        if let Some(info) = self.in_past(name).await? {
            return Ok(info);
        }
        let head = || self.request(name, GetOptions { head: true, ..GetOptions::default() });
        let meta = self.retry_call(name, head).await?.meta;
        // Google numbers the generations of an object whether it keeps the old ones or not.
        let version = meta.version.clone().filter(|_| self.service != Some(Service::Google));
        Ok(ObjectInfo { version, ..info(name.to_owned(), &meta) })
    }

    /// The ETag of `name`, which changes when it is replaced. A directory has none, because its
    /// files cost nothing to read again.
    #[crate::boxed]
    pub(crate) async fn etag(&self, name: &str) -> Result<Option<String>, StoreError> {
        if self.directory.is_some() || self.past.is_some() {
            return Ok(None);
        }
        let (path, objects) = (self.path(name), self.objects());
        let meta = self.retry(name, || objects.head(&path)).await?;
        // A gateway keeps the ETag of a file that was changed behind its back.
        Ok(meta.e_tag.map(|etag| format!("{etag} {} {}", meta.size, meta.last_modified)))
    }

    /// Whether `name` exists.
    pub async fn exists(&self, name: &str) -> Result<bool, StoreError> {
        match self.head(name).await {
            Ok(_) => Ok(true),
            Err(StoreError::NotFound { .. }) => Ok(false),
            Err(error) if error.is_unavailable() => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Lists all objects below the folder `prefix`, in the order of the store, after the name
    /// `start_after` if it is given. Ends at the first error.
    pub fn list(
        &self,
        prefix: &str,
        start_after: Option<&str>,
    ) -> BoxStream<'static, Result<ObjectInfo, StoreError>> {
        if let Some(past) = &self.past {
            return self.list_past(past, prefix, start_after);
        }
        let folder = self.path(prefix);
        let stream = match start_after {
            Some(name) => self.objects().list_with_offset(Some(&folder), &self.path(name)),
            None => self.objects().list(Some(&folder)),
        };
        let (prefix, root) = (self.full(prefix), self.prefix.clone());
        // Not every server with Azure's interface can begin a listing in the middle.
        let skipped = start_after
            .filter(|_| self.service == Some(Service::Azure))
            .map(|name| self.path(name));
        stream
            .try_filter(move |meta| std::future::ready(Some(&meta.location) > skipped.as_ref()))
            .map(move |item| match item {
                Ok(meta) => Ok(info(below(&root, &meta.location), &meta)),
                Err(error) => Err(classify(&prefix, &error).of_listing()),
            })
            .boxed()
    }

    /// Lists all objects below `prefix`, sorted by name. After a temporary error the whole listing
    /// is repeated.
    ///
    /// # Errors
    /// `Size` if there are more than `limit`.
    pub async fn list_all(
        &self,
        prefix: &str,
        limit: usize,
    ) -> Result<Vec<ObjectInfo>, StoreError> {
        self.list_after(prefix, None, limit).await
    }

    /// Like [`Store::list_all`], but only the names after `start_after`.
    #[crate::boxed]
    pub async fn list_after(
        &self,
        prefix: &str,
        start_after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<ObjectInfo>, StoreError> {
        self.retry_call(prefix, || async {
            let mut found = Vec::new();
            let mut stream = self.list(prefix, start_after);
            while let Some(item) = stream.next().await {
                found.push(item?);
                if found.len() > limit {
                    let detail = format!("more than {limit} objects");
                    return Err(StoreError::Size { name: self.full(prefix), detail });
                }
            }
            found.sort_by(|a, b| a.name.cmp(&b.name));
            Ok(found)
        })
        .await
    }

    /// The first objects after `start_after`, at most [`PAGE_OBJECTS`], with one request. `None`:
    /// this kind of store lists in no order, or cannot begin in the middle.
    #[crate::boxed]
    pub async fn list_page(
        &self,
        prefix: &str,
        start_after: Option<&str>,
    ) -> Result<Option<Vec<ObjectInfo>>, StoreError> {
        if self.page_objects() != PAGE_OBJECTS {
            return Ok(None);
        }
        let bounds = (start_after.unwrap_or_default(), "\u{10ffff}");
        self.list_between(prefix, bounds, PAGE_OBJECTS).await.map(Some)
    }

    /// The first `most` objects whose names are above `start_after` and at most `last`, sorted. A
    /// store that lists in order is read no further than that.
    #[crate::boxed]
    pub(crate) async fn list_between(
        &self,
        prefix: &str,
        (start_after, last): (&str, &str),
        most: usize,
    ) -> Result<Vec<ObjectInfo>, StoreError> {
        self.retry_call(prefix, || async {
            let mut stream = self.list(prefix, Some(start_after).filter(|name| !name.is_empty()));
            let (mut found, mut previous, mut count) = (Vec::new(), String::new(), 0);
            let mut is_sorted = self.directory.is_none();
            while let Some(item) = stream.try_next().await? {
                is_sorted &= previous < item.name;
                previous.clone_from(&item.name);
                count += 1;
                found.extend((start_after < &*item.name && &*item.name <= last).then_some(item));
                // A few names can be in order by chance.
                let is_in_order = is_sorted && (self.service.is_some() || count >= PAGE_OBJECTS);
                if is_in_order && (last <= &*previous || found.len() >= most) {
                    break;
                }
            }
            found.sort_by(|a, b| a.name.cmp(&b.name));
            found.truncate(most);
            Ok(found)
        })
        .await
    }

    /// How many objects one request lists. A directory is read whole, however few are wanted.
    pub(crate) fn page_objects(&self) -> usize {
        match self.service {
            _ if self.directory.is_some() => MAX_LISTED,
            Some(Service::Azure) => 5 * PAGE_OBJECTS,
            _ => PAGE_OBJECTS,
        }
    }

    /// The names of the folders directly below `prefix`, sorted.
    #[crate::boxed]
    pub async fn folders(&self, prefix: &str) -> Result<Vec<String>, StoreError> {
        if let Some(past) = &self.past {
            return self.past_folders(past, prefix).await;
        }
        let (path, objects) = (self.path(prefix), self.objects());
        let answer = self.retry(prefix, || objects.list_with_delimiter(Some(&path))).await;
        let answer = answer.map_err(StoreError::of_listing)?;
        let mut names: Vec<String> = answer
            .common_prefixes
            .iter()
            .filter_map(|folder| folder.filename().map(str::to_owned))
            .collect();
        names.sort();
        Ok(names)
    }

    /// Deletes `name`. A missing object is not an error.
    #[crate::boxed]
    pub async fn delete(&self, name: &str) -> Result<(), StoreError> {
        self.check_writable(name)?;
        let (path, objects) = (self.path(name), self.objects());
        match self.retry(name, || objects.delete(&path)).await {
            Err(StoreError::NotFound { .. }) => Ok(()),
            other => other,
        }
    }

    /// Waits until all abandoned uploads are aborted at the store.
    pub async fn wait_for_aborts(&self) {
        // This store has the sender, so the channel cannot close meanwhile.
        let _ = self.aborting.subscribe().wait_for(|aborting| *aborting == 0).await;
    }

    /// Counts one upload that is being aborted, until the result is dropped.
    fn count_abort(&self) -> AbortGuard {
        self.aborting.send_modify(|aborting| *aborting += 1);
        AbortGuard(self.aborting.clone())
    }

    /// Begins a multipart upload.
    async fn begin_parts(&self, name: &str) -> Result<Box<dyn MultipartUpload>, StoreError> {
        self.check_writable(name)?;
        let (path, connection) = (self.path(name), self.connector.get());
        match &connection.parts {
            Some(client) => {
                let (bucket, retry_policy) = (connection.bucket.as_ref(), &self.retry_policy);
                self.retry(name, || parts::Parts::begin(client, bucket, &path, retry_policy)).await
            }
            None => self.retry(name, || connection.objects.put_multipart(&path)).await,
        }
    }

    fn objects(&self) -> Arc<dyn ObjectStore> {
        self.connector.get().objects
    }

    /// Limits how many parts are uploaded at the same time.
    pub(crate) fn parts(&self) -> &Arc<Semaphore> {
        &self.parts
    }

    /// The back end's path of object `name`.
    pub(crate) fn path(&self, name: &str) -> Path {
        self.prefix.parts().chain(Path::from(name).parts()).collect()
    }

    /// Runs the upload of one part. Its time limit is that of a whole put with all attempts,
    /// because the call retries by itself.
    async fn part_with_timeout(
        &self,
        name: &str,
        call: impl Future<Output = object_store::Result<()>>,
    ) -> Result<(), StoreError> {
        let (limit, _wait) =
            (self.call_timeout().saturating_mul(self.options.attempts), self.wait());
        match tokio::time::timeout(limit, call).await {
            Ok(answer) => answer.map_err(|error| classify(&self.full(name), &error)),
            Err(_) => Err(self.timeout_error(name)),
        }
    }

    /// Runs one attempt of `call` within the time limit.
    pub(crate) async fn with_timeout<T>(
        &self,
        name: &str,
        call: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, StoreError> {
        let _wait = self.wait();
        match tokio::time::timeout(self.call_timeout(), call).await {
            Ok(answer) => answer.map_err(|error| classify(&self.full(name), &error)),
            Err(_) => Err(self.timeout_error(name)),
        }
    }

    fn call_timeout(&self) -> Duration {
        self.options.call_timeout * if self.service.is_some() { SLOW_TRANSFER } else { 1 }
    }

    /// While it lives, the command line can say what it waits for.
    fn wait(&self) -> tracing::Span {
        tracing::warn_span!(parent: None, "wait", what = "the store", at = &*self.address)
    }

    /// Repeats `call` after temporary errors.
    pub(crate) async fn retry<T, F>(
        &self,
        name: &str,
        mut call: impl FnMut() -> F,
    ) -> Result<T, StoreError>
    where
        F: Future<Output = object_store::Result<T>>,
    {
        self.retry_call(name, || {
            let answer = call();
            async { answer.await.map_err(|error| classify(&self.full(name), &error)) }
        })
        .await
    }

    async fn retry_call<T, F>(
        &self,
        name: &str,
        mut call: impl FnMut() -> F,
    ) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        let (mut attempts, _wait) = (self.retry_policy.begin(), self.wait());
        loop {
            let error = match tokio::time::timeout(self.call_timeout(), call()).await {
                Ok(Ok(answer)) => return Ok(answer),
                Ok(Err(error)) => error,
                Err(_) => self.timeout_error(name),
            };
            if !attempts.go_on(&error).await {
                return Err(error);
            }
        }
    }

    /// Waits before attempt `attempt` + 1.
    pub(crate) async fn pause(&self, attempt: u32) {
        self.retry_policy.pause(attempt).await;
    }

    /// An object's name for messages, with the store's address.
    fn full(&self, name: &str) -> String {
        format!("{}/{name}", self.address.trim_end_matches('/'))
    }

    fn timeout_error(&self, name: &str) -> StoreError {
        let limit = self.call_timeout();
        StoreError::Unreachable {
            name: self.full(name),
            detail: format!("no response within {limit:?}"),
        }
    }
}

fn info(name: String, meta: &object_store::ObjectMeta) -> ObjectInfo {
    ObjectInfo {
        name,
        size_bytes: meta.size,
        modified_ms: meta.last_modified.timestamp_millis(),
        version: meta.version.clone(),
    }
}

/// `location` without the store's prefix.
fn below(root: &Path, location: &Path) -> String {
    match location.prefix_match(root) {
        Some(parts) => parts.collect::<Path>().to_string(),
        None => location.to_string(),
    }
}

/// Counts an upload that is being aborted at the store.
struct AbortGuard(watch::Sender<usize>);

impl Drop for AbortGuard {
    fn drop(&mut self) {
        self.0.send_modify(|aborting| *aborting -= 1);
    }
}
