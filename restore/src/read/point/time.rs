//! Chooses the state at a time.
//!
//! A time asks for the newest recorded state at or before it. That is in doubt only inside the
//! log's window, where revisions are missing or have no time, and where a clock was wrong.

use holdfast_policies::outcome::{Caveat, Kind, Noted};
use holdfast_vault::chain::Chain;
use holdfast_vault::log::{LogTail, Obstacle, TimeDoubt, Until};
use holdfast_vault::proto::{CatalogueEntry, LogEpoch};

use super::{PointError, Points, lost_head};
use crate::read::fetch::select_in;
use crate::read::select::{Selected, Selector};
use crate::support::text;

#[holdfast_vault::boxed]
pub(super) async fn select(chain: &Chain, time_ms: i64) -> Result<Noted<Selected>, PointError> {
    let selecting = async {
        if !chain.head().log_epochs().is_empty() {
            return Points::find(chain).await?.at_time(time_ms).await;
        }
        let selected = select_in(chain, Selector::Time(time_ms))?;
        let base = chain.catalogue().get(selected.peek().number);
        Ok(selected.with(earlier_state(base.map_or(0, CatalogueEntry::moment_ms), time_ms)))
    };
    let (selected, lost) = futures::join!(selecting, lost_head(chain));
    let mut selected = selected?;
    // What is lost of the chain matters only if nothing shows the next change after that time.
    if !selected.peek().log.as_ref().is_some_and(|tail| tail.continues) {
        let is_last =
            chain.catalogue().latest().is_some_and(|it| it.number == selected.peek().number);
        selected = selected.with(lost.filter(|_| is_last));
        if let Some(gap) = chain.gaps().first() {
            let text = format!("the vault may have had a snapshot closer to that time: {gap}");
            selected.add(Kind::SnapshotsUnknown, text);
        }
    }
    let clock = clock_doubt(chain, selected.peek(), time_ms).await;
    Ok(selected.with(clock.map(|text| Caveat::new(Kind::ClockWrong, text))))
}

impl Points<'_> {
    #[holdfast_vault::boxed]
    async fn at_time(&self, time_ms: i64) -> Result<Noted<Selected>, PointError> {
        let selected = select_in(self.chain, Selector::Time(time_ms))?;
        let (entries, number) = (self.chain.catalogue().entries(), selected.peek().number);
        let mut entries = entries.rev().skip_while(|entry| entry.number > number);
        let Some(base) = entries.next() else { return Ok(selected) };
        let is_broken = self.restorable.broken.contains_key(&base.number);
        let tail =
            if is_broken { None } else { Some(self.tail(base, Until::Time(time_ms)).await?) };
        let mut before = entries.take_while(|entry| entry.timeline_id == base.timeline_id);
        // Some snapshots have the time at which their backup began, and revisions from later.
        if tail.as_ref().is_none_or(|tail| tail.through == tail.after && time_ms < base.time_ms)
            && let Some(before) =
                before.find(|entry| !self.restorable.broken.contains_key(&entry.number))
        {
            let earlier = self.tail(before, Until::Time(time_ms)).await?;
            let is_exact = earlier.continues && earlier.doubt.is_none();
            let is_useful = earlier.through < base.revision || is_broken;
            if is_exact && is_useful || is_broken && earlier.through >= base.revision {
                return Ok(self.with_tail_until(self.earlier(before)?, before, earlier, time_ms));
            }
        }
        Ok(match tail {
            Some(tail) => self.with_tail_until(selected, base, tail, time_ms),
            None => self.with_broken(selected, Until::Time(time_ms)).await,
        })
    }

    /// Adds the log up to a time, and why its end may not be the state at that time.
    pub(super) fn with_tail_until(
        &self,
        selected: Noted<Selected>,
        base: &CatalogueEntry,
        mut tail: LogTail,
        time_ms: i64,
    ) -> Noted<Selected> {
        let known_ms = tail.complete_ms.max(tail.time_ms).max(base.moment_ms());
        let is_known = is_reached(time_ms, known_ms);
        tail.obstacle.take_if(|it| is_known && !matches!(it, Obstacle::OtherHistory(_)));
        let mut caveats = Vec::from_iter(tail.doubt.map(|doubt| of_log(doubt, tail.through)));
        if !tail.continues && tail.obstacle.is_none() && !is_known {
            let gap = self.gap_after(base, tail.through, known_ms);
            caveats.extend(gap.or_else(|| earlier_state(known_ms, time_ms)));
        }
        let names_snapshot = tail.through == tail.after && is_reached(time_ms, base.moment_ms());
        let selected = self.with_tail(selected, base, tail).with(caveats);
        selected
            .map(|it| Selected { is_after_snapshot: it.is_after_snapshot && !names_snapshot, ..it })
    }

    /// The caveat if the log has stopped, and a later snapshot shows that etcd has not.
    fn gap_after(&self, base: &CatalogueEntry, through: i64, known_ms: i64) -> Option<Caveat> {
        let is_own = |entry: &CatalogueEntry| entry.timeline_id == base.timeline_id;
        let mut later = self.chain.catalogue().entries().filter(|it| it.number > base.number);
        let next = later.find(|entry| is_own(entry)).filter(|next| next.revision > through)?;
        let mut logged = self.restorable.intervals().into_iter().filter(|one| one.has_log);
        logged.any(|one| one.timeline == base.timeline_id && one.first <= through).then(|| {
            let text = format!(
                "no agent followed etcd from {} to {}, so revisions {} to {} have no time. Choose \
                 the state before with `--revision {through}`, or after with `--snapshot {}`",
                text::time(known_ms),
                text::time(next.moment_ms()),
                through + 1,
                next.revision,
                next.number
            );
            Caveat::new(Kind::TimeInGap, text)
        })
    }
}

/// Whether the state of `known_ms` is the one that a time asks for. Times are printed rounded up,
/// and such a time names the state that it was printed for.
fn is_reached(time_ms: i64, known_ms: i64) -> bool {
    time_ms <= known_ms || time_ms == text::whole_second(known_ms).saturating_mul(1000)
}

/// `last`: the last revision that is known to be from before the requested time.
fn of_log(doubt: TimeDoubt, last: i64) -> Caveat {
    match doubt {
        TimeDoubt::Unfollowed { since_ms, until_ms, through } => {
            let text = format!(
                "no agent followed etcd from {} to {}. Revisions {} to {through} were written in \
                 between and are left out; `--revision` chooses among them",
                text::time(since_ms),
                text::time(until_ms),
                last + 1
            );
            Caveat::new(Kind::TimeInGap, text)
        }
        TimeDoubt::ClockStep { revision, from_ms, to_ms } => {
            let text = format!(
                "the agent's clock went back from {} to {} before revision {revision}, so times \
                 are ambiguous; check the result, or choose by `--revision`",
                text::time(from_ms),
                text::time(to_ms)
            );
            Caveat::new(Kind::ClockWrong, text)
        }
    }
}

/// Printed times are rounded up to seconds, so less than that is not worth a note.
fn earlier_state(known_ms: i64, time_ms: i64) -> Option<Caveat> {
    (time_ms - known_ms >= 1000).then(|| {
        let text = format!(
            "the vault knows the state at {}, {} before the requested time; later changes are \
             missing",
            text::time(known_ms),
            text::span(time_ms - known_ms)
        );
        Caveat::new(Kind::EarlierState, text)
    })
}

/// Says if the choice for a time depends on a clock that disagreed with the store's: that of the
/// chosen snapshot, of the log after it, or of a later snapshot that the store's would have chosen.
async fn clock_doubt(chain: &Chain, selected: &Selected, time_ms: i64) -> Option<String> {
    let base = chain.catalogue().get(selected.number)?;
    let own = match chain.clock_skew(base).await {
        Ok(skew) => skew.map(|skew| (format!("snapshot {}", base.number), skew)),
        Err(error) => {
            return Some(format!("cannot check the clock of snapshot {}: {error}", base.number));
        }
    };
    // The epochs that have dated the chosen revisions, and the one after them.
    let epochs = chain.head().log_epochs().iter().rev();
    let epochs = epochs.filter(|epoch| {
        epoch.timeline_id == base.timeline_id
            && epoch.after_revision <= selected.revision(base.revision)
    });
    let first = epochs.clone().find(|epoch| epoch.after_revision < base.revision);
    let mut epochs = epochs.filter(|epoch| first.is_none_or(|first| first.epoch <= epoch.epoch));
    let of_log = epochs.find_map(LogEpoch::clock_skew).map(|skew| ("the log".to_owned(), skew));
    let of_later = chain.catalogue().entries().find_map(|entry| {
        let skew = entry.clock_skew().filter(|_| entry.number > base.number)?;
        let is_before = entry.moment_ms().saturating_sub(skew.ahead_ms) <= time_ms;
        is_before.then(|| (format!("snapshot {}", entry.number), skew))
    });
    let (what, skew) = own.or(of_log).or(of_later)?;
    let side = if skew.ahead_ms < 0 { "behind" } else { "ahead of" };
    Some(format!(
        "{what} was dated by a clock that was {} {side} the store's. Unless the store's was wrong, \
         this is not the state of the requested time; check the result, or choose by `--revision`",
        text::span(skew.ahead_ms.saturating_abs())
    ))
}
