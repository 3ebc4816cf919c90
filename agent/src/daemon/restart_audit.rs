//! Audits the revision log when it goes on with a member that may have restarted.
//!
//! A watch compares only the last records with etcd. If the member has started on an old disk, and
//! its clients have repeated their last writes, those are equal. HashKV covers all others. The log
//! does not wait for the audit, since that reads a whole snapshot from the store.

use crate::admission::Processes;
use crate::context::Context;
use crate::etcd::scrape::Scrape;
use crate::etcd::survey::connect;
use crate::log::{Incident, LogLink, Role};
use crate::snapshot::{Audit, Backup, BackupError};
use std::cell::RefCell;
use std::time::Duration;

/// The pauses between the attempts at one audit double, up to the last of these.
const PAUSES: [Duration; 2] = [Duration::from_secs(2), Duration::from_mins(5)];
/// These take about a day.
const ATTEMPTS: usize = 300;

/// Audits once for each process and raft term of etcd. Never ends.
pub(super) async fn watch(context: &Context, link: &LogLink) {
    let (mut starts, mut audited) = (link.watched_after.subscribe(), Processes::default());
    // The first watch may have begun already.
    starts.mark_changed();
    while starts.changed().await.is_ok() {
        let Some(revision) = *starts.borrow_and_update() else { continue };
        let pauses = std::iter::successors(Some(PAUSES[0]), |last| Some(PAUSES[1].min(*last * 2)));
        for pause in pauses.take(ATTEMPTS) {
            // The backups and the log report what is away.
            let reason = match audit(context, link, revision, &mut audited).await {
                Ok(Audit::Postponed(reason)) => reason,
                Err(error) => error.to_string(),
                Ok(Audit::Failed(mismatch)) => {
                    link.report(context, Incident::until(revision, mismatch.text));
                    break;
                }
                Ok(_) => break,
            };
            tracing::info!(reason, "Cannot audit the revision log now.");
            tokio::time::sleep(pause).await;
            // The next writer audits for itself.
            if link.role() == Role::Standby {
                break;
            }
        }
    }
}

/// `revision`: the last one that the log had before the watch. `audited`: the process for which the
/// last audit had a result.
#[holdfast_vault::boxed(?Send)]
async fn audit(
    context: &Context,
    link: &LogLink,
    revision: i64,
    audited: &mut Processes,
) -> Result<Audit, BackupError> {
    let serving = serving_process(context).await?;
    if serving == *audited {
        return Ok(Audit::NoSnapshot);
    }
    let mut vault = context.vault.current().await?;
    // A later snapshot may be from after the restart, and proves nothing about the log before it.
    let base = vault.chain().catalogue().entries().rev().find(|entry| {
        let timeline = vault.head().timeline.as_ref();
        entry.revision <= revision && timeline.is_some_and(|it| it.timeline_id == entry.timeline_id)
    });
    let Some(base) = base.cloned() else { return Ok(Audit::NoSnapshot) };
    let mut audit = Audit::NoSnapshot;
    if !serving.has_run_since(&base, &context.last_processes()) {
        let (checksums, state) = (RefCell::default(), context.shared.lock().state.clone());
        let backup = Backup::new(context, link, &checksums, state, context.env.clock.now_ms());
        audit = backup.audit(&mut vault, base).await?;
    }
    if !matches!(audit, Audit::Postponed(_)) {
        *audited = serving;
    }
    Ok(audit)
}

/// The process of the member that answers this agent.
async fn serving_process(context: &Context) -> Result<Processes, BackupError> {
    let client = connect(&context.config.etcd)?;
    let (member, header) = client.serving().await?;
    let (id, term) = (header.member_id, header.raft_term);
    let started_ms = [(id, Scrape::start_time(&context.config.etcd, member.endpoint(), id).await)];
    Ok(Processes { term, source: Some(id), started_ms: started_ms.into(), ..Processes::default() })
}
