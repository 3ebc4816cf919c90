//! Keeps the replicas up to date: the chain after each commit, and each log object when it is
//! sealed.
//!
//! No store waits for another. Log objects come from the spool while it has them, so they reach a
//! replica while the vault's own store is away.

use crate::context::Context;
use crate::log::{LogLink, Place, Role, Sealed};
use crate::report::outage::OUTAGE_AFTER;
use crate::vaults::{OpenError, VaultPlace};
use futures::future::join_all;
use holdfast_vault::copy::{CopyError, CopyMode};
use holdfast_vault::log::store_verified;
use holdfast_vault::{Store, StoreError, Vault};
use std::time::Duration;
use tokio::sync::watch;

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
}

impl ReplicaError {
    /// What tells one cause from another. Failed calls count as one, since their texts vary.
    fn cause(&self) -> Option<String> {
        match self {
            Self::Open(_)
            | Self::Store(_)
            | Self::Copy(CopyError::Chain(_) | CopyError::Store(_)) => None,
            Self::Copy(CopyError::OtherVault(_) | CopyError::Branch { .. })
            | Self::Unavailable(_)
            | Self::NoVault(_) => Some(self.to_string()),
        }
    }
}

struct Replica<'a> {
    context: &'a Context,
    link: &'a LogLink,
    index: usize,
    ready: watch::Sender<Option<Copied>>,
    /// The newest log object that neither the spool nor the vault had.
    skipped: watch::Sender<Option<Place>>,
}

/// The last copy of the chain to a replica's store.
#[derive(Clone)]
struct Copied {
    store: Store,
    commit: u64,
    epoch: u64,
    /// The vault has lost no object that the replica needs.
    is_whole: bool,
    /// The skipped log object that it has looked for.
    skipped: Option<Place>,
}

fn all<'a>(context: &'a Context, link: &'a LogLink) -> Vec<Replica<'a>> {
    (0..context.config.vault.replicas.len())
        .map(|index| Replica {
            context,
            link,
            index,
            ready: watch::Sender::new(None),
            skipped: watch::Sender::new(None),
        })
        .collect()
}

/// Never ends.
pub(crate) async fn keep(context: &Context, link: &LogLink) {
    join_all(
        all(context, link)
            .iter()
            .map(|replica| futures::future::join(replica.keep_chain(), replica.keep_log())),
    )
    .await;
}

/// Copies the vault to each replica; a text for each one that failed.
pub(crate) async fn copy_once(context: &Context) -> Vec<String> {
    let mut failed = Vec::new();
    for replica in all(context, &LogLink::default()) {
        failed.extend(
            replica
                .copy(&mut None)
                .await
                .err()
                .map(|error| format!("{}: {error}", replica.part("the vault"))),
        );
    }
    failed
}

impl Replica<'_> {
    fn part(&self, what: &str) -> String {
        format!("cannot copy {what} to {}", self.context.config.vault.replicas[self.index])
    }

    async fn keep_chain(&self) {
        let link = self.link;
        let (mut vault, mut commits) = (None, link.head.subscribe());
        // The log may have taken over before this thread began.
        if *commits.borrow() > 0 {
            commits.mark_changed();
        }
        let mut skipped = self.skipped.subscribe();
        let mut until_due = async |longest| {
            tokio::select! {
                _ = commits.changed() => {}
                _ = skipped.changed() => {}
                () = tokio::time::sleep(longest) => {}
            }
        };
        let mut outage = self.context.outage(self.part("the vault"));
        loop {
            until_due(COPY_EVERY).await;
            let mut cause = None;
            while link.role() != Role::Standby
                && let Err(error) = self.copy(&mut vault).await
            {
                if std::mem::replace(&mut cause, error.cause()) != cause {
                    outage.cause_changed();
                }
                outage.failed(&error).await;
                if matches!(error, ReplicaError::Unavailable(_)) {
                    // Trying again at once would only read the damaged object again. One
                    // early attempt raises the alarm.
                    until_due(if outage.is_alarm() { COPY_EVERY } else { OUTAGE_AFTER }).await;
                }
            }
            outage.ended();
        }
    }

    async fn copy(&self, vault: &mut Option<Vault>) -> Result<(), ReplicaError> {
        let config = &self.context.config.vault;
        let places = VaultPlace::configured(config, &self.context.connect)?.replicas(config)?;
        let place = &places[self.index];
        if place.is_unused_folder() {
            return Err(ReplicaError::NoVault(place.first_copy_advice()));
        }
        let store = place.store(false)?;
        let vault = match vault {
            Some(vault) => vault,
            None => vault.insert(self.context.open_vault().await?),
        };
        let skipped = *self.skipped.borrow();
        let mut report = vault.copy_to(&store, CopyMode::Mirror).await?;
        // The copy cannot see that the last objects of the log are lost.
        if let Some((epoch, number)) = skipped.filter(|place| !vault.head().has_expired(*place)) {
            let name = vault.access().names().log(epoch, number);
            if !store.exists(&name).await? {
                report.unavailable.push(name);
            }
        }
        tracing::info!(
            replica = store.address(),
            commit = vault.head().number,
            copied_bytes = report.copied_bytes,
            "Replica updated."
        );
        let (commit, epoch) = (vault.head().number, vault.head().epoch);
        let is_whole = report.unavailable.is_empty();
        let copied = Copied { store: store.clone(), commit, epoch, is_whole, skipped };
        self.ready.send_replace(Some(copied));
        if let Some(name) = report.unavailable.pop() {
            return Err(ReplicaError::Unavailable(name));
        }
        if let Some(latest) = vault.chain().catalogue().latest()
            && self.context.config.revision_log.is_none()
        {
            self.context.metrics.log.stored(store.address(), latest.taken_ms);
        }
        Ok(())
    }

    async fn keep_log(&self) {
        let (mut sealed, mut ready) = (self.link.sealed.subscribe(), self.ready.subscribe());
        let mut outage = self.context.outage(self.part("the revision log"));
        let (mut copied, mut unreported) = ((0, 0), None::<Sealed>);
        loop {
            let state = sealed.borrow_and_update().clone().zip(ready.borrow_and_update().clone());
            if let Some((_, has)) = &state
                && has.is_whole
                && has.skipped == *self.skipped.borrow()
                && let Some(end) = unreported.take_if(|end| end.needed_commit <= has.commit)
            {
                self.context.metrics.log.stored(has.store.address(), end.complete_ms);
            }
            let due =
                state.filter(|(newest, has)| newest.place > copied && newest.place.0 <= has.epoch);
            let Some((newest, Copied { store, .. })) = due else {
                tokio::select! {
                    _ = sealed.changed() => continue,
                    _ = ready.changed() => continue,
                }
            };
            let next = (copied.0, copied.1 + 1).max((newest.place.0, 1));
            match copy_log(&newest, next, &store).await {
                Ok(true) => {}
                // If it has expired, the next copy of the chain brings a later snapshot. If it is
                // lost, that copy reports it.
                Ok(false) => _ = self.skipped.send_replace(Some(next)),
                Err(error) => {
                    outage.failed(error).await;
                    continue;
                }
            }
            outage.ended();
            copied = next;
            if copied == newest.place {
                unreported = Some(newest);
            }
        }
    }
}

/// `false`: neither the spool nor the vault has the object.
async fn copy_log(
    newest: &Sealed,
    (epoch, number): Place,
    store: &Store,
) -> Result<bool, StoreError> {
    let name = newest.access.names().log(epoch, number);
    let bytes = match newest.spool.read((epoch, number)) {
        Some(bytes) => Some(bytes),
        None => match newest.access.store().get_sealed(&name).await {
            Err(error) if error.is_loss() => None,
            read => read?,
        },
    };
    match bytes {
        Some(bytes) => store_verified(store, &name, &bytes).await.map(|()| true),
        None => Ok(false),
    }
}
