//! Builds segments: one for each target, closed at the target size. Their bytes are handed out for
//! upload while they are built.
//!
//! A whole segment is never in memory. The bytes of one upload are handed out in order. A segment
//! of copied records spans no more revisions than the group of segments that it replaces, so that
//! few segments overlap.

use crate::chain::access::{Access, AccessError};
use crate::data::snapshot::walk::{Emit, Rev, SourceRecord, Target};
use crate::format::keys::{DataKey, IndexKey};
use crate::format::{
    Compressor, FormatError, NewObject, ObjectContext, ObjectId, Record, SegmentSettings,
    SegmentWriter, TagKey,
};
use crate::proto::SegmentRef;
use crate::proto::segment_ref::Class;
use std::collections::BTreeMap;
use std::io::Write;
use std::sync::{Arc, Mutex, PoisonError};

/// A step of an upload.
#[derive(Debug)]
pub enum UploadEvent {
    /// A new object begins.
    Begin(ObjectId),
    /// More of its bytes.
    Data(ObjectId, Vec<u8>),
    /// It is complete.
    End(ObjectId),
}

/// The unfinished segments of one snapshot.
pub struct SegmentBuilders {
    access: Arc<Access>,
    data: DataKey,
    index: IndexKey,
    tag_key: TagKey,
    settings: SegmentSettings,
    inline: bool,
    compressor: Option<Compressor>,
    target_bytes: u64,
    group_ends: BTreeMap<u32, Rev>,
    open: BTreeMap<Target, Open>,
    events: Vec<UploadEvent>,
    waiting: usize,
    done: Vec<(Target, SegmentRef)>,
}

struct Open {
    id: ObjectId,
    writer: SegmentWriter<UploadBuffer>,
    buffer: UploadBuffer,
}

/// The bytes that a segment's writer has produced and the upload has yet to take.
#[derive(Clone, Default)]
pub(super) struct UploadBuffer(Arc<Mutex<Vec<u8>>>);

impl UploadBuffer {
    pub(super) fn is_empty(&self) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).is_empty()
    }

    pub(super) fn take(&self) -> Vec<u8> {
        std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Write for UploadBuffer {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).extend_from_slice(bytes);
        Ok(bytes.len())
    }
    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// How a snapshot's segments are written.
pub struct BuildSettings {
    /// Frame size and compression.
    pub segment: SegmentSettings,
    /// Whether to compress on the caller's thread.
    pub inline: bool,
    /// A segment is closed when its sealed bytes reach this.
    pub target_bytes: u64,
    /// The secret for the tags of record keys.
    pub tag_key: TagKey,
    /// The last revision of each group of segments that is copied forward.
    pub group_ends: BTreeMap<u32, Rev>,
}

/// How many groups are built at a time. Further groups share a segment.
const OPEN_GROUPS: usize = 4;

impl SegmentBuilders {
    /// No segment is open yet.
    pub fn new(
        access: Arc<Access>,
        data: DataKey,
        index: IndexKey,
        settings: BuildSettings,
    ) -> SegmentBuilders {
        SegmentBuilders {
            access,
            data,
            index,
            tag_key: settings.tag_key,
            settings: settings.segment,
            inline: settings.inline,
            compressor: None,
            target_bytes: settings.target_bytes,
            group_ends: settings.group_ends,
            open: BTreeMap::new(),
            events: Vec::new(),
            waiting: 0,
            done: Vec::new(),
        }
    }

    /// The number of bytes that have yet to be handed out.
    pub fn waiting(&self) -> usize {
        self.waiting
    }

    /// Hands out the upload steps since the last call, in order.
    pub fn events(&mut self) -> Vec<UploadEvent> {
        self.waiting = 0;
        std::mem::take(&mut self.events)
    }

    /// Closes all open segments.
    pub fn close(&mut self) -> Result<(), AccessError> {
        let targets: Vec<Target> = self.open.keys().copied().collect();
        targets.into_iter().try_for_each(|target| self.roll(target))
    }

    /// The segments closed so far.
    pub fn done(self) -> Vec<(Target, SegmentRef)> {
        assert!(self.open.is_empty(), "open segments are closed first");
        self.done
    }

    fn begin(&mut self, target: Target) -> Result<(), AccessError> {
        let context = ObjectContext { data: Some(&self.data), ..self.access.context(&self.index) };
        let new = NewObject::random(&mut **self.access.entropy());
        let buffer = UploadBuffer::default();
        let class = match target {
            Target::Live => Class::Live,
            Target::Superseded => Class::Superseded,
            Target::Copied(_) => Class::Copied,
            Target::Contested => Class::Contested,
        };
        let (sink, id) = (buffer.clone(), new.id());
        if self.compressor.is_none() && !self.inline {
            // If no thread can be started, compression is slower, but works.
            self.compressor = Compressor::start().ok();
        }
        let writer = SegmentWriter::new(&context, new, &self.tag_key, class, self.settings, sink)?
            .with_compressor(self.compressor.clone());
        self.events.push(UploadEvent::Begin(id));
        self.open.insert(target, Open { id, writer, buffer });
        Ok(())
    }

    fn collect(&mut self, target: Target) {
        if let Some(open) = self.open.get(&target) {
            let bytes = open.buffer.take();
            if !bytes.is_empty() {
                self.waiting += bytes.len();
                self.events.push(UploadEvent::Data(open.id, bytes));
            }
        }
    }

    /// Closes the groups that end before `rev`, and returns where a record of `group` goes.
    fn group(&mut self, group: u32, rev: Rev) -> Result<Target, AccessError> {
        let copied = |target: &Target| match target {
            Target::Copied(group) => Some(*group),
            _ => None,
        };
        let open: Vec<u32> = self.open.keys().filter_map(copied).collect();
        let ended = |group: &u32| self.group_ends.get(group).is_none_or(|end| *end < rev);
        let (ended, left): (Vec<u32>, Vec<u32>) = open.into_iter().partition(ended);
        ended.into_iter().try_for_each(|group| self.roll(Target::Copied(group)))?;
        let full = left.len() >= OPEN_GROUPS && !left.contains(&group);
        Ok(Target::Copied(left.first().copied().filter(|_| full).unwrap_or(group)))
    }

    fn roll(&mut self, target: Target) -> Result<(), AccessError> {
        self.collect(target);
        let Some(open) = self.open.remove(&target) else { return Ok(()) };
        let (segment, _) = open.writer.finish()?;
        let bytes = open.buffer.take();
        self.waiting += bytes.len();
        self.events.push(UploadEvent::Data(open.id, bytes));
        self.events.push(UploadEvent::End(open.id));
        self.done.push((target, segment));
        Ok(())
    }
}

impl Emit for SegmentBuilders {
    type Error = AccessError;

    fn emit(&mut self, target: Target, record: &SourceRecord<'_>) -> Result<(), AccessError> {
        let target = match target {
            Target::Copied(group) => self.group(group, record.rev())?,
            other => other,
        };
        if !self.open.contains_key(&target) {
            self.begin(target)?;
        }
        let Some(open) = self.open.get_mut(&target) else { return Ok(()) };
        let plain = Record {
            main: record.main,
            sub: record.sub,
            tombstone: record.tombstone,
            value: record.value,
        };
        let pushed: Result<(), FormatError> =
            open.writer.push(&plain, record.key, record.sensitive);
        pushed?;
        let full = open.writer.written() >= self.target_bytes;
        self.collect(target);
        if full { self.roll(target) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests;
