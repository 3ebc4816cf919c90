//! What a vault says beside one drill: the earlier drills, and the times that can be restored.

use super::Reports;
use crate::verify::evidence::{Evidence, inventory};
use holdfast_policies::health::{Check, Inventory, Observation, Subject};
use holdfast_vault::hidden::LogSearch;
use holdfast_vault::proto::{CatalogueEntry, Report};
use holdfast_vault::restorable::{Restorable, Scope};
use holdfast_vault::vault::Vault;

/// The surroundings of a drill, for its page.
#[derive(Debug, Clone, Default)]
pub struct History {
    /// Where the backup is.
    pub source: String,
    /// The cluster's id in the vault, after its name if it has one.
    pub cluster: String,
    /// The recent reports.
    pub drills: Vec<Report>,
    /// The time of each snapshot.
    pub snapshots: Vec<SnapshotTime>,
    /// The first and the last time of each stretch in which the log gives every moment.
    pub logged: Vec<(i64, i64)>,
    /// What hides a newer state, or why the times are unknown.
    pub problem: Option<String>,
    /// What agents and drills have observed.
    pub observations: Vec<Observation>,
    /// The subjects of those observations.
    pub inventory: Inventory,
}

/// A snapshot on the axis of time.
#[derive(Debug, Clone, Copy)]
pub struct SnapshotTime {
    /// Its number.
    pub number: u64,
    /// When it was taken.
    pub taken_ms: i64,
    /// Whether it needs an object that is lost.
    pub is_broken: bool,
}

impl History {
    /// Lists the store and reads the reports.
    #[holdfast_vault::boxed]
    pub async fn read(vault: &Vault) -> History {
        let source = vault.store().address().to_string();
        let (chain, now_ms) = (vault.chain(), vault.access().clock().now_ms());
        let evidence = Evidence::read(chain, Reports::default()).await;
        let mut observations = match &evidence {
            Ok(evidence) => evidence.observations(chain, now_ms),
            Err(error) => {
                vec![Observation::unknown(Check::Stores, Subject::Cluster, error.to_string())]
            }
        };
        let (hidden, lost) = futures::join!(chain.hidden(LogSearch::Missing), chain.lost_head());
        let gaps = chain.gaps().iter().chain(&lost).map(ToString::to_string);
        let texts = gaps.chain(hidden.iter().flatten().map(ToString::to_string));
        observations
            .extend(texts.map(|text| Observation::failed(Check::Stores, Subject::Cluster, text)));
        let known = History {
            inventory: inventory(chain, &observations),
            observations,
            source,
            cluster: match (vault.cluster_name(), vault.access().cluster()) {
                ("", id) => id.to_string(),
                (name, id) => format!("{name} ({id})"),
            },
            drills: evidence.iter().flat_map(|read| read.reports.iter().cloned()).collect(),
            ..History::default()
        };
        let found = match Restorable::of(vault.chain(), Scope::All).await {
            Ok(found) => found,
            Err(error) => return History { problem: Some(error.to_string()), ..known },
        };
        let time = |entry: &CatalogueEntry| SnapshotTime {
            number: entry.number,
            taken_ms: entry.moment_ms(),
            is_broken: found.broken.contains_key(&entry.number),
        };
        let snapshots = vault.chain().catalogue().entries().map(time).collect();
        let logged = found.logged_times();
        History { snapshots, logged, problem: found.problem, ..known }
    }
}

/// Reads the recent reports. A report that cannot be read is skipped.
pub async fn stored_reports(vault: &Vault) -> Vec<Report> {
    Reports::default().update(vault.chain()).await.unwrap_or_default().iter().cloned().collect()
}
