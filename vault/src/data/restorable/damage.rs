//! Fills the store's account of damage for one cluster, and derives the broken snapshots from it.
//!
//! Listings show which objects are missing, have the wrong length or are archived. Changed bytes
//! show only to a read, so the objects that agents and checks have reported are read.

use crate::chain::access::Access;
use crate::chain::state::StoredObject;
use crate::chain::{Chain, ChainError};
use crate::data::agents;
use crate::data::snapshot::{SnapshotError, read_body};
use crate::format::ObjectId;
use crate::proto::segment_ref::Class;
use crate::proto::{CatalogueEntry, ObjectKind, ObjectRef};
use crate::store::{Condition, Damage, MAX_LISTED, ObjectInfo, PAGE_OBJECTS, StoreError};
use futures::future::{join_all, try_join_all};
use futures::{StreamExt, TryStreamExt};
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// After this many objects that are really lost, the listing is believed.
const LOSSES_ASKED: usize = 16;
/// Up to so many objects of a snapshot are asked for by name; for more, a listing is cheaper.
const OBJECTS_ASKED: usize = 32;

/// A large folder is listed in parts of about so many objects, which fit into one answer.
const PART_OBJECTS: usize = PAGE_OBJECTS * 9 / 10;
const PARTS_AT_ONCE: usize = 12;

/// Why a snapshot stays broken although its body is back.
pub(crate) const GIVEN_UP: &str = "it was lost together with a commit, so its snapshot cannot be \
    repaired. Restore a later one; retention removes this one unless it is pinned";

/// The objects that snapshots consist of.
pub const KINDS: [ObjectKind; 3] = [ObjectKind::Segment, ObjectKind::Body, ObjectKind::Spill];

/// Objects of the chain, by name.
pub(crate) type Objects<'c> = BTreeMap<String, &'c ObjectRef>;

/// The objects that are missing, have the wrong length or are archived, by name.
pub(crate) type Faults = BTreeMap<String, Condition>;

impl StoredObject {
    /// Whether a snapshot needs it.
    pub fn is_needed_by(&self, snapshot: u64) -> bool {
        let interval = self.added..self.removed.unwrap_or(u64::MAX);
        self.object.kind() != ObjectKind::Pack && interval.contains(&snapshot)
    }

    /// Whether it is a segment, a spilled bucket or the body of a snapshot.
    pub(crate) fn is_part_of(&self, snapshot: u64) -> bool {
        KINDS.contains(&self.object.kind()) && self.is_needed_by(snapshot)
    }

    /// Those of the `snapshots` that it is a part of.
    pub(crate) fn needed_by(&self, snapshots: &BTreeSet<u64>) -> Vec<u64> {
        let during = snapshots.range(self.added..self.removed.unwrap_or(u64::MAX));
        during.copied().filter(|number| self.is_part_of(*number)).collect()
    }
}

impl Chain {
    /// What is known of the objects in this chain's store.
    pub fn damage(&self) -> &Damage {
        self.access().store().damage()
    }

    /// The snapshots that need an object which is given up, or known to be lost or unavailable,
    /// each with the condition of its worst object.
    pub fn broken_snapshots(&self) -> BTreeMap<u64, Condition> {
        let snapshots = self.catalogue().numbers();
        let mut broken = BTreeMap::new();
        let given_up = self.given_up().map(|(name, _)| {
            let reason = format!("{name}: {GIVEN_UP}");
            (name, Condition::Lost(reason))
        });
        for (name, condition) in self.damage().faults().into_iter().chain(given_up) {
            let Some(stored) = self.stored(&name) else { continue };
            for number in stored.needed_by(&snapshots) {
                if !broken.get(&number).is_some_and(Condition::is_lost) {
                    broken.insert(number, condition.clone());
                }
            }
        }
        broken
    }

    /// The name of each body that a bridge has given up, with the number of its snapshot.
    pub fn given_up(&self) -> impl Iterator<Item = (String, u64)> {
        let given_up = self.state().objects().iter().filter(|(_, stored)| stored.is_given_up);
        given_up.map(|(id, stored)| (self.name_of(*id), stored.added))
    }

    /// The snapshots that have lost nothing, but need an object or a wrapped key that is
    /// unavailable. They restore again when the store returns it.
    pub fn unavailable_snapshots(&self) -> BTreeSet<u64> {
        let faults = self.damage().faults();
        let is_unavailable = |name: &String| faults.get(name).is_some_and(|fault| !fault.is_lost());
        let snapshots = self.catalogue().numbers();
        let broken = self.broken_snapshots();
        let mut unavailable = BTreeSet::from_iter(broken.keys().copied());
        for key in &self.head().sealing_keys {
            let mut wraps = key.wraps.iter().flat_map(|wrap| self.access().wrap_names(key, wrap));
            if wraps.any(|name| is_unavailable(&name)) {
                let sealed = self.state().objects().values().filter(|stored| {
                    [&stored.object.data_key_id, &stored.object.index_key_id].contains(&&key.id)
                });
                unavailable.extend(sealed.flat_map(|stored| stored.needed_by(&snapshots)));
            }
        }
        unavailable.retain(|number| !broken.get(number).is_some_and(Condition::is_lost));
        unavailable
    }

    /// Begins a look at the store; see [`Damage::expire`].
    pub(crate) fn begin_look(&self) {
        let names = self.access().names();
        self.damage().expire(|name| match names.parse_log(name) {
            Some(place) => self.head().has_expired(place),
            None => names.parse_object(name).is_some() && self.stored(name).is_none(),
        });
    }

    /// Adds what agents and checks have recorded in the store, unless the caller has done that.
    pub(crate) async fn read_findings(&self) {
        if !self.damage().take_has_findings() {
            self.damage().report(agents::recorded_damage(self, self.access().store()).await);
        }
    }

    /// The name of an object that the chain has.
    pub(crate) fn name_of(&self, id: ObjectId) -> String {
        self.access().names().object(self.state().objects()[&id].object.kind(), id)
    }

    fn stored(&self, name: &str) -> Option<&StoredObject> {
        self.state().objects().get(&self.access().names().parse_object(name)?.1)
    }

    /// The objects of these snapshots.
    fn objects_of(&self, snapshots: &BTreeSet<u64>) -> Objects<'_> {
        let needed = self.state().objects().iter().filter(|(_, stored)| {
            KINDS.contains(&stored.object.kind()) && stored.is_needed(snapshots)
        });
        let needed = needed.filter(|(_, stored)| snapshots.last() >= Some(&stored.added));
        needed.map(|(id, stored)| (self.name_of(*id), &stored.object)).collect()
    }

    /// Finds out which objects of all snapshots are missing, have the wrong length or are archived.
    pub(crate) async fn list_snapshots(&self) -> Result<(), ChainError> {
        list_objects(self.access(), &self.objects_of(&self.catalogue().numbers())).await?;
        Ok(())
    }

    /// Like [`Chain::list_snapshots`], and gives the faults of the packs.
    #[crate::boxed]
    pub(crate) async fn list_snapshots_and_packs(&self) -> Result<Faults, ChainError> {
        let packs = self.state().live().filter(|(_, stored)| stored.object.pack.is_some());
        let packs = packs.map(|(id, stored)| (self.name_of(*id), &stored.object)).collect();
        let packs = async { Ok(list_objects(self.access(), &packs).await?) };
        Ok(futures::try_join!(self.list_snapshots(), packs)?.1)
    }

    /// Finds out which objects of one snapshot are missing, have the wrong length or are archived.
    #[crate::boxed]
    pub(crate) async fn find_objects(&self, snapshot: u64) -> Result<(), ChainError> {
        let store = self.access().store();
        let objects = self.objects_of(&[snapshot].into());
        if objects.len() <= OBJECTS_ASKED {
            let ask = |(name, object): (&String, &&ObjectRef)| {
                let name = name.clone();
                let object = ObjectRef::clone(object);
                async move {
                    store.keep(&name, object.size_bytes, &object.sha256).await
                        || store
                            .head(&name)
                            .await
                            .is_ok_and(|at| at.size_bytes == object.size_bytes)
                }
            };
            let asked = join_all(Vec::from_iter(objects.iter().map(ask))).await;
            if asked.into_iter().all(|is_there| is_there) {
                for (name, condition) in store.unavailable(objects.into_keys().collect()).await? {
                    self.damage().note(&name, condition);
                }
                return Ok(());
            }
        }
        list_objects(self.access(), &objects).await?;
        Ok(())
    }

    /// Why a snapshot of a chain with a gap does not restore. Such a chain names no segments, so
    /// those in the snapshot's body are looked for. `known` keeps the objects that were checked.
    #[crate::boxed]
    pub(crate) async fn fault_by_body(
        &self,
        entry: &CatalogueEntry,
        known: &mut BTreeMap<String, Condition>,
    ) -> Result<Option<String>, SnapshotError> {
        let body = read_body(self, entry).await?.body;
        let restored = body.segments.iter().filter(|segment| segment.class() != Class::Contested);
        let segments = restored.filter_map(|segment| segment.object.as_ref());
        let spills = body.buckets.iter().filter_map(|bucket| bucket.spill.as_ref());
        let named = segments.chain(spills).filter_map(|object| {
            let id = ObjectId::from_bytes(&object.object_id).ok()?;
            Some((self.access().names().object(object.kind(), id), object))
        });
        let objects = Objects::from_iter(named);
        let mut new = objects.clone();
        new.retain(|name, _| !known.contains_key(name));
        known.extend(new.keys().map(|name| (name.clone(), Condition::Readable)));
        known.extend(list_objects(self.access(), &new).await.map_err(ChainError::from)?);
        Ok(objects.keys().find_map(|name| known[name].fault().map(str::to_owned)))
    }

    /// Reads the doubted objects of these snapshots, unless only lost snapshots need them.
    #[crate::boxed]
    pub(crate) async fn verify_doubted(&self, snapshots: &BTreeSet<u64>) -> Result<(), ChainError> {
        let mut left = snapshots.clone();
        for name in self.damage().doubted() {
            let Some(stored) = self.stored(&name) else { continue };
            let needing = stored.needed_by(&left);
            if !needing.is_empty()
                && self.access().store().verify(&name, &stored.object.sha256).await?.is_lost()
            {
                left.retain(|number| needing.binary_search(number).is_err());
            }
        }
        Ok(())
    }
}

/// Lists the folders of these objects. Records and gives those that are missing, have the wrong
/// length or are archived.
#[crate::boxed]
pub(crate) async fn list_objects(
    access: &Access,
    objects: &Objects<'_>,
) -> Result<BTreeMap<String, Condition>, StoreError> {
    let store = access.store();
    let kinds = BTreeSet::from_iter(objects.values().map(|object| object.kind()));
    let list = |kind| {
        let expected = objects.values().filter(|object| object.kind() == kind).count();
        list_sizes(access, kind, expected)
    };
    let listed = try_join_all(Vec::from_iter(kinds.into_iter().map(list))).await?;
    let sizes = HashMap::<_, _>::from_iter(listed.into_iter().flatten());
    let mut present = Vec::new();
    let mut faults = BTreeMap::new();
    for (name, object) in objects {
        let expected = object.size_bytes;
        let id = ObjectId::from_bytes(&object.object_id);
        let mut size = id.ok().and_then(|id| sizes.get(&(object.kind(), id)).copied());
        // The listing may be out of date.
        if size != Some(expected) && faults.len() < LOSSES_ASKED {
            size = match store.head(name).await {
                Err(error) if error.is_loss() => None,
                Err(error) if error.is_unavailable() => size,
                found => Some(found?.size_bytes),
            };
        }
        let reason = match size {
            Some(size) if size == expected => {
                present.push(name.clone());
                continue;
            }
            Some(size) => format!("{name} has {size} bytes, but should have {expected}"),
            None => format!("{name} is missing"),
        };
        faults.insert(name.clone(), Condition::Lost(reason));
    }
    faults.append(&mut store.unavailable(present).await?);
    for (name, condition) in &faults {
        store.damage().note(name, condition.clone());
    }
    Ok(faults)
}

/// The lengths of the objects of a kind. Ids are random, so ranges of them have about equally many,
/// and can be listed side by side.
async fn list_sizes(
    access: &Access,
    kind: ObjectKind,
    expected: usize,
) -> Result<Vec<((ObjectKind, ObjectId), u64)>, StoreError> {
    let (store, folder) = (access.store(), access.names().objects(kind));
    let sizes = |listed: Vec<ObjectInfo>| {
        let size = |item: &ObjectInfo| {
            let id = item.name.strip_prefix(&folder)?.strip_prefix('/')?.parse().ok()?;
            Some(((kind, id), item.size_bytes))
        };
        Vec::from_iter(listed.iter().filter_map(size))
    };
    if expected <= PAGE_OBJECTS || store.page_objects() != PAGE_OBJECTS {
        return Ok(sizes(store.list_all(&folder, MAX_LISTED).await?));
    }
    let parts = expected.div_ceil(PART_OBJECTS);
    // No id has only these four digits, and `g` follows all of them.
    let bound = |part: usize| match part {
        0 => String::new(),
        _ if part == parts => format!("{folder}/g"),
        _ => format!("{folder}/{:04x}", (part << 16) / parts),
    };
    let list = |part: usize| {
        let (folder, after, last) = (&folder, bound(part), bound(part + 1));
        async move { Ok(sizes(store.list_between(folder, (&after, &last), MAX_LISTED).await?)) }
    };
    let listings = Vec::from_iter((0..parts).map(list));
    futures::stream::iter(listings).buffer_unordered(PARTS_AT_ONCE).try_concat().await
}
