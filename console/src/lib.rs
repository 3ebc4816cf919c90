//! `holdfast console`: read-only web pages for the clusters of a fleet.
//!
//! ```text
//! accept      server.rs, tls.rs
//!  └ admit    guard.rs, login.rs      Host, Origin and the session; the headers of every answer
//!    │          external.rs             the address of a reverse proxy
//!    └ route  routes.rs, metrics.rs
//!      └ open cluster.rs              the copy that the path names
//!        └ show   views/, page.rs     each calls the function of its command
//!          └ mask mask.rs              the only way from a stored value to a page
//! ```
//! Templates escape all text. The content security policy allows no inline script or style.

mod cache;
mod cluster;
mod external;
mod guard;
mod login;
mod mask;
mod metrics;
mod overview;
mod page;
mod pager;
mod point;
mod query;
mod routes;
mod server;
mod tls;
mod views;

pub use external::ExternalUrl;
pub use login::{Login, Token};
pub use server::{Listen, Server};

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use holdfast_fleet::{Fleet, OpenVault};
use holdfast_kube::Keyring;
use holdfast_kube::layout::Layout;
use tokio::sync::Semaphore;

/// The pages of clusters that are made at the same time.
const PAGES_AT_ONCE: usize = 8;

/// What the pages show.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Health, times and drills, without any text that can name a key or an object.
    Status,
    /// Also keys and objects, with their secrets masked.
    Browse,
}

/// What was chosen at the start.
pub struct Settings {
    /// What the pages show.
    pub level: Level,
    /// The keys whose raw values may be shown.
    pub shown_prefixes: Vec<Vec<u8>>,
    /// The keys whose values are hidden, beside those that the agents name.
    pub sensitive_prefixes: Vec<Vec<u8>>,
    /// Where Kubernetes keeps its objects.
    pub layout: Layout,
    /// The API server's keys; `None`: those in each vault.
    pub keyring: Option<Arc<Keyring>>,
    /// The flags that give those two to `holdfast kube`.
    pub kube_flags: Vec<String>,
    /// The time between two refreshes.
    pub refresh: Duration,
}

/// What the console reads.
pub enum Backups {
    /// Vaults.
    Fleet(Arc<Fleet>),
    /// One snapshot file.
    File {
        /// Its name.
        name: String,
        /// A sentence about its content and its checksum.
        summary: String,
        /// The temporary vault that it was imported into.
        opened: Arc<OpenVault>,
    },
}

/// What all requests share.
struct Console {
    settings: Settings,
    /// What stands before the path of each link.
    base: String,
    backups: Backups,
    overviews: overview::Overviews,
    vaults: cluster::Vaults,
    drills: views::drills::Cache,
    indexes: views::browse::IndexCache,
    deletions: views::deletions::DeletionCache,
    turns: Arc<Semaphore>,
}

impl Console {
    fn new(settings: Settings, base: String, backups: Backups) -> Console {
        let turns = Arc::new(Semaphore::new(PAGES_AT_ONCE));
        let (overviews, vaults, drills, indexes, deletions) = Default::default();
        Console { settings, base, backups, overviews, vaults, drills, indexes, deletions, turns }
    }
}

fn now_ms() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
