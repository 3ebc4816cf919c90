//! Reads one state in which each object is from the revision that [`Moments`] gives it.

use std::collections::HashSet;
use std::sync::Arc;

use holdfast_kube::deletions::{Mark, Moments, is_short_lived};
use holdfast_kube::layout::{Layout, Place};
use holdfast_vault::log::Writes;

use super::state::Draft;
use crate::read::browse::KeyChange;
use crate::read::past::{Past, Wanted};
use crate::read::point::PointError;
use crate::read::select::Selected;

/// The objects, and each state from which some were read with the write that should follow it.
/// The base comes first. A state is earlier than that write if the log is damaged.
pub(super) async fn read(
    past: &Past<'_>,
    layout: &Layout,
    moments: &Moments,
    base: (Selected, Mark),
) -> Result<(Draft, Vec<(Selected, Mark)>), PointError> {
    let marks = Vec::from_iter(moments.marks().range(..base.1).copied());
    let (own, last) = (Arc::new(moments.clone()), base.1);
    let earlier = move |[folder, namespace, name]: [&str; 3]| {
        own.of(&Place::new(folder, namespace, name)).filter(|mark| *mark < last)
    };
    let (has_earlier, mark_of) = (!marks.is_empty(), earlier.clone());
    let in_base =
        move |parts: [&str; 3]| parts[0] != "events" && (!has_earlier || mark_of(parts).is_none());
    let wanted = Wanted::objects(layout, in_base);
    let (mut draft, mut states) =
        (Draft::default().add(past.chain, &base.0, wanted).await?, vec![base]);

    // No log leads across a break, so each stretch needs a state of its own.
    for stretch in marks.chunk_by(|a, b| past.breaks.stretch(*a) == past.breaks.stretch(*b)) {
        let (first, last, mark_of) = (stretch[0], stretch[stretch.len() - 1], earlier.clone());
        let is_own = move |from: Mark| {
            let mark_of = mark_of.clone();
            Wanted::objects(layout, move |parts| {
                !is_short_lived(parts[0])
                    && mark_of(parts).is_some_and(|mark| (from..=last).contains(&mark))
            })
        };
        let state = past.state_before(first).await?;
        draft = draft.add(past.chain, &state, is_own(first)).await?;
        states.push((state, first));
        let Some(second) = stretch.get(1) else { continue };

        let mut history = past.history(is_own(*second).keys(Writes::All), 0);
        history.skip_below(past.timeline_id(first), first.revision);
        let mut done = HashSet::new();
        while let Some((written, KeyChange { entry, deleted, .. })) =
            past.next(&mut history, 0).await?
            && written >= first
        {
            let is_before =
                layout.parts(&entry.key).and_then(&earlier).is_some_and(|mark| written < mark);
            if is_before && done.insert(entry.key.clone()) {
                match deleted {
                    true => draft.remove(&entry.key),
                    false => draft.put(&entry.key, entry.mod_revision, &entry.value)?,
                }
            }
        }
    }
    Ok((draft, states))
}
