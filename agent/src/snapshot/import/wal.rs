//! Looks for writes that a member's database file lacks, in the write-ahead log beside it.

use holdfast_core::wal::{Record, SegmentReader, parse_segment_name};
use holdfast_policies::outcome::{Caveat, Kind};
use std::fs::File;
use std::io::Read;
use std::path::Path;

/// etcd begins a new segment after 64 MB.
const MAX_SEGMENT_BYTES: u64 = 256 << 20;

/// A caveat if `database` is `member/snap/db`, and the WAL goes on after its `applied` index.
pub(super) fn doubt(database: &Path, applied: u64) -> Option<Caveat> {
    let database = database.canonicalize().ok().filter(|path| path.ends_with("snap/db"))?;
    let member = database.parent()?.parent()?;
    let segments = std::fs::read_dir(member.join("wal")).ok()?.flatten();
    let segments = segments
        .filter_map(|file| Some((parse_segment_name(file.file_name().to_str()?)?, file.path())));
    let ((_, first_index), last) = segments.max()?;
    let is_applied = first_index <= applied.saturating_add(1) && is_applied(&last, applied)?;
    (!is_applied).then(|| {
        let text = format!(
            "the write-ahead log beside this file goes on after it, so the file may lack the last \
             writes. `holdfast salvage {}` adds them",
            member.parent().unwrap_or(member).display()
        );
        Caveat::new(Kind::WalBesideFile, text)
    })
}

/// Whether a segment has no request after the index `applied`. A torn end was never acknowledged.
fn is_applied(segment: &Path, applied: u64) -> Option<bool> {
    let mut bytes = Vec::new();
    File::open(segment).ok()?.take(MAX_SEGMENT_BYTES).read_to_end(&mut bytes).ok()?;
    let mut reader = SegmentReader::new(&bytes, None, true);
    loop {
        match reader.next_record() {
            Ok(Some(Record::Entry(entry))) if entry.index > applied && !entry.data.is_empty() => {
                return Some(false);
            }
            Ok(Some(_)) => {}
            Ok(None) => return Some(true),
            Err(damage) => return Some(damage.torn),
        }
    }
}
