//! Periodic work: publishes the member's name, compacts automatically, removes old files.
//!
//! Invariants:
//! - A failed proposal is repeated at its next regular time.
//! - Nothing here stops the member.

use std::time::Duration;

use holdfast_api::etcdserverpb::{CompactionRequest, InternalRaftRequest};
use holdfast_api::membershippb::{Attributes, ClusterMemberAttrSetRequest};
use holdfast_core::auth::Identity;
use holdfast_core::membership::Connections;
use holdfast_core::mvcc::AutoCompaction;
use serde_json::json;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until, timeout};

use super::handle::Handle;
use super::raft_thread::Input;
use super::rejoining;
use crate::config::Config;
use crate::grpc::Refusal;
use crate::locks::read;
use crate::log::Logger;

/// How often old files are deleted: as upstream.
const PURGE_INTERVAL: Duration = Duration::from_secs(30);
/// Pause before publishing is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Publishes the member's name and client URLs, and tries until it succeeds. Then the member is
/// ready.
pub(crate) async fn publish(handle: &Handle, config: &Config, logger: &Logger) {
    let attributes = Attributes {
        name: config.name.clone(),
        client_urls: config.advertise_client_urls.iter().map(ToString::to_string).collect(),
    };
    let set = ClusterMemberAttrSetRequest {
        member_id: handle.inner.member_id,
        member_attributes: Some(attributes),
    };
    let mut leader = handle.inner.view.watch_leader();
    loop {
        let request = InternalRaftRequest {
            cluster_member_attr_set: Some(set.clone()),
            ..InternalRaftRequest::default()
        };
        // A leader that is replaced may lose the request; publishing twice does no harm.
        let replaced = async {
            let first = leader.wait_for(|id| *id != 0).await.map_or(0, |id| *id);
            let _ = leader.wait_for(|id| *id != first).await;
        };
        let proposing = async {
            let checked = handle.inner.peers.admission().wait_until_open();
            timeout(handle.inner.limits.request_timeout, checked)
                .await
                .map_err(|_| Refusal::Timeout)?;
            handle.propose(&Identity::default(), request).await
        };
        let outcome = tokio::select! {
            outcome = proposing => outcome,
            () = replaced => continue,
            () = handle.inner.applied.skipped.notified() => continue,
        };
        match outcome {
            Ok(_) => {
                let id = format!("{:x}", handle.inner.member_id);
                logger.info(
                    "published local member to cluster through raft",
                    &[("local-member-id", json!(id))],
                );
                return;
            }
            Err(status) => {
                logger.warn(
                    "failed to publish local member to cluster through raft",
                    &[("error", json!(status.message()))],
                );
                if let Some(advice) = missing_quorum(handle) {
                    logger.warn(
                        &advice,
                        &[("data-dir", json!(config.data_dir.display().to_string()))],
                    );
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }
}

/// What to tell the operator if too few voters can be reached to elect a leader.
fn missing_quorum(handle: &Handle) -> Option<String> {
    if handle.inner.peers.admission().is_isolated() {
        return Some(rejoining::ADVICE.to_owned());
    }
    let cluster = read(&handle.inner.cluster);
    let missing: Vec<String> = cluster
        .voters()
        .filter(|member| {
            member.id != cluster.local_id() && !handle.inner.peers.is_active(member.id)
        })
        .map(|member| format!("{} at {}", member.name, member.peer_urls.join(",")))
        .collect();
    if missing.is_empty() || 2 * missing.len() < cluster.voters().count() {
        return None;
    }
    Some(format!(
        "waiting for a leader, but too many voting members cannot be reached ({}). Start them. If \
         they are lost for good, start this server once with --force-new-cluster to continue with \
         its data as a single-member cluster",
        missing.join("; ")
    ))
}

/// Deletes WAL segments and .snap files above the configured numbers. The first time is right at
/// start, for the files of earlier runs.
pub(crate) async fn purge_old_files(handle: Handle) {
    let mut ticks = interval(PURGE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        if handle.inner.raft.send(Input::Purge).is_err() {
            return;
        }
    }
}

/// Compacts according to `--auto-compaction-mode` and `--auto-compaction-retention`.
pub(crate) async fn auto_compact(handle: Handle, mut policy: AutoCompaction, logger: Logger) {
    let began = Instant::now();
    loop {
        sleep_until(began + policy.next()).await;
        let (now, revision) = (began.elapsed(), handle.inner.store.revision());
        let paused = !handle.inner.view.leads();
        let Some(at) = policy.decide(now, revision, paused) else { continue };
        let root = read(&handle.inner.shared.auth).server_identity();
        let request = InternalRaftRequest {
            compaction: Some(CompactionRequest { revision: at, physical: false }),
            ..InternalRaftRequest::default()
        };
        let fields = [("revision", json!(at))];
        match handle.propose(&root, request).await {
            Ok(_) => {
                logger.info("completed auto compaction", &fields);
                policy.compacted(began.elapsed(), at);
            }
            Err(status) if status.code() == tonic::Code::OutOfRange => {
                policy.compacted(began.elapsed(), at);
            }
            Err(status) => logger.warn(
                "auto compaction failed; will retry later",
                &[("revision", json!(at)), ("error", json!(status.message()))],
            ),
        }
    }
}
