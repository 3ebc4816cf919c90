//! Policies: what to keep, when to run, and which provider seals. All functions are pure.
//!
//! This crate uses no clock, files, network, randomness or async runtime. Its functions get facts,
//! a policy and `now`, and return decisions with reasons. The caller prints them in a plan and
//! executes them. Time zone data is part of the binary, so machines with different zone files make
//! the same decisions.

pub mod choice;
pub mod clocks;
pub mod document;
pub mod duration;
pub mod gaps;
pub mod health;
pub mod history;
pub mod level;
pub mod merge;
pub mod moment;
pub mod outcome;
pub mod promise;
pub mod providers;
pub mod prune;
pub mod retention;
pub mod schedule;
pub mod zone;
