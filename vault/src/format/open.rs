//! Reads sealed objects.
//!
//! Before any content is used, the object is compared with what was requested: kind, vault,
//! cluster, and, if there is a reference, id, size, digest and sealing keys. Key commitments are
//! compared before anything is decrypted. If a digest is wrong, the parts are tried one by one, so
//! that the error can name the damaged one.

use super::frame::parse_table;
use super::seal::{
    KeyClass, ObjectKey, Place, TAG_BYTES, digest_bytes, equal_in_constant_time, sha256,
};
use super::varint::Cursor;
use super::{
    ClusterId, DigestKey, FormatError, FrameEntry, FrameOpener, HEADER_BYTES, Header, ObjectId,
    ObjectName, Part, SealingKeyId, VaultId, padme,
};
use crate::format::keys::{DataKey, Keyring, SealingKey};
use crate::proto::{ObjectKind, ObjectRef, SealingKeyKind};
use aws_lc_rs::digest::{Context, SHA256};
use std::borrow::Cow;

/// Length of a trailer in bytes.
pub const TRAILER_BYTES: usize = 64;
pub(crate) const TRAILER_MAGIC: [u8; 8] = *b"HFTRAIL1";

/// The object that the caller requested from the store.
#[derive(Debug, Clone, Copy)]
pub struct Expected<'a> {
    /// The kind, according to the object's name.
    pub kind: ObjectKind,
    /// The vault.
    pub vault: VaultId,
    /// The cluster.
    pub cluster: ClusterId,
    /// The reference in a commit or body. `None` only for the newest commit, which nothing refers
    /// to.
    pub reference: Option<&'a ObjectRef>,
}

impl Expected<'_> {
    /// The object's name for errors.
    pub fn name(&self) -> ObjectName {
        let id = self.reference.and_then(|known| ObjectId::from_bytes(&known.object_id).ok());
        ObjectName { kind: self.kind, id }
    }
}

/// The trailer of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Trailer {
    /// Where the index section begins, in bytes.
    pub index_offset: u64,
    /// Its sealed length, in bytes.
    pub index_length: u64,
    /// SHA-256 of all bytes before this digest.
    pub sha256: [u8; 32],
}

impl Trailer {
    /// Reads the last 64 bytes of an object of `size` bytes.
    pub fn parse(bytes: &[u8], size: u64, object: ObjectName) -> Result<Trailer, FormatError> {
        let damaged = |reason: &'static str| damaged(object, Part::Trailer, reason);
        let tail: &[u8; TRAILER_BYTES] =
            bytes.last_chunk().ok_or_else(|| damaged("the object is shorter than a trailer"))?;
        let (head, sha256) = tail.split_at(TRAILER_BYTES - 32);
        if head[24..] != TRAILER_MAGIC || head[16..24] != [0; 8] {
            return Err(damaged(
                "it is not a trailer: the object is truncated or has extra bytes at its end",
            ));
        }
        let number = |at: usize| {
            head[at..at + 8].iter().rev().fold(0u64, |value, byte| value << 8 | u64::from(*byte))
        };
        let (index_offset, index_length) = (number(0), number(8));
        let end = index_offset.checked_add(index_length).and_then(|end| end.checked_add(64));
        if index_offset < HEADER_BYTES as u64 || index_length < 8 + 16 + 1 || end != Some(size) {
            return Err(damaged("the index section is not between the frames and the trailer"));
        }
        let mut digest = [0; 32];
        digest.copy_from_slice(sha256);
        Ok(Trailer { index_offset, index_length, sha256: digest })
    }
}

/// A header and an index section from range reads, with the recorded values that link them to the
/// commit.
#[derive(Debug, Clone, Copy)]
pub(crate) struct IndexSlice<'a> {
    /// The first 272 bytes of the object.
    pub header: &'a [u8],
    /// The sealed index section.
    pub sealed: &'a [u8],
    /// Offset of the index section, from the reference.
    pub offset: u64,
    /// SHA-256 of the sealed index section, from the reference.
    pub sha256: &'a [u8],
}

/// An object whose header, commitments and index section were checked and opened.
pub struct OpenedObject {
    /// The name for errors.
    pub name: ObjectName,
    /// Its header.
    pub header: Header,
    /// Its data frames, in order.
    pub frames: Vec<FrameEntry>,
    /// SHA-256 of the whole object as stored; `None` after a range read.
    pub sha256: Option<[u8; 32]>,
    header_sha256: [u8; 32],
    header_bytes: [u8; HEADER_BYTES],
    index: ObjectKey,
    plain: Vec<u8>,
    payload: std::ops::Range<usize>,
}

impl std::fmt::Debug for OpenedObject {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "OpenedObject({}, {} frames)", self.name, self.frames.len())
    }
}

impl OpenedObject {
    /// The content after the frame table: a message, or a segment's index.
    pub fn payload(&self) -> &[u8] {
        &self.plain[self.payload.clone()]
    }

    /// A copy without frames and payload.
    pub(super) fn envelope(&self) -> OpenedObject {
        let (header, index) = (self.header.clone(), self.index.clone());
        OpenedObject {
            header,
            index,
            frames: Vec::new(),
            plain: Vec::new(),
            payload: 0..0,
            ..*self
        }
    }

    /// The key of record digests in this object.
    pub fn digest_key(&self) -> DigestKey {
        self.index.digest_key()
    }

    /// Opens its data frames.
    ///
    /// Errors: `MissingSealingKey` if the data key is not open, `WrongSealingKey` if the open one
    /// did not seal this object.
    pub fn frames_opener(&self, keyring: &Keyring) -> Result<FrameOpener, FormatError> {
        let Some(id) = self.header.data_key else {
            return Err(damaged(self.name, Part::Header, "it has no data frames"));
        };
        let sealing_key = keyring.data(&id).map(DataKey::sealing_key);
        let name = self.name;
        let key = derive(&self.header, &self.header_bytes, KeyClass::Data, sealing_key, name)?;
        Ok(FrameOpener { object: self.name, key, header_sha256: self.header_sha256 })
    }

    /// An error for damage in this object's sealed content.
    pub(crate) fn index_error(&self, reason: impl Into<Cow<'static, str>>) -> FormatError {
        FormatError::Damaged { object: self.name, part: Part::Index, reason: reason.into() }
    }
}

/// Whether an object ends with the digest of all bytes before it. Then its bytes are those that
/// were written, but it may have been written by anybody.
pub fn has_sound_trailer(bytes: &[u8]) -> bool {
    bytes.split_last_chunk::<32>().is_some_and(|(before, digest)| sha256(before) == *digest)
}

/// Opens a whole object except its data frames, which [`FrameOpener`] opens one by one.
///
/// Errors: `Damaged` with the part; `Exchanged` if the object is sound but not the requested one;
/// `TooNew`; `MissingSealingKey`; `WrongSealingKey`.
pub fn open_object(
    bytes: &[u8],
    expected: &Expected<'_>,
    keyring: &Keyring,
) -> Result<OpenedObject, FormatError> {
    let name = expected.name();
    let size = bytes.len() as u64;
    if bytes.len() < HEADER_BYTES + 25 + TRAILER_BYTES {
        return Err(damaged(name, Part::Whole, format!("{size} bytes are too few for an object")));
    }
    let (before, digest) = bytes.split_at(bytes.len() - 32);
    let mut hasher = Context::new(&SHA256);
    hasher.update(before);
    let own = hasher.clone().finish();
    hasher.update(digest);
    let whole = digest_bytes(&hasher.finish());
    let sound = own.as_ref() == digest;

    let opened = open_parts(bytes, expected, keyring);
    let opened = match opened {
        Ok(opened) if sound => opened,
        // The parts open, but some bytes are wrong: in a frame, the padding or the trailer.
        Ok(opened) => return Err(locate_damage(bytes, &opened)),
        Err(error) if sound => return Err(error),
        Err(FormatError::Damaged { object, part, reason }) => {
            return Err(FormatError::Damaged { object, part, reason });
        }
        Err(FormatError::WrongSealingKey { object, .. }) => {
            return Err(damaged(
                object,
                Part::Header,
                "it is not the header that the object was sealed with",
            ));
        }
        Err(other) => {
            // Without the sealing key, the damaged part cannot be determined.
            let blind = matches!(other, FormatError::MissingSealingKey { .. });
            let part = if blind { Part::Whole } else { Part::Header };
            let reason = format!("its SHA-256 does not match its trailer ({other})");
            return Err(damaged(name, part, reason));
        }
    };
    let other = |known: &ObjectRef| known.size_bytes != size || known.sha256 != whole[..];
    if expected.reference.is_some_and(other) {
        let reason = "its size or SHA-256 does not match the chain".into();
        return Err(FormatError::Exchanged { object: name, reason });
    }
    Ok(OpenedObject { sha256: Some(whole), ..opened })
}

/// Like [`open_object`], for bytes that are read again after they had this SHA-256. It is not
/// computed again: the index section, and each frame when it is opened, still prove themselves.
pub(super) fn reopen_object(
    bytes: &[u8],
    expected: &Expected<'_>,
    keyring: &Keyring,
    sha256: [u8; 32],
) -> Result<OpenedObject, FormatError> {
    Ok(OpenedObject { sha256: Some(sha256), ..open_parts(bytes, expected, keyring)? })
}

/// Opens a whole object and decodes its message.
pub fn open_message<M: prost::Message + Default>(
    bytes: &[u8],
    expected: &Expected<'_>,
    keyring: &Keyring,
) -> Result<(M, OpenedObject), FormatError> {
    let opened = open_object(bytes, expected, keyring)?;
    let message = M::decode(opened.payload())
        .map_err(|error| opened.index_error(format!("its message cannot be decoded: {error}")))?;
    Ok((message, opened))
}

/// Opens the header and the index section of a range read.
pub(crate) fn open_index(
    slice: &IndexSlice<'_>,
    expected: &Expected<'_>,
    keyring: &Keyring,
) -> Result<OpenedObject, FormatError> {
    let name = expected.name();
    let header = Header::parse(slice.header, name)?;
    check_identity(&header, expected)?;
    if slice.sha256 != sha256(slice.sealed) {
        return Err(damaged(name, Part::Index, "its SHA-256 does not match the recorded one"));
    }
    let opened = open_sealed_index(header, slice, expected, keyring);
    match opened {
        // No separate digest covers the header here, so the header itself may be damaged.
        Err(FormatError::WrongSealingKey { object, sealing_key, .. }) => {
            let reason = format!(
                "it does not match data key {sealing_key}, or the available data key is a different one"
            );
            Err(damaged(object, Part::Header, reason))
        }
        other => other,
    }
}

fn open_parts(
    bytes: &[u8],
    expected: &Expected<'_>,
    keyring: &Keyring,
) -> Result<OpenedObject, FormatError> {
    let header = Header::parse(bytes, expected.name())?;
    let name = expected.name();
    let trailer = Trailer::parse(bytes, bytes.len() as u64, name)?;
    check_identity(&header, expected)?;
    let tail = &bytes[..bytes.len() - TRAILER_BYTES];
    let sealed = usize::try_from(trailer.index_offset).ok().and_then(|offset| tail.get(offset..));
    let sealed =
        sealed.ok_or_else(|| damaged(name, Part::Trailer, "index section out of bounds"))?;
    let slice = IndexSlice { header: bytes, sealed, offset: trailer.index_offset, sha256: &[] };
    open_sealed_index(header, &slice, expected, keyring)
}

/// Compares the header with what the caller requested.
fn check_identity(header: &Header, expected: &Expected<'_>) -> Result<(), FormatError> {
    let sealing_key = |id: Option<SealingKeyId>| id.map_or(Vec::new(), |id| id.as_bytes().to_vec());
    let reason = if header.kind != expected.kind {
        "it has another kind"
    } else if header.vault != expected.vault {
        "it belongs to another vault"
    } else if header.cluster != expected.cluster {
        "it belongs to another cluster"
    } else if expected
        .reference
        .is_some_and(|known| known.object_id != header.object.as_bytes()[..])
    {
        "it has another id"
    } else if expected.reference.is_some_and(|known| {
        // A bridge cannot know the data key of a body that is lost at the time.
        let is_unknown = header.kind == ObjectKind::Body && known.data_key_id.is_empty();
        known.kind != header.kind as i32
            || known.index_key_id != sealing_key(Some(header.index_key))
            || !is_unknown && known.data_key_id != sealing_key(header.data_key)
    }) {
        "its kind or data keys do not match the chain"
    } else {
        return Ok(());
    };
    Err(FormatError::Exchanged { object: expected.name(), reason: reason.into() })
}

fn open_sealed_index(
    header: Header,
    slice: &IndexSlice<'_>,
    expected: &Expected<'_>,
    keyring: &Keyring,
) -> Result<OpenedObject, FormatError> {
    let name = ObjectName { kind: expected.kind, id: Some(header.object) };
    let header_bytes = header.encode();
    // The parsed header must encode to exactly the same bytes.
    if slice.header.get(..HEADER_BYTES) != Some(&header_bytes[..]) {
        return Err(damaged(name, Part::Header, "it has values that no version writes"));
    }
    let header_sha256 = sha256(&header_bytes);
    let key = keyring.index(&header.index_key).map(|key| key.sealing_key());
    let index = derive(&header, &header_bytes, KeyClass::Index, key, name)?;
    let length = slice.sealed.len().checked_sub(TAG_BYTES);
    let length = length.ok_or_else(|| damaged(name, Part::Index, "it is too short"))?;
    let mut plain = Vec::new();
    if !index.open(&Place::index(header_sha256, length as u64), slice.sealed, &mut plain) {
        // Of all header fields, only the data commitment is protected by nothing but this
        // encryption, so it is checked first.
        let key = header.data_key.and_then(|id| keyring.data(&id)).map(DataKey::sealing_key);
        if key.is_some() {
            derive(&header, &header_bytes, KeyClass::Data, key, name)?;
        }
        return Err(damaged(name, Part::Index, "it cannot be decrypted"));
    }
    let mut opened = OpenedObject {
        name,
        header,
        frames: Vec::new(),
        sha256: None,
        header_sha256,
        header_bytes,
        index,
        plain,
        payload: 0..0,
    };
    parse_index(&mut opened, slice.offset)?;
    Ok(opened)
}

/// Reads the true length, the padding and the frame table. The rest is the payload.
fn parse_index(opened: &mut OpenedObject, offset: u64) -> Result<(), FormatError> {
    let damaged = |reason: Cow<'static, str>| damaged(opened.name, Part::Index, reason);
    let mut cursor = Cursor::new(&opened.plain);
    let true_len = cursor.array().map(u64::from_le_bytes);
    let true_len = true_len.map_err(|error| damaged(error.to_string().into()))?;
    let used = usize::try_from(true_len).unwrap_or(usize::MAX);
    let content = cursor.take(used).map_err(|_| damaged("its length is out of bounds".into()))?;
    if cursor.remaining().iter().any(|byte| *byte != 0) {
        return Err(damaged("its padding is not zero".into()));
    }
    let whole = offset + (opened.plain.len() + TAG_BYTES + TRAILER_BYTES) as u64;
    if padme(whole) != whole {
        return Err(damaged("it is not padded".into()));
    }
    let mut cursor = Cursor::new(content);
    let frames = parse_table(&mut cursor, offset).map_err(damaged)?;
    if frames.is_empty() != opened.header.data_key.is_none() {
        return Err(damaged(
            "it has frames without a data key, or a data key without frames".into(),
        ));
    }
    let end = 8 + used;
    opened.payload = end - cursor.remaining().len()..end;
    opened.frames = frames;
    Ok(())
}

/// Derives a key and compares its commitment with the header's.
fn derive(
    header: &Header,
    bytes: &[u8; HEADER_BYTES],
    class: KeyClass,
    sealing_key: Option<&SealingKey>,
    object: ObjectName,
) -> Result<ObjectKey, FormatError> {
    let (id, kind, commitment) = match class {
        KeyClass::Data => (
            header.data_key.unwrap_or(header.index_key),
            SealingKeyKind::Data,
            &header.data_commitment,
        ),
        KeyClass::Index => (header.index_key, SealingKeyKind::Index, &header.index_commitment),
    };
    let sealing_key =
        sealing_key.ok_or(FormatError::MissingSealingKey { object, sealing_key: id, kind })?;
    let key = ObjectKey::derive(sealing_key, class, bytes);
    if !equal_in_constant_time(&key.commitment, commitment) {
        return Err(FormatError::WrongSealingKey { object, sealing_key: id, kind });
    }
    Ok(key)
}

/// The object opens but its digest is wrong: finds the first frame that differs, or else blames the
/// trailer.
fn locate_damage(bytes: &[u8], opened: &OpenedObject) -> FormatError {
    let differs = |frame: &&FrameEntry| {
        frame.slice(bytes).is_none_or(|sealed| sha256(sealed) != frame.sha256)
    };
    let frame = opened.frames.iter().find(differs);
    let part = frame.map_or(Part::Trailer, |frame| Part::Frame(frame.number));
    damaged(opened.name, part, "its SHA-256 does not match the recorded one")
}

fn damaged(object: ObjectName, part: Part, reason: impl Into<Cow<'static, str>>) -> FormatError {
    FormatError::Damaged { object, part, reason: reason.into() }
}
