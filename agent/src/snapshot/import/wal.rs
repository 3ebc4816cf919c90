//! Looks for writes that a member's database file lacks, in the write-ahead log beside it.

use holdfast_core::wal::{Record, SegmentReader, parse_segment_name};
use holdfast_policies::outcome::{Caveat, Kind};
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// etcd begins a new segment after 64 MB.
const MAX_SEGMENT_BYTES: u64 = 256 << 20;

/// A caveat if `database` is `member/snap/db`, and a WAL beside it goes on after its `applied`
/// index or cannot be read.
pub(super) fn doubt(database: &Path, applied: u64) -> Option<Caveat> {
    let database = database.canonicalize().ok().filter(|path| path.ends_with("snap/db"))?;
    let member = database.parent()?.parent()?;
    let finding = match is_applied(&member.join("wal"), applied) {
        Ok(true) => return None,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
        Ok(false) => "goes on after it".to_owned(),
        Err(error) => format!("cannot be read ({error})"),
    };
    let text = format!(
        "the write-ahead log beside this file {finding}, so the file may lack the last writes. \
         `holdfast salvage {}` adds them",
        member.parent().unwrap_or(member).display()
    );
    Some(Caveat::new(Kind::WalBesideFile, text))
}

/// Whether a WAL has no request after the index `applied`. A torn end was never acknowledged.
fn is_applied(wal: &Path, applied: u64) -> io::Result<bool> {
    let segments = std::fs::read_dir(wal)?.flatten();
    let segments = segments
        .filter_map(|file| Some((parse_segment_name(file.file_name().to_str()?)?, file.path())));
    let Some(((_, first_index), last)) = segments.max() else { return Ok(true) };
    if first_index > applied.saturating_add(1) {
        return Ok(false);
    }
    let mut bytes = Vec::new();
    File::open(last)?.take(MAX_SEGMENT_BYTES).read_to_end(&mut bytes)?;
    let mut reader = SegmentReader::new(&bytes, None, true);
    loop {
        match reader.next_record() {
            Ok(Some(Record::Entry(entry))) if entry.index > applied && !entry.data.is_empty() => {
                return Ok(false);
            }
            Ok(Some(_)) => {}
            Ok(None) => return Ok(true),
            Err(damage) => return Ok(damage.torn),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_that_cannot_be_read_is_a_doubt() {
        let member = tempfile::tempdir().unwrap();
        let database = member.path().join("snap/db");
        std::fs::create_dir(member.path().join("snap")).unwrap();
        std::fs::write(&database, "").unwrap();
        assert!(doubt(&database, 1).is_none());
        let segment = member.path().join("wal/0000000000000000-0000000000000000.wal");
        std::fs::create_dir_all(segment).unwrap();
        assert!(doubt(&database, 1).unwrap().text().contains("cannot be read"));
    }
}
