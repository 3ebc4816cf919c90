//! The stored format: defines every byte of an object, without access to stores, clocks or
//! randomness.
//!
//! docs/internals/format.md describes it in tables. Only the files here write and read it. Time and
//! randomness are passed as arguments ([`Entropy`]). Damaged input of any kind neither panics nor
//! makes a reader allocate more than a small multiple of the object's size.
//!
//! [`keys`] has the seeds that seal the objects, and the providers that open the seeds.

mod background_hash;
mod bitmap;
mod body;
mod bucket;
mod clear;
mod commit;
mod entropy;
mod envelope;
mod error;
mod files;
mod frame;
mod header;
mod ids;
mod key_index;
pub mod keys;
mod log;
mod names;
mod open;
mod pack;
mod padding;
mod record;
pub(crate) mod remarks;

pub(crate) mod seal;
mod segment;
mod stream;
mod varint;

pub(crate) use background_hash::BackgroundHash;
pub use bitmap::{BitmapError, all_alive, encode_live, parse_live};
pub use body::{
    OpenedBody, SealedBody, check_body, check_reference, live_of, open_body, open_spill, seal_body,
};
pub use bucket::{Bucket, BucketEntry, SPILL_BYTES, SpillWriter, bucket_entry_bytes, read_bucket};
pub use clear::{ClearError, MAX_CLEAR_BYTES, decode_root, decode_wrap, encode_root, encode_wrap};
pub use commit::{
    CATALOGUE_LIMIT, MAX_COMMIT_BYTES, OpenedCommit, check_commit, check_entries, open_commit,
    seal_commit,
};
pub use entropy::{Entropy, SeededEntropy, SystemEntropy};
pub use envelope::{
    Compression, FinishedObject, NewObject, ObjectContext, ObjectWriter, seal_message,
};
pub use error::{FormatError, ObjectName, Part};
pub use files::{MAX_FILES, MAX_FILES_BYTES, check_files, is_plain_path, open_files, seal_files};
pub use frame::{Bound, Codec, FrameBuffer, FrameClass, FrameEntry, FrameOpener, MAX_FRAME_BYTES};
pub use header::{FORMAT, HEADER_BYTES, Header};
pub use ids::{
    ClusterId, HoldId, LineageId, ObjectId, ReportId, SeedId, StoreId, VaultId, WrapId, WriterId,
    hex,
};
pub use key_index::{BLOCK_OBJECTS, ChangedKeys, block_bit};
pub(crate) use log::Verified;
pub use log::{LogRecords, MAX_LOG_BYTES, OpenedLog, open_log, seal_log};
pub use names::{
    ROOT_NAME, cluster_prefix, commit_name, commit_prefix, hint_name, object_name,
    parse_commit_name, status_name, wrap_folders, wrap_names,
};
pub use open::{
    Expected, IndexSlice, OpenedObject, TRAILER_BYTES, Trailer, has_sound_trailer, open_message,
    open_object,
};
pub(crate) use pack::describe_pack;
pub use pack::{OpenedPack, PackBuilder, PackedKey, PackedRecord, open_pack, open_pack_index};
pub use padding::padme;
pub use record::{FrameRecords, LiveHash, OwnedRecord, Record, RecordError, TagKey};

pub(crate) use seal::sha256;
pub use seal::{DIGEST_KEY_BYTES, DigestKey};
pub use segment::{
    Compressor, IndexRecord, SegmentFrame, SegmentIndex, SegmentSettings, SegmentWriter,
};
pub use stream::{EndParts, ObjectDescription, StreamCheck};

#[cfg(test)]
#[allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    clippy::too_many_lines,
    reason = "small numbers and long tables of cases"
)]
mod tests;
