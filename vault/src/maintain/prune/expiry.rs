//! Decides what the recovery window needs, and which log objects expire.
//!
//! The *anchor* is the newest snapshot from before the window. It stays, with all later snapshots
//! and the log after it. What the anchor covers expires in one prune and is deleted by the next, so
//! that a running restore can finish.
//!
//! The log after the last snapshot of an ended timeline holds that history's last state. It stays
//! for `retention.lineages`, and keeps that snapshot. The log before a suspected loss of data stays
//! as long as the hold on its snapshot.
//!
//! An unavailable object expires when it would if it were readable, or later.

use crate::chain::{Chain, ChainError};
use crate::data::log::{LONGEST_EPOCH, Log, Mark, Place, Run};
use crate::data::vault::Vault;
use holdfast_policies::clocks::start_of_span;
use holdfast_policies::duration::millis;

use super::PruneOptions;
use crate::proto::{CatalogueEntry, Commit, RevisionLog};
use std::collections::{BTreeMap, BTreeSet};

/// The newest epoch stays listed for this long beyond the window. Its writer may be cut off from
/// the store, with objects in its spool.
const SPOOL_MS: i64 = 7 * 86_400_000;

/// What has expired.
#[derive(Debug, Default)]
pub(crate) struct Expiry {
    anchor: u64,
    first_numbers: BTreeMap<u64, u64>,
    ended: BTreeSet<u64>,
    window_ms: Option<i64>,
    /// The objects that expire, with their sizes.
    pub(crate) objects: Vec<(Place, u64)>,
}

fn window_start_ms(chain: &Chain, options: &PruneOptions, now_ms: i64) -> Option<i64> {
    let recorded = chain.head().revision_log.as_ref()?.window_ms;
    let window_ms = options.log_window_ms.unwrap_or(recorded);
    let window_ms = window_ms.max(options.precautions.window_ms.unwrap_or(0));
    Some(start_ms(chain, options, (window_ms, now_ms)))
}

/// When a span began that ends now. A bucket's clock confirms this machine's. A directory has none
/// of its own, so there the times of the snapshots and epochs must show that the span has passed.
fn start_ms(chain: &Chain, options: &PruneOptions, (span_ms, now_ms): (i64, i64)) -> i64 {
    if options.trusts_clock || chain.access().store().local_file("").is_none() {
        return now_ms.saturating_sub(span_ms);
    }
    let epochs = chain.head().log_epochs().iter().map(|epoch| epoch.begun_ms);
    let snapshots = chain.catalogue().entries().map(|entry| entry.time_ms);
    let mut times_ms = Vec::from_iter(snapshots.chain(epochs).filter(|time_ms| *time_ms < now_ms));
    times_ms.push(now_ms);
    times_ms.sort_unstable();
    start_of_span(&times_ms, span_ms)
}

/// A snapshot has a wrong date if that is in the future, or before that of an earlier one.
fn anchor<'c>(
    chain: &'c Chain,
    (start_ms, now_ms): (i64, i64),
    broken: &BTreeSet<u64>,
) -> Option<&'c CatalogueEntry> {
    let mut latest_ms = i64::MIN;
    let dated = chain.catalogue().entries().filter(|entry| {
        let is_dated = (latest_ms..=now_ms).contains(&entry.time_ms);
        latest_ms = if is_dated { entry.time_ms } else { latest_ms };
        is_dated
    });
    let old = Vec::from_iter(dated.filter(|entry| entry.time_ms <= start_ms));
    let readable = old.iter().copied().rfind(|entry| !broken.contains(&entry.number));
    if readable == old.last().copied() {
        return readable;
    }
    // An archive rule reaches every old snapshot, and must not stop the window from moving.
    let unavailable = chain.unavailable_snapshots();
    let present = old.into_iter().rfind(|entry| unavailable.contains(&entry.number));
    let first_pack = chain.packs().iter().next().map(|pack| pack.range.after_revision);
    match readable {
        Some(entry) if first_pack.is_none_or(|after| after <= entry.revision) => readable,
        _ => readable.into_iter().chain(present).max_by_key(|entry| entry.number),
    }
}

/// The number of the oldest snapshot that the window needs; `None`: there is no log.
pub(crate) fn first_needed(chain: &Chain, options: &PruneOptions, now_ms: i64) -> Option<u64> {
    let first = chain.head().log_epochs().first()?;
    let before_log =
        chain.catalogue().entries().rev().find(|entry| {
            entry.number < first.since_number && entry.revision <= first.after_revision
        });
    let anchor = anchor(chain, (window_start_ms(chain, options, now_ms)?, now_ms), &options.broken);
    Some(anchor.into_iter().chain(before_log).map(|entry| entry.number).max().unwrap_or(0))
}

/// The snapshot from which the log leads to the last state of a timeline that has ended.
pub(crate) fn last_base<'c>(
    chain: &'c Chain,
    timeline: &[u8],
    options: &PruneOptions,
) -> Option<&'c CatalogueEntry> {
    chain.catalogue().latest().filter(|latest| latest.timeline_id != timeline)?;
    let own = || chain.catalogue().entries().rev().filter(|entry| entry.timeline_id == timeline);
    own().find(|entry| !options.broken.contains(&entry.number)).or_else(|| {
        let unavailable = chain.unavailable_snapshots();
        own().find(|entry| unavailable.contains(&entry.number))
    })
}

/// For each ended timeline whose last state is still kept, the revision of its last snapshot.
async fn kept_ends<'c>(
    chain: &'c Chain,
    log: &Log,
    options: &PruneOptions,
    now_ms: i64,
) -> Result<BTreeMap<&'c [u8], i64>, ChainError> {
    let earlier = options.precautions.earlier.iter().map(|earlier| earlier.retention.lineages);
    let span_ms = millis(earlier.fold(options.policy.lineages, Ord::max));
    let start_ms = start_ms(chain, options, (span_ms, now_ms));
    let mut kept = BTreeMap::new();
    for run in log.runs() {
        let Some(base) = last_base(chain, &run.listed.timeline_id, options) else { continue };
        let last = log.last_readable(run, run.numbers.clone()).await?;
        let mut ended_ms = last.as_ref().map_or(run.listed.begun_ms, |last| last.message.sealed_ms);
        if log.has_unavailable_end(run, last.as_deref()).await? {
            let next = log.runs().iter().find(|next| next.epoch() > run.epoch());
            ended_ms = next.map_or(now_ms, |next| next.listed.begun_ms);
        }
        if ended_ms > start_ms {
            kept.insert(&base.timeline_id[..], base.revision);
        }
    }
    Ok(kept)
}

/// The lowest revision of a snapshot that is held for a suspected loss, and from which the log
/// reaches this epoch without a gap; `i64::MAX`: there is none.
async fn held_base(chain: &Chain, log: &Log, run: &Run, now_ms: i64) -> Result<i64, ChainError> {
    let holds = chain.head().holds.iter();
    let holds =
        holds.filter(|hold| hold.reason == Vault::SUSPECTED_LOSS && hold.expires_ms > now_ms);
    let mut held = Vec::from_iter(holds.filter_map(|hold| chain.catalogue().get(hold.snapshot)));
    held.retain(|entry| entry.timeline_id == run.listed.timeline_id);
    if !held.is_empty()
        && let Some(first) = log.first_where(run, run.numbers.clone(), &|_| true).await?
    {
        held.retain(|entry| entry.revision >= first.message.unbroken_after);
    }
    Ok(held.iter().map(|entry| entry.revision).min().unwrap_or(i64::MAX))
}

impl Expiry {
    /// Looks up where the anchor lies in each epoch.
    pub(crate) async fn find(
        chain: &Chain,
        log: &Log,
        options: &PruneOptions,
        now_ms: i64,
    ) -> Result<Expiry, ChainError> {
        // The window of a prune by hand holds only for that prune.
        let window_ms = options.log_window_ms.filter(|_| options.precautions.window_ms.is_none());
        let mut expiry = Expiry { window_ms, ..Expiry::default() };
        let Some(start_ms) = window_start_ms(chain, options, now_ms) else { return Ok(expiry) };
        let Some(anchor) = anchor(chain, (start_ms, now_ms), &options.broken) else {
            return Ok(expiry);
        };
        expiry.anchor = anchor.number;
        let mut bases = kept_ends(chain, log, options, now_ms).await?;
        bases.insert(&anchor.timeline_id, anchor.revision);
        let successors = log.runs().iter().skip(1).map(Some).chain([None]);
        let runs = log.runs().iter().zip(successors);
        for (run, next) in runs.filter(|(run, _)| run.listed.since_number < anchor.number) {
            let epoch = &run.listed;
            let covered = bases.get(&epoch.timeline_id[..]).copied().unwrap_or(i64::MAX);
            let covered = covered.min(held_base(chain, log, run, now_ms).await?);
            let is_kept = |object: Mark| object.through > covered || object.sealed_ms > start_ms;
            // The chain tells which packs expire, also if they cannot be read.
            let packs = || log.packs().among(epoch.epoch, run.numbers.clone());
            let expired_packs = packs().take_while(|pack| !is_kept(pack.mark()));
            let after_packs = expired_packs.last().map_or(0, |pack| pack.numbers().end);
            let after_packs = after_packs.max(run.numbers.start);
            if let Some(pack) = packs().find(|pack| is_kept(pack.mark()))
                && log.is_pack_unavailable(pack).await?
            {
                expiry.expire_before(log, run, after_packs).await?;
                continue;
            }
            let last = log.last_readable(run, run.numbers.clone()).await?;
            let continued_from = next
                .filter(|next| next.listed.timeline_id == epoch.timeline_id)
                .map_or(i64::MAX, |next| next.listed.after_revision);
            let may_be_needed = covered < continued_from
                && after_packs < run.numbers.end
                && log.has_unavailable_end(run, last.as_deref()).await?;
            // Objects that this store has lost may be in the window, and a replica may have them.
            let may_continue = match (next, &last) {
                (Some(next), _) => next.listed.begun_ms > start_ms,
                (None, Some(last)) if last.number() + 1 == run.numbers.end => {
                    last.message.sealed_ms > start_ms.saturating_sub(SPOOL_MS)
                }
                (None, _) => {
                    epoch.begun_ms > start_ms.saturating_sub(SPOOL_MS + millis(LONGEST_EPOCH))
                }
            };
            let may_continue = may_continue || may_be_needed;
            let kept = log.first_where(run, run.numbers.clone(), &is_kept).await?;
            // The last object tells the next writer where to go on.
            let first = match kept.or(last.filter(|_| may_continue)) {
                // A lost object before it may have had revisions that are needed.
                Some(kept) => log
                    .last_readable(run, run.numbers.start..kept.number())
                    .await?
                    .map_or(run.numbers.start, |expired| expired.number() + 1)
                    .max(after_packs.min(kept.number())),
                None if may_continue => continue,
                None => {
                    expiry.ended.insert(epoch.epoch);
                    run.numbers.end
                }
            };
            expiry.expire_before(log, run, first).await?;
        }
        Ok(expiry)
    }

    /// Lets the objects of an epoch expire that come before the number `first`.
    async fn expire_before(&mut self, log: &Log, run: &Run, first: u64) -> Result<(), ChainError> {
        let epoch = run.epoch();
        self.first_numbers.insert(epoch, first);
        log.list_part(epoch, run.numbers.start..first).await?;
        let expired = (run.numbers.start..first).map(|number| (epoch, number));
        self.objects.extend(expired.filter_map(|place| Some((place, log.size(place)?))));
        Ok(())
    }

    /// Whether this object expires.
    pub(crate) fn covers(&self, (epoch, number): Place) -> bool {
        self.first_numbers.get(&epoch).is_some_and(|first| number < *first)
    }

    /// The log of `head` without what has expired; `None`: nothing changes.
    pub(crate) fn apply(&self, head: &Commit) -> Option<RevisionLog> {
        let before = head.revision_log.as_ref()?;
        let mut log = before.clone();
        log.window_ms = self.window_ms.unwrap_or(log.window_ms);
        log.epochs.retain(|epoch| !self.ended.contains(&epoch.epoch));
        for epoch in &mut log.epochs {
            let first = self.first_numbers.get(&epoch.epoch).copied().unwrap_or(0);
            epoch.first_number = epoch.first_number.max(first);
        }
        log.failed_audits.retain(|audit| audit.since_number > self.anchor);
        (log != *before).then_some(log)
    }
}
