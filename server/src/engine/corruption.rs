//! Corruption checks: the members compare their HashKV at a start, periodically, and after
//! compactions. A single member still reads all its records, and so finds unreadable ones.
//!
//! Invariants:
//! - Hashes are compared only if they cover the same revisions.
//! - A difference raises the CORRUPT alarm, which blocks nearly all requests until an operator
//!   acts. It names the members that differ from the majority, or id 0 if there is no majority.
//! - A member that differs from its peers at its start does not start.

use std::sync::RwLock;
use std::time::Duration;

use holdfast_api::etcdserverpb::AlarmType;
use holdfast_core::ids::hex;
use holdfast_core::membership::{Cluster, Member};
use holdfast_core::mvcc::{self, KvHash};
use serde_json::json;
use tokio::time::sleep;
use tonic::Status;

use super::handle::Handle;
use super::machine::status;
use crate::grpc::Refusal;
use crate::locks::read;
use crate::log::Logger;
use crate::peer::PeerClient;
use crate::peer::queries::{self, PeerHash};

/// The hashes of all members at one revision.
struct Comparison {
    own_id: u64,
    own: KvHash,
    /// The peers that answered.
    answers: Vec<(u64, PeerHash)>,
    members: usize,
}

impl Comparison {
    /// Asks all peers at once.
    async fn ask(
        own: KvHash,
        cluster: &RwLock<Cluster>,
        client: &PeerClient,
        logger: &Logger,
    ) -> Comparison {
        let cluster = read(cluster).clone();
        let (own_id, cluster_id) = (cluster.local_id(), cluster.id());
        let peers: Vec<Member> = cluster.members().filter(|it| it.id != own_id).cloned().collect();
        let members = peers.len() + 1;
        let ask = |peer: Member| async move {
            let answer = queries::hashkv(client, &peer.peer_urls, cluster_id, own.revision).await;
            if let Err(error) = &answer {
                let fields =
                    [("remote-peer-id", json!(hex(peer.id))), ("error", json!(error.to_string()))];
                logger.warn("cannot compare the hash with a peer's", &fields);
            }
            Some((peer.id, answer.ok()?))
        };
        let answers = futures::future::join_all(peers.into_iter().map(ask)).await;
        Comparison { own_id, own, answers: answers.into_iter().flatten().collect(), members }
    }

    /// The members whose hashes cover the same revisions as this member's, itself included.
    fn comparable(&self) -> Vec<(u64, u32)> {
        let same =
            self.answers.iter().filter(|(_, it)| it.compact_revision == self.own.compact_revision);
        same.map(|(id, it)| (*id, it.hash)).chain([(self.own_id, self.own.hash)]).collect()
    }

    /// The ids to raise the alarm for.
    fn corrupt_members(&self) -> Vec<u64> {
        let hashes = self.comparable();
        let count = |hash: u32| hashes.iter().filter(|it| it.1 == hash).count();
        match hashes.iter().find(|it| count(it.1) > self.members / 2 || count(it.1) == hashes.len())
        {
            Some((_, right)) => hashes.iter().filter(|it| it.1 != *right).map(|it| it.0).collect(),
            None => vec![0],
        }
    }

    fn log_mismatch(&self, logger: &Logger) {
        let hashes: serde_json::Map<_, _> =
            self.comparable().into_iter().map(|(id, hash)| (hex(id), json!(hash))).collect();
        let fields = [
            ("revision", json!(self.own.revision)),
            ("compact-revision", json!(self.own.compact_revision)),
            ("hashes", json!(hashes)),
        ];
        logger.error("found hash mismatch", &fields);
    }

    async fn raise_alarms(
        &self,
        corrupt: Vec<u64>,
        handle: &Handle,
        logger: &Logger,
    ) -> Result<(), Status> {
        if !corrupt.is_empty() {
            self.log_mismatch(logger);
        }
        for id in corrupt {
            handle.raise_alarm(AlarmType::Corrupt, id).await?;
        }
        Ok(())
    }
}

/// HashKV at a revision, computed on a thread that may block.
pub(super) async fn hash(store: &mvcc::Handle, revision: i64) -> Result<KvHash, Status> {
    let store = store.clone();
    let hashed = tokio::task::spawn_blocking(move || store.hashkv(revision)).await;
    hashed.map_err(|_| Refusal::Stopped)?.map_err(status)
}

/// Whether a peer has other records at the newest revision that both have; `None` if the hashes
/// cannot be compared.
pub(super) async fn differs_from(handle: &Handle, peer: &Member) -> Option<bool> {
    let inner = &handle.inner;
    let ask = |revision| {
        queries::hashkv(inner.peers.client(), &peer.peer_urls, inner.cluster_id, revision)
    };
    let revision = ask(0).await.ok()?.header.revision.min(inner.store.revision()).max(1);
    let (own, theirs) = (hash(&inner.store, revision).await.ok()?, ask(revision).await.ok()?);
    (own.compact_revision == theirs.compact_revision).then_some(own.hash != theirs.hash)
}

/// The check of a member that restarts, with the feature gate `InitialCorruptCheck`.
///
/// # Errors
/// Records that cannot be read or that differ from the peers', as one sentence.
pub(crate) async fn check_at_start(
    store: mvcc::Handle,
    cluster: &RwLock<Cluster>,
    client: &PeerClient,
    timeout: Duration,
    logger: &Logger,
) -> Result<(), String> {
    let own_id = read(cluster).local_id();
    let id = ("local-member-id", json!(hex(own_id)));
    logger.info(
        "starting initial corruption check",
        &[id.clone(), ("timeout", json!(format!("{timeout:?}")))],
    );
    let own = hash(&store, 0).await.map_err(|error| {
        logger.error("checkInitialHashKV failed", &[("error", json!(error.message()))]);
        format!(
            "{own_id:x} failed to fetch hash ({}); restore this member from a backup",
            error.message()
        )
    })?;
    let comparison = Comparison::ask(own, cluster, client, logger).await;
    let corrupt = comparison.corrupt_members();
    if !corrupt.is_empty() {
        comparison.log_mismatch(logger);
    }
    if corrupt.contains(&own_id) || corrupt.contains(&0) {
        return Err(format!(
            "{own_id:x} found data inconsistency with peers; remove this member and add it again with an empty data directory"
        ));
    }
    logger.info("initial corruption checking passed; no corruption", &[id]);
    Ok(())
}

/// The leader compares all records every `--corrupt-check-time`.
pub(crate) async fn check_periodically(handle: Handle, every: Duration, logger: Logger) {
    let fields = [
        ("local-member-id", json!(hex(handle.inner.member_id))),
        ("interval", json!(format!("{every:?}"))),
    ];
    logger.info("enabled corruption checking", &fields);
    loop {
        sleep(every).await;
        if handle.inner.view.leads()
            && let Err(why) = check_now(&handle, &logger).await
        {
            logger.warn("failed to check hash KV", &[("error", json!(why.message()))]);
        }
    }
}

async fn check_now(handle: &Handle, logger: &Logger) -> Result<(), Status> {
    let inner = &handle.inner;
    let first = hash(&inner.store, 0).await?;
    let comparison = Comparison::ask(first, &inner.cluster, inner.peers.client(), logger).await;
    let mut corrupt = comparison.corrupt_members();
    // After this, no correct member can have been ahead when it answered.
    handle.wait_until_current().await?;
    let now = (inner.store.revision(), inner.store.compacted());
    let ahead = comparison
        .answers
        .iter()
        .filter(|(_, it)| it.header.revision > now.0 || it.compact_revision > now.1);
    corrupt.extend(ahead.map(|(id, _)| *id));
    if comparison.answers.is_empty() && differ(&first, &hash(&inner.store, 0).await?) {
        corrupt.push(inner.member_id);
    }
    comparison.raise_alarms(corrupt, handle, logger).await?;
    logger.info(
        "finished peer corruption check",
        &[("number-of-peers-checked", json!(comparison.answers.len()))],
    );
    Ok(())
}

/// Whether two hashes over the same records differ.
fn differ(first: &KvHash, second: &KvHash) -> bool {
    first.hash != second.hash
        && first.revision == second.revision
        && first.compact_revision == second.compact_revision
}

/// The leader compares the hashes that compactions have computed, every
/// `--compact-hash-check-time`. The newest one that all members have stands for the older ones.
pub(crate) async fn check_compactions(handle: Handle, every: Duration, logger: Logger) {
    let inner = &handle.inner;
    let fields = [
        ("local-member-id", json!(hex(inner.member_id))),
        ("timeout", json!(format!("{:?}", inner.limits.request_timeout))),
    ];
    let mut agreed_revision = -1;
    loop {
        sleep(every).await;
        if !inner.view.leads() {
            continue;
        }
        logger.info("starting compact hash check", &fields);
        let (mut hashes, mut checked) = (inner.store.compaction_hashes(), 0);
        while let Some(own) = hashes.pop().filter(|it| it.revision > agreed_revision) {
            checked += 1;
            let comparison =
                Comparison::ask(own, &inner.cluster, inner.peers.client(), &logger).await;
            let corrupt = comparison.corrupt_members();
            if !corrupt.is_empty() {
                // If this fails, the next check finds the same.
                let _ = comparison.raise_alarms(corrupt, &handle, &logger).await;
                break;
            }
            if comparison.members > 1 && comparison.comparable().len() == comparison.members {
                agreed_revision = own.revision;
            }
        }
        logger.info(
            "finished compaction hash check",
            &[("number-of-hashes-checked", json!(checked))],
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: KvHash = KvHash { hash: 7, revision: 5, compact_revision: 3 };

    #[test]
    fn different_hashes_of_the_same_records_are_detected() {
        assert!(!differ(&OWN, &OWN));
        assert!(differ(&OWN, &KvHash { hash: 2, ..OWN }));
        for later in [KvHash { revision: 6, ..OWN }, KvHash { compact_revision: 4, ..OWN }] {
            assert!(!differ(&OWN, &KvHash { hash: 2, ..later }), "the records differ");
        }
    }

    #[test]
    fn members_outside_the_majority_are_corrupt() {
        let corrupt = |peers: &[(u32, i64)]| {
            let hashes = peers.iter().map(|&(hash, compact_revision)| PeerHash {
                hash,
                compact_revision,
                ..PeerHash::default()
            });
            Comparison { own_id: 1, own: OWN, answers: (2..).zip(hashes).collect(), members: 3 }
                .corrupt_members()
        };
        assert!(corrupt(&[]).is_empty());
        assert!(corrupt(&[(7, 3), (8, 4)]).is_empty(), "3 has compacted further");
        assert_eq!(corrupt(&[(7, 3), (8, 3)]), [3]);
        assert_eq!(corrupt(&[(8, 3), (8, 3)]), [1]);
        assert_eq!(corrupt(&[(8, 3), (9, 3)]), [0]);
        assert_eq!(corrupt(&[(8, 3)]), [0]);
    }
}
