//! The tasks that search the addresses and read the clusters, and what they have found.
//!
//! A copy that was found once is never forgotten, so one that vanishes stays as unreadable.
//!
//! A replica gets its commits from the vault. It can be ahead because it was read later, so the
//! vault is then read again. If the vault still lacks the commit, it has lost it.

use std::collections::BTreeSet;
use std::collections::btree_map::{BTreeMap, Entry};
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use holdfast_agent::config::credentials::Credentials;
use holdfast_policies::duration::millis;
use holdfast_restore::text;
use holdfast_vault::chain::{ChainError, Names, Witness};
use holdfast_vault::format::ClusterId;
use holdfast_vault::store::{Address, MemoryBudget};
use holdfast_vault::{Store, StoreOptions};
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::{Instant, sleep, timeout_at};

use crate::keys::{Keys, OpenVault, WrapName};
use crate::line::{Line, State};
use crate::now_ms;
use crate::reading::Reading;
use crate::search::{Failure, search};

/// The most clusters below one address that are read at the same time.
const AT_ONCE_IN_BUCKET: usize = 64;
const AT_ONCE_IN_DIRECTORY: usize = 8;
/// What the chains of all clusters that are being read may take.
const MEMORY_MIB: u16 = 112;

const VANISHED: &str = "`holdfast vault copy` brings a vault back from a replica. If the cluster \
                        or the key is retired, take that file out of --keys";

/// An address to search.
#[derive(Debug, Clone)]
pub struct Source {
    /// The address.
    pub address: Address,
    /// Where its credentials come from.
    pub credentials: Credentials,
    /// From 1 for the replicas of a configuration, which can have credentials of their own.
    pub store_number: usize,
    /// The flags that give the same credentials to another command.
    pub flags: Vec<String>,
}

/// How long and how often a fleet reads.
#[derive(Debug, Clone, Copy)]
pub struct Timings {
    /// The time limit for one folder or one cluster.
    pub timeout: Duration,
    /// The time between two refreshes; `None`: everything is read once.
    pub refresh: Option<Duration>,
    /// The time between two checks, and between two searches.
    pub check: Duration,
    /// The greatest allowed age of the newest snapshot; `None`: as the schedule says.
    pub max_age: Option<Duration>,
}

/// Where one copy of a cluster is.
#[derive(Debug, Clone)]
pub struct Location {
    /// The cluster.
    pub cluster: ClusterId,
    pub(crate) store: Store,
    pub(crate) flags: Vec<String>,
}

/// One copy of a cluster. Its name, role and witness are from the last time that it could be read.
#[derive(Debug, Clone)]
pub(crate) struct ClusterCopy {
    pub(crate) location: Location,
    pub(crate) name: String,
    pub(crate) is_replica: bool,
    fingerprint: Option<String>,
    witness: Option<Witness>,
    wraps: BTreeSet<WrapName>,
    /// The newest commit that was seen in a replica before `reading` began.
    pub(crate) expected_head: Option<Head>,
    /// Asks its task for another reading.
    wake: Arc<Notify>,
    /// `None`: the first one is under way.
    pub(crate) reading: Option<Result<Reading, String>>,
}

/// The era and the number of a commit.
type Head = (u64, u64);
/// The copies of one cluster, by address.
type Copies = BTreeMap<String, ClusterCopy>;

#[derive(Debug, Default)]
struct Found {
    /// The last search below each address; `None`: the first one is under way.
    searches: BTreeMap<String, Option<Vec<Failure>>>,
    clusters: BTreeMap<ClusterId, Copies>,
}

/// The clusters below some addresses.
#[derive(Debug)]
pub struct Fleet {
    keys: Keys,
    timings: Timings,
    memory: MemoryBudget,
    found: watch::Sender<Found>,
}

impl Location {
    /// The vault's address.
    pub fn address(&self) -> &str {
        self.store.address()
    }
}

impl Fleet {
    /// The greatest allowed age of a backup, if one was given instead of the agents' schedules.
    pub fn max_age(&self) -> Option<Duration> {
        self.timings.max_age
    }

    /// Begins to read. The tasks end with the runtime.
    pub fn start(sources: Vec<Source>, keys: Keys, timings: Timings) -> Arc<Fleet> {
        let searches = sources.iter().map(|source| (source.address.to_string(), None)).collect();
        let found = watch::Sender::new(Found { searches, ..Found::default() });
        let fleet = Arc::new(Fleet { keys, timings, memory: MemoryBudget::new(MEMORY_MIB), found });
        for source in sources {
            tokio::spawn(fleet.clone().keep_searching(source));
        }
        fleet
    }

    /// The addresses that it searches.
    pub fn addresses(&self) -> Vec<String> {
        self.found.borrow().searches.keys().cloned().collect()
    }

    /// Waits until everything has been read once, or nothing has arrived for `pause`. Says whether
    /// everything has been read.
    pub async fn wait(&self, pause: Duration) -> bool {
        let mut found = self.found.subscribe();
        while !found.borrow_and_update().is_complete() {
            if tokio::time::timeout(pause, found.changed()).await.is_err() {
                return false;
            }
        }
        true
    }

    /// A line for each cluster, and for each place at which clusters may be missed. Worst first.
    pub fn lines(&self, now_ms: i64) -> Vec<Line> {
        let found = self.found.borrow();
        let line = |copies| self.line_of(copies, now_ms);
        let mut lines = Vec::from_iter(found.clusters.values().map(line));
        let mut failures =
            [self.missing(&found), self.unused_keys(&found), self.keys.unusable.clone()].concat();
        for (address, search) in &found.searches {
            match search {
                Some(own) => failures.extend(own.iter().cloned()),
                None => lines.push(Line::without_verdict(address, State::Reading, "")),
            }
        }
        let unreadable =
            |at: &Failure| Line::without_verdict(&at.address, State::Unreadable, &at.reason);
        lines.extend(failures.iter().map(unreadable));
        lines.sort_by(|a, b| (a.state, &a.name).cmp(&(b.state, &b.name)));
        lines
    }

    /// The line of one cluster.
    pub fn line(&self, cluster: ClusterId, now_ms: i64) -> Option<Line> {
        Some(self.line_of(self.found.borrow().clusters.get(&cluster)?, now_ms))
    }

    /// Opens a copy.
    pub async fn open(&self, location: &Location) -> anyhow::Result<OpenVault> {
        within(self.timings.timeout, self.keys.open(location)).await.map_err(anyhow::Error::msg)
    }

    fn line_of(&self, copies: &Copies, now_ms: i64) -> Line {
        let Timings { timeout, refresh, .. } = self.timings;
        let limit_ms = |refresh| millis(refresh).saturating_mul(2).saturating_add(millis(timeout));
        Line::of(copies.values(), now_ms, refresh.map_or(i64::MAX, limit_ms))
    }

    /// The clusters that a recovery sheet places below an address, but that are not there.
    fn missing(&self, found: &Found) -> Vec<Failure> {
        let present = BTreeSet::from_iter(
            found.copies().map(|copy| (copy.location.address(), copy.fingerprint.as_deref())),
        );
        let missing = self.keys.sheets().filter(|sheet| {
            let is_above = |address: &str| {
                let rest = sheet.address.strip_prefix(address);
                rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
            };
            let was_searched = found.searches.iter().any(|(address, search)| {
                let has_line =
                    |failures: &Vec<Failure>| failures.iter().any(|at| is_above(&at.address));
                is_above(address) && search.as_ref().is_some_and(|failures| !has_line(failures))
            });
            let has = |fingerprint| present.contains(&(&sheet.address, fingerprint));
            was_searched && !has(None) && !has(Some(&sheet.fingerprint))
        });
        let failures = missing.map(|sheet| Failure {
            address: sheet.address.clone(),
            reason: format!(
                "the cluster of the recovery sheet {} is not there. {VANISHED}",
                sheet.path.display()
            ),
        });
        failures.collect()
    }

    /// The key files that open no cluster. While a place or a cluster is unread, they may be its.
    fn unused_keys(&self, found: &Found) -> Vec<Failure> {
        let is_known = found.searches.values().all(|own| own.as_ref().is_some_and(Vec::is_empty))
            && found.copies().all(|copy| copy.witness.is_some());
        if !is_known {
            return Vec::new();
        }
        let unused = self.keys.unused(found.copies().flat_map(|copy| &copy.wraps)).into_iter();
        Vec::from_iter(unused.map(|path| Failure {
            address: path.display().to_string(),
            reason: format!(
                "this key file opens no cluster: its vault has vanished, or its address was not \
                 given. {VANISHED}"
            ),
        }))
    }

    async fn keep_searching(self: Arc<Fleet>, source: Source) {
        let turns = Arc::new(Semaphore::new(match source.address {
            Address::Local(_) => AT_ONCE_IN_DIRECTORY,
            Address::Bucket { .. } => AT_ONCE_IN_BUCKET,
        }));
        let (Timings { timeout, refresh, check, .. }, address) =
            (self.timings, source.address.to_string());
        let add = |store: &Store, cluster| {
            self.add(
                Location { cluster, store: store.clone(), flags: source.flags.clone() },
                &turns,
            );
        };
        let mut root = Err(String::new());
        loop {
            if root.is_err() {
                root = within(timeout, source.clone().open()).await;
            }
            let failures = match &root {
                Ok(root) => search(root, &source.address, timeout, add).await,
                Err(reason) => vec![Failure { address: address.clone(), reason: reason.clone() }],
            };
            let is_away = failures.iter().any(|failure| failure.address == address);
            self.found
                .send_modify(|found| _ = found.searches.insert(address.clone(), Some(failures)));
            let Some(refresh) = refresh else { return };
            sleep(if is_away { refresh } else { check }).await;
        }
    }

    fn add(self: &Arc<Fleet>, location: Location, turns: &Arc<Semaphore>) {
        self.found.send_modify(|found| {
            let copies = found.clusters.entry(location.cluster).or_default();
            if let Entry::Vacant(entry) = copies.entry(location.address().to_owned()) {
                let copy = entry.insert(ClusterCopy {
                    location,
                    name: String::new(),
                    is_replica: false,
                    fingerprint: None,
                    witness: None,
                    wraps: BTreeSet::new(),
                    expected_head: None,
                    wake: Arc::default(),
                    reading: None,
                });
                tokio::spawn(self.clone().keep_reading(copy.clone(), turns.clone()));
            }
        });
    }

    async fn keep_reading(self: Arc<Fleet>, mut copy: ClusterCopy, turns: Arc<Semaphore>) {
        loop {
            let (turn, began) = (turns.acquire().await, Instant::now());
            copy.expected_head =
                replicas_head(&self.found.borrow().clusters[&copy.location.cluster]);
            // On the heap, so that a waiting task is small.
            let limited = copy.location.store.clone().within(&self.memory);
            let read = Box::pin(self.read(&mut copy, limited.clone()));
            let reading =
                within_besides(self.timings.timeout, || limited.waited_for_memory(), read).await;
            copy.reading = Some(reading);
            drop((turn, limited));
            self.found.send_modify(|found| {
                let copies = found.clusters.entry(copy.location.cluster).or_default();
                copies.insert(copy.location.address().to_owned(), copy.clone());
                overtaken(copies).for_each(|vault| vault.wake.notify_one());
            });
            match self.timings.refresh {
                Some(refresh) => _ = timeout_at(began + refresh, copy.wake.notified()).await,
                None => copy.wake.notified().await,
            }
        }
    }

    /// `limited` is its store within the memory budget.
    async fn read(&self, copy: &mut ClusterCopy, limited: Store) -> anyhow::Result<Reading> {
        let now_ms = now_ms();
        let (store, marker) = (&copy.location.store, Names::new(copy.location.cluster).replica());
        if let Some(Ok(last)) = &copy.reading
            && (0..millis(self.timings.check)).contains(&(now_ms - last.checked_ms))
            // A replica may have become the vault.
            && (!copy.is_replica || store.exists(&marker).await?)
            && let Some(next) = last.refresh(now_ms).await
        {
            return Ok(next);
        }
        let limited = Location { store: limited, ..copy.location.clone() };
        let (opened, is_replica) = futures::join!(self.keys.open(&limited), store.exists(&marker));
        // The marker of a replica that has vanished is gone too.
        copy.is_replica = is_replica? || opened.is_err() && copy.is_replica;
        let vault = opened?.vault;
        // The check below reports what else is wrong with the chain.
        if let Some(witness) = &copy.witness
            && let Err(ChainError::RolledBack { .. } | ChainError::Replaced { .. }) =
                vault.chain().check_witness(witness).await
        {
            bail!(
                "commit {} was seen here before, and is gone or replaced. `holdfast vault copy \
                 --heal` repairs that from another copy; a restart of the console accepts it as it is",
                witness.number
            );
        }
        vault.cluster_name().clone_into(&mut copy.name);
        (copy.fingerprint, copy.witness) = (Some(vault.fingerprint()), Some(vault.witness()));
        let wraps = vault.head().sealing_keys.iter().flat_map(|key| &key.wraps);
        let names = wraps.map(|it| [&it.provider_kind, &it.provider_name, &it.key_id]);
        copy.wraps.extend(names.map(|name| name.map(String::clone)));
        Ok(Reading::check(&vault, store.clone(), now_ms, self.timings.max_age).await)
    }
}

impl ClusterCopy {
    /// `None`: it was not read, or cannot be read any more.
    pub(crate) fn head(&self) -> Option<Head> {
        let Witness { era, number, .. } = self.reading.as_ref()?.as_ref().ok()?.head;
        Some((era, number))
    }
}

fn replicas_head(copies: &Copies) -> Option<Head> {
    copies.values().filter(|copy| copy.is_replica).filter_map(ClusterCopy::head).max()
}

/// The vaults that lack a commit of a replica, and have not been read since it was seen there.
fn overtaken(copies: &Copies) -> impl Iterator<Item = &ClusterCopy> {
    let newest = replicas_head(copies);
    let vaults = copies.values().filter(|copy| !copy.is_replica && copy.head().is_some());
    vaults.filter(move |vault| vault.head().max(vault.expected_head) < newest)
}

impl Found {
    fn copies(&self) -> impl Iterator<Item = &ClusterCopy> {
        self.clusters.values().flat_map(BTreeMap::values)
    }

    fn is_complete(&self) -> bool {
        self.searches.values().all(Option::is_some)
            && self.copies().all(|copy| copy.reading.is_some())
            && self.clusters.values().flat_map(overtaken).next().is_none()
    }
}

impl Source {
    async fn open(self) -> anyhow::Result<Store> {
        let Source { address, credentials, store_number, .. } = self;
        let settings = Box::new(move || credentials.environment().for_replica(store_number));
        let open = move || Store::following(&address, settings, StoreOptions::default());
        Ok(tokio::task::spawn_blocking(open).await??)
    }
}

/// The result of `work`, or why there is none.
pub(crate) async fn within<T>(
    timeout: Duration,
    work: impl Future<Output = anyhow::Result<T>>,
) -> Result<T, String> {
    within_besides(timeout, || Duration::ZERO, work).await
}

/// Like [`within`], but the time that `work` has `waited` for others does not count.
async fn within_besides<T>(
    timeout: Duration,
    waited: impl Fn() -> Duration,
    work: impl Future<Output = anyhow::Result<T>>,
) -> Result<T, String> {
    // A defect that one vault triggers must not leave its line waiting for ever.
    let work = futures::FutureExt::catch_unwind(std::panic::AssertUnwindSafe(work));
    let (mut work, began) = (std::pin::pin!(work), Instant::now());
    let left = || timeout.saturating_add(waited()).saturating_sub(began.elapsed());
    let mut outcome = tokio::time::timeout(timeout, &mut work).await;
    while outcome.is_err() && !left().is_zero() {
        outcome = tokio::time::timeout(left(), &mut work).await;
    }
    match outcome {
        Ok(Ok(result)) => result.map_err(|error| text::causes(error.as_ref())),
        Ok(Err(_)) => Err("an internal error has ended the reading; see standard error".to_owned()),
        Err(_) => Err(format!("it could not be read within {}", text::span(millis(timeout)))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn waiting_for_other_readers_does_not_count_against_the_time_limit() {
        let (limit, queue) = (Duration::from_secs(10), Duration::from_secs(35));
        for (own_seconds, is_in_time) in [(9, true), (11, false)] {
            let began = Instant::now();
            let work = async {
                sleep(queue + Duration::from_secs(own_seconds)).await;
                Ok(())
            };
            let result = within_besides(limit, || began.elapsed().min(queue), work).await;
            assert_eq!(result.is_ok(), is_in_time);
        }
    }
}
