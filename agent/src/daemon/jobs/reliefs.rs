//! Relief chains of earlier processes: whether another relief chain may begin, and which existing
//! ones only the recovery key opens.
//!
//! A process that starts cannot continue an old relief chain, because only the recovery key opens
//! it, and its own chain begins with a whole copy of the database. The pause between two chains
//! keeps the vault from gaining more than one such copy an hour, however often agents start while
//! the key service is away.
//!
//! When the key service is back, relief chains that the configured keys do not open are an alarm
//! until they do. Finding them costs a LIST when the agent starts and once a day. In between, each
//! round asks the store for one object by name for each such chain.

use super::Worker;
use crate::report::alarm::{Alarm, AlarmId};
use crate::report::metrics::gauge;
use crate::vaults::{self, OpenError};
use holdfast_vault::access::AccessError;
use holdfast_vault::chain::{ChainError, Names, newest_listed};
use holdfast_vault::format::ClusterId;
use holdfast_vault::init::VaultError;
use holdfast_vault::relief::{ListedRelief, reliefs};
use holdfast_vault::{Store, StoreError};
use jiff::Timestamp;

/// The shortest time between two new relief chains: an hour, less what an hourly job may come
/// early.
const PAUSE_MS: i64 = 55 * 60_000;
/// The same after a chain that never got a snapshot, because its process ended early.
const UNFINISHED_PAUSE_MS: i64 = 10 * 60_000;
/// The time between two checks of all relief chains.
const CHECK_MS: i64 = 86_400_000;
/// The same when one chain could not be checked.
const RETRY_CHECK_MS: i64 = 3_600_000;
/// Locked chains whose next commit is asked for in each round.
const MOST_ASKED: usize = 32;
/// Chains that an alarm names.
const MOST_NAMED: usize = 3;

/// Why another relief chain may not begin yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Wait {
    /// When it may begin, milliseconds since 1970.
    pub until_ms: i64,
    /// A message that names the newest chain and the time.
    pub why: String,
}

/// Whether another relief chain must wait; `None`: it may begin.
pub(super) fn must_wait(begun: &[ListedRelief], now_ms: i64) -> Option<Wait> {
    let until = |one: &ListedRelief| {
        let pause_ms = if one.holds_snapshot { PAUSE_MS } else { UNFINISHED_PAUSE_MS };
        // A time far in the future means that the clocks differ, so the chain's age is unknown.
        let is_ahead = one.begun_ms.saturating_sub(now_ms) > pause_ms;
        let until_ms = one.begun_ms.min(now_ms).saturating_add(pause_ms);
        (!is_ahead && until_ms > now_ms).then_some((until_ms, *one))
    };
    let (until_ms, last) = begun.iter().filter_map(until).max_by_key(|(until_ms, _)| *until_ms)?;
    let moment = |ms: i64| match Timestamp::from_millisecond(ms) {
        Ok(moment) => format!("{moment:.0}"),
        Err(_) => format!("{ms} ms"),
    };
    let holds = if last.holds_snapshot {
        "and holds a snapshot that only the recovery key opens"
    } else {
        "and holds no snapshot"
    };
    let why = format!(
        "fallback chain {} was begun at {} {holds}. A new process cannot continue it without the \
         recovery key, and another one, with a whole copy, begins at {} at the earliest",
        last.cluster,
        moment(last.begun_ms),
        moment(until_ms),
    );
    Some(Wait { until_ms, why })
}

/// The relief chains of earlier processes.
#[derive(Default)]
pub(super) struct ReliefChains {
    last_check: Option<ChainCheck>,
}

struct ChainCheck {
    next_ms: i64,
    at_ms: i64,
    locked: Vec<LockedChain>,
}

/// A chain that only the recovery key opens.
struct LockedChain {
    cluster: ClusterId,
    /// The name of the chain's next commit. It exists once somebody has run `vault rewrap`.
    next: String,
}

impl ReliefChains {
    /// Whether the chains must be checked: after a day, or when a locked chain has a new commit.
    async fn is_due(&self, store: &Store, now_ms: i64) -> bool {
        let Some(check) = &self.last_check else { return true };
        if !(check.at_ms..check.next_ms).contains(&now_ms) {
            return true;
        }
        for chain in check.locked.iter().take(MOST_ASKED) {
            if store.head(&chain.next).await.is_ok() {
                return true;
            }
        }
        false
    }

    /// An alarm if there are locked chains.
    pub(super) fn alarm(&self) -> Option<Alarm> {
        let locked = &self.last_check.as_ref()?.locked;
        let named: Vec<String> =
            locked.iter().take(MOST_NAMED).map(|chain| chain.cluster.to_string()).collect();
        let first = named.first()?;
        let more = if locked.len() > named.len() { " and others" } else { "" };
        let (are, each) = match locked.len() {
            1 => ("1 fallback chain is".to_owned(), ""),
            many => (format!("{many} fallback chains are"), "; do the same for each of them"),
        };
        let text = format!(
            "{are} opened by the recovery key alone ({}{more}): run `holdfast vault rewrap \
             --cluster {first} --recovery-key-file FILE --config FILE`{each}",
            named.join(", ")
        );
        Some(Alarm::new(AlarmId::LockedReliefChains, text))
    }
}

/// Whether the configured keys open a relief chain.
enum KeyAccess {
    /// They open all of it.
    Full,
    /// Only the recovery key opens it. Holds the name of the chain's next commit.
    Locked(String),
    /// The check failed, for this reason.
    Unknown(String),
}

impl Worker {
    /// Whether it is too early to begin another relief chain.
    pub(super) async fn relief_waits(&mut self, now_ms: i64) -> Result<Option<Wait>, OpenError> {
        let left_ms = |wait: &Wait| wait.until_ms.saturating_sub(now_ms);
        // The result is kept, so that not every attempt costs a LIST.
        let known = self.keyless.wait.as_ref();
        if known.is_none_or(|wait| !(1..=PAUSE_MS).contains(&left_ms(wait))) {
            let (config, connect) = (&self.context.config, &self.context.connect);
            let since_ms = now_ms.saturating_sub(PAUSE_MS);
            let begun =
                vaults::reliefs_since(config, connect, self.context.witness().as_ref(), since_ms)
                    .await?;
            self.keyless.wait = must_wait(&begun, now_ms);
        }
        Ok(self.keyless.wait.clone())
    }

    /// Checks the relief chains of earlier processes if it is time. Gives an alarm for those that
    /// only the recovery key opens.
    pub(super) async fn check_relief_chains(&mut self, now_ms: i64) -> Option<Alarm> {
        let vault = self.vault.as_ref()?;
        let (store, cluster) = (vault.store().clone(), vault.access().cluster());
        if self.keyless.earlier.is_due(&store, now_ms).await {
            match self.list_locked_chains(&store, cluster, now_ms).await {
                Ok(check) => self.keyless.earlier.last_check = Some(check),
                Err(error) => tracing::warn!(
                    %error,
                    "Cannot check the fallback chains of earlier processes."
                ),
            }
        }
        let last_check = self.keyless.earlier.last_check.as_ref();
        let locked = last_check.map_or(0, |check| check.locked.len());
        self.context.metrics.recovery_only_chains.set(gauge(locked as u64));
        self.keyless.earlier.alarm()
    }

    async fn list_locked_chains(
        &self,
        store: &Store,
        stands_for: ClusterId,
        now_ms: i64,
    ) -> Result<ChainCheck, StoreError> {
        let own = self.keyless.relief.as_ref().map(|relief| relief.access().cluster());
        let mut check =
            ChainCheck { at_ms: now_ms, next_ms: now_ms + CHECK_MS, locked: Vec::new() };
        for relief in reliefs(store).await? {
            let cluster = relief.cluster;
            if relief.stands_for != stands_for || Some(cluster) == own {
                continue;
            }
            // A chain without a commit holds nothing.
            let Some((era, number)) = newest_listed(store, cluster).await? else { continue };
            let next = Names::new(cluster).commit(era, number + 1);
            match self.check_access(cluster, next).await {
                KeyAccess::Full => {}
                KeyAccess::Locked(next) => check.locked.push(LockedChain { cluster, next }),
                KeyAccess::Unknown(error) => {
                    tracing::warn!(
                        %cluster, error,
                        "Cannot tell which key opens this fallback chain."
                    );
                    check.next_ms = now_ms + RETRY_CHECK_MS;
                }
            }
        }
        Ok(check)
    }

    async fn check_access(&self, cluster: ClusterId, next: String) -> KeyAccess {
        let (config, connect) = (&self.context.config, &self.context.connect);
        match vaults::open_cluster(config, connect, (0, cluster)).await {
            Ok(relief) if relief.recovery_only_seeds() == 0 => KeyAccess::Full,
            Ok(relief) => {
                let head = relief.head();
                KeyAccess::Locked(relief.access().names().commit(head.era, head.number + 1))
            }
            Err(error) if error.key_service().is_some() => KeyAccess::Unknown(error.to_string()),
            Err(OpenError::Vault(VaultError::Chain(ChainError::Keys(AccessError::Locked {
                ..
            })))) => KeyAccess::Locked(next),
            Err(error) => KeyAccess::Unknown(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: i64 = 1_700_000_000_000;

    fn begun(minutes_ago: i64, holds_snapshot: bool) -> ListedRelief {
        let cluster = ClusterId::from_bytes(&[7; 16]).unwrap();
        ListedRelief { cluster, begun_ms: NOW_MS - minutes_ago * 60_000, holds_snapshot }
    }

    #[test]
    fn relief_chains_begin_at_most_once_an_hour() {
        let minutes = |begun: &[ListedRelief]| {
            must_wait(begun, NOW_MS).map(|wait| (wait.until_ms - NOW_MS) / 60_000)
        };
        assert_eq!(minutes(&[]), None);
        assert_eq!(minutes(&[begun(0, true)]), Some(55));
        assert_eq!(minutes(&[begun(54, true)]), Some(1));
        assert_eq!(minutes(&[begun(55, true)]), None);
        assert_eq!(minutes(&[begun(9, false)]), Some(1));
        assert_eq!(minutes(&[begun(10, false)]), None);
        assert_eq!(minutes(&[begun(50, true), begun(20, true), begun(1, false)]), Some(35));
        // The store's clock is three minutes ahead, then almost an hour.
        assert_eq!(minutes(&[begun(-3, true)]), Some(55));
        assert_eq!(minutes(&[begun(-56, true)]), None);
        let why = must_wait(&[begun(54, true)], NOW_MS).unwrap().why;
        for words in ["0707", "2023-11-14T21:19:20Z", "2023-11-14T22:14:20Z at the earliest"] {
            assert!(why.contains(words), "{words}: {why}");
        }
    }

    #[test]
    fn the_alarm_names_three_chains_and_the_command() {
        let chain = |byte: u8| LockedChain {
            cluster: ClusterId::from_bytes(&[byte; 16]).unwrap(),
            next: String::new(),
        };
        let alarm = |count: u8| {
            let locked = (1..=count).map(chain).collect();
            let last_check = Some(ChainCheck { at_ms: 0, next_ms: 1, locked });
            ReliefChains { last_check }.alarm().map(|alarm| alarm.text)
        };
        assert_eq!((ReliefChains::default().alarm(), alarm(0)), (None, None));
        let one = alarm(1).unwrap();
        assert!(one.starts_with("1 fallback chain is opened by the recovery key alone"), "{one}");
        let five = alarm(5).unwrap();
        assert!(five.starts_with("5 fallback chains are") && five.contains("and others"), "{five}");
        assert!(five.ends_with("`; do the same for each of them"), "{five}");
    }
}
