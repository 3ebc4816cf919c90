//! Chooses the state before the newest deletion of a key, or of keys below a prefix.
//!
//! An object that is still terminating counts as deleted. Only a write shows a deletion here: what
//! went in a gap of the log is left to the operator, since the state before it may be much older.

use std::collections::BTreeSet;
use std::sync::Arc;

use holdfast_kube::deletions::{Break, Distance, Mark, Pause, Timeline, Trace, choice};
use holdfast_policies::outcome::{Caveat, Kind, Noted};
use holdfast_vault::log::Writes;

use super::{PointError, Points, lost_head};
use crate::read::browse::Keys;
use crate::read::past::{Past, Wanted, Window, in_brackets};
use crate::read::select::Selected;
use crate::support::origin::Origin;
use crate::support::text;

const ENCRYPTED: &str = "the API server has encrypted the value, so it is unknown whether it had \
    a deletionTimestamp already; `holdfast log KEY` lists the writes before the deletion";

const NEWER: &str = "some of the deleted keys were written after this state, so it lacks their last \
    values; `holdfast deleted` prints commands that return those";

impl Points<'_> {
    /// The state just before the newest deletion of these keys began.
    ///
    /// # Errors
    /// See [`PointError`].
    pub async fn before_delete(&self, keys: Keys) -> Result<Noted<Selected>, PointError> {
        self.before_delete_of(keys, true).await
    }

    /// The same, but a key that had a lease counts only if `counts_leased`.
    #[holdfast_vault::boxed(?Send)]
    pub async fn before_delete_of(
        &self,
        keys: Keys,
        counts_leased: bool,
    ) -> Result<Noted<Selected>, PointError> {
        let counts = |trace: &&Trace| counts_leased || !trace.is_routine();
        let is_prefix = matches!(keys, Keys::Prefix(_));
        let wanted = match keys {
            Keys::Exact(key) => Wanted::among([key]),
            Keys::Prefix(prefix) => Wanted::Matching(Arc::new(move |key| key.starts_with(&prefix))),
            Keys::Chosen(test) => Wanted::Matching(Arc::new(move |key| test(key) != Writes::None)),
        };
        let past = Past::new(self.chain, self, None);
        let window = Window { compares_states: false, ..past.newest_window() };
        let is_enough = |all: &Timeline| {
            let (series, _) = choice::last_keys(all.with_undone().filter(counts), is_prefix);
            series.first().is_some_and(|first| all.covers(first.began, Pause::KEY_SERIES.ms))
        };
        let timeline = past.search(&wanted, window, is_enough).await?;
        let (series, guess) = choice::last_keys(timeline.with_undone().filter(counts), is_prefix);
        let Some(last) = series.iter().max_by_key(|trace| trace.ended) else {
            let gaps = past.gap_warning(|one| one.lacks_writes);
            let gaps = gaps.map(|text| format!("{text}; `holdfast deleted` looks into those"));
            let obstacle = past.damage().into_iter().chain(gaps).next();
            return Err(match Origin::of(self.chain) {
                Origin::Vault => PointError::NotDeleted(obstacle),
                Origin::File => PointError::NotDeletedInFile(obstacle),
            });
        };
        let (began, keys) =
            (series[0].began, BTreeSet::from_iter(series.iter().map(|own| &own.key)));
        let mut what = match (is_prefix, last.is_gone) {
            (true, _) => {
                format!("{} with the prefix deleted up to", text::count(keys.len(), "key"))
            }
            (false, true) => "the key was deleted in".to_owned(),
            (false, false) => "the key was still terminating in".to_owned(),
        } + &format!(" revision {}", last.ended.revision);
        if began != last.ended || !last.is_gone {
            what += &format!(
                ", and the deletion began in revision {}{}",
                began.revision,
                in_brackets(began)
            );
        }
        let selected = self.at_revision(began.revision - 1, Some(past.timeline_id(began))).await;
        let failed =
            |source| PointError::BeforeDeletion { what: what.clone(), source: Box::new(source) };
        let selected = selected.map_err(failed)?;
        let selected =
            selected.map(|it| Selected { reason: format!("{what}; {}", it.reason), ..it });
        let mut doubts = doubts(&past, &series, last.ended, is_prefix);
        let is_newer =
            |own: &&Trace| own.version.as_ref().is_some_and(|last| last.revision > began.revision);
        doubts.extend((!counts_leased && series.iter().any(is_newer)).then(|| NEWER.to_owned()));
        doubts.extend(guess.map(|([earlier, later], distance)| {
            let count =
                if distance == Distance::ProbablyNear { "one deletion" } else { "two deletions" };
            format!(
                "no agent followed etcd, so the time between the revisions {earlier} and {later} \
                 is unknown; they count as {count}. Check the result, or choose by `--revision`"
            )
        }));
        let doubts = doubts.into_iter().map(|text| Caveat::new(Kind::DeletionUncertain, text));
        let selected = selected.with(limits(&past, began, last.ended, is_prefix));
        Ok(selected.with(doubts).with(encrypted(&series)).with(lost_head(self.chain).await))
    }
}

/// What may hide a later deletion than the write `last`, or an earlier beginning of a series.
fn doubts(past: &Past<'_>, series: &[&Trace], last: Mark, is_prefix: bool) -> Vec<String> {
    let began = series[0].began;
    let is_near =
        |state: Mark| is_prefix && Pause::KEY_SERIES.distance(state, began) != Distance::Far;
    let near =
        past.gap_warning(|one| one.resumes <= last && (is_near(one.resumes) || one.from == began));
    let mut doubts = past.damage();
    doubts.extend(near.map(|what| format!("{what}; the deletion may have begun there")));
    doubts.extend(later_deletion(past, last, true));
    let lacking = "the backup lacks earlier writes, so the deletion may have begun earlier";
    let mut versions = series.iter().filter_map(|trace| trace.version.as_ref());
    doubts.extend(versions.any(|it| it.number > 1 && it.is_going).then(|| lacking.to_owned()));
    doubts
}

/// Says if writes after `last` are missing: inside the log's window if `is_hole`, else outside.
fn later_deletion(past: &Past<'_>, last: Mark, is_hole: bool) -> Option<String> {
    let is_later = |one: &Break| one.resumes > last && one.resumes.revision > 2;
    let later = past.gap_warning(|one| is_later(one) && past.is_hole(one) == is_hole)?;
    Some(format!("{later}; a later deletion may be among them"))
}

/// What the vault was never set up to record: the time before it, and that between its snapshots.
fn limits(past: &Past<'_>, began: Mark, last: Mark, is_prefix: bool) -> Vec<Caveat> {
    let is_near =
        is_prefix && Pause::KEY_SERIES.distance(past.breaks.first, began) != Distance::Far;
    let before = past.beginning(0).filter(|_| is_near);
    let before = before.map(|what| format!("{what}; the deletion may have begun there"));
    let all = before.into_iter().chain(later_deletion(past, last, false));
    all.map(|text| Caveat::new(Kind::SnapshotsOnly, text)).collect()
}

fn encrypted(series: &[&Trace]) -> Option<Caveat> {
    let mut versions = series.iter().filter_map(|trace| trace.version.as_ref());
    let is_hidden = versions.any(|it| it.number > 1 && it.is_unreadable);
    is_hidden.then(|| Caveat::new(Kind::DeletionEncrypted, ENCRYPTED))
}
