//! Finds the entries of a WAL, also those behind damage, and what they have in them.
//!
//! An entry counts if its checksum continues that of the frame before it, and if no later leader
//! can have replaced it in a part that is lost.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::fmt;

use holdfast_bolt::PageSource;

use super::files::{Fingerprint, Located};
use super::report::add_line;
use super::scan::MAX_REVISION;
use super::writes::{Writes, changes_access};
use super::{MAX_ITEMS, SalvageError, Source};
use crate::raftpb::{self, EntryKind};
use crate::request::{EntryRequest, Payload, PayloadError};
use crate::wal::{
    Record, SEGMENT_BYTES, SegmentReader, SnapshotRecord, WalMetadata, parse_segment_name,
};

/// A segment has 64 MB and its last entry.
const MAX_SEGMENT_BYTES: usize = 256 << 20;
const MAX_INDEX: u64 = MAX_REVISION.cast_unsigned();

/// What an entry is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Keys,
    Lease,
    /// Users, roles or alarms.
    Access,
    Compaction,
    ConfChange,
    /// A member's name or the cluster's version.
    MemberInfo,
    /// It changes nothing that a snapshot has.
    Other,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Entry {
    pub(super) index: u64,
    pub(super) kind: Kind,
    term: u64,
    segment: usize,
    offset: u32,
    len: u32,
}

impl Entry {
    pub(super) fn changes_data(&self) -> bool {
        matches!(self.kind, Kind::Keys | Kind::Lease | Kind::Access)
    }
}

/// Why the WAL's last entry may not be the member's last.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum UnprovenEnd {
    NoFile,
    /// The last segment is full, so etcd has begun another.
    Closed,
    /// Damage other than a torn write follows the last entry.
    Damaged,
}

impl fmt::Display for UnprovenEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            UnprovenEnd::NoFile => "there is no WAL",
            UnprovenEnd::Closed => "the last WAL file is full and the next one is missing",
            UnprovenEnd::Damaged => "the end of the WAL cannot be read",
        })
    }
}

/// Splits entries after an index.
pub(super) fn split_after(entries: &[Entry], index: u64) -> (&[Entry], &[Entry]) {
    entries.split_at(entries.partition_point(|entry| entry.index <= index))
}

#[derive(Default)]
pub(super) struct Log {
    segments: Vec<(String, Source)>,
    /// Entries without a gap, in order. No run is empty. The last may go beyond `commit`.
    pub(super) runs: Vec<Vec<Entry>>,
    /// The last entry that is known to be committed, whether or not it can be read.
    pub(super) commit: u64,
    pub(super) metadata: Option<WalMetadata>,
    pub(super) last_snapshot: SnapshotRecord,
    /// Whether it begins as that of a restored member, whose database was not empty.
    pub(super) is_restored: bool,
    pub(super) has_v2_data: bool,
    pub(super) unproven_end: Option<UnprovenEnd>,
    /// The term and the index of the last entry.
    pub(super) last_entry: (u64, u64),
    /// The index of the last request for users or roles.
    pub(super) last_user_change: u64,
    /// The first index of each term but the first, in order. Entries may be lost before each.
    term_starts: Vec<u64>,
    /// The index and the revision of each request for a compaction.
    pub(super) compactions: Vec<(u64, i64)>,
    /// For each key and value that is put, the entry; `None` if there are several.
    pub(super) puts: HashMap<Fingerprint, Option<u64>>,
    /// The checksums of the keys that are put with their old value.
    pub(super) kept_values: HashSet<u32>,
    /// For each lease, the last entry that asks to revoke it. Earlier ones may have been refused.
    pub(super) revoked: HashMap<i64, u64>,
    /// The checksums of all keys that a request writes or compares.
    pub(super) keys: HashSet<u32>,
    /// The ranges that a request deletes or compares, as key and range end.
    pub(super) ranges: HashSet<(Vec<u8>, Vec<u8>)>,
    pub(super) damage: Vec<String>,
    pub(super) notes: Vec<String>,
}

/// The state while the segments are read.
#[derive(Default)]
struct Reader {
    log: Log,
    entries: Vec<Entry>,
    /// After damage or a leader's snapshot, the commit index before it.
    commit_at_break: Option<u64>,
    has_v2_data: bool,
    /// Where the records of the last segment end.
    end_offset: u64,
}

impl Log {
    pub(super) fn read(
        segments: Vec<(String, Source)>,
        snapshot_index: u64,
    ) -> Result<Log, SalvageError> {
        let (mut reader, mut chain, mut named) = (Reader::default(), None, snapshot_index);
        for (number, (name, source)) in segments.iter().enumerate() {
            let len = usize::try_from(source.size_bytes()).unwrap_or(usize::MAX);
            let bytes = source.read_at(0, len.min(MAX_SEGMENT_BYTES))?;
            let mut records = SegmentReader::new(&bytes, chain, number + 1 == segments.len());
            reader.segment((number, name), &bytes, &mut records);
            chain = Some(records.crc());
            if number + 1 == segments.len() && reader.end_offset >= SEGMENT_BYTES {
                reader.log.unproven_end.get_or_insert(UnprovenEnd::Closed);
            }
            if records.offset() == 0 || reader.commit_at_break.is_some() {
                let first_index = parse_segment_name(name).map_or(0, |(_, index)| index);
                named = named.max(first_index.saturating_sub(1));
            }
            if reader.entries.len() > MAX_ITEMS {
                return Err(SalvageError::TooMany("entries in the WAL"));
            }
        }
        let Reader { mut log, entries, has_v2_data, .. } = reader;
        let runs = entries.chunk_by(|entry, next| entry.index + 1 == next.index);
        log.runs = runs.map(<[Entry]>::to_vec).collect();
        // The entries of term 1 only name the first members.
        let pairs = entries.windows(2).filter(|pair| (2..pair[1].term).contains(&pair[0].term));
        log.term_starts = pairs.map(|pair| pair[1].index).collect();
        log.last_entry = entries.last().map_or((0, 0), |last| (last.term, last.index));
        log.last_user_change = log.last_user_change.min(log.last_entry.1);
        if segments.is_empty() {
            log.unproven_end = Some(UnprovenEnd::NoFile);
        }
        (log.segments, log.commit) = (segments, log.commit.max(named).min(MAX_INDEX));
        log.has_v2_data = has_v2_data;
        if has_v2_data {
            log.notes
                .push("the WAL has requests of the v2 API, whose data no snapshot holds".into());
        }
        Ok(log)
    }

    /// Raises `commit` to what the database has applied. A member that is alone commits all that
    /// it has written. Later entries stay up to the last one that changes data.
    pub(super) fn find_commit(&mut self, (applied, term): (u64, u64), is_alone: bool) {
        // The lost end of the WAL may have replaced entries.
        if self.entries().next_back().is_some_and(|last| last.index < applied && last.term < term) {
            self.drop_after(self.commit);
        }
        let last = self.entries().next_back().filter(|_| is_alone).map_or(0, |entry| entry.index);
        self.commit = self.commit.max(applied).max(last);
        let last = self.entries().rfind(|entry| entry.changes_data());
        self.drop_after(last.map_or(0, |entry| entry.index).max(self.commit));
    }

    /// Drops the entries after `commit`, because another leader has written others.
    pub(super) fn drop_replaced(&mut self) {
        let is_dropped = |entry: &&Entry| entry.index > self.commit && entry.changes_data();
        let dropped = self.entries().filter(is_dropped).count();
        if dropped > 0 {
            self.notes.push(format!(
                "unconfirmed requests at the end of the WAL are left out, because the cluster has \
                 gone on without them: {dropped}"
            ));
        }
        self.drop_after(self.commit);
    }

    fn drop_after(&mut self, index: u64) {
        self.runs.iter_mut().for_each(|run| run.retain(|entry| entry.index <= index));
        self.runs.retain(|run| !run.is_empty());
    }

    /// The indexes up to `through` at which a term follows another.
    pub(super) fn term_starts(&self, through: u64) -> &[u64] {
        &self.term_starts[..self.term_starts.partition_point(|start| *start <= through)]
    }

    /// How many revisions the entries after an index can have made, with those that are lost.
    pub(super) fn writes_after(&self, index: u64) -> i64 {
        let last = self.entries().next_back().map_or(0, |last| last.index).max(self.commit);
        let is_harmless = |entry: &&Entry| !matches!(entry.kind, Kind::Keys | Kind::Lease);
        let harmless = self.entries().filter(|entry| entry.index > index).filter(is_harmless);
        let writes = last.saturating_sub(index + harmless.count() as u64);
        i64::try_from(writes).unwrap_or(MAX_REVISION)
    }

    /// Whether it begins with a new, empty cluster.
    pub(super) fn is_whole(&self) -> bool {
        !self.is_restored && self.entries().next().is_some_and(|entry| entry.index == 1)
    }

    pub(super) fn entries(&self) -> impl DoubleEndedIterator<Item = &Entry> {
        self.runs.iter().flatten()
    }

    pub(super) fn entry(&self, index: u64) -> Option<&Entry> {
        let run = self.runs[..self.runs.partition_point(|run| run[0].index <= index)].last()?;
        run.get(usize::try_from(index - run[0].index).ok()?)
    }

    /// The index of the one entry that puts a record's key and value.
    pub(super) fn only_put(&self, record: &Located) -> Option<u64> {
        self.puts.get(&record.fingerprint).copied().flatten().filter(|_| !record.is_tombstone)
    }

    pub(super) fn term_at(&self, index: u64) -> Option<u64> {
        self.entry(index).map(|entry| entry.term)
    }

    pub(super) fn payload(&self, entry: &Entry) -> Result<Cow<'_, [u8]>, SalvageError> {
        Ok(self.segments[entry.segment].1.read_at(entry.offset.into(), entry.len as usize)?)
    }

    /// The request in an entry that is neither [`Kind::ConfChange`] nor [`Kind::Other`].
    pub(super) fn request(&self, entry: &Entry) -> Result<Box<EntryRequest>, SalvageError> {
        match Payload::decode(&self.payload(entry)?) {
            Ok(Payload::Request(request)) => Ok(request),
            _ => Err(std::io::Error::other("the WAL has changed while it was read").into()),
        }
    }

    /// Notes what a request has in it.
    fn classify(&mut self, entry: &EntryRequest, index: u64) -> Kind {
        let (request, all) = (&entry.request, Writes::of(&entry.request));
        let compared = all.compares.iter().map(|compare| (&*compare.key, &*compare.range_end));
        for (key, end) in all.writes.iter().map(|(write, _)| write.range()).chain(compared) {
            match end {
                [] => self.keys.insert(crc32c::crc32c(key)),
                _ => self.ranges.insert((key.to_vec(), end.to_vec())),
            };
        }
        for put in all.puts() {
            let fingerprint = Fingerprint::of(&put.key, &put.value);
            self.kept_values.extend(put.ignore_value.then_some(fingerprint.key));
            self.puts.entry(fingerprint).or_insert(Some(index)).take_if(|other| *other != index);
        }
        if let Some(revoke) = request.lease_revoke {
            self.revoked.insert(revoke.id, index);
        }
        if let Some(compaction) = &request.compaction {
            self.compactions.push((index, compaction.revision.max(-1)));
            return Kind::Compaction;
        }
        if changes_access(request) && request.alarm.is_none() {
            self.last_user_change = index;
        }
        match () {
            () if !all.writes.is_empty() => Kind::Keys,
            () if request.lease_grant.is_some() || request.lease_revoke.is_some() => Kind::Lease,
            () if request.lease_checkpoint.is_some() => Kind::Lease,
            () if changes_access(request) => Kind::Access,
            () if entry.is_about_members() => Kind::MemberInfo,
            () => Kind::Other,
        }
    }
}

impl Reader {
    fn segment(
        &mut self,
        (number, name): (usize, &str),
        bytes: &[u8],
        records: &mut SegmentReader<'_>,
    ) {
        let (file, mut is_in_damage) = (format!("WAL {name}"), false);
        loop {
            let offset = records.offset();
            self.end_offset = offset;
            let damage = match records.next_record() {
                Ok(Some(record)) => {
                    is_in_damage = false;
                    self.record(record, number, bytes);
                    continue;
                }
                Ok(None) => None,
                Err(damage) => Some(damage),
            };
            let goes_on = records.skip_damage();
            let finding = match damage {
                None if offset == 0 && !goes_on => "the file is empty".to_owned(),
                None if !goes_on => return,
                None => format!("zeros at byte {offset}, before further entries"),
                Some(damage) if damage.torn && !records.clone().skip_damage() => {
                    return self
                        .log
                        .notes
                        .push(format!("the WAL ends in a torn write: {}", damage.fault));
                }
                Some(damage) => format!("the frame at byte {offset}: {}", damage.fault),
            };
            if !std::mem::replace(&mut is_in_damage, true) {
                add_line(&mut self.log.damage, &file, finding);
            }
            self.commit_at_break.get_or_insert(self.log.commit);
            self.log.unproven_end = Some(UnprovenEnd::Damaged);
            if !goes_on {
                return;
            }
        }
    }

    fn record(&mut self, record: Record<'_>, segment: usize, bytes: &[u8]) {
        match record {
            Record::Crc(_) => {}
            Record::Metadata(metadata) => drop(self.log.metadata.get_or_insert(metadata)),
            Record::State(state) => {
                self.continue_in(state.term);
                self.log.commit = self.log.commit.max(state.commit);
            }
            Record::Snapshot(snapshot) => {
                self.log.is_restored |= snapshot.index > 0 && snapshot.term == 1;
                if snapshot.index > self.log.commit {
                    self.commit_at_break.get_or_insert(self.log.commit);
                }
                self.log.last_snapshot = snapshot;
            }
            Record::Entry(entry) => self.entry(&entry, segment, bytes),
        }
    }

    /// If the term has changed in a break, a new leader may have replaced uncommitted entries.
    fn continue_in(&mut self, term: u64) {
        if let Some(commit) = self.commit_at_break.take()
            && self.entries.last().is_some_and(|last| last.term != term)
        {
            self.entries.truncate(split_after(&self.entries, commit).0.len());
        }
    }

    fn entry(&mut self, entry: &raftpb::Entry<'_>, segment: usize, bytes: &[u8]) {
        let raftpb::Entry { index, term, data, .. } = *entry;
        let replaces = self.entries.last().is_some_and(|last| last.index >= index);
        // The checksum does not cover a record's type, so this may be a hard state.
        let is_impossible = replaces && index <= self.log.commit
            || entry.kind != EntryKind::Normal && data.is_empty();
        if is_impossible || !(1..MAX_INDEX).contains(&index) {
            return;
        }
        self.continue_in(term);
        self.entries.truncate(split_after(&self.entries, index - 1).0.len());
        let kind = match entry.kind {
            EntryKind::ConfChange => Kind::ConfChange,
            EntryKind::ConfChangeV2 => Kind::Other,
            EntryKind::Normal => match Payload::decode(data) {
                Ok(Payload::Request(request)) => self.log.classify(&request, index),
                Ok(Payload::Empty) => Kind::Other,
                Err(PayloadError::DisallowedV2 { method, .. }) => {
                    self.has_v2_data |= !["QGET", "SYNC"].contains(&method.as_str());
                    Kind::Other
                }
                Err(_) => {
                    self.log.unproven_end = Some(UnprovenEnd::Damaged);
                    let finding = format_args!("entry {index} has no request that is known here");
                    return add_line(&mut self.log.damage, "WAL", finding);
                }
            },
        };
        let offset = data.as_ptr().addr().wrapping_sub(bytes.as_ptr().addr());
        let [offset, len] = [offset, data.len()].map(|size| u32::try_from(size).unwrap_or(0));
        self.entries.push(Entry { index, kind, term, segment, offset, len });
        self.log.unproven_end = None;
    }
}
