//! What the agent takes from the world around it, as arguments: the wall clock, randomness, stores
//! and the KMS. Its waits use tokio's clock, which a test can pause.

use holdfast_vault::clock::{Clock, SystemClock};
use holdfast_vault::format::{Entropy, SystemEntropy};
use holdfast_vault::store::{Address, Settings};
use holdfast_vault::{Store, StoreError, StoreOptions};
use jiff::Timestamp;
use std::fmt;
use std::sync::Arc;

pub use holdfast_restore::objects::keys::ConnectKms;

/// Opens the store at an address.
pub type OpenStore =
    Arc<dyn Fn(&Address, Settings, StoreOptions) -> Result<Store, StoreError> + Send + Sync>;

/// Cheap to clone.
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
}

impl Env {
    /// This machine's clock, randomness and stores.
    pub fn system(kms: ConnectKms) -> Env {
        Env {
            clock: WallClock::default(),
            entropy: Arc::new(|| Box::new(SystemEntropy)),
            stores: Arc::new(Store::following),
            kms,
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
