//! The fallback chains about which a recovery would ask. The store tells that without any agent.

use futures::{StreamExt, stream};
use holdfast_vault::chain::Chain;
use holdfast_vault::relief::superseded::{CHAINS_AT_ONCE, MarkedRelief, marked_reliefs};

/// Names one chain without a valid mark, and counts the others.
#[holdfast_vault::boxed]
pub(super) async fn problem(own: &Chain) -> Option<String> {
    let chains = match marked_reliefs(own.access().store(), own.access().cluster()).await {
        Ok(chains) => chains,
        Err(error) => return Some(format!("cannot look for fallback chains: {error}")),
    };
    let checked = stream::iter(chains).map(|chain| async move {
        let is_settled = chain.is_empty() || chain.is_superseded(own, own.head().number).await;
        (!is_settled).then_some(chain)
    });
    let unmarked: Vec<MarkedRelief> =
        checked.buffered(CHAINS_AT_ONCE).flat_map(stream::iter).collect().await;
    let chain = unmarked.iter().max_by_key(|chain| chain.has_differed)?;
    let others = match unmarked.len() - 1 {
        0 => String::new(),
        others => format!(" and {others} more"),
    };
    let reason = if chain.has_differed {
        "an agent has found that the cluster may lack writes of it"
    } else {
        "no agent has confirmed that the cluster continues it"
    };
    Some(format!(
        "a recovery would stop to ask about fallback chain {}{others}: {reason}. `holdfast backup` \
         compares them, and names the next step",
        chain.relief.cluster
    ))
}
