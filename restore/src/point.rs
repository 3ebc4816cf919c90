//! Selects a point in a cluster's history: a snapshot, and the part of the revision log after it.
//!
//! Without a log this is [`crate::select`]. The log comes before a later snapshot that is cut back,
//! because it knows the leases of that moment. If a restore ends earlier than it was asked to, or
//! uses revisions whose audit failed, a note that begins with [`WARNING`] says so.

use holdfast_vault::Vault;
use holdfast_vault::chain::{Chain, ChainError};
use holdfast_vault::log::{self, LogTail, Until};
use holdfast_vault::proto::CatalogueEntry;
use holdfast_vault::snapshot::{SnapshotError, SnapshotReader};

use crate::browse::{BrowseError, KeyHistory};
use crate::fetch::{self, select_in};
use crate::select::{SelectError, Selected, Selector};
use crate::text;

/// The beginning of the notes that every command prints.
pub const WARNING: &str = "WARNING: ";

/// The requested point cannot be reached.
#[derive(Debug, thiserror::Error)]
pub enum PointError {
    /// No snapshot fits.
    #[error(transparent)]
    Select(#[from] SelectError),
    /// The log cannot be read.
    #[error("cannot read the revision log: {0}; `--snapshot latest` does without it")]
    Log(#[from] ChainError),
    /// A key's history cannot be read.
    #[error(transparent)]
    History(#[from] BrowseError),
    /// Neither a snapshot nor the log has the revision.
    #[error(
        "{snapshots}. From the snapshot before it, the revision log reaches revision {reached}: {end}"
    )]
    Unreached {
        /// What the snapshots have.
        snapshots: SelectError,
        /// The last revision of the log below the requested one.
        reached: i64,
        /// Why it ends there.
        end: String,
    },
    /// The vault knows no deletion of the key.
    #[error("the vault holds no deletion of this key; `holdfast log` lists its changes")]
    NotDeleted,
}

/// The newest state that the vault holds.
///
/// # Errors
/// See [`PointError`].
pub async fn newest(chain: &Chain) -> Result<Selected, PointError> {
    let selected = select_in(chain, Selector::Latest)?;
    let Some(base) = chain.catalogue().get(selected.number) else { return Ok(selected) };
    let tail = LogTail::find(chain, base, Until::End).await?;
    Ok(with_tail(chain, selected, base, tail))
}

/// The state that `selector` names. Only revisions and times reach into the log.
///
/// # Errors
/// See [`PointError`].
#[holdfast_vault::boxed]
pub async fn select(chain: &Chain, selector: Selector) -> Result<Selected, PointError> {
    match selector {
        _ if chain.head().log_epochs().is_empty() => Ok(select_in(chain, selector)?),
        Selector::Latest | Selector::Number(_) => Ok(select_in(chain, selector)?),
        Selector::Revision(revision) => at_revision(chain, revision, None).await,
        Selector::Time(time_ms) => at_time(chain, time_ms).await,
    }
}

/// The state just before the newest deletion of `key`.
///
/// # Errors
/// See [`PointError`].
#[holdfast_vault::boxed]
pub async fn before_delete(chain: &Chain, key: &[u8]) -> Result<Selected, PointError> {
    let mut history = KeyHistory::new(chain, key);
    while let Some(change) = history.next().await? {
        if change.deleted {
            let revision = change.entry.mod_revision;
            let mut selected = at_revision(chain, revision - 1, Some(&change.lineage)).await?;
            selected.reason =
                format!("the key was deleted in revision {revision}; {}", selected.reason);
            let unknown = history.unknown().iter().filter(|(first, _)| *first > revision);
            selected.notes.extend(unknown.take(1).map(|(first, last)| {
                format!(
                    "{WARNING}the vault lacks the revisions {first} to {last}; a later \
                     deletion may be among them"
                )
            }));
            return Ok(selected);
        }
    }
    Err(PointError::NotDeleted)
}

/// Opens what was selected.
///
/// # Errors
/// The snapshot cannot be read.
pub async fn open(vault: &mut Vault, selected: &Selected) -> Result<SnapshotReader, SnapshotError> {
    Ok(vault.reader(selected.number).await?.with_tail(selected.log.clone()))
}

/// The highest revision known to have been served, by the chain and by the log.
pub async fn high_water(chain: &Chain) -> i64 {
    // A log that cannot be read must not prevent the restore of a snapshot.
    let last = log::newest(chain).await.unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot read the high-water mark of the revision log");
        None
    });
    fetch::high_water(chain).max(last.map_or(0, |last| last.message.served_revision))
}

async fn at_revision(
    chain: &Chain,
    revision: i64,
    only: Option<&[u8]>,
) -> Result<Selected, PointError> {
    let entries = chain
        .catalogue()
        .entries()
        .rev()
        .filter(|entry| only.is_none_or(|only| entry.lineage_id == only));
    let entries: Vec<&CatalogueEntry> = entries.collect();
    let candidates: Vec<_> = entries.iter().copied().map(fetch::candidate).collect();
    let contained = crate::select::select(
        &candidates,
        Selector::Revision(revision),
        chain.access().clock().now_ms(),
    );
    let mut short = None;
    for lineage in entries.chunk_by(|a, b| a.lineage_id == b.lineage_id) {
        let is_contained = lineage.iter().any(|entry| fetch::candidate(entry).contains(revision));
        if let Some(base) = lineage.iter().find(|entry| entry.revision <= revision)
            && base.revision < revision
            && !(is_contained
                && chain.head().has_failed_audit(&base.lineage_id, base.revision, revision))
        {
            let tail = LogTail::find(chain, base, Until::Revision(revision)).await?;
            if tail.through == revision {
                return from_snapshot_before(chain, base, tail);
            }
            short.get_or_insert(tail);
        }
        if is_contained {
            break;
        }
    }
    contained.map_err(|snapshots| match short {
        Some(tail) => PointError::Unreached {
            snapshots,
            reached: tail.through,
            end: tail.obstacle.unwrap_or_else(|| "it ends there".to_owned()),
        },
        None => snapshots.into(),
    })
}

async fn at_time(chain: &Chain, time_ms: i64) -> Result<Selected, PointError> {
    let selected = select_in(chain, Selector::Time(time_ms))?;
    let mut entries =
        chain.catalogue().entries().rev().skip_while(|entry| entry.number > selected.number);
    let Some(base) = entries.next() else { return Ok(selected) };
    let tail = LogTail::find(chain, base, Until::Time(time_ms)).await?;
    // A snapshot has the time at which its round began, and revisions from a little later.
    if tail.through == tail.after
        && time_ms < base.time_ms
        && let Some(before) = entries.next().filter(|entry| entry.lineage_id == base.lineage_id)
    {
        let earlier = LogTail::find(chain, before, Until::Time(time_ms)).await?;
        if earlier.continues && earlier.after < earlier.through && earlier.through < base.revision {
            return from_snapshot_before(chain, before, earlier);
        }
    }
    Ok(with_tail(chain, selected, base, tail))
}

fn from_snapshot_before(
    chain: &Chain,
    base: &CatalogueEntry,
    tail: LogTail,
) -> Result<Selected, PointError> {
    let selected = Selected {
        reason: "the nearest earlier snapshot".to_owned(),
        ..select_in(chain, Selector::Number(base.number))?
    };
    Ok(with_tail(chain, selected, base, tail))
}

fn with_tail(
    chain: &Chain,
    mut selected: Selected,
    base: &CatalogueEntry,
    tail: LogTail,
) -> Selected {
    let LogTail { after, through, .. } = tail;
    if let Some(obstacle) = &tail.obstacle {
        selected.notes.push(format!(
            "{WARNING}the revision log leads only to revision {through}: {obstacle}"
        ));
    }
    if through == after {
        return selected;
    }
    if chain.head().has_failed_audit(&base.lineage_id, after, through) {
        selected.notes.push(format!(
            "{WARNING}the log after revision {after} did not give etcd's HashKV, so changes may \
             be missing in it; prefer a snapshot"
        ));
    }
    selected.reason = format!(
        "{}, and the log up to revision {through} ({})",
        selected.reason,
        text::time(tail.time_ms)
    );
    selected.notes.push(format!(
        "the log adds {}; users, roles and the counts above are those of revision {after}",
        text::count(through - after, "revision")
    ));
    Selected { log: Some(tail), ..selected }
}
