//! Finds the objects that went while no write was recorded: in a gap of the log, or with a restore
//! of the cluster. The states on both sides of such a break are compared.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_kube::deletions::{GoneIn, Mark, Trace, is_going, may_be_near, recorded_version};
use holdfast_kube::layout::Place;
use holdfast_vault::log::Writes;
use holdfast_vault::restorable::Span;

use super::deletions::{Past, Since, Wanted};
use super::moment::SERIES_MS;
use crate::read::browse::diff::{Change, diff};
use crate::read::point::PointError;
use crate::read::select::Selected;

/// Where one span does not lead to the next.
pub(super) struct Break {
    /// The last revision that the vault lacks.
    /// Before a restore, only the log shows that there is none.
    pub(super) last_lacking: Option<Mark>,
    /// The revision after the last state before it, with that state's time.
    pub(super) from: Mark,
    /// The snapshot after it.
    pub(super) to: Mark,
}

/// A folder, a namespace and the name of a Helm release.
type Release<'p> = [&'p str; 3];

fn version(place: &Place) -> Option<(Release<'_>, u64)> {
    let Place { folder, namespace, name } = place;
    let (release, version) = recorded_version([folder, namespace, name])?;
    Some(([folder, namespace, release], version))
}

impl Past<'_> {
    /// Newest first.
    pub(super) fn breaks(&self, since: Since) -> Vec<Break> {
        let between = |before: &Span, after: &Span| {
            let (end, base) = (before.end(), &after.base);
            let from = self.mark_in(&before.base.lineage_id, end.revision + 1, Some(end.time_ms));
            let to = self.mark_in(&base.lineage_id, base.revision, Some(base.time_ms));
            let last_lacking = match from.history == to.history {
                true => Some(Mark { revision: base.compact_revision - 1, ..to }),
                false => (before.route.complete_ms == 0).then_some(from),
            };
            let is_break = last_lacking.is_none_or(|it| it.revision >= from.revision);
            let is_inside = base.time_ms >= since.time_ms && from.revision >= since.revision;
            (is_break && is_inside).then_some(Break { last_lacking, from, to })
        };
        let pairs = self.points.restorable.spans.windows(2).rev();
        pairs.filter_map(|pair| between(&pair[0], &pair[1])).collect()
    }

    /// A warning if the vault may not know all of the minute before the first write of a deletion.
    pub(super) fn gap_before(&self, began: Mark) -> Option<&'static str> {
        let is_recent = |it: &Break| it.from < began && may_be_near(it.to, began, SERIES_MS);
        if self.breaks(Since::default()).iter().any(is_recent) {
            return Some(
                "a gap in the log or a restore may lie in the minute before this deletion. What \
                 went earlier is not in this plan; `holdfast kube deleted` lists it",
            );
        }
        let first = &self.points.restorable.spans.first()?.base;
        let start = self.mark_in(&first.lineage_id, first.compact_revision, Some(first.time_ms));
        (first.compact_revision > 1 && may_be_near(start, began, SERIES_MS)).then_some(
            "the backup may begin in the minute before this deletion. What went earlier is not in \
             this plan",
        )
    }

    /// A warning if the vault lacks the revision after a state.
    pub fn gap_after(&self, state: &Selected) -> Option<String> {
        let Mark { history, revision, .. } = self.mark_of(state);
        let follows = |it: &Break| {
            it.last_lacking.is_some()
                && (it.from.history, it.from.revision) == (history, revision + 1)
        };
        self.breaks(Since::default()).iter().any(follows).then(|| {
            "a gap in the log follows this state. An object that was deleted in the gap may have \
             had later contents"
                .to_owned()
        })
    }

    /// The wanted objects that exist before a break, and are gone or replaced after it. Also gives
    /// one that has changed and cannot be read, so that it may have been replaced.
    pub(super) async fn gone_in(
        &self,
        Break { from, to, .. }: &Break,
        wanted: &Wanted,
    ) -> Result<(Vec<Trace>, Option<Place>), PointError> {
        let before = self.state_before(*from).await?;
        let after = self.state_before(Mark { revision: to.revision + 1, ..*to }).await?;
        let (layout, mut changes) = (&self.reader.layout, BTreeMap::new());
        for (key, change) in diff(&mut self.chain.clone(), (&before, &after), b"").await? {
            if layout.parts(&key).is_some_and(|parts| wanted(parts) != Writes::None) {
                changes.extend(layout.place(&key).map(|place| (place, change)));
            }
        }
        let with = |kinds: &[Change]| -> BTreeSet<Place> {
            changes.iter().filter(|it| kinds.contains(it.1)).map(|it| it.0.clone()).collect()
        };
        let (earlier, later) =
            (with(&[Change::Removed, Change::Changed]), with(&[Change::Changed]));
        if earlier.is_empty() {
            return Ok(Default::default());
        }
        let old = self.read_among(&before, earlier).await?;
        let new = match later.is_empty() {
            true => None,
            false => Some(self.read_among(&after, later).await?),
        };
        // `Some(false)`: its deletion has begun. Helm may keep such a record for good.
        let has_gone = |place: &Place| {
            let Some(new) = new.as_ref().and_then(|it| it.get(place)) else { return Some(true) };
            let (old, new) = (old.get(place)?.metadata().ok()?, new.metadata().ok()?);
            let is_watched = wanted(place.parts()) == Writes::All;
            let has_begun = is_watched && is_going(&new) && !is_going(&old);
            (old.uid() != new.uid() || has_begun).then(|| old.uid() != new.uid())
        };
        // An upgrade adds a higher record. One that stays and changes is of the same release too.
        let mut highest = BTreeMap::<Release<'_>, u64>::new();
        for (place, change) in &changes {
            let Some((release, number)) = version(place) else { continue };
            let number = match change {
                Change::Added => number,
                Change::Changed if has_gone(place).is_none() => u64::MAX,
                _ => continue,
            };
            highest.entry(release).and_modify(|it| *it = number.max(*it)).or_insert(number);
        }
        let cause = if from.history == to.history { GoneIn::Gap } else { GoneIn::Restore };
        let traces = old.all().filter_map(|entry| {
            let place = entry.place();
            let (is_gone, object) =
                (has_gone(&place)?, entry.object().or_else(|_| entry.metadata()).ok());
            let has_successor = version(&place)
                .is_some_and(|(release, own)| highest.get(&release).is_some_and(|it| *it > own));
            let last = (entry.revision(), object.as_ref());
            Some(Trace { is_gone, ..Trace::unseen(place, (*from, cause), last, has_successor) })
        });
        let is_unreadable = |it: &Place| {
            let states = new.iter().chain([&old]);
            states.filter_map(|state| state.get(it)).any(|it| it.metadata().is_err())
        };
        Ok((traces.collect(), with(&[Change::Changed]).into_iter().find(is_unreadable)))
    }
}
