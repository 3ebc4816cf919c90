//! Reads one key of a snapshot, using the segment indexes and one or two frames.

use std::sync::Arc;

use holdfast_core::record::KeyValue;
use holdfast_vault::chain::Chain;
use holdfast_vault::snapshot::view::{SnapshotView, retry_missing};

use super::{BrowseError, KeyEntry, decode, logged};
use crate::read::select::Selected;

/// The key in the selected snapshot; `None` if it does not exist there.
///
/// # Errors
/// See [`BrowseError`].
pub async fn get(
    chain: &mut Chain,
    selected: &Selected,
    key: &[u8],
) -> Result<Option<KeyEntry>, BrowseError> {
    if let Some(tail) = &selected.log
        && let Some(newest) = logged::get(tail, key).await?
    {
        return Ok(newest);
    }
    let up_to = selected.trim_to.unwrap_or(i64::MAX);
    let found = retry_missing(chain, async |chain| {
        let view = SnapshotView::open(chain, selected.number).await?;
        let access = Arc::clone(chain.access());
        let is_it = |value: &[u8]| KeyValue::decode(value).is_ok_and(|content| content.key == key);
        view.newest(&access, (key, up_to), |record| is_it(record.value)).await
    })
    .await?;
    match found.filter(|record| !record.tombstone) {
        Some(record) => Ok(Some(KeyEntry::of(&decode(record.revision.0, &record.value)?))),
        None => Ok(None),
    }
}
