//! Decides whether a restore raises the revision, and to which value.
//!
//! Clients remember revisions. A watch that resumes at a revision above the restored one waits for
//! it, and misses all events before it. So `auto` never reuses a revision that is known to have
//! been served:
//! - Kubernetes data: raised to the highest served revision + 1,000,000,000, as upstream advises.
//!   API servers cache and watch by revision, and they saw revisions after the snapshot that were
//!   not recorded.
//!   The margin grows with the time since the vault last recorded a revision, faster than etcd can
//!   write. So a second restore of the same backup begins above all that the first one has served.
//! - Other data, if the highest served revision is above the restored one (an older snapshot, or a
//!   trimmed one): the same.
//! - Other data restored at the highest served revision: not raised. History and HashKV stay
//!   unchanged. The plan warns that clients may have seen writes after the snapshot.

use std::str::FromStr;

use holdfast_vault::proto::HighWater;
use serde::Serialize;

use super::PlanError;

/// What `auto` adds to the highest served revision.
pub const BUMP_MARGIN: i64 = 1_000_000_000;

/// What it adds to that for each millisecond.
const MARGIN_PER_MS: i64 = 100;

/// The value of `--bump`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum BumpChoice {
    /// Raise the revision if clients could otherwise see one twice.
    #[default]
    Auto,
    /// Keep the revision.
    None,
    /// Add this number to the restored revision.
    By(i64),
}

/// Whether the revision is raised, and why.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct BumpDecision {
    /// The raised revision; `None` if it is kept.
    pub to: Option<i64>,
    /// Why.
    pub reason: String,
}

/// An invalid value of `--bump`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not `auto`, `none` or a number of at least 1")]
pub struct InvalidBump(String);

impl FromStr for BumpChoice {
    type Err = InvalidBump;

    fn from_str(text: &str) -> Result<Self, InvalidBump> {
        match text.trim() {
            "auto" => Ok(BumpChoice::Auto),
            "none" => Ok(BumpChoice::None),
            number => match number.parse() {
                Ok(by) if by > 0 => Ok(BumpChoice::By(by)),
                _ => Err(InvalidBump(text.to_owned())),
            },
        }
    }
}

impl std::fmt::Display for BumpChoice {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            BumpChoice::Auto => f.write_str("auto"),
            BumpChoice::None => f.write_str("none"),
            BumpChoice::By(by) => write!(f, "{by}"),
        }
    }
}

impl BumpDecision {
    /// Applies the rules above.
    ///
    /// # Errors
    /// The result would not be higher, or too high for a revision.
    pub fn decide(
        choice: BumpChoice,
        revision: i64,
        (mark, now_ms): (&HighWater, i64),
        kubernetes: bool,
    ) -> Result<BumpDecision, PlanError> {
        let (high_water, age_ms) = (
            mark.revision,
            if mark.time_ms > 0 { now_ms.saturating_sub(mark.time_ms).max(0) } else { 0 },
        );
        let margin = BUMP_MARGIN.saturating_add(age_ms.saturating_mul(MARGIN_PER_MS));
        let highest = high_water.max(revision);
        let raise = |by: i64, from: i64| from.checked_add(by).filter(|to| by > 0 && *to < i64::MAX);
        let auto = raise(margin, highest);
        let (to, reason) = match choice {
            BumpChoice::None => (None, "as given by --bump".to_owned()),
            BumpChoice::By(by) => {
                let to = raise(by, revision).ok_or(PlanError::Bump { by, revision })?;
                (Some(to), "as given by --bump".to_owned())
            }
            BumpChoice::Auto if kubernetes => {
                let what = "Kubernetes API servers cache and watch by revision";
                (
                    auto,
                    format!(
                        "{what}; the highest revision known to be served is {highest}, raised by \
 {margin}"
                    ),
                )
            }
            BumpChoice::Auto if high_water > revision => {
                let what = "clients saw revisions above the restored one";
                (auto, format!("{what}, up to {highest}; raised by {margin}"))
            }
            BumpChoice::Auto => {
                let what = "this is not Kubernetes data, and no revision above the restored one is \
                     known to have been served";
                (None, format!("{what}; older revisions stay readable"))
            }
        };
        if choice == BumpChoice::Auto && to.is_none() && (kubernetes || high_water > revision) {
            return Err(PlanError::Bump { by: BUMP_MARGIN, revision: highest });
        }
        Ok(BumpDecision { to, reason })
    }
}
