//! What `holdfast vault copy --heal` says of the healed store. The copy itself knows only the
//! objects that its source has.

use crate::cli::{intervals, replicas};
use holdfast_agent::vaults::VaultPlace;
use holdfast_policies::outcome::{Caveat, Kind};
use holdfast_vault::Vault;
use holdfast_vault::log::{Log, Obstacle};
use holdfast_vault::restorable::{Restorable, Scope};
use holdfast_vault::store::Condition;
use std::collections::BTreeSet;

/// Prints what the healed store restores, and the damage that remains, which it also returns.
/// `named`: the damaged objects that were printed already.
pub(super) async fn print(source: &Vault, healed: &VaultPlace, named: &[String]) -> Vec<Caveat> {
    let remaining = remaining_damage(source, healed, named).await.unwrap_or_else(|error| {
        BTreeSet::from([format!("cannot tell what it restores: {}", crate::cli::describe(&error))])
    });
    for reason in &remaining {
        outln!("NOT HEALED in {}: {reason}", healed.address);
    }
    if !remaining.is_empty() {
        outln!("Try another copy, or take a new backup; `holdfast vault check` says more");
    }
    remaining.iter().map(|reason| Caveat::new(Kind::DamageRemains, reason)).collect()
}

async fn remaining_damage(
    source: &Vault,
    healed: &VaultPlace,
    named: &[String],
) -> anyhow::Result<BTreeSet<String>> {
    let vault = replicas::open(source, healed).await?;
    let chain = vault.chain();
    let found = Restorable::with_listing(chain, Scope::All, Log::list(chain)).await?;
    let restorable = found.intervals();
    for line in intervals::lines(&restorable) {
        outln!("Restorable: {line}");
    }
    let mut remaining = BTreeSet::from_iter(chain.gaps().iter().map(ToString::to_string));
    remaining.extend(chain.lost_head().await.map(|gap| gap.to_string()));
    remaining.extend(found.broken.values().cloned());
    let faults = chain.damage().faults();
    remaining.extend(faults.values().filter_map(Condition::fault).map(str::to_owned));
    let newest = found.newest.and_then(|span| span.route.obstacle);
    for obstacle in restorable.into_iter().filter_map(|interval| interval.obstacle).chain(newest) {
        if let Obstacle::Lost(reason) = obstacle {
            remaining.insert(reason);
        }
    }
    remaining.retain(|reason| !named.iter().any(|name| reason.contains(name)));
    Ok(remaining)
}
