//! Follows the revision log from a snapshot, as section 6 of the format describes it.

use super::Cluster;
use super::sealed::{Object, files, hex, sha256};
use super::wire::{Message, number, piece, take, varint};
use std::collections::BTreeMap;

type Times = BTreeMap<i64, i64>;
type Values = BTreeMap<(i64, i64), Vec<u8>>;

fn add_times(message: &Message, times: &mut Times) {
    let (mut deltas, mut time) = (&message.bytes(13)[..], 0);
    for revision in message.signed(9) + 1..=message.message(1).signed(4) {
        let zigzag = number(&mut deltas);
        time += (zigzag >> 1) ^ -(zigzag & 1);
        times.insert(revision, time);
    }
}

/// Returns the digest of the pack's last log object.
fn add_pack(
    cluster: &Cluster,
    reference: &Message,
    times: &mut Times,
    values: &mut Values,
) -> Vec<u8> {
    let (object, range) = (cluster.object(reference), reference.message(7));
    let at = |field| usize::try_from(range.number(field)).unwrap();
    assert_eq!(sha256(&object.bytes[at(9)..at(9) + at(10)])[..], range.bytes(11));
    let mut payload = &object.payload[..];
    let (length, index) = (varint(&mut payload), zstd::decode_all(payload).unwrap());
    assert_eq!(index.len() as u64, length);
    let messages = Message::parse(&index).messages(1);
    assert_eq!(messages.len(), at(3) - at(2) + 1);
    messages.iter().for_each(|message| add_times(message, times));
    let streams = [1, 2, 3].map(|class| {
        let frames = (0..object.frames.len()).filter(|frame| object.frames[*frame].class == class);
        Vec::from_iter(frames.flat_map(|frame| object.frame(frame, &cluster.sealing_keys)))
    });
    let (mut lanes, mut table) = ([&streams[0][..], &streams[1][..]], &streams[2][..]);
    while !table.is_empty() {
        let (_key, class, mut main) = (piece(&mut table), take(&mut table, 1)[0], range.signed(4));
        for _ in 0..varint(&mut table) {
            main += number(&mut table);
            let (sub, _flags) = (number(&mut table), take(&mut table, 1));
            let length = usize::try_from(varint(&mut table)).unwrap();
            values.insert((main, sub), take(&mut lanes[usize::from(class) - 1], length).to_vec());
        }
    }
    assert!(lanes.iter().all(|rest| rest.is_empty()));
    messages.last().unwrap().message(1).bytes(3)
}

/// The line that golden_vaults.rs writes.
pub fn describe(
    cluster: &Cluster,
    (log, packs): (&Message, &[&Message]),
    catalogue: &[Message],
) -> String {
    let (mut times, mut values) = (Times::new(), Values::new());
    for epoch in log.messages(1) {
        let mut previous = Vec::new();
        let mut packed_through = 0;
        for pack in packs.iter().filter(|pack| pack.message(7).number(1) == epoch.number(1)) {
            previous = add_pack(cluster, pack, &mut times, &mut values);
            packed_through = pack.message(7).number(3);
        }
        for file in files(&cluster.folder.join(format!("log/{}", epoch.number(1)))) {
            let object = Object::open(std::fs::read(file).unwrap(), 8, &cluster.sealing_keys);
            let message = Message::parse(&object.payload);
            // An original stays beside its pack until a prune deletes it.
            if message.message(1).number(2) <= packed_through {
                continue;
            }
            assert_eq!(message.message(2).bytes(3), previous);
            previous = sha256(&object.bytes).to_vec();
            add_times(&message, &mut times);
            for frame in 0..object.frames.len() {
                let (mut records, mut main) = (&object.frame(frame, &cluster.sealing_keys)[..], 0);
                while !records.is_empty() {
                    main += number(&mut records);
                    let sub = number(&mut records);
                    take(&mut records, 1);
                    values.insert((main, sub), piece(&mut records).to_vec());
                }
            }
        }
    }
    // The log may have been switched on after the first snapshots.
    let mut revisions = catalogue.iter().map(|snapshot| snapshot.signed(6));
    let after = revisions.find(|revision| times.contains_key(&(revision + 1))).unwrap();
    let through = (after..).find(|revision| !times.contains_key(&(revision + 1))).unwrap();
    let joined: Vec<u8> = values
        .range((after + 1, 0)..(through + 1, 0))
        .flat_map(|(_, value)| value.clone())
        .collect();
    let (epochs, gap) = (log.messages(1).len(), times.keys().any(|revision| *revision > through));
    format!(
        "log epochs {epochs} through {through} time {} gap {gap} values {}\n",
        times[&through],
        hex(&sha256(&joined))
    )
}
