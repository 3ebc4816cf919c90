//! The files of a node, on its disk or as the vault has them. Paths are those on the node.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

use bytes::Bytes;
use holdfast_policies::document::read_text;
use holdfast_vault::proto::{NodeFile, NodeFiles, NodeFolder};
use zeroize::Zeroizing;

/// The largest file that is read.
const MAX_FILE_BYTES: u64 = 1 << 20;
/// The most entries of a folder, and the most links in a path.
const MAX_ENTRIES: usize = 2_000;
const MAX_LINKS: usize = 40;

/// Where files are read from.
pub trait Files {
    /// A regular file, also behind links.
    ///
    /// # Errors
    /// It is missing, something else, too large or unreadable.
    fn read(&self, path: &str) -> io::Result<NodeFile>;

    /// The paths directly below a folder, in order.
    fn entries(&self, folder: &str) -> Vec<String>;

    /// The content of a file.
    fn content(&self, path: &str) -> Option<Bytes> {
        self.read(path).ok().map(|file| file.content)
    }

    /// The same as text, in any encoding that people save it in.
    fn text(&self, path: &str) -> Option<Zeroizing<String>> {
        read_text(&self.content(path)?).ok()
    }

    /// Whether there is such a file, readable or not.
    fn has(&self, path: &str) -> bool {
        let absent = [io::ErrorKind::NotFound, io::ErrorKind::NotADirectory, NOT_A_FILE];
        !self.read(path).is_err_and(|error| absent.contains(&error.kind()))
    }

    /// Whether the node runs this service. Stored files have no other units.
    fn runs_unit(&self, _name: &str) -> bool {
        true
    }
}

/// The kind of error for a folder, a socket or a device.
pub(crate) const NOT_A_FILE: io::ErrorKind = io::ErrorKind::IsADirectory;

/// Bytes that are wiped when their last copy is dropped.
pub fn secret(bytes: impl Into<Vec<u8>>) -> Bytes {
    Bytes::from_owner(Zeroizing::new(bytes.into()))
}

/// A new file that only root may read.
pub fn private_file(path: &str, content: impl Into<Vec<u8>>) -> NodeFile {
    NodeFile { path: path.to_owned(), mode: 0o600, content: secret(content), ..NodeFile::default() }
}

/// `path` as seen from the folder of the file `beside`, without `.` and `..`.
pub fn resolve(beside: &str, path: &str) -> String {
    let mut plain = PathBuf::from("/");
    for part in Path::new(beside).with_file_name("").join(path).components() {
        match part {
            Component::ParentDir => drop(plain.pop()),
            Component::Normal(name) => plain.push(name),
            _ => {}
        }
    }
    plain.to_string_lossy().into_owned()
}

/// The files at a path whose last part may have a `*`. That matches no hidden file.
pub(crate) fn matching(files: &dyn Files, pattern: &str) -> Vec<String> {
    if !pattern.contains('*') {
        return Vec::from_iter(files.has(pattern).then(|| pattern.to_owned()));
    }
    let mut paths = files.entries(&resolve(pattern, "."));
    paths.retain(|path| matches_wildcard(pattern, path));
    paths
}

/// False for a pattern without a `*`.
pub(crate) fn matches_wildcard(pattern: &str, path: &str) -> bool {
    let Some((start, end)) = pattern.split_once('*') else { return false };
    path.strip_prefix(start).is_some_and(|rest| {
        let is_hidden = start.ends_with('/') && rest.starts_with('.');
        rest.ends_with(end) && !rest.contains('/') && !is_hidden
    })
}

/// Whether a path is one of `folders`, or lies below one.
pub(crate) fn is_below(path: &str, folders: &[impl AsRef<Path>]) -> bool {
    folders.iter().any(|folder| Path::new(path).starts_with(folder))
}

/// A path that a user has given, in the form that [`Files`] takes.
pub fn absolute(path: &Path) -> String {
    resolve("/", &std::path::absolute(path).unwrap_or_default().to_string_lossy())
}

/// A machine's file system.
#[derive(Debug, Clone)]
pub struct Disk {
    /// Where it is mounted: `/`, except in a container.
    pub root: PathBuf,
}

impl Disk {
    /// This machine's.
    pub fn own() -> Disk {
        Disk { root: "/".into() }
    }

    /// That of a machine without any file.
    pub(crate) fn empty() -> Disk {
        Disk { root: "/dev/null".into() }
    }

    /// Where a path of the node leads. Links are followed as the node would, within the root.
    ///
    /// # Errors
    /// The links form a circle.
    pub fn locate(&self, path: &str) -> io::Result<PathBuf> {
        self.locate_through(path, |_| true)
    }

    /// The same, only through links that pass a test.
    ///
    /// # Errors
    /// One does not.
    pub(crate) fn locate_through(
        &self,
        path: &str,
        may: impl Fn(&Path) -> bool,
    ) -> io::Result<PathBuf> {
        let mut left: Vec<String> = path.rsplit('/').map(str::to_owned).collect();
        let (mut at, mut links) = (PathBuf::new(), 0);
        while let Some(part) = left.pop() {
            match part.as_str() {
                "" | "." => {}
                ".." => drop(at.pop()),
                name => match fs::read_link(self.root.join(&at).join(name)) {
                    Err(_) => at.push(name),
                    Ok(_) if links == MAX_LINKS => return Err(rustix::io::Errno::LOOP.into()),
                    Ok(_) if !may(&self.root.join(&at).join(name)) => {
                        return Err(io::Error::other(format!(
                            "{name} is a link that is not trusted"
                        )));
                    }
                    Ok(target) => {
                        links += 1;
                        at = if target.is_absolute() { PathBuf::new() } else { at };
                        left.extend(target.to_string_lossy().rsplit('/').map(str::to_owned));
                    }
                },
            }
        }
        Ok(self.root.join(at))
    }

    /// The names and numbers in /etc/passwd or /etc/group.
    pub fn accounts(&self, table: &str) -> Vec<(String, u32)> {
        let text = self.text(table).unwrap_or_default();
        let account = |line: &str| {
            let mut fields = line.split(':');
            Some((fields.next()?.to_owned(), fields.nth(1)?.parse().ok()?))
        };
        text.lines().filter_map(account).collect()
    }
}

impl Files for Disk {
    fn read(&self, path: &str) -> io::Result<NodeFile> {
        let real = self.locate(path)?;
        // Opening a pipe would wait for its writer.
        let meta = fs::metadata(&real)?;
        if !meta.is_file() {
            return Err(io::Error::new(NOT_A_FILE, "it is not a regular file"));
        }
        let room = usize::try_from(meta.len().min(MAX_FILE_BYTES)).unwrap_or(0) + 2;
        let mut content = Zeroizing::new(Vec::new());
        if meta.len() <= MAX_FILE_BYTES {
            content.reserve(room);
            File::open(&real)?.take(MAX_FILE_BYTES + 1).read_to_end(&mut content)?;
        }
        if meta.len().max(content.len() as u64) > MAX_FILE_BYTES {
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, "it is larger than 1 MiB"));
        }
        Ok(NodeFile {
            path: path.to_owned(),
            mode: meta.mode() & 0o777,
            uid: meta.uid(),
            gid: meta.gid(),
            content: Bytes::from_owner(content),
            ..NodeFile::default()
        })
    }

    fn entries(&self, folder: &str) -> Vec<String> {
        let listed = self.locate(folder).and_then(fs::read_dir).into_iter().flatten().flatten();
        let path = |it: fs::DirEntry| format!("{folder}/{}", it.file_name().to_string_lossy());
        let mut paths: Vec<_> = listed.take(MAX_ENTRIES).map(path).collect();
        paths.sort();
        paths
    }

    /// systemd keeps this link while a unit is active.
    fn runs_unit(&self, name: &str) -> bool {
        self.root.join(format!("run/systemd/units/invocation:{name}.service")).is_symlink()
    }
}

/// Files in memory, by path.
#[derive(Debug, Clone, Default)]
pub struct FileSet(pub BTreeMap<String, NodeFile>);

impl FileSet {
    /// Those that the vault has of a node.
    pub fn of(node: &NodeFiles) -> FileSet {
        FileSet(node.files.iter().map(|file| (file.path.clone(), file.clone())).collect())
    }

    /// Adds or replaces one.
    pub fn put(&mut self, file: NodeFile) {
        self.0.insert(file.path.clone(), file);
    }
}

impl Files for FileSet {
    fn read(&self, path: &str) -> io::Result<NodeFile> {
        self.0.get(path).cloned().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn entries(&self, folder: &str) -> Vec<String> {
        let below = self.0.keys().filter_map(|path| path.strip_prefix(folder)?.strip_prefix('/'));
        let entry = |rest: &str| format!("{folder}/{}", rest.split('/').next().unwrap_or(rest));
        let mut paths: Vec<_> = below.map(entry).collect();
        paths.dedup();
        paths
    }
}

/// A machine's disk with the files that are about to be written to it.
#[derive(Debug, Clone)]
pub struct Planned {
    /// The machine as it is.
    pub disk: Disk,
    /// What is to be written.
    pub writes: FileSet,
    /// The files that are to be removed.
    pub removed: BTreeSet<String>,
    /// The folders and links to folders that are to be made, or to get another owner or mode.
    pub folders: Vec<NodeFolder>,
    /// The services that are to run; `None`: those that do.
    pub units: Option<Vec<String>>,
}

impl Planned {
    /// Nothing is planned yet.
    pub fn on(disk: Disk) -> Planned {
        let (writes, removed, folders) = Default::default();
        Planned { disk, writes, removed, folders, units: None }
    }

    /// Where a path will lead, through a link that is yet to be made.
    pub(crate) fn through_links(&self, path: &str) -> String {
        let mut links = self.folders.iter().filter(|folder| !folder.link.is_empty());
        let link = links.find(|folder| is_below(path, &[&folder.path]));
        link.map_or(path.to_owned(), |folder| path.replacen(&folder.path, &folder.link, 1))
    }

    /// Whether there will be a file or a folder.
    pub(crate) fn exists(&self, path: &str) -> bool {
        self.has(path)
            || self.folders.iter().any(|folder| folder.path == path)
            || self.disk.locate(path).is_ok_and(|real| real.is_dir())
            || !self.writes.entries(path).is_empty()
    }

    /// The paths that are written or removed.
    pub(crate) fn changed(&self) -> impl Iterator<Item = &String> {
        self.writes.0.keys().chain(&self.removed)
    }

    /// Plans a file, unless the disk has that content already.
    pub fn put(&mut self, mut file: NodeFile) {
        file.path = self.through_links(&file.path);
        self.removed.remove(&file.path);
        if self.disk.content(&file.path).as_ref() == Some(&file.content) {
            self.writes.0.remove(&file.path);
        } else {
            self.writes.put(file);
        }
    }

    /// Gives a file another content. It keeps its owner and mode.
    pub fn rewrite(&mut self, path: &str, content: impl Into<Vec<u8>>) {
        let old = self.read(path).unwrap_or_else(|_| private_file(path, ""));
        self.put(NodeFile { content: secret(content), ..old });
    }
}

impl Files for Planned {
    fn read(&self, path: &str) -> io::Result<NodeFile> {
        let path = self.through_links(path);
        if self.removed.contains(&path) {
            return Err(io::ErrorKind::NotFound.into());
        }
        self.writes.read(&path).or_else(|_| self.disk.read(&path))
    }

    fn entries(&self, folder: &str) -> Vec<String> {
        let real = self.through_links(folder);
        let all = self.writes.entries(&real).into_iter().chain(self.disk.entries(&real));
        let kept = BTreeSet::from_iter(all.filter(|path| !self.removed.contains(path)));
        kept.iter().map(|path| path.replacen(&real, folder, 1)).collect()
    }

    fn runs_unit(&self, name: &str) -> bool {
        match &self.units {
            Some(units) => units.iter().any(|unit| unit == name),
            None => self.disk.runs_unit(name),
        }
    }
}
