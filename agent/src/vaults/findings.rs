//! What a command reads from the findings in a vault, and adds to them.

use super::damage::{self, DamagedObject};
use crate::config::machine;
use holdfast_policies::health::{Observation, Verdict, assess};
use holdfast_restore::drill::Reports;
use holdfast_restore::evidence::{Evidence, inventory, of_record};
use holdfast_vault::chain::{Chain, ChainError};
use holdfast_vault::proto::{self, Status};
use holdfast_vault::{Vault, agents};
use std::collections::BTreeSet;

/// The snapshots that do not restore, by the findings in the vault and a second check.
pub async fn broken(vault: &mut Vault) -> Result<BTreeSet<u64>, ChainError> {
    Ok(examine(vault, &[]).await?.0.broken)
}

/// Checks the damage again that the vault records or that is `noted`. Gives the verdict after that,
/// and the new observations.
pub async fn examine(
    vault: &mut Vault,
    noted: &[DamagedObject],
) -> Result<(Verdict, Vec<Observation>), ChainError> {
    let now_ms = vault.access().clock().now_ms();
    let evidence = Evidence::read(vault.chain(), Reports::default()).await?;
    let mut all = evidence.observations(vault.chain(), now_ms);
    all.extend(noted.iter().map(DamagedObject::observation));
    let judge = |chain: &Chain, all: &[Observation]| {
        assess(all, &inventory(chain, all), damage::stamp(chain).time_ms)
    };
    let before = judge(vault.chain(), &all);
    let found = damage::examine(vault, &before, 0).await;
    all.extend(found.clone());
    Ok((judge(vault.chain(), &all), found))
}

/// Adds observations to the record in the vault that all commands of this machine share.
pub async fn record(chain: &Chain, found: Vec<Observation>) -> Result<(), ChainError> {
    let (agent, written_ms) = (machine::id("".as_ref()), damage::stamp(chain).time_ms);
    let records = agents::read(chain.access()).await?;
    let own = records.iter().filter(|record| record.agent == agent);
    let mut all = Vec::from_iter(own.flat_map(|record| of_record(record, written_ms)));
    all.retain(|old| old.agent == 0 && found.iter().all(|new| !new.is_same_check(old)));
    let observations =
        found.iter().chain(&all).map(|seen| proto::Observation::of(seen, 0)).collect();
    let record =
        Status { agent, written_ms, host: machine::host(), observations, ..Status::default() };
    agents::write(chain.access(), &record).await
}
