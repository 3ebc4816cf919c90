//! Tests against upstream's binaries; see `peers`.

mod auth;
mod boots;
mod bootstraps;
mod hashkv;
mod histories;
mod json;
mod logs;
mod peers;
mod reads;
