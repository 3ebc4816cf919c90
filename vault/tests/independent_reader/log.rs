//! Follows the revision log from a snapshot, as section 6 of the format describes it.

use super::Cluster;
use super::sealed::{Object, files, hex, sha256};
use super::wire::{Message, number, piece, take};
use std::collections::BTreeMap;

/// The line that golden_vaults.rs writes.
pub fn describe(cluster: &Cluster, log: &Message, snapshot: &Message) -> String {
    let (mut times, mut values) = (BTreeMap::new(), BTreeMap::new());
    for epoch in log.messages(1) {
        let mut previous = Vec::new();
        for file in files(&cluster.folder.join(format!("log/{}", epoch.number(1)))) {
            let object = Object::open(std::fs::read(file).unwrap(), 8, &cluster.seeds);
            let message = Message::parse(&object.payload);
            assert_eq!(message.message(2).bytes(3), previous);
            previous = sha256(&object.bytes).to_vec();
            let (mut deltas, mut time) = (&message.bytes(13)[..], 0);
            for revision in message.signed(9) + 1..=message.message(1).signed(4) {
                let zigzag = number(&mut deltas);
                time += (zigzag >> 1) ^ -(zigzag & 1);
                times.insert(revision, time);
            }
            for frame in 0..object.frames.len() {
                let (mut records, mut main) = (&object.frame(frame, &cluster.seeds)[..], 0);
                while !records.is_empty() {
                    main += number(&mut records);
                    let sub = number(&mut records);
                    take(&mut records, 1);
                    values.insert((main, sub), piece(&mut records).to_vec());
                }
            }
        }
    }
    let after = snapshot.signed(6);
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
