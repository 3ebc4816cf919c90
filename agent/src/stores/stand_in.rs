//! Decides whether an agent on standby copies to one of its replicas.
//!
//! Usually the log's writer copies to it, unless the writer's configuration lacks the replica, or
//! the address is a path that leads to another disk on the writer's machine. Each new writer makes
//! a commit, so the standby decides again after each commit.

use crate::context::Context;
use crate::log::{LogLink, Role};
use crate::vaults::VaultPlace;
use holdfast_vault::StoreError;
use holdfast_vault::access::Access;
use std::cell::Cell;
use tokio::sync::Notify;

/// The decision for one replica.
#[derive(Default)]
pub(super) struct StandIn {
    is_needed: Cell<bool>,
    /// Asks for the next copy.
    pub(super) due: Notify,
}

/// The commits that a standby knows of.
#[derive(Default)]
struct Commits {
    newest: u64,
    /// The newest commit for which the standby has decided.
    decided: u64,
}

impl StandIn {
    /// Whether this agent keeps the replica, although it is on standby.
    pub(super) fn is_needed(&self) -> bool {
        self.is_needed.get()
    }

    /// Decides for the replica with this index. Never ends.
    pub(super) async fn watch(&self, context: &Context, link: &LogLink, index: usize) {
        let Some(log) = context.config.revision_log else { return std::future::pending().await };
        let mut commits = Commits::default();
        loop {
            commits.newest =
                commits.newest.max(context.vault.witness().map_or(0, |seen| seen.number));
            // The heartbeat is at most a third of the age at which the log counts as overdue.
            tokio::time::sleep(log.heartbeat()).await;
            let Some(access) = context.vault.access().filter(|_| link.role() == Role::Standby)
            else {
                self.is_needed.set(false);
                continue;
            };
            if let Err(error) = self.decide(context, &access, index, &mut commits).await {
                tracing::debug!(%error, "Cannot find out whether the log's writer keeps a replica.");
            }
            if self.is_needed() {
                self.due.notify_one();
            }
        }
    }

    async fn decide(
        &self,
        context: &Context,
        access: &Access,
        index: usize,
        commits: &mut Commits,
    ) -> Result<(), StoreError> {
        let config = &context.config.vault;
        let era = context.vault.witness().map_or(0, |seen| seen.era);
        let name = |number| access.names().commit(era, number);
        let earlier = commits.newest;
        while access.store().exists(&name(commits.newest + 1)).await? {
            commits.newest += 1;
        }
        // The writer gets time to copy a commit, unless this agent's own copy would come first.
        let commit = if self.is_needed() { commits.newest } else { earlier };
        if commit <= commits.decided {
            return Ok(());
        }
        let Ok(vault) = VaultPlace::keyless(config, &context.env) else { return Ok(()) };
        let replica = vault.replicas(config)?.swap_remove(index);
        let address = replica.address.to_string();
        let nodes = context.read_nodes(access).await?;
        let mut writers = nodes.present.iter().map(|node| &node.settings).filter(|own| own.has_log);
        let last = context.shared.lock().state.replicas.get(&config.replicas[index]).copied();
        let is_needed = writers.any(|settings| !settings.replicas.contains(&address))
            || self.is_needed() && last.is_some_and(|last| last.mark.commit >= commit)
            || replica.is_unused_folder()
            || !replica.store(false)?.exists(&name(commit)).await?;
        if is_needed && !self.is_needed() {
            tracing::info!(address, "The log's writer may not keep this replica; copying to it.");
        }
        self.is_needed.set(is_needed);
        commits.decided = commit;
        Ok(())
    }
}
