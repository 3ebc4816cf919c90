//! Audits the revision log when it goes on with a member that may have restarted.
//!
//! A watch compares only the last records with etcd. If the member has started on an old disk, and
//! its clients have repeated their last writes, those are equal. HashKV covers all others. The log
//! does not wait for the audit, since that reads a whole snapshot from the store. So a restore
//! warns of such a rollback only once the audit has ended.

use crate::admission::Processes;
use crate::context::Context;
use crate::etcd::scrape::Scrape;
use crate::etcd::survey::connect;
use crate::log::{Incident, LogLink, Role};
use crate::snapshot::audit::Checksums;
use crate::snapshot::{Audit, Backup, BackupError, Witness};
use bytes::Bytes;
use futures::StreamExt;
use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

/// The pauses between the attempts at one audit double, up to the last of these.
const PAUSES: [Duration; 2] = [Duration::from_secs(2), Duration::from_mins(5)];
/// These take about a day.
const ATTEMPTS: usize = 300;
/// An audit that waits must not keep back those of later restarts.
const AT_ONCE: usize = 4;

/// The audit for one watch, and what its attempts have so far.
struct RestartAudit<'a> {
    context: &'a Context,
    link: &'a LogLink,
    timeline: Bytes,
    /// The last revision that the log had before the watch.
    revision: i64,
    witness: Option<Witness>,
    checksums: RefCell<Option<Arc<Checksums>>>,
}

/// Audits once for each process and raft term of etcd. Never ends.
pub(super) async fn watch(context: &Context, link: &LogLink) {
    let mut starts = link.watched_after.subscribe();
    // The first watch may have begun already.
    starts.mark_changed();
    let starts = futures::stream::unfold(starts, async |mut starts| {
        starts.changed().await.ok()?;
        let start = starts.borrow_and_update().clone();
        Some((start, starts))
    });
    let audited = RefCell::default();
    let audit = async |start| {
        if let Some((timeline, revision)) = start {
            let (witness, checksums) = Default::default();
            RestartAudit { context, link, timeline, revision, witness, checksums }
                .run(&audited)
                .await;
        }
    };
    starts.for_each_concurrent(AT_ONCE, audit).await;
}

impl RestartAudit<'_> {
    /// `audited`: the process and the revision of the last audit that has got its witness.
    async fn run(mut self, audited: &RefCell<(Processes, i64)>) {
        let pauses = std::iter::successors(Some(PAUSES[0]), |last| Some(PAUSES[1].min(*last * 2)));
        for pause in pauses.take(ATTEMPTS) {
            let reason = match self.attempt(audited).await {
                Ok(Audit::NoSnapshot | Audit::Passed(_)) => return,
                Ok(Audit::Failed(found)) => {
                    // Any later snapshot will do.
                    return self.link.report(self.context, Incident::until(0, found.text));
                }
                Ok(Audit::Incomplete(reason)) => {
                    return tracing::warn!(reason, "Cannot audit the revision log.");
                }
                Ok(Audit::Postponed(reason)) => reason,
                Err(error) => {
                    if let BackupError::Outvoted { .. } = error {
                        self.witness = None;
                        audited.take();
                    }
                    error.to_string()
                }
            };
            // The backups and the log report what is away.
            tracing::info!(reason, "Cannot audit the revision log now.");
            tokio::time::sleep(pause).await;
            // The next writer audits for itself.
            if self.link.role() == Role::Standby {
                return;
            }
        }
    }

    #[holdfast_vault::boxed(?Send)]
    async fn attempt(&mut self, audited: &RefCell<(Processes, i64)>) -> Result<Audit, BackupError> {
        let (context, state) = (self.context, self.context.shared.lock().state.clone());
        let backup =
            Backup::new(context, self.link, &self.checksums, state, context.env.clock.now_ms());
        // etcd is asked first, because it may compact while the store is away.
        if self.witness.is_none() && !self.link.is_outsider() {
            let (serving, last) = (serving_process(context).await?, audited.borrow().clone());
            if (serving == last.0 && last.1 <= self.revision)
                || serving.has_run_since(self.revision, &context.last_processes())
            {
                return Ok(Audit::NoSnapshot);
            }
            self.witness = backup.witness().await?;
            if self.witness.is_some() {
                audited.replace((serving, self.revision));
            }
        }
        let Some(witness) = &self.witness else {
            return Ok(Audit::Postponed("etcd gives no usable HashKV".to_owned()));
        };
        let mut vault = context.vault.current().await?;
        // The timeline may have ended since the witness, but not before. A snapshot after
        // `revision` may be from after the restart, and proves nothing about the earlier log.
        let base = (vault.chain().catalogue().entries().rev())
            .skip_while(|entry| entry.number > witness.commit)
            .take_while(|entry| entry.timeline_id == self.timeline)
            .find(|entry| entry.revision <= self.revision);
        let Some(base) = base.cloned() else { return Ok(Audit::NoSnapshot) };
        backup.audit(&mut vault, base, Some(witness)).await
    }
}

/// The process of the member that answers this agent.
async fn serving_process(context: &Context) -> Result<Processes, BackupError> {
    let client = connect(&context.config.etcd)?;
    let (member, header) = client.serving().await?;
    let (id, term) = (header.member_id, header.raft_term);
    let started_ms = [(id, Scrape::start_time(&context.config.etcd, member.endpoint(), id).await)];
    Ok(Processes { term, source: Some(id), started_ms: started_ms.into(), ..Processes::default() })
}
