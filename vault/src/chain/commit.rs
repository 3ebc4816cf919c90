//! Committing: write pages and ledger, create the commit object, and read its name back unless that
//! succeeded.

use super::load::{is_listed_after, remember};
use super::rules::{self, Found, Next, Operation};
use super::state::object_id;
use super::{Catalogue, Chain, ChainError, Draft};
use crate::chain::access::sha256;
use crate::chain::catalogue::Page;
use crate::chain::draft::Attempt;
use crate::format::{MAX_COMMIT_BYTES, ObjectId};
use crate::proto::{CataloguePage, Commit, LedgerRef, ObjectKind, PageRef};
use crate::store::StoreError;
use bytes::Bytes;
use std::sync::Arc;

/// How often one commit is tried before the store counts as unreachable.
const TRIES: u32 = 12;

/// The result of a commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CommitOutcome {
    /// It was stored with this number, which is now the chain's head.
    Won(u64),
    /// Another writer's commit has this number. The chain was read again up to the new head.
    Lost,
}

impl Chain {
    /// Tries to add `draft` as the commit after the head. `store_ms` is the store's clock, 0 if
    /// unknown.
    ///
    /// # Errors
    /// `OperationTooOld`, `Unknown` (the store stopped answering), `Store`, and damage found while
    /// reading the chain again.
    ///
    /// # Panics
    /// If the draft breaks a rule of the chain. That is a bug in the code that made the draft, and
    /// it is found before the commit is written.
    #[crate::boxed]
    pub async fn commit(
        &mut self,
        draft: &Draft,
        operation: Operation,
        store_ms: i64,
    ) -> Result<CommitOutcome, ChainError> {
        let access = self.access.clone();
        if !operation.may_attempt(access.clock().boot_ms()) {
            return Err(ChainError::OperationTooOld);
        }
        self.check_writable()?;
        // The store may have lost the next commit, and its number must not be used again.
        if is_listed_after(&access, (self.head().era, self.head().number + 1)).await? {
            self.reload().await?;
            return Ok(CommitOutcome::Lost);
        }
        let mut draft = draft.clone();
        draft.agent_policy =
            access.agent_policy().map(|own| access.inherited.apply(own, self.head()));
        let now_ms = access.clock().now_ms();
        let edit = draft.numbered_edit(&self.state, now_ms, store_ms);
        let catalogue = self.catalogue.edited(&edit, access.limits().page_entries);
        let catalogue = self.write_pages(&mut draft, catalogue).await?;
        let ledger = self.write_ledger(&mut draft).await?;
        let id = access.random_object_id();
        let attempt = Attempt { writer: access.writer(), id, now_ms, store_ms };
        let commit = draft.build(&self.state, &catalogue, ledger, &attempt);
        if let Err(error) = self.state.check_next(&commit, &catalogue.numbers()) {
            panic!("the draft breaks a rule of the chain: {error}");
        }
        let bytes = access.seal_commit(&commit)?;
        let name = access.names().commit(commit.era, commit.number);
        match self.attempt(&name, &bytes, commit.number, operation).await? {
            Next::Won => self.won(commit, catalogue, &bytes),
            Next::Confirm => self.confirm(commit, catalogue, &bytes).await,
            Next::Lost => {
                self.refresh().await?;
                Ok(CommitOutcome::Lost)
            }
            Next::TooOld | Next::Retry => Err(ChainError::OperationTooOld),
        }
    }

    async fn attempt(
        &self,
        name: &str,
        bytes: &Bytes,
        number: u64,
        operation: Operation,
    ) -> Result<Next, ChainError> {
        let store = self.access.store();
        let boot = || self.access.clock().boot_ms();
        let mut tries = 1;
        loop {
            let answer = store.put_if_absent(name, bytes.clone()).await;
            let found = match &answer {
                Ok(()) => None,
                // These errors don't go away with a retry, and nothing was created.
                Err(error @ (StoreError::Denied { .. } | StoreError::Full { .. })) => {
                    return Err(error.clone().into());
                }
                // `AlreadyExists` too may be the answer to our own create.
                Err(_) => Some(self.read_back(name, bytes, number).await?),
            };
            let next =
                rules::next_step(answer.is_ok(), found, self.read_boot_ms, operation, boot());
            match (next, answer) {
                (Next::Retry, Err(error)) if tries >= TRIES => return Err(error.into()),
                (Next::Retry, _) => {}
                (next, _) => return Ok(next),
            }
            store.pause(tries).await;
            tries += 1;
        }
    }

    async fn read_back(&self, name: &str, bytes: &Bytes, number: u64) -> Result<Found, ChainError> {
        match self.access.store().get(name, MAX_COMMIT_BYTES).await {
            Ok(found) if found == *bytes => Ok(Found::Ours),
            Ok(_) => Ok(Found::Other),
            Err(StoreError::NotFound { .. }) => Ok(Found::Nothing),
            Err(source) => Err(ChainError::Unknown { number, source }),
        }
    }

    fn won(
        &mut self,
        commit: Commit,
        catalogue: Catalogue,
        bytes: &Bytes,
    ) -> Result<CommitOutcome, ChainError> {
        let (number, digest) = (commit.number, sha256(bytes));
        Arc::make_mut(&mut self.state).apply(commit, digest)?;
        self.catalogue = catalogue.into();
        self.access.set_known_wraps(&self.state.head().sealing_keys);
        remember(&mut self.recent, number, digest);
        Ok(CommitOutcome::Won(number))
    }

    /// Checks a commit whose creation took long. It counts only if no other commit with this number
    /// was created and deleted before it. A listing may be too old to show newer commits. But
    /// numbers are deleted from the lowest up, so as long as the commit below is the one that ours
    /// builds on, no commit with our number was deleted.
    async fn confirm(
        &mut self,
        commit: Commit,
        catalogue: Catalogue,
        bytes: &Bytes,
    ) -> Result<CommitOutcome, ChainError> {
        let (number, era) = (commit.number, commit.era);
        let unknown = |source| ChainError::Unknown { number, source };
        let alone = !is_listed_after(&self.access, (era, number)).await.map_err(unknown)?;
        let below = self.access.names().commit(era, number - 1);
        let based = match self.access.store().get(&below, MAX_COMMIT_BYTES).await {
            Ok(found) => sha256(&found) == *self.state.sha256(),
            Err(StoreError::NotFound { .. }) => false,
            Err(source) => return Err(unknown(source)),
        };
        if alone && based {
            return self.won(commit, catalogue, bytes);
        }
        self.reload().await?;
        let stored = self.recent.get(&number) == Some(&sha256(bytes));
        Ok(if stored { CommitOutcome::Won(number) } else { CommitOutcome::Lost })
    }

    /// Stores the pages that changed and adds them to the draft.
    async fn write_pages(
        &self,
        draft: &mut Draft,
        catalogue: Catalogue,
    ) -> Result<Catalogue, ChainError> {
        for old in catalogue.removed_pages() {
            if let Some(Ok(id)) = old.object.as_ref().map(object_id) {
                retire(draft, id);
            }
        }
        let mut references = Vec::new();
        for page in catalogue.pages() {
            let Page::Unwritten { entries, .. } = page else { continue };
            let message = CataloguePage { entries: entries.clone() };
            let object = self.access.put_message(ObjectKind::Page, &message).await?;
            draft.added.push(object.clone());
            references.push(PageRef {
                object: Some(object),
                first_number: entries.first().map_or(0, |entry| entry.number),
                last_number: entries.last().map_or(0, |entry| entry.number),
                count: u32::try_from(entries.len()).unwrap_or(u32::MAX),
            });
        }
        Ok(catalogue.stored(references))
    }

    /// Stores a ledger of the head's state if the next commit's number is due for one, or if it
    /// is a bridge.
    async fn write_ledger(&self, draft: &mut Draft) -> Result<Option<LedgerRef>, ChainError> {
        let number = self.state.number();
        let is_due = (number + 1).is_multiple_of(self.access.limits().ledger_every);
        if !is_due && !super::gap::is_bridge(&draft.actions) {
            return Ok(None);
        }
        let wraps = self.access.read_wraps(&self.head().sealing_keys).await;
        let ledger = self.state.ledger(wraps);
        let object = self.access.put_message(ObjectKind::Ledger, &ledger).await?;
        draft.added.push(object.clone());
        let old = self.head().ledger.as_ref().and_then(|old| old.object.as_ref());
        if let Some(Ok(old)) = old.map(object_id) {
            retire(draft, old);
        }
        Ok(Some(LedgerRef { object: Some(object), number }))
    }
}

/// Removes and condemns an object that only the old head needs.
fn retire(draft: &mut Draft, id: ObjectId) {
    draft.removed.push(id);
    draft.condemned.push(id);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::keys::{Providers, Sealing, parse_encryption_config};
    use crate::open::init::VaultOptions;
    use crate::proto::action::Kind;
    use crate::{Store, StoreOptions, Vault};
    use object_store::memory::InMemory;

    #[tokio::test]
    async fn a_newer_versions_head_can_be_read_but_not_written_after() {
        let text = "{apiVersion: apiserver.config.k8s.io/v1, kind: EncryptionConfiguration, \
                    resources: [{resources: [secrets], providers: [{aesgcm: {keys: [{name: a, \
                    secret: MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=}]}}]}]}";
        let config = parse_encryption_config(text).expect("a configuration");
        let providers =
            Providers::from_config(&config, Sealing::Required, &mut |_| panic!("no kms here"));
        let store =
            Store::with_backend(Arc::new(InMemory::new()), "memory", StoreOptions::default());
        let vault = Vault::init(store, VaultOptions::new(providers)).await.expect("a vault");
        let mut chain = Chain::load(vault.access().clone()).await.expect("a chain");
        chain.write_guard = Some(40);
        let (operation, draft) = (vault.begin_operation(), Draft::of(Kind::Epoch, 0, ""));
        let refused = chain.commit(&draft, operation, 0).await;
        assert!(
            matches!(refused, Err(ChainError::WriterTooOld { number: 1, bit: 40 })),
            "{refused:?}"
        );
        chain.refresh().await.expect("reading still works");
        assert_eq!(chain.write_guard, Some(40), "the head is the same");
        chain.write_guard = None;
        assert_eq!(chain.commit(&draft, operation, 0).await.expect("won"), CommitOutcome::Won(2));
    }
}
