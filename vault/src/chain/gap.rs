//! Reading a chain in which an object is lost or damaged. Nothing but a [`bridge`] is written to
//! such a chain.
//!
//! The head alone names every snapshot with its body's digest, and a body names everything else. So
//! older commits, ledgers and pages are not needed to restore. What can be derived only with a gap
//! (the interval in which an object is live, and the [`packs`]) is never used to delete or commit
//! anything.
//!
//! A delayed request can create a commit under a number that was deleted long ago. Such a commit
//! must not be taken for the head. All commits below it are deleted, while below the head of a
//! chain with a gap only one is missing. If a chain has few commits or lost several, the hint
//! decides: a prune writes the head's number there before it deletes anything.

mod bridge;
mod intervals;
mod packs;
mod replay;
mod unnamed;

pub(crate) use bridge::Bridge;
pub(super) use bridge::is_bridge;

use super::load::{self, Recent};
use super::{Catalogue, Chain, ChainError, State, StoredCommit};
use crate::chain::access::{Access, AccessError};
use crate::format::{HEADER_BYTES, Header, ObjectId, ObjectName};
use crate::proto::{CatalogueEntry, Commit, ObjectKind, ObjectRef, SealingKeyKind};
use crate::store::StoreError;
use futures::StreamExt;
use std::sync::Arc;

/// How far below the newest commit to look for a readable one: the number of commits that are
/// always kept.
const LOOK_BACK: u64 = 256;
/// How many numbers below a head to check.
const ROW: u64 = 8;
/// The longest hint, which is a number.
const HINT_LIMIT_BYTES: u64 = 64;
/// Headers read at once.
const WINDOW: usize = 16;

/// An object of the chain that cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{name}: {detail}")]
pub struct Gap {
    /// Its name in the store.
    pub name: String,
    /// What is wrong with it.
    pub detail: String,
}

impl Gap {
    /// Turns the error from reading `name` into a gap, if the object is lost or damaged; returns
    /// any other error.
    pub(super) fn of(name: String, error: ChainError) -> Result<Gap, ChainError> {
        if !error.is_lost_or_unavailable() {
            return Err(error);
        }
        let of_store = match &error {
            ChainError::Store(error) | ChainError::Keys(AccessError::Store(error)) => error.fault(),
            _ => None,
        };
        let detail = match error {
            ChainError::Damaged { detail, .. } => detail,
            other => of_store.unwrap_or_else(|| other.to_string()),
        };
        Ok(Gap { name, detail })
    }

    /// The error for anybody who wants to write.
    pub(super) fn refusal(&self) -> ChainError {
        ChainError::Incomplete { name: self.name.clone(), detail: self.detail.clone() }
    }
}

/// Opens a chain by its head alone. `None`: what was found doesn't look like a chain with a gap.
/// A chain in which no gap was found this time is not for use, and must be loaded as a whole.
///
/// # Errors
/// The store or the KMS doesn't answer.
pub(super) async fn open(access: Arc<Access>) -> Result<Option<Chain>, ChainError> {
    let read_boot_ms = access.clock().boot_ms();
    let mut gaps = Vec::new();
    let Some(head) = find_head(&access, &mut gaps).await? else { return Ok(None) };
    if !has_commits_below(&access, &head.commit).await?
        && !was_never_deleted(&access, &head.commit).await?
    {
        return Ok(None);
    }
    access.set_known_wraps(&head.commit.sealing_keys);
    access.seal_under_newest(&head.commit.sealing_keys).await;
    let (write_guard, etags) = (head.write_guard, Default::default());
    if let Err((name, error)) = load::fold_up_to(&access, &head).await {
        add_gap(&mut gaps, Gap::of(name, error)?);
    }
    let (state, recent, catalogue) = read_head_only(&access, head, &mut gaps).await?;
    let (state, catalogue) = (state.into(), catalogue.into());
    Ok(Some(Chain { access, state, catalogue, read_boot_ms, recent, write_guard, gaps, etags }))
}

/// The newest readable commit. Damaged ones above it are added to `gaps`. `None`: a listed commit
/// does not exist, so the listing is out of date.
async fn find_head(
    access: &Access,
    gaps: &mut Vec<Gap>,
) -> Result<Option<StoredCommit>, ChainError> {
    let (era, newest) = load::newest(access).await?;
    let mut head = None;
    let mut number = newest;
    while head.is_none() && number > newest.saturating_sub(LOOK_BACK) {
        match load::read_if_there(access, era, number).await {
            Ok(Some(found)) => head = Some(found),
            Ok(None) => return Ok(None),
            Err(error) => add_gap(gaps, Gap::of(access.names().commit(era, number), error)?),
        }
        number -= 1;
    }
    let mut next = newest + 1;
    loop {
        match load::read_if_there(access, era, next).await {
            Ok(Some(found)) => head = Some(found),
            Ok(None) => return Ok(head),
            Err(error) => add_gap(gaps, Gap::of(access.names().commit(era, next), error)?),
        }
        next += 1;
    }
}

/// Whether the commits right below a head exist: at least two, and all but one.
async fn has_commits_below(access: &Access, head: &Commit) -> Result<bool, ChainError> {
    let lowest = head.number.saturating_sub(ROW).max(head.floor).max(1);
    let (mut there, mut lost) = (0, 0);
    for number in lowest..head.number {
        match load::read(access, head.era, number).await {
            Ok(_) => there += 1,
            Err(error) if error.is_lost_or_unavailable() => lost += 1,
            Err(error) => return Err(error),
        }
    }
    Ok(there >= 2 && lost <= 1)
}

/// Whether no prune can have deleted a commit with this number. Each prune writes the number of its
/// head to the hint, and keeps the newest commits below that.
async fn was_never_deleted(access: &Access, head: &Commit) -> Result<bool, ChainError> {
    match access.store().get(&access.names().hint(), HINT_LIMIT_BYTES).await {
        Ok(hint) => {
            let newest: Option<u64> = std::str::from_utf8(&hint).ok().and_then(|n| n.parse().ok());
            Ok(newest.is_some_and(|newest| newest < head.number + access.limits().kept_commits))
        }
        // There was no prune yet.
        Err(StoreError::NotFound { .. }) => Ok(head.floor == 1),
        Err(error) if error.is_lost_or_unavailable() => Ok(false),
        Err(error) => Err(error.into()),
    }
}

fn add_gap(gaps: &mut Vec<Gap>, gap: Gap) {
    if !gaps.contains(&gap) {
        gaps.push(gap);
    }
}

/// The state that `head` gives with the packs, and the pages of its catalogue that can be read.
async fn read_head_only(
    access: &Access,
    head: StoredCommit,
    gaps: &mut Vec<Gap>,
) -> Result<(State, Recent, Catalogue), ChainError> {
    let (mut references, mut pages) = (Vec::new(), Vec::new());
    for reference in &head.commit.pages {
        match access.read_page(reference).await {
            Ok(entries) => {
                references.push(reference.clone());
                pages.push(entries);
            }
            Err(error) => {
                let name = load::named_object(access, reference.object.as_ref());
                add_gap(gaps, Gap::of(name, error.into())?);
            }
        }
    }
    let catalogue = Catalogue::new(&references, pages, head.commit.catalogue.clone());
    let catalogue = catalogue.map_err(|detail| {
        let name = access.names().commit(head.commit.era, head.commit.number);
        ChainError::Damaged { name, detail }
    })?;
    let entries: Vec<CatalogueEntry> = catalogue.entries().cloned().collect();
    let bodies = bodies(access, &head.commit, entries).await;
    let packs = packs::find(access, &head.commit).await?;
    let recent = Recent::from([(head.commit.number, head.sha256)]);
    Ok((
        State::from_head(head.commit, head.sha256, bodies.into_iter().chain(packs)),
        recent,
        catalogue,
    ))
}

/// References to the bodies of `entries`. The catalogue has their digests, their own headers name
/// the sealing keys. If a body's header cannot be read, the newest index key is assumed; opening
/// the body then shows whether it is damaged.
async fn bodies(
    access: &Access,
    head: &Commit,
    entries: Vec<CatalogueEntry>,
) -> Vec<(u64, ObjectRef)> {
    let newest = head.sealing_keys.iter().filter(|key| key.kind() == SealingKeyKind::Index);
    let newest = newest.max_by_key(|key| key.created_ms).map(|key| key.id.clone());
    let newest = &newest.unwrap_or_default();
    let body = |entry: CatalogueEntry| async move {
        let header = header(access, &entry).await;
        let sealing_keys = header.map(|header| {
            let data = header.data_key.map(|key| key.to_bytes());
            (data.unwrap_or_default(), header.index_key.to_bytes())
        });
        let (data_key_id, index_key_id) =
            sealing_keys.unwrap_or_else(|| (bytes::Bytes::new(), newest.clone()));
        let reference = ObjectRef {
            kind: ObjectKind::Body.into(),
            object_id: entry.body_id,
            size_bytes: entry.body_size_bytes,
            sha256: entry.body_sha256,
            data_key_id,
            index_key_id,
            pack: None,
        };
        (entry.number, reference)
    };
    futures::stream::iter(entries.into_iter().map(body)).buffered(WINDOW).collect().await
}

async fn header(access: &Access, entry: &CatalogueEntry) -> Option<Header> {
    let name = access.names().object(ObjectKind::Body, ObjectId::from_bytes(&entry.body_id).ok()?);
    let front = access.store().get_range(&name, 0..HEADER_BYTES as u64).await.ok()?;
    Header::parse(&front, ObjectName { kind: ObjectKind::Body, id: None }).ok()
}
