//! Finds the packs, reports and older versions of nodes' files that only a lost commit has named.
//!
//! Neither the head nor a body names them, so they are listed and describe themselves. One that is
//! left out becomes an orphan. So one that cannot be read is an error.

use super::packs::{has_expired, overlap, places};
use super::replay::Replay;
use crate::chain::access::{Access, AccessError};
use crate::chain::state::{StoredObject, object_id};
use crate::chain::{Chain, ChainError};
use crate::format::{
    Header, ObjectId, ObjectName, describe_pack, open_message, open_object, sha256,
};
use crate::proto::{ObjectKind, ObjectRef, Report};
use crate::store::{MAX_LISTED, ObjectInfo, StoreError};
use bytes::Bytes;
use std::cmp::Reverse;
use std::ops::Range;

/// An object that is read whole, with its index key open.
struct Found {
    reference: ObjectRef,
    bytes: Bytes,
}

/// Adds the versions of files and the reports that an unknown commit may have added.
pub(super) async fn adopt_files_and_reports(
    chain: &Chain,
    replay: &mut Replay,
) -> Result<(), ChainError> {
    let (access, head) = (&*chain.access, chain.head());
    let Some(first_unknown) = replay.first_unknown() else { return Ok(()) };
    for (id, item) in list(chain, replay, ObjectKind::Files).await? {
        let Some(found) = read(access, ObjectKind::Files, id, &item).await? else { continue };
        let (object, bytes) = (found.reference, found.bytes);
        let expected = access.expected(ObjectKind::Files, Some(&object));
        open_object(&bytes, &expected, &access.keyring()).map_err(AccessError::from)?;
        // Each version has a data key of its own, which the same commit adds.
        let mut in_use = head.sealing_keys.iter().filter(|key| !key.wraps.is_empty());
        if in_use.any(|key| key.id == object.data_key_id) {
            let stored = StoredObject::new(object, first_unknown);
            replay.objects.insert(id, StoredObject { removed: Some(head.number), ..stored });
        }
    }
    for (id, item) in list(chain, replay, ObjectKind::Report).await? {
        let Some(found) = read(access, ObjectKind::Report, id, &item).await? else { continue };
        let (object, bytes) = (found.reference, found.bytes);
        let expected = access.expected(ObjectKind::Report, Some(&object));
        let opened = open_message::<Report>(&bytes, &expected, &access.keyring());
        let (report, _) = opened.map_err(AccessError::from)?;
        if let Some(added) = replay.unknown_after(report.standing_through.max(report.snapshot)) {
            replay.objects.insert(id, StoredObject::new(object, added));
        }
    }
    Ok(())
}

/// The packs that the bridge must add to those of the `replay`.
///
/// A packer that loses a race leaves a pack that overlaps the committed ones, and nothing tells
/// them apart. Any choice will do if no log object is lost by it.
pub(super) async fn packs(chain: &Chain, replay: &Replay) -> Result<Vec<ObjectRef>, ChainError> {
    let (access, head) = (&*chain.access, chain.head());
    if !head.packs_log || replay.first_unknown().is_none() {
        return Ok(Vec::new());
    }
    let mut candidates = Vec::new();
    for (id, item) in list(chain, replay, ObjectKind::Pack).await? {
        let Some(found) = read(access, ObjectKind::Pack, id, &item).await? else { continue };
        let expected = access.expected(ObjectKind::Pack, None);
        let pack = describe_pack(&found.bytes, &expected, &access.keyring(), item.modified_ms);
        candidates.push(pack.map_err(AccessError::from)?);
    }
    // A store that was rolled back may have used the number of an epoch before.
    let is_of_log = |pack: &ObjectRef| {
        let epoch = head.log_epochs().iter().find(|epoch| epoch.epoch == places(pack).start.0);
        epoch.is_some_and(|it| pack.data_key_id.is_empty() || it.data_key_id == pack.data_key_id)
    };
    candidates.retain(|pack| is_of_log(pack) && !has_expired(head, pack));
    candidates.sort_by_key(|pack| (places(pack).start, Reverse(places(pack).end)));

    let live =
        replay.objects.values().filter(|it| it.removed.is_none() && it.object.pack.is_some());
    let mut chosen = Vec::from_iter(live.map(|stored| stored.object.clone()));
    let (known, mut rejected) = (chosen.len(), Vec::new());
    for pack in candidates {
        match chosen.iter().any(|other| overlap(other, &pack)) {
            true => rejected.push(pack),
            false => chosen.push(pack),
        }
    }
    for pack in &rejected {
        check_dispensable(chain, pack, &chosen).await?;
    }
    Ok(chosen.split_off(known))
}

/// Fails unless each log object of `pack` is in a sound one of the `chosen` packs, or under its own
/// name.
async fn check_dispensable(
    chain: &Chain,
    pack: &ObjectRef,
    chosen: &[ObjectRef],
) -> Result<(), ChainError> {
    let (store, names) = (chain.access.store(), chain.access.names());
    let others = Vec::from_iter(chosen.iter().filter(|other| overlap(other, pack)));
    for other in &others {
        let id = object_id(other).map_err(|detail| chain.contradiction(detail))?;
        let name = names.object(ObjectKind::Pack, id);
        if sha256(&store.get(&name, other.size_bytes).await?)[..] != other.sha256[..] {
            let detail = "its SHA-256 does not match the recorded one".to_owned();
            return Err(ChainError::Damaged { name, detail });
        }
    }
    let Range { start: (epoch, first), end: (_, end) } = places(pack);
    for place in (first..end).map(|number| (epoch, number)) {
        let is_packed = others.iter().any(|other| places(other).contains(&place));
        if !is_packed && !chain.head().has_expired(place) {
            store.head(&names.log(place.0, place.1)).await?;
        }
    }
    Ok(())
}

/// The stored objects of this kind that the `replay` knows nothing of.
async fn list(
    chain: &Chain,
    replay: &Replay,
    kind: ObjectKind,
) -> Result<Vec<(ObjectId, ObjectInfo)>, ChainError> {
    let names = chain.access.names();
    let listed = chain.access.store().list_all(&names.objects(kind), MAX_LISTED).await?;
    let listed = listed.into_iter().filter_map(|it| Some((names.parse_object(&it.name)?.1, it)));
    let is_known = |id: &ObjectId| replay.objects.contains_key(id) || replay.released.contains(id);
    Ok(listed.filter(|(id, _)| !is_known(id)).collect())
}

/// `None`: it was deleted after the listing.
async fn read(
    access: &Access,
    kind: ObjectKind,
    id: ObjectId,
    item: &ObjectInfo,
) -> Result<Option<Found>, ChainError> {
    let bytes = match access.store().get(&item.name, item.size_bytes).await {
        Err(StoreError::NotFound { .. }) => return Ok(None),
        read => read?,
    };
    let header = Header::parse(&bytes, ObjectName { kind, id: Some(id) });
    let header = header.map_err(AccessError::from)?;
    if header.object != id {
        let detail = "it has another id".to_owned();
        return Err(ChainError::Damaged { name: item.name.clone(), detail });
    }
    access.ensure_listed_key(header.index_key).await?;
    let reference = ObjectRef {
        kind: kind.into(),
        object_id: id.to_bytes(),
        size_bytes: bytes.len() as u64,
        sha256: Bytes::copy_from_slice(&sha256(&bytes)),
        data_key_id: header.data_key.map(|key| key.to_bytes()).unwrap_or_default(),
        index_key_id: header.index_key.to_bytes(),
        pack: None,
    };
    Ok(Some(Found { reference, bytes }))
}
