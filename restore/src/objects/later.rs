//! Lets several objects share the moment before the first of their deletions.
//!
//! Each of the others, and all that it took along, gets the writes up to its own deletion.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_kube::deletions::{
    Deletion, Trace, is_container, is_going, is_inside, is_short_lived,
};
use holdfast_kube::layout::Place;
use holdfast_kube::print::title;
use holdfast_vault::log::Writes;

use super::deletions::{Past, Since};
use super::moment::MomentError;
use super::object;
use super::state::Draft;
use crate::read::browse::{BrowseError, KeyChange};

/// For some objects, the revision before which they are taken. That of a namespace or a definition
/// also holds for what is inside of it.
pub type Limits = BTreeMap<Place, i64>;

/// The limits of `roots`, oldest first, and of what these deletions show to have gone with them.
pub(super) fn limits(roots: &[Trace], deletions: &[Deletion]) -> Limits {
    let history = roots.first().map(|it| it.began.history);
    let own = roots.iter().filter(|it| Some(it.began.history) == history);
    let own = Limits::from_iter(own.map(|it| (it.place.clone(), it.began.revision)));
    let is_own = |it: &Trace| {
        Some(it.began.history) == history && own.get(&it.place) == Some(&it.began.revision)
    };
    let taken = deletions.iter().flat_map(Deletion::taken).filter(|(root, _)| is_own(root));
    let taken = taken.map(|(root, place)| (place.clone(), root.began.revision));
    taken.chain(own.clone()).collect()
}

/// Refuses roots of which a later one had lost objects since the first went. It gets the later
/// writes, but not such deletions.
pub(super) fn check_no_loss_between(
    roots: &[Trace],
    deletions: &[Deletion],
) -> Result<(), MomentError> {
    let [first, later @ ..] = roots else { return Ok(()) };
    let own = BTreeSet::from_iter(roots.iter().map(|it| &it.place));
    let others = Vec::from_iter(deletions.iter().filter(|it| {
        it.began > first.began
            && !it.is_routine
            && it.roots.iter().any(|it| !own.contains(&it.place))
    }));
    let has_lost =
        |root: &&Trace| others.iter().any(|it| it.began < root.began && it.has_taken_from(root));
    match later.iter().find(has_lost) {
        Some(root) => Err(MomentError::Apart(title(&first.place), title(&root.place))),
        None => Ok(()),
    }
}

impl Past<'_> {
    /// Refuses roots, oldest first, that have a break between them. A later one would lack the
    /// writes in there.
    pub(super) fn check_no_break_between(&self, roots: &[Trace]) -> Result<(), MomentError> {
        let [first, .., last] = roots else { return Ok(()) };
        let between = first.began..last.began;
        match self.breaks(Since::default()).iter().any(|it| between.contains(&it.from)) {
            true => Err(MomentError::Apart(title(&first.place), title(&last.place))),
            false => Ok(()),
        }
    }

    /// Gives each object its last write between a revision and its limit, other than those of a
    /// deletion.
    pub(super) async fn add_later_writes(
        &self,
        draft: &mut Draft,
        limits: &Limits,
        (lineage, revision): (&[u8], i64),
    ) -> Result<(), BrowseError> {
        if limits.values().all(|it| *it <= revision) {
            return Ok(());
        }
        let limits = limits.clone();
        let mut containers = limits.clone();
        containers.retain(|place, _| is_container(&place.folder));
        let limit = std::sync::Arc::new(move |parts @ [folder, namespace, name]: [&str; 3]| {
            let around = containers.iter().filter(|it| is_inside(it.0, parts)).map(|it| it.1);
            let own = limits.get(&Place::new(folder, namespace, name));
            *around.chain(own).min().filter(|_| !is_short_lived(folder)).unwrap_or(&0)
        });
        let wanted = limit.clone();
        let mut history =
            self.history(move |it| if wanted(it) > revision { Writes::All } else { Writes::None });
        let mut added = BTreeSet::new();
        while let Some((place, KeyChange { entry, deleted, .. })) =
            self.next(&mut history, lineage, Since { time_ms: 0, revision }).await?
        {
            if entry.mod_revision < limit(place.parts())
                && !deleted
                && !object(self.reader, &entry).is_ok_and(|it| is_going(&it))
                && added.insert(place)
            {
                draft.put(&entry.key, entry.mod_revision, &entry.value)?;
            }
        }
        Ok(())
    }
}
