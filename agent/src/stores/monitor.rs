//! Looks into a store as a restore would: opens it with today's key file, and asks what it can
//! restore. What keeps its newest state from being restored is an alarm.
//!
//! A check that follows a sound one reads only what is new. Once a day the chain is read anew.
//! What the vault itself has lost is brought back from a replica, if one has it. Otherwise a
//! gap in its chain is bridged.

use super::promise::{Window, known_damage};
use super::{is_daily_check_due, repair};
use crate::context::{Context, THE_VAULT};
use crate::log::{LogLink, Role};
use crate::report::attempts::Attempts;
use crate::report::problems::Kind;
use crate::vaults::{self, OpenError, VaultPlace, damage};
use holdfast_policies::clocks::RESTORE_FUTURE_MS;
use holdfast_vault::access::AccessError;
use holdfast_vault::chain::{Chain, ChainError};
use holdfast_vault::format::ROOT_NAME;
use holdfast_vault::init::{VaultError, VaultOptions};
use holdfast_vault::log::Log;
use holdfast_vault::restorable::{Restorable, Scope};
use holdfast_vault::snapshot::SnapshotError;
use holdfast_vault::{StoreError, Vault};
use std::time::Duration;
use tokio::time::Instant;

/// The pause after a check that did not pass. It doubles up to the usual one.
const FIRST_PAUSE: Duration = Duration::from_secs(2);

const GAP_ADVICE: &str =
    "the agent's log says why it cannot bridge the gap; put the object back from a copy";

/// What a check has found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Verdict {
    Sound,
    /// The store or the KMS has failed, so the check could not be completed.
    Unknown,
    Problem(String),
}

/// The checks of one store.
pub(super) struct Monitor<'a> {
    context: &'a Context,
    /// 0 for the vault, from 1 for its replicas.
    store_number: usize,
    /// The log as the last check saw it, so that the next one reads little.
    log: Option<Log>,
    /// The same for the chain, if that check has passed, and when it was last read whole.
    chain: Option<(Chain, i64)>,
    recovery_key: Attempts<'a>,
    /// A running agent has the chain in memory, so only its next start would fail.
    gap: Attempts<'a>,
    /// The store answers, but keeps failing requests of the check. That shows no loss.
    reading: Attempts<'a>,
    window: Window,
    has_just_repaired: bool,
    pause: Duration,
    /// When the next check is due.
    pub(super) due: Instant,
}

#[derive(Debug, thiserror::Error)]
enum CheckError {
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Chain(#[from] ChainError),
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
}

impl CheckError {
    fn of_chain(&self) -> Option<&ChainError> {
        match self {
            Self::Open(OpenError::Vault(VaultError::Chain(error)))
            | Self::Chain(error)
            | Self::Snapshot(SnapshotError::Chain(error)) => Some(error),
            _ => None,
        }
    }

    fn of_store(&self) -> Option<&StoreError> {
        match (self, self.of_chain()) {
            (Self::Open(OpenError::Store(error)), _)
            | (_, Some(ChainError::Store(error) | ChainError::Keys(AccessError::Store(error)))) => {
                Some(error)
            }
            _ => None,
        }
    }
}

/// The time between two checks. They cost a small part of the log's own requests.
fn interval(context: &Context) -> Duration {
    let longest = Duration::from_secs(900);
    context.config.revision_log.map_or(longest, |log| longest.min(log.recovery_point * 60))
}

impl<'a> Monitor<'a> {
    pub(super) fn new(context: &'a Context, store_number: usize) -> Monitor<'a> {
        let due = Instant::now() + interval(context);
        let recovery_key = context.attempts(Kind::RecoveryKey, "");
        let gap = context.attempts(Kind::ChainGap, "");
        let replica = store_number.checked_sub(1).map(|at| &context.config.vault.replicas[at]);
        let reading = context.attempts(Kind::StoreCheck, replica.map_or(THE_VAULT, |url| url));
        Monitor {
            reading,
            context,
            store_number,
            log: None,
            chain: None,
            recovery_key,
            gap,
            window: Window::new(context),
            has_just_repaired: false,
            pause: FIRST_PAUSE,
            due,
        }
    }

    /// Checks the store, which should have the log up to `newest` (an epoch and a revision), and
    /// shows its recovery point.
    pub(super) async fn check(&mut self, newest: Option<(u64, i64)>) -> Verdict {
        let mut looked = self.look(newest).await;
        if let Err(error) = &looked
            && self.store_number == 0
            && error.of_store().is_none()
            && self.is_outage(error).await
        {
            looked = self.look_without_kms(newest).await;
        }
        let verdict = match looked {
            Ok(verdict) => verdict,
            Err(error) if self.is_outage(&error).await => Verdict::Unknown,
            Err(error) if error.of_store().is_some_and(StoreError::is_temporary) => {
                self.reading.note(&error.to_string());
                Verdict::Unknown
            }
            Err(error) => Verdict::Problem(error.to_string()),
        };
        if verdict != Verdict::Unknown {
            self.reading.succeeded();
        }
        let usual = interval(self.context);
        let has_passed =
            verdict == Verdict::Sound && self.gap.lasted().is_zero() && !self.window.has_failed();
        // What is lost during an outage must show soon after it.
        let longest = if verdict == Verdict::Unknown { usual / 5 } else { usual };
        let pause = if has_passed { usual } else { self.pause.min(longest) };
        self.pause = if has_passed { FIRST_PAUSE } else { pause * 2 };
        self.due = Instant::now() + pause;
        verdict
    }

    /// Whether the KMS or all of the store is away. A store that fails only for a part of
    /// the vault, such as a folder, is not: no upload may ever show that.
    async fn is_outage(&self, error: &CheckError) -> bool {
        match (error.of_store(), error.of_chain()) {
            (Some(error), _) => !error.is_lost_or_unavailable() && !self.has_root().await,
            (None, Some(ChainError::Keys(error))) => match self.context.vault.access() {
                Some(access) => access.is_kms_outage(error).await,
                None => error.is_kms(),
            },
            _ => false,
        }
    }

    async fn has_root(&self) -> bool {
        match self.place().and_then(|place| place.ok()?.store(false).ok()) {
            Some(store) => store.exists(ROOT_NAME).await.unwrap_or(false),
            None => false,
        }
    }

    /// `None`: this agent has not opened its vault yet.
    fn place(&self) -> Option<Result<VaultPlace, OpenError>> {
        let Context { config, env, .. } = self.context;
        let cluster = self.context.vault.witness()?.cluster.parse().ok()?;
        Some(vaults::cluster_place(config, env, (self.store_number, cluster)))
    }

    async fn look(&mut self, newest: Option<(u64, i64)>) -> Result<Verdict, CheckError> {
        let Context { config, shared, .. } = self.context;
        let Some(place) = self.place().transpose()? else { return Ok(Verdict::Unknown) };
        let now_ms = self.context.env.clock.now_ms();
        let known = self.chain.take().filter(|(_, read_ms)| !is_daily_check_due(*read_ms, now_ms));
        let (known, read_ms) = known.unzip();
        let mut vault = place.open(VaultOptions { known, ..place.options() }).await?;
        let found = self.restorable(vault.chain()).await?;
        found.check_keys(vault.chain()).await?;
        let problem = problem(&vault, &found, newest);
        if self.store_number == 0 && (problem.is_some() || !vault.chain().gaps().is_empty()) {
            // The loss may leave a hole in the window.
            if problem.is_some() {
                self.window.doubt();
            }
            if self.repair(&vault, &found).await || self.bridge(&vault).await {
                self.log = None;
                return Ok(Verdict::Unknown);
            }
        } else {
            self.has_just_repaired = false;
        }
        // The upload knows a newer time for the vault itself.
        let is_shown = self.store_number > 0 || problem.is_some() && config.revision_log.is_some();
        // A date in the future would keep the alert on its age silent.
        let latest_ms = now_ms.saturating_add(RESTORE_FUTURE_MS);
        if let Some(point) = found.recovery_point().filter(|_| is_shown)
            && point.time_ms <= latest_ms
        {
            shared.note_recovery_point(vault.store().address(), point.time_ms);
        }
        if self.store_number == 0 {
            match vault.chain().gaps().first() {
                Some(gap) => self.gap.note(&format!("{gap}; {GAP_ADVICE}")),
                None => self.gap.succeeded(),
            }
            self.note_damage(&mut vault, &found).await?;
            match vault.recovery_key_problem(vault.other_recovery_key()).await {
                Some(text) => self.recovery_key.raise(&text),
                None => self.recovery_key.succeeded(),
            }
            if problem.is_none() {
                self.window.check(self.context, &vault, &found).await;
            }
        }
        if problem.is_none() {
            self.chain = Some((vault.into_chain(), read_ms.unwrap_or(now_ms)));
        }
        Ok(problem.map_or(Verdict::Sound, Verdict::Problem))
    }

    /// The keys in memory can show a loss, but not that a restore would open the vault.
    async fn look_without_kms(
        &mut self,
        newest: Option<(u64, i64)>,
    ) -> Result<Verdict, CheckError> {
        let vault = self.context.vault.current().await?;
        let found = self.restorable(vault.chain()).await?;
        Ok(problem(&vault, &found, newest).map_or(Verdict::Unknown, Verdict::Problem))
    }

    /// Lists what a restore of the newest state lists.
    async fn restorable(&mut self, chain: &Chain) -> Result<Restorable, CheckError> {
        // What has failed the window may fail a restore of an earlier state.
        let mut log = match self.window.has_failed() {
            true => Log::list_ends(chain).await?,
            false => Log::list_ends_for_newest(chain).await?,
        };
        if let Some(earlier) = &self.log {
            log = log.knowing(earlier);
        }
        self.log = Some(log.clone());
        self.report_damage(chain);
        Ok(Restorable::with_listing(chain, Scope::Newest, async { Ok(log) }).await?)
    }

    /// Gives the store's account the damage that this agent knows. It has read the vault's findings
    /// already.
    fn report_damage(&self, chain: &Chain) {
        let mut names = known_damage(self.context, chain);
        names.retain(|name| !is_only_of_older_snapshots(chain, name));
        chain.damage().adopt_findings(names);
    }

    /// Whether a replica has brought something back. A repair that has not helped is not repeated
    /// before the problem was reported.
    async fn repair(&mut self, vault: &Vault, found: &Restorable) -> bool {
        self.has_just_repaired = !self.has_just_repaired
            && repair::from_replicas(self.context, vault, &found.log).await.objects > 0;
        self.has_just_repaired
    }

    /// Whether the vault's gap has ended. A writer that opens the vault bridges it.
    async fn bridge(&self, vault: &Vault) -> bool {
        let has_gap = |vault: &Vault| !vault.chain().gaps().is_empty();
        has_gap(vault) && self.context.vault.open_cold().await.is_ok_and(|opened| !has_gap(&opened))
    }

    /// The next backup then stores the content of the newest snapshot's lost objects again.
    async fn note_damage(&self, vault: &mut Vault, found: &Restorable) -> Result<(), ChainError> {
        let latest = vault.chain().catalogue().latest().map_or(0, |latest| latest.number);
        let is_known = || {
            damage::broken(&self.context.shared.lock().state.damaged, vault.chain())
                .contains(&latest)
        };
        if found.broken.contains_key(&latest) && !is_known() {
            let damaged = damage::search(vault, latest).await?;
            damage::add(&mut self.context.shared.lock().state.damaged, damaged);
        }
        Ok(())
    }
}

/// Such an object would be read at each check for as long as its snapshots are kept.
fn is_only_of_older_snapshots(chain: &Chain, name: &str) -> bool {
    let id = chain.access().names().parse_object(name).map(|(_, id)| id);
    let newest = chain.catalogue().latest().map_or(0, |newest| newest.number);
    id.and_then(|id| chain.state().objects().get(&id)).is_some_and(|one| !one.is_needed_by(newest))
}

/// What keeps the newest state from being restored. No listing shows that the last objects of the
/// log are missing, so `newest` tells the epoch and the revision that it should reach.
fn problem(vault: &Vault, found: &Restorable, newest: Option<(u64, i64)>) -> Option<String> {
    let (None, Some((own, wanted))) = (&found.problem, newest) else {
        return found.problem.clone();
    };
    let (span, epoch) = (found.newest.as_ref()?, vault.head().log_epochs().last()?);
    let is_current = epoch.epoch == own && epoch.timeline_id == span.base.timeline_id;
    let reached = span.route.through;
    (is_current && reached < wanted)
        .then(|| format!("the revision log leads only to revision {reached}, not to {wanted}"))
}

/// Watches the vault's own store, and asks for a backup when it has lost something. Never ends.
pub(crate) async fn watch_vault(context: &Context, link: &LogLink) {
    let (mut monitor, mut commits) = (Monitor::new(context, 0), context.vault.commits());
    let kinds =
        [Kind::VaultLoss, Kind::StoreCheck, Kind::ChainGap, Kind::RecoveryKey, Kind::Shortfall];
    let has_problem = || kinds.iter().any(|kind| context.has_problem(*kind));
    if has_problem() {
        monitor.due = Instant::now();
    }
    link.has_loss
        .send_replace(context.has_problem(Kind::VaultLoss) || monitor.reading.is_problem());
    let mut requests = link.check_wanted.subscribe();
    let mut attempts = context.attempts(Kind::VaultLoss, "");
    let (mut was_problem, mut is_asked, mut next_backup) = (false, false, Instant::now());
    loop {
        let is_open = was_problem || has_problem();
        let is_eager = is_open || context.config.revision_log.is_some();
        tokio::select! {
            _ = commits.changed(), if is_eager => {}
            _ = requests.changed() => (is_asked, monitor.chain) = (true, None),
            () = tokio::time::sleep_until(monitor.due) => {}
        }
        drop(link.is_in_backup.subscribe().wait_for(|is_in_backup| !is_in_backup).await);
        commits.mark_unchanged();
        monitor.window.note_role(link.role(), context.env.clock.now_ms());
        // Only this node knows what a command on it has found.
        let is_left_to_others = link.role() == Role::Standby && !is_asked && !is_open;
        // An incident has its own alarm and its own backups.
        let verdict = if is_left_to_others || link.incident().is_some() {
            monitor.due = Instant::now() + FIRST_PAUSE;
            Verdict::Sound
        } else {
            let epoch = link.stored_place.borrow().map(|((epoch, _), _)| epoch);
            let stored = *link.stored.borrow();
            monitor.check(epoch.map(|epoch| (epoch, stored))).await
        };
        match &verdict {
            // A restore would fail at the requests that keep failing the check.
            Verdict::Unknown if monitor.reading.is_problem() => {}
            Verdict::Unknown => continue,
            Verdict::Sound => attempts.succeeded(),
            // The first one may come from a prune or a commit at the same moment.
            Verdict::Problem(_) if !was_problem => {}
            Verdict::Problem(text) => attempts.raise(text),
        }
        let has_lasted = was_problem && verdict != Verdict::Sound;
        if has_lasted && Instant::now() >= next_backup && context.shared.lock().state.failures == 0
        {
            next_backup =
                Instant::now() + context.config.schedule.longest_retry.max(interval(context));
            link.backup_wanted.notify_one();
        }
        (was_problem, is_asked) = (verdict != Verdict::Sound, false);
        link.has_loss.send_replace(was_problem);
    }
}
