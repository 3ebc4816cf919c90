//! Tests of raft and of salvage, and of a member's formats beside upstream's programs.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

mod raft;
mod random;
mod salvage;
mod upstream;
