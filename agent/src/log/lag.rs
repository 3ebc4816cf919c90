//! Raises a problem while the vault's log is overdue. The problems of the watch and the upload name
//! a cause, but they end as soon as those work again, before the vault has caught up.

use super::{LogLink, Role};
use crate::context::Context;
use crate::report::problems::Kind;
use std::time::Duration;
use tokio::time::{Instant, timeout};

const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Watches the age of the stored log. Never ends.
pub(super) async fn watch(context: &Context, link: &LogLink, overdue: Duration) {
    let mut attempts = context.attempts(Kind::LogLag, "");
    let (mut due_since, mut stored) = (Instant::now(), link.complete_at.subscribe());
    loop {
        let is_spared = link.role() == Role::Standby
            || *link.has_writer_without_lease.borrow()
            || context.vault.last_read().is_some_and(|vault| vault.chain().catalogue().is_empty());
        let complete_at = if is_spared { Some(Instant::now()) } else { *stored.borrow() };
        due_since = complete_at.map_or(due_since, |at| at.max(due_since));
        if complete_at.is_some_and(|at| at.elapsed() <= overdue) {
            attempts.succeeded();
        } else if due_since.elapsed() > overdue && !link.is_outsider() {
            attempts.raise(&format!("the vault may lack more than {overdue:?} of writes"));
        }
        drop(timeout(LOOK_EVERY, stored.changed()).await);
    }
}
