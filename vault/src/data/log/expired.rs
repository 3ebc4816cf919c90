//! Lists the oldest objects that a store has of each epoch, without listing the others.

use crate::chain::Chain;
use crate::store::{ObjectInfo, Store, StoreError};

/// Those objects, a page at a time.
pub(crate) struct OldObjects<'a> {
    chain: &'a Chain,
    store: &'a Store,
    /// What is still to be listed, the next part last.
    parts: Vec<Part>,
}

struct Part {
    epoch: u64,
    start_after: String,
    last: String,
}

impl<'a> OldObjects<'a> {
    /// Those that have expired by the head of `chain`, and of an epoch that has not, those up to
    /// the number that `also` gives.
    pub(crate) async fn list(
        chain: &'a Chain,
        store: &'a Store,
        also: impl Fn(u64) -> u64,
    ) -> Result<Self, StoreError> {
        let (head, names) = (chain.head(), chain.access().names());
        let part = |epoch: u64| {
            let last = match head.log_epochs().iter().find(|listed| listed.epoch == epoch) {
                Some(listed) => listed.first_number.saturating_sub(1).max(also(epoch)),
                None if head.has_expired((epoch, 1)) => u64::MAX,
                None => 0,
            };
            (last > 0).then(|| Part {
                epoch,
                start_after: String::new(),
                last: names.log(epoch, last),
            })
        };
        let epochs = chain.access().epoch_folders(store).await?;
        Ok(OldObjects { chain, store, parts: epochs.into_iter().rev().filter_map(part).collect() })
    }

    /// Leaves out the rest of an epoch.
    pub(crate) fn skip_epoch(&mut self, epoch: u64) {
        self.parts.retain(|part| part.epoch != epoch);
    }

    /// The next objects, which belong to one epoch, in order.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<ObjectInfo>>, StoreError> {
        let (names, most) = (self.chain.access().names(), self.store.page_objects());
        while let Some(part) = self.parts.pop() {
            let (folder, bounds) = (names.epoch(part.epoch), (&*part.start_after, &*part.last));
            let mut page = self.store.list_between(&folder, bounds, most).await?;
            if let Some(end) = page.last().filter(|_| page.len() == most) {
                self.parts.push(Part { start_after: end.name.clone(), ..part });
            }
            page.retain(|item| names.parse_log(&item.name).is_some());
            if !page.is_empty() {
                return Ok(Some(page));
            }
        }
        Ok(None)
    }
}
