//! Runs the comparison: passes records to the walk, reads the indexes that it needs, and uploads
//! new segments.
//!
//! Computation runs on threads that may block; waiting happens in async code. At most
//! [`BATCH_BYTES`] and the unfinished segments are in memory.

use super::types::SnapshotOptions;
use crate::chain::access::Access;
use crate::data::snapshot::build::SegmentBuilders;
use crate::data::snapshot::source::Source;
use crate::data::snapshot::uploads::{Uploaded, Uploads};
use crate::data::snapshot::walk::{SourceItem, SourceRecord, Walk};
use crate::data::snapshot::{SnapshotError, base};
use crate::proto::ObjectKind;
use std::sync::Arc;

/// The walk with everything that it needs. It moves between threads step by step.
pub(super) struct Task {
    pub(super) walk: Option<Walk>,
    pub(super) source: Box<dyn Source>,
    pub(super) builders: SegmentBuilders,
    pending: Option<Owned>,
}

/// An item that waits until an index is read.
struct Owned {
    main: i64,
    sub: i64,
    gone: bool,
    flags: [bool; 3],
    key: Vec<u8>,
    value: Vec<u8>,
}

impl Owned {
    fn of(item: &SourceItem<'_>) -> Owned {
        let record = match item {
            SourceItem::Record(record) => record,
            SourceItem::Gone((main, sub)) => {
                let (key, value) = (Vec::new(), Vec::new());
                return Owned { main: *main, sub: *sub, gone: true, flags: [false; 3], key, value };
            }
        };
        Owned {
            main: record.main,
            sub: record.sub,
            gone: false,
            flags: [record.tombstone, record.superseded, record.sensitive],
            key: record.key.to_vec(),
            value: record.value.to_vec(),
        }
    }

    fn item(&self) -> SourceItem<'_> {
        let [tombstone, superseded, sensitive] = self.flags;
        let (main, sub) = (self.main, self.sub);
        if self.gone {
            return SourceItem::Gone((main, sub));
        }
        let (key, value) = (&self.key[..], &self.value[..]);
        SourceItem::Record(SourceRecord { main, sub, tombstone, key, value, superseded, sensitive })
    }
}

enum Step {
    /// The walk needs the index of this base segment.
    Want(usize),
    /// There are bytes to upload.
    Upload,
    /// All records of source and base were compared.
    End,
}

/// How many bytes may wait for upload before the walk pauses.
const BATCH_BYTES: usize = 512 << 10;

impl Task {
    pub(super) fn new(walk: Walk, source: Box<dyn Source>, builders: SegmentBuilders) -> Task {
        Task { walk: Some(walk), source, builders, pending: None }
    }

    fn step(&mut self) -> Result<Step, SnapshotError> {
        let Some(walk) = &mut self.walk else { return Ok(Step::End) };
        if let Some(owned) = self.pending.take() {
            let item = owned.item();
            if let Some(place) = walk.needed_index(Some(item.rev())) {
                self.pending = Some(owned);
                return Ok(Step::Want(place));
            }
            feed(walk, &item, &mut self.builders)?;
        }
        while let Some(item) = self.source.next_item()? {
            if let Some(place) = walk.needed_index(Some(item.rev())) {
                self.pending = Some(Owned::of(&item));
                return Ok(Step::Want(place));
            }
            feed(walk, &item, &mut self.builders)?;
            if self.builders.waiting() >= BATCH_BYTES {
                return Ok(Step::Upload);
            }
        }
        match walk.needed_index(None) {
            Some(place) => Ok(Step::Want(place)),
            None => {
                self.builders.close()?;
                Ok(Step::End)
            }
        }
    }
}

fn feed(
    walk: &mut Walk,
    item: &SourceItem<'_>,
    builders: &mut SegmentBuilders,
) -> Result<(), SnapshotError> {
    match item {
        SourceItem::Record(record) => walk.take(record, builders)??,
        SourceItem::Gone(rev) => walk.take_gone(*rev)??,
    }
    Ok(())
}

/// Runs the walk to its end, and uploads at the same time.
pub(super) async fn run(
    access: &Arc<Access>,
    base: &base::Base,
    mut task: Task,
    options: &SnapshotOptions,
) -> Result<(Task, Vec<Uploaded>), SnapshotError> {
    let mut uploads = Uploads::new(access.clone(), ObjectKind::Segment);
    loop {
        let step;
        (task, step) = compute(options.inline, move || {
            let step = task.step();
            (task, step)
        })
        .await?;
        let step = step?;
        uploads.apply(task.builders.events()).await?;
        match step {
            Step::Want(place) => {
                let index = base.index(access, place, &options.damaged).await?;
                match (&mut task.walk, index) {
                    (Some(walk), Some(index)) => walk.add_index(place, Box::new(index)),
                    // Without this check the counts would differ later, and the backup would fail.
                    (Some(walk), None) if walk.has_only_differences(place) => {
                        let detail = "a segment whose records were named is lost".to_owned();
                        return Err(SnapshotError::Unfit { detail });
                    }
                    (Some(walk), None) => walk.skip_lost(place),
                    (None, _) => {}
                }
            }
            Step::Upload => {}
            Step::End => return Ok((task, uploads.finish().await?)),
        }
    }
}

/// Runs `work` on a thread that may block, or on this one if `inline` is set.
pub(in crate::data::snapshot) async fn compute<T: Send + 'static>(
    inline: bool,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, SnapshotError> {
    if inline {
        return Ok(work());
    }
    crate::store::blocking::run(work).await.map_err(|error| SnapshotError::Base {
        detail: format!("the thread that compares records failed: {error}"),
    })
}
