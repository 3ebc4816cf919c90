//! The revision log: every record between snapshots, in small objects.
//!
//! A writer takes over with a commit that raises the epoch, and then stores numbered objects under
//! that epoch without further commits. No two writers share a name. Epochs may overlap, so what a
//! replaced writer stores late does no harm, and may fill a gap.
//!
//! In a chain that packs its log, older objects are merged into packs, which commits name. A reader
//! still sees single objects, and takes them from their pack if there is one.
//!
//! Equal revision numbers do not make one history: etcd may have been rolled back. So a reader
//! enters an epoch only if that has the same last record as the state which it continues.

mod backward;
mod backward_packs;
mod bundles;
mod cache;
mod cursor;
mod expired;
mod listing;
mod objects;
mod packed;
mod packing;
mod packs;
mod presence;
mod route;
mod search;
mod stream;
mod tail;
mod times;
mod writer;

pub use backward::{KeyFilter, Writes};
pub use bundles::Bundler;
pub(crate) use bundles::unneeded_bundles;
pub use cursor::LogCursor;
pub(crate) use expired::OldObjects;
pub use listing::Run;
pub use objects::{Log, LogEnd, LogSummary};
pub(crate) use packed::PackReader;
pub(crate) use packing::fingerprint;
pub use packing::{Describe, PackOptions, PackReport};
pub use packs::{Pack, Packs};
pub use route::{Obstacle, Route};
pub(crate) use search::Mark;
pub(crate) use tail::TailRecords;
pub use tail::{LogTail, STAND_IN_TTL_SECONDS, Until};
pub use times::TimeDoubt;
pub use writer::{LogWriter, NewEpoch, SealedLog, store_verified};

/// After this time a writer begins a new epoch, which brings a new data key.
pub const LONGEST_EPOCH: std::time::Duration = std::time::Duration::from_secs(30 * 86_400);

/// The longest window of a log that is not packed.
pub const LONGEST_UNPACKED_WINDOW: std::time::Duration =
    std::time::Duration::from_secs(35 * 86_400);
/// Log objects stay this long beside their pack, or for a prune's grace if that is shorter.
pub(crate) const ORIGINALS_KEPT_MS: i64 = 86_400_000;

use crate::chain::access::sha256;
use crate::proto::{Commit, Facts, LogEpoch};
use bytes::Bytes;

/// `Facts.disappearance_rule` of a snapshot that was made from the log.
pub const FROM_LOG: &str = "log";

/// Epoch and number of a log object.
pub type Place = (u64, u64);

/// The digest of a record's value, by which histories are compared.
pub fn record_digest(value: &[u8]) -> Bytes {
    Bytes::copy_from_slice(&sha256(value)[..8])
}

impl Facts {
    /// Whether the snapshot was made from the log. Then HashKV proves it instead of a digest.
    pub fn is_from_log(&self) -> bool {
        self.disappearance_rule == FROM_LOG
    }
}

impl Commit {
    /// The epochs of the revision log, oldest first.
    pub fn log_epochs(&self) -> &[LogEpoch] {
        self.revision_log.as_ref().map_or(&[], |log| &log.epochs)
    }

    /// Whether a log object has expired. One of an epoch after this commit has not.
    pub fn has_expired(&self, (epoch, number): Place) -> bool {
        let listed = self.log_epochs().iter().find(|one| one.epoch == epoch);
        listed.map_or(epoch <= self.epoch, |one| number < one.first_number)
    }

    /// Whether an audit failed for any revision above `after`, up to `through`.
    pub fn has_failed_audit(&self, timeline: &[u8], after: i64, through: i64) -> bool {
        let mut failed = self.revision_log.iter().flat_map(|log| &log.failed_audits);
        failed.any(|one| {
            one.timeline_id == timeline
                && one.after_revision < through
                && after < one.through_revision
        })
    }
}
