//! Keeps the cluster version and the version of the stored schema in step.
//!
//! Invariants:
//! - Only the leader proposes a cluster version.
//! - The schema version follows the cluster version and is never ahead of it, so that an older
//!   server can still read the data.

use std::time::Duration;

use holdfast_api::etcdserverpb::InternalRaftRequest;
use holdfast_api::membershippb::{ClusterVersionSetRequest, DowngradeInfoSetRequest};

use holdfast_core::versions::{EtcdVersion, V3_5, V3_6};
use serde_json::json;
use tokio::time::{MissedTickBehavior, interval};

use super::apply_thread::Work;
use super::handle::Handle;
use crate::locks::read;
use crate::log::Logger;
use crate::peer::queries;

/// How often both are checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The first cluster version if a member's version is not known: upstream's members serve no
/// requests without one. It is raised when all members have answered.
const PROVISIONAL: EtcdVersion = EtcdVersion { major: 3, minor: 0 };

/// Runs until the member stops. A failed proposal is repeated at the next check.
pub(crate) async fn sync_versions(handle: Handle, logger: Logger) {
    let mut leader = handle.inner.view.watch_leader();
    let mut ticks = interval(CHECK_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut logged = None;
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            changed = leader.changed() => if changed.is_err() { return },
        }
        // After a crash, an entry with a higher version may be committed but not applied yet.
        // Deciding before it is applied would lower the cluster's version.
        if may_change(&handle) && matches!(handle.confirm_leadership().await, Ok(Some(_))) {
            update_cluster_version(&handle, &logger).await;
        }
        update_storage_version(&handle, &logger, &mut logged);
    }
}

/// The cluster version is never raised above this server's, so peers are seldom asked for theirs.
fn may_change(handle: &Handle) -> bool {
    let cluster = read(&handle.inner.cluster);
    cluster.version() < Some(V3_6) || cluster.downgrade().enabled
}

/// The versions of the other members' servers, if all of them answer.
async fn peer_versions(handle: &Handle) -> Option<Vec<EtcdVersion>> {
    let (cluster, mut asked) = (read(&handle.inner.cluster).clone(), Vec::new());
    for peer in cluster.members().filter(|member| member.id != handle.inner.member_id) {
        asked.push(queries::versions(handle.inner.peers.client(), &peer.peer_urls));
    }
    let answers = futures::future::try_join_all(asked).await.ok()?;
    Some(answers.into_iter().map(|(server, _)| server).collect())
}

/// The leader's part: sets the cluster version and ends a finished downgrade.
async fn update_cluster_version(handle: &Handle, logger: &Logger) {
    let Some(term) = handle.inner.view.leading_term() else { return };
    let peers = peer_versions(handle).await;
    let (from, next, is_downgraded) = {
        let cluster = read(&handle.inner.cluster);
        let from = cluster.version();
        // In a cluster of version 3.7, servers like this one count as 3.7 until a downgrade.
        let counted = |server: EtcdVersion| from.map_or(server, |version| version.max(server));
        match peers {
            None => (from, from.is_none().then_some(PROVISIONAL), false),
            Some(peers) => {
                let lowest = counted(peers.iter().copied().fold(V3_6, Ord::min));
                let highest = counted(peers.iter().copied().fold(V3_6, Ord::max));
                (from, cluster.next_version(lowest), cluster.is_downgraded(lowest, highest))
            }
        }
    };
    let request = if let Some(next) = next {
        log_version_change(logger, from, next);
        let set = ClusterVersionSetRequest { ver: next.to_string() };
        InternalRaftRequest { cluster_version_set: Some(set), ..Default::default() }
    } else if is_downgraded {
        let version = from.map(|version| version.to_string());
        logger.info("the cluster has been downgraded", &[("cluster-version", json!(version))]);
        let set = DowngradeInfoSetRequest::default();
        InternalRaftRequest { downgrade_info_set: Some(set), ..Default::default() }
    } else {
        return;
    };
    let _ = handle.propose_as_leader(term, request).await;
}

fn log_version_change(logger: &Logger, from: Option<EtcdVersion>, to: EtcdVersion) {
    match from {
        None => {
            let fields = [("cluster-version", json!(to.to_string()))];
            logger.info("setting up initial cluster version", &fields);
        }
        Some(from) => logger.info(
            "updating cluster version",
            &[("from", json!(from.to_string())), ("to", json!(to.to_string()))],
        ),
    }
}

/// Every member's part: updates the version of the stored schema. `logged` is the last version
/// written to the log.
fn update_storage_version(handle: &Handle, logger: &Logger, logged: &mut Option<EtcdVersion>) {
    let (version, downgrade) = {
        let cluster = read(&handle.inner.cluster);
        (cluster.version(), cluster.downgrade().target())
    };
    let Some(version) = version.filter(|version| *version >= V3_5) else { return };
    let stored: Option<EtcdVersion> = handle.storage_version().and_then(|text| text.parse().ok());
    if stored != Some(version) {
        // The apply thread may have to wait for a snapshot first; then the next check asks again.
        let _ = handle.inner.work.send(Work::StorageVersion(version));
        return;
    }
    if logged.replace(version) == Some(version) {
        return;
    }
    let text = version.to_string();
    logger.info(
        "the storage version equals the cluster version",
        &[("storage-version", json!(text))],
    );
    if let Some(target) = downgrade {
        let fields = [("target-version", json!(target.to_string()))];
        logger.info("The server is ready to downgrade", &fields);
    }
}
