//! Distinguishes a tail that a crash tore from a hole in the middle of a log.
//!
//! Reading stops at the first damaged frame. Upstream then cuts off the rest of the log and starts.
//! So a single flipped bit in a frame's length loses all later entries, even acknowledged ones.
//!
//! But the records after the damage can prove that it is not a torn write. A hard state contains
//! the commit index. If a hard state after the damage commits entries that are missing before it,
//! then these entries were in the damaged part. If another record was appended after that hard
//! state, or the hard state was appended alone, then the damaged part had already been synced. A
//! crash can't damage synced data. So such a log is corrupt, and cutting it would lose acknowledged
//! writes.
//!
//! Without this proof the tail can be torn, or it can be that of a follower, which appends a hard
//! state together with the entries that it commits. The tail is then cut off, and a copy is kept.

use super::decode::{RawRecord, raw_record, split_length};
use super::{FRAME_HEADER, TYPE_METADATA, TYPE_SNAPSHOT, TYPE_STATE};
use crate::raftpb::HardState;

/// The commit index that proves the loss of synced entries at `offset`. `last_index` is the last
/// entry before it. `None` if a crash can have caused the damage.
pub(super) fn lost_commit_index(bytes: &[u8], offset: usize, last_index: u64) -> Option<u64> {
    let mut at = offset.next_multiple_of(FRAME_HEADER);
    while at < bytes.len() {
        let Some((first, next)) = frame(bytes, at) else {
            at += FRAME_HEADER;
            continue;
        };
        let mut run = FrameChain { crc: first.crc, last_index, claim: None, after_state: false };
        run.visit(&first);
        let mut end = next;
        while let Some((record, next)) =
            frame(bytes, end).filter(|(record, _)| run.continues(record))
        {
            if let Some(commit) = run.visit(&record) {
                return Some(commit);
            }
            end = next;
        }
        // A single frame can be a coincidence, so continue the search right after its first bytes.
        at = if end == next { at + FRAME_HEADER } else { end };
    }
    None
}

/// Consecutive frames after the damage, with a valid chain of checksums.
struct FrameChain {
    crc: u32,
    last_index: u64,
    /// The commit index in the previous frame, if it is above `last_index`.
    claim: Option<u64>,
    /// Whether the previous frame is a hard state.
    after_state: bool,
}

impl FrameChain {
    /// Whether `record` continues the chain of checksums.
    fn continues(&mut self, record: &RawRecord<'_>) -> bool {
        let crc = crc32c::crc32c_append(self.crc, record.data);
        let is_valid = crc == record.crc;
        if is_valid {
            self.crc = crc;
        }
        is_valid
    }

    /// Processes the next frame. Returns a commit index if this frame completes the proof.
    fn visit(&mut self, record: &RawRecord<'_>) -> Option<u64> {
        let claim = (record.kind == TYPE_STATE)
            .then(|| HardState::decode(record.data).ok())
            .flatten()
            .map(|state| state.commit)
            .filter(|commit| *commit > self.last_index);
        let proof = self.claim.or(claim.filter(|_| self.after_state));
        self.claim = claim;
        self.after_state = record.kind == TYPE_STATE;
        proof
    }
}

/// The frame at `at` if it is well-formed (the checksum isn't checked), and the position after it.
pub(super) fn frame(bytes: &[u8], at: usize) -> Option<(RawRecord<'_>, usize)> {
    let (length, rest) = bytes.get(at..)?.split_first_chunk::<FRAME_HEADER>()?;
    // etcd always writes a record's type as its first field.
    if rest.first() != Some(&8) {
        return None;
    }
    let (length, padding) = split_length(u64::from_le_bytes(*length));
    let length = usize::try_from(length).ok().filter(|length| (1..=rest.len()).contains(length))?;
    let whole = length.checked_add(usize::try_from(padding).ok()?)?;
    if whole > rest.len() || !whole.is_multiple_of(FRAME_HEADER) {
        return None;
    }
    let record = raw_record(&rest[..length]).ok()?;
    let known = (TYPE_METADATA..=TYPE_SNAPSHOT).contains(&record.kind);
    known.then_some((record, at + FRAME_HEADER + whole))
}
