//! Corrects a [`Replay`] by what the head and the bodies of the snapshots name.
//!
//! A segment or a spill is live for exactly those snapshots whose bodies name it. Pages, the ledger
//! and nodes' files are live if the head names them. An object that a lost commit has removed gets
//! the latest possible end.

use super::packs::{has_expired, overlap};
use super::replay::Replay;
use crate::chain::access::{Access, AccessError};
use crate::chain::state::{StoredObject, object_id};
use crate::chain::{Chain, ChainError};
use crate::format::{ObjectId, OpenedBody, open_body};
use crate::proto::{Commit, ObjectKind, ObjectRef};
use crate::store::Condition;
use std::collections::{BTreeMap, BTreeSet};

/// Objects by their ids.
type Named = BTreeMap<ObjectId, ObjectRef>;

/// What the bodies of the snapshots from the first unknown commit on name.
#[derive(Default)]
pub(super) struct Bodies {
    /// Each body, segment and spill, with the first of these snapshots that has it.
    objects: BTreeMap<ObjectId, (u64, ObjectRef)>,
    /// The segments and spills of each snapshot.
    contents: BTreeMap<u64, BTreeSet<ObjectId>>,
    /// The bodies that are lost.
    lost: BTreeSet<ObjectId>,
}

/// Reads the bodies of the snapshots from commit `first` on. The replay knows the earlier ones.
/// A lost body is given up, because nothing else says which segments it needs.
///
/// # Errors
/// Also if a body is unavailable, because it may become readable again.
pub(super) async fn read_bodies(chain: &Chain, first: Option<u64>) -> Result<Bodies, ChainError> {
    let (access, mut bodies) = (&chain.access, Bodies::default());
    let Some(first) = first else { return Ok(bodies) };
    for (id, stored) in chain.state.objects() {
        let (number, reference) = (stored.added, &stored.object);
        if reference.kind() != ObjectKind::Body || number < first {
            continue;
        }
        let Some(OpenedBody { body, object }) = read_body(access, *id, reference).await? else {
            bodies.objects.insert(*id, (number, reference.clone()));
            bodies.lost.insert(*id);
            continue;
        };
        // The reference lacks the data key if the store has failed when the chain was opened.
        let data_key_id = object.header.data_key.map(|key| key.to_bytes()).unwrap_or_default();
        bodies.objects.insert(*id, (number, ObjectRef { data_key_id, ..reference.clone() }));
        let segments = body.segments.iter().flat_map(|segment| &segment.object);
        let contents = by_id(segments.chain(body.buckets.iter().flat_map(|bucket| &bucket.spill)));
        bodies.contents.insert(number, contents.keys().copied().collect());
        for (id, object) in contents {
            let (since, _) = bodies.objects.entry(id).or_insert((number, object));
            *since = number.min(*since);
        }
    }
    Ok(bodies)
}

/// `None`: it is lost. A second reading must confirm that, since one answer may be wrong.
async fn read_body(
    access: &Access,
    id: ObjectId,
    body: &ObjectRef,
) -> Result<Option<OpenedBody>, ChainError> {
    let (store, name) = (access.store(), access.names().object(ObjectKind::Body, id));
    let reading = async {
        access.ensure_index_key(body).await?;
        let bytes = store.get(&name, body.size_bytes).await?;
        let expected = access.expected(ObjectKind::Body, Some(body));
        let opened = open_body(&bytes, &expected, &access.keyring());
        Ok::<_, ChainError>(opened.map_err(AccessError::from)?)
    };
    match reading.await {
        Err(error) if error.is_loss() => match store.examine(&name, &body.sha256).await? {
            Condition::Lost(_) => Ok(None),
            _ => Err(error),
        },
        read => read.map(Some),
    }
}

/// Adds the objects that the head and the `bodies` name, and ends the intervals of those that a
/// lost commit has removed.
///
/// # Errors
/// The result does not give each snapshot its own objects.
pub(super) fn settle(
    chain: &Chain,
    replay: &mut Replay,
    bodies: &Bodies,
) -> Result<(), ChainError> {
    let (head, kept) = (chain.head(), chain.catalogue.numbers());
    let of_head = named_by_head(head);
    let first_unknown = replay.first_unknown().unwrap_or(head.number);
    let of_bodies = bodies.objects.iter().map(|(id, (added, object))| (id, *added, object));
    let named = of_head.iter().map(|(id, object)| (id, first_unknown, object)).chain(of_bodies);
    for (id, added, object) in named {
        let new = || StoredObject::new(object.clone(), added);
        replay.objects.entry(*id).or_insert_with(new).is_given_up |= bodies.lost.contains(id);
    }
    let is_later_pack = |it: &&StoredObject| it.object.pack.is_some() && it.added > first_unknown;
    let later_packs = Vec::from_iter(replay.objects.values().filter(is_later_pack).cloned());
    for (id, stored) in replay.objects.iter_mut().filter(|(_, stored)| stored.removed.is_none()) {
        let end = match stored.object.kind() {
            ObjectKind::Segment | ObjectKind::Spill => {
                let mut later = bodies.contents.range(stored.added + 1..);
                later.find(|(_, contents)| !contents.contains(id)).map(|(number, _)| *number)
            }
            ObjectKind::Page | ObjectKind::Ledger | ObjectKind::Files => {
                (!of_head.contains_key(id)).then_some(head.number)
            }
            ObjectKind::Pack => {
                let mut later = later_packs.iter().filter(|later| later.added > stored.added);
                let is_replaced = later.any(|later| overlap(&later.object, &stored.object));
                (is_replaced || has_expired(head, &stored.object)).then_some(head.number)
            }
            _ => None,
        };
        // No kept snapshot lies in the interval of a condemned object.
        let next_snapshot = kept.range(stored.added + 1..).next().copied().unwrap_or(u64::MAX);
        let condemned = stored.condemned.map(|condemned| condemned.number.min(next_snapshot));
        stored.removed = end.into_iter().chain(condemned).min();
    }
    check(chain, &replay.objects, bodies, &of_head).map_err(|detail| chain.contradiction(detail))
}

fn named_by_head(head: &Commit) -> Named {
    let pages = head.pages.iter().flat_map(|page| &page.object);
    let ledger = head.ledger.iter().flat_map(|ledger| &ledger.object);
    let versions = head.node_files.iter().flat_map(|index| &index.versions);
    by_id(pages.chain(ledger).chain(versions.flat_map(|version| &version.object)))
}

fn by_id<'a>(objects: impl Iterator<Item = &'a ObjectRef>) -> Named {
    objects.filter_map(|object| Some((object_id(object).ok()?, object.clone()))).collect()
}

fn check(
    chain: &Chain,
    objects: &BTreeMap<ObjectId, StoredObject>,
    bodies: &Bodies,
    of_head: &Named,
) -> Result<(), String> {
    for entry in chain.catalogue.entries() {
        let body = ObjectId::from_bytes(&entry.body_id).ok().and_then(|id| objects.get(&id));
        if !body.is_some_and(|it| it.added == entry.number && it.object.sha256 == entry.body_sha256)
        {
            return Err(format!("the commits name another body for snapshot {}", entry.number));
        }
    }
    for (number, contents) in &bodies.contents {
        let is_content = |(_, stored): &(&ObjectId, &StoredObject)| {
            matches!(stored.object.kind(), ObjectKind::Segment | ObjectKind::Spill)
                && (stored.added..stored.removed.unwrap_or(u64::MAX)).contains(number)
        };
        if !objects.iter().filter(is_content).map(|(id, _)| id).eq(contents) {
            return Err(format!("the commits name other objects for snapshot {number}"));
        }
    }
    match of_head.keys().find(|id| objects.get(id).is_none_or(|it| it.removed.is_some())) {
        Some(id) => Err(format!("the head names object {id}, which a commit has removed")),
        None => Ok(()),
    }
}
