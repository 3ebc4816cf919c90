//! Checks the fallback chains when the KMS is back.
//!
//! A chain that the cluster continues is marked as superseded, so that a restore need not ask about
//! it. That needs a snapshot that a quorum has confirmed after the listing. A chain that differs or
//! cannot be compared is an alarm until it is marked, or until a person gives `--take-over`.
//!
//! A chain is marked only on proof, so later writes to the cluster cannot end an alarm.
//!
//! The chains are listed when the agent starts, once a day, in a requested backup, and while an
//! open chain lacks its mark. In between, each backup asks for one object by name for each locked
//! chain.

use super::fallback_descent::Comparisons;
use crate::context::Context;
use crate::report::metrics::gauge;
use crate::report::problems::{Alarm, Kind};
use crate::snapshot::BackupReport;
use crate::vaults::candidates::fallback::ChainContent;
use crate::vaults::{self, OpenError};
use holdfast_policies::choice::Quality;
use holdfast_vault::access::AccessError;
use holdfast_vault::chain::{ChainError, Names};
use holdfast_vault::fallback::superseded::{MarkedFallback, marked_fallbacks};
use holdfast_vault::format::ClusterId;
use holdfast_vault::init::VaultError;
use holdfast_vault::{Store, StoreError, Vault};
use std::ops::Range;

/// The time between two checks of all fallback chains.
const CHECK_MS: i64 = 86_400_000;
/// The time until the next check if one of the chains could not be checked.
const RETRY_CHECK_MS: i64 = 3_600_000;
/// The most locked chains whose next commit each backup asks for.
const MOST_ASKED: usize = 32;
/// The most chains that an alarm names.
const MOST_NAMED: usize = 3;

/// What the last check of the fallback chains has found.
#[derive(Default)]
pub(super) struct FallbackChains {
    /// The time in which no listing is due.
    checked_ms: Range<i64>,
    locked: Vec<LockedChain>,
    /// Whether a chain may wait for a backup that marks it.
    pub(super) has_unmarked: bool,
    /// The alarms of chains that the cluster may not continue.
    doubts: Vec<Alarm>,
    comparisons: Comparisons,
}

/// A chain that only the recovery key opens.
struct LockedChain {
    cluster: ClusterId,
    /// The name of the chain's next commit. It exists once somebody has run `vault rewrap`.
    next: String,
}

/// The chains, as they were before a backup.
pub(super) struct Listing {
    chains: Result<Vec<MarkedFallback>, StoreError>,
    at_ms: i64,
}

/// The backup that has followed a listing.
pub(super) struct LaterBackup<'a> {
    pub(super) report: &'a mut BackupReport,
    /// Whether a quorum has confirmed its snapshot since the listing.
    pub(super) is_confirmed: bool,
    /// Whether a person gives up the chains with `--take-over`.
    pub(super) takes_over: bool,
}

impl FallbackChains {
    async fn is_due(&self, store: &Store, now_ms: i64) -> bool {
        if self.has_unmarked || !self.checked_ms.contains(&now_ms) {
            return true;
        }
        for chain in self.locked.iter().take(MOST_ASKED) {
            if store.head(&chain.next).await.is_ok() {
                return true;
            }
        }
        false
    }

    /// Makes the next listing due.
    pub(super) fn expire(&mut self) {
        self.checked_ms = 0..0;
    }

    /// Lists the chains if that is due.
    #[holdfast_vault::boxed(?Send)]
    pub(super) async fn list(&self, vault: &Vault, now_ms: i64) -> Option<Listing> {
        if !self.is_due(vault.store(), now_ms).await {
            return None;
        }
        let chains = marked_fallbacks(vault.store(), vault.access().cluster()).await;
        Some(Listing { chains, at_ms: now_ms })
    }

    /// Opens the listed chains, apart from the one that this process still writes. After a
    /// `backup`, it also compares them with the vault.
    pub(super) async fn check(
        &mut self,
        context: &Context,
        (vault, written): (&mut Vault, Option<&Vault>),
        Listing { chains, at_ms }: Listing,
        mut backup: Option<LaterBackup<'_>>,
    ) {
        let chains = match (chains, &mut backup) {
            (Ok(chains), _) => chains,
            (Err(error), None) => return tracing::warn!(%error, "Cannot look for fallback chains."),
            (Err(error), Some(backup)) => {
                // What an earlier process has found stands until a check says otherwise.
                if self.alarms().next().is_none() {
                    let kinds = [Kind::NewTimeline, Kind::LockedFallbackChains];
                    let problems = &context.shared.lock().state.problems;
                    let standing = problems.alarms().filter(|alarm| kinds.contains(&alarm.kind));
                    backup.report.alarms.extend(standing);
                }
                let text = format!("the fallback chains cannot be listed: {error}");
                return backup.report.warnings.push(text);
            }
        };
        self.checked_ms = at_ms..at_ms + CHECK_MS;
        self.has_unmarked = written.is_some();
        self.locked.clear();
        if backup.is_some() {
            self.doubts.clear();
        }
        let written = written.map(|fallback| fallback.access().cluster());
        for chain in chains.iter().filter(|chain| Some(chain.fallback.cluster) != written) {
            let which = (0, chain.fallback.cluster);
            let opened = vaults::open_cluster(&context.config, &context.env, which).await;
            let is_locked = self.note_access(chain, &opened);
            let is_superseded = chain.is_superseded(vault.chain(), vault.head().number).await;
            match &mut backup {
                _ if is_superseded => {}
                Some(backup) if backup.takes_over || !is_locked => {
                    self.has_unmarked |= !self.supersede(vault, chain, opened, backup).await;
                }
                _ => self.has_unmarked |= !is_locked,
            }
        }
        self.doubts.truncate(MOST_NAMED);
        context.metrics.recovery_only_chains.set(gauge(self.locked.len() as u64));
    }

    /// Notes a chain that only the recovery key opens. Gives whether it is one.
    fn note_access(&mut self, chain: &MarkedFallback, opened: &Result<Vault, OpenError>) -> bool {
        let cluster = chain.fallback.cluster;
        let (era, number) = match opened {
            _ if chain.newest_commit == 0 => return false,
            Ok(fallback) if fallback.recovery_only_keys() == 0 => return false,
            Ok(fallback) => (fallback.head().era, fallback.head().number),
            Err(error) if is_locked(error) => (chain.era, chain.newest_commit),
            Err(error) => {
                tracing::warn!(%cluster, %error, "Cannot tell which key opens this fallback chain.");
                self.checked_ms.end = self.checked_ms.start + RETRY_CHECK_MS;
                return false;
            }
        };
        self.locked
            .push(LockedChain { cluster, next: Names::new(cluster).commit(era, number + 1) });
        true
    }

    /// Marks a chain, or notes the doubt that forbids it. Gives whether the chain is marked.
    async fn supersede(
        &mut self,
        vault: &mut Vault,
        chain: &MarkedFallback,
        opened: Result<Vault, OpenError>,
        backup: &mut LaterBackup<'_>,
    ) -> bool {
        let cluster = chain.fallback.cluster;
        let newest =
            opened.as_ref().ok().and_then(|fallback| fallback.chain().catalogue().latest());
        // Another agent has added a snapshot during the backup.
        if newest.is_some_and(|entry| entry.number > chain.newest_commit) {
            return false;
        }
        if !backup.takes_over && opened.as_ref().is_err_and(|error| error.kms_error().is_some()) {
            let text = format!(
                "fallback chain {cluster} cannot be compared with the cluster until the KMS is back"
            );
            self.doubts.push(Alarm::new(Kind::NewTimeline, text));
            return false;
        }
        let doubt = self.doubt(vault, chain, opened).await;
        let mut is_marked = backup.is_confirmed && (backup.takes_over || doubt.is_none());
        if is_marked
            && let Err(error) = chain.supersede(vault.chain(), backup.report.entry.number).await
        {
            let text = format!("fallback chain {cluster} cannot be marked as superseded: {error}");
            backup.report.warnings.push(text);
            is_marked = false;
        }
        match doubt {
            Some(doubt) if is_marked => backup.report.warnings.push(format!(
                "fallback chain {cluster} {doubt}. Because of --take-over, only --cluster \
                 {cluster} restores it from now on"
            )),
            Some(doubt) => {
                let text = format!(
                    "the cluster may have lost writes: fallback chain {cluster} {doubt}. Look at \
                     it with `holdfast ls --cluster {cluster}`. If nothing is missing, run \
                     `holdfast backup --take-over`; otherwise restore from that chain"
                );
                self.doubts.push(Alarm::new(Kind::NewTimeline, text));
            }
            None => {}
        }
        is_marked
    }

    /// What the chain may have that the vault lacks.
    async fn doubt(
        &mut self,
        vault: &mut Vault,
        chain: &MarkedFallback,
        opened: Result<Vault, OpenError>,
    ) -> Option<String> {
        let fallback = opened.as_ref().map_err(ToString::to_string);
        let state = match ChainContent::of(chain, fallback).await {
            ChainContent::Unreadable(reason) => return Some(format!("cannot be read ({reason})")),
            ChainContent::State(state) => state,
        };
        let reason = match opened {
            Ok(fallback) if has_uncommitted_body(chain, &fallback) => {
                "a further snapshot whose commit is lost or was never written".to_owned()
            }
            Ok(mut fallback)
                if state.candidate.quality == Quality::Exact && state.incomplete.is_none() =>
            {
                let compared = self.comparisons.doubt(vault, &mut fallback).await;
                compared.unwrap_or_else(|error| Some(format!("cannot be compared ({error})")))?
            }
            _ => "its newest snapshot is damaged".to_owned(),
        };
        Some(format!("has revision {}, and {reason}", state.candidate.position.revision))
    }

    /// All alarms of the last check.
    pub(super) fn alarms(&self) -> impl Iterator<Item = Alarm> {
        self.alarm().into_iter().chain(self.doubts.iter().cloned())
    }

    /// An alarm if there are locked chains.
    pub(super) fn alarm(&self) -> Option<Alarm> {
        let locked = &self.locked;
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
        Some(Alarm::new(Kind::LockedFallbackChains, text))
    }
}

fn has_uncommitted_body(chain: &MarkedFallback, fallback: &Vault) -> bool {
    chain.bodies.iter().any(|body| !fallback.chain().state().objects().contains_key(body))
}

fn is_locked(error: &OpenError) -> bool {
    let OpenError::Vault(VaultError::Chain(ChainError::Keys(keys))) = error else { return false };
    matches!(keys, AccessError::Locked { .. }) && !keys.is_kms()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_alarm_names_three_chains_and_the_command() {
        let chain = |byte: u8| LockedChain {
            cluster: ClusterId::from_bytes(&[byte; 16]).unwrap(),
            next: String::new(),
        };
        let alarm = |count: u8| {
            let locked = (1..=count).map(chain).collect();
            FallbackChains { locked, ..FallbackChains::default() }.alarm().map(|alarm| alarm.text)
        };
        assert_eq!((FallbackChains::default().alarm(), alarm(0)), (None, None));
        let one = alarm(1).unwrap();
        assert!(one.starts_with("1 fallback chain is opened by the recovery key alone"), "{one}");
        let five = alarm(5).unwrap();
        assert!(five.starts_with("5 fallback chains are") && five.contains("and others"), "{five}");
        assert!(five.ends_with("`; do the same for each of them"), "{five}");
    }
}
