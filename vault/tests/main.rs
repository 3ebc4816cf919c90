//! Tests of a whole vault through its public functions.

#![allow(clippy::unwrap_used, reason = "a test that fails panics")]

mod bridges;
mod buckets;
mod chain;
mod clusters;
mod commit_numbers;
mod copies;
mod damage;
mod differences;
mod disks;
mod faults;
mod forgery;
mod gaps;
mod golden_vaults;
mod independent_reader;
mod inits;
mod leftovers;
mod log;
mod long_reads;
mod losses;
mod lost_keys;
mod manual_prunes;
mod node_files;
mod nodes;
mod packs;
mod races;
mod readable;
mod recovery;
mod requests;
mod status;
mod store;
mod streaming;
mod support;
mod trusted_prunes;
mod wraps;
mod writers;
