//! Single keys and differences at revisions between snapshots.

use std::collections::BTreeMap;
use std::sync::mpsc;

use holdfast_vault::chain::Chain;
use holdfast_vault::log::{Log, LogCursor, LogTail};
use holdfast_vault::snapshot::SnapshotReader;
use sha2::{Digest, Sha256};

use super::diff::Change;
use super::{BrowseError, KeyEntry, Listing, Values, decode, list};
use crate::read::select::Selected;

type Changes = BTreeMap<Vec<u8>, Change>;

/// The key at the end of `tail`; the outer `None`: the tail does not change it.
pub(super) async fn get(
    tail: &LogTail,
    key: &[u8],
) -> Result<Option<Option<KeyEntry>>, BrowseError> {
    let (mut cursor, mut newest) = (tail.cursor(), None);
    while let Some((_, records)) = cursor.next_records(tail.through).await? {
        for record in &records {
            let content = decode(record.revision.0, &record.value)?;
            if content.key == key {
                newest = Some((!record.tombstone).then(|| KeyEntry::of(&content)));
            }
        }
    }
    tail.check_reached(&cursor)?;
    Ok(newest)
}

/// Reads the log between both sides if it has no gap, and else both sides whole.
pub(super) async fn diff(
    chain: &mut Chain,
    sides: [&Selected; 2],
    prefix: &[u8],
) -> Result<Changes, BrowseError> {
    if let Some(changes) = diff_in_log(chain, sides, prefix).await? {
        return Ok(changes);
    }
    let mut first: BTreeMap<_, _> = digests(chain, sides[0], prefix).await?.collect();
    let mut changes = Changes::new();
    for (key, digest) in digests(chain, sides[1], prefix).await? {
        match first.remove(&key) {
            None => changes.insert(key, Change::Added),
            Some(before) if before != digest => changes.insert(key, Change::Changed),
            Some(_) => None,
        };
    }
    changes.extend(first.into_keys().map(|key| (key, Change::Removed)));
    Ok(changes)
}

async fn diff_in_log(
    chain: &Chain,
    sides: [&Selected; 2],
    prefix: &[u8],
) -> Result<Option<Changes>, BrowseError> {
    let [Some(first), Some(second)] = sides.map(|side| chain.catalogue().get(side.number)) else {
        return Ok(None);
    };
    let (from, to) = (sides[0].revision(first.revision), sides[1].revision(second.revision));
    let (after, through, timeline) = (from.min(to), from.max(to), &first.timeline_id);
    let base = if from <= to { first } else { second };
    if *timeline != second.timeline_id
        || after < base.revision
        || chain.head().has_failed_audit(timeline, after, through)
    {
        return Ok(None);
    }
    let log = match sides.iter().find_map(|side| side.log.as_ref()) {
        Some(tail) => tail.log().clone(),
        None => Log::list_ends(chain).await?,
    };
    let mut cursor = LogCursor::new(&log, &log.route(chain, base).await?);
    // Whether a key exists before its first change and after its last one.
    let mut exists: BTreeMap<Vec<u8>, (bool, bool)> = BTreeMap::new();
    while let Some((_, records)) = cursor.next_records(through).await? {
        for record in &records {
            let content = decode(record.revision.0, &record.value)?;
            if record.revision.0 > after && content.key.starts_with(prefix) {
                exists.entry(content.key.to_vec()).or_insert((content.version != 1, true)).1 =
                    !record.tombstone;
            }
        }
    }
    let change =
        |(key, (before, after))| match if from <= to { (before, after) } else { (after, before) } {
            (false, false) => None,
            (false, true) => Some((key, Change::Added)),
            (true, false) => Some((key, Change::Removed)),
            (true, true) => Some((key, Change::Changed)),
        };
    Ok((cursor.reached() >= through).then(|| exists.into_iter().filter_map(change).collect()))
}

/// Each key of one side, with a digest of its record.
async fn digests(
    chain: &mut Chain,
    side: &Selected,
    prefix: &[u8],
) -> Result<mpsc::IntoIter<(Vec<u8>, [u8; 32])>, BrowseError> {
    let reader = SnapshotReader::open(chain, side.number).await?.with_tail(side.log.clone());
    let listing = Listing { prefix: prefix.to_vec(), up_to: side.trim_to, values: Values::Whole };
    let (sender, receiver) = mpsc::channel();
    let each = move |entry: Option<KeyEntry>| {
        let Some(entry) = entry else { return Ok(()) };
        let numbers = [entry.create_revision, entry.mod_revision, entry.version, entry.lease]
            .map(i64::to_le_bytes);
        let digest = Sha256::new().chain_update(numbers.as_flattened()).chain_update(&entry.value);
        sender.send((entry.key, digest.finalize().into())).map_err(std::io::Error::other)
    };
    list(&reader, listing, each).await?;
    Ok(receiver.into_iter())
}
