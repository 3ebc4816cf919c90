//! Writes a snapshot's body: small buckets as data frames or spills, and the message that lists
//! everything.

use super::SnapshotError;
use super::base::Base;
use super::build::UploadBuffer;
use super::source::{Source, SourceBucket};
use super::take::{SnapshotOptions, compute};
use super::uploads::Uploaded;
use super::walk::WalkResult;
use crate::chain::access::{Access, AccessError};
use crate::chain::writer::WriterKeys;
use crate::format::{
    Bucket, Compression, NewObject, ObjectContext, ObjectId, SPILL_BYTES, SpillWriter,
    bucket_entry_bytes, seal_body,
};
use crate::proto::{Body, Contested, ObjectKind, ObjectRef, Rev, SmallBucket};
use crate::store::Upload;
use std::sync::Arc;

/// The small buckets of a snapshot, stored or ready to go into the body.
#[derive(Debug, Default)]
pub struct Buckets {
    /// Buckets that go into the body.
    pub small: Vec<Bucket>,
    /// Buckets that are in objects of their own.
    pub spilled: Vec<SmallBucket>,
    /// New spills.
    pub added: Vec<ObjectRef>,
    /// Spills of the base that are not used any more.
    pub removed: Vec<ObjectId>,
    /// The objects that were uploaded.
    pub uploaded: Vec<Uploaded>,
    /// Spills of the base that are lost or known to be damaged. They were stored again.
    pub lost: Vec<ObjectId>,
}

/// Reads all small buckets of `source`. Uses up to 2 MiB of memory for each bucket that is not
/// spilled.
#[crate::boxed]
pub async fn read_buckets(
    access: &Arc<Access>,
    keys: &WriterKeys,
    mut source: Box<dyn Source>,
    base: &Base,
    options: &SnapshotOptions,
) -> Result<(Buckets, Box<dyn Source>), SnapshotError> {
    let level = options.segment.zstd_level;
    let mut buckets = Buckets::default();
    let mut kept = Vec::new();
    loop {
        let (back, part) = compute(options.inline, move || {
            let part = first_part(&mut *source, level);
            (source, part)
        })
        .await?;
        source = back;
        match part? {
            None => break,
            Some(Part::Whole(bucket)) => buckets.small.push(bucket),
            Some(Part::Large(large)) => {
                let (back, bucket, uploaded) =
                    spill(access, keys, source, large, options.inline).await?;
                source = back;
                match base.spill(&bucket.name) {
                    Some(old)
                        if old.sha256 == bucket.sha256
                            && is_sound(access, old, options, &mut buckets.lost).await? =>
                    {
                        // The base's spill has the same content and is used again. The new one
                        // becomes an orphan.
                        kept.push(old.name.clone());
                        buckets.spilled.push(old.clone());
                    }
                    _ => {
                        buckets.added.extend(bucket.spill.clone());
                        buckets.uploaded.push(uploaded);
                        buckets.spilled.push(bucket);
                    }
                }
            }
        }
    }
    for old in base.spills().filter(|old| !kept.contains(&old.name)) {
        let object = old.spill.clone().unwrap_or_default();
        let id = crate::chain::state::object_id(&object);
        buckets.removed.push(id.map_err(|detail| SnapshotError::Base { detail })?);
    }
    Ok((buckets, source))
}

/// Whether a spill of the base can be used again. If not, its id is added to `lost`.
async fn is_sound(
    access: &Access,
    bucket: &SmallBucket,
    options: &SnapshotOptions,
    lost: &mut Vec<ObjectId>,
) -> Result<bool, SnapshotError> {
    let object = bucket.spill.clone().unwrap_or_default();
    let id = crate::chain::state::object_id(&object);
    let id = id.map_err(|detail| SnapshotError::Base { detail })?;
    let name = access.names().object(ObjectKind::Spill, id);
    let there = match access.store().head(&name).await {
        Ok(found) if found.size_bytes != object.size_bytes => false,
        Ok(_) => access.store().unavailable(vec![name]).await?.is_empty(),
        Err(error) if error.is_not_found() || error.is_unavailable() => false,
        Err(error) => return Err(error.into()),
    };
    let sound = there && !options.damaged.contains(&id);
    if !sound {
        lost.push(id);
    }
    Ok(sound)
}

enum Part {
    /// A complete bucket.
    Whole(Bucket),
    /// The first entries of a bucket that needs an object of its own.
    Large(Large),
}

struct Large {
    bucket: SourceBucket,
    compression: Compression,
    entries: Vec<(Vec<u8>, Vec<u8>)>,
}

/// Reads the next bucket: all of it if it is small, else its first entries.
fn first_part(source: &mut dyn Source, level: i32) -> Result<Option<Part>, SnapshotError> {
    let Some(bucket) = source.next_bucket()? else { return Ok(None) };
    // Passwords and roles are never compressed.
    let secret = bucket.name.starts_with(b"auth");
    let compression = if secret { Compression::Never } else { Compression::Zstd(level) };
    let mut whole = Bucket::new(&bucket.name, bucket.sequence, compression);
    let mut entries = Vec::new();
    while let Some((key, value)) = source.next_entry()? {
        entries.push((key.to_vec(), value.to_vec()));
        if whole.size_bytes() + bucket_entry_bytes(key, value) > SPILL_BYTES {
            return Ok(Some(Part::Large(Large { bucket, compression, entries })));
        }
        whole.push(key, value);
    }
    Ok(Some(Part::Whole(whole)))
}

struct Spilling {
    writer: SpillWriter<UploadBuffer>,
    buffer: UploadBuffer,
    source: Box<dyn Source>,
}

/// Streams a large bucket into an object of its own.
async fn spill(
    access: &Arc<Access>,
    keys: &WriterKeys,
    source: Box<dyn Source>,
    large: Large,
    inline: bool,
) -> Result<(Box<dyn Source>, SmallBucket, Uploaded), SnapshotError> {
    let index = access.current_index_key().ok_or(crate::chain::ChainError::ReadOnly)?;
    let new = NewObject::random(&mut **access.entropy());
    let context = ObjectContext { data: Some(keys.data()), ..access.context(&index) };
    let buffer = UploadBuffer::default();
    let object = access.names().object(ObjectKind::Spill, new.id());
    let name = (&large.bucket.name[..], large.bucket.sequence);
    let mut writer = SpillWriter::new(&context, new, name, large.compression, buffer.clone())?;
    for (key, value) in &large.entries {
        writer.push(key, value)?;
    }
    drop(large.entries);
    let mut upload: Upload = access.store().upload(&object);
    let mut work = Spilling { writer, buffer, source };
    loop {
        let (back, more) = compute(inline, move || {
            let more = some_entries(&mut work);
            (work, more)
        })
        .await?;
        work = back;
        let more = more?;
        upload.write(&work.buffer.take()).await?;
        if !more {
            break;
        }
    }
    let (bucket, _) = work.writer.finish()?;
    upload.write(&work.buffer.take()).await?;
    let size_bytes = upload.written();
    upload.finish().await?;
    let uploaded = Uploaded { name: object, size_bytes, boot_ms: access.clock().boot_ms() };
    Ok((work.source, bucket, uploaded))
}

/// Writes entries until there are bytes to upload; returns false at the end of the bucket.
fn some_entries(work: &mut Spilling) -> Result<bool, SnapshotError> {
    for _ in 0..10_000 {
        match work.source.next_entry()? {
            Some((key, value)) => work.writer.push(key, value)?,
            None => return Ok(false),
        }
        if !work.buffer.is_empty() {
            break;
        }
    }
    Ok(true)
}

/// Seals and stores a body.
pub async fn store(
    access: &Access,
    keys: &WriterKeys,
    message: Body,
    buckets: &[Bucket],
) -> Result<ObjectRef, SnapshotError> {
    let index = access.current_index_key().ok_or(crate::chain::ChainError::ReadOnly)?;
    let new = NewObject::random(&mut **access.entropy());
    let context = ObjectContext { data: Some(keys.data()), ..access.context(&index) };
    let name = access.names().object(ObjectKind::Body, new.id());
    let sealed = seal_body(&context, new, message, buckets.to_vec()).map_err(AccessError::from)?;

    access.store().put(&name, sealed.bytes.into()).await?;
    Ok(sealed.object.reference)
}

/// The list of contested records. `stored` is the segment with the versions that were added now.
pub fn contested(walk: &WalkResult, stored: Option<&bytes::Bytes>) -> Vec<Contested> {
    let entry = |((main, sub), kept, other): &(super::walk::Rev, ObjectId, Option<ObjectId>)| {
        let other = other.map(|id| id.to_bytes()).or_else(|| stored.cloned());
        Contested {
            revision: Some(Rev { main: *main, sub: *sub }),
            live_segment_id: kept.to_bytes(),
            contested_segment_id: other.unwrap_or_default(),
            verdict: String::new(),
        }
    };
    walk.contested.iter().map(entry).collect()
}
