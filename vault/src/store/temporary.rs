//! A store for the life of one process: all objects lie one after the other in a file without a
//! name, and the list of them is in memory.
//!
//! The system frees the file when its last user is dropped or the process ends, in whatever way.
//! Nothing is synced, and a deleted object keeps its space.

use super::directory::{blocking, failed};
use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use object_store::path::Path as Name;
use object_store::{
    CopyOptions, GetOptions, GetResult, GetResultPayload, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
    UploadPart,
};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

/// The space that temporary files leave on their disk, which etcd may share.
pub const TEMPORARY_RESERVE_BYTES: u64 = 64 << 20;

/// The back end. Clones are the same store.
#[derive(Debug, Clone)]
pub(super) struct Temporary(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    directory: PathBuf,
    file: File,
    end: AtomicU64,
    objects: Mutex<BTreeMap<Name, Object>>,
}

#[derive(Debug, Clone)]
struct Object {
    meta: ObjectMeta,
    /// Where its parts lie in the file.
    extents: Vec<Range<u64>>,
}

impl Temporary {
    pub(super) fn create(directory: &Path) -> io::Result<Temporary> {
        let (file, directory) = (tempfile::tempfile_in(directory)?, directory.to_owned());
        let (end, objects) = Default::default();
        Ok(Temporary(Arc::new(Shared { directory, file, end, objects })))
    }

    fn objects(&self) -> MutexGuard<'_, BTreeMap<Name, Object>> {
        self.0.objects.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The place of these bytes, and the work that writes them there.
    fn append(&self, bytes: PutPayload) -> (Range<u64>, UploadPart) {
        let (shared, length) = (self.0.clone(), bytes.content_length() as u64);
        let start = shared.end.fetch_add(length, Ordering::Relaxed);
        let write = blocking(move || shared.write(start, &bytes).map_err(failed));
        (start..start + length, write.boxed())
    }

    fn insert(&self, name: &Name, extents: Vec<Range<u64>>, replaces: bool) -> Result<PutResult> {
        let mut objects = self.objects();
        if !replaces && objects.contains_key(name) {
            let source = Box::new(io::Error::from(io::ErrorKind::AlreadyExists));
            return Err(object_store::Error::AlreadyExists { path: name.to_string(), source });
        }
        let meta = ObjectMeta {
            location: name.clone(),
            last_modified: SystemTime::now().into(),
            size: extents.iter().map(|it| it.end - it.start).sum(),
            e_tag: None,
            version: None,
        };
        objects.insert(name.clone(), Object { meta, extents });
        Ok(PutResult { e_tag: None, version: None, extensions: Default::default() })
    }

    fn below(&self, prefix: &Name) -> Vec<ObjectMeta> {
        let is_below = |name: &Name| name != prefix && name.prefix_matches(prefix);
        self.objects().iter().filter(|it| is_below(it.0)).map(|it| it.1.meta.clone()).collect()
    }
}

impl Shared {
    fn write(&self, mut offset: u64, bytes: &PutPayload) -> io::Result<()> {
        let need = bytes.content_length() as u64 + TEMPORARY_RESERVE_BYTES;
        let disk = rustix::fs::fstatvfs(&self.file);
        if disk.is_ok_and(|it| it.f_bavail.saturating_mul(it.f_frsize) < need) {
            let text = format!("{} has no room; set TMPDIR", self.directory.display());
            return Err(io::Error::new(io::ErrorKind::StorageFull, text));
        }
        for piece in bytes {
            self.file.write_all_at(piece, offset)?;
            offset += piece.len() as u64;
        }
        Ok(())
    }

    /// `wanted` counts from the object's first byte.
    fn read(&self, extents: &[Range<u64>], wanted: &Range<u64>) -> io::Result<Bytes> {
        let index = |offset: u64| usize::try_from(offset - wanted.start).map_err(io::Error::other);
        let (mut bytes, mut start) = (vec![0; index(wanted.end)?], 0);
        for extent in extents {
            let end = start + (extent.end - extent.start);
            let (from, to) = (start.max(wanted.start), end.min(wanted.end));
            if from < to {
                let part = &mut bytes[index(from)?..index(to)?];
                self.file.read_exact_at(part, extent.start + (from - start))?;
            }
            start = end;
        }
        Ok(bytes.into())
    }
}

impl std::fmt::Display for Temporary {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "a temporary file in {}", self.0.directory.display())
    }
}

fn not_implemented(operation: &str) -> object_store::Error {
    let (operation, implementer) = (operation.to_owned(), "a temporary store".to_owned());
    object_store::Error::NotImplemented { operation, implementer }
}

#[async_trait]
impl ObjectStore for Temporary {
    async fn put_opts(&self, name: &Name, bytes: PutPayload, how: PutOptions) -> Result<PutResult> {
        if matches!(how.mode, PutMode::Update(_)) {
            return Err(not_implemented("an update on a condition"));
        }
        let (extent, write) = self.append(bytes);
        write.await?;
        self.insert(name, vec![extent], how.mode == PutMode::Overwrite)
    }

    async fn put_multipart_opts(
        &self,
        name: &Name,
        _: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        Ok(Box::new(Parts { store: self.clone(), name: name.clone(), extents: Vec::new() }))
    }

    async fn get_opts(&self, name: &Name, options: GetOptions) -> Result<GetResult> {
        let Some(Object { meta, extents }) = self.objects().get(name).cloned() else {
            let source = Box::new(io::Error::from(io::ErrorKind::NotFound));
            return Err(object_store::Error::NotFound { path: name.to_string(), source });
        };
        let range = options.range.map_or(Ok(0..meta.size), |range| range.as_range(meta.size));
        let range = range.map_err(|error| failed(io::Error::other(error)))?;
        let (shared, wanted) = (self.0.clone(), range.clone());
        let read = blocking(move || shared.read(&extents, &wanted).map_err(failed));
        let payload = GetResultPayload::Stream(stream::once(read).boxed());
        let (attributes, extensions) = Default::default();
        Ok(GetResult { payload, meta, range, attributes, extensions })
    }

    fn delete_stream(
        &self,
        names: BoxStream<'static, Result<Name>>,
    ) -> BoxStream<'static, Result<Name>> {
        let store = self.clone();
        names.map(move |name| name.inspect(|name| drop(store.objects().remove(name)))).boxed()
    }

    fn list(&self, prefix: Option<&Name>) -> BoxStream<'static, Result<ObjectMeta>> {
        stream::iter(self.below(&prefix.cloned().unwrap_or_default())).map(Ok).boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Name>) -> Result<ListResult> {
        let prefix = prefix.cloned().unwrap_or_default();
        let depth = prefix.parts().count() + 1;
        let is_deeper = |it: &ObjectMeta| it.location.parts().count() > depth;
        let (deeper, objects): (Vec<_>, _) = self.below(&prefix).into_iter().partition(is_deeper);
        let folders = deeper.iter().map(|it| it.location.parts().take(depth).collect::<Name>());
        let common_prefixes = BTreeSet::from_iter(folders).into_iter().collect();
        Ok(ListResult { objects, common_prefixes, extensions: Default::default() })
    }

    async fn copy_opts(&self, _: &Name, _: &Name, _: CopyOptions) -> Result<()> {
        Err(not_implemented("a copy"))
    }
}

/// An object that is uploaded in parts.
#[derive(Debug)]
struct Parts {
    store: Temporary,
    name: Name,
    extents: Vec<Range<u64>>,
}

#[async_trait]
impl MultipartUpload for Parts {
    fn put_part(&mut self, bytes: PutPayload) -> UploadPart {
        let (extent, write) = self.store.append(bytes);
        self.extents.push(extent);
        write
    }

    async fn complete(&mut self) -> Result<PutResult> {
        self.store.insert(&self.name, self.extents.clone(), true)
    }

    async fn abort(&mut self) -> Result<()> {
        Ok(())
    }
}
