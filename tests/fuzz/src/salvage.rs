//! The fuzz target for a damaged member. The first piece is the database, and each further one is
//! a record of the WAL as in [`crate::member::wal`].

use crate::member::frame;
use crate::pieces::{Pieces, join};
use holdfast_bolt::fault::{MemoryDisk, SharedDisk};
use holdfast_bolt::{Store, StoreOptions};
use holdfast_core::backend::{Backend, BoltBase};
use holdfast_core::buckets::{ALL, META};
use holdfast_core::hashkv::RecordSource;
use holdfast_core::machine::Shared;
use holdfast_core::request::Payload;
use holdfast_core::salvage::{Backup, Input, SalvageError, ValueCheck, salvage};
use holdfast_core::wire::{put_bytes, put_u64};
use holdfast_core::{auth, lease, meta, mvcc, wal};
use std::sync::{Arc, LazyLock};

/// Salvages the input without and with a backup. Damage is never an error, and the records of a
/// result are in order.
pub fn run(data: &[u8]) {
    static BACKUP: LazyLock<Vec<u8>> = LazyLock::new(|| member(30).swap_remove(0));
    let mut pieces = Pieces(data);
    let (mut database, mut crc, mut log) = (pieces.next().to_vec(), 0, Vec::new());
    crate::bolt::correct_checksums(&mut database);
    while !pieces.is_empty() {
        match pieces.next().split_first() {
            Some((0, raw)) => log.extend_from_slice(raw),
            Some((kind, content)) => frame(&mut log, u64::from(*kind), &mut crc, content),
            None => {}
        }
    }
    let backup = Backup { database: Arc::new(BACKUP.clone()), has_exact_index: true };
    for backup in [None, Some(backup)] {
        let salvaged = match salvage(Input {
            database: Arc::new(database.clone()),
            segments: vec![(wal::segment_name(0, 0), Arc::new(log.clone()))],
            snapshot_index: 0,
            backup,
            scratch: Box::new(MemoryDisk::new()),
            check_value: |_, _| ValueCheck::Opaque,
        }) {
            Err(SalvageError::Pages(_)) => return,
            other => other.expect("only overlapping pages are refused"),
        };
        let mut last = None;
        let read = salvaged.scan(&mut |record| {
            assert!(last.replace(record.at.revision) < last, "the records are in order");
            Ok(record.key_value().map(drop)?)
        });
        read.expect("the result can be read");
    }
}

/// Members of several ages, with their whole WAL and with its second half.
pub fn seeds() -> Vec<Vec<u8>> {
    let inputs = |pieces: Vec<Vec<u8>>| {
        let pieces = Vec::from_iter(pieces.iter().map(Vec::as_slice));
        [join(&pieces), join(&[&pieces[..2], &pieces[pieces.len() / 2..]].concat())]
    };
    [8, 45, 90].map(member).into_iter().flat_map(inputs).collect()
}

fn message(numbers: &[(u64, u64)], parts: &[(u64, &[u8])]) -> Vec<u8> {
    let mut out = Vec::new();
    numbers.iter().for_each(|(field, number)| put_u64(&mut out, *field, *number));
    parts.iter().for_each(|(field, bytes)| put_bytes(&mut out, *field, bytes));
    out
}

/// An InternalRaftRequest.
fn request(index: u64, revision: u64) -> Vec<u8> {
    let (key, lease) = (format!("k{}", index % 23), index / 20 + 1);
    let value = index.to_string().repeat(if index % 17 == 0 { 700 } else { 40 });
    let put = message(&[(3, lease * (index % 2))], &[(1, key.as_bytes()), (2, value.as_bytes())]);
    let (field, body) = match index % 20 {
        1 => (8, message(&[(1, 60), (2, lease)], &[])),
        5 => (5, message(&[], &[(1, b"k1"), (2, b"k12")])),
        9 => (9, message(&[(1, lease - 1)], &[])),
        12 => (7, message(&[(1, revision - 4)], &[])),
        14 => (1200, message(&[], &[(1, key.as_bytes())])),
        16.. => {
            let compare = message(&[(2, 2), (6, index % 2 * revision)], &[(3, key.as_bytes())]);
            (6, message(&[], &[(1, &compare), (2, &message(&[], &[(2, &put)]))]))
        }
        _ => (4, put),
    };
    message(&[(1, index)], &[(field, &body)])
}

/// The pieces of a member that has applied so many entries.
fn member(entries: u64) -> Vec<Vec<u8>> {
    let disk = SharedDisk::new(MemoryDisk::new());
    let options = StoreOptions { page_size: 1024, ..StoreOptions::default() };
    let file = Arc::new(Store::open(disk.clone(), options).expect("it is in memory"));
    let backend = Backend::new(Box::new(BoltBase::new(file.clone()))).expect("it is in memory");
    ALL.into_iter().for_each(|name| backend.create_bucket(name));
    let mut store = mvcc::Store::open(backend.clone()).expect("it is empty").0;
    let leases = lease::Leases::new(Default::default()).into();
    let shared = Shared { leases, auth: auth::Auth::new().0.into(), alarms: Default::default() };
    let mut pieces = vec![Vec::new(), [vec![1], message(&[(1, 1), (2, 1)], &[])].concat()];
    for index in 1..=entries {
        let data = request(index, store.revision().cast_unsigned());
        if let Ok(Payload::Request(request)) = Payload::decode(&data) {
            let _ = shared.apply(&mut store, &request, Default::default());
        }
        pieces.push([vec![2], message(&[(2, 2), (3, index)], &[(4, &data)])].concat());
        if index % 6 == 0 {
            store.compact_batch(100).expect("it is in memory");
            backend.put(META, meta::CONSISTENT_INDEX, index.to_be_bytes().to_vec().into());
            backend.commit().expect("it is in memory");
        }
    }
    pieces.push([vec![3], message(&[(1, 2), (3, entries)], &[])].concat());
    pieces[0] = disk.with(|disk| disk.as_slice()[..file.stats().size_bytes as usize].to_vec());
    pieces
}
