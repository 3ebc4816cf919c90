//! What can be restored from a store: the revisions and times of each history, and the gaps.
//!
//! Every command and the agent ask this one function. It lists the snapshots' objects, the packs
//! and the log after the newest snapshot, so it sees which of them are missing or have the wrong
//! length. It reads the few log objects at which routes begin and end. Other losses show only to
//! `vault check`, the agent's daily check, a drill or a restore. They count here too if the caller
//! names them, or if they were met through the same [`Log`].

use crate::chain::state::StoredObject;
use crate::chain::{Chain, ChainError};
use crate::data::agents;
use crate::data::log::{Log, Obstacle, Place, Route};
use crate::data::snapshot::SnapshotError;
use crate::format::{ObjectId, SeedId};
use crate::proto::{CatalogueEntry, LogEpoch, ObjectKind};
use crate::store::digest::has_digest;
use crate::store::{MAX_LISTED, StoreError};
use bytes::Bytes;
use futures::future::{OptionFuture, join_all, try_join_all};
use holdfast_policies::clocks::RESTORE_FUTURE_MS;
use std::collections::BTreeMap;

/// After this many objects that are really lost, the listing is believed.
const LOSSES_ASKED: usize = 16;
/// Up to so many objects of a snapshot are asked for by name; for more, a listing is cheaper.
const OBJECTS_ASKED: usize = 32;

/// What a store holds.
#[derive(Debug, Clone)]
pub struct Restorable {
    /// The snapshots from which a restore begins, oldest first, each with the log after it. Those
    /// that the log of an earlier one reaches are left out, except for the newest.
    pub spans: Vec<Span>,
    /// The newest state, which a restore gives by default; `None`: there is no snapshot, or it is
    /// broken.
    pub newest: Option<Span>,
    /// The snapshots that need a lost object, with the reason.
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
    pub lineage: Bytes,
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

impl StoredObject {
    /// Whether a snapshot needs it.
    pub fn is_needed_by(&self, snapshot: u64) -> bool {
        let interval = self.added..self.removed.unwrap_or(u64::MAX);
        self.object.kind() != ObjectKind::Pack && interval.contains(&snapshot)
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
    /// Lists the store and finds out.
    pub async fn find(chain: &Chain) -> Result<Restorable, SnapshotError> {
        Restorable::with_log(chain, Log::list_ends(chain)).await
    }

    /// Like [`Restorable::suspecting`], for a caller who wants only the newest state. Unless
    /// something is wrong with that, `spans` and `broken` say nothing of older snapshots.
    pub async fn newest_only(
        chain: &Chain,
        log: impl Future<Output = Result<Log, ChainError>>,
        suspects: &[String],
    ) -> Result<Restorable, SnapshotError> {
        let Some(latest) = latest(chain) else {
            return Restorable::suspecting(chain, log, suspects).await;
        };
        let (log, is_whole) = futures::try_join!(log, has_objects(chain, latest.number))?;
        if is_whole && let Some(span) = sound_span(chain, &log, latest, suspects).await {
            let (spans, newest) = (vec![span.clone()], Some(span));
            return Ok(Restorable { spans, newest, broken: BTreeMap::new(), problem: None, log });
        }
        let log = async {
            match log.runs().len() == chain.head().log_epochs().len() {
                true => Ok(log),
                false => Ok(Log::list_ends(chain).await?.knowing(&log)),
            }
        };
        Restorable::suspecting(chain, log, suspects).await
    }

    /// Like [`Restorable::find`], with a log that the caller lists.
    pub async fn with_log(
        chain: &Chain,
        log: impl Future<Output = Result<Log, ChainError>>,
    ) -> Result<Restorable, SnapshotError> {
        Restorable::suspecting(chain, log, &[]).await
    }

    /// Like [`Restorable::with_log`], but reads the named objects, which were found damaged before.
    pub async fn suspecting(
        chain: &Chain,
        log: impl Future<Output = Result<Log, ChainError>>,
        suspects: &[String],
    ) -> Result<Restorable, SnapshotError> {
        let (log, broken) = futures::try_join!(log, broken_snapshots(chain))?;
        Restorable::of(chain, log, broken, suspects).await
    }

    /// Like [`Restorable::suspecting`], with the damage that agents and checks have recorded.
    pub async fn with_recorded_damage(
        chain: &Chain,
        log: impl Future<Output = Result<Log, ChainError>>,
    ) -> Result<Restorable, SnapshotError> {
        let recorded = async { Ok(agents::recorded_damage(chain, chain.access().store()).await) };
        let (log, broken, suspects) = futures::try_join!(log, broken_snapshots(chain), recorded)?;
        Restorable::of(chain, log, broken, &suspects).await
    }

    #[crate::boxed]
    async fn of(
        chain: &Chain,
        log: Log,
        mut broken: BTreeMap<u64, String>,
        suspects: &[String],
    ) -> Result<Restorable, SnapshotError> {
        log.reread_packs(suspects).await?;
        log.list_packs().await?;
        log.reread(log_places(chain, suspects)).await?;
        reread(chain, suspects, &mut broken).await.map_err(ChainError::from)?;
        let entries: Vec<&CatalogueEntry> = chain.catalogue().entries().collect();
        let latest = latest(chain);
        if let Some(latest) = latest {
            warm_up(chain, &log, latest).await;
            log.find_listed(latest).await?;
        }
        let mut spans: Vec<Span> = Vec::new();
        for base in entries {
            let is_reached = spans.last().is_some_and(|span| {
                span.base.lineage_id == base.lineage_id
                    && span.route.after() < span.route.through
                    && base.revision < span.route.through
            });
            if broken.contains_key(&base.number) || is_reached && Some(base) != latest {
                continue;
            }
            match log.route(chain, base).await {
                Ok(route) => spans.push(Span { base: base.clone(), route }),
                Err(error) if error.is_loss() => {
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
                    && entry.lineage_id == latest.lineage_id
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
        open_seeds(chain, base, |listed| route.epochs().any(|epoch| epoch == listed.epoch)).await
    }

    /// The last object of the log, if the newest state ends with it.
    pub fn log_end(&self) -> Option<Place> {
        let (run, newest) = self.log.runs().last().zip(self.newest.as_ref())?;
        let leads_there = self.problem.is_none() && run.listed.lineage_id == newest.base.lineage_id;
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
                lineage: base.lineage_id.clone(),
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
                    if last.lineage == next.lineage
                        && last.last < next.last
                        && matches!(last.obstacle, Some(Obstacle::Lost(_))) =>
                {
                    let first = next.first.max(last.last + 1);
                    intervals.push(Interval { first, ..next });
                }
                Some(last) if last.lineage == next.lineage && next.first <= last.last + 1 => {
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

/// The newest snapshot that is not from the future.
pub(crate) fn latest(chain: &Chain) -> Option<&CatalogueEntry> {
    let horizon_ms = chain.access().clock().now_ms().saturating_add(RESTORE_FUTURE_MS);
    chain.catalogue().entries().rfind(|entry| entry.moment_ms() <= horizon_ms)
}

fn log_places(chain: &Chain, names: &[String]) -> Vec<Place> {
    names.iter().filter_map(|name| chain.access().names().parse_log(name)).collect()
}

/// Whether each object of a snapshot exists with its length.
#[crate::boxed]
async fn has_objects(chain: &Chain, number: u64) -> Result<bool, ChainError> {
    let (store, names) = (chain.access().store(), chain.access().names());
    let objects = chain.state().objects().iter().filter(|(_, one)| is_of_snapshot(one, number));
    let ask = |(id, one): (&ObjectId, &StoredObject)| {
        let (name, size_bytes) = (names.object(one.object.kind(), *id), one.object.size_bytes);
        let sha256 = one.object.sha256.clone();
        async move {
            store.keep(&name, size_bytes, &sha256).await
                || store.head(&name).await.is_ok_and(|found| found.size_bytes == size_bytes)
        }
    };
    let asked: Vec<_> = objects.map(ask).collect();
    Ok(match asked.len() <= OBJECTS_ASKED {
        true => join_all(asked).await.into_iter().all(|is_there| is_there),
        false => !broken_snapshots(chain).await?.contains_key(&number),
    })
}

/// The span of a snapshot; `None`: something is wrong with it, or cannot be read.
#[crate::boxed]
async fn sound_span(
    chain: &Chain,
    log: &Log,
    base: &CatalogueEntry,
    suspects: &[String],
) -> Option<Span> {
    let has_log = log.runs().iter().any(|run| run.listed.lineage_id == base.lineage_id);
    // Only read ahead; the route asks for it again.
    let digest = OptionFuture::from(has_log.then(|| log.last_record_digest(chain, base)));
    let listed = futures::join!(log.find_listed(base), digest).0.ok()?;
    let (mut places, mut broken) = (log_places(chain, suspects), BTreeMap::new());
    places.retain(|place| listed.has(*place));
    log.reread(places).await.ok()?;
    let is_needed = |name: &&String| {
        let id = chain.access().names().parse_object(name).map(|(_, id)| id);
        let object = id.and_then(|id| chain.state().objects().get(&id));
        object.is_some_and(|object| object.is_needed_by(base.number))
    };
    let needed = Vec::from_iter(suspects.iter().filter(is_needed).cloned());
    reread(chain, &needed, &mut broken).await.ok()?;
    let route = log.route(chain, base).await.ok()?;
    let is_sound = route.obstacle.is_none() && !broken.contains_key(&base.number);
    is_sound.then(|| Span { base: base.clone(), route })
}

/// Reads those of `suspects` that a snapshot needs which is not known to be broken yet.
async fn reread(
    chain: &Chain,
    suspects: &[String],
    broken: &mut BTreeMap<u64, String>,
) -> Result<(), StoreError> {
    let (access, numbers) = (chain.access(), chain.catalogue().numbers());
    for name in suspects {
        let object = access.names().parse_object(name);
        let id = object.filter(|(kind, _)| *kind != ObjectKind::Pack).map(|(_, id)| id);
        let Some(stored) = id.and_then(|id| chain.state().objects().get(&id)) else { continue };
        let needing = numbers.range(stored.added..stored.removed.unwrap_or(u64::MAX));
        if needing.clone().any(|number| !broken.contains_key(number))
            && !has_digest(access.store(), name, &stored.object.sha256).await?
        {
            broken.extend(needing.map(|number| (*number, format!("{name} is damaged"))));
        }
    }
    Ok(())
}

/// Opens the seeds of a snapshot and of some epochs.
async fn open_seeds(
    chain: &Chain,
    base: &CatalogueEntry,
    is_wanted: impl Fn(&LogEpoch) -> bool,
) -> Result<(), ChainError> {
    let needed = chain.state().objects().values().filter(|one| is_of_snapshot(one, base.number));
    let mut seeds: Vec<&Bytes> =
        needed.flat_map(|one| [&one.object.data_seed_id, &one.object.index_seed_id]).collect();
    let epochs = chain.head().log_epochs().iter().filter(|listed| is_wanted(listed));
    seeds.extend(epochs.map(|listed| &listed.data_seed_id));
    seeds.sort();
    seeds.dedup();
    let ids = seeds.into_iter().filter_map(|seed| SeedId::from_bytes(seed).ok());
    try_join_all(ids.map(|id| chain.access().ensure_seed(id))).await?;
    Ok(())
}

/// Opens the seeds that the newest state is likely to need, so that a reader does not wait for them
/// one after the other. Errors show when a seed is needed.
#[crate::boxed]
pub async fn open_newest_seeds(chain: &Chain) {
    if let Some(latest) = chain.catalogue().latest() {
        let newest = chain.head().epoch;
        drop(open_seeds(chain, latest, |listed| listed.epoch == newest).await);
    }
}

/// Reads at the same time what would otherwise be read one after the other. Errors show later.
async fn warm_up(chain: &Chain, log: &Log, latest: &CatalogueEntry) {
    if !log.runs().iter().any(|run| run.listed.lineage_id == latest.lineage_id) {
        return;
    }
    let first = log.runs().first().map_or(0, |run| run.listed.since_number);
    let entries = || chain.catalogue().entries().filter(|entry| entry.number < latest.number);
    let oldest = entries().rfind(|entry| entry.number < first).or_else(|| entries().next());
    let both = async |base| futures::join!(log.last_record_digest(chain, base), log.find(base));
    join_all(oldest.into_iter().chain([latest]).map(both)).await;
}

fn is_of_snapshot(stored: &StoredObject, number: u64) -> bool {
    KINDS.contains(&stored.object.kind()) && stored.is_needed_by(number)
}

/// The objects of snapshot `number` that the `other` one does not need.
pub(crate) fn unshared_objects(chain: &Chain, number: u64, other: u64) -> Vec<ObjectId> {
    let own = chain.state().objects().iter().filter(|(_, stored)| is_of_snapshot(stored, number));
    own.filter(|(_, stored)| !stored.is_needed_by(other)).map(|(id, _)| *id).collect()
}

/// The objects that snapshots consist of.
pub const KINDS: [ObjectKind; 3] = [ObjectKind::Segment, ObjectKind::Body, ObjectKind::Spill];

/// The snapshots that need an object which is missing or has the wrong length.
#[crate::boxed]
pub(crate) async fn broken_snapshots(chain: &Chain) -> Result<BTreeMap<u64, String>, ChainError> {
    let (store, names) = (chain.access().store(), chain.access().names());
    let objects = chain.state().objects();
    let has = |kind: &ObjectKind| objects.values().any(|stored| stored.object.kind() == *kind);
    let folders: Vec<String> =
        KINDS.into_iter().filter(has).map(|kind| names.objects(kind)).collect();
    let listings: Vec<_> =
        folders.iter().map(|folder| store.list_all(folder, MAX_LISTED)).collect();
    let listed = try_join_all(listings).await?.into_iter().flatten();
    let sizes: BTreeMap<String, u64> = listed.map(|item| (item.name, item.size_bytes)).collect();
    let (numbers, mut broken, mut losses) = (chain.catalogue().numbers(), BTreeMap::new(), 0);
    for (id, stored) in objects.iter().filter(|(_, one)| KINDS.contains(&one.object.kind())) {
        let (name, expected) = (names.object(stored.object.kind(), *id), stored.object.size_bytes);
        let needing = numbers.range(stored.added..stored.removed.unwrap_or(u64::MAX));
        let mut size = sizes.get(&name).copied();
        if size == Some(expected) || needing.clone().next().is_none() {
            continue;
        }
        // The listing may be out of date.
        if losses < LOSSES_ASKED {
            size = match store.head(&name).await {
                Err(error) if error.is_loss() => None,
                found => Some(found?.size_bytes),
            };
        }
        let reason = match size {
            Some(size) if size == expected => continue,
            Some(size) => format!("{name} has {size} bytes, but should have {expected}"),
            None => format!("{name} is missing"),
        };
        losses += 1;
        broken.extend(needing.map(|number| (*number, reason.clone())));
    }
    Ok(broken)
}
