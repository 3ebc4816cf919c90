//! Finds what was deleted from a namespace or of a definition just before that went too, as
//! `kubectl delete -f FOLDER` does it. Whoever names the one expects the other back as well.

use std::collections::BTreeSet;

use holdfast_kube::deletions::{
    Deletion, Trace, group, is_container, is_going, is_inside, is_near,
};
use holdfast_kube::layout::Place;
use holdfast_vault::log::Writes;

use super::deletions::{Past, Since};
use super::moment::{SERIES_MS, listed};
use super::state::read_places;
use crate::point::PointError;
use crate::select::Selected;

fn parts(Place { folder, namespace, name }: &Place) -> [&str; 3] {
    [folder, namespace, name]
}

impl Past<'_> {
    /// The deletions inside the containers among `roots`, in the minute before `selected`, that
    /// nobody had made good by then.
    pub(super) async fn emptied(
        &self,
        roots: &[Trace],
        selected: &Selected,
    ) -> Result<Vec<Deletion>, PointError> {
        let containers = roots.iter().map(|it| &it.place).filter(|it| is_container(&it.folder));
        let containers = Vec::from_iter(containers.cloned());
        let Some(first) = roots.first().map(|it| it.began).filter(|_| !containers.is_empty())
        else {
            return Ok(Vec::new());
        };
        let is_contained = move |parts: [&str; 3]| containers.iter().any(|it| is_inside(it, parts));
        let since = match first.time_ms {
            Some(time_ms) => Since { time_ms: time_ms - SERIES_MS, revision: 0 },
            None => Since { time_ms: 0, revision: first.revision - SERIES_MS / 100 },
        };
        // A Helm release may have objects outside of namespaces.
        let is_near_by = is_contained.clone();
        let wanted = move |parts: [&str; 3]| match parts[1].is_empty() || is_near_by(parts) {
            true => listed(parts),
            false => Writes::None,
        };
        let mut found = group(self.deletions(since, wanted, |_| true).await?.traces);
        found.retain(|it| {
            it.began < first
                && is_near(it.began, first, SERIES_MS)
                && !it.is_routine
                && it.unseen().is_none()
                && it.roots.iter().any(|it| is_contained(parts(&it.place)))
        });
        if found.is_empty() {
            return Ok(found);
        }
        let places = found.iter().flat_map(|it| &it.roots).map(|it| it.place.clone());
        let state =
            read_places(self.chain, selected, self.reader, BTreeSet::from_iter(places)).await?;
        let is_lost = |root: &Trace| {
            root.began < first
                && is_contained(parts(&root.place))
                && state.get(&root.place).is_none_or(|it| it.object().is_ok_and(|it| is_going(&it)))
        };
        found.iter_mut().for_each(|it| it.roots.retain(is_lost));
        found.retain(|it| !it.roots.is_empty());
        Ok(found)
    }
}
