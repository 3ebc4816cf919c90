//! The vault's part in `reclaim`: the lock, and the proof that it has what etcd will forget.

use super::Error;
use crate::config::Config;
use crate::etcd::continuity::{Continuity, HistoryEnd};
use crate::log::rival;
use crate::report::alarm::AlarmId;
use crate::report::state::AgentState;
use crate::snapshot::RoundReport;
use futures::future::LocalBoxFuture;
use holdfast_api::client::Client;
use holdfast_vault::Vault;
use holdfast_vault::care::ReclaimLock;
use holdfast_vault::log::Log;
use holdfast_vault::restorable::{Restorable, Scope};
use std::rc::Rc;
use std::time::{Duration, Instant};

/// How long the log may take to catch up. After that only the snapshot has those revisions.
const LOG_TIMEOUT: Duration = Duration::from_secs(15);

/// A backup that has not begun.
pub struct Backup<'a> {
    config: &'a Config,
    vault: Vault,
    round: LocalBoxFuture<'a, Result<RoundReport, Error>>,
    pub(super) lock: Rc<ReclaimLock>,
}

impl<'a> Backup<'a> {
    /// `round` takes a backup into `vault`.
    ///
    /// # Errors
    /// The system has no random bytes.
    pub fn new(
        config: &'a Config,
        vault: Vault,
        round: impl Future<Output = Result<RoundReport, Error>> + 'a,
    ) -> Result<Backup<'a>, Error> {
        let token = getrandom::u64().map_err(|error| error.to_string())?;
        let lock = Rc::new(ReclaimLock::new(vault.access(), token));
        Ok(Backup { config, vault, round: Box::pin(round), lock })
    }

    /// During NOSPACE, only the log's writer may store snapshots if it has no lease. Gives the
    /// revision that another agent's log restores then.
    async fn logged_elsewhere(&mut self, client: &Client) -> Result<Option<i64>, Error> {
        self.vault.refresh().await?;
        if !rival::is_possible(&self.vault, &AgentState::load(&self.config.state_directory)?)
            || !rival::is_full(client).await
            || rival::is_lease_renewed(client, &self.vault).await?
        {
            return Ok(None);
        }
        let found = Restorable::of(self.vault.chain(), Scope::All).await?;
        Ok(found.recovery_point().filter(|_| found.problem.is_none()).map(|point| point.revision))
    }

    /// Takes it, and gives a sentence about it. The vault must then have this cluster's history up
    /// to `revision`, and its log should have it up to `compaction`.
    pub(super) async fn take(
        mut self,
        client: &Client,
        revision: i64,
        compaction: i64,
    ) -> Result<String, Error> {
        let needed = revision.max(compaction);
        let logged = self.logged_elsewhere(client).await?.filter(|logged| *logged >= needed);
        let report = if logged.is_some() { RoundReport::default() } else { self.round.await? };
        let began = Instant::now();
        let end = loop {
            self.vault.refresh().await?;
            let log = Log::list_ends(self.vault.chain()).await?;
            let (end, _) = HistoryEnd::of(&self.vault, &log).await?;
            let may_follow = self.config.revision_log.is_some() && began.elapsed() < LOG_TIMEOUT;
            if end.revision >= compaction || !may_follow {
                break end;
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        };
        if let Continuity::Differs(reason) = end.ask(client.serving().await?.0).await? {
            return Err(format!("the vault holds another cluster than this one: {reason}").into());
        }
        let newest = self.vault.chain().catalogue().latest().cloned().unwrap_or_default();
        let stored = logged.unwrap_or(newest.revision);
        if stored < needed {
            return Err(format!("the vault has revision {stored}, and not {needed}").into());
        }
        let state = AgentState::load(&self.config.state_directory)?;
        if report.hash_equal == Some(false)
            || newest.contested
            || state.alarms.iter().any(|alarm| alarm.id == AlarmId::DamagedMember)
        {
            return Err("the backup has found a damaged member; see `holdfast status`".into());
        }
        Ok(match logged {
            Some(revision) => {
                format!("The revision log is the backup: it has revision {revision}.")
            }
            None => format!("Took snapshot {}.", newest.number),
        })
    }
}
