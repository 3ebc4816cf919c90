//! What a database's records take, and what a compaction would free. No input or output happens
//! here.

const PAGE_BYTES: u64 = 4096;
const PAGE_HEADER_BYTES: u64 = 16;
/// etcd fills a page to 90 %, but with at least two records.
const PAGE_FILL_BYTES: u64 = PAGE_BYTES * 9 / 10;

/// The sizes of the records so far.
#[derive(Debug, Clone, Default)]
pub struct Space {
    total: u64,
    /// The last revision that has replaced a record, and all bytes that were replaced.
    obsolete: (i64, u64),
    /// The same at earlier revisions, whenever it had grown by a thousandth.
    curve: Vec<(i64, u64)>,
    /// The last revision, and the bytes of its tombstones. A compaction there keeps them.
    tombstones: (i64, u64),
    full_pages: u64,
    /// The records in the last page, and their bytes.
    page: (u64, u64),
}

impl Space {
    /// Adds the next record. A compaction at its revision frees `obsolete` more bytes.
    pub fn add(&mut self, revision: i64, bytes: u64, obsolete: u64) {
        self.total += bytes;
        if revision > self.tombstones.0 {
            let (at, bytes) = std::mem::replace(&mut self.tombstones, (revision, 0));
            self.note_obsolete(at + 1, bytes);
        }
        self.note_obsolete(revision, obsolete);
        if self.page.0 >= 2 && self.page.1 + bytes > PAGE_FILL_BYTES {
            (self.full_pages, self.page) = (self.packed_bytes() / PAGE_BYTES, (0, 0));
        }
        self.page = (self.page.0 + 1, self.page.1 + bytes);
    }

    /// The same for a tombstone, which itself goes with the next revision.
    pub fn add_tombstone(&mut self, revision: i64, bytes: u64, obsolete: u64) {
        self.add(revision, bytes, obsolete);
        self.tombstones.1 += bytes;
    }

    fn note_obsolete(&mut self, revision: i64, bytes: u64) {
        if bytes > 0 {
            let known = self.curve.last().map_or(0, |(_, bytes)| *bytes);
            if revision > self.obsolete.0 && self.obsolete.1 > known + known / 1000 {
                self.curve.push(self.obsolete);
            }
            self.obsolete = (revision, self.obsolete.1 + bytes);
        }
    }

    /// The tombstones of the last revision, which no compaction frees yet.
    pub fn last_tombstone_bytes(&self) -> u64 {
        self.tombstones.1
    }

    /// All records.
    pub fn total_bytes(&self) -> u64 {
        self.total
    }

    /// The newest record of each key.
    pub fn live_bytes(&self) -> u64 {
        self.total - self.obsolete.1 - self.tombstones.1
    }

    /// An estimate of the file after a defragmentation alone.
    pub fn packed_bytes(&self) -> u64 {
        (self.full_pages + (self.page.1 + PAGE_HEADER_BYTES).div_ceil(PAGE_BYTES)) * PAGE_BYTES
    }

    /// The old records that a compaction at this revision leaves.
    pub fn history_bytes(&self, compact_revision: i64) -> u64 {
        let last = self.points().rfind(|(revision, _)| *revision <= compact_revision);
        self.obsolete.1 + self.tombstones.1 - last.map_or(0, |(_, bytes)| bytes)
    }

    /// The lowest revision whose compaction frees these bytes, or else all history; and what it
    /// frees.
    pub fn compaction(&self, wanted: u64) -> (i64, u64) {
        self.points().find(|(_, bytes)| *bytes >= wanted).unwrap_or(self.obsolete)
    }

    fn points(&self) -> impl DoubleEndedIterator<Item = (i64, u64)> {
        self.curve.iter().copied().chain([self.obsolete])
    }
}
