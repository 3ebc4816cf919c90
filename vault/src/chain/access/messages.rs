//! Seals and opens objects that are read whole: commits, pages, ledgers, reports.
//!
//! An object is opened only if its kind, vault and cluster match its reference. If a header asks
//! for an unknown feature or sealing key, the checksum is verified first: a damaged header is
//! reported as damage.

use super::{Access, AccessError};
use crate::format::keys::IndexKey;
use crate::format::{
    Expected, FormatError, Header, NewObject, ObjectContext, ObjectId, ObjectName, OpenedCommit,
    OpenedObject, Part, has_sound_trailer, open_commit, open_message, seal_commit, seal_message,
};
use crate::proto::{
    CatalogueEntry, CataloguePage, Commit, Ledger, LedgerRef, ObjectKind, ObjectRef, PageRef,
};
use bytes::Bytes;
use prost::Message;

/// Longest message object that is read whole: pages, ledgers, bodies' index sections.
pub(crate) const MESSAGE_LIMIT: u64 = 1 << 30;

/// How many times the length of its ledger a look at a vault takes in memory, at its peak.
const LEDGER_GROWTH: u64 = 12;

impl Access {
    /// What the header of an object of this kind must match.
    pub fn expected<'a>(&self, kind: ObjectKind, reference: Option<&'a ObjectRef>) -> Expected<'a> {
        Expected { kind, vault: self.vault, cluster: self.cluster, reference }
    }

    /// Opens the commit with this era and number.
    pub(crate) async fn open_commit(
        &self,
        number: (u64, u64),
        bytes: &[u8],
    ) -> Result<OpenedCommit, AccessError> {
        let name = ObjectName { kind: ObjectKind::Commit, id: None };
        let content_error = |error: &dyn std::fmt::Display| {
            let reason = format!("its SHA-256 is not the one in its trailer ({error})").into();
            FormatError::Damaged { object: name, part: Part::Header, reason }.into()
        };
        // A feature or sealing key that only a damaged header asks for is reported as damage.
        let header = match Header::parse(bytes, name) {
            Err(error) if !error.is_damage() && !has_sound_trailer(bytes) => {
                return Err(content_error(&error));
            }
            parsed => parsed?,
        };
        match self.ensure_key(header.index_key).await {
            Err(error @ AccessError::NoWrap { .. }) if !has_sound_trailer(bytes) => {
                return Err(content_error(&error));
            }
            ensured => ensured?,
        }
        Ok(open_commit(bytes, (self.vault, self.cluster), number, &self.keyring())?)
    }

    /// Seals a commit.
    pub(crate) fn seal_commit(&self, commit: &Commit) -> Result<Bytes, crate::chain::ChainError> {
        let key = self.current_index_key().ok_or(crate::chain::ChainError::ReadOnly)?;
        let id = ObjectId::from_bytes(&commit.attempt_id).expect("drafts carry a random id");
        let new = NewObject::with_id(id, &mut **self.entropy());
        let sealed = seal_commit(&self.context(&key), new, commit, Vec::new());
        let (_, bytes) = sealed.map_err(AccessError::from)?;
        Ok(bytes.into())
    }

    /// The ids and the index key for sealing objects without data frames.
    pub fn context<'a>(&self, index: &'a IndexKey) -> ObjectContext<'a> {
        ObjectContext { vault: self.vault, cluster: self.cluster, data: None, index }
    }

    /// Seals a message as an object of its own and stores it.
    pub(crate) async fn put_message<M: Message>(
        &self,
        kind: ObjectKind,
        message: &M,
    ) -> Result<ObjectRef, crate::chain::ChainError> {
        let key = self.current_index_key().ok_or(crate::chain::ChainError::ReadOnly)?;
        let new = NewObject::random(&mut **self.entropy());
        let name = self.names.object(kind, new.id());
        let sealed = seal_message(kind, &self.context(&key), new, message);
        let (finished, bytes) = sealed.map_err(AccessError::from)?;
        self.store.put(&name, bytes.into()).await?;
        Ok(finished.reference)
    }

    /// Reads and opens the message object that `reference` names.
    pub async fn read_message<M: Message + Default>(
        &self,
        reference: &ObjectRef,
    ) -> Result<(M, OpenedObject), AccessError> {
        let kind = reference.kind();
        let id = ObjectId::from_bytes(&reference.object_id).map_err(|error| {
            let object = ObjectName { kind, id: None };
            FormatError::Refused { object, reason: error.to_string().into() }
        })?;
        self.ensure_index_key(reference).await?;
        let limit = reference.size_bytes.min(MESSAGE_LIMIT);
        let bytes = self.store.get(&self.names.object(kind, id), limit).await?;
        let expected = self.expected(kind, Some(reference));
        Ok(open_message(&bytes, &expected, &self.keyring())?)
    }

    /// The entries of a catalogue page.
    pub(crate) async fn read_page(
        &self,
        page: &PageRef,
    ) -> Result<Vec<CatalogueEntry>, AccessError> {
        let reference = page.object.clone().unwrap_or_default();
        let (page, _) = self.read_message::<CataloguePage>(&reference).await?;
        Ok(page.entries)
    }

    /// Waits for the memory that a chain with this ledger takes, if the store has a budget.
    pub(crate) async fn reserve_memory(&self, ledger: &LedgerRef) {
        let size_bytes = ledger.object.as_ref().map_or(0, |object| object.size_bytes);
        self.store.reserve_memory(size_bytes.saturating_mul(LEDGER_GROWTH)).await;
    }

    /// Reads a ledger.
    pub(crate) async fn read_ledger(&self, ledger: &LedgerRef) -> Result<Ledger, AccessError> {
        let reference = ledger.object.clone().unwrap_or_default();
        self.reserve_memory(ledger).await;
        let ((), opened) = self.read_message(&reference).await?;
        // The ids and digests of all entries share this buffer.
        let decoded = Ledger::decode(Bytes::copy_from_slice(opened.payload()));
        Ok(decoded.map_err(|error| {
            opened.index_error(format!("its message cannot be decoded: {error}"))
        })?)
    }
}
