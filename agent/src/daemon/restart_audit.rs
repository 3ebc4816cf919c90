//! Audits the revision log when it goes on with a member that may have restarted.
//!
//! A watch compares only the last records with etcd. If the member has started on an old disk, and
//! its clients have repeated their last writes, those are equal. HashKV covers all others. The log
//! does not wait for the audit, since that reads a whole snapshot from the store.

use crate::admission::Processes;
use crate::context::Context;
use crate::etcd::scrape::Scrape;
use crate::etcd::survey::connect;
use crate::log::{Incident, LogLink};
use crate::snapshot::{Backup, BackupError};
use std::cell::RefCell;

/// Audits at most once for each process and raft term of etcd. Never ends.
pub(super) async fn watch(context: &Context, link: &LogLink) {
    let (mut starts, mut audited) = (link.watched_after.subscribe(), Processes::default());
    // The first watch may have begun already.
    starts.mark_changed();
    while starts.changed().await.is_ok() {
        let Some(revision) = *starts.borrow_and_update() else { continue };
        // The next backup audits too, and reports what is away.
        if let Err(error) = audit(context, link, revision, &mut audited).await {
            tracing::info!(%error, "Cannot audit the revision log now.");
        }
    }
}

/// `revision`: the last one that the log had before this watch.
#[holdfast_vault::boxed(?Send)]
async fn audit(
    context: &Context,
    link: &LogLink,
    revision: i64,
    audited: &mut Processes,
) -> Result<(), BackupError> {
    let serving = serving_process(context).await?;
    if serving == *audited {
        return Ok(());
    }
    let mut vault = context.vault.current().await?;
    // A later snapshot may be from after the restart, and proves nothing about the log before it.
    let base = vault.chain().catalogue().entries().rev().find(|entry| {
        let timeline = vault.head().timeline.as_ref();
        entry.revision <= revision && timeline.is_some_and(|it| it.timeline_id == entry.timeline_id)
    });
    let Some(base) = base.cloned() else { return Ok(()) };
    let is_known = serving.has_run_since(&base, &context.last_processes());
    *audited = serving;
    if is_known {
        return Ok(());
    }
    let (checksums, state) = (RefCell::default(), context.shared.lock().state.clone());
    let backup = Backup::new(context, link, &checksums, state, context.env.clock.now_ms());
    if let Some(text) = backup.audit(&mut vault, base).await?.into_mismatch() {
        link.report(context, Incident::until(revision, text));
    }
    Ok(())
}

/// The process of the member that answers this agent.
async fn serving_process(context: &Context) -> Result<Processes, BackupError> {
    let client = connect(&context.config.etcd)?;
    let (member, header) = client.serving().await?;
    let (id, term) = (header.member_id, header.raft_term);
    let started_ms = [(id, Scrape::start_time(&context.config.etcd, member.endpoint(), id).await)];
    Ok(Processes { term, source: Some(id), started_ms: started_ms.into(), ..Processes::default() })
}
