//! Keeps log objects and parts of packs from a remote store, so that a command fetches
//! each of them once.
//!
//! They are kept as stored, that is encrypted: in memory at first, then in a temporary file without
//! a name. What finds no room is fetched again.

use super::Place;
use crate::format::{ObjectId, OpenedLog, Verified};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt;

const MEMORY_BYTES: usize = 32 << 20;
/// Further objects are fetched and hashed again.
const MAX_VERIFIED: usize = 1 << 17;

/// What was fetched.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Object(Place),
    /// The bytes of a pack from one offset to another.
    Part(ObjectId, u64, u64),
}

#[derive(Default)]
pub(super) struct Cache {
    objects: BTreeMap<Key, Kept>,
    verified: BTreeMap<Place, Verified>,
    memory_bytes: usize,
    file: Option<Overflow>,
}

enum Kept {
    Memory(Bytes),
    File { offset: u64, length: usize },
}

struct Overflow {
    file: File,
    used: u64,
    limit: u64,
}

impl Cache {
    /// Remembers that an object was sound.
    pub(super) fn note(&mut self, place: Place, log: &OpenedLog) {
        let has_room = self.verified.len() < MAX_VERIFIED;
        self.verified.extend(Verified::of(log).filter(|_| has_room).map(|known| (place, known)));
    }

    pub(super) fn verified(&self, place: Place) -> Option<Verified> {
        self.verified.get(&place).copied()
    }

    pub(super) fn get(&self, key: Key) -> Option<Bytes> {
        match self.objects.get(&key)? {
            Kept::Memory(bytes) => Some(bytes.clone()),
            Kept::File { offset, length } => {
                let mut bytes = vec![0; *length];
                self.file.as_ref()?.file.read_exact_at(&mut bytes, *offset).ok()?;
                Some(bytes.into())
            }
        }
    }

    pub(super) fn put(&mut self, key: Key, bytes: &[u8]) {
        if self.memory_bytes + bytes.len() <= MEMORY_BYTES {
            self.memory_bytes += bytes.len();
            // A copy, because the response may lie in a larger buffer.
            self.objects.insert(key, Kept::Memory(Bytes::copy_from_slice(bytes)));
            return;
        }
        if self.file.is_none() {
            self.file = Overflow::create();
        }
        if let Some(Overflow { file, used, limit }) = &mut self.file
            && *used + bytes.len() as u64 <= *limit
            && file.write_all_at(bytes, *used).is_ok()
        {
            self.objects.insert(key, Kept::File { offset: *used, length: bytes.len() });
            *used += bytes.len() as u64;
        }
    }
}

impl Overflow {
    fn create() -> Option<Overflow> {
        let file = tempfile::tempfile().ok()?;
        let disk = rustix::fs::fstatvfs(&file).ok()?;
        // The restore may need the same disk.
        let limit = disk.f_bavail.saturating_mul(disk.f_frsize) / 4;
        Some(Overflow { file, used: 0, limit })
    }
}
