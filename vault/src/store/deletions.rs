//! Deletes many objects in a store whose retention policy may protect the younger ones.

use super::{ObjectInfo, PAGE_OBJECTS, Store, StoreError};
use std::collections::BTreeSet;

/// One run of deletions. Once an object is refused, none that is younger is tried.
#[derive(Debug, Default)]
pub(crate) struct Deletions {
    refused_ms: Option<i64>,
    /// Objects that the store keeps for the time being.
    pub(crate) retained: usize,
}

impl Deletions {
    /// Whether the object is gone.
    pub(crate) async fn delete(&mut self, store: &Store, name: &str) -> Result<bool, StoreError> {
        match store.delete(name).await {
            Err(StoreError::Retained { .. }) => self.retained += 1,
            done => return done.map(|()| true),
        }
        Ok(false)
    }

    /// Whether an older object was refused. Then this one counts as retained too.
    pub(crate) fn skips(&mut self, item: &ObjectInfo) -> bool {
        let skips = self.refused_ms.is_some_and(|refused| refused <= item.modified_ms);
        self.retained += usize::from(skips);
        skips
    }

    /// Like [`Deletions::delete`], for an object whose age is known.
    pub(crate) async fn delete_listed(
        &mut self,
        store: &Store,
        item: &ObjectInfo,
    ) -> Result<bool, StoreError> {
        if self.skips(item) {
            return Ok(false);
        }
        let is_gone = self.delete(store, &item.name).await?;
        if !is_gone {
            self.refused_ms = Some(item.modified_ms);
        }
        Ok(is_gone)
    }

    /// Deletes these objects in any order, and returns those that are gone.
    pub(crate) async fn delete_all<'i>(
        &mut self,
        store: &Store,
        items: &'i [ObjectInfo],
    ) -> Result<Vec<&'i ObjectInfo>, StoreError> {
        let mut gone = Vec::new();
        for batch in items.chunks(PAGE_OBJECTS) {
            let confirmed = match self.refused_ms {
                None => store.delete_batch(batch).await?,
                Some(_) => BTreeSet::new(),
            };
            for item in batch {
                // A request of its own tells why an object has stayed.
                if confirmed.contains(store.path(&item.name).as_ref())
                    || self.delete_listed(store, item).await?
                {
                    gone.push(item);
                }
            }
        }
        Ok(gone)
    }
}

impl Store {
    /// The keys that one request has deleted; none if the store has no such request.
    async fn delete_batch(&self, batch: &[ObjectInfo]) -> Result<BTreeSet<String>, StoreError> {
        let (Some(bucket), [first, _, ..]) = (self.connector.get().bucket, batch) else {
            return Ok(BTreeSet::new());
        };
        self.check_writable(&first.name)?;
        let keys = Vec::from_iter(batch.iter().map(|item| self.path(&item.name).to_string()));
        let name = self.full(&first.name);
        let answer = self.retry_call(&first.name, || bucket.delete_all(&name, &keys)).await;
        Ok(answer.unwrap_or_default())
    }
}
