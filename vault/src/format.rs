//! The stored format: defines every byte of an object, without access to stores, clocks or
//! randomness.
//!
//! docs/internals/format.md describes it in tables. Only the files here write and read it. Time and
//! randomness are passed as arguments ([`Entropy`]). Damaged input of any kind neither panics nor
//! makes a reader allocate more than a small multiple of the object's size.
//!
//! [`keys`] has the data keys and index keys that seal the objects, and the providers that open
//! them.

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
pub use bitmap::BitmapError;
pub(crate) use bitmap::encode_live;
pub(crate) use body::check_reference;
pub use body::{OpenedBody, SealedBody, live_of, open_body, open_spill, seal_body};
pub use bucket::{Bucket, BucketEntry, SpillWriter, read_bucket};
pub(crate) use bucket::{SPILL_BYTES, bucket_entry_bytes};
pub(crate) use clear::MAX_CLEAR_BYTES;
pub use clear::{ClearError, decode_root, decode_wrap, encode_root, encode_wrap};
pub(crate) use commit::{MAX_COMMIT_BYTES, seal_commit};
pub use commit::{OpenedCommit, check_commit, check_entries, open_commit};
pub use entropy::{Entropy, SeededEntropy, SystemEntropy};
pub(crate) use envelope::seal_message;
pub use envelope::{Compression, FinishedObject, NewObject, ObjectContext, ObjectWriter};
pub use error::{FormatError, ObjectName, Part};
pub(crate) use files::seal_files;
pub use files::{MAX_FILES, MAX_FILES_BYTES, check_files, is_plain_path, open_files};
pub(crate) use frame::MAX_FRAME_BYTES;
pub use frame::{Bound, Codec, FrameBuffer, FrameClass, FrameEntry, FrameOpener};
pub use header::{FORMAT, HEADER_BYTES, Header};
pub use ids::{
    ClusterId, HoldId, ObjectId, ReportId, SealingKeyId, StoreId, TimelineId, VaultId, WrapId,
    WriterId, hex,
};
pub use key_index::ChangedKeys;
pub(crate) use key_index::{BLOCK_OBJECTS, block_bit};
pub(crate) use log::Verified;
pub(crate) use log::seal_log;
pub use log::{LogRecords, MAX_LOG_BYTES, OpenedLog, open_log};
pub use names::{CLUSTERS, FALLBACKS, ROOT_NAME, object_name};
pub(crate) use names::{
    cluster_prefix, commit_name, hint_name, parse_commit_name, status_name, wrap_folders,
    wrap_names,
};
pub(crate) use open::IndexSlice;
pub use open::{
    Expected, OpenedObject, TRAILER_BYTES, Trailer, has_sound_trailer, open_message, open_object,
};
pub(crate) use pack::describe_pack;
pub use pack::{OpenedPack, PackedKey, PackedRecord, open_pack};
pub(crate) use pack::{PackBuilder, open_pack_index};
pub use padding::padme;
pub use record::{FrameRecords, LiveHash, OwnedRecord, Record, RecordError, TagKey};

pub use seal::DigestKey;
pub(crate) use seal::sha256;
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
