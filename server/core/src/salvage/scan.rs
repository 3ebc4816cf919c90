//! Collects the records and the nodes of the bucket `key` from all pages of a file, freed or not.

use std::collections::HashSet;
use std::ops::Range;

use holdfast_bolt::{RawFile, RawNode};

use super::files::{Located, Place};
use super::{Doubt, MAX_ITEMS, SalvageError, Source};
use crate::buckets::{ALARM, Entries, KEY, Lease};
use crate::record::KeyValue;
use crate::revision::{BucketKey, Revision};

/// No cluster gets this far. Sums of revisions below it do not overflow.
pub(super) const MAX_REVISION: i64 = i64::MAX / 2;
/// No transaction has so many records. Estimated records get the sub revisions from here on.
pub(super) const FIRST_ESTIMATED_SUB: u32 = 1 << 30;
/// The leases that are collected, in case their bucket cannot be read.
const MAX_LEASES: usize = 250_000;
/// A tombstone does not repeat its revision, so only its distance shows wrong bytes in that.
const MAX_TOMBSTONE_STEP: i64 = 1 << 40;
/// A value that ends in so many zeros may end in a page that was written for a shorter one.
const TRAILING_ZEROS: usize = 16;

/// A branch or a leaf of the bucket `key`.
pub(super) struct Node {
    pub(super) page: u64,
    pub(super) first: Revision,
    /// Its last key before any damage.
    pub(super) last: Revision,
    pub(super) content: Content,
}

pub(super) enum Content {
    /// The first key and the page of each child.
    Branch(Box<[(Revision, u64)]>),
    /// Its records in [`Scan::records`], and whether they are all that it had.
    Leaf(Range<usize>, bool),
}

#[derive(Default)]
pub(super) struct Scan {
    /// In the order of their pages.
    pub(super) nodes: Vec<Node>,
    pub(super) records: Vec<Located>,
    /// The pages that may be the root of a version of the root bucket.
    pub(super) roots: Vec<u64>,
    /// The entries of all leaves of the bucket `lease`.
    pub(super) leases: Entries,
    /// The offsets of the records that are doubted only for zeros such as an archive has.
    pub(super) padded: HashSet<u64>,
}

impl Scan {
    pub(super) fn of(
        file: &RawFile<&Source>,
        place: Place,
        size_bytes: u64,
    ) -> Result<Scan, SalvageError> {
        let mut scan = Scan::default();
        file.scan(|node| {
            if node.elements().next().is_some_and(|(name, _)| name == ALARM) {
                scan.roots.push(node.page());
            }
            if node.is_leaf() {
                scan.add_leases(node);
                let inline = node.inline_bucket(KEY);
                scan.add_leaf(inline.as_ref().unwrap_or(node), place, file.page_size(), size_bytes);
            } else {
                scan.nodes.extend(branch(node));
            }
            match scan.records.len() > MAX_ITEMS {
                true => Err(SalvageError::TooMany("records")),
                false => Ok(()),
            }
        })?;
        Ok(scan)
    }

    fn add_leases(&mut self, leaf: &RawNode<'_>) {
        let entries = leaf.elements().map(|(key, value)| (key, &leaf.bytes()[value]));
        let leases = entries.map_while(|(key, value)| {
            let id = i64::from_be_bytes(key.try_into().ok()?);
            let lease = Lease::decode(value).ok().filter(|lease| lease.id == id && id != 0)?;
            Some((key.to_vec(), lease.to_bytes()))
        });
        self.leases.extend(leases.take(MAX_LEASES - self.leases.len()));
    }

    fn add_leaf(&mut self, leaf: &RawNode<'_>, place: Place, page_size: usize, size_bytes: u64) {
        let (start, mut sound) = (self.records.len(), None);
        let mut foreign = leaf.foreign_from(page_size).unwrap_or(usize::MAX);
        for (key, value) in leaf.elements() {
            let previous = self.records[start..].last().map(Located::revision);
            let found = decode(key, &leaf.bytes()[value.clone()]).filter(|(at, _)| {
                let step = previous.map_or(0, |previous| at.revision.main - previous.main);
                (!at.tombstone || step < MAX_TOMBSTONE_STEP)
                    && previous < Some(at.revision)
                    && leaf.offset() + value.end as u64 <= size_bytes
            });
            let Some((at, content)) = found else {
                sound.get_or_insert(self.records.len());
                if BucketKey::decode(key).is_err() || value.start >= page_size {
                    foreign = foreign.min(value.start - value.start % page_size);
                }
                continue;
            };
            let overflows = value.end > page_size;
            let has_zeros = place == Place::Database
                && has_blank_part(leaf.bytes(), &value, page_size)
                && !is_zero(content.value);
            let offset = leaf.offset() + value.start as u64;
            if has_zeros && !has_lost_page(leaf.bytes(), &value, page_size) {
                self.padded.insert(offset);
            }
            self.records.push(Located {
                place,
                offset,
                len: u32::try_from(value.len()).unwrap_or(u32::MAX),
                overflows,
                doubt: has_zeros.then_some(Doubt::Damaged),
                ..Located::of(at, &content)
            });
        }
        for record in &mut self.records[start..] {
            if record.offset + u64::from(record.len) - leaf.offset() > foreign as u64 {
                record.doubt = Some(Doubt::Damaged);
                self.padded.remove(&record.offset);
            }
        }
        let records = start..sound.unwrap_or(self.records.len());
        if !records.is_empty() {
            self.nodes.push(Node {
                page: leaf.page(),
                first: self.records[start].revision(),
                last: self.records[records.end - 1].revision(),
                content: Content::Leaf(records, sound.is_none() && leaf.is_packed()),
            });
        }
    }
}

fn bucket_key(bytes: &[u8]) -> Option<BucketKey> {
    BucketKey::decode(bytes).ok().filter(|key| {
        (1..MAX_REVISION).contains(&key.revision.main)
            && key.revision.sub < FIRST_ESTIMATED_SUB.into()
    })
}

fn branch(node: &RawNode<'_>) -> Option<Node> {
    let children = node.children().map(|(key, page)| Some((bucket_key(key)?.revision, page)));
    let children: Box<[_]> = children.collect::<Option<_>>()?;
    let (first, last) = (children.first()?.0, children.last()?.0);
    let is_sound = node.is_packed() && children.is_sorted_by(|one, next| one.0 < next.0);
    is_sound.then(|| Node { page: node.page(), first, last, content: Content::Branch(children) })
}

/// A record, if etcd can have written it.
fn decode<'a>(key: &[u8], value: &'a [u8]) -> Option<(BucketKey, KeyValue<'a>)> {
    let (at, content) = (bucket_key(key)?, KeyValue::decode(value).ok()?);
    let is_possible = match at.tombstone {
        _ if content.key.is_empty() => value.is_empty() && !at.tombstone,
        true => content == KeyValue { key: content.key, ..KeyValue::default() },
        false => {
            content.mod_revision == at.revision.main
                && (1..=at.revision.main).contains(&content.create_revision)
                && (1..MAX_REVISION).contains(&content.version)
        }
    };
    (is_possible && content.to_bytes() == value).then_some((at, content))
}

/// Whether a value fills an overflow page with zeros, or ends in one with zeros.
fn has_blank_part(leaf: &[u8], value: &Range<usize>, page_size: usize) -> bool {
    let Some(rest) = leaf.get(value.start.next_multiple_of(page_size)..value.end) else {
        return false;
    };
    rest.chunks_exact(page_size).chain(rest.rchunks_exact(TRAILING_ZEROS).take(1)).any(is_zero)
}

/// Whether a value's zeros begin where a page does. Its own zeros begin anywhere.
fn has_lost_page(leaf: &[u8], value: &Range<usize>, page_size: usize) -> bool {
    let is_blank = |bytes: Range<usize>| leaf.get(bytes).is_some_and(is_zero);
    (value.start.next_multiple_of(page_size)..value.end).step_by(page_size).any(|start| {
        let end = value.end.min(start + page_size);
        end - start >= TRAILING_ZEROS
            && is_blank(start..end)
            && !is_blank(start.saturating_sub(4)..start)
    })
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0)
}
