//! The combined hash against the one over the records' bytes.

use super::*;
use holdfast_core::hashkv::{HashScope, RecordSource, hashkv};
use holdfast_core::record::{KeyValue, Record};
use holdfast_vault::format::OwnedRecord;
use proptest::prelude::*;

struct Records(Vec<OwnedRecord>);

impl RecordSource for Records {
    type Error = ScanError;

    fn scan(
        &self,
        visit: &mut dyn FnMut(Record<'_>) -> Result<(), ScanError>,
    ) -> Result<(), ScanError> {
        self.0.iter().try_for_each(|one| {
            visit(Record::parse(&Checksum::of(&one.as_record())?.at.encode(), &one.value)?)
        })
    }
}

fn spool() -> SpoolWriter {
    SpoolWriter::create(&std::env::temp_dir(), u64::MAX).unwrap()
}

fn checksums(records: &[OwnedRecord]) -> Checksums {
    let mut to = spool();
    for record in records {
        Checksum::of(&record.as_record()).unwrap().write(&mut to).unwrap();
    }
    Checksums::new(to).unwrap()
}

fn history(base: Arc<Checksums>, logged: &[OwnedRecord]) -> History {
    History {
        base,
        logged: checksums(logged),
        values: spool().finish().unwrap(),
        revision: logged.last().unwrap().revision.0,
        leases: KnownLeases::new(),
    }
}

/// Two records in each revision from 2 on. The first key is never deleted.
fn records(changes: &[(u8, Option<usize>)]) -> Vec<OwnedRecord> {
    let record = |(at, (key, size)): (i64, &(u8, Option<usize>))| {
        let value =
            KeyValue { key: &[*key], value: &vec![7; size.unwrap_or(0)], ..KeyValue::default() }
                .to_bytes();
        OwnedRecord { revision: (at / 2, at % 2), tombstone: size.is_none(), value: value.into() }
    };
    (4..).zip([(255, Some(1))].iter().chain(changes)).map(record).collect()
}

fn compare_hashes(changes: &[(u8, Option<usize>)], first: i64, more: i64) {
    let records = records(changes);
    let base = history(Arc::new(checksums(&[])), &records[..20]).compact(first, spool()).unwrap();
    let history = history(base.checksums, &records[20..]);
    let scope = HashScope {
        revision: history.revision,
        compact_revision: (first + more).min(history.revision),
    };
    let found = history.compact(scope.compact_revision, spool()).unwrap();
    assert_eq!(Ok(found.hash), hashkv(&Records(records), scope));
}

proptest! {
    #[test]
    fn crcs_combine(first: u32, second: u32, length: u32, shift in 0u32..32) {
        let length = (length >> shift).max(1);
        let expected = crc32c::crc32c_combine(first, second, length as usize);
        assert_eq!(crc::combine(first, second, length), expected);
    }

    #[test]
    fn checksums_give_hashkv_after_two_compactions(
        changes in prop::collection::vec((0u8..6, prop::option::of(0usize..600)), 21..60),
        first in -1i64..=11,
        more in 0i64..25,
    ) {
        compare_hashes(&changes, first, more);
    }
}

#[test]
fn differences_are_named_but_not_compacted_records() {
    let mut read = records(&[(1, Some(1)); 13]);
    let mut logged = read[..12].to_vec();
    logged[6].value = [&logged[6].value[..], &[0x30, 1]].concat().into();
    logged.remove(3);
    read.remove(11);
    read.remove(1);
    let found = history(Arc::new(checksums(&[])), &logged).differences(&checksums(&read), 3);
    assert_eq!(found.unwrap(), BTreeSet::from([3, 5, 7]));
}
