//! Keeps a daemon's record in the vault, and notices the replicas that other nodes have given up.

use crate::context::{Context, RENEWAL_MS, Tenure};
use crate::log::{LogLink, Role};
use crate::report::shared::CurrentState;
use holdfast_policies::health::Observation;
use holdfast_restore::evidence::Evidence;
use holdfast_vault::StoreError;
use holdfast_vault::chain::Chain;
use std::collections::BTreeSet;
use std::time::Duration;

/// The time between two looks at the wall clock, which can jump. A look costs no request.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The time between two looks until the record is written for the first time.
const FIRST_LOOK_EVERY: Duration = Duration::from_millis(100);
/// The time limit for writing when the daemon stops.
const LAST_WRITE_LIMIT: Duration = Duration::from_secs(2);

/// Renews this node's record in the vault. Never ends.
pub(crate) async fn keep(context: &Context, link: &LogLink) {
    loop {
        if belongs_to_vault(context, link)
            && let Err(error) = context.record_node(Tenure::Running).await
        {
            // The next backup makes this a warning.
            tracing::warn!(%error, "Cannot record this node's policy in the vault.");
            tokio::time::sleep(context.config.timings.findings_poll).await;
        }
        let is_starting = {
            let current = context.shared.lock();
            current.nodes.written.is_none() && !current.has_looked
        };
        tokio::time::sleep(if is_starting { FIRST_LOOK_EVERY } else { LOOK_EVERY }).await;
    }
}

/// Whether this agent's cluster is the vault's. No other agent may leave its policy there.
fn belongs_to_vault(context: &Context, link: &LogLink) -> bool {
    let has_backed_up = context.shared.lock().state.last_backup_ms > 0;
    link.role() != Role::Undecided || has_backed_up && !link.is_outsider()
}

/// Tells the other nodes that this daemon no longer keeps its replicas.
pub(crate) async fn leave(context: &Context) {
    if !context.config.vault.replicas.is_empty() && context.shared.lock().nodes.written.is_some() {
        // If this write fails, the record's lease runs out instead.
        let _ = tokio::time::timeout(LAST_WRITE_LIMIT, context.record_node(Tenure::Stopping)).await;
    }
}

/// Reads the nodes' records again if they may have changed, and always while they disagree on the
/// replicas.
pub(crate) async fn refresh(
    context: &Context,
    chain: &Chain,
    evidence: &Evidence,
) -> Result<(), StoreError> {
    let writer = evidence.status.iter().map(|status| status.agent);
    let agents = BTreeSet::from_iter(evidence.records.iter().map(|one| one.agent).chain(writer));
    let occasion = (chain.head().number, agents);
    let is_known = {
        let known = &context.shared.lock().nodes;
        known.occasion == occasion
            && known.read.as_ref().is_some_and(|nodes| {
                (0..RENEWAL_MS).contains(&context.env.clock.now_ms().saturating_sub(nodes.read_ms))
                    && !nodes.disagree_on_replicas()
            })
    };
    if !is_known {
        context.read_nodes(chain.access()).await?;
        context.shared.lock().nodes.occasion = occasion;
    }
    Ok(())
}

/// The replicas of other nodes that nobody keeps current. This agent has alarms for its own.
pub(crate) fn neglected_replicas(current: &CurrentState, chain: &Chain) -> Vec<Observation> {
    let Some(mut nodes) = current.nodes.read.clone() else { return Vec::new() };
    for own in nodes.present.iter_mut().filter(|node| node.id == current.state.agent_id) {
        own.lease_ms = i64::MAX;
    }
    nodes.neglected_replicas(chain, current.seen.evidence.status.as_ref())
}
