//! Backups while the KMS is away, and the work that is left when it is back.
//!
//! Nothing is ever stored unencrypted, and backups are not paused:
//!
//! - With a recovery key, snapshots go into a fallback chain or, if the vault is open already,
//!   under its data key. Only the recovery key opens them until the missing wraps are added.
//! - Without a recovery key, the newest stream waits in the encrypted spool. Each scheduled backup
//!   replaces it. It is stored when the KMS is back, if etcd gives no newer one. A process
//!   that ends after one backup keeps nothing and says so.
//!
//! Both are an alarm while they last.

use super::backup::run_or_store_waiting;
use super::fallback_check::{FallbackChains, LaterBackup, Listing};
use super::fallback_pause::Wait;
use super::{JobResult, Worker};
use crate::report::metrics::seconds;
use crate::report::problems::{Alarm, Kind};
use crate::snapshot::{Backup, BackupError, BackupReport, MemberSnapshot};
use crate::vaults::{self, OpenError};
use holdfast_vault::keys::Keyring;
use holdfast_vault::vault::Vault;
use jiff::Timestamp;

/// What exists only because the KMS was away.
#[derive(Default)]
pub(super) struct Keyless {
    /// The fallback chain of this process.
    pub(super) fallback: Option<Vault>,
    /// The snapshot that waits in the spool.
    pub(super) waiting: Option<MemberSnapshot>,
    /// Why another fallback chain may not begin yet.
    pub(super) wait: Option<Wait>,
    /// Fallback chains of earlier processes.
    pub(super) earlier: FallbackChains,
}

impl Worker {
    /// Adds the wraps that could not be made while the KMS was away, and checks the fallback
    /// chains of earlier processes.
    pub(super) async fn add_missing_wraps(&mut self) -> JobResult {
        let owner = self.context.vault.clone();
        let rewrap = async |vault: &mut Vault| {
            let missing = self.rewrap_open_vaults(vault).await;
            let listing = self.keyless.earlier.list(vault, self.context.env.clock.now_ms()).await;
            self.check_fallback_chains(vault, listing, None).await;
            // Restores ask about the fallback chain until a backup has marked it.
            if missing.is_empty() && self.keyless.earlier.has_unmarked {
                self.link.backup_wanted.notify_one();
            }
            let locked = self.keyless.earlier.alarm();
            let error = missing.first().map(|alarm| alarm.text.clone());
            let is_about_wraps =
                |kind| matches!(kind, Kind::RecoveryKeyOnly | Kind::LockedFallbackChains);
            self.context.set_alarms(is_about_wraps, missing.into_iter().chain(locked));
            Ok::<_, OpenError>(error)
        };
        // If the KMS is still away, the existing alarm says so.
        let error = owner.lend(rewrap).await.unwrap_or_else(|error| Some(error.to_string()));
        match &error {
            None => self.context.metrics.done("wraps"),
            Some(error) => {
                self.context.metrics.failed("wraps", "keys");
                tracing::warn!(
                    error,
                    "Some data keys can still be opened by the recovery key only."
                );
            }
        }
        JobResult::of(error)
    }

    pub(super) async fn check_fallback_chains(
        &mut self,
        vault: &mut Vault,
        listing: Option<Listing>,
        backup: Option<LaterBackup<'_>>,
    ) {
        let Keyless { earlier, fallback, .. } = &mut self.keyless;
        if let Some(listing) = listing {
            earlier.check(&self.context, (vault, fallback.as_ref()), listing, backup).await;
        }
    }

    /// Adds missing wraps in the vault and the fallback chain of this process; gives an alarm for
    /// each in which wraps are still missing.
    pub(super) async fn rewrap_open_vaults(&mut self, vault: &mut Vault) -> Vec<Alarm> {
        let (mut alarms, mut missing, mut away) = (Vec::new(), 0, false);
        for vault in [vault].into_iter().chain(&mut self.keyless.fallback) {
            if vault.recovery_only_keys() == 0 {
                continue;
            }
            let cluster = vault.access().cluster();
            let repair = vault.ensure_readable(&Keyring::new()).await;
            match repair.and_then(|done| {
                done.kms_failure.map_or(Ok(done.wrapped), |error| Err(error.into()))
            }) {
                Ok(0) => {}
                Ok(wrapped) => {
                    tracing::info!(
                        %cluster,
                        seeds = wrapped,
                        "Added the wrapped keys that were missing while the KMS was unreachable."
                    );
                }
                Err(error) => {
                    tracing::warn!(%cluster, %error, "Cannot add the missing wrapped keys yet.");
                    away = true;
                }
            }
            let left = vault.recovery_only_keys();
            missing += left;
            if left > 0 {
                let action = if away {
                    "The agent adds the other wraps when the KMS is back".to_owned()
                } else {
                    format!(
                        "Run `holdfast vault rewrap --cluster {cluster} --recovery-key-file FILE \
                         --config FILE`"
                    )
                };
                let text = format!(
                    "{left} data keys of cluster {cluster} are wrapped for the recovery key alone, so \
                     only that key opens some snapshots. {action}"
                );
                alarms.push(Alarm::new(Kind::RecoveryKeyOnly, text));
            }
        }
        if missing == 0 && self.keyless.fallback.take().is_some() {
            tracing::info!("The configured keys now open the fallback chain.");
        }
        let metrics = &self.context.metrics;
        if away {
            self.context.shared.note_kms(true);
        }
        metrics.recovery_only.set(i64::try_from(missing).unwrap_or(i64::MAX));
        alarms
    }

    /// Runs a backup while the KMS is away, so that the cluster's own chain cannot be
    /// opened or written.
    pub(super) async fn backup_without_kms(
        &mut self,
        away: &str,
        now_ms: i64,
    ) -> Result<BackupReport, BackupError> {
        self.context.shared.note_kms(true);
        if self.context.config.vault.recovery_recipient.is_some() {
            return self.backup_into_fallback_chain(away, now_ms).await;
        }
        if self.once {
            return Err(BackupError::NothingStored { away: away.to_owned() });
        }
        let waiting = self.keep_in_spool(now_ms).await?;
        Err(BackupError::Waiting { away: away.to_owned(), waiting })
    }

    /// Runs a backup into the fallback chain; begins one if this process has none yet.
    async fn backup_into_fallback_chain(
        &mut self,
        away: &str,
        now_ms: i64,
    ) -> Result<BackupReport, BackupError> {
        let context = self.context.clone();
        let begins = self.keyless.fallback.is_none();
        if begins {
            self.begin_fallback(away, now_ms).await?;
        }
        let Keyless { fallback, waiting, earlier, .. } = &mut self.keyless;
        let fallback = fallback.as_mut().expect("the fallback chain was begun above");
        let backup = Backup::for_fallback(&context, &self.link, &self.checksums, now_ms);
        let mut report = match waiting.as_ref() {
            Some(waiting) if begins => backup.run_with(fallback, waiting).await?,
            waiting => run_or_store_waiting(&backup, fallback, waiting).await?,
        };
        *waiting = None;
        context.metrics.waiting.set(0.0);
        let missing = fallback.recovery_only_keys();
        context.metrics.recovery_only.set(i64::try_from(missing).unwrap_or(i64::MAX));
        if missing > 0 {
            let (number, cluster) = (report.entry.number, fallback.access().cluster());
            let text = format!(
                "the KMS is unreachable ({away}): snapshot {number} lies in the fallback chain \
                 {cluster}, which only the recovery key opens until the KMS is back"
            );
            report.alarms.push(Alarm::new(Kind::RecoveryKeyOnly, text));
        }
        report.alarms.extend(earlier.alarms());
        Ok(report)
    }

    /// Takes a stream and then begins a fallback chain for it, unless another one was begun a short
    /// time ago.
    async fn begin_fallback(&mut self, away: &str, now_ms: i64) -> Result<(), BackupError> {
        if let Some(wait) = self.fallback_waits(now_ms).await? {
            let waiting = match self.once {
                true => "Nothing was stored or kept in the spool: run this again then".to_owned(),
                false => self.keep_in_spool(now_ms).await?,
            };
            let (away, fallback) = (away.to_owned(), wait.why);
            return Err(BackupError::FallbackWaits { away, fallback, waiting });
        }
        // Without a stream the chain would stay empty.
        self.keep_in_spool(now_ms).await?;

        let (config, env) = (&self.context.config, &self.context.env);
        let begun =
            vaults::begin_fallback(config, env, self.context.vault.witness().as_ref()).await?;
        let cluster = begun.access().cluster();
        tracing::warn!(
            %cluster,
            away,
            "The KMS is unreachable; began a fallback chain that only the recovery key opens."
        );
        self.keyless.fallback = Some(begun);
        self.keyless.earlier.has_unmarked = true;
        Ok(())
    }

    /// Makes sure that a stream of the current schedule interval waits in the spool. Gives a text
    /// that says which one, where, and for how long.
    async fn keep_in_spool(&mut self, now_ms: i64) -> Result<String, BackupError> {
        let context = self.context.clone();
        let backups = &context.backups;
        let next = |waiting: &MemberSnapshot| {
            let taken = Timestamp::from_millisecond(waiting.taken_ms).ok();
            taken.and_then(|taken| backups.next_after(taken))
        };
        let replaced_at = self.keyless.waiting.as_ref().and_then(next);
        if replaced_at.is_none_or(|next| next.as_millisecond() <= now_ms) {
            let backup = Backup::for_fallback(&context, &self.link, &self.checksums, now_ms);
            match (backup.take().await, &self.keyless.waiting) {
                (Ok(taken), _) => self.keyless.waiting = Some(taken),
                (Err(error), None) => return Err(error),
                (Err(error), Some(_)) => {
                    tracing::warn!(
                        %error,
                        "Cannot take a newer snapshot; keeping the one in the spool."
                    );
                }
            }
        }
        let waiting = self.keyless.waiting.as_ref().expect("one was there or was taken");
        context.metrics.waiting.set(seconds(waiting.taken_ms));
        let directory = context.config.spool_directory();
        let until = match next(waiting) {
            Some(next) => format!("; the backup at {next:.0} replaces it"),
            None => String::new(),
        };
        Ok(format!(
            "Revision {} waits in the spool in {} ({} MiB) and is lost if the agent stops{until}",
            waiting.revision,
            directory.display(),
            waiting.stream_bytes.div_ceil(1 << 20),
        ))
    }
}
