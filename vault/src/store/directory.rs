//! A directory as a store. Reads, listings and deletes come from object_store; writes are
//! implemented here.
//!
//! An object is written to a temporary file `NAME#1` in its folder and synced. Then it gets its
//! name by a hard link (create) or a rename (overwrite). The folder is synced last.
//!
//! Files and folders get owner and permissions from their folder before they get their name, so
//! that no process finds one that only root may read. A create needs hard links; without them, the
//! error message says so. A failed or abandoned write leaves no file. If the vault's folder has
//! disappeared, for example because a disk is not mounted, writes fail and don't create the folder
//! again.

use crate::format::{CLUSTERS, FALLBACKS, ROOT_NAME};
use crate::store::{ownership, reserve};
use async_trait::async_trait;
use futures::FutureExt;
use futures::stream::BoxStream;
use object_store::local::LocalFileSystem;
use object_store::path::Path as Name;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result, UploadPart,
};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

/// The most folders that one write creates.
const MAX_FOLDERS: u32 = 16;

/// Gives a file a second name.
type Link = fn(&Path, &Path) -> io::Result<()>;

/// The files of a directory as objects.
#[derive(Debug, Clone)]
pub(super) struct Directory {
    files: LocalFileSystem,
    root: PathBuf,
    /// Whether a new vault may be created here. That ends as soon as the folder has one.
    create: Arc<AtomicBool>,
    link: Link,
}

impl Directory {
    /// Opens the directory `path`, which must exist.
    pub(super) fn open(path: &Path, create: bool) -> Result<Directory> {
        let link: Link = |file, name| std::fs::hard_link(file, name);
        let files = LocalFileSystem::new_with_prefix(path)?;
        let create = Arc::new(AtomicBool::new(create && !has_vault(path)));
        Ok(Directory { files, root: path.to_owned(), create, link })
    }

    /// Fails if the vault's disk has gone. A write would go into the mount point, and a read would
    /// take the object as deleted.
    fn check_mounted(&self) -> Result<()> {
        if has_vault(&self.root) {
            self.create.store(false, Ordering::SeqCst);
        } else if !self.create.load(Ordering::SeqCst) {
            let what = format!("there is no vault in {}; is it mounted?", self.root.display());
            return Err(failed(io::Error::other(what)));
        }
        Ok(())
    }

    /// The disk may be unmounted at any moment, so each check comes after a look at the folders,
    /// and no folder is created together with its parent.
    fn begin(&self, location: &Name, keeps_reserve: bool) -> Result<Staged> {
        let place = self.files.path_to_filesystem(location)?;
        let is_of_vault = is_of_cluster(location) || location.as_ref() == ROOT_NAME;
        let check = || if is_of_vault { self.check_mounted() } else { Ok(()) };
        let mut made = 0;
        loop {
            match Staged::begin(&place, self.link, keeps_reserve) {
                Err(error) if error.kind() == ErrorKind::NotFound && made < MAX_FOLDERS => {
                    let missing = place.ancestors().skip(1).take_while(|it| !it.is_dir()).last();
                    check()?;
                    missing.map_or(Ok(()), ownership::create_folder).map_err(failed)?;
                    made += 1;
                }
                staged => return check().and(staged.map_err(failed)),
            }
        }
    }
}

fn has_vault(folder: &Path) -> bool {
    [CLUSTERS, ROOT_NAME].iter().any(|name| folder.join(name).exists())
}

fn is_of_cluster(location: &Name) -> bool {
    [CLUSTERS, FALLBACKS].iter().any(|folder| location.prefix_matches(&Name::from(*folder)))
}

impl std::fmt::Display for Directory {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.files)
    }
}

#[async_trait]
impl ObjectStore for Directory {
    async fn put_opts(
        &self,
        location: &Name,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        let (this, location, keeps_reserve) = (self.clone(), location.clone(), reserve::is_kept());
        blocking(move || {
            let staged = this.begin(&location, keeps_reserve)?;
            staged.write(0, &payload).map_err(failed)?;
            match options.mode {
                PutMode::Create => staged.create(&location),
                PutMode::Overwrite => staged.replace().map_err(failed),
                PutMode::Update(_) => Err(object_store::Error::NotImplemented {
                    operation: "an update on a condition".to_owned(),
                    implementer: "a directory".to_owned(),
                }),
            }
        })
        .await
    }

    async fn put_multipart_opts(
        &self,
        location: &Name,
        _: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        let (this, location, keeps_reserve) = (self.clone(), location.clone(), reserve::is_kept());
        let staged = blocking(move || this.begin(&location, keeps_reserve)).await?;
        Ok(Box::new(Parts { staged: Some(Arc::new(staged)), offset: 0 }))
    }

    async fn get_opts(&self, location: &Name, options: GetOptions) -> Result<GetResult> {
        let found = self.files.get_opts(location, options).await;
        if matches!(found, Err(object_store::Error::NotFound { .. })) && is_of_cluster(location) {
            let this = self.clone();
            blocking(move || this.check_mounted()).await?;
        }
        found
    }

    fn delete_stream(
        &self,
        locations: BoxStream<'static, Result<Name>>,
    ) -> BoxStream<'static, Result<Name>> {
        self.files.delete_stream(locations)
    }

    fn list(&self, prefix: Option<&Name>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.files.list(prefix)
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Name>,
        offset: &Name,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.files.list_with_offset(prefix, offset)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Name>) -> Result<ListResult> {
        self.files.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Name, to: &Name, options: CopyOptions) -> Result<()> {
        self.files.copy_opts(from, to, options).await
    }
}

/// A temporary file that does not have its final name. Removed when it is dropped.
#[derive(Debug)]
struct Staged {
    /// `None`: complete. Some file systems store a file only when it is closed.
    file: RwLock<Option<File>>,
    path: PathBuf,
    place: PathBuf,
    link: Link,
    keeps_reserve: bool,
    /// Removed or renamed. After that, `path` may belong to another writer.
    gone: AtomicBool,
}

impl Staged {
    fn begin(place: &Path, link: Link, keeps_reserve: bool) -> io::Result<Staged> {
        let (folder, place) = (place.parent().unwrap_or(Path::new("/")), place.to_owned());
        let mut number = 1u32;
        loop {
            let mut path = place.clone().into_os_string();
            path.push(format!("#{number}"));
            let path = PathBuf::from(path);
            match File::options().read(true).write(true).create_new(true).open(&path) {
                Ok(file) => {
                    let adopted = ownership::adopt(&file, folder);
                    let (file, gone) = (RwLock::new(Some(file)), AtomicBool::new(false));
                    let staged = Staged { file, path, place, link, keeps_reserve, gone };
                    return adopted.map(|()| staged);
                }
                Err(error) if error.kind() == ErrorKind::AlreadyExists => number += 1,
                Err(error) => return Err(error),
            }
        }
    }

    fn write(&self, mut offset: u64, bytes: &PutPayload) -> io::Result<()> {
        let file = self.file.read().unwrap_or_else(PoisonError::into_inner);
        let file = file.as_ref().ok_or_else(ended)?;
        for piece in bytes {
            file.write_all_at(piece, offset)?;
            offset += piece.len() as u64;
        }
        Ok(())
    }

    /// Syncs and closes the file.
    fn close(&self) -> io::Result<()> {
        let file = self.file.write().unwrap_or_else(PoisonError::into_inner).take();
        let file = file.ok_or_else(ended)?;
        file.sync_all()?;
        if self.keeps_reserve { reserve::check(&file) } else { Ok(()) }
    }

    /// Gives the file its name if no object has it.
    fn create(&self, location: &Name) -> Result<PutResult> {
        self.close().map_err(failed)?;
        match (self.link)(&self.path, &self.place) {
            Ok(()) => self.sync_folder().map_err(failed),
            Err(source) if source.kind() == ErrorKind::AlreadyExists => {
                let (path, source) = (location.to_string(), Box::new(source));
                Err(object_store::Error::AlreadyExists { path, source })
            }
            Err(error) if has_no_links(&error) => Err(failed(io::Error::new(
                ErrorKind::Unsupported,
                "its file system has no hard links, which a vault needs to keep two writers apart; \
                 use a directory on ext4, xfs or NFS, or a bucket",
            ))),
            Err(error) => Err(failed(error)),
        }
    }

    /// Gives the file its name and replaces an existing object.
    fn replace(&self) -> io::Result<PutResult> {
        self.close()?;
        std::fs::rename(&self.path, &self.place)?;
        self.gone.store(true, Ordering::SeqCst);
        self.sync_folder()
    }

    fn remove(&self) {
        if !self.gone.swap(true, Ordering::SeqCst) {
            let _ = std::fs::remove_file(&self.path);
        }
    }

    fn sync_folder(&self) -> io::Result<PutResult> {
        File::open(self.place.parent().unwrap_or(Path::new("/")))?.sync_all()?;
        Ok(PutResult { e_tag: None, version: None, extensions: Default::default() })
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        self.remove();
    }
}

/// This process has just created the file, so these errors can have no other cause (link(2)).
fn has_no_links(error: &io::Error) -> bool {
    const EPERM: i32 = 1;
    const ENOSYS: i32 = 38;
    const EOPNOTSUPP: i32 = 95;
    matches!(error.raw_os_error(), Some(EPERM | ENOSYS | EOPNOTSUPP))
}

/// An object that is uploaded in parts.
#[derive(Debug)]
struct Parts {
    staged: Option<Arc<Staged>>,
    offset: u64,
}

#[async_trait]
impl MultipartUpload for Parts {
    fn put_part(&mut self, bytes: PutPayload) -> UploadPart {
        let offset = self.offset;
        self.offset += bytes.content_length() as u64;
        let staged = self.staged.clone();
        async move {
            let staged = staged.ok_or_else(|| failed(ended()))?;
            blocking(move || staged.write(offset, &bytes).map_err(failed)).await
        }
        .boxed()
    }

    async fn complete(&mut self) -> Result<PutResult> {
        let staged = self.staged.take().ok_or_else(|| failed(ended()))?;
        blocking(move || staged.replace().map_err(failed)).await
    }

    async fn abort(&mut self) -> Result<()> {
        // Removed immediately: a part that is still being written keeps the open file until it is
        // done.
        if let Some(staged) = self.staged.take() {
            staged.remove();
        }
        Ok(())
    }
}

/// Runs disk operations on a thread where they may block.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => done,
        Err(error) => Err(failed(io::Error::other(error))),
    }
}

fn ended() -> io::Error {
    io::Error::other("the upload has ended")
}

pub(super) fn failed(error: io::Error) -> object_store::Error {
    object_store::Error::Generic { store: "directory", source: Box::new(error) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::{Store, StoreError, StoreOptions};
    use bytes::Bytes;
    use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};

    fn store(folder: &Path, link: Option<Link>) -> Store {
        let mut directory = Directory::open(folder, true).unwrap();
        directory.link = link.unwrap_or(directory.link);
        Store::with_backend(Arc::new(directory), "file:///there", StoreOptions::default())
    }

    #[tokio::test]
    async fn a_file_system_without_hard_links_is_reported() {
        for errno in [1, 95] {
            let folder = tempfile::tempdir().unwrap();
            let link: Link = match errno {
                1 => |_, _| Err(io::Error::from_raw_os_error(1)),
                _ => |_, _| Err(io::Error::from_raw_os_error(95)),
            };
            let store = store(folder.path(), Some(link));
            let error = store.put_if_absent("vault", Bytes::from_static(b"x")).await.unwrap_err();
            assert!(matches!(error, StoreError::Unsupported { .. }), "{error}");
            assert!(error.to_string().contains("no hard links"), "{error}");
            assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0, "no file is left");
        }
    }

    #[tokio::test]
    async fn objects_inherit_the_permissions_of_the_directory() {
        assert_objects_inherit(tempfile::tempdir().unwrap()).await;
    }

    #[tokio::test]
    #[ignore = "needs root"]
    async fn objects_inherit_the_owner_of_the_directory() {
        let folder = tempfile::tempdir().unwrap();
        chown(folder.path(), Some(12_345), Some(23_456)).unwrap();
        assert_objects_inherit(folder).await;
    }

    async fn assert_objects_inherit(folder: tempfile::TempDir) {
        std::fs::set_permissions(folder.path(), PermissionsExt::from_mode(0o750)).unwrap();
        let meta = std::fs::metadata(folder.path()).unwrap();
        let store = store(folder.path(), None);
        store.put_if_absent("c/1/commit/0/1", Bytes::from_static(b"x")).await.unwrap();
        store.put("c/1/hint", Bytes::from_static(b"x")).await.unwrap();
        let mut upload = store.upload("c/1/seg/1");
        upload.write(&vec![7; 9 << 20]).await.unwrap();
        upload.finish().await.unwrap();
        for (name, mode) in [
            ("c", 0o750),
            ("c/1/commit/0", 0o750),
            ("c/1/commit/0/1", 0o640),
            ("c/1/hint", 0o640),
            ("c/1/seg/1", 0o640),
        ] {
            let found = std::fs::metadata(folder.path().join(name)).unwrap();
            let owner = (found.uid(), found.gid(), found.mode() & 0o7777);
            assert_eq!(owner, (meta.uid(), meta.gid(), mode), "{name}");
        }
    }

    #[tokio::test]
    async fn reads_and_writes_of_an_unmounted_vault_fail() {
        let folder = tempfile::tempdir().unwrap();
        let directory = Directory::open(folder.path(), false).unwrap();
        let store =
            Store::with_backend(Arc::new(directory), "file:///there", StoreOptions::default());
        let put = |name: &'static str| store.put(name, Bytes::from_static(b"x"));
        for name in ["c/1/status", "relief/1/2", ROOT_NAME] {
            let error = put(name).await.unwrap_err();
            assert!(error.to_string().contains("is it mounted?"), "{error}");
        }
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
        let error = store.get("c/1/status", 1).await.unwrap_err();
        assert!(!error.is_loss() && error.to_string().contains("is it mounted?"), "{error}");
        std::fs::write(folder.path().join(ROOT_NAME), "").unwrap();
        assert!(store.get("c/1/status", 1).await.unwrap_err().is_not_found());
        put("c/1/status").await.unwrap();
    }

    #[tokio::test]
    async fn a_store_creates_no_second_vault_when_the_first_has_gone() {
        let folder = tempfile::tempdir().unwrap();
        let (first, bytes) = (store(folder.path(), None), Bytes::from_static(b"x"));
        first.put("c/1/status", bytes.clone()).await.unwrap();
        let later = store(folder.path(), None);
        std::fs::remove_dir_all(folder.path().join(CLUSTERS)).unwrap();
        for store in [first, later] {
            let error = store.put("c/1/status", bytes.clone()).await.unwrap_err();
            assert!(error.to_string().contains("is it mounted?"), "{error}");
        }
    }

    #[test]
    fn a_write_does_not_create_a_vault_that_disappears_meanwhile() {
        for _ in 0..300 {
            let folder = tempfile::tempdir().unwrap();
            let root = folder.path().join("vault");
            std::fs::create_dir_all(root.join("c/1")).unwrap();
            let directory = Directory::open(&root, false).unwrap();
            let (begun, first) = std::sync::mpsc::channel();
            std::thread::scope(|scope| {
                scope.spawn(|| {
                    let name = Name::from("c/1/status");
                    while directory.begin(&name, false).is_ok()
                        && !folder.path().join("end").exists()
                    {
                        begun.send(()).unwrap();
                    }
                });
                first.recv().unwrap();
                std::fs::rename(&root, folder.path().join("disk")).unwrap();
                std::fs::write(folder.path().join("end"), "").unwrap();
            });
            assert!(!root.exists());
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn concurrent_first_writes_create_their_folder() {
        for _ in 0..50 {
            let folder = tempfile::tempdir().unwrap();
            let store = store(folder.path(), None);
            let writes = (0..8).map(|number| {
                let store = store.clone();
                tokio::spawn(async move {
                    store.put(&format!("c/1/seg/{number}"), Bytes::from_static(b"x")).await
                })
            });
            for write in writes.collect::<Vec<_>>() {
                write.await.unwrap().unwrap();
            }
        }
    }

    #[tokio::test]
    async fn an_abandoned_upload_leaves_no_file() {
        let folder = tempfile::tempdir().unwrap();
        let store = store(folder.path(), None);
        let mut upload = store.upload("a");
        upload.write(&vec![7; 9 << 20]).await.unwrap();
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1);
        drop(upload);
        store.wait_for_aborts().await;
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
    }
}
