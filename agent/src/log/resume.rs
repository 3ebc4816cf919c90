//! Goes on with the log in the replicas after a restart, while the vault takes no writes.
//!
//! A new epoch needs a commit in the vault. So the agent resumes its own, as if it had not stopped,
//! and begins a new one when the vault is back. Two witnesses must agree that no other process has
//! added to that epoch: the spool has the last object that this agent has sealed, and the replica
//! has neither a later object nor a later epoch.

use super::election::Lease;
use super::recorder::Recorder;
use super::spool::LogSpool;
use super::{Log, LogError, Place, Role};
use crate::context::Context;
use crate::etcd::continuity::HistoryEnd;
use crate::etcd::survey::connect;
use crate::report::problems::Kind;
use crate::vaults::{self, REPLICA_TIMEOUT};
use futures::future::join_all;
use holdfast_vault::Vault;
use holdfast_vault::chain::ChainError;
use holdfast_vault::format::ClusterId;
use holdfast_vault::log::{self, store_verified};
use std::error::Error;
use std::time::Duration;

/// How long a stop waits for the replicas to get the last object.
const LAST_COPY_TIMEOUT: Duration = Duration::from_secs(3);

/// A replica that has this agent's epoch up to the last object that was sealed.
pub(super) struct Replica<'a> {
    /// The replica's address as the configuration has it.
    address: &'a str,
    pub(super) vault: Vault,
}

/// Fails while the log is better off in the replicas: the vault's newest epoch is the one in the
/// spool, and the vault has taken no write of this process.
pub(super) async fn check_writable(
    context: &Context,
    vault: &mut Vault,
    spool: &LogSpool,
) -> Result<(), ChainError> {
    let is_own = spool.newest().is_some_and(|(epoch, _)| epoch == vault.head().epoch);
    if is_own
        && !context.config.vault.replicas.is_empty()
        && let Err(error @ ChainError::Store(_)) = vault.prepare_to_write().await
    {
        return Err(error);
    }
    Ok(())
}

/// The replicas in which the log can go on. They get the objects in the spool first.
#[holdfast_vault::boxed(?Send)]
pub(super) async fn replicas<'a>(
    context: &'a Context,
    cluster: ClusterId,
    spool: &LogSpool,
) -> Vec<Replica<'a>> {
    let own_epoch = {
        let state = &context.shared.lock().state;
        let is_refused = state.refused.is_some() || state.unrelated.is_some();
        state.followed.as_ref().filter(|_| !is_refused).map(|followed| followed.epoch)
    };
    let Some(last) = spool.newest().filter(|last| Some(last.0) == own_epoch) else {
        return Vec::new();
    };
    let each = (1..).zip(&context.config.vault.replicas).map(async |(number, address)| {
        let caught_up = catch_up(context, (number, cluster), spool, last).await;
        let vault = caught_up.inspect_err(
            |error| tracing::debug!(address, %error, "The log cannot go on in this replica."),
        );
        Some(Replica { address, vault: vault.ok()? })
    });
    join_all(each).await.into_iter().flatten().collect()
}

async fn catch_up(
    context: &Context,
    which: (usize, ClusterId),
    spool: &LogSpool,
    (epoch, last): Place,
) -> Result<Vault, Box<dyn Error>> {
    let opening = vaults::open_cluster(&context.config, &context.env, which);
    let vault = tokio::time::timeout(REPLICA_TIMEOUT, opening).await??;
    let head = vault.head();
    let timeline = head.timeline.as_ref().map(|timeline| &timeline.timeline_id);
    let listed = head.log_epochs().last().filter(|newest| Some(&newest.timeline_id) == timeline);
    if listed.is_none_or(|newest| newest.epoch != epoch) {
        return Err("its newest epoch is not this agent's".into());
    }
    let newest = log::Log::list_ends(vault.chain()).await?.newest().await?;
    let copied = newest.filter(|it| it.position.epoch == epoch).map_or(0, |it| it.position.number);
    if copied > last {
        return Err("it has later objects than this agent's disk".into());
    }
    // The last object is compared even if the replica has it already.
    for number in (copied + 1).min(last)..=last {
        let bytes =
            spool.read((epoch, number)).ok_or("it lacks an object that only the vault has")?;
        store_verified(vault.store(), &vault.access().names().log(epoch, number), &bytes).await?;
    }
    Ok(vault)
}

impl Log<'_> {
    /// Records into the spool and the `replicas` until the vault is back, another agent has taken
    /// over, or this one ends. `self.access` is that of the first replica.
    #[holdfast_vault::boxed(?Send)]
    pub(super) async fn resume(&self, replicas: &[Replica<'_>]) -> Result<(), Box<dyn Error>> {
        let vault = &replicas[0].vault;
        let client = connect(&self.context.config.etcd)?;
        let lease = Lease::new(client, self.access.cluster(), self.shared.clone());
        let prepare = async {
            if lease.is_taken().await? {
                return Err("another agent has the lease".into());
            }
            let ends = log::Log::list_ends(vault.chain()).await?;
            let (end, last) = HistoryEnd::of(vault, &ends).await?;
            let is_own = |place| Some(place) == self.spool.newest();
            let last = last.filter(|last| is_own((last.position.epoch, last.position.number)));
            let last = last.ok_or("the replica does not end with this agent's last object")?;
            let writer = vault.resume_epoch(last.position.clone()).await?;
            Ok::<_, Box<dyn Error>>((writer, last, end))
        };
        let Some(prepared) = self.shutdown.unless(prepare).await else { return Ok(()) };
        let (writer, last, end) = prepared?;
        let mut recorder = Recorder::new(self, writer, &last.message, end);
        let place = (last.position.epoch, last.position.number);
        tracing::warn!(epoch = place.0, "The vault is away; the log goes on in the replicas.");
        self.set_role(Role::Active);
        self.context.shared.set_problem(Kind::LogStart, "", None);
        let copies = join_all(replicas.iter().map(|replica| self.copy_after(place, replica)));
        let ended = tokio::select! {
            ended = recorder.run() => ended.map(drop),
            () = self.until_vault_is_back() => Ok(()),
            () = lease.until_taken_over() => Ok(()),
            () = self.drain_timeout() => Ok(()),
            _ = copies => Ok(()),
        };
        self.set_role(Role::Undecided);
        if recorder.has_news() {
            recorder.seal()?;
        }
        if self.shutdown.is_set() {
            let last_copy = self::replicas(self.context, self.access.cluster(), &self.spool);
            let _ = tokio::time::timeout(LAST_COPY_TIMEOUT, last_copy).await;
        }
        Ok(ended?)
    }

    async fn until_vault_is_back(&self) {
        // Only an upload ends the problem.
        let mut attempts = self.context.attempts(Kind::LogUpload, "").handed_over();
        let look = async || {
            let mut vault = self.context.vault.current().await?;
            Ok::<_, LogError>(check_writable(self.context, &mut vault, &self.spool).await?)
        };
        while let Err(error) = look().await {
            attempts.note(&error.to_string());
            tokio::time::sleep(self.context.config.timings.chain_poll / 3).await;
        }
    }

    /// Copies each object that is sealed after `place`. Never ends.
    async fn copy_after(&self, (epoch, mut number): Place, replica: &Replica<'_>) {
        let mut attempts = self.context.attempts(Kind::ReplicaLog, replica.address);
        let (mut sealed, store) = (self.link.sealed.subscribe(), replica.vault.store());
        loop {
            let next = (epoch, number + 1);
            let is_sealed = |newest: &Option<super::Sealed>| {
                newest.as_ref().is_some_and(|newest| newest.place >= next)
            };
            let newest = sealed.wait_for(is_sealed).await.ok().and_then(|newest| newest.clone());
            let Some(bytes) = self.spool.read(next) else {
                attempts.failed("an object in the spool is damaged").await;
                continue;
            };
            let name = self.access.names().log(next.0, next.1);
            if let Err(error) =
                super::pacing::without_pauses(store_verified(store, &name, &bytes)).await
            {
                attempts.failed(error).await;
                continue;
            }
            attempts.succeeded();
            number += 1;
            if let Some(newest) = newest.filter(|newest| newest.place == next) {
                self.context.shared.note_recovery_point(store.address(), newest.complete_ms);
            }
        }
    }
}
