//! Tells what a file is from its first bytes. Names count for nothing.

use flate2::{Decompress, FlushDecompress};

/// How many of the first bytes are looked at: one header of tar.
pub(super) const HEAD_BYTES: u64 = 512;

/// What a file is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    Bolt,
    Tar,
    Zip,
    Gzip,
    Zlib,
    Zstd,
    Sqlite,
    /// The format of this program, which the user has to run first.
    Foreign(&'static str),
    Other,
}

/// The magic number of a database, at byte 16.
const BOLT: &[u8] = b"\xed\xda\x0c\xed";

/// Each format with the bytes that it has at an offset. tar begins with any name, so it is first.
const MARKS: [(usize, &[u8], Format); 14] = [
    (257, b"ustar\0", Format::Tar),
    (257, b"ustar  \0", Format::Tar),
    (16, BOLT, Format::Bolt),
    (0, b"PK\x03\x04", Format::Zip),
    (0, b"PK\x05\x06", Format::Zip),
    (0, b"\x1f\x8b\x08", Format::Gzip),
    (0, b"\x28\xb5\x2f\xfd", Format::Zstd),
    // The frame that pzstd puts before each of its own.
    (0, b"\x50\x2a\x4d\x18", Format::Zstd),
    (0, b"SQLite format 3\0", Format::Sqlite),
    (0, b"\xfd7zXZ\0", Format::Foreign("xz")),
    (0, b"BZh", Format::Foreign("bzip2")),
    (0, b"\x04\x22\x4d\x18", Format::Foreign("lz4")),
    (0, b"age-encryption.org/", Format::Foreign("age")),
    (0, b"Salted__", Format::Foreign("openssl enc")),
];

impl Format {
    pub(super) fn of(head: &[u8]) -> Format {
        let has =
            |at: usize, mark: &[u8]| head.get(at..).is_some_and(|rest| rest.starts_with(mark));
        match MARKS.iter().find(|(at, mark, _)| has(*at, mark)) {
            Some((.., format)) => *format,
            None if is_zlib(head) => Format::Zlib,
            None => Format::Other,
        }
    }
}

/// Whether these bytes begin a database in zlib. The mark of zlib has only two bytes, with which a
/// text may begin too, so the content is checked.
fn is_zlib(head: &[u8]) -> bool {
    let mut plain = [0; 20];
    Decompress::new(true).decompress(head, &mut plain, FlushDecompress::None).is_ok()
        && plain.ends_with(BOLT)
}
