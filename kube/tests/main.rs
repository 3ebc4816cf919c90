//! Tests of the crate's public functions. `tests/system/objects` has a real API server.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

mod decoding;
mod encryption;
mod yaml;
