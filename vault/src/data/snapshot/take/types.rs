//! The options of taking a snapshot, and its outcome.

use crate::data::snapshot::contested::StoredVersion;
use crate::data::snapshot::history::SourceFacts;
use crate::data::snapshot::uploads::Uploaded;
use crate::data::snapshot::walk::Finding;
use crate::format::{ObjectId, SegmentSettings};
use crate::proto::{CatalogueEntry, Claim};
use holdfast_policies::clocks::Clocks;
use std::collections::{BTreeMap, BTreeSet};

/// The options of taking a snapshot.
#[derive(Debug, Clone)]
pub struct SnapshotOptions {
    /// Frame size and compression of segments.
    pub segment: SegmentSettings,
    /// The size of a new segment in encrypted bytes; `None`: decided by `holdfast_policies::merge`,
    /// 8 to 64 MiB.
    pub target_bytes: Option<u64>,
    /// Whether a linearizable read showed, before the source was read, that its member is not
    /// behind.
    pub linearizable: bool,
    /// The newest commit that was known before that read; `None`: the newest that this vault had
    /// read when the call began. Later commits may be newer than the source.
    pub known: Option<u64>,
    /// Objects that are known to be lost or damaged. Their content is stored again.
    pub damaged: BTreeSet<ObjectId>,
    /// The reason to begin a new timeline, which is the answer to `Outcome::Diverged`.
    pub new_timeline: Option<String>,
    /// Whether that timeline is recorded as confirmed.
    pub is_confirmed: bool,
    /// If the vault's timeline is not this one, nothing is committed.
    pub if_timeline: Option<bytes::Bytes>,
    /// The claim that is committed with the snapshot.
    pub claim: Option<Claim>,
    /// Set if the source's history is known to differ from the log's after the newest snapshot.
    pub left_log: Option<String>,
    /// What happens to a source that may have lost its data.
    pub if_suspect: IfSuspect,
    /// What the other members answered about contested records, by revision. It is recorded in the
    /// body. `None`: they have yet to be asked, so such records give [`Outcome::Contested`].
    pub verdicts: Option<BTreeMap<(i64, i64), String>>,
    /// Whether to run long computations on the caller's thread: for simulations with one thread.
    pub inline: bool,
    /// How often to try again if another writer commits first.
    pub repeats: u32,
}

/// What happens to a source that may have lost its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IfSuspect {
    /// It is stored like any other source.
    Commit,
    /// Nothing is committed, and the outcome is [`Outcome::Suspect`].
    Stop,
}

impl Default for SnapshotOptions {
    fn default() -> Self {
        SnapshotOptions {
            segment: SegmentSettings::default(),
            target_bytes: None,
            linearizable: false,
            known: None,
            damaged: BTreeSet::new(),
            new_timeline: None,
            is_confirmed: false,
            if_timeline: None,
            claim: None,
            left_log: None,
            if_suspect: IfSuspect::Commit,
            verdicts: Some(BTreeMap::new()),
            inline: false,
            repeats: 3,
        }
    }
}

/// The outcome of taking a snapshot.
#[derive(Debug, Clone)]
pub enum Outcome {
    /// A snapshot was committed.
    Committed(Box<Summary>),
    /// Another writer committed a snapshot first that is at least as new. The backup counts as a
    /// success.
    Covered {
        /// The number of that snapshot.
        number: u64,
    },
    /// The member is behind the newest snapshot: use another member, or wait.
    Late {
        /// Why.
        reason: String,
    },
    /// The source has another history. Confirm it by a linearizable read, then begin a new
    /// timeline.
    Diverged {
        /// The highest revision that both histories certainly share.
        fork: i64,
        /// Why.
        reason: String,
    },
    /// The source may have lost its data. Put a hold on the newest snapshot, then store the source.
    Suspect {
        /// The number of the newest snapshot.
        number: u64,
        /// Its revision.
        revision: i64,
    },
    /// The source has other versions of these records. Ask the other members which are right, since
    /// a snapshot in this timeline keeps the stored ones.
    Contested(Vec<StoredVersion>),
    /// The source is another cluster. It was refused.
    Unrelated {
        /// Why.
        reason: String,
    },
}

/// A committed snapshot.
#[derive(Debug, Clone)]
pub struct Summary {
    /// Its number.
    pub number: u64,
    /// Its catalogue entry.
    pub entry: CatalogueEntry,
    /// Records that vanished, changed or appeared, and lost objects: reasons for an alarm.
    pub findings: Vec<Finding>,
    /// The counts of the comparison.
    pub counts: SourceFacts,
    /// The bytes that were stored for it: segments, spills, body.
    pub uploaded_bytes: u64,
    /// How many of them are in segments that were copied forward.
    pub copied_bytes: u64,
    /// The objects that were stored for it.
    pub uploaded: Vec<Uploaded>,
    /// The number of its segments.
    pub segments: usize,
    /// This machine's and the store's clock when the body was stored.
    pub clocks: Clocks,
}
