//! The first commit of a cluster's chain: its index key, tag key and timeline.

use super::{VaultError, create_or_read};
use crate::chain::Chain;
use crate::chain::access::Access;
use crate::data::vault::Vault;
use crate::format::keys::IndexKey;
use crate::format::{ClusterId, StoreId, TagKey, TimelineId};
use crate::proto::action::Kind;
use crate::proto::{Action, Commit, StoreRef, Timeline, VaultIdentity};
use std::sync::Arc;

/// Creates the chain of a cluster and opens it. `fallback_of`: the cluster that a fallback chain
/// stands in for.
pub(crate) async fn begin_chain(
    access: Access,
    root: VaultIdentity,
    fallback_of: Option<ClusterId>,
    (name, packs_log): (&str, bool),
) -> Result<Vault, VaultError> {
    first_commit(&access, &root, fallback_of, (name, packs_log)).await?;
    Ok(Vault::from_chain(Chain::load(Arc::new(access)).await?, root))
}

/// Creates the index key and the first commit.
async fn first_commit(
    access: &Access,
    root: &VaultIdentity,
    fallback_of: Option<ClusterId>,
    (name, packs_log): (&str, bool),
) -> Result<(), VaultError> {
    let index = IndexKey::random(&mut **access.entropy());
    let key = access.store_key(index.sealing_key()).await?;
    access.add_key(index.sealing_key().clone());
    let attempt = access.random_object_id();
    let (tag_key, timeline, store) = {
        let mut entropy = access.entropy();
        let entropy = &mut **entropy;
        (TagKey::random(entropy), TimelineId::random(entropy), StoreId::random(entropy))
    };
    let init = Action { kind: Kind::Init.into(), snapshot: 0, reason: String::new() };
    let commit = Commit {
        number: 1,
        identity: Some(root.clone()),
        cluster_id: access.cluster().to_bytes(),
        tag_key: tag_key.to_bytes(),
        writer_id: access.writer().to_bytes(),
        attempt_id: attempt.to_bytes(),
        epoch: crate::chain::rules::FIRST_EPOCH,
        timeline: Some(Timeline {
            timeline_id: timeline.to_bytes(),
            since_number: 1,
            ..Timeline::default()
        }),
        time_ms: access.clock().now_ms(),
        floor: 1,
        actions: vec![init],
        sealing_keys: vec![key],
        stores: vec![StoreRef {
            store_id: store.to_bytes(),
            name: "authority".to_owned(),
            authority: true,
        }],
        recovery_public: recovery_public(access),
        cluster_name: name.to_owned(),
        packs_log,
        fallback_of: fallback_of.map(|cluster| cluster.to_bytes()).unwrap_or_default(),
        ..Commit::default()
    };
    let bytes = access.seal_commit(&commit)?;
    let name = access.names().commit(0, 1);
    if create_or_read(access.store(), &name, bytes.clone()).await? != bytes {
        // Another run of `init` has won. No commit names this run's index key, so it does not
        // count.
        return Err(VaultError::Exists { address: access.store().address().to_owned() });
    }
    Ok(())
}

fn recovery_public(access: &Access) -> bytes::Bytes {
    let recipient = access.recipient();
    recipient.map(|key| key.as_bytes().to_vec().into()).unwrap_or_default()
}
