//! Goes through all records of a state once, in the order of their revisions.

use holdfast_core::record::KeyValue;
use holdfast_vault::chain::Chain;
use holdfast_vault::snapshot::{ReadOptions, SnapshotReader};

use super::{BrowseError, decode};
use crate::read::fetch::blocking;
use crate::read::select::Selected;

/// There is no delay to bridge, and new pages of memory cost more than the decryption.
const LOCAL_WINDOW_BYTES: u64 = 8 << 20;

/// Gives `take` each record and whether it deletes its key. A later record replaces earlier ones.
pub(crate) async fn scan<T: Send + 'static>(
    chain: &Chain,
    selected: &Selected,
    mut result: T,
    take: impl Fn(&mut T, &KeyValue<'_>, bool) -> Result<(), BrowseError> + Send + 'static,
) -> Result<T, BrowseError> {
    let snapshot = SnapshotReader::open(&mut chain.clone(), selected.number).await?;
    let mut options = ReadOptions { verify_digest: false, ..ReadOptions::default() };
    if chain.access().store().local_file("").is_some() {
        options.window_bytes = LOCAL_WINDOW_BYTES;
    }
    let mut stream = snapshot.with_tail(selected.log.clone()).records(options);
    let up_to = selected.trim_to.unwrap_or(i64::MAX);
    blocking(move || {
        while let Some(record) = stream.next()?.filter(|record| record.main <= up_to) {
            let content =
                KeyValue { mod_revision: record.main, ..decode(record.main, record.value)? };
            take(&mut result, &content, record.tombstone)?;
        }
        Ok(result)
    })
    .await
}
