//! What can be restored from a store: the revisions and times of each history, and the gaps.
//!
//! Every command and the agent ask [`Restorable::of`]. It lists the snapshots' objects, the packs
//! and the log after the newest snapshot, so it sees which of them are missing, have the wrong
//! length or are archived. It reads the few log objects at which routes begin and end. Other losses
//! show only to `vault check`, the agent's daily check, a drill or a restore. They count here too,
//! through the store's account of [`damage`].

mod damage;

pub use damage::KINDS;
pub(crate) use damage::{Faults, GIVEN_UP, list_objects};

use crate::chain::{Chain, ChainError};
use crate::data::log::{Log, Obstacle, Place, Route};
use crate::data::snapshot::SnapshotError;
use crate::format::SealingKeyId;
use crate::proto::{CatalogueEntry, LogEpoch};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::{OptionFuture, join_all, try_join_all};
use std::collections::BTreeMap;

/// Which states a caller of [`Restorable::of`] needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// Only the newest state. Unless something is wrong with that, `spans` and `broken` say nothing
    /// of older snapshots.
    Newest,
    /// All of them.
    All,
}

/// What a store holds.
#[derive(Debug, Clone)]
pub struct Restorable {
    /// The snapshots from which a restore begins, oldest first, each with the log after it. Those
    /// that the log of an earlier one reaches are left out, except for the newest.
    pub spans: Vec<Span>,
    /// The newest state, which a restore gives by default; `None`: there is no snapshot, or it is
    /// broken.
    pub newest: Option<Span>,
    /// The snapshots that need a lost or unavailable object, with the reason.
    pub broken: BTreeMap<u64, String>,
    /// What hides a newer state than `newest`.
    pub problem: Option<String>,
    /// The log as it was listed.
    pub log: Log,
}

/// A snapshot and the log after it.
#[derive(Debug, Clone, PartialEq)]
pub struct Span {
    /// The snapshot.
    pub base: CatalogueEntry,
    /// The log.
    pub route: Route,
}

/// The newest state of a span.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecoveryPoint {
    /// Its revision.
    pub revision: i64,
    /// It contains everything that etcd had acknowledged at this time.
    pub time_ms: i64,
}

/// Revisions of one history that can all be restored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interval {
    /// The history.
    pub timeline: Bytes,
    /// The lowest revision.
    pub first: i64,
    /// The highest revision.
    pub last: i64,
    /// When its first snapshot was taken.
    pub first_ms: i64,
    /// The time of its newest state.
    pub last_ms: i64,
    /// Whether the log covers some of it. Otherwise only the snapshots' own times can be chosen.
    pub has_log: bool,
    /// Why the log does not lead on; `None` also if the interval lies before the kept log.
    pub obstacle: Option<Obstacle>,
}

impl CatalogueEntry {
    /// When it was taken, or else committed.
    pub fn moment_ms(&self) -> i64 {
        if self.taken_ms > 0 { self.taken_ms } else { self.time_ms }
    }
}

impl Span {
    /// Its newest state.
    pub fn end(&self) -> RecoveryPoint {
        let time_ms = self.route.complete_ms.max(self.base.moment_ms());
        RecoveryPoint { revision: self.route.through, time_ms }
    }
}

impl Restorable {
    /// Looks at the store, with all damage that is recorded there or was reported to its account.
    pub async fn of(chain: &Chain, scope: Scope) -> Result<Restorable, SnapshotError> {
        match scope {
            Scope::Newest => {
                Restorable::with_listing(chain, scope, Log::list_ends_for_newest(chain)).await
            }
            Scope::All => Restorable::with_listing(chain, scope, Log::list_ends(chain)).await,
        }
    }

    /// Like [`Restorable::of`], with a log that the caller lists.
    pub async fn with_listing(
        chain: &Chain,
        scope: Scope,
        log: impl Future<Output = Result<Log, ChainError>>,
    ) -> Result<Restorable, SnapshotError> {
        chain.begin_look();
        let findings = chain.read_findings().map(Ok);
        let Some(latest) = chain.catalogue().latest().filter(|_| scope == Scope::Newest) else {
            let (log, packs, ()) =
                futures::try_join!(log, chain.list_snapshots_and_packs(), findings)?;
            return Restorable::of_all(chain, log, packs).await;
        };
        let (log, (), ()) = futures::try_join!(log, chain.find_objects(latest.number), findings)?;
        Restorable::of_newest(chain, log, latest).await
    }

    #[crate::boxed]
    async fn of_newest(
        chain: &Chain,
        log: Log,
        latest: &CatalogueEntry,
    ) -> Result<Restorable, SnapshotError> {
        if let Some(span) = sound_span(chain, &log, latest).await {
            let (spans, newest) = (vec![span.clone()], Some(span));
            return Ok(Restorable { spans, newest, broken: BTreeMap::new(), problem: None, log });
        }
        let whole = async {
            match log.runs().len() == chain.head().log_epochs().len() {
                true => Ok(log),
                false => Ok(Log::list_ends(chain).await?.knowing(&log)),
            }
        };
        let (log, packs) = futures::try_join!(whole, chain.list_snapshots_and_packs())?;
        Restorable::of_all(chain, log, packs).await
    }

    #[crate::boxed]
    async fn of_all(chain: &Chain, log: Log, packs: Faults) -> Result<Restorable, SnapshotError> {
        log.note_packs(&packs).await?;
        log.verify_doubted(&|_| true).await?;
        chain.verify_doubted(&chain.catalogue().numbers()).await?;
        let mut broken = BTreeMap::new();
        for (number, condition) in chain.broken_snapshots() {
            broken.extend(condition.fault().map(|reason| (number, reason.to_owned())));
        }
        let entries: Vec<&CatalogueEntry> = chain.catalogue().entries().collect();
        let latest = chain.catalogue().latest();
        if let Some(latest) = latest {
            warm_up(chain, &log, latest).await;
            log.find_listed(latest).await?;
        }
        let mut spans: Vec<Span> = Vec::new();
        let mut checked = BTreeMap::new();
        for base in entries {
            let is_reached = spans.last().is_some_and(|span| {
                span.base.timeline_id == base.timeline_id
                    && span.route.after() < span.route.through
                    && base.revision < span.route.through
            });
            if broken.contains_key(&base.number) || is_reached && Some(base) != latest {
                continue;
            }
            let route = async {
                let fault = match chain.gaps() {
                    [] => None,
                    _ => chain.fault_by_body(base, &mut checked).await?,
                };
                Ok::<_, SnapshotError>(match fault {
                    Some(reason) => Err(reason),
                    None => Ok(log.route(chain, base).await?),
                })
            };
            match route.await {
                Ok(Ok(route)) => spans.push(Span { base: base.clone(), route }),
                Ok(Err(reason)) => drop(broken.insert(base.number, reason)),
                Err(error) if error.is_lost_or_unavailable() => {
                    drop(broken.insert(base.number, error.to_string()));
                }
                // A missing key of an old snapshot must not hide the newer ones.
                Err(SnapshotError::Chain(ChainError::Keys(error))) if Some(base) != latest => {
                    broken.insert(base.number, error.to_string());
                }
                Err(error) => return Err(error),
            }
        }
        let mut found = Restorable { spans, newest: None, broken, problem: None, log };
        if let Some(latest) = latest {
            found.find_newest(chain, latest).await?;
        }
        Ok(found)
    }

    /// A broken snapshot is no loss if an earlier one and the log lead as far.
    async fn find_newest(
        &mut self,
        chain: &Chain,
        latest: &CatalogueEntry,
    ) -> Result<(), SnapshotError> {
        let own = self.spans.iter().find(|span| span.base.number == latest.number);
        let mut newest = own.cloned();
        if let Some(reason) = self.broken.get(&latest.number) {
            self.problem = Some(format!("snapshot {} is broken: {reason}", latest.number));
            let earlier = chain.catalogue().entries().rev().find(|entry| {
                entry.number < latest.number
                    && entry.timeline_id == latest.timeline_id
                    && !self.broken.contains_key(&entry.number)
            });
            if let Some(base) = earlier {
                self.log.find_listed(base).await?;
                let span = Span { base: base.clone(), route: self.log.route(chain, base).await? };
                let leads_on = span.route.through > base.revision;
                newest =
                    Some(span).filter(|span| leads_on && span.route.through >= latest.revision);
            }
        }
        if let Some(Span { route, .. }) = &newest
            && let Some(obstacle) = &route.obstacle
        {
            let through = route.through;
            self.problem =
                Some(format!("the revision log leads only to revision {through}: {obstacle}"));
        }
        self.newest = newest;
        Ok(())
    }

    /// The newest state that can be restored.
    pub fn recovery_point(&self) -> Option<RecoveryPoint> {
        self.newest.as_ref().map(Span::end)
    }

    /// Fails unless the available keys open all that the newest state needs.
    pub async fn check_keys(&self, chain: &Chain) -> Result<(), ChainError> {
        let Some(Span { base, route }) = &self.newest else { return Ok(()) };
        open_keys(chain, base, |listed| route.epochs().any(|epoch| epoch == listed.epoch)).await
    }

    /// The last object of the log, if the newest state ends with it.
    pub fn log_end(&self) -> Option<Place> {
        let (run, newest) = self.log.runs().last().zip(self.newest.as_ref())?;
        let leads_there =
            self.problem.is_none() && run.listed.timeline_id == newest.base.timeline_id;
        leads_there.then(|| (run.epoch(), run.numbers.end - 1))
    }

    /// The first and the last time of each stretch in which the log gives every revision.
    pub fn logged_times(&self) -> Vec<(i64, i64)> {
        let mut logged: Vec<(i64, i64)> = Vec::new();
        for span in &self.spans {
            let (from, until) = (span.base.moment_ms(), span.end().time_ms);
            match logged.last_mut() {
                Some(last) if (last.0..=last.1).contains(&from) => last.1 = last.1.max(until),
                _ => logged.extend((from < until).then_some((from, until))),
            }
        }
        logged
    }

    /// The intervals, oldest first.
    pub fn intervals(&self) -> Vec<Interval> {
        let mut intervals: Vec<Interval> = Vec::new();
        for span @ Span { base, route } in &self.spans {
            let next = Interval {
                timeline: base.timeline_id.clone(),
                first: base.compact_revision.max(1),
                last: route.through,
                first_ms: base.moment_ms(),
                last_ms: span.end().time_ms,
                has_log: route.through > base.revision || route.complete_ms > base.moment_ms(),
                obstacle: route
                    .obstacle
                    .clone()
                    .filter(|obstacle| !matches!(obstacle, Obstacle::BeginsAfter(_))),
            };
            match intervals.last_mut() {
                // An uncompacted snapshot has the lost revisions, but not their times.
                Some(last)
                    if last.timeline == next.timeline
                        && last.last < next.last
                        && matches!(last.obstacle, Some(Obstacle::Lost(_))) =>
                {
                    let first = next.first.max(last.last + 1);
                    intervals.push(Interval { first, ..next });
                }
                Some(last) if last.timeline == next.timeline && next.first <= last.last + 1 => {
                    let (first, first_ms) = (last.first, last.first_ms);
                    *last =
                        Interval { first, first_ms, has_log: last.has_log || next.has_log, ..next };
                }
                _ => intervals.push(next),
            }
        }
        intervals
    }
}

/// The span of a snapshot; `None`: something is wrong with it, or cannot be read.
#[crate::boxed]
async fn sound_span(chain: &Chain, log: &Log, base: &CatalogueEntry) -> Option<Span> {
    chain.verify_doubted(&[base.number].into()).await.ok()?;
    if chain.broken_snapshots().contains_key(&base.number) {
        return None;
    }
    if !chain.gaps().is_empty()
        && chain.fault_by_body(base, &mut BTreeMap::new()).await.ok()?.is_some()
    {
        return None;
    }
    let has_log = log.runs().iter().any(|run| run.listed.timeline_id == base.timeline_id);
    // Only read ahead; the route asks for it again.
    let digest = OptionFuture::from(has_log.then(|| log.last_record_digest(chain, base)));
    let listed = futures::join!(log.find_listed(base), digest).0.ok()?;
    log.verify_doubted(&|place| listed.has(place)).await.ok()?;
    let route = log.route(chain, base).await.ok()?;
    route.obstacle.is_none().then(|| Span { base: base.clone(), route })
}

/// Opens the sealing keys of a snapshot and of some epochs.
async fn open_keys(
    chain: &Chain,
    base: &CatalogueEntry,
    is_wanted: impl Fn(&LogEpoch) -> bool,
) -> Result<(), ChainError> {
    let needed = chain.state().objects().values().filter(|one| one.is_part_of(base.number));
    let mut sealing_keys: Vec<&Bytes> =
        needed.flat_map(|one| [&one.object.data_key_id, &one.object.index_key_id]).collect();
    let epochs = chain.head().log_epochs().iter().filter(|listed| is_wanted(listed));
    sealing_keys.extend(epochs.map(|listed| &listed.data_key_id));
    sealing_keys.sort();
    sealing_keys.dedup();
    let ids = sealing_keys.into_iter().filter_map(|key| SealingKeyId::from_bytes(key).ok());
    try_join_all(ids.map(|id| chain.access().ensure_key(id))).await?;
    Ok(())
}

/// Opens the sealing keys that the newest state is likely to need, so that a reader does not wait
/// for them one after the other. Errors show when a sealing key is needed.
#[crate::boxed]
pub async fn open_newest_keys(chain: &Chain) {
    if let Some(latest) = chain.catalogue().latest() {
        let newest = chain.head().epoch;
        drop(open_keys(chain, latest, |listed| listed.epoch == newest).await);
    }
}

/// Reads at the same time what would otherwise be read one after the other. Errors show later.
async fn warm_up(chain: &Chain, log: &Log, latest: &CatalogueEntry) {
    if !log.runs().iter().any(|run| run.listed.timeline_id == latest.timeline_id) {
        return;
    }
    let first = log.runs().first().map_or(0, |run| run.listed.since_number);
    let entries = || chain.catalogue().entries().filter(|entry| entry.number < latest.number);
    let oldest = entries().rfind(|entry| entry.number < first).or_else(|| entries().next());
    let both = async |base| futures::join!(log.last_record_digest(chain, base), log.find(base));
    join_all(oldest.into_iter().chain([latest]).map(both)).await;
}
