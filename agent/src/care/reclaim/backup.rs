//! The vault's part in `reclaim`: the lock, and the proof that it has what etcd will forget.

use super::{ASK_EVERY, Error};
use crate::admission::has_other_writer;
use crate::config::Config;
use crate::etcd::continuity::{Continuity, HistoryEnd};
use crate::log::rival;
use crate::report::problems::Kind;
use crate::report::state::AgentState;
use crate::snapshot::BackupReport;
use futures::future::LocalBoxFuture;
use holdfast_api::client::Client;
use holdfast_vault::Vault;
use holdfast_vault::care::ReclaimLock;
use holdfast_vault::log::Log;
use holdfast_vault::restorable::{Restorable, Scope};
use std::rc::Rc;
use std::time::Duration;
use tokio::time::Instant;

/// How long the log may take to catch up. What it lacks after that is only in the snapshot.
const LOG_TIMEOUT: Duration = Duration::from_secs(15);
/// The longest wait for a log that is the only backup and has a long `recoveryPoint`.
const LONGEST_LOG_DELAY: Duration = Duration::from_secs(150);

/// A backup that has not begun.
pub struct Backup<'a> {
    config: &'a Config,
    vault: Vault,
    backup: LocalBoxFuture<'a, Result<BackupReport, Error>>,
    pub(super) lock: Rc<ReclaimLock>,
}

/// What protects the history that is compacted.
pub(super) enum Taken {
    /// The snapshot with this number.
    Snapshot(u64),
    /// Another agent's log, up to this revision. No hash was compared for it.
    Log(i64),
}

impl<'a> Backup<'a> {
    /// `backup` takes a backup into `vault`.
    pub fn new(
        config: &'a Config,
        vault: Vault,
        backup: impl Future<Output = Result<BackupReport, Error>> + 'a,
    ) -> Backup<'a> {
        let mut token = [0; 8];
        vault.access().entropy().fill(&mut token);
        let token = u64::from_le_bytes(token);
        let lock = Rc::new(ReclaimLock::new(vault.access(), token));
        Backup { config, vault, backup: Box::pin(backup), lock }
    }

    /// Waits until another agent's log has reached `needed`, and gives the revision that it
    /// restores. This applies during NOSPACE if the log's writer has no lease, because no other
    /// agent may store a snapshot then.
    async fn logged_elsewhere(
        &mut self,
        client: &Client,
        needed: i64,
    ) -> Result<Option<i64>, Error> {
        let began = Instant::now();
        while began.elapsed() < LOG_TIMEOUT.max(self.log_delay()) {
            self.vault.refresh().await?;
            if !has_other_writer(
                self.vault.head(),
                &AgentState::load(&self.config.state_directory)?,
            ) || !rival::is_full(client).await
                || rival::is_lease_renewed(client, &self.vault).await?
            {
                break;
            }
            let found = Restorable::of(self.vault.chain(), Scope::Newest).await?;
            match found.recovery_point().filter(|_| found.problem.is_none()) {
                Some(point) if point.revision >= needed => return Ok(Some(point.revision)),
                Some(_) => tracing::info!(needed, "Waiting for the revision log of another agent."),
                None => break,
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
        Ok(None)
    }

    /// How long a running writer may take to store a revision.
    fn log_delay(&self) -> Duration {
        (self.config.revision_log.unwrap_or_default().recovery_point * 2).min(LONGEST_LOG_DELAY)
    }

    /// Takes the backup. The vault must then have this cluster's history up to `revision`, and its
    /// log should have it up to `compaction`.
    pub(super) async fn take(
        mut self,
        client: &Client,
        revision: i64,
        compaction: i64,
    ) -> Result<Taken, Error> {
        let needed = revision.max(compaction);
        let logged = self.logged_elsewhere(client, needed).await?;
        // An agent may be busy with another job, or hang, while etcd refuses writes.
        let limit = self.config.etcd.snapshot_timeout + self.config.etcd.hash_timeout;
        let late = |_| format!("the backup has taken over {limit:?}; {}", super::NO_BACKUP);
        let report = match logged {
            Some(_) => BackupReport::default(),
            None => tokio::time::timeout(limit, self.backup).await.map_err(late)??,
        };
        let began = Instant::now();
        let end = loop {
            self.vault.refresh().await?;
            let log = Log::list_ends(self.vault.chain()).await?;
            let (end, _) = HistoryEnd::of(&self.vault, &log).await?;
            let may_follow = self.config.revision_log.is_some() && began.elapsed() < LOG_TIMEOUT;
            if end.revision >= compaction || !may_follow {
                break end;
            }
            tokio::time::sleep(ASK_EVERY).await;
        };
        if let Continuity::Differs(reason) = end.ask(client.serving().await?.0).await? {
            return Err(format!(
                "the vault holds another cluster than this one: {reason}. If this cluster is the \
                 right one, run `holdfast backup --take-over` first"
            )
            .into());
        }
        let newest = self.vault.chain().catalogue().latest().cloned().unwrap_or_default();
        let stored = logged.unwrap_or(newest.revision);
        if stored < needed {
            return Err(format!("the vault has revision {stored}, and not {needed}").into());
        }
        let state = AgentState::load(&self.config.state_directory)?;
        if report.hash_equal == Some(false)
            || newest.contested
            || state.problems.has(Kind::DamagedMember)
        {
            return Err("the backup has found a damaged member; see `holdfast status`".into());
        }
        Ok(logged.map_or(Taken::Snapshot(newest.number), Taken::Log))
    }
}
