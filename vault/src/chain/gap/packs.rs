//! Finds the packs of a chain with a gap, for reading only.
//!
//! The head names no pack. The last readable ledger and the commits that remain name most of them.
//! A listed pack that none of these mentions is read whole, and describes itself.

use crate::chain::access::Access;
use crate::chain::state::object_id;
use crate::chain::{ChainError, load};
use crate::format::{Header, ObjectId, ObjectName, describe_pack};
use crate::proto::{Commit, Ledger, ObjectKind, ObjectRef};
use crate::store::{MAX_LISTED, ObjectInfo};
use futures::StreamExt;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

/// Commits that are read at once.
const COMMITS_AT_ONCE: usize = 64;
/// Packs that are read at once.
const PACKS_AT_ONCE: usize = 8;
/// The most that is read of packs without a commit, the newest first. Every command waits for it,
/// also a restore that needs no pack.
const MOST_DESCRIBED_BYTES: u64 = 256 << 20;

/// Each pack that the chain mentions, with the commit that added it; `None`: it was removed.
type Mentioned = BTreeMap<ObjectId, Option<(u64, ObjectRef)>>;

/// The live packs, each with the number of the commit that added it, or else that of the head.
pub(super) async fn find(
    access: &Access,
    head: &Commit,
) -> Result<Vec<(u64, ObjectRef)>, ChainError> {
    if !head.packs_log {
        return Ok(Vec::new());
    }
    let mentioned = mentioned(access, head).await?;
    let folder = access.names().objects(ObjectKind::Pack);
    let mut others = access.store().list_all(&folder, MAX_LISTED).await?;
    others.retain(|item| {
        access.names().parse_object(&item.name).is_some_and(|(_, id)| !mentioned.contains_key(&id))
    });
    others.sort_by_key(|item| Reverse(item.modified_ms));
    let mut total_bytes = 0u64;
    others.retain(|item| {
        total_bytes = total_bytes.saturating_add(item.size_bytes);
        total_bytes <= MOST_DESCRIBED_BYTES
    });
    let mut packs = Vec::from_iter(mentioned.into_values().flatten());
    let reads = Vec::from_iter(others.iter().map(|item| describe(access, item)));
    let mut reads = futures::stream::iter(reads).buffered(PACKS_AT_ONCE);
    while let Some(described) = reads.next().await {
        // The upload of a packer that lost a race overlaps the pack that was committed.
        let is_new = |pack: &ObjectRef| !packs.iter().any(|(_, known)| overlap(known, pack));
        let described = described?.filter(is_new);
        packs.extend(described.map(|pack| (head.number, pack)));
    }
    Ok(packs)
}

async fn mentioned(access: &Access, head: &Commit) -> Result<Mentioned, ChainError> {
    let ledger = last_ledger(access, head).await?.unwrap_or_default();
    let mut packs = Mentioned::new();
    for entry in ledger.objects {
        let pack = entry.object.filter(|object| object.kind() == ObjectKind::Pack);
        if let Some((Ok(id), pack)) = pack.map(|pack| (object_id(&pack), pack)) {
            packs.insert(id, (entry.removed == 0).then_some((entry.added, pack)));
        }
    }
    let numbers = head.floor.max(ledger.number + 1)..head.number + 1;
    let reads = futures::stream::iter(numbers).map(|number| load::read(access, head.era, number));
    let mut reads = reads.buffered(COMMITS_AT_ONCE);
    while let Some(read) = reads.next().await {
        let Some(stored) = unless_unreadable(read)? else { continue };
        let Commit { number, added, removed, .. } = stored.commit;
        for pack in added.into_iter().filter(|object| object.kind() == ObjectKind::Pack) {
            packs.extend(object_id(&pack).map(|id| (id, Some((number, pack)))));
        }
        let removed = removed.iter().filter_map(|id| ObjectId::from_bytes(id).ok());
        packs.extend(removed.map(|id| (id, None)));
    }
    Ok(packs)
}

/// The head's ledger, or else the ledger before it, which stays for a prune's grace.
async fn last_ledger(access: &Access, head: &Commit) -> Result<Option<Ledger>, ChainError> {
    let Some(newest) = &head.ledger else { return Ok(None) };
    if let Some(ledger) = unless_unreadable(access.read_ledger(newest).await.map_err(Into::into))? {
        return Ok(Some(ledger));
    }
    let before = unless_unreadable(load::read(access, head.era, newest.number).await)?;
    let Some(earlier) = before.and_then(|stored| stored.commit.ledger) else { return Ok(None) };
    unless_unreadable(access.read_ledger(&earlier).await.map_err(Into::into))
}

/// `None`: the object cannot be read, or is no pack of this cluster under its name.
async fn describe(access: &Access, item: &ObjectInfo) -> Result<Option<ObjectRef>, ChainError> {
    let read = access.store().get(&item.name, item.size_bytes).await;
    let Some(bytes) = unless_unreadable(read.map_err(Into::into))? else { return Ok(None) };
    let Ok(header) = Header::parse(&bytes, ObjectName { kind: ObjectKind::Pack, id: None }) else {
        return Ok(None);
    };
    if access.names().object(ObjectKind::Pack, header.object) != item.name
        || access.ensure_listed_key(header.index_key).await.is_err()
    {
        return Ok(None);
    }
    let expected = access.expected(ObjectKind::Pack, None);
    Ok(describe_pack(&bytes, &expected, &access.keyring(), item.modified_ms).ok())
}

/// The epoch and the numbers of a pack's log objects.
pub(super) fn places(pack: &ObjectRef) -> Range<(u64, u64)> {
    let Some(range) = &pack.pack else { return (0, 0)..(0, 0) };
    (range.epoch, range.first_number)..(range.epoch, range.last_number.saturating_add(1))
}

/// Whether two packs have a log object in common.
pub(super) fn overlap(a: &ObjectRef, b: &ObjectRef) -> bool {
    let (a, b) = (places(a), places(b));
    a.start < b.end && b.start < a.end
}

/// Whether all log objects of a pack have expired.
pub(super) fn has_expired(head: &Commit, pack: &ObjectRef) -> bool {
    pack.pack.as_ref().is_some_and(|range| head.has_expired((range.epoch, range.last_number)))
}

fn unless_unreadable<T>(read: Result<T, ChainError>) -> Result<Option<T>, ChainError> {
    match read {
        Err(error) if error.is_lost_or_unavailable() => Ok(None),
        read => read.map(Some),
    }
}
