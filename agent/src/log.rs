//! The revision log: follows every revision of etcd and stores it within seconds.
//!
//! ```text
//! election → take over in the vault (term) → watch (events, leases) → seal (recorder)
//!   → spool on disk → upload
//! ```
//!
//! etcd is the source of everything that is not stored yet. After any failure the watch goes on
//! from the last complete revision, and only a compaction beyond it makes a gap.

mod copy;
mod election;
mod events;
mod lag;
mod link;
mod no_space;
mod pacing;
mod recorder;
mod resume;
pub mod rival;
mod rollback;
mod signs;
mod source;
mod spool;
mod term;
mod upload;
mod watch;

pub use link::LogLink;
pub(crate) use link::{Incident, Role, Sealed};
pub(crate) use pacing::pause_if_due;

use crate::config::{RUN_DATA_DIR, RevisionLogConfig, UNCHECKED, is_start_unchecked, machine};
use crate::context::Context;
use crate::etcd::survey::ConnectError;
use crate::report::attempts::Attempts;
use crate::report::problems::Kind;
use crate::stop::Shutdown;
use crate::vaults::OpenError;
use holdfast_api::client::ClientError;
use holdfast_vault::access::Access;
use holdfast_vault::chain::ChainError;
use holdfast_vault::format::ClusterId;
pub(crate) use holdfast_vault::log::Place;
use holdfast_vault::log::store_verified;
use holdfast_vault::proto::LogEpoch;
use holdfast_vault::snapshot::SnapshotError;
use holdfast_vault::{StoreError, Vault};
use spool::LogSpool;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::watch::Sender;
use tokio::time::Instant;

/// Why the log cannot be taken over.
#[derive(Debug, thiserror::Error)]
enum LogError {
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error(transparent)]
    Etcd(#[from] ClientError),
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Chain(#[from] ChainError),
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error(
        "another cluster still writes the vault's history ({0}). If this is a rehearsal or an \
         old node, stop its agent or give it another vault. To back up this cluster instead, run \
         `holdfast backup --take-over`"
    )]
    Rival(String),
    #[error(
        "this cluster was refused, and no backup has found it to be the vault's since. To back it \
         up all the same, run `holdfast backup --take-over`"
    )]
    Refused,
    #[error(transparent)]
    Wait(crate::admission::Wait),
    #[error("its member differs from the majority, and no other member answers")]
    Outvoted,
    #[error("the vault has not taken the last objects of this agent")]
    Upload,
}

/// What the parts of the log share.
struct Log<'a> {
    context: &'a Context,
    link: &'a LogLink,
    config: RevisionLogConfig,
    shutdown: &'a Shutdown,
    /// The runtime that renews the lease, even while this thread waits for the spool's disk.
    shared: Handle,
    access: Arc<Access>,
    spool: Arc<LogSpool>,
    renewals: RefCell<election::Renewals>,
    /// The watch's pacing. It is kept across watches, because it remembers a missed lease.
    pace: RefCell<pacing::Pace>,
    /// An epoch whose writer has just been watched, and has added nothing.
    silent_epoch: Cell<u64>,
    /// An epoch that another process has continued in the vault, under this agent's numbers.
    forked_epoch: Sender<u64>,
    /// Whether a backup was requested for what the last comparison of the members has found.
    has_asked_for_vote: Cell<bool>,
    /// The epoch that this agent writes, if the vault packs its log.
    bundled_epoch: RefCell<Option<LogEpoch>>,
}

/// Runs until the agent ends. `shared` is the runtime of the agent's other threads.
pub(crate) async fn run(
    context: &Context,
    link: &LogLink,
    config: RevisionLogConfig,
    (shutdown, shared): (&Shutdown, Handle),
) {
    tokio::select! {
        () = write(context, link, config, shutdown, shared) => {}
        () = lag::watch(context, link, config.overdue()) => {}
    }
}

#[holdfast_vault::boxed(?Send)]
async fn write(
    context: &Context,
    link: &LogLink,
    config: RevisionLogConfig,
    shutdown: &Shutdown,
    shared: Handle,
) {
    context.metrics.log.active.set(0);
    let log_with = |access: &Arc<Access>, spool: LogSpool| Log {
        context,
        link,
        config,
        shutdown,
        shared: shared.clone(),
        access: access.clone(),
        renewals: RefCell::default(),
        pace: RefCell::new(pacing::Pace::new(Instant::now().into_std())),
        silent_epoch: Cell::default(),
        forked_epoch: Sender::default(),
        has_asked_for_vote: Cell::default(),
        bundled_epoch: RefCell::default(),
        spool: Arc::new(spool),
    };
    let mut attempts = context.attempts(Kind::LogStart, "");
    let log = loop {
        let error = match shutdown.unless(open(context, config)).await {
            None => return,
            Some(Ok((access, spool))) => break log_with(&access, spool),
            Some(Err(error)) => error,
        };
        let cluster = context.vault.witness().and_then(|known| known.cluster.parse().ok());
        if let Some(cluster) = cluster
            && let Ok(spool) = open_spool(context, config, cluster)
            && let Some(replicas) =
                shutdown.unless(resume::replicas(context, link, cluster, &spool)).await
            && let Some(first) = replicas.first()
        {
            let log = log_with(first.vault.access(), spool);
            if log.resume(&replicas, log.until_vault_opens()).await {
                continue;
            }
        }
        shutdown.unless(attempts.failed(error)).await;
    };
    attempts.succeeded();
    tokio::select! {
        () = log.serve() => {}
        () = log.upload() => {}
        () = log.watch_for_rollback() => {}
        () = log.request_backups() => {}
    }
}

/// The log objects in the spool of a state directory.
pub fn spooled(state_directory: &Path, cluster: ClusterId) -> Vec<Place> {
    let found = spool::list(&spool_folder(state_directory, cluster)).unwrap_or_default();
    found.into_iter().map(|(place, _)| place).collect()
}

/// The last revision that the spool of a state directory has in the vault's present timeline.
pub async fn last_spooled_revision(state_directory: &Path, vault: &Vault) -> Option<i64> {
    let (access, head) = (vault.access(), vault.head());
    let (folder, timeline) =
        (spool_folder(state_directory, access.cluster()), head.timeline.as_ref()?);
    let mut places = spooled(state_directory, access.cluster());
    places.sort_unstable();
    for place in places.into_iter().rev() {
        // An object that does not open is never uploaded.
        let Some(bytes) = spool::read_file(&folder, place) else { continue };
        let Ok(object) = access.open_log(place, bytes).await else { continue };
        let position = object.position;
        return (position.timeline_id == timeline.timeline_id).then_some(position.through_revision);
    }
    None
}

/// Stores what an agent that has ended left in its spool.
///
/// # Errors
/// The spool cannot be opened, or the store has failed.
pub async fn upload_spool(state_directory: &Path, vault: &Vault) -> std::io::Result<()> {
    let (access, epochs) = (vault.access(), vault.head().log_epochs());
    let spool = LogSpool::open(&spool_folder(state_directory, access.cluster()), u64::MAX)?;
    spool.drop_foreign(epochs, &machine::host());
    for place in BTreeSet::from_iter(spooled(state_directory, access.cluster())) {
        let Some(bytes) = spool.read(place) else { continue };
        match store_verified(access.store(), &access.names().log(place.0, place.1), &bytes).await {
            Ok(()) => spool.remove(place),
            Err(StoreError::AlreadyExists { .. }) => spool.remove_epoch(place.0),
            Err(error) => return Err(std::io::Error::other(error)),
        }
    }
    Ok(())
}

fn spool_folder(state_directory: &Path, cluster: ClusterId) -> PathBuf {
    state_directory.join("log").join(cluster.to_string())
}

async fn open(
    context: &Context,
    config: RevisionLogConfig,
) -> Result<(Arc<Access>, LogSpool), String> {
    let vault = context.vault.current().await.map_err(|error| error.to_string())?;
    let spool = open_spool(context, config, vault.access().cluster())?;
    spool.drop_foreign(vault.head().log_epochs(), &context.config.host);
    Ok((vault.access().clone(), spool))
}

fn open_spool(
    context: &Context,
    config: RevisionLogConfig,
    cluster: ClusterId,
) -> Result<LogSpool, String> {
    let folder = spool_folder(&context.config.state_directory, cluster);
    let spool = LogSpool::open(&folder, config.spool_limit.bytes());
    let spool = spool.map_err(|error| format!("{}: {error}", folder.display()))?;
    Ok(spool.beside(std::env::var_os(RUN_DATA_DIR).as_ref().map(Path::new)))
}

impl Log<'_> {
    fn set_role(&self, role: Role) {
        self.link.has_writer_without_lease.send_replace(false);
        if self.link.role.send_replace(role) != role {
            tracing::info!(?role, "This agent's part in the revision log has changed.");
            // Ends the problems from before a restart that no duty of the new role would end.
            let ended = match role {
                Role::Undecided => &[][..],
                Role::Active => &[Kind::LogWithoutLease],
                Role::Standby => &[Kind::LogWithoutLease, Kind::LogWatch, Kind::LogChain],
            };
            ended.iter().for_each(|kind| self.context.shared.set_problem(*kind, "", None));
        }
        self.context.metrics.log.active.set(i64::from(role == Role::Active));
        if role == Role::Standby {
            self.link.has_rival.send_replace(false);
            // Only the log's writer knows the current recovery points.
            self.context.shared.lock().recovery_points_ms.clear();
        }
    }

    /// Stands for election and writes the log, again and again.
    async fn serve(&self) {
        let mut attempts = self.context.attempts(Kind::LogTakeover, "");
        let (mut patience, mut last_term) = (Duration::ZERO, None);
        while let Some(elected) =
            self.shutdown.unless(self.campaign(patience, last_term, &mut attempts)).await
        {
            let ended = match elected {
                Ok(lease) => {
                    let ended = self.term(lease, &mut attempts).await;
                    last_term = Some(Instant::now());
                    ended
                }
                Err(error) => Err(error),
            };
            self.set_role(Role::Undecided);
            // If the store was away for all agents, the last writer has gone on in its spool, and
            // gets time to come first. It notices that the store is back after its pause between
            // two attempts or, if it has restarted, when it next looks for the vault.
            let timings = &self.context.config.timings;
            let has_vault_failed =
                matches!(ended, Err(LogError::Open(_) | LogError::Chain(_) | LogError::Upload));
            let pause = (attempts.lasted() / 10).min(timings.outage_after);
            patience = match has_vault_failed {
                true => Duration::from_secs(2) + pause.max(timings.chain_poll / 3),
                false => Duration::ZERO,
            };
            if let Err(error) = ended {
                self.shutdown.unless(attempts.failed(error)).await;
            }
            if has_vault_failed && attempts.lasted() > timings.handover_after {
                self.resume_beside_vault().await;
            }
        }
    }

    /// Waits until the vault has a snapshot for the log to continue, and this agent is elected.
    /// `last_term`: when it last gave up the lease.
    async fn campaign(
        &self,
        patience: Duration,
        last_term: Option<Instant>,
        attempts: &mut Attempts<'_>,
    ) -> Result<election::Lease, LogError> {
        let owner = &self.context.vault;
        let mut commits = owner.commits();
        while owner.current().await?.chain().catalogue().is_empty() {
            let _ = tokio::time::timeout(self.context.config.timings.chain_poll, commits.changed())
                .await;
        }
        let mut is_store_away = self.link.is_store_away.subscribe();
        tokio::select! {
            () = self.spool.emptied() => {}
            _ = is_store_away.wait_for(|is_away| *is_away) => return Err(LogError::Upload),
        }
        tokio::time::sleep(patience).await;
        let client = {
            // The lease's connections run on the shared runtime, so they never wait for this
            // thread.
            let _shared = self.shared.enter();
            crate::etcd::survey::connect(&self.context.config.etcd)?
        };
        let lease = election::Lease::new(client, self.access.cluster(), self.shared.clone());
        loop {
            // Only an agent that reaches the store asks for the lease.
            let remaining = lease.remaining().await?;
            self.renewals.borrow_mut().saw(remaining);
            match remaining {
                // The member must first compare its start with the vault, which the log would
                // change.
                None if is_start_unchecked() => {
                    attempts.failed(UNCHECKED).await;
                    continue;
                }
                None if self.is_elected(&lease, &mut owner.current().await?, attempts).await? => {
                    return Ok(lease);
                }
                None => {}
                Some(_) => self.set_role(Role::Standby),
            }
            // The holder of the lease may fail in the same way as this agent.
            if *self.link.complete_at.borrow() >= last_term {
                attempts.succeeded();
            }
            tokio::time::sleep(election::ASK_EVERY).await;
        }
    }

    fn report(&self, incident: Incident) {
        self.link.report(self.context, incident);
        self.context.metrics.log.incidents.inc();
    }

    /// Reports that etcd has another history, and waits until a backup has stored that, or has
    /// failed.
    async fn leave_timeline(&self, timeline: bytes::Bytes, reason: &str) {
        let text = format!("etcd does not continue the revision log: {reason}");
        // The backup compares etcd with the stored log.
        let _ = tokio::time::timeout(Duration::from_secs(3), self.spool.emptied()).await;
        self.report(Incident { text, revision: 0, left_timeline: Some(timeline) });
        let failures = || self.context.shared.lock().state.failures;
        let before = failures();
        while self.link.incident().is_some() && failures() <= before {
            let _ = tokio::time::timeout(election::ASK_EVERY, self.link.incident_closed()).await;
        }
    }

    /// Asks for a backup while an incident is open. The pauses grow, so that a watch that keeps
    /// failing does not have etcd read all the time. Failed backups have their own pauses.
    async fn request_backups(&self) {
        let schedule = &self.context.config.schedule;
        let (mut incidents, mut pause) = (self.link.incident.subscribe(), schedule.retry_after);
        loop {
            let waiting = Instant::now();
            drop(incidents.wait_for(Option::is_some).await);
            if waiting.elapsed() > schedule.longest_retry {
                pause = schedule.retry_after;
            }
            if *self.link.is_in_backup.borrow() || self.context.shared.lock().state.failures > 0 {
                tokio::time::sleep(Duration::from_millis(200)).await;
                continue;
            }
            self.link.backup_wanted.notify_one();
            tokio::time::sleep(pause).await;
            pause = schedule.longest_retry.min(pause * 2);
        }
    }
}
