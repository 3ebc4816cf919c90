//! Tests of the agent beside servers, stores and hooks.

#![allow(clippy::unwrap_used, reason = "a test that fails panics")]

mod daemon;
mod env;
mod fallback;
mod footprint;
mod formats;
mod hooks;
mod memory;
mod same;
mod sim;
mod streams;
mod support;
mod unverified;
mod upstream;
