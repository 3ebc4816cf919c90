//! Extends S3's object locks, so that everything a kept state needs stays locked.
//!
//! A lock is renewed when less than three quarters of its period are left, by the store's clock. It
//! is never shortened or weakened. Of a name with several versions, the original and the newest are
//! locked. A log object is locked once, for the window and the grace. If the log is packed, a day
//! stands for the window, and the lock is renewed until a pack holds the object.

mod weakest;

pub use weakest::{Locks, WeakestLock};

use crate::chain::inventory::{self, by_name};
use crate::chain::{Chain, ChainError};
use crate::data::log::{ORIGINALS_KEPT_MS, Place};
use crate::format::ROOT_NAME;
use crate::maintain::hidden::Hidden;
use crate::open::init::VaultError;
use crate::store::{Lock, LockMode, ObjectVersion, Store, StoreError};
use futures::StreamExt;
use std::collections::{BTreeMap, BTreeSet};

/// Requests at the same time.
const AT_ONCE: usize = 16;
/// A pass ends after this many refusals.
const FAILURES: usize = 64;

/// How objects are locked. Times are in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LockPolicy {
    /// For how long.
    pub period_ms: i64,
    /// Who can lift a lock.
    pub mode: LockMode,
    /// How far back the revision log is kept.
    pub window_ms: i64,
    /// How long unneeded objects are kept.
    pub grace_ms: i64,
}

/// A lock with less time left was not extended in time.
pub fn lock_margin_ms(period_ms: i64) -> i64 {
    period_ms / 2
}

impl LockPolicy {
    /// The longest time between two calls of [`Locker::extend`].
    pub fn interval_ms(&self) -> i64 {
        (self.period_ms.min(self.grace_ms) / 8).min(3_600_000)
    }
}

/// Why not everything is locked.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The chain cannot be read.
    #[error(transparent)]
    Chain(#[from] ChainError),
    /// The search for hidden objects has failed.
    #[error(transparent)]
    Search(#[from] VaultError),
    /// The bucket has no object lock.
    #[error(
        "{0} is not an S3 bucket with object lock; enable it there, or leave the store out of \
         vault.objectLock.stores"
    )]
    NoObjectLock(String),
    /// A lock is weaker than it should be.
    #[error(
        "{0} has a governance lock, which the store does not turn into a compliance lock; change \
         the bucket's default retention and copy the vault to a new place, or set the mode \
         governance"
    )]
    Governance(String),
}

/// What one pass has found.
#[derive(Debug)]
pub struct Extended {
    /// When the first lock outside of the log ends; 0: an object has none.
    pub until_ms: i64,
    /// Versions whose lock was new or due.
    pub checked: usize,
    /// Needed objects that were deleted or replaced.
    pub hidden: Option<Hidden>,
    /// The first failure.
    pub error: Option<LockError>,
}

/// A version's name and id.
type Version = (String, String);

/// A lock that a version must have.
struct Wanted {
    version: Version,
    /// A lock that ends at this time or later is left as it is.
    least_ms: i64,
    until_ms: i64,
}

/// Locks one cluster in one store, and remembers what is locked.
#[derive(Debug)]
pub struct Locker {
    policy: LockPolicy,
    known: BTreeMap<Version, Lock>,
    /// The numbers of the locked log objects, by epoch.
    log: BTreeMap<u64, BTreeSet<u64>>,
    /// The store's clock less this machine's.
    ahead_ms: i64,
    /// Whether the bucket's default retention was enough for the last log object.
    default_suffices: bool,
}

impl Locker {
    /// One that knows no lock yet.
    pub fn new(policy: LockPolicy) -> Locker {
        Locker {
            policy,
            known: BTreeMap::new(),
            log: BTreeMap::new(),
            ahead_ms: 0,
            default_suffices: false,
        }
    }

    /// Locks what is new, and extends what is due. A failure leaves the rest for the next call.
    ///
    /// # Errors
    /// Nothing could be tried.
    #[crate::boxed(?Send)]
    pub async fn extend(&mut self, chain: &Chain) -> Result<Extended, LockError> {
        let store = chain.access().store();
        if self.known.is_empty() && !store.has_object_lock().await? {
            return Err(LockError::NoObjectLock(store.address().to_owned()));
        }
        let own_ms = chain.access().clock().now_ms();
        self.ahead_ms = store.clock_ms().await?.map_or(0, |store_ms| store_ms - own_ms);
        let now_ms = own_ms + self.ahead_ms;
        let (versions, log) =
            futures::try_join!(inventory::versions(chain), self.list_log(chain, now_ms))?;
        let all = by_name(&versions);
        let mut names: BTreeSet<_> =
            inventory::needed(chain).into_iter().map(|item| item.name).collect();
        names.insert(ROOT_NAME.to_owned());
        // A chain with a gap does not know all of its objects.
        let shown = all.iter().filter(|(_, own)| !chain.gaps().is_empty() && !own[0].is_marker);
        names.extend(shown.map(|(name, _)| (*name).to_owned()));
        let lasting = names.iter().filter_map(|name| all.get(name.as_str()).copied());
        let lasting: Vec<_> =
            lasting.flat_map(|own| renewed(own, now_ms, self.policy.period_ms)).collect();
        let (once, tail) = self.wanted_of_log(chain, &log, now_ms);
        let remembered: BTreeSet<_> = lasting.iter().chain(&tail).map(|one| &one.version).collect();
        self.known.retain(|version, _| remembered.contains(version));
        let is_due = |one: &&Wanted| {
            self.known.get(&one.version).is_none_or(|it| it.until_ms < one.least_ms)
        };
        // The newest part of the log is the one that a restore needs first.
        let due = lasting.iter().chain(&tail).filter(is_due).chain(once.iter().rev()).collect();
        let (locked, mut error) = ensure_all(store, due, self.policy.mode, now_ms).await;
        for (one, lock) in &locked {
            if remembered.contains(&one.version) {
                self.known.insert(one.version.clone(), *lock);
            } else if let Some((epoch, number)) = chain.access().names().parse_log(&one.version.0) {
                self.log.entry(epoch).or_default().insert(number);
            }
        }
        let weak = self.known.iter().find(|(_, lock)| lock.mode < self.policy.mode);
        error = error.or(weak.map(|((name, _), _)| LockError::Governance(name.clone())));
        let ends =
            lasting.iter().map(|one| self.known.get(&one.version).map_or(0, |it| it.until_ms));
        let (until_ms, hidden) = (ends.min().unwrap_or(0), chain.hidden_among(&versions).await?);
        Ok(Extended { until_ms, checked: locked.len(), hidden, error })
    }

    /// Locks the log objects of an epoch that were stored since the last call, up to `end`. It
    /// stops at one that the store does not have yet.
    ///
    /// # Errors
    /// The store refuses or is away.
    pub async fn lock_new_log(
        &mut self,
        chain: &Chain,
        (epoch, end): Place,
    ) -> Result<(), LockError> {
        let (store, mode) = (chain.access().store(), self.policy.mode);
        let period_ms = self.log_period_ms(chain);
        let Some(locked) = self.log.get_mut(&epoch) else { return Ok(()) };
        for number in locked.last().map_or(1, |last| last + 1)..=end {
            let now_ms = chain.access().clock().now_ms() + self.ahead_ms;
            let until_ms = whole_second(now_ms + period_ms);
            let name = chain.access().names().log(epoch, number);
            // One request either way: a store refuses to shorten the lock that it has set itself.
            let lock = Lock { until_ms, mode };
            if self.default_suffices || store.set_lock(&name, "", lock).await.is_err() {
                let shown = match store.locked_version(&name).await {
                    Err(StoreError::NotFound { .. }) => return Ok(()),
                    shown => shown?,
                };
                let least_ms = shown.modified_ms + period_ms - 1000;
                self.default_suffices =
                    shown.lock.is_some_and(|own| own.until_ms >= least_ms && own.mode >= mode);
                if !self.default_suffices {
                    let wanted = Wanted { version: (name, shown.id), least_ms, until_ms };
                    ensure(store, &wanted, mode, now_ms).await?;
                }
            }
            locked.insert(number);
        }
        Ok(())
    }

    /// For how long a new log object is locked.
    fn log_period_ms(&self, chain: &Chain) -> i64 {
        let longest_ms = if chain.head().packs_log { ORIGINALS_KEPT_MS } else { i64::MAX };
        self.policy.window_ms.min(longest_ms) + self.policy.grace_ms
    }

    /// The versions of the log objects that may need a lock.
    async fn list_log(
        &mut self,
        chain: &Chain,
        now_ms: i64,
    ) -> Result<Vec<ObjectVersion>, StoreError> {
        let (epochs, mut versions) = (chain.head().log_epochs(), Vec::new());
        let is_tail_due = self.tail(chain, now_ms).is_some();
        self.log.retain(|epoch, _| epochs.iter().any(|listed| listed.epoch == *epoch));
        let packs = chain.packs();
        let folders = match packs.iter().next() {
            Some(_) => chain.access().epoch_folders(chain.access().store()).await?,
            None => Vec::new(),
        };
        let is_gone = |epoch: u64| {
            epoch < chain.head().epoch
                && packs.last_of(epoch).is_some()
                && !folders.contains(&epoch)
        };
        for listed in epochs.iter().filter(|listed| !is_gone(listed.epoch)) {
            let mut first = listed.first_number.max(packs.end_of(listed.epoch));
            let locked = self.log.entry(listed.epoch).or_default();
            locked.retain(|number| *number >= first - 1);
            locked.insert(first - 1);
            while !is_tail_due && locked.contains(&first) {
                first += 1;
            }
            versions.extend(inventory::log_versions(chain, listed.epoch, first).await?);
        }
        Ok(versions)
    }

    /// The upload times of the log objects that the window still needs, although their own lock is
    /// running out: no snapshot or no pack has followed them in time.
    fn tail(&self, chain: &Chain, now_ms: i64) -> Option<std::ops::Range<i64>> {
        if chain.head().packs_log && self.policy.window_ms > ORIGINALS_KEPT_MS {
            return Some(i64::MIN..now_ms - ORIGINALS_KEPT_MS - self.policy.grace_ms / 4);
        }
        let start_ms = now_ms - self.policy.window_ms;
        let mut taken =
            chain.catalogue().entries().rev().map(|entry| entry.moment_ms() + self.ahead_ms);
        let anchor_ms = taken.find(|taken_ms| *taken_ms <= start_ms)?;
        // The object with the snapshot's own revision may be older than the snapshot.
        let (from_ms, to_ms) = (anchor_ms - 600_000, start_ms - self.policy.grace_ms / 4);
        (anchor_ms < to_ms).then_some(from_ms..to_ms)
    }

    /// The locks that are set once, and those of the tail.
    fn wanted_of_log(
        &self,
        chain: &Chain,
        log: &[ObjectVersion],
        now_ms: i64,
    ) -> (Vec<Wanted>, Vec<Wanted>) {
        let (mut once, mut tail, overdue) = (Vec::new(), Vec::new(), self.tail(chain, now_ms));
        for (name, own) in by_name(log) {
            let Some((epoch, number)) = chain.access().names().parse_log(name) else { continue };
            let Some(original) = own.iter().rev().find(|one| !one.is_marker) else { continue };
            let until_ms = original.modified_ms + self.log_period_ms(chain);
            let is_locked = self.log.get(&epoch).is_some_and(|locked| locked.contains(&number));
            if overdue.as_ref().is_some_and(|times| times.contains(&original.modified_ms)) {
                tail.extend(renewed(own, now_ms, self.policy.grace_ms));
            } else if !is_locked && until_ms > now_ms + 10_000 {
                let version = (name.to_owned(), original.id.clone());
                once.push(Wanted {
                    version,
                    least_ms: until_ms - 2000,
                    until_ms: whole_second(until_ms),
                });
            }
        }
        (once, tail)
    }
}

/// What keeps the original and the newest of a name's versions locked for a period.
fn renewed(versions: &[ObjectVersion], now_ms: i64, period_ms: i64) -> Vec<Wanted> {
    let mut with_bytes = versions.iter().filter(|one| !one.is_marker);
    let wanted = |one: &ObjectVersion| Wanted {
        version: (one.name.clone(), one.id.clone()),
        least_ms: now_ms + period_ms / 4 * 3,
        until_ms: whole_second(now_ms + period_ms),
    };
    [with_bytes.next_back(), with_bytes.next()].into_iter().flatten().map(wanted).collect()
}

fn whole_second(time_ms: i64) -> i64 {
    (time_ms + 999) / 1000 * 1000
}

/// Returns the locks that the versions have now, and the first failure. One object that is refused
/// does not hold up the others.
async fn ensure_all<'w>(
    store: &Store,
    due: Vec<&'w Wanted>,
    mode: LockMode,
    now_ms: i64,
) -> (Vec<(&'w Wanted, Lock)>, Option<LockError>) {
    let (mut locked, mut errors) = (Vec::new(), Vec::new());
    let mut results = futures::stream::iter(due)
        .map(|one| async move { (one, ensure(store, one, mode, now_ms).await) })
        .buffer_unordered(AT_ONCE);
    while errors.len() < FAILURES
        && !errors.last().is_some_and(StoreError::is_temporary)
        && let Some((one, result)) = results.next().await
    {
        match result {
            Ok(lock) => locked.push((one, lock)),
            Err(error) => errors.push(error),
        }
    }
    (locked, errors.into_iter().next().map(LockError::from))
}

/// Gives a version the lock that it must have, and returns its lock.
async fn ensure(
    store: &Store,
    wanted: &Wanted,
    mode: LockMode,
    now_ms: i64,
) -> Result<Lock, StoreError> {
    let (name, id) = &wanted.version;
    let running = async || {
        Ok::<_, StoreError>(store.lock_of(name, id).await?.filter(|it| it.until_ms > now_ms))
    };
    let is_long = |lock: &Lock| lock.until_ms >= wanted.least_ms;
    let old = running().await?;
    if let Some(old) = old.filter(|old| is_long(old) && old.mode >= mode) {
        return Ok(old);
    }
    let until_ms =
        old.map_or(wanted.until_ms, |old| whole_second(old.until_ms).max(wanted.until_ms));
    let lock = Lock { until_ms, mode: old.map_or(mode, |old| old.mode.max(mode)) };
    let error = match store.set_lock(name, id, lock).await {
        Err(error) if !error.is_temporary() => error,
        set => return set.map(|()| lock),
    };
    // Another agent was faster, or the store does not change the mode of a running lock.
    match running().await? {
        Some(other) if is_long(&other) => Ok(other),
        Some(other) if other.mode < lock.mode => {
            let lock = Lock { until_ms, ..other };
            store.set_lock(name, id, lock).await.map(|()| lock)
        }
        _ => Err(error),
    }
}
