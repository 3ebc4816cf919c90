//! The reasons in a prune plan, each in one line.

use crate::duration::rough;
use std::fmt;

/// Why an object is condemned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CondemnReason {
    /// No kept snapshot needs it.
    NoKeptSnapshot {
        /// The commit that added it.
        added: u64,
        /// The commit that removed it.
        removed: u64,
    },
    /// A newer object of the chain replaced it.
    Superseded {
        /// The commit that replaced it.
        removed: u64,
    },
}

/// Why something is deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SweepReason {
    /// The grace period is over, and the object is still not needed.
    GraceOver {
        /// How long ago it was condemned, milliseconds.
        since_ms: i64,
    },
    /// No existing object or commit names the sealing key.
    NothingNames,
    /// The commit is below the floor.
    BelowFloor {
        /// The floor.
        floor: u64,
    },
}

/// Why a condemned object must still be kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WaitReason {
    /// The grace period is not over.
    Grace {
        /// The remaining time, milliseconds.
        left_ms: i64,
    },
    /// The store does not allow deleting it.
    Locked {
        /// The end of the lock, milliseconds since 1970-01-01T00:00:00Z.
        until_ms: i64,
    },
    /// A kept snapshot or one with a hold needs it.
    Needed {
        /// The snapshot.
        snapshot: u64,
    },
    /// It is in the live set: condemning it was a mistake, and it is never deleted.
    InLiveSet,
}

impl fmt::Display for CondemnReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CondemnReason::NoKeptSnapshot { added, removed } => {
                let last = removed.saturating_sub(1);
                write!(f, "only needed by snapshots {added} to {last}, and none of them is kept")
            }
            CondemnReason::Superseded { removed } => write!(f, "replaced by commit {removed}"),
        }
    }
}

impl fmt::Display for SweepReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SweepReason::GraceOver { since_ms } => {
                write!(f, "condemned {} ago, and nothing needs it", rough(*since_ms))
            }
            SweepReason::NothingNames => write!(f, "no object or commit is sealed with it"),
            SweepReason::BelowFloor { floor } => write!(f, "the chain starts at commit {floor}"),
        }
    }
}

impl fmt::Display for WaitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            WaitReason::Grace { left_ms } => {
                write!(f, "the grace period lasts another {}", rough(*left_ms))
            }
            WaitReason::Locked { until_ms } => match jiff::Timestamp::from_millisecond(*until_ms) {
                Ok(until) => write!(f, "locked until {until}"),
                Err(_) => write!(f, "locked permanently"),
            },
            WaitReason::Needed { snapshot } => write!(f, "snapshot {snapshot} needs it"),
            WaitReason::InLiveSet => write!(f, "it is in the live set"),
        }
    }
}
