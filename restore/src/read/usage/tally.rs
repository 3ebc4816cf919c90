//! Counts keys and writes by resource and namespace, or by prefix. No input or output happens here.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, RandomState};

use holdfast_core::record::KeyValue;
use holdfast_kube::layout::Layout;
use serde::Serialize;

use super::Space;
use crate::read::browse::BrowseError;
use crate::support::text;

/// Each takes at most 40 bytes.
const MAX_KEYS: usize = 25_000_000;
/// Beyond this, new namespaces count as one. Beyond twice this, so do new resources and prefixes.
const MAX_GROUPS: usize = 50_000;
/// Longer names are cut.
const MAX_NAME_BYTES: usize = 400;
/// The written keys that are counted at once. Then the less busy half is forgotten.
const MAX_WRITTEN_KEYS: usize = 100_000;
const OTHERS: &str = "(others)";
/// What a record takes in a page beside its key and value: its revision, numbers and header.
const RECORD_BYTES: usize = 48;

/// The figures of a resource, a prefix or a key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Row {
    /// In printable characters.
    pub name: String,
    /// Empty: the row is about all namespaces, or there is none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// The live keys.
    pub keys: u64,
    /// Their records.
    pub bytes: u64,
    /// Puts and deletions.
    pub writes: u64,
    /// Their records.
    pub written_bytes: u64,
}

/// The count so far.
pub struct Tally {
    layout: Layout,
    depth: usize,
    hasher: RandomState,
    /// The size of each live key, by the key's hash.
    live: HashMap<u64, u64>,
    /// By the hash of name and namespace.
    groups: HashMap<u64, Row>,
    /// By the key's hash.
    written: HashMap<u64, Row>,
    /// The database as a whole.
    pub space: Space,
}

impl Row {
    /// Such as `pods (3 keys, 1.2 MiB)`.
    pub fn summary(&self) -> String {
        let (keys, bytes) = (text::count(self.keys, "key"), text::bytes(self.bytes));
        let written = (self.writes > 0).then(|| text::bytes(self.written_bytes));
        let written = written.map(|bytes| format!(", {bytes} written")).unwrap_or_default();
        format!("{} ({keys}, {bytes}{written})", self.name)
    }

    fn named(name: &[u8], namespace: &[u8]) -> Row {
        let shown = |name: &[u8]| text::printable(&name[..name.len().min(MAX_NAME_BYTES)]).into();
        Row { name: shown(name), namespace: shown(namespace), ..Row::default() }
    }

    fn add_write(&mut self, bytes: u64) {
        self.writes += 1;
        self.written_bytes += bytes;
    }
}

impl Default for Tally {
    fn default() -> Tally {
        Tally::new(Layout::default(), 2)
    }
}

impl Tally {
    /// Keys outside of the `layout` are grouped by their first `depth` folders.
    pub fn new(layout: Layout, depth: usize) -> Tally {
        let (hasher, live, groups, written, space) = Default::default();
        Tally { layout, depth, hasher, live, groups, written, space }
    }

    /// Adds the next record of a database.
    pub fn add(&mut self, record: &KeyValue<'_>, is_deletion: bool) -> Result<(), BrowseError> {
        // The empty key marks a raised revision.
        if record.key.is_empty() {
            return Ok(());
        }
        if self.live.len() >= MAX_KEYS {
            return Err(BrowseError::TooMany("25 million keys"));
        }
        let (id, bytes) = (self.hasher.hash_one(record.key), size(record));
        let old = if is_deletion { self.live.remove(&id) } else { self.live.insert(id, bytes) };
        let obsolete = old.unwrap_or(0) + if is_deletion { bytes } else { 0 };
        match is_deletion {
            true => self.space.add_tombstone(record.mod_revision, bytes, old.unwrap_or(0)),
            false => self.space.add(record.mod_revision, bytes, obsolete),
        }
        let group = self.group(record.key);
        group.keys = (group.keys + u64::from(!is_deletion)).saturating_sub(old.is_some().into());
        group.bytes = (group.bytes + bytes).saturating_sub(obsolete);
        Ok(())
    }

    /// Counts a write, in any order.
    pub(super) fn add_write(&mut self, record: &KeyValue<'_>) {
        if record.key.is_empty() {
            return;
        }
        self.group(record.key).add_write(size(record));
        if self.written.len() >= MAX_WRITTEN_KEYS {
            let mut all = Vec::from_iter(self.written.iter().map(|(id, row)| (row.writes, *id)));
            for (_, id) in all.select_nth_unstable(MAX_WRITTEN_KEYS / 2).0 {
                self.written.remove(id);
            }
        }
        let row = self.written.entry(self.hasher.hash_one(record.key));
        row.or_insert_with(|| Row::named(record.key, b"")).add_write(size(record));
    }

    fn group(&mut self, key: &[u8]) -> &mut Row {
        let mut names = match self.layout.parts(key) {
            Some([resource, namespace, _]) => [resource, namespace].map(str::as_bytes),
            None => [prefix(key, self.depth), b""],
        };
        for (part, limit) in [(1, MAX_GROUPS), (0, 2 * MAX_GROUPS)] {
            if self.groups.len() >= limit
                && !names[part].is_empty()
                && !self.groups.contains_key(&self.hasher.hash_one(names))
            {
                names[part] = OTHERS.as_bytes();
            }
        }
        let group = self.groups.entry(self.hasher.hash_one(names));
        group.or_insert_with(|| Row::named(names[0], names[1]))
    }

    /// The resources and prefixes, the largest first.
    pub fn resources(&self) -> Vec<Row> {
        let mut sums: BTreeMap<&str, Row> = BTreeMap::new();
        for row in self.groups.values() {
            let sum = sums.entry(&row.name).or_default();
            sum.name.clone_from(&row.name);
            sum.keys += row.keys;
            sum.bytes += row.bytes;
            sum.writes += row.writes;
            sum.written_bytes += row.written_bytes;
        }
        sorted(sums.into_values(), |row| (row.bytes, row.written_bytes))
    }

    /// The resources of each namespace, the largest first.
    pub(super) fn namespaces(&self) -> Vec<Row> {
        let rows = self.groups.values().filter(|row| !row.namespace.is_empty());
        sorted(rows.cloned(), |row| (row.bytes, row.written_bytes))
    }

    /// The keys with the most writes first.
    pub(super) fn into_busiest(self) -> Vec<Row> {
        let rows = self.written.into_iter().map(|(id, row)| match self.live.get(&id) {
            Some(&bytes) => Row { keys: 1, bytes, ..row },
            None => row,
        });
        sorted(rows, |row| (row.writes, row.written_bytes))
    }
}

fn sorted(rows: impl Iterator<Item = Row>, weight: fn(&Row) -> (u64, u64)) -> Vec<Row> {
    let mut rows = Vec::from_iter(rows.filter(|row| row.keys + row.writes > 0));
    rows.sort_by(|one, other| {
        let [one, other] =
            [one, other].map(|row| (Reverse(weight(row)), &row.name, &row.namespace));
        one.cmp(&other)
    });
    rows
}

fn size(record: &KeyValue<'_>) -> u64 {
    (record.key.len() + record.value.len() + RECORD_BYTES) as u64
}

/// At most the first `depth` folders of a key.
fn prefix(key: &[u8], depth: usize) -> &[u8] {
    let slashes = (1..key.len()).filter(|at| key[*at] == b'/');
    slashes.take(depth).last().map_or(b"(top level)", |end| &key[..=end])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(tally: &mut Tally, key: &str, length: usize) {
        let (key, value) = (key.as_bytes(), &vec![0; length][..]);
        let record = KeyValue { key, value, ..KeyValue::default() };
        tally.add(&record, length == 0).unwrap();
        tally.add_write(&record);
    }

    #[test]
    fn only_the_last_version_of_a_key_is_live() {
        let mut tally = Tally::default();
        for (key, length) in
            [("/a/b/c/d", 900), ("/a/b/c/d", 44), ("a/b", 9), ("a/b", 0), ("\n", 1)]
        {
            write(&mut tally, key, length);
        }
        let rows = tally.resources();
        let rows = Vec::from_iter(rows.iter().map(|row| (&*row.name, row.keys, row.bytes)));
        assert_eq!(rows, [("/a/b/", 1, 100), ("(top level)", 1, 50), ("a/", 0, 0)]);
        assert_eq!(tally.space.live_bytes(), 150);
        assert!(!tally.into_busiest()[2].name.contains('\n'));
    }

    #[test]
    fn a_flood_beyond_all_limits_leads_and_hides_no_busy_key() {
        let mut tally = Tally::default();
        for number in 0..120_000 {
            write(&mut tally, &format!("/registry/a.io/jobs/n{number}/x"), 1);
            if number % 1000 == 0 {
                write(&mut tally, "/registry/leases/a/b", 5000);
            }
        }
        assert!(tally.groups.len() <= MAX_GROUPS + 1 && tally.written.len() <= MAX_WRITTEN_KEYS);
        let first = tally.resources().remove(0);
        assert_eq!((&*first.name, first.keys), ("a.io/jobs", 120_000));
        assert_eq!(tally.into_busiest()[0].writes, 120);
    }
}
