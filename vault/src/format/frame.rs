//! Data frames and the frame table.
//!
//! ```text
//! frame table   varint count, then per frame:
//!               class u8 | codec u8 | varint sealed length | varint plain length |
//!               SHA-256 of the sealed frame (32)
//! sealed frame  AES-256-GCM ciphertext of the encoded plaintext, tag (16)
//! ```
//! Frames follow the header without gaps, so their offsets are sums of lengths and are not stored.
//! The last frame of the table is the one that was sealed with the `last` bit. A plaintext has 1
//! byte to 64 MiB, and never more than the table says, whatever length the compressed bytes claim.

use super::seal::{ObjectKey, Place, TAG_BYTES, sha256};
use super::varint::{Cursor, CursorError, put_varint};
use super::{FormatError, HEADER_BYTES, ObjectName, Part};
use std::borrow::Cow;
use zeroize::Zeroize;

/// Largest plaintext of a frame in bytes (64 MiB). Larger records cannot be written.
pub(crate) const MAX_FRAME_BYTES: usize = 64 << 20;

/// Length of the shortest table entry.
const ENTRY_MIN: usize = 4 + 32;

/// The content of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum FrameClass {
    /// Records without sensitive content; compressed.
    Normal = 1,
    /// Records under sensitive prefixes; never compressed.
    Sensitive = 2,
    /// Part of a small bucket.
    Bucket = 3,
    /// The index section, which is never in a frame table.
    Index = 4,
}

/// Encoding of a frame's plaintext before it is sealed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Codec {
    /// Unchanged.
    None = 0,
    /// One zstd frame.
    Zstd = 1,
}

/// One frame of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FrameEntry {
    /// Its number in the object, from 0; also the counter of its nonce.
    pub number: u32,
    /// Its content.
    pub class: FrameClass,
    /// Its encoding.
    pub codec: Codec,
    /// Whether it is the object's last data frame.
    pub last: bool,
    /// Its offset in the object, in bytes.
    pub offset: u64,
    /// Its length as stored, in bytes.
    pub sealed_len: u32,
    /// Its plaintext's length, in bytes.
    pub plain_len: u32,
    /// SHA-256 of the frame as stored.
    pub sha256: [u8; 32],
}

impl FrameEntry {
    /// The offset after its last byte.
    pub fn end(&self) -> u64 {
        self.offset + u64::from(self.sealed_len)
    }

    /// Its bytes in a whole object.
    pub fn slice<'a>(&self, object: &'a [u8]) -> Option<&'a [u8]> {
        let start = usize::try_from(self.offset).ok()?;
        object.get(start..start.checked_add(self.sealed_len as usize)?)
    }
}

/// Which digest links a sealed frame to the commit, so that the frame is hashed only once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bound {
    /// None was compared yet (after a range read): the frame's own SHA-256 is compared.
    ByFrame,
    /// The SHA-256 of the whole object was already compared with its reference.
    ByObject,
}

/// Buffers for opened frames. Each worker has its own and reuses it for all frames.
#[derive(Default)]
pub struct FrameBuffer {
    encoded: Vec<u8>,
    plain: Vec<u8>,
    zstd: Option<zstd::bulk::Decompressor<'static>>,
}

impl Zeroize for FrameBuffer {
    fn zeroize(&mut self) {
        self.encoded.zeroize();
        self.plain.zeroize();
    }
}

impl FrameBuffer {
    /// Empty buffers.
    pub fn new() -> FrameBuffer {
        FrameBuffer::default()
    }

    /// The plaintext of the last opened frame; empty after an error.
    pub fn plain(&self) -> &[u8] {
        &self.plain
    }

    /// Takes the plaintext out, for another thread. The next frame allocates new memory.
    pub fn take(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.plain)
    }

    /// Returns the memory of a used plaintext for the next frame.
    pub fn give_back(&mut self, spent: Vec<u8>) {
        if spent.capacity() > self.plain.capacity() {
            self.plain = spent;
        }
    }
}

impl std::fmt::Debug for FrameBuffer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "FrameBuffer({} bytes)", self.plain.len())
    }
}

/// Opens the data frames of one object. Threads can share it; each needs its own [`FrameBuffer`].
#[derive(Debug, Clone)]
pub struct FrameOpener {
    pub(crate) object: ObjectName,
    pub(crate) key: ObjectKey,
    pub(crate) header_sha256: [u8; 32],
}

impl FrameOpener {
    /// Opens one sealed frame into `buffer` and returns its plaintext.
    ///
    /// Errors: `Damaged` if the bytes are not the frame that the table describes.
    pub fn open<'b>(
        &self,
        sealed: &[u8],
        frame: &FrameEntry,
        bound: Bound,
        buffer: &'b mut FrameBuffer,
    ) -> Result<&'b [u8], FormatError> {
        buffer.plain.clear();
        if sealed.len() != frame.sealed_len as usize {
            return Err(self.damaged(frame, "its length does not match the recorded one"));
        }
        if bound == Bound::ByFrame && sha256(sealed) != frame.sha256 {
            return Err(self.damaged(frame, "its SHA-256 does not match the recorded one"));
        }
        let place = frame.place(self.header_sha256);
        let (unsealed, target) = match frame.codec {
            Codec::None => (self.key.open(&place, sealed, &mut buffer.plain), None),
            Codec::Zstd => {
                (self.key.open(&place, sealed, &mut buffer.encoded), Some(&buffer.encoded))
            }
        };
        if !unsealed {
            return Err(self.content_error(frame, "it cannot be decrypted"));
        }
        if let Some(encoded) = target {
            decompress(encoded, frame.plain_len as usize, &mut buffer.zstd, &mut buffer.plain)
                .map_err(|reason| self.content_error(frame, reason))?;
        }
        if buffer.plain.len() != frame.plain_len as usize {
            buffer.plain.clear();
            return Err(self.content_error(frame, "it is shorter than recorded"));
        }
        Ok(&buffer.plain)
    }

    /// The sealed bytes are not the recorded ones.
    fn damaged(&self, frame: &FrameEntry, reason: &'static str) -> FormatError {
        self.error(Part::Frame(frame.number), reason)
    }

    /// The sealed bytes are the recorded ones, but their content is wrong.
    fn content_error(&self, frame: &FrameEntry, reason: &'static str) -> FormatError {
        self.error(Part::Content(frame.number), reason)
    }

    fn error(&self, part: Part, reason: &'static str) -> FormatError {
        FormatError::Damaged { object: self.object, part, reason: reason.into() }
    }
}

impl FrameEntry {
    pub(crate) fn place(&self, header_sha256: [u8; 32]) -> Place {
        Place {
            header_sha256,
            class: self.class,
            codec: self.codec,
            last: self.last,
            counter: u64::from(self.number),
            plain_len: u64::from(self.plain_len),
        }
    }
}

/// Decompresses into a buffer of exactly the recorded length. Longer content does not fit and gives
/// an error.
pub(super) fn decompress(
    encoded: &[u8],
    plain_len: usize,
    context: &mut Option<zstd::bulk::Decompressor<'static>>,
    plain: &mut Vec<u8>,
) -> Result<(), &'static str> {
    let context = match context {
        Some(context) => context,
        None => {
            let fresh = zstd::bulk::Decompressor::new();
            context.insert(fresh.map_err(|_| "cannot allocate memory to decompress it")?)
        }
    };
    plain.clear();
    // The capacity is zstd's limit. An earlier frame may have left more than is needed.
    plain.reserve_exact(plain_len);
    match context.decompress_to_buffer(encoded, plain) {
        Ok(written) if written <= plain_len => Ok(()),
        _ => {
            plain.clear();
            Err("it does not decompress to the recorded length")
        }
    }
}

/// Appends the frame table.
pub(crate) fn put_table(out: &mut Vec<u8>, frames: &[FrameEntry]) {
    put_varint(out, frames.len() as u64);
    for frame in frames {
        out.extend_from_slice(&[frame.class as u8, frame.codec as u8]);
        put_varint(out, u64::from(frame.sealed_len));
        put_varint(out, u64::from(frame.plain_len));
        out.extend_from_slice(&frame.sha256);
    }
}

/// Reads the frame table. `index_offset` is the offset where the frames must end.
pub(crate) fn parse_table(
    cursor: &mut Cursor<'_>,
    index_offset: u64,
) -> Result<Vec<FrameEntry>, Cow<'static, str>> {
    let count = cursor.varint().map_err(ended)?;
    // Limited by the available bytes before anything is allocated.
    let count = u32::try_from(count).unwrap_or(u32::MAX);
    if count as usize > cursor.remaining().len() / ENTRY_MIN {
        return Err("the frame table is shorter than its frame count requires".into());
    }
    let mut frames = Vec::with_capacity(count as usize);
    let mut offset = HEADER_BYTES as u64;
    for number in 0..count {
        let frame = parse_entry(cursor, number, offset)
            .map_err(|reason| Cow::from(format!("frame {number} in the table: {reason}")))?;
        offset = frame.end();
        frames.push(FrameEntry { last: number + 1 == count, ..frame });
    }
    if offset != index_offset {
        return Err("the frames do not end at the index section".into());
    }
    Ok(frames)
}

fn parse_entry(
    cursor: &mut Cursor<'_>,
    number: u32,
    offset: u64,
) -> Result<FrameEntry, &'static str> {
    let ended = |_: CursorError| "it is truncated";
    let class = match cursor.byte().map_err(ended)? {
        1 => FrameClass::Normal,
        2 => FrameClass::Sensitive,
        3 => FrameClass::Bucket,
        _ => return Err("unknown class"),
    };
    let codec = match cursor.byte().map_err(ended)? {
        0 => Codec::None,
        1 if class != FrameClass::Sensitive => Codec::Zstd,
        1 => return Err("a sensitive frame is compressed"),
        _ => return Err("unknown codec"),
    };
    let sealed_len = cursor.varint().map_err(ended)?;
    let plain_len = cursor.varint().map_err(ended)?;
    let sha256 = cursor.array().map_err(ended)?;
    if plain_len == 0 || plain_len > MAX_FRAME_BYTES as u64 {
        return Err("its plain length is out of bounds");
    }
    let longest = plain_len + TAG_BYTES as u64;
    if sealed_len <= TAG_BYTES as u64
        || sealed_len > longest
        || (codec == Codec::None && sealed_len != longest)
    {
        return Err("its lengths are inconsistent");
    }
    let small = |length| u32::try_from(length).map_err(|_| "its lengths are out of bounds");
    let (sealed_len, plain_len) = (small(sealed_len)?, small(plain_len)?);
    Ok(FrameEntry { number, class, codec, last: false, offset, sealed_len, plain_len, sha256 })
}

fn ended(error: CursorError) -> Cow<'static, str> {
    format!("the frame table {error}").into()
}
