//! Finds the one database in a file, through any layers of compression and archives.
//!
//! Only the database, and a zip archive inside another layer, are written: into a spool. The names
//! in an archive are never used as paths. Each layer may yield [`limit_bytes`] in all.
//!
//! Archives in an archive are opened only if it has no database itself: k0s adds charts and images.

use super::content::Content;
use super::error::Problem;
use super::format::{Format, HEAD_BYTES};
use crate::stop::Stop;
use flate2::read::{MultiGzDecoder, ZlibDecoder};
use holdfast_bolt::{Meta, PageSource};
use holdfast_core::disk::free_bytes;
use holdfast_restore::spool::{SpoolError, SpoolWriter};
use holdfast_restore::text;
use holdfast_vault::store::TEMPORARY_RESERVE_BYTES;
use std::cell::{Cell, RefCell};
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;
use zeroize::Zeroizing;

/// The most layers around a database. A tar.gz has two.
const MOST_LAYERS: usize = 4;
/// The most entries of all archives.
const MOST_ENTRIES: usize = 100_000;
/// The most bytes for the directory of a zip, or the headers of one entry of a tar. The libraries
/// keep them in memory.
const HEADER_BYTES: u64 = 16 << 20;
/// How many names of other files are kept, and how many characters of each.
const NAMES: usize = 5;
const NAME_CHARACTERS: usize = 200;
const COPY_BYTES: usize = 256 << 10;

/// The most that a file of this size may unpack to. Deflate gives little more than 1,000 to 1.
fn limit_bytes(file_bytes: u64) -> u64 {
    file_bytes.saturating_mul(1000).clamp(1 << 30, 32 << 30)
}

/// How a snapshot lay in its file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Packing {
    /// Its name in the archive, escaped.
    pub name: Option<String>,
    /// The number of other files in the archive.
    pub others: usize,
    first_others: Vec<String>,
}

impl Packing {
    /// The other files, for a message.
    pub fn list_of_others(&self) -> String {
        match self.others - self.first_others.len() {
            _ if self.others == 0 => "no files".to_owned(),
            0 => self.first_others.join(", "),
            more => format!("{} and {more} more", self.first_others.join(", ")),
        }
    }
}

/// The database in `file`. What is unpacked lies in `directory`.
pub(super) fn find_database(
    file: File,
    directory: &Path,
    stop: &Stop,
) -> Result<(Content, Packing), Problem> {
    let size_bytes = file.metadata().map_err(Problem::Read)?.len();
    let content = Content::InPlace { file, size_bytes };
    let head = head_of(&mut content.reader()).map_err(Problem::Read)?;
    let format = Format::of(&head);
    if format == Format::Bolt {
        return Ok((content, Packing::default()));
    }
    let search = |opens_inner| {
        let search =
            Search { opens_inner, ..Search::new(directory, limit_bytes(size_bytes), stop) };
        match format {
            Format::Zip => search.zip(&content, 0)?,
            _ => _ = search.visit(&mut content.reader(), Place::default())?,
        }
        Ok::<_, Problem>(search.found.into_inner())
    };
    let Found { database, packing, sqlite, .. } = match search(false)? {
        Found { database: None, sqlite: None, has_inner: true, .. } => search(true)?,
        found => found,
    };
    match (database, sqlite) {
        (Some(database), _) => Ok((database, packing)),
        (None, Some(name)) => Err(Problem::Sqlite(name)),
        (None, None) => Err(Problem::NoSnapshot(packing.list_of_others())),
    }
}

fn head_of(stream: &mut dyn Read) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    stream.take(HEAD_BYTES).read_to_end(&mut head).map(|_| head)
}

/// A name from an archive as text that is safe to print.
fn printable(name: &[u8]) -> String {
    let name = String::from_utf8_lossy(&name[..name.len().min(4 * NAME_CHARACTERS)]);
    name.chars().take(NAME_CHARACTERS).flat_map(char::escape_debug).collect()
}

/// Where a stream is.
#[derive(Clone, Copy, Default)]
struct Place<'a> {
    /// The number of layers around it.
    depth: usize,
    /// Its name; `None` outside of archives.
    name: Option<&'a str>,
    /// Its size, if a tar has to be read past it.
    size_bytes: Option<u64>,
}

/// The bytes that may still be read.
struct Allowance {
    left: Cell<u64>,
    is_exceeded: Cell<bool>,
}

impl Allowance {
    fn of(bytes: u64) -> Allowance {
        Allowance { left: bytes.into(), is_exceeded: false.into() }
    }
}

/// A stream that fails when its allowance is used up.
struct Metered<'a, R>(R, &'a Allowance, &'a Stop);

impl<R: Read> Read for Metered<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Metered(inner, Allowance { left, is_exceeded }, stop) = self;
        if is_exceeded.get() || stop.is_set() {
            return Err(io::Error::other("reading was stopped"));
        }
        let count = inner.read(buffer)?;
        let rest = left.get().checked_sub(count as u64);
        is_exceeded.set(rest.is_none());
        left.set(rest.ok_or_else(|| io::Error::other("a limit is exceeded"))?);
        Ok(count)
    }
}

impl<R: Seek> Seek for Metered<'_, R> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.0.seek(to)
    }
}

#[derive(Default)]
struct Found {
    database: Option<Content>,
    packing: Packing,
    sqlite: Option<String>,
    /// Whether an archive in an archive was passed over.
    has_inner: bool,
    entries: usize,
}

struct Search<'a> {
    directory: &'a Path,
    limit_bytes: u64,
    /// Whether archives in an archive are opened.
    opens_inner: bool,
    stop: &'a Stop,
    /// One allowance for each depth, which is the number of layers around a stream.
    allowances: [Allowance; MOST_LAYERS + 1],
    found: RefCell<Found>,
}

impl<'a> Search<'a> {
    fn new(directory: &'a Path, limit_bytes: u64, stop: &'a Stop) -> Search<'a> {
        let allowances = std::array::from_fn(|_| Allowance::of(limit_bytes));
        Search {
            directory,
            limit_bytes,
            opens_inner: false,
            stop,
            allowances,
            found: RefCell::default(),
        }
    }

    fn too_large(&self) -> Problem {
        Problem::Limit(format!("more than {} when it is unpacked", text::bytes(self.limit_bytes)))
    }

    /// A decoder has failed, for its own reason or for that of its input.
    fn broken(&self, error: impl std::fmt::Display) -> Problem {
        match self.allowances.iter().any(|it| it.is_exceeded.get()) {
            true => self.too_large(),
            false => Problem::Archive(printable(error.to_string().as_bytes())),
        }
    }

    /// Searches a stream, and returns whether it is a database or an archive that was opened.
    fn visit(&self, stream: &mut dyn Read, place: Place<'_>) -> Result<bool, Problem> {
        let too_deep = || Problem::Limit(format!("more than {MOST_LAYERS} layers"));
        let allowance = self.allowances.get(place.depth).ok_or_else(too_deep)?;
        let before = allowance.left.get();
        let mut stream = Metered(stream, allowance, self.stop);
        let head = head_of(&mut stream).map_err(|error| self.broken(error))?;
        let pages = Meta::parse(&head).map(|it| it.high_water.saturating_mul(it.page_size.into()));
        if pages.ok().max(place.size_bytes).is_some_and(|declared| declared > before) {
            return Err(self.too_large());
        }
        let mut stream = head.as_slice().chain(stream);
        let is_used = self.open(Format::of(&head), &mut stream, place)?;
        // Decoders compare their checksums at the end.
        if is_used || place.size_bytes.is_some() {
            io::copy(&mut stream, &mut io::sink()).map_err(|error| self.broken(error))?;
        }
        match place.size_bytes {
            Some(size) if before - allowance.left.get() < size => {
                Err(Problem::Archive(format!("it ends within {}", place.name.unwrap_or_default())))
            }
            _ => Ok(is_used),
        }
    }

    fn open(&self, format: Format, stream: &mut dyn Read, at: Place<'_>) -> Result<bool, Problem> {
        let inner = Place { depth: at.depth + 1, size_bytes: None, ..at };
        let may_open = at.name.is_none() || self.opens_inner;
        match (format, at.name) {
            (Format::Bolt, _) => self.take_database(stream, at.name).map(|()| true),
            (Format::Gzip, _) => self.visit(&mut MultiGzDecoder::new(stream), inner),
            (Format::Zlib, _) => self.visit(&mut ZlibDecoder::new(stream), inner),
            (Format::Zstd, _) => {
                let decoder = zstd::Decoder::new(stream);
                self.visit(&mut decoder.map_err(|error| self.broken(error))?, inner)
            }
            (Format::Tar, _) if may_open => self.tar(stream, at.depth).map(|()| true),
            (Format::Zip, _) if may_open => self.zip(&self.spool(stream)?, at.depth).map(|()| true),
            (Format::Sqlite, None) => Err(Problem::Sqlite("this".to_owned())),
            (Format::Foreign(program), None) => Err(Problem::Foreign(program)),
            (_, None) => Err(Problem::Unknown),
            (_, Some(name)) => {
                let Found { packing, sqlite, has_inner, .. } = &mut *self.found.borrow_mut();
                packing.first_others.extend((packing.others < NAMES).then(|| name.to_owned()));
                packing.others += 1;
                *has_inner |= matches!(format, Format::Tar | Format::Zip);
                if format == Format::Sqlite {
                    *sqlite = Some(name.to_owned());
                }
                Ok(false)
            }
        }
    }

    fn take_database(&self, stream: &mut dyn Read, name: Option<&str>) -> Result<(), Problem> {
        let mut found = self.found.borrow_mut();
        if let Some((first, second)) = found.packing.name.clone().zip(name) {
            return Err(Problem::Several(first, second.to_owned()));
        }
        (found.database, found.packing.name) = (Some(self.spool(stream)?), name.map(str::to_owned));
        Ok(())
    }

    fn count_entry(&self) -> Result<(), Problem> {
        let entries = &mut self.found.borrow_mut().entries;
        *entries += 1;
        match *entries > MOST_ENTRIES {
            true => Err(Problem::Limit(format!("more than {MOST_ENTRIES} entries"))),
            false => Ok(()),
        }
    }

    fn tar(&self, stream: &mut dyn Read, depth: usize) -> Result<(), Problem> {
        let headers = Allowance::of(HEADER_BYTES);
        let mut archive = tar::Archive::new(Metered(stream, &headers, self.stop));
        for entry in archive.entries().map_err(|error| self.broken(error))? {
            let mut entry = entry.map_err(|error| match headers.is_exceeded.get() {
                true => Problem::Limit(format!("a header of over {}", text::bytes(HEADER_BYTES))),
                false => self.broken(error),
            })?;
            self.count_entry()?;
            let kind = entry.header().entry_type();
            if kind.is_file() || kind.is_gnu_sparse() || kind.is_contiguous() {
                let (name, size_bytes) = (printable(&entry.path_bytes()), Some(entry.size()));
                headers.left.set(u64::MAX);
                self.visit(&mut entry, Place { depth: depth + 1, name: Some(&name), size_bytes })?;
            }
            headers.left.set(HEADER_BYTES);
        }
        Ok(())
    }

    fn zip(&self, content: &Content, depth: usize) -> Result<(), Problem> {
        let headers = Allowance::of(HEADER_BYTES);
        let reader = Metered(content.reader(), &headers, self.stop);
        let mut archive = zip::ZipArchive::new(reader).map_err(|_| {
            let (size, most) = (text::bytes(content.size_bytes()), text::bytes(HEADER_BYTES));
            Problem::Archive(format!("a zip of {size} without a directory of at most {most}"))
        })?;
        headers.left.set(u64::MAX);
        for index in 0..archive.len() {
            self.count_entry()?;
            let mut entry = archive.by_index(index).map_err(|error| match error {
                zip::result::ZipError::UnsupportedArchive(_)
                | zip::result::ZipError::CompressionMethodNotSupported(_) => {
                    Problem::Foreign("zip, with a password or another method than deflate")
                }
                error => self.broken(error),
            })?;
            if entry.is_file() {
                let name = printable(entry.name_raw());
                let place = Place { depth: depth + 1, name: Some(&name), size_bytes: None };
                self.visit(&mut entry, place)?;
            }
        }
        Ok(())
    }

    fn spool(&self, stream: &mut dyn Read) -> Result<Content, Problem> {
        let free_bytes = free_bytes(self.directory).unwrap_or(u64::MAX);
        let failed = |error| {
            let directory = self.directory.to_owned();
            match error {
                SpoolError::TooLarge { .. } | SpoolError::DiskFull { .. } => {
                    Problem::Space { directory, free_bytes }
                }
                SpoolError::Create { source, .. } | SpoolError::Io { source, .. } => {
                    Problem::Directory { directory, source }
                }
                error @ SpoolError::Random(_) => Problem::of_vault(error),
            }
        };
        // A spool needs one extra byte for every 256.
        let room = (free_bytes - free_bytes / 256).saturating_sub(TEMPORARY_RESERVE_BYTES);
        let mut spool = SpoolWriter::create(self.directory, room).map_err(failed)?;
        let mut buffer = Zeroizing::new(vec![0; COPY_BYTES]);
        loop {
            match stream.read(&mut buffer).map_err(|error| self.broken(error))? {
                0 => return Ok(Content::Unpacked(spool.finish().map_err(failed)?.into())),
                count => spool.write(&buffer[..count]).map_err(failed)?,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flate2::Compression;
    use flate2::read::{GzEncoder, ZlibEncoder};
    use std::io::{Cursor, Write};

    /// What passes for a database here.
    fn database(size: usize) -> Vec<u8> {
        let mut bytes = Vec::from_iter((0..7).cycle().take(size));
        bytes[16..20].copy_from_slice(b"\xed\xda\x0c\xed");
        bytes
    }

    fn all(mut stream: impl Read) -> Vec<u8> {
        let mut bytes = Vec::new();
        stream.read_to_end(&mut bytes).map(|_| bytes).unwrap()
    }

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        all(GzEncoder::new(bytes, Compression::fast()))
    }

    fn tar(files: &[(&str, &[u8])]) -> Vec<u8> {
        let mut builder = tar::Builder::new(Vec::new());
        for (name, bytes) in files {
            let mut header = tar::Header::new_gnu();
            header.set_size(bytes.len() as u64);
            builder.append_data(&mut header, name, *bytes).unwrap();
        }
        builder.into_inner().unwrap()
    }

    fn zip(bytes: &[u8]) -> Vec<u8> {
        let mut writer = zip::ZipWriter::new(Cursor::new(Vec::new()));
        writer.start_file("db", zip::write::SimpleFileOptions::default()).unwrap();
        writer.write_all(bytes).unwrap();
        writer.finish().unwrap().into_inner()
    }

    fn unpack(mut file: &[u8], limit_bytes: u64) -> Result<Option<Vec<u8>>, Problem> {
        let (directory, stop) = (std::env::temp_dir(), Stop::default());
        let search = Search::new(&directory, limit_bytes, &stop);
        search.visit(&mut file, Place::default())?;
        Ok(search.found.into_inner().database.map(|it| all(it.reader())))
    }

    #[test]
    fn a_cut_or_changed_archive_never_gives_another_database() {
        let plain = database(2000);
        let zlib = all(ZlibEncoder::new(&plain[..], Compression::default()));
        for file in [gzip(&plain), zlib, zip(&plain), gzip(&tar(&[("db", &plain)]))] {
            assert_eq!(unpack(&file, 1 << 20).unwrap().as_ref(), Some(&plain));
            for at in 0..file.len() {
                let mut changed = file.clone();
                changed[at] ^= 0x10;
                let found = unpack(&changed, 1 << 20).ok().flatten();
                assert!(found.is_none_or(|it| it == plain), "byte {at} of {file:?}");
                assert!(unpack(&file[..at], 1 << 20).is_err(), "{at} bytes of {file:?}");
            }
        }
    }

    #[test]
    fn sizes_entries_and_headers_have_limits() {
        let (large, half) = (database(100_001), vec![0; 50_000]);
        assert!(unpack(&gzip(&large), 100_001).is_ok());
        let entries = tar(&[("a", b"")])[..512].repeat(MOST_ENTRIES + 1);
        let mut long_name = tar(&[(&"a".repeat(200), b"")]);
        let mut header = tar::Header::from_byte_slice(&long_name[..512]).clone();
        header.set_size(2 * HEADER_BYTES);
        header.set_cksum();
        long_name[..512].copy_from_slice(header.as_bytes());
        long_name.resize(17 << 20, 0);
        for (file, limit, reason) in [
            (gzip(&large), 100_000, "when it is unpacked"),
            (zip(&large), 100_000, "when it is unpacked"),
            (gzip(&tar(&[("a", &half), ("b", &half)])), 100_000, "when it is unpacked"),
            (entries, u64::MAX, "100000 entries"),
            (long_name, u64::MAX, "a header of over 16.0 MiB"),
        ] {
            let problem = unpack(&file, limit).unwrap_err().to_string();
            assert!(problem.contains(reason), "{problem}");
        }
    }
}
