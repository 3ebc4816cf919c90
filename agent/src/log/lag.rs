//! Raises a problem while the vault's log is overdue, whichever agent should write it.
//!
//! The problems of the watch and the upload name a cause, but they end as soon as those work again,
//! before the vault has caught up. Nor does the lease show a writer, since its holder may fail. So
//! the writer goes by its uploads, and every other agent by the end of the log in the vault.

use super::{LogError, LogLink, Place, Role};
use crate::context::Context;
use crate::report::problems::Kind;
use holdfast_vault::log::Log;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How long the vault may take to show the end of its log.
const LOOK_TIMEOUT: Duration = Duration::from_secs(25);

/// Watches the age of the stored log. Never ends.
pub(super) async fn watch(context: &Context, link: &LogLink, overdue: Duration) {
    let mut attempts = context.attempts(Kind::LogLag, "");
    let (mut due_since, mut stored) = (Instant::now(), link.complete_at.subscribe());
    // The last end that this agent has seen, and when it asked for it.
    let mut seen = None::<(Place, Instant)>;
    loop {
        let has_snapshot =
            context.vault.last_read().map(|vault| !vault.chain().catalogue().is_empty());
        let is_urgent = due_since.elapsed() > overdue || context.has_problem(Kind::LogTakeover);
        if has_snapshot == Some(true)
            && link.role() != Role::Active
            && (is_urgent || seen.is_none_or(|(_, at)| at.elapsed() >= overdue / 3))
        {
            let (asked, earlier) = (Instant::now(), seen.map(|(end, _)| end));
            if let Ok(Ok(end)) = timeout(LOOK_TIMEOUT, end_of_log(context, earlier)).await
                && let Some((earlier, at)) = seen.replace((end, asked))
                && end > earlier
                && end.1 > 0
            {
                link.complete_at.send_modify(|known| *known = Some(at).max(*known));
            }
        }
        let complete_at = *stored.borrow_and_update();
        let complete_at =
            if has_snapshot == Some(false) { Some(Instant::now()) } else { complete_at };
        due_since = complete_at.map_or(due_since, |at| at.max(due_since));
        if complete_at.is_some_and(|at| at.elapsed() <= overdue) {
            attempts.succeeded();
        } else if is_urgent && due_since.elapsed() > overdue && !link.is_outsider() {
            attempts.raise(&format!("the vault may lack more than {overdue:?} of writes"));
        }
        drop(timeout(context.config.timings.chain_poll / 3, stored.changed()).await);
    }
}

/// The last object of the vault's newest epoch; number 0 if it has none.
#[holdfast_vault::boxed(?Send)]
async fn end_of_log(context: &Context, earlier: Option<Place>) -> Result<Place, LogError> {
    let vault = context.vault.current().await?;
    let epoch = vault.head().epoch;
    let from = earlier.filter(|earlier| earlier.0 == epoch).unwrap_or((epoch, 0));
    let log = Log::list_from(vault.chain(), from).await?;
    Ok((epoch, log.runs().last().map_or(0, |run| run.numbers.end.saturating_sub(1))))
}
