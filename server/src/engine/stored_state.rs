//! Reads everything that a member keeps in memory from a database: its own at the start, or one
//! that the leader sent.

use std::path::Path;
use std::time::Duration;

use holdfast_api::etcdserverpb::RangeRequest;
use holdfast_bolt::{StoreError, StoreOptions};
use holdfast_core::alarm::Alarms;
use holdfast_core::auth::Auth;
use holdfast_core::backend::{Backend, View};
use holdfast_core::bootstrap::Obstacle;
use holdfast_core::buckets::{self, META, SmallBuckets};
use holdfast_core::lease::{LeaseConfig, Leases};
use holdfast_core::membership::{Cluster, ClusterConfig};
use holdfast_core::meta::{CONSISTENT_INDEX, STORAGE_VERSION};
use holdfast_core::mvcc::{Restored, Store};
use holdfast_core::v2store::V2Membership;
use holdfast_core::versions::{NEWEST_TAKEN_OVER, V3_6};
use holdfast_core::wal::WalMetadata;
use serde_json::json;

use super::database::Database;
use crate::config::Config;
use crate::log::Logger;

/// Address space reserved for mapping the database's file, so that it is seldom mapped again: as
/// upstream. It uses no memory.
const MAP_BYTES: u64 = 10 << 30;

const SALVAGE: &str = ". `holdfast salvage` shows what this directory can still give";

/// The content of a database.
pub(crate) struct StoredState {
    pub(crate) store: Store,
    /// The number of live keys.
    pub(crate) keys: i64,
    pub(crate) leases: Leases,
    pub(crate) auth: Auth,
    pub(crate) alarms: Alarms,
    pub(crate) cluster: Cluster,
    pub(crate) consistent_index: u64,
}

/// Opens a database's file, or creates it.
pub(super) fn open_database(config: &Config, path: &Path) -> Result<(Database, Backend), String> {
    let options = StoreOptions {
        initial_map_bytes: MAP_BYTES,
        no_sync: config.unsafe_no_fsync,
        ..StoreOptions::default()
    };
    let database = Database::open(path, options).map_err(|error| match error {
        StoreError::Read(_) => format!("{error}{SALVAGE}"),
        _ => error.to_string(),
    })?;
    let backend = Backend::new(Box::new(database.base())).map_err(to_text)?;
    Ok((database, backend))
}

impl StoredState {
    /// Reads a database and adds what a new one lacks. `replayed` has the members in the snapshot
    /// from which the log continues.
    pub(super) fn load(
        backend: &Backend,
        config: &Config,
        ids: WalMetadata,
        replayed: Option<&V2Membership>,
        logger: &Logger,
    ) -> Result<StoredState, String> {
        let (store, restored) =
            Store::open(backend.clone()).map_err(|error| format!("{error}{SALVAGE}"))?;
        logger.info(
            "restored the store",
            &[("records", json!(restored.records)), ("revision", json!(store.revision()))],
        );
        let small = small_buckets(&backend.latest())?;
        let cluster_config = ClusterConfig {
            local_id: ids.node_id,
            cluster_id: ids.cluster_id,
            server_version: NEWEST_TAKEN_OVER,
            max_learners: config.max_learners,
        };
        let (cluster, healed) = Cluster::load(cluster_config, &small, replayed).map_err(to_text)?;
        if !healed.is_empty() {
            logger.info("Syncing member in v3store", &[("promotions", json!(healed.len()))]);
        }
        let (auth, first) = Auth::restore(
            small.entries(buckets::AUTH),
            small.entries(buckets::AUTH_USERS),
            small.entries(buckets::AUTH_ROLES),
        )
        .map_err(to_text)?;
        // Upstream's members expect every bucket in a database that they are sent.
        buckets::ALL.into_iter().for_each(|name| backend.create_bucket(name));
        backend.change(healed.into_iter().chain(first));
        // A data directory of 3.5, or one being downgraded to 3.5, gets no schema version until the
        // cluster version is raised.
        if cluster.version().is_none() && small.get(META, STORAGE_VERSION).is_none() {
            backend.put(META, STORAGE_VERSION, V3_6.to_string().into_bytes().into());
        }
        backend.commit().map_err(to_text)?;
        let all = RangeRequest {
            key: vec![0],
            range_end: vec![0],
            count_only: true,
            ..Default::default()
        };
        let consistent_index =
            small.get(META, CONSISTENT_INDEX).and_then(|bytes| bytes.try_into().ok());
        Ok(StoredState {
            keys: store.handle().range(&all).map_err(to_text)?.count,
            store,
            leases: leases(config, &small, &restored, logger)?,
            auth,
            alarms: Alarms::restore(small.entries(buckets::ALARM).map(|(key, _)| key))
                .map_err(to_text)?,
            cluster,
            consistent_index: consistent_index.map_or(0, u64::from_be_bytes),
        })
    }
}

fn leases(
    config: &Config,
    small: &SmallBuckets,
    restored: &Restored,
    logger: &Logger,
) -> Result<Leases, String> {
    let lease_config = LeaseConfig {
        min_ttl_seconds: min_ttl(config.election),
        checkpoints: config.gates.enabled("LeaseCheckpoint"),
        ..LeaseConfig::default()
    };
    let mut leases =
        Leases::restore(lease_config, small.entries(buckets::LEASE)).map_err(to_text)?;
    let orphans = leases.restore_keys(restored.leased.iter().map(|(key, id)| (&**key, *id)));
    if orphans.count > 0 {
        logger.warn(
            "keys belong to leases that do not exist; these keys never expire",
            &[("keys", json!(orphans.count))],
        );
    }
    Ok(leases)
}

/// As upstream: one and a half election timeouts in whole seconds, rounded up.
fn min_ttl(election: Duration) -> i64 {
    let half_millis = election.as_millis().saturating_mul(3);
    i64::try_from(half_millis.div_ceil(2_000)).unwrap_or(i64::MAX)
}

/// All buckets except the records.
fn small_buckets(view: &View) -> Result<SmallBuckets, String> {
    let mut small = SmallBuckets::empty();
    for name in buckets::ALL.into_iter().filter(|name| *name != buckets::KEY) {
        for (key, value) in view.entries(name).map_err(to_text)? {
            small.put(name, &key, value);
        }
    }
    Ok(small)
}

/// Why the member does not start on its files.
pub(super) fn explain(obstacle: impl Into<Obstacle>) -> String {
    let obstacle = obstacle.into();
    format!("{obstacle}{}", if obstacle.is_damage() { SALVAGE } else { "" })
}

pub(super) fn to_text(error: impl std::fmt::Display) -> String {
    error.to_string()
}
