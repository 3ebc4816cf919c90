//! Lists the expired objects that a store still has of the log, without listing the others.

use crate::chain::Chain;
use crate::store::{ObjectInfo, Store, StoreError};

/// The expired objects in one store, a page at a time.
pub(crate) struct ExpiredLog<'a> {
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

impl<'a> ExpiredLog<'a> {
    /// Those that have expired by the head of `chain`.
    pub(crate) async fn of(chain: &'a Chain, store: &'a Store) -> Result<Self, StoreError> {
        let (head, names) = (chain.head(), chain.access().names());
        let part = |epoch: u64| {
            let listed = head.log_epochs().iter().find(|listed| listed.epoch == epoch);
            let last = listed.map_or(u64::MAX, |listed| listed.first_number.saturating_sub(1));
            let part = Part { epoch, start_after: String::new(), last: names.log(epoch, last) };
            (last > 0 && head.has_expired((epoch, last))).then_some(part)
        };
        let epochs = chain.access().epoch_folders(store).await?;
        Ok(ExpiredLog { chain, store, parts: epochs.into_iter().rev().filter_map(part).collect() })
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
