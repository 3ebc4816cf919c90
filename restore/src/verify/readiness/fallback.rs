//! The fallback chains about which a recovery would ask. The store tells that without any agent.

use holdfast_vault::chain::Chain;
use holdfast_vault::fallback::superseded::{are_superseded, marked_fallbacks};

/// Names one chain without a valid mark, and counts the others.
#[holdfast_vault::boxed]
pub(super) async fn problem(own: &Chain) -> Option<String> {
    let chains = match marked_fallbacks(own.access().store(), own.access().cluster()).await {
        Ok(chains) => chains,
        Err(error) => return Some(format!("cannot look for fallback chains: {error}")),
    };
    let superseded = are_superseded(&chains, own, own.head().number).await;
    let mut unmarked = (chains.iter().zip(superseded)).filter(|(_, is_superseded)| !is_superseded);
    let (chain, _) = unmarked.next()?;
    let others = match unmarked.count() {
        0 => String::new(),
        others => format!(" and {others} more"),
    };
    Some(format!(
        "a recovery would stop to ask about fallback chain {}{others}: no agent has confirmed that \
         the cluster continues it. `holdfast backup` compares them, and names the next step",
        chain.fallback.cluster
    ))
}
