//! Asks for a snapshot when users or roles have changed. Only a snapshot has them, so without one a
//! recovery would bring a deleted user back, or switch authentication off.
//!
//! After ten snapshots in a row for changed users, the agent asks for one only every six minutes.

use crate::context::Context;
use crate::etcd::survey::connect;
use crate::etcd::users::Users;
use crate::log::{LogLink, Role};
use holdfast_api::client::Client;
use holdfast_restore::fetch::small_buckets;
use std::error::Error;

/// The snapshots that may follow each other at once.
const BURST: u32 = 10;
/// The checks after which one more is allowed: six minutes.
const CHECKS_PER_SNAPSHOT: u32 = 12;

/// Limits the snapshots of a cluster whose users change all the time.
#[derive(Debug, Default)]
struct Limit {
    /// The number of checks until a whole burst is allowed again.
    debt: u32,
}

impl Limit {
    fn note_check(&mut self) {
        self.debt = self.debt.saturating_sub(1);
    }

    /// Counts a snapshot if one is allowed.
    fn take(&mut self) -> bool {
        let is_allowed = self.debt + CHECKS_PER_SNAPSHOT <= BURST * CHECKS_PER_SNAPSHOT;
        self.debt += if is_allowed { CHECKS_PER_SNAPSHOT } else { 0 };
        is_allowed
    }
}

/// Checks every 30 seconds. A backup that fails is repeated by the main loop. Never ends.
pub(super) async fn watch(context: &Context, link: &LogLink) {
    let (mut known, mut limit, mut client) = (Users::NONE, Limit::default(), None);
    loop {
        tokio::time::sleep(context.config.timings.chain_poll * 2).await;
        limit.note_check();
        if link.role() == Role::Standby {
            continue;
        }
        let present = match ask(context, &mut client).await {
            Ok(present) if present != known => present,
            Ok(_) => continue,
            // The log and the backups report an etcd that is away.
            Err(error) => {
                tracing::debug!(%error, "Cannot ask whether users have changed.");
                continue;
            }
        };
        if are_stored(context, present).await.unwrap_or(false) {
            known = present;
        } else if limit.take() {
            tracing::info!("Users or roles have changed; taking a snapshot.");
            link.backup_wanted.notify_one();
            known = present;
        }
    }
}

/// Keeps the client, and with it the login, until a request fails.
async fn ask(context: &Context, kept: &mut Option<Client>) -> Result<Users, Box<dyn Error>> {
    let client = kept.take().map_or_else(|| connect(&context.config.etcd), Ok)?;
    let users = Users::ask(client.serving().await?.0).await?;
    *kept = Some(client);
    Ok(users)
}

/// Whether the newest snapshot has these users and roles.
#[holdfast_vault::boxed(?Send)]
async fn are_stored(context: &Context, users: Users) -> Result<bool, Box<dyn Error>> {
    let mut vault = context.vault.current().await?;
    let newest = vault.chain().catalogue().latest().map_or(0, |newest| newest.number);
    let reader = vault.reader(newest).await?;
    Ok(users.are_in(&reader.facts(), &small_buckets(&reader).await?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_that_never_rest_get_a_burst_and_then_ten_snapshots_an_hour() {
        let mut limit = Limit::default();
        let mut snapshots_in = |checks| {
            let allowed = (0..checks).filter(|_| {
                limit.note_check();
                limit.take()
            });
            allowed.count()
        };
        assert_eq!(snapshots_in(10), 10);
        assert_eq!(snapshots_in(120), 10);
    }
}
