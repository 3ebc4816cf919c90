//! The file system operations for the log and the .snap files.
//!
//! Tests can make each operation fail, interrupt it, or lose its effect in a crash. A write is
//! durable only after [`LogFile::sync_data`]. A created, renamed or removed name is durable only
//! after [`LogDisk::sync_dir`]. Files are locked like in upstream, with a write lock on the open
//! file description (`F_OFD_SETLK`). So neither etcd nor a second member in the same process can
//! open a log that is in use.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use holdfast_bolt::give_to_directory_owner;
use nix::errno::Errno;
use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;

use crate::disk::{self, FILE_MODE, FileSystem, MemberDisk};

/// The longest file that is read. A segment has 64 MB plus the last append, a .snap file a few KB.
const MAX_FILE_BYTES: u64 = 1 << 30;

/// The file system that contains segments and .snap files.
pub trait LogDisk: Clone + Send + 'static {
    /// An open, locked file.
    type File: LogFile;

    /// The names in a directory, sorted.
    ///
    /// # Errors
    /// I/O; [`io::ErrorKind::NotFound`] if the directory doesn't exist.
    fn names(&self, dir: &Path) -> io::Result<Vec<String>>;

    /// Creates a directory that only its owner can read. An existing directory stays unchanged.
    ///
    /// # Errors
    /// I/O.
    fn create_dir(&self, dir: &Path) -> io::Result<()>;

    /// Creates a file or empties an existing one, locks it and reserves `length` bytes of zeros.
    ///
    /// # Errors
    /// I/O; [`io::ErrorKind::WouldBlock`] if another process or member has locked it.
    fn create(&self, path: &Path, length: u64) -> io::Result<Self::File>;

    /// Opens a file for reading and writing and locks it.
    ///
    /// # Errors
    /// I/O; [`io::ErrorKind::WouldBlock`] if another process or member has locked it.
    fn open(&self, path: &Path) -> io::Result<Self::File>;

    /// The bytes of a file, without a lock.
    ///
    /// # Errors
    /// I/O.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;

    /// Writes a whole file, replacing an existing one, and syncs it. After an error its content is
    /// unknown.
    ///
    /// # Errors
    /// I/O.
    fn write_whole(&self, path: &Path, contents: &[u8]) -> io::Result<()>;

    /// Renames a file or directory. Replaces an existing file.
    ///
    /// # Errors
    /// I/O.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file.
    ///
    /// # Errors
    /// I/O.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Makes the names in a directory durable.
    ///
    /// # Errors
    /// I/O.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
}

/// An open, locked file. Dropping it releases the lock.
pub trait LogFile: Send + 'static {
    /// All its bytes.
    ///
    /// # Errors
    /// I/O.
    fn read(&self) -> io::Result<Vec<u8>>;

    /// Writes all of `bytes` at `offset`, normally with one system call.
    ///
    /// # Errors
    /// I/O. It is then unknown which part was written.
    fn write_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// Truncates the file or extends it with zeros.
    ///
    /// # Errors
    /// I/O.
    fn set_len(&mut self, length: u64) -> io::Result<()>;

    /// Its length in bytes.
    ///
    /// # Errors
    /// I/O.
    fn length(&self) -> io::Result<u64>;

    /// Reserves space up to `length` bytes, filled with zeros.
    ///
    /// # Errors
    /// I/O. The length is then unchanged.
    fn reserve(&mut self, length: u64) -> io::Result<()>;

    /// Makes all writes and the length durable.
    ///
    /// # Errors
    /// I/O. The file's content is then unknown, and a second sync can't repair it.
    fn sync_data(&mut self) -> io::Result<()>;
}

impl LogDisk for FileSystem {
    type File = File;

    fn names(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(dir)? {
            names.extend(entry?.file_name().into_string().ok());
        }
        names.sort_unstable();
        Ok(names)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        MemberDisk::create_dir(self, dir)
    }

    fn create(&self, path: &Path, length: u64) -> io::Result<File> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false).mode(FILE_MODE);
        let file = options.open(path)?;
        lock(&file)?;
        give_to_directory_owner(&file, path);
        file.set_len(0)?;
        if length > 0 {
            disk::reserve(&file, length)?;
        }
        Ok(file)
    }

    fn open(&self, path: &Path) -> io::Result<File> {
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        lock(&file)?;
        Ok(file)
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        LogFile::read(&File::open(path)?)
    }

    fn write_whole(&self, path: &Path, contents: &[u8]) -> io::Result<()> {
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(true).mode(FILE_MODE);
        let file = options.open(path)?;
        give_to_directory_owner(&file, path);
        file.write_all_at(contents, 0)?;
        file.sync_all()
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        MemberDisk::sync_dir(self, dir)
    }
}

impl LogFile for File {
    fn read(&self) -> io::Result<Vec<u8>> {
        let mut out = Vec::new();
        let length = self.metadata()?.len();
        if length > MAX_FILE_BYTES {
            let what = format!("the file has {length} bytes, the limit is {MAX_FILE_BYTES}");
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, what));
        }
        out.reserve_exact(usize::try_from(length).map_err(io::Error::other)?);
        let mut from_start = OffsetReader { file: self, offset: 0 };
        from_start.read_to_end(&mut out)?;
        Ok(out)
    }

    fn write_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.write_all_at(bytes, offset)
    }

    fn set_len(&mut self, length: u64) -> io::Result<()> {
        File::set_len(self, length)
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn reserve(&mut self, length: u64) -> io::Result<()> {
        let before = self.length()?;
        if before >= length {
            return Ok(());
        }
        // Some file systems keep the part that they reserved before the disk was full.
        disk::reserve(self, length).inspect_err(|_| drop(File::set_len(self, before)))
    }

    fn sync_data(&mut self) -> io::Result<()> {
        File::sync_data(self)
    }
}

struct OffsetReader<'a> {
    file: &'a File,
    offset: u64,
}

impl Read for OffsetReader<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read_at(out, self.offset)?;
        self.offset += read as u64;
        Ok(read)
    }
}

/// Whether a member holds the lock of this segment.
pub fn is_locked(file: &File) -> bool {
    write_lock().is_ok_and(|mut found| {
        fcntl(file, FcntlArg::F_OFD_GETLK(&mut found)).is_ok()
            && libc::c_int::from(found.l_type) == libc::F_WRLCK
    })
}

fn write_lock() -> io::Result<libc::flock> {
    let short = |constant| libc::c_short::try_from(constant).map_err(io::Error::other);
    Ok(libc::flock {
        l_type: short(libc::F_WRLCK)?,
        l_whence: short(libc::SEEK_SET)?,
        l_start: 0,
        l_len: 0,
        l_pid: 0,
    })
}

/// Locks the whole file for writing. Fails at once if it is locked.
fn lock(file: &File) -> io::Result<()> {
    match fcntl(file, FcntlArg::F_OFD_SETLK(&write_lock()?)) {
        Ok(_) => Ok(()),
        Err(Errno::EAGAIN | Errno::EACCES) => {
            Err(io::Error::new(io::ErrorKind::WouldBlock, "another process holds its lock"))
        }
        Err(errno) => Err(errno.into()),
    }
}
