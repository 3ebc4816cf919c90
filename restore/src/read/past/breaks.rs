//! Finds the keys that disappeared without a recorded deletion.
//!
//! That happens in a *break*: a gap in the revision log, or a restore of the cluster. The states
//! before and after each break are compared.

use holdfast_kube::deletions::{Break, Breaks, GoneIn, Mark, Period, Trace};
use holdfast_policies::outcome::{Caveat, Kind};
use holdfast_vault::restorable::{Restorable, Span};

use super::{Past, Wanted, check_count};
use crate::read::browse::diff::{Change, diff};
use crate::read::browse::is_in_window;
use crate::read::point::PointError;
use crate::support::text;

/// The most breaks at which all keys are compared.
const MAX_BREAKS: usize = 48;
/// The most breaks at which a few named keys are compared.
const MAX_BREAKS_FOR_FEW_KEYS: usize = 400;

/// The breaks between consecutive spans, and the point at which the first span begins.
pub(super) fn find(spans: &[Span]) -> Breaks {
    let earliest = |history, since_ms: i64, span: &Span| Mark {
        served: Period { since_ms, until_ms: since_ms.max(span.base.time_ms) },
        ..Mark::new(history, span.base.compact_revision.max(1), Some(span.base.time_ms))
    };
    let Some(first) = spans.first() else { return Breaks::default() };
    let (mut all, mut history) = (Vec::new(), 0);
    for (before, after) in spans.iter().zip(&spans[1..]) {
        let (end, is_restore) = (before.end(), before.base.timeline_id != after.base.timeline_id);
        let from = Mark::new(history, end.revision + 1, Some(end.time_ms));
        history += usize::from(is_restore);
        let resumes = earliest(history, end.time_ms, after);
        if is_restore || resumes > from {
            let lacks_writes = !is_restore || before.route.complete_ms == 0;
            let from = Mark { served: resumes.served, ..from };
            all.push(Break { from, resumes, snapshot: after.base.revision, lacks_writes });
        }
    }
    Breaks { first: earliest(0, 0, first), all }
}

impl Past<'_> {
    /// A warning if `since_ms` is before the oldest revision that the backup has.
    pub(crate) fn beginning(&self, since_ms: i64) -> Option<String> {
        let Mark { revision, served, .. } = self.breaks.first;
        (revision > 2 && since_ms < served.until_ms).then(|| {
            format!("the backup begins with revision {revision}, and knows no deletion before it")
        })
    }

    /// The writes of a period that the backup lacks.
    pub fn gaps(&self, period: Period) -> Vec<Caveat> {
        let mut all = self.gap_caveats(|gap| period.overlaps(gap.from.served));
        all.extend(self.beginning(period.since_ms).map(|it| Caveat::new(Kind::SnapshotsOnly, it)));
        all.extend(self.broken_warning(period).map(|it| Caveat::new(Kind::ChangesHidden, it)));
        all
    }

    /// Whether a break lies where the revision log should have all writes.
    pub(crate) fn is_hole(&self, gap: &Break) -> bool {
        let (spans, timeline) = (&self.points.restorable.spans, self.timeline_id(gap.resumes));
        let is_next =
            |span: &&Span| span.base.timeline_id == timeline && span.base.revision == gap.snapshot;
        let next = spans.iter().find(is_next).filter(|_| gap.cause() == GoneIn::Gap);
        next.is_some_and(|next| is_in_window(spans, &next.base))
    }

    /// One caveat for the chosen breaks inside the log's window, and one for the others.
    fn gap_caveats(&self, is_chosen: impl Fn(&Break) -> bool) -> Vec<Caveat> {
        let caveat = |(is_hole, kind)| {
            let is_meant =
                |gap: &Break| gap.lacks_writes && is_chosen(gap) && self.is_hole(gap) == is_hole;
            Some(Caveat::new(kind, self.gap_warning(is_meant)?))
        };
        [(true, Kind::ChangesHidden), (false, Kind::SnapshotsOnly)]
            .into_iter()
            .filter_map(caveat)
            .collect()
    }

    /// A warning if a period overlaps the time after a broken snapshot, and the log of an earlier
    /// snapshot does not cover that time.
    fn broken_warning(&self, period: Period) -> Option<String> {
        let Restorable { spans, broken, .. } = &self.points.restorable;
        let (number, reason) = broken.iter().find(|(number, _)| {
            let Some(entry) = self.chain.catalogue().get(**number) else { return false };
            let (before, after) =
                spans.split_at(spans.partition_point(|span| span.base.number < entry.number));
            let is_reached = before.last().is_some_and(|span| {
                span.base.timeline_id == entry.timeline_id && span.route.through >= entry.revision
            });
            let until_ms = after.first().map_or(i64::MAX, |span| span.base.time_ms);
            !is_reached && period.overlaps(Period { since_ms: entry.moment_ms(), until_ms })
        })?;
        Some(format!(
            "changes may be missing or wrongly dated: snapshot {number} is broken: {reason}"
        ))
    }

    /// Warns of gaps in the log after `deletion`, or of all gaps if it is `None`.
    pub(crate) fn gaps_after(&self, deletion: Option<&Trace>) -> Vec<Caveat> {
        let Some(Trace { began, .. }) = deletion else { return self.gaps(Period::ALWAYS) };
        self.gap_caveats(|gap| gap.from >= *began)
    }

    /// Warns of the gaps that may hide writes after this one.
    pub(crate) fn gaps_beyond(&self, write: Mark) -> Vec<Caveat> {
        self.gap_caveats(|gap| gap.resumes > write)
    }

    /// A write at which a deletion has certainly ended. If no write shows it, that is the first
    /// state after its break.
    pub(crate) fn end_of(&self, trace: &Trace) -> Mark {
        let gap = self.breaks.all.get(self.breaks.stretch(trace.began));
        gap.filter(|_| trace.unseen.is_some()).map_or(trace.ended, |gap| gap.end().max(trace.ended))
    }

    /// One warning for all the chosen breaks; `None` if none is chosen.
    pub(crate) fn gap_warning(&self, is_chosen: impl Fn(&Break) -> bool) -> Option<String> {
        let gaps = self.breaks.all.iter().filter(|gap| is_chosen(gap));
        let (count, last) = (text::count(gaps.clone().count(), "period"), gaps.last()?);
        let is_gap = last.cause() == GoneIn::Gap;
        let revision = if is_gap { last.resumes.revision - 1 } else { last.from.revision };
        Some(format!(
            "the backup has only snapshots for {count} up to revision {revision}, and may lack writes of that time"
        ))
    }

    /// Adds a trace for each wanted key that has disappeared in a break within the period.
    pub(super) async fn add_keys_deleted_in_gaps(
        &self,
        traces: &mut Vec<Trace>,
        wanted: &Wanted,
        period: Period,
    ) -> Result<(), PointError> {
        let limit = if wanted.few().is_some() { MAX_BREAKS_FOR_FEW_KEYS } else { MAX_BREAKS };
        let mut inside = self.breaks.all.clone();
        inside.retain(|gap| period.overlaps(gap.from.served));
        if inside.drain(..inside.len().saturating_sub(limit)).len() > 0 {
            self.gap_limit.set(Some(limit));
        }
        for gap in inside {
            traces.extend(self.or_damage(self.keys_deleted_in(gap, wanted).await));
            check_count(traces.len())?;
        }
        Ok(())
    }

    /// The wanted keys that exist before a break, and are gone or replaced after it.
    async fn keys_deleted_in(&self, gap: Break, wanted: &Wanted) -> Result<Vec<Trace>, PointError> {
        let before = self.state_before(gap.from).await?;
        let after = self.state_before(Mark { revision: gap.snapshot + 1, ..gap.resumes }).await?;
        let (mut earlier, mut later, mut stays) = (wanted.clone(), wanted.clone(), Vec::new());
        if wanted.few().is_none() {
            let mut changes = diff(&mut self.chain.clone(), (&before, &after), b"").await?;
            changes.retain(|key, _| wanted.has(key));
            let with = |kinds: &'static [Change]| {
                changes.iter().filter(|(_, change)| kinds.contains(change)).map(|(key, _)| &key[..])
            };
            earlier = Wanted::among(with(&[Change::Removed, Change::Changed]));
            later = Wanted::among(with(&[Change::Changed]));
            stays.extend(with(&[Change::Added, Change::Changed]).map(|key| self.values.place(key)));
        }
        let old = self.versions(&before, &earlier, None).await?;
        let new = self.versions(&after, &later, None).await?;
        let is_gap = gap.cause() == GoneIn::Gap;
        let gone = old.into_iter().filter(|(key, version)| {
            new.get(key).is_none_or(|later| !later.is_of_same_object(version, is_gap))
        });
        let trace =
            |(key, last): (Box<_>, _)| gap.trace(&key, self.values.place(&key), last, &stays);
        Ok(gone.map(trace).collect())
    }
}
