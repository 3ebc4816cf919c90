//! What the agent takes from the world around it, as arguments: the wall clock, randomness, stores,
//! the KMS and threads. Its waits use tokio's clock, which a test can pause. The way to etcd is a
//! part of the configuration.

use futures::future::LocalBoxFuture;
use holdfast_vault::clock::{Clock, SystemClock};
use holdfast_vault::format::{Entropy, SystemEntropy};
use holdfast_vault::store::{Address, Settings};
use holdfast_vault::{Store, StoreError, StoreOptions};
use jiff::Timestamp;
use std::sync::Arc;
use std::{fmt, io};
use tokio::runtime::{Builder, Handle};

pub use holdfast_restore::objects::keys::ConnectKms;

/// Opens the store at an address.
pub type OpenStore =
    Arc<dyn Fn(&Address, Settings, StoreOptions) -> Result<Store, StoreError> + Send + Sync>;

/// The stack of each thread. Without optimisation, a copy between two buckets overflows the usual
/// 2 MiB. Pages that are never touched take no memory.
const STACK_BYTES: usize = 16 << 20;

/// Work that goes on beside the caller, and may block its own thread.
pub struct Thread {
    /// Its name.
    pub name: String,
    /// If set, the thread gets a runtime of its own, and calls this function before each wait. An
    /// event then wakes one thread instead of two.
    pub on_park: Option<fn()>,
    /// Makes the work on that thread.
    pub work: Box<dyn FnOnce() -> LocalBoxFuture<'static, ()> + Send>,
}

impl Thread {
    fn start(self) -> io::Result<()> {
        let (Thread { name, on_park, work }, shared) = (self, Handle::current());
        let thread = std::thread::Builder::new().name(name.clone()).stack_size(STACK_BYTES);
        let run = move || {
            let own = on_park.map(|on_park| {
                let mut own = Builder::new_current_thread();
                own.thread_name(name).max_blocking_threads(4).on_thread_park(on_park);
                own.enable_all().build()
            });
            // The shared runtime works too, and only costs more processor time.
            let Some(Ok(own)) = own else { return shared.block_on(work()) };
            own.block_on(work());
            own.shutdown_background();
        };
        thread.spawn(run).map(drop)
    }
}

/// The clock, randomness, stores, KMS and threads that the agent uses. Cheap to clone.
#[derive(Clone)]
pub struct Env {
    /// The time of day.
    pub clock: WallClock,
    /// Makes a source of randomness.
    pub entropy: Arc<dyn Fn() -> Box<dyn Entropy> + Send + Sync>,
    /// Opens stores.
    pub stores: OpenStore,
    /// Makes the client of a KMS plugin.
    pub kms: ConnectKms,
    /// Starts a thread.
    pub threads: Arc<dyn Fn(Thread) -> io::Result<()> + Send + Sync>,
}

impl Env {
    /// This machine's clock, randomness, stores and threads.
    pub fn system(kms: ConnectKms) -> Env {
        Env {
            clock: WallClock::default(),
            entropy: Arc::new(|| Box::new(SystemEntropy)),
            stores: Arc::new(Store::following),
            kms,
            threads: Arc::new(Thread::start),
        }
    }
}

impl fmt::Debug for Env {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Env").finish_non_exhaustive()
    }
}

/// A clock that may jump. The default is this machine's.
#[derive(Clone)]
pub struct WallClock(pub Arc<dyn Clock>);

impl WallClock {
    /// The present.
    pub fn now(&self) -> Timestamp {
        Timestamp::from_millisecond(self.now_ms()).unwrap_or_default()
    }

    /// The present in milliseconds since 1970.
    pub fn now_ms(&self) -> i64 {
        self.0.now_ms()
    }
}

impl Default for WallClock {
    fn default() -> WallClock {
        WallClock(Arc::new(SystemClock))
    }
}

impl fmt::Debug for WallClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "WallClock({})", self.now())
    }
}
