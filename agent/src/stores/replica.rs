//! Keeps the replicas up to date: the chain after each commit, and each log object when it is
//! sealed.
//!
//! No store waits for another. Log objects come from the spool while it has them, so they reach a
//! replica while the vault's own store is away.

use super::is_daily_check_due;
use super::monitor::{Monitor, Verdict};
use super::stand_in::StandIn;
use crate::context::Context;
use crate::log::{LogLink, Place, Role, Sealed};
use crate::report::notes;
use crate::report::problems::Kind;
use crate::report::state::LastCopy;
use crate::vaults::{OpenError, VaultPlace};
use futures::future::join_all;
use holdfast_policies::health::Check;
use holdfast_restore::evidence;
use holdfast_vault::agents::{self, AgentRecord};
use holdfast_vault::chain::newest_listed;
use holdfast_vault::copy::{CopyError, CopyMode, newest_may_need};
use holdfast_vault::log::store_verified;
use holdfast_vault::{Store, StoreError, Vault, nodes};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// Commits of other processes are copied after this time at the latest.
const COPY_EVERY: Duration = Duration::from_secs(900);

#[derive(Debug, thiserror::Error)]
enum ReplicaError {
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Copy(#[from] CopyError),
    #[error(
        "{0} is missing or damaged in the vault and cannot be copied; run `holdfast vault check`"
    )]
    Unavailable(String),
    #[error("there is no vault; {0}")]
    NoVault(String),
    #[error("this is the vault itself; correct vault.replicas")]
    SameAddress,
}

struct Replica<'a> {
    context: &'a Context,
    link: &'a LogLink,
    index: usize,
    ready: watch::Sender<Option<Copied>>,
    /// Asks for another copy of the chain, which brings what the replica has lost.
    lacks_objects: Notify,
    stand_in: StandIn,
}

/// Why the chain is copied.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    Routine,
    /// The replica cannot restore its newest state.
    Loss,
    /// A command on this node may have found damage, which no other agent knows.
    Command,
}

/// The last copy of the chain to a replica's store.
#[derive(Clone)]
struct Copied {
    store: Store,
    epoch: u64,
}

fn all<'a>(context: &'a Context, link: &'a LogLink) -> Vec<Replica<'a>> {
    (0..context.config.vault.replicas.len())
        .map(|index| Replica {
            context,
            link,
            index,
            ready: watch::Sender::new(None),
            lacks_objects: Notify::new(),
            stand_in: StandIn::default(),
        })
        .collect()
}

/// Keeps all replicas up to date. Never ends.
pub(crate) async fn keep(context: &Context, link: &LogLink) {
    join_all(all(context, link).iter().map(|replica| {
        let stand_in = replica.stand_in.watch(context, link, replica.index);
        futures::future::join3(replica.keep_chain(), replica.keep_log(), stand_in)
    }))
    .await;
}

/// Copies the vault to each replica; a text for each one that failed. The problems stay in the
/// state, for the status and the hooks.
pub(crate) async fn copy_once(context: &Context) -> Vec<String> {
    let mut failed = Vec::new();
    for replica in all(context, &LogLink::default()) {
        if let Err(error) = replica.copy(false).await {
            let text = Kind::ReplicaCopy.describe(replica.address(), &error.to_string());
            failed.extend(context.checked(Check::Replica, replica.address(), Some(text)));
        }
    }
    failed
}

impl Replica<'_> {
    fn address(&self) -> &str {
        &self.context.config.vault.replicas[self.index]
    }

    /// Whether the log's writer is another agent, which keeps this replica too.
    fn is_left_to_writer(&self) -> bool {
        self.link.role() == Role::Standby && !self.stand_in.is_needed()
    }

    async fn keep_chain(&self) {
        let link = self.link;
        let mut commits = self.context.vault.commits();
        // The vault may have opened before this thread began.
        if *commits.borrow() > 0 {
            commits.mark_changed();
        }

        let mut requests = link.check_wanted.subscribe();
        let mut until_due = async |longest| {
            tokio::select! {
                _ = requests.changed() => Cause::Command,
                _ = commits.changed() => Cause::Routine,
                () = self.stand_in.due.notified() => Cause::Routine,
                () = self.lacks_objects.notified() => Cause::Loss,
                () = tokio::time::sleep(longest) => Cause::Routine,
            }
        };
        let mut attempts = self.context.attempts(Kind::ReplicaCopy, self.address());
        loop {
            let cause = until_due(COPY_EVERY).await;
            while (cause == Cause::Command || !self.is_left_to_writer())
                && let Err(error) = self.copy(cause != Cause::Routine).await
            {
                attempts.failed(&error).await;
                if matches!(error, ReplicaError::Unavailable(_)) {
                    // Trying again at once would only read the damaged object again. One
                    // early attempt raises the alarm.
                    let early = self.context.config.timings.outage_after;
                    until_due(if attempts.is_problem() { COPY_EVERY } else { early }).await;
                }
            }
            attempts.succeeded();
            // If this agent copies, the check after the copy ends these problems instead.
            if self.is_left_to_writer() {
                for kind in [Kind::ReplicaLog, Kind::ReplicaLoss] {
                    self.context.shared.set_problem(kind, self.address(), None);
                }
            }
        }
    }

    /// Copies the vault to the replica. The whole log is compared once a day, and whenever the
    /// replica `may_have_loss`.
    async fn copy(&self, may_have_loss: bool) -> Result<(), ReplicaError> {
        let config = &self.context.config.vault;
        let places = VaultPlace::configured(config, &self.context.env)?.replicas(config)?;
        let place = &places[self.index];
        if place.address == config.address()? {
            return Err(ReplicaError::SameAddress);
        }
        if place.is_unused_folder() && !self.has_commits(place).await {
            return Err(ReplicaError::NoVault(place.first_copy_advice()));
        }
        let store = place.store(false)?;
        let copy = async |vault: &mut Vault| self.copy_to(vault, store, may_have_loss).await;
        self.context.vault.lend(copy).await
    }

    #[holdfast_vault::boxed(?Send)]
    async fn copy_to(
        &self,
        vault: &mut Vault,
        store: Store,
        may_have_loss: bool,
    ) -> Result<(), ReplicaError> {
        store.damage().report(notes::suspects(&self.context.config.state_directory, vault.chain()));
        // A store that cannot be listed fails the copy too, with a better message.
        let mut findings = agents::read_in(vault.access(), &store).await.unwrap_or_default();
        findings.retain(|record| record.agent != holdfast_restore::accepted::Accepted::ID);
        if !findings.is_empty() {
            vault.refresh().await.map_err(CopyError::from)?;
            store.damage().report(evidence::suspects(vault.chain(), &findings));
        }
        let now_ms = self.context.env.clock.now_ms();
        let last = self.context.shared.lock().state.replicas.get(self.address()).copied();
        let last =
            last.filter(|last| !may_have_loss && !is_daily_check_due(last.last_whole_ms, now_ms));
        let last = last.unwrap_or(LastCopy { last_whole_ms: now_ms, ..LastCopy::default() });
        let mut report = vault.copy_after(&store, CopyMode::Mirror, last.mark).await?;
        if !report.unsound_packs.is_empty() {
            tracing::warn!(packs = ?report.unsound_packs, "Copying damaged packs to the replica again.");
            store.damage().report(report.unsound_packs.clone());
            let healed = vault.copy_after(&store, CopyMode::Mirror, report.mark).await?;
            report.unavailable.extend(healed.unavailable.into_iter().chain(healed.unsound_packs));
        }
        if let Some(error) = &report.denied {
            tracing::warn!(%error, "Pruned objects stay in the replica until a `vault copy` may delete them.");
        }
        if findings.iter().any(|record| record.content.is_err()) {
            // A record of findings that cannot be read may have named any object.
            report.unavailable = vault.copy_to(&store, CopyMode::Heal).await?.unavailable;
        }
        if report.mark.commit != last.mark.commit
            && let Err(error) = nodes::copy(vault.access(), &store).await
        {
            tracing::warn!(%error, "Cannot copy the policies of the nodes to the replica.");
        }
        vault.mark_replica(&store).await?;
        tracing::info!(
            replica = store.address(),
            commit = vault.head().number,
            copied_bytes = report.copied_bytes,
            "Replica updated."
        );
        self.ready.send_replace(Some(Copied { store: store.clone(), epoch: vault.head().epoch }));
        if let Some(name) = report.unavailable.last() {
            if newest_may_need(vault.chain(), &report.unavailable).await {
                return Err(ReplicaError::Unavailable(name.clone()));
            }
            tracing::warn!(name, "Both stores have lost an object of an older state.");
            self.context.shared.lock().add_damage(vault.chain(), &report.unavailable);
        }
        delete_healed(vault, &store, &findings, &report.unavailable).await;
        self.remember(LastCopy { mark: report.mark, ..last });
        self.context.checked(Check::Replica, self.address(), None);
        Ok(())
    }

    /// Whether a store has commits of this cluster, so that it is no empty mount point.
    async fn has_commits(&self, place: &VaultPlace) -> bool {
        let cluster = self.context.vault.witness().and_then(|known| known.cluster.parse().ok());
        let Some((store, cluster)) = place.store(false).ok().zip(cluster) else { return false };
        newest_listed(&store, cluster).await.is_ok_and(|newest| newest.is_some())
    }

    fn remember(&self, copy: LastCopy) {
        let known = &mut self.context.shared.lock().state.replicas;
        known.retain(|address, _| self.context.config.vault.replicas.contains(address));
        known.insert(self.address().to_owned(), copy);
    }

    /// Copies the log. The recovery point moves with it only as long as every object since the last
    /// check has arrived, and the log has had neither a gap nor a new epoch.
    async fn keep_log(&self) {
        let (mut sealed, mut ready) = (self.link.sealed.subscribe(), self.ready.subscribe());
        let address = self.address();
        let mut attempts = self.context.attempts(Kind::ReplicaLog, address);
        let mut loss = self.context.attempts(Kind::ReplicaLoss, address);
        let mut monitor = Monitor::new(self.context, self.index + 1);
        let (mut copied, mut proven, mut is_fresh) = ((0, 0), None, false);
        loop {
            is_fresh |= ready.has_changed().unwrap_or(false);
            let Some(Copied { store, epoch }) = ready.borrow_and_update().clone() else {
                is_fresh = ready.changed().await.is_ok();
                continue;
            };
            let newest = sealed.borrow_and_update().clone().filter(|one| one.place.0 <= epoch);
            if let Some(newest) = newest.as_ref().filter(|newest| newest.place > copied) {
                let next = (copied.0, copied.1 + 1).max((newest.place.0, 1));
                match copy_log(newest, next, &store).await {
                    Ok(is_there) => {
                        attempts.succeeded();
                        copied = next;
                        if !is_there {
                            (proven, monitor.due) = (None, Instant::now());
                        }
                    }
                    Err(error) => attempts.failed(error).await,
                }
                continue;
            }
            attempts.succeeded();
            let stretch = newest.as_ref().map(|newest| (newest.place.0, newest.unbroken_after));
            let is_doubted = is_fresh || proven.is_some_and(|proven| proven != stretch);
            if self.is_left_to_writer() {
                loss.succeeded();
                monitor = Monitor::new(self.context, self.index + 1);
                proven = None;
            } else if is_doubted || Instant::now() >= monitor.due {
                let verdict =
                    monitor.check(newest.as_ref().map(|one| (one.place.0, one.through))).await;
                proven = (verdict == Verdict::Sound).then_some(stretch);
                match verdict {
                    Verdict::Sound => loss.succeeded(),
                    Verdict::Unknown => {}
                    Verdict::Problem(text) => {
                        loss.note(&text);
                        if !is_fresh {
                            self.lacks_objects.notify_one();
                        }
                    }
                }
                is_fresh = false;
            } else if let (Some(newest), Some(_)) = (newest, proven) {
                self.context.shared.note_recovery_point(store.address(), newest.complete_ms);
            }
            tokio::select! {
                _ = sealed.changed() => {}
                _ = ready.changed() => is_fresh = true,
                () = tokio::time::sleep_until(monitor.due) => {}
            }
        }
    }
}

/// Deletes the findings in a replica that a copy has dealt with. A finding stays if it names a
/// `lost` object, or if a check has written it again meanwhile; the next copy reads its objects.
async fn delete_healed(vault: &Vault, store: &Store, handled: &[AgentRecord], lost: &[String]) {
    if handled.is_empty() {
        return;
    }
    for record in agents::read_in(vault.access(), store).await.unwrap_or_default() {
        let named = evidence::suspects(vault.chain(), std::slice::from_ref(&record));
        if handled.iter().any(|old| (old.agent, &old.content) == (record.agent, &record.content))
            && !named.iter().any(|name| lost.contains(name))
        {
            drop(store.delete(&record.object.name).await);
        }
    }
}

/// Copies one log object to a replica. `false`: neither the spool nor the vault has it.
async fn copy_log(
    newest: &Sealed,
    (epoch, number): Place,
    store: &Store,
) -> Result<bool, StoreError> {
    let name = newest.access.names().log(epoch, number);
    let bytes = match newest.spool.read((epoch, number)) {
        Some(bytes) => Some(bytes),
        None => match newest.access.store().get_sealed(&name).await {
            Err(error) if error.is_lost_or_unavailable() => None,
            read => read?,
        },
    };
    match bytes {
        Some(bytes) => store_verified(store, &name, &bytes).await.map(|()| true),
        None => Ok(false),
    }
}
