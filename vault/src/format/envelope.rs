//! Writes a sealed object: `header (272) | data frames | index section | trailer (64)`.
//!
//! ```text
//! index section  sealed: u64 true length | frame table | payload | zero padding
//! trailer        index offset u64 | index sealed length u64 | zero 8 | "HFTRAIL1" |
//!                SHA-256 of all before
//! ```
//! Bytes are written in order as they are produced, so an object of any size needs only one frame
//! of memory. Each byte is sealed once. The length of the object is a Padmé length. Exactly one
//! data frame, the last, has the `last` bit set.

use super::frame::put_table;
use super::header::FORMAT;
use super::open::TRAILER_MAGIC;
use super::seal::{KeyClass, ObjectKey, Place, TAG_BYTES, sha256};
use super::{
    ClusterId, Codec, DigestKey, Entropy, FormatError, FrameClass, FrameEntry, HEADER_BYTES,
    Header, MAX_FRAME_BYTES, ObjectId, ObjectName, TRAILER_BYTES, VaultId, padme,
};
use crate::format::keys::{DataKey, IndexKey};
use crate::proto::{ObjectKind, ObjectRef};
use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use std::borrow::Cow;
use std::io::Write;

/// The owner of an object and the keys that seal it.
#[derive(Debug, Clone, Copy)]
pub struct ObjectContext<'a> {
    /// The vault.
    pub vault: VaultId,
    /// The cluster in it.
    pub cluster: ClusterId,
    /// Seals data frames; `None` for objects without data frames.
    pub data: Option<&'a DataKey>,
    /// Seals the index section.
    pub index: &'a IndexKey,
}

/// The random parts of a new object. Its writer consumes it, so no salt seals two objects.
#[derive(Debug)]
pub struct NewObject {
    id: ObjectId,
    salt: [u8; 32],
    required: u64,
    optional: u64,
}

impl NewObject {
    /// A random id and a random salt.
    pub fn random(entropy: &mut dyn Entropy) -> NewObject {
        NewObject::with_id(ObjectId::random(entropy), entropy)
    }

    /// The given id (a commit's attempt id) and a random salt.
    pub fn with_id(id: ObjectId, entropy: &mut dyn Entropy) -> NewObject {
        let mut salt = [0; 32];
        entropy.fill(&mut salt);
        NewObject { id, salt, required: 0, optional: 0 }
    }

    /// The same with these feature bits in its header.
    pub(super) fn with_features(self, required: u64, optional: u64) -> NewObject {
        NewObject { required, optional, ..self }
    }

    /// The object's id.
    pub fn id(&self) -> ObjectId {
        self.id
    }
}

/// Whether a frame is compressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Compression {
    /// Never, for sensitive content.
    Never,
    /// zstd at this level, unless the result is longer.
    Zstd(i32),
}

/// A finished object, as needed to refer to it.
#[derive(Debug, Clone)]
pub struct FinishedObject {
    /// Id, size, digest and sealing keys.
    pub reference: ObjectRef,
    /// Where the index section begins, in bytes.
    pub index_offset: u64,
    /// Its sealed length, in bytes.
    pub index_length: u64,
    /// SHA-256 of the sealed index section.
    pub index_sha256: [u8; 32],
    /// The data frames.
    pub frames: Vec<FrameEntry>,
}

/// Writes one object to a sink in one pass.
pub struct ObjectWriter<W> {
    sink: W,
    object: ObjectName,
    header: Header,
    header_sha256: [u8; 32],
    data: Option<ObjectKey>,
    index: ObjectKey,
    frames: Vec<FrameEntry>,
    offset: u64,
    whole: Context,
    scratch: Vec<u8>,
    encoder: Encoder,
}

/// Compresses frames. Reuses its memory.
#[derive(Default)]
pub(crate) struct Encoder {
    zstd: Option<(i32, zstd::bulk::Compressor<'static>)>,
}

impl Encoder {
    /// Compresses `plain` into `encoded` if that is allowed and makes it shorter.
    pub(crate) fn encode(
        &mut self,
        class: FrameClass,
        compression: Compression,
        plain: &[u8],
        encoded: &mut Vec<u8>,
    ) -> std::io::Result<Codec> {
        encoded.clear();
        let Compression::Zstd(level) = compression else { return Ok(Codec::None) };
        if class == FrameClass::Sensitive {
            return Ok(Codec::None);
        }
        if self.zstd.as_ref().is_none_or(|(at, _)| *at != level) {
            self.zstd = Some((level, zstd::bulk::Compressor::new(level)?));
        }
        let Some((_, compressor)) = &mut self.zstd else { return Ok(Codec::None) };
        encoded.reserve(zstd::zstd_safe::compress_bound(plain.len()));
        let length = compressor.compress_to_buffer(plain, encoded)?;
        Ok(if length < plain.len() { Codec::Zstd } else { Codec::None })
    }
}

impl<W> std::fmt::Debug for ObjectWriter<W> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ObjectWriter({}, {} bytes)", self.object, self.offset)
    }
}

impl<W: Write> ObjectWriter<W> {
    /// Begins an object: derives its keys and writes the header.
    #[expect(clippy::needless_pass_by_value, reason = "a salt that is gone cannot be used again")]
    pub fn new(
        kind: ObjectKind,
        context: &ObjectContext<'_>,
        new: NewObject,
        sink: W,
    ) -> Result<ObjectWriter<W>, FormatError> {
        assert!(kind != ObjectKind::Unspecified, "an object has a kind");
        let mut header = Header {
            format: FORMAT,
            min_reader: FORMAT,
            kind,
            required: new.required,
            optional: new.optional,
            vault: context.vault,
            cluster: context.cluster,
            object: new.id,
            data_key: context.data.map(DataKey::id),
            index_key: context.index.id(),
            salt: new.salt,
            data_commitment: [0; 32],
            index_commitment: [0; 32],
            reserve: [0; 64],
        };
        let bare = header.encode();
        let data =
            context.data.map(|key| ObjectKey::derive(key.sealing_key(), KeyClass::Data, &bare));
        let index = ObjectKey::derive(context.index.sealing_key(), KeyClass::Index, &bare);
        header.data_commitment = data.as_ref().map_or([0; 32], |key| key.commitment);
        header.index_commitment = index.commitment;
        let encoded = header.encode();
        let mut writer = ObjectWriter {
            sink,
            object: ObjectName { kind, id: Some(new.id) },
            header,
            header_sha256: sha256(&encoded),
            data,
            index,
            frames: Vec::new(),
            offset: 0,
            whole: Context::new(&SHA256),
            scratch: Vec::new(),
            encoder: Encoder::default(),
        };
        writer.emit(&encoded)?;
        Ok(writer)
    }

    /// The name of the object for errors.
    pub fn name(&self) -> ObjectName {
        self.object
    }

    /// Bytes written so far.
    pub fn written(&self) -> u64 {
        self.offset
    }

    /// The key of record digests in this object.
    pub fn digest_key(&self) -> DigestKey {
        self.index.digest_key()
    }

    /// Seals one data frame. `last` must be true for the last frame and for no other.
    ///
    /// Errors: `Refused` if the plaintext is empty or too large; `Sink`.
    pub fn frame(
        &mut self,
        class: FrameClass,
        compression: Compression,
        plain: &[u8],
        last: bool,
    ) -> Result<FrameEntry, FormatError> {
        let mut encoded = std::mem::take(&mut self.scratch);
        let codec = self.encoder.encode(class, compression, plain, &mut encoded);
        let codec = codec.map_err(|source| self.sink_error(source))?;
        let sealed = self.encoded_frame(class, codec, (plain, &mut encoded), last);
        self.scratch = encoded;
        sealed
    }

    /// Like `frame`, for a frame that was already encoded: `plain` and the output of [`Encoder`],
    /// which is overwritten.
    pub(crate) fn encoded_frame(
        &mut self,
        class: FrameClass,
        codec: Codec,
        (plain, encoded): (&[u8], &mut Vec<u8>),
        last: bool,
    ) -> Result<FrameEntry, FormatError> {
        assert!(class != FrameClass::Index, "the index section is written by finish");
        assert!(!self.frames.last().is_some_and(|frame| frame.last), "no frame after the last one");
        if plain.is_empty() || plain.len() > MAX_FRAME_BYTES {
            let reason =
                format!("a frame of {} bytes; 1 to {MAX_FRAME_BYTES} are allowed", plain.len());
            return Err(self.refused(reason.into()));
        }
        let number = u32::try_from(self.frames.len()).unwrap_or(u32::MAX);
        let mut frame = FrameEntry {
            number,
            class,
            codec,
            last,
            offset: self.offset,
            sealed_len: 0,
            plain_len: u32::try_from(plain.len()).expect("at most 64 MiB, checked above"),
            sha256: [0; 32],
        };
        let place = frame.place(self.header_sha256);
        let Some(key) = &self.data else {
            return Err(self.refused("it has data frames, but no data key was given".into()));
        };
        match codec {
            Codec::Zstd => key.seal_in_place(&place, encoded),
            Codec::None => {
                encoded.resize(plain.len(), 0);
                let tag = key.seal(&place, plain, encoded);
                encoded.extend_from_slice(&tag);
            }
        }
        frame.sealed_len =
            u32::try_from(encoded.len()).expect("at most the plain length and a tag");
        frame.sha256 = sha256(encoded);
        self.emit(encoded)?;
        self.frames.push(frame);
        Ok(frame)
    }

    /// Seals the index section, writes the trailer and returns the sink, without a flush or sync.
    pub fn finish(mut self, payload: &[u8]) -> Result<(FinishedObject, W), FormatError> {
        assert!(
            self.frames.last().is_none_or(|frame| frame.last),
            "the last frame has the last bit"
        );
        if self.data.is_some() && self.frames.is_empty() {
            return Err(self.refused("it names a data key, but has no data frames".into()));
        }
        let index_offset = self.offset;
        let mut plain = self.index_plaintext(payload);
        self.index.seal_in_place(&Place::index(self.header_sha256, plain.len() as u64), &mut plain);
        let index_sha256 = sha256(&plain);
        let index_length = plain.len() as u64;
        self.emit(&plain)?;
        let mut trailer = [0; TRAILER_BYTES - 32];
        trailer[..8].copy_from_slice(&index_offset.to_le_bytes());
        trailer[8..16].copy_from_slice(&index_length.to_le_bytes());
        trailer[24..].copy_from_slice(&TRAILER_MAGIC);
        self.emit(&trailer)?;
        let before = self.whole.clone().finish();
        self.emit(before.as_ref())?;
        assert_eq!(padme(self.offset), self.offset, "an object's length is padded");
        let whole = self.whole.finish();
        let key = self.header.data_key.map_or(Bytes::new(), |key| key.to_bytes());
        let reference = ObjectRef {
            kind: self.header.kind as i32,
            object_id: self.header.object.to_bytes(),
            size_bytes: self.offset,
            sha256: Bytes::copy_from_slice(whole.as_ref()),
            data_key_id: key,
            index_key_id: self.header.index_key.to_bytes(),
            pack: None,
        };
        let frames = self.frames;
        Ok((
            FinishedObject { reference, index_offset, index_length, index_sha256, frames },
            self.sink,
        ))
    }

    /// True length, frame table, payload, and zeroes that pad the whole object to a Padmé length.
    fn index_plaintext(&self, payload: &[u8]) -> Vec<u8> {
        let mut plain = Vec::with_capacity(payload.len() + 64 * self.frames.len() + 4096);
        plain.extend_from_slice(&[0; 8]);
        put_table(&mut plain, &self.frames);
        plain.extend_from_slice(payload);
        let true_len = plain.len() as u64 - 8;
        plain[..8].copy_from_slice(&true_len.to_le_bytes());
        let fixed = self.offset + (TAG_BYTES + TRAILER_BYTES) as u64;
        let bare = fixed + plain.len() as u64;
        let padding =
            usize::try_from(padme(bare) - bare).expect("at most an eighth of what is in memory");
        plain.resize(plain.len() + padding, 0);
        plain
    }

    fn emit(&mut self, bytes: &[u8]) -> Result<(), FormatError> {
        self.sink.write_all(bytes).map_err(|source| self.sink_error(source))?;
        self.whole.update(bytes);
        self.offset += bytes.len() as u64;
        Ok(())
    }

    pub(crate) fn sink_error(&self, source: std::io::Error) -> FormatError {
        FormatError::Sink { object: self.object, source }
    }

    pub(crate) fn refused(&self, reason: Cow<'static, str>) -> FormatError {
        FormatError::Refused { object: self.object, reason }
    }
}

/// Seals a message without data frames (commit, page, ledger, report) and returns the object's
/// bytes.
pub(crate) fn seal_message<M: prost::Message>(
    kind: ObjectKind,
    context: &ObjectContext<'_>,
    new: NewObject,
    message: &M,
) -> Result<(FinishedObject, Vec<u8>), FormatError> {
    let context = ObjectContext { data: None, ..*context };
    let bytes =
        Vec::with_capacity(HEADER_BYTES + TRAILER_BYTES + message.encoded_len() * 9 / 8 + 64);
    let writer = ObjectWriter::new(kind, &context, new, bytes)?;
    writer.finish(&message.encode_to_vec())
}
