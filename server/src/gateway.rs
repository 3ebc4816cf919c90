//! The JSON gateway: `POST /v3/…` for every RPC.
//!
//! The request's JSON is converted to the method's message and passes the same [`Gate`] as any RPC;
//! the response message is converted back. In JSON, 64-bit numbers are strings, bytes are base64,
//! zero values are omitted, enums are names, unknown fields are ignored, and field names are those
//! of upstream's `.proto` files.
//!
//! Unlike upstream, the gateway and the HTTP pages also work over HTTP/2 without TLS, a timeout
//! above 292 years means no limit, and `"7.0"` as a number and `1.0` as an enum are refused.

mod call;
mod json;
mod names;
mod routes;

pub use call::answer;

use prost::Message;
use prost_reflect::DescriptorPool;
use prost_reflect::prost_types::FileDescriptorSet;
use std::sync::OnceLock;

/// The descriptors of all messages, with upstream's field names.
pub(crate) fn pool() -> &'static DescriptorPool {
    static POOL: OnceLock<DescriptorPool> = OnceLock::new();
    POOL.get_or_init(|| {
        let mut files = FileDescriptorSet::decode(holdfast_api::DESCRIPTORS).unwrap_or_default();
        names::rename(&mut files);
        DescriptorPool::from_file_descriptor_set(files).unwrap_or_default()
    })
}
