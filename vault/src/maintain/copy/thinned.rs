//! What a copy reads in its target before it brings the commits that forget snapshots.
//!
//! The prune has read what replaces those snapshots, but only in the source.

use crate::chain::Chain;
use crate::data::restorable::unshared_objects;
use crate::proto::ObjectKind;
use crate::store::ObjectInfo;
use std::collections::BTreeSet;

/// The names of the packs and the earlier snapshots' objects that take the place of snapshots which
/// a target with the `listed` objects still has.
pub(super) fn replacements(chain: &Chain, listed: &[ObjectInfo]) -> BTreeSet<String> {
    let (names, objects) = (chain.access().names(), chain.state().objects());
    let mut found = BTreeSet::new();
    let commits = listed.iter().filter_map(|item| names.parse_commit(&item.name));
    let Some((_, copied)) = commits.max() else { return found };
    let bodies = objects.values().filter(|stored| {
        stored.object.kind() == ObjectKind::Body
            && stored.condemned.is_some_and(|condemned| condemned.number > copied)
    });
    let forgotten = BTreeSet::from_iter(bodies.map(|body| body.added));
    let (packs, entries) = (chain.packs(), || chain.catalogue().entries());
    for (base, next) in entries().zip(entries().skip(1)) {
        let Some(last) = forgotten.range(base.number..next.number).next_back() else { continue };
        let end = if base.lineage_id == next.lineage_id { next.revision } else { i64::MAX };
        let epochs = chain.head().log_epochs().iter();
        let own = epochs.filter(|listed| listed.lineage_id == base.lineage_id);
        let mut between = Vec::from_iter(own.flat_map(|own| packs.among(own.epoch, 0..u64::MAX)));
        between.retain(|pack| {
            base.revision <= pack.range.through_revision && pack.range.after_revision < end
        });
        // Otherwise the snapshots were older than the window.
        if between.iter().any(|pack| pack.range.after_revision <= base.revision) {
            found.extend(between.iter().map(|pack| pack.name.clone()));
            let of_base = unshared_objects(chain, base.number, *last).into_iter();
            found.extend(of_base.map(|id| names.object(objects[&id].object.kind(), id)));
        }
    }
    found
}
