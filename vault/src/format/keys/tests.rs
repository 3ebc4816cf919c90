//! Tests of keys: wrong keys, damaged wraps, invalid plugin responses, faulty configurations.

mod config;
mod wraps;
