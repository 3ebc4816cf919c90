//! Goes on with the log in the replicas while the vault does not open, or takes no commit.
//!
//! A new epoch needs a commit in the vault. So the agent resumes its own, as if it had not stopped,
//! and begins a new one when the vault is back. Two witnesses must agree that no other process has
//! added to that epoch: the spool has the last object that this agent has sealed, and the replica
//! has neither a later object nor a later epoch. A vault that can be read is a third one.

use super::election::Lease;
use super::recorder::Recorder;
use super::spool::LogSpool;
use super::{Log, LogLink, Place, Role};
use crate::context::Context;
use crate::etcd::continuity::HistoryEnd;
use crate::etcd::survey::connect;
use crate::report::problems::Kind;
use crate::vaults::{self, REPLICA_TIMEOUT};
use futures::future::{LocalBoxFuture, join_all};
use holdfast_vault::Vault;
use holdfast_vault::format::ClusterId;
use holdfast_vault::log::{self, store_verified};
use std::error::Error;
use std::time::Duration;

/// How long a stop waits for the replicas to get the last object.
const LAST_COPY_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a vault that may be away gets to show a later log object.
const WITNESS_TIMEOUT: Duration = Duration::from_secs(10);

/// A replica that has this agent's epoch up to the last object that was sealed.
pub(super) struct Replica<'a> {
    /// The replica's address as the configuration has it.
    address: &'a str,
    pub(super) vault: Vault,
}

/// The replicas in which the log can go on. They get the objects in the spool first.
#[holdfast_vault::boxed(?Send)]
pub(super) async fn replicas<'a>(
    context: &'a Context,
    link: &LogLink,
    cluster: ClusterId,
    spool: &LogSpool,
) -> Vec<Replica<'a>> {
    let own_epoch = {
        let state = &context.shared.lock().state;
        let is_refused = state.refused.is_some() || state.unrelated.is_some() || link.is_outsider();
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
    /// Records into the spool and the `replicas` until the vault `is_back`, another agent has taken
    /// over, or this one ends. `true`: the vault is back.
    pub(super) async fn resume(
        &self,
        replicas: &[Replica<'_>],
        is_back: impl Future<Output = ()>,
    ) -> bool {
        let ended = Box::pin(self.record(replicas, Box::pin(is_back))).await;
        ended
            .inspect_err(|error| tracing::warn!(%error, "The log cannot go on in the replicas."))
            .is_ok_and(|is_back| is_back)
    }

    /// Resumes the log while the open vault takes no writes, if there is a replica for that.
    #[holdfast_vault::boxed(?Send)]
    pub(super) async fn resume_beside_vault(&self) {
        let find = async {
            let (epoch, last) = self.spool.newest()?;
            let vault = self.context.vault.last_read()?;
            if self.context.config.vault.replicas.is_empty() || vault.head().epoch > epoch {
                return None;
            }
            let next = self.access.names().log(epoch, last + 1);
            let has_next = tokio::time::timeout(WITNESS_TIMEOUT, vault.store().exists(&next)).await;
            if matches!(has_next, Ok(Ok(true))) {
                return None;
            }
            Some(replicas(self.context, self.link, self.access.cluster(), &self.spool).await)
        };
        let replicas = self.shutdown.unless(find).await.flatten().unwrap_or_default();
        let mut stored = self.link.stored_place.subscribe();
        let is_back = async {
            drop(stored.changed().await);
            self.spool.emptied().await;
        };
        if !replicas.is_empty() {
            self.resume(&replicas, is_back).await;
        }
    }

    async fn record(
        &self,
        replicas: &[Replica<'_>],
        is_back: LocalBoxFuture<'_, ()>,
    ) -> Result<bool, Box<dyn Error>> {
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
        let Some(prepared) = self.shutdown.unless(prepare).await else { return Ok(false) };
        let (writer, last, end) = prepared?;
        let mut recorder = Recorder::new(self, writer, &last.message, end);
        let place = (last.position.epoch, last.position.number);
        tracing::warn!(epoch = place.0, "The vault is away; the log goes on in the replicas.");
        self.set_role(Role::Active);
        self.context.shared.set_problem(Kind::LogStart, "", None);
        let copies = join_all(replicas.iter().map(|replica| self.copy_after(place, replica)));
        let ended = tokio::select! {
            ended = recorder.run() => ended.map(|_| false),
            () = is_back => Ok(true),
            () = self.until_forked(place.0) => Ok(false),
            () = lease.until_taken_over() => Ok(false),
            () = self.drain_timeout() => Ok(false),
            _ = copies => Ok(false),
        };
        self.set_role(Role::Undecided);
        if recorder.has_news() {
            recorder.seal()?;
        }
        if self.shutdown.is_set() {
            let last_copy =
                self::replicas(self.context, self.link, self.access.cluster(), &self.spool);
            let _ = tokio::time::timeout(LAST_COPY_TIMEOUT, last_copy).await;
        }
        Ok(ended?)
    }

    pub(super) async fn until_vault_opens(&self) {
        // Only an upload ends the problem: a vault that opens may still take no writes.
        let mut attempts = self.context.attempts(Kind::LogUpload, "").handed_over();
        while let Err(error) = self.context.vault.current().await {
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
