//! Deletes many objects in a store whose retention policy may protect the younger ones.

use super::{ObjectInfo, Store, StoreError};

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

    /// The same for an object whose age is known.
    pub(crate) async fn delete_listed(
        &mut self,
        store: &Store,
        item: &ObjectInfo,
    ) -> Result<bool, StoreError> {
        if self.refused_ms.is_some_and(|refused| refused <= item.modified_ms) {
            self.retained += 1;
            return Ok(false);
        }
        let is_gone = self.delete(store, &item.name).await?;
        if !is_gone {
            self.refused_ms = Some(item.modified_ms);
        }
        Ok(is_gone)
    }
}
