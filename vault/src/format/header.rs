//! The header: the first 272 bytes of every sealed object, unencrypted.
//!
//! ```text
//! offset size field
//!      0    8 magic "HOLDFAST"
//!      8    2 format (1)
//!     10    2 lowest format version that a reader needs
//!     12    1 kind (ObjectKind)
//!     13    1 suite (1: AES-256-GCM, HKDF-SHA-256, SHA-256)
//!     14    2 zero
//!     16    8 required features, one bit each; readers refuse unknown ones
//!     24    8 optional features, one bit each; readers ignore unknown ones. An unknown one of
//!             bits 32 to 63 in the head commit forbids writing after it
//!     32   16 vault id
//!     48   16 cluster id
//!     64   16 object id
//!     80   16 data key id; zero: no data frames
//!     96   16 index key id
//!    112   32 salt
//!    144   32 commitment of the data key; zero without data frames
//!    176   32 commitment of the index key
//!    208   64 reserve, zero
//! ```
//! Integers are little-endian. The keys of an object are derived from these bytes (with the
//! commitments zeroed), and their SHA-256 is associated data of every frame, so any change of the
//! header is detected.

use super::{ClusterId, FormatError, ObjectId, ObjectName, Part, SealingKeyId, VaultId};
use crate::proto::ObjectKind;

/// The format version that this code writes, which is also the highest that it reads.
pub const FORMAT: u16 = 1;
/// Length of a header in bytes.
pub const HEADER_BYTES: usize = RESERVE + 64;

const MAGIC: [u8; 8] = *b"HOLDFAST";
const SUITE: u8 = 1;

const FORMAT_AT: usize = MAGIC.len();
const MIN_READER: usize = FORMAT_AT + 2;
const KIND: usize = MIN_READER + 2;
const SUITE_AT: usize = KIND + 1;
const ZERO: usize = SUITE_AT + 1;
const REQUIRED: usize = ZERO + 2;
const OPTIONAL: usize = REQUIRED + 8;
const VAULT: usize = OPTIONAL + 8;
const CLUSTER: usize = VAULT + 16;
const OBJECT: usize = CLUSTER + 16;
const DATA_KEY: usize = OBJECT + 16;
const INDEX_KEY: usize = DATA_KEY + 16;
const SALT: usize = INDEX_KEY + 16;
const DATA_COMMITMENT: usize = SALT + 32;
const INDEX_COMMITMENT: usize = DATA_COMMITMENT + 32;
const RESERVE: usize = INDEX_COMMITMENT + 32;

/// Required in the commits of a chain with the files of nodes. An older reader would take such a
/// commit for damaged, and go back to an earlier one.
pub(super) const HAS_FILES: u64 = 1;
/// The same for a chain whose log is packed.
pub(super) const HAS_PACKS: u64 = 1 << 1;
/// Optional feature bits that prevent older versions from writing. Those would drop unknown fields
/// from what each commit repeats.
const WRITE_GUARDS: u64 = (0xffff_ffff << 32) & !(HAS_LOG | HAS_CLAIM);
/// Set in commits that list a revision log. An older writer would drop the list and the log's
/// sealing keys.
pub(super) const HAS_LOG: u64 = 1 << 32;
/// Set in commits with a claim, which an older writer would drop.
pub(super) const HAS_CLAIM: u64 = 1 << 33;

/// The fields of a header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Header {
    /// The format version of the writer.
    pub format: u16,
    /// The lowest format version that a reader needs; never above the one that this code reads.
    pub min_reader: u16,
    /// The object's kind.
    pub kind: ObjectKind,
    /// Required feature bits, all of them known.
    pub required: u64,
    /// Optional feature bits.
    pub optional: u64,
    /// The object's vault.
    pub vault: VaultId,
    /// The object's cluster.
    pub cluster: ClusterId,
    /// Its own id.
    pub object: ObjectId,
    /// The key of its data frames; `None`: it has none.
    pub data_key: Option<SealingKeyId>,
    /// The key of its index section.
    pub index_key: SealingKeyId,
    /// Makes the object's keys unique, even if ids repeat.
    pub salt: [u8; 32],
    /// Commitment of the data key; zero without data frames.
    pub data_commitment: [u8; 32],
    /// Commitment of the index key.
    pub index_commitment: [u8; 32],
    /// Reserved for later optional features.
    pub(crate) reserve: [u8; 64],
}

impl Header {
    /// The 272 bytes.
    pub fn encode(&self) -> [u8; HEADER_BYTES] {
        let mut out = [0; HEADER_BYTES];
        let mut put = |at: usize, bytes: &[u8]| out[at..at + bytes.len()].copy_from_slice(bytes);
        put(0, &MAGIC);
        put(FORMAT_AT, &self.format.to_le_bytes());
        put(MIN_READER, &self.min_reader.to_le_bytes());
        put(KIND, &[self.kind as u8]);
        put(SUITE_AT, &[SUITE]);
        put(REQUIRED, &self.required.to_le_bytes());
        put(OPTIONAL, &self.optional.to_le_bytes());
        put(VAULT, self.vault.as_bytes());
        put(CLUSTER, self.cluster.as_bytes());
        put(OBJECT, self.object.as_bytes());
        if let Some(key) = &self.data_key {
            put(DATA_KEY, key.as_bytes());
        }
        put(INDEX_KEY, self.index_key.as_bytes());
        put(SALT, &self.salt);
        put(DATA_COMMITMENT, &self.data_commitment);
        put(INDEX_COMMITMENT, &self.index_commitment);
        put(RESERVE, &self.reserve);
        out
    }

    /// Reads a header. `wanted` names the object in errors. The caller compares kind and ids with
    /// what it requested.
    ///
    /// Errors: `Damaged` for values that no version writes, `TooNew` for values that a later
    /// version may write.
    pub fn parse(bytes: &[u8], wanted: ObjectName) -> Result<Header, FormatError> {
        let bytes: &[u8; HEADER_BYTES] = bytes
            .get(..HEADER_BYTES)
            .and_then(|front| front.try_into().ok())
            .ok_or_else(|| damaged(wanted, "the object is shorter than a header"))?;
        if bytes[..FORMAT_AT] != MAGIC {
            return Err(damaged(wanted, "it does not start with HOLDFAST"));
        }
        let object = ObjectId::from_bytes(&field::<16>(bytes, OBJECT)).ok();
        let named = ObjectName { kind: wanted.kind, id: wanted.id.or(object) };
        check_versions(bytes, named)?;
        let kind = i32::from(bytes[KIND]);
        let kind = match ObjectKind::try_from(kind) {
            Ok(ObjectKind::Unspecified) => return Err(damaged(named, "its kind is zero")),
            Ok(kind) => kind,
            Err(_) => return Err(too_new(named, format!("its kind {kind} is unknown"))),
        };
        let optional = u64::from_le_bytes(field(bytes, OPTIONAL));
        let reserve = field::<64>(bytes, RESERVE);
        if field::<2>(bytes, ZERO) != [0; 2] || (optional == 0 && reserve != [0; 64]) {
            return Err(damaged(named, "bytes that must be zero are not"));
        }
        let bad_id = |_| damaged(named, "an id is all zero");
        let data_key = field::<16>(bytes, DATA_KEY);
        let header = Header {
            format: u16::from_le_bytes(field(bytes, FORMAT_AT)),
            min_reader: u16::from_le_bytes(field(bytes, MIN_READER)),
            kind,
            required: u64::from_le_bytes(field(bytes, REQUIRED)),
            optional,
            vault: VaultId::from_bytes(&field::<16>(bytes, VAULT)).map_err(bad_id)?,
            cluster: ClusterId::from_bytes(&field::<16>(bytes, CLUSTER)).map_err(bad_id)?,
            object: ObjectId::from_bytes(&field::<16>(bytes, OBJECT)).map_err(bad_id)?,
            data_key: SealingKeyId::from_bytes(&data_key).ok(),
            index_key: SealingKeyId::from_bytes(&field::<16>(bytes, INDEX_KEY)).map_err(bad_id)?,
            salt: field(bytes, SALT),
            data_commitment: field(bytes, DATA_COMMITMENT),
            index_commitment: field(bytes, INDEX_COMMITMENT),
            reserve,
        };
        if header.data_key.is_none() && header.data_commitment != [0; 32] {
            return Err(damaged(
                named,
                "it has the commitment of a data key, but does not name that key",
            ));
        }
        Ok(header)
    }

    /// The lowest unknown feature bit that forbids writing after this object, if any.
    pub(crate) fn write_guard(&self) -> Option<u32> {
        let guards = self.optional & WRITE_GUARDS;
        (guards != 0).then(|| guards.trailing_zeros())
    }

    /// The bytes that keys are derived from: the header with both commitments set to zero.
    pub(crate) fn key_input(encoded: &[u8; HEADER_BYTES]) -> [u8; HEADER_BYTES] {
        let mut bytes = *encoded;
        bytes[DATA_COMMITMENT..RESERVE].fill(0);
        bytes
    }
}

/// Checks format, minimal reader, suite and required features, which decide whether this version
/// can read the object.
fn check_versions(bytes: &[u8; HEADER_BYTES], object: ObjectName) -> Result<(), FormatError> {
    let format = u16::from_le_bytes(field(bytes, FORMAT_AT));
    let min_reader = u16::from_le_bytes(field(bytes, MIN_READER));
    if format == 0 || min_reader == 0 || min_reader > format {
        return Err(damaged(object, "its format versions are inconsistent"));
    }
    if min_reader > FORMAT {
        let what = format!(
            "it needs a reader of format {min_reader}, but this version reads format {FORMAT}"
        );
        return Err(too_new(object, what));
    }
    if bytes[SUITE_AT] != SUITE {
        return Err(too_new(object, format!("its cipher suite {} is unknown", bytes[SUITE_AT])));
    }
    let unknown = u64::from_le_bytes(field(bytes, REQUIRED)) & !(HAS_FILES | HAS_PACKS);
    if unknown != 0 {
        let bit = unknown.trailing_zeros();
        return Err(too_new(object, format!("it requires feature bit {bit}, which is unknown")));
    }
    Ok(())
}

fn field<const N: usize>(bytes: &[u8; HEADER_BYTES], at: usize) -> [u8; N] {
    let mut out = [0; N];
    out.copy_from_slice(&bytes[at..at + N]);
    out
}

fn damaged(object: ObjectName, reason: &'static str) -> FormatError {
    FormatError::Damaged { object, part: Part::Header, reason: reason.into() }
}

fn too_new(object: ObjectName, what: String) -> FormatError {
    FormatError::TooNew { object, what }
}
