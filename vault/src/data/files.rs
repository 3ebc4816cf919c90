//! Stores and reads the files of control-plane nodes.
//!
//! Each change of a node's files is a new object, a *version*. The one that it replaces stays live
//! until a later snapshot exists. So every version that was in force between two snapshots lies in
//! the interval of the second, and is kept for as long as that is.

use crate::chain::access::{AccessError, MESSAGE_LIMIT};
use crate::chain::state::{StoredObject, object_id};
use crate::chain::writer::WriterKeys;
use crate::chain::{Chain, ChainError, Draft};
use crate::data::vault::Vault;
use crate::format::{NewObject, ObjectContext, ObjectId, open_files, seal_files};
use crate::proto::action::Kind;
use crate::proto::{NodeFiles, NodeIndex, NodeVersion, ObjectKind, ObjectRef, OmittedFile};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// With more nodes, the one that has stored nothing for longest is forgotten.
const MAX_NODES: usize = 64;
/// The replaced versions of one node that wait for a snapshot.
const MAX_REPLACED: usize = 16;

/// Why files were not stored.
#[derive(Debug, thiserror::Error)]
pub enum FilesError {
    /// The chain or the store.
    #[error(transparent)]
    Chain(#[from] ChainError),
    /// The vault is not encrypted.
    #[error(
        "this vault is not encrypted, so it takes no CAs or keys; remove \
         controlPlane from the configuration, or make an encrypted vault"
    )]
    Unsealed,
}

impl From<AccessError> for FilesError {
    fn from(error: AccessError) -> FilesError {
        FilesError::Chain(error.into())
    }
}

impl NodeFiles {
    /// The omitted files that a recovery would miss. Whoever opens the vault has its key file.
    pub fn lacking(&self) -> impl Iterator<Item = &OmittedFile> {
        self.omitted.iter().filter(|it| !it.is_vault_key)
    }
}

fn is_unchanged(old: &NodeFiles, node: &NodeFiles) -> bool {
    NodeFiles { taken_ms: node.taken_ms, ..old.clone() } == *node
}

impl Chain {
    /// Whether the node's current version can be read, and has these files.
    pub async fn has_files(&self, node: &NodeFiles) -> bool {
        let current = self.current_files().into_iter().find(|(name, _)| *name == node.node);
        let Some((_, object)) = current else { return false };
        self.read_files(object).await.is_ok_and(|old| is_unchanged(&old, node))
    }

    /// Whether any node has ever stored its files.
    pub fn stores_files(&self) -> bool {
        self.head().node_files.is_some()
    }

    /// Each node's name and current version, the one that was stored last at the end.
    pub fn current_files(&self) -> Vec<(&str, &ObjectRef)> {
        let listed = self.head().node_files.iter().flat_map(|index| &index.versions);
        let current = listed.filter(|it| it.replaced_number == 0);
        current.filter_map(|it| Some((it.node.as_str(), it.object.as_ref()?))).collect()
    }

    /// All versions that are kept, newest first.
    pub fn all_files(&self) -> Vec<&ObjectRef> {
        let is_kept =
            |it: &&StoredObject| it.object.kind() == ObjectKind::Files && it.condemned.is_none();
        let mut kept: Vec<_> = self.state().objects().values().filter(is_kept).collect();
        // A bridge gives the same beginning to all versions whose commits are lost. Each version
        // has a data key of its own, whose age orders them.
        let sealing_keys = self.head().sealing_keys.iter().map(|key| (&key.id, key.created_ms));
        let created_ms = BTreeMap::from_iter(sealing_keys);
        kept.sort_by_key(|it| Reverse((it.added, created_ms.get(&it.object.data_key_id))));
        // A chain with a gap knows only what its head lists.
        let listed = self.head().node_files.iter().flat_map(|index| index.versions.iter().rev());
        let listed = listed.filter_map(|it| it.object.as_ref()).filter(|_| !self.gaps().is_empty());
        kept.into_iter().map(|it| &it.object).chain(listed).collect()
    }

    /// Reads one version.
    pub async fn read_files(&self, object: &ObjectRef) -> Result<NodeFiles, ChainError> {
        let access = self.access();
        let damaged = |detail| ChainError::Damaged { name: access.names().folder(), detail };
        let name = access.names().object(ObjectKind::Files, object_id(object).map_err(damaged)?);
        access.ensure_keys(object).await?;
        let bytes = access.store().get(&name, object.size_bytes.min(MESSAGE_LIMIT)).await?;
        let expected = access.expected(ObjectKind::Files, Some(object));
        Ok(open_files(&bytes, &expected, &access.keyring()).map_err(AccessError::from)?)
    }
}

impl Vault {
    /// Stores a node's files, reads them back and commits them, unless its current version is
    /// sound and has the same. Returns the commit's number.
    #[crate::boxed]
    pub async fn store_files(&mut self, node: &NodeFiles) -> Result<Option<u64>, FilesError> {
        if self.is_unsealed() {
            return Err(FilesError::Unsealed);
        }
        self.refresh().await?;
        let current = self.chain().current_files().into_iter().find(|it| it.0 == node.node);
        let mut lost = None;
        if let Some((_, object)) = current {
            match self.chain().read_files(object).await {
                Ok(old) if is_unchanged(&old, node) => return Ok(None),
                Ok(_) => {}
                Err(ChainError::Keys(AccessError::WrapsGone { .. })) => lost = Some(object.clone()),
                Err(error) if error.is_lost_or_unavailable() => lost = Some(object.clone()),
                Err(error) => return Err(error.into()),
            }
        }
        self.chain().check_head().await?;
        self.prepare_to_write().await?;
        let (operation, keys) = (self.begin_operation(), WriterKeys::create(self.chain()).await?);
        let object = self.upload_files(node, &keys).await?;
        let draft = |chain: &Chain| {
            let reason = lost.as_ref().map_or("", |_| ", since the last version is damaged");
            let mut draft = Draft::of(Kind::Files, 0, &format!("stored {}{reason}", node.node));
            let mut index = with_node_replaced(chain, &node.node);
            index.versions.push(NodeVersion {
                node: node.node.clone(),
                object: Some(object.clone()),
                replaced_number: 0,
            });
            (draft.added, draft.sealing_keys) =
                (vec![object.clone()], vec![keys.sealing_key().clone()]);
            release_replaced(&mut draft, chain, index);
            Ok(Some(draft))
        };
        Ok(self.small_commit_in(operation, draft).await?)
    }

    async fn upload_files(
        &self,
        node: &NodeFiles,
        keys: &WriterKeys,
    ) -> Result<ObjectRef, ChainError> {
        let access = self.access();
        let index = access.current_index_key().ok_or(ChainError::ReadOnly)?;
        let context = ObjectContext { data: Some(keys.data()), ..access.context(&index) };
        let new = NewObject::random(&mut **access.entropy());
        let name = access.names().object(ObjectKind::Files, new.id());
        let (sealed, bytes) = seal_files(&context, new, node).map_err(AccessError::from)?;
        access.store().put(&name, bytes.into()).await?;
        self.chain().read_files(&sealed.reference).await?;
        Ok(sealed.reference)
    }

    /// Takes a node out of the current ones. Returns the commit's number; `None`: it is not there.
    pub async fn forget_files(&mut self, node: &str) -> Result<Option<u64>, ChainError> {
        self.small_commit(|chain| {
            let mut draft = Draft::of(Kind::Files, 0, &format!("forgot {node}"));
            release_replaced(&mut draft, chain, with_node_replaced(chain, node));
            Ok(chain.current_files().iter().any(|it| it.0 == node).then_some(draft))
        })
        .await
    }
}

/// The head's index, in which the next commit replaces the current version of `node`.
fn with_node_replaced(chain: &Chain, node: &str) -> NodeIndex {
    let mut index = chain.head().node_files.clone().unwrap_or_default();
    let mut others = 0;
    for version in index.versions.iter_mut().rev().filter(|it| it.replaced_number == 0) {
        others += usize::from(version.node != node);
        if version.node == node || others >= MAX_NODES {
            version.replaced_number = chain.head().number + 1;
        }
    }
    index
}

/// Gives `draft` this index, less the replaced versions that a snapshot has followed. Returns
/// whether there were any.
pub(crate) fn release_replaced(draft: &mut Draft, chain: &Chain, mut index: NodeIndex) -> bool {
    let latest = chain.catalogue().latest().map_or(0, |entry| entry.number);
    let (all, before) = (std::mem::take(&mut index.versions), draft.removed.len());
    for (at, version) in all.iter().enumerate() {
        let later = all[at + 1..].iter().filter(|it| it.node == version.node).count();
        if (1..latest).contains(&version.replaced_number) || later > MAX_REPLACED {
            let id = version.object.as_ref().map(|it| ObjectId::from_bytes(&it.object_id));
            draft.removed.extend(id.and_then(Result::ok));
        } else {
            index.versions.push(version.clone());
        }
    }
    draft.node_files = Some(index);
    draft.removed.len() > before
}
