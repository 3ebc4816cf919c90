//! The record of each node: `c/<cluster>/agents/policy-<id>`, sealed like the status.
//!
//! Only that node writes it. Its time in the store is the node's last contact. Earlier versions
//! neither read nor delete these names.
//!
//! A missing record would look like a node that is gone, and a prune would delete what only that
//! node keeps. So `policy2-<id>` has a second copy, which counts while the first is missing.

use super::{Node, Nodes, PRESENCE_MS, Settings, UnreadableNode};
use crate::chain::ChainError;
use crate::chain::access::{Access, AccessError};
use crate::data::agent_policy::AgentPolicy;
use crate::data::status::{STATUS_LIMIT_BYTES, open, put_or_add, seal_as_status};
use crate::proto::{NodePolicy, NodeReplica};
use crate::store::{Deletions, MAX_LISTED, ObjectInfo, Store, StoreError};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use holdfast_policies::duration::millis;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The most records that are read: twice what a new state directory every five minutes leaves in 14
/// days if nothing is ever deleted.
const MAX_NODES: usize = 8192;
/// Of the nodes with equal settings, only this many keep their record. Each pod of a CronJob is a
/// node of its own, and no cluster has this many real ones.
const MAX_EQUAL_NODES: usize = 16;

/// The records in a store.
#[derive(Default)]
struct Listing {
    /// The newest record of each present node, the latest first.
    current: Vec<(u64, ObjectInfo)>,
    /// The second copies of those, by node.
    spares: BTreeMap<u64, ObjectInfo>,
    /// The records of absent nodes, and those that a newer one replaces.
    obsolete: Vec<ObjectInfo>,
}

fn prefix(access: &Access) -> String {
    format!("{}/policy-", access.names().agents())
}

fn spare_prefix(access: &Access) -> String {
    format!("{}/policy2-", access.names().agents())
}

async fn list(access: &Access, store: &Store, now_ms: i64) -> Result<Listing, StoreError> {
    let mut objects = store.list_all(&access.names().agents(), MAX_LISTED).await?;
    // A bucket's clock has whole seconds. An added name follows the plain one, and counts down.
    objects.sort_by_key(|one| (Reverse((one.modified_ms, one.name.len())), one.name.clone()));
    let mut listing = Listing::default();
    let mut seen = BTreeSet::new();
    for (prefix, is_spare) in [(prefix(access), false), (spare_prefix(access), true)] {
        for object in &objects {
            let digits = object.name.strip_prefix(&prefix).and_then(|rest| rest.get(..16));
            let Some(id) = digits.and_then(|digits| u64::from_str_radix(digits, 16).ok()) else {
                continue;
            };
            if seen.insert(id) && now_ms.saturating_sub(object.modified_ms) <= PRESENCE_MS {
                listing.current.push((id, object.clone()));
            } else if is_spare && listing.current.iter().any(|(present, _)| *present == id) {
                listing.spares.insert(id, object.clone());
            } else {
                listing.obsolete.push(object.clone());
            }
        }
    }
    listing.current.sort_by_key(|(_, object)| Reverse(object.modified_ms));
    Ok(listing)
}

/// Reads the nodes that are present at `now_ms`. A prune compares that time with the store's clock.
///
/// # Errors
/// The store is away. A record that cannot be used is in [`Nodes::unreadable`].
#[crate::boxed]
pub async fn read(access: &Access, now_ms: i64) -> Result<Nodes, StoreError> {
    let mut nodes = Nodes { read_ms: now_ms, ..Nodes::default() };
    // A view of the past would list every version of the records.
    if access.store().past_ms().is_some() {
        return Ok(nodes);
    }
    let Listing { mut current, mut spares, obsolete } =
        list(access, access.store(), now_ms).await?;
    nodes.obsolete = obsolete;
    if let Some((id, object)) = current.get(MAX_NODES) {
        let reason = format!("{} is beyond the {MAX_NODES} records that are read", object.name);
        nodes.unreadable.push(UnreadableNode { id: *id, reason });
        current.truncate(MAX_NODES);
    }
    let reads = current.into_iter().map(|(id, object)| async move {
        let node = read_one(access, id, &object).await?;
        Ok::<_, StoreError>((id, object, node))
    });
    let mut reads = futures::stream::iter(Vec::from_iter(reads)).buffered(16);
    while let Some((id, object, node)) = reads.try_next().await? {
        match node {
            Record::Read(node) => nodes.add(*node, [object].into_iter().chain(spares.remove(&id))),
            Record::Deleted => {}
            Record::Unusable(error) => {
                let reason = format!("{} cannot be read ({error})", object.name);
                nodes.unreadable.push(UnreadableNode { id, reason });
            }
        }
    }
    Ok(nodes)
}

enum Record {
    Read(Box<Node>),
    /// A prune has deleted it since the listing.
    Deleted,
    Unusable(String),
}

async fn read_one(access: &Access, id: u64, object: &ObjectInfo) -> Result<Record, StoreError> {
    let opened = match access.store().get(&object.name, STATUS_LIMIT_BYTES).await {
        Ok(bytes) => open::<NodePolicy>(access, &bytes).await,
        Err(StoreError::NotFound { .. }) => return Ok(Record::Deleted),
        Err(error) => Err(error.into()),
    };
    let node = match opened {
        Err(AccessError::Store(error)) if error.is_temporary() => return Err(error),
        Err(error) => Err(error.to_string()),
        Ok(stored) if stored.node != id => Err("it is not the record of this node".to_owned()),
        Ok(stored) => Node::from_proto(stored, object.modified_ms),
    };
    Ok(node.map_or_else(Record::Unusable, |node| Record::Read(Box::new(node))))
}

/// Replaces the record of `node`.
///
/// # Errors
/// The store refuses, or the chain's index key is not open.
pub async fn write(access: &Access, node: &Node) -> Result<(), ChainError> {
    let bytes = seal_as_status(access, &node.to_proto())?;
    Ok(put(access, access.store(), node.id, bytes).await?)
}

async fn put(access: &Access, store: &Store, id: u64, bytes: Bytes) -> Result<(), StoreError> {
    let name = format!("{}{id:016x}", prefix(access));
    put_or_add(access, store, &name, &format!("{name}-"), bytes.clone()).await?;
    match store.put(&format!("{}{id:016x}", spare_prefix(access)), bytes).await {
        // Such a store loses no record either.
        Err(StoreError::Retained { .. }) => Ok(()),
        stored => stored,
    }
}

/// Gives `target` the records of the nodes that it does not know. For a store in which nodes may
/// have written newer ones.
///
/// # Errors
/// One of the stores fails.
#[crate::boxed]
pub async fn copy_missing(access: &Access, target: &Store) -> Result<(), StoreError> {
    let now_ms = access.clock().now_ms();
    let theirs = list(access, target, now_ms).await?;
    for (id, object) in list(access, access.store(), now_ms).await?.current.iter().take(MAX_NODES) {
        if theirs.current.iter().all(|(known, _)| known != id) {
            let bytes = access.store().get(&object.name, STATUS_LIMIT_BYTES).await?;
            put(access, target, *id, bytes).await?;
        }
    }
    Ok(())
}

/// Brings the records in a replica up to date, so that all policies hold after its promotion.
///
/// # Errors
/// One of the stores fails.
#[crate::boxed]
pub async fn copy(access: &Access, replica: &Store) -> Result<(), StoreError> {
    let now_ms = access.clock().now_ms();
    let own = list(access, access.store(), now_ms).await?;
    let mut theirs = list(access, replica, now_ms).await?;
    for (id, object) in own.current.iter().take(MAX_NODES) {
        let copied = theirs.current.iter().find(|(known, _)| known == id);
        if copied.is_none_or(|(_, copied)| copied.modified_ms <= object.modified_ms) {
            let bytes = access.store().get(&object.name, STATUS_LIMIT_BYTES).await?;
            put(access, replica, *id, bytes).await?;
        }
    }
    // A record that the vault lacks may be lost there, so only those beyond a limit go early.
    theirs.current.retain(|(id, _)| own.current.iter().all(|(known, _)| known != id));
    for (id, object) in theirs.current.into_iter().skip(MAX_EQUAL_NODES) {
        theirs.obsolete.extend([object].into_iter().chain(theirs.spares.remove(&id)));
    }
    match delete(replica, theirs.obsolete).await {
        Err(StoreError::Denied { .. }) => Ok(()),
        deleted => deleted,
    }
}

async fn delete(store: &Store, mut objects: Vec<ObjectInfo>) -> Result<(), StoreError> {
    objects.sort_by_key(|object| object.modified_ms);
    Deletions::default().delete_all(store, &objects).await.map(drop)
}

impl Nodes {
    /// Adds a node whose contact is older than that of all others.
    fn add(&mut self, node: Node, copies: impl IntoIterator<Item = ObjectInfo>) {
        let equal = self.present.iter().filter(|known| known.settings == node.settings);
        if equal.count() < MAX_EQUAL_NODES {
            self.present.push(node);
        } else {
            self.obsolete.extend(copies);
        }
    }

    /// Deletes the records that no reader needs. Call it only after a prune that the clocks have
    /// not stopped.
    pub async fn sweep(&self, access: &Access) {
        if self.obsolete.is_empty() {
            return;
        }
        // A node may have come back during the prune.
        let deleting = async {
            let mut listed = access.store().list_all(&access.names().agents(), MAX_LISTED).await?;
            listed.retain(|object| {
                let is_same = |old: &ObjectInfo| {
                    old.name == object.name && old.modified_ms == object.modified_ms
                };
                self.obsolete.iter().any(is_same)
            });
            delete(access.store(), listed).await
        };
        if let Err(error) = deleting.await {
            tracing::warn!(%error, "Cannot delete the policies of nodes that are gone.");
        }
    }
}

impl Node {
    fn to_proto(&self) -> NodePolicy {
        let settings = &self.settings;
        let ms = |span: Duration| millis(span).unsigned_abs();
        let rules = |retention| AgentPolicy { retention, ..AgentPolicy::default() }.to_proto();
        let replica = |address: &String| NodeReplica {
            address: address.clone(),
            copied_number: self.copied.get(address).copied().unwrap_or(0),
        };
        NodePolicy {
            node: self.id,
            host: self.host.clone(),
            state_directory: self.state_directory.clone(),
            retention: settings.retention.clone().map(rules),
            time_zone: settings.zone.as_ref().map(|zone| zone.name().to_owned()),
            grace_ms: settings.grace.map(ms),
            interval_ms: settings.interval.map(ms),
            has_log: settings.has_log,
            window_ms: settings.window.map(ms),
            replicas: settings.replicas.iter().map(replica).collect(),
            lease_ms: self.lease_ms,
        }
    }

    fn from_proto(stored: NodePolicy, contact_ms: i64) -> Result<Node, String> {
        let rules = |rules| AgentPolicy::from_proto(rules).ok_or("its retention keeps nothing");
        let retention = stored.retention.as_ref().map(rules).transpose()?;
        let zone = stored.time_zone.map(|name| name.parse()).transpose();
        let settings = Settings {
            retention: retention.map(|policy| policy.retention),
            zone: zone.map_err(|error: holdfast_policies::zone::ZoneError| error.to_string())?,
            grace: stored.grace_ms.map(Duration::from_millis),
            interval: stored.interval_ms.map(Duration::from_millis),
            has_log: stored.has_log,
            window: stored.window_ms.map(Duration::from_millis),
            replicas: stored.replicas.iter().map(|replica| replica.address.clone()).collect(),
        };
        let copied = stored.replicas.into_iter().filter(|replica| replica.copied_number > 0);
        Ok(Node {
            id: stored.node,
            host: stored.host,
            state_directory: stored.state_directory,
            settings,
            copied: copied.map(|replica| (replica.address, replica.copied_number)).collect(),
            lease_ms: stored.lease_ms,
            contact_ms,
        })
    }
}
