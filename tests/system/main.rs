//! Tests of the holdfast binary as a process, beside servers and stores. They belong to the
//! binary's package, so Cargo builds it before they run.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

// Tests start in the order of their names. This one takes longest, so it must stay the first.
mod agent_soak;
mod backups;
mod bundled;
mod checks;
mod client;
mod cluster;
mod console;
mod containers;
mod contested;
mod daemon;
mod defaults;
mod endpoints;
mod etcd_3_4;
mod failures;
mod first_backup;
mod fleet;
mod full_disk;
mod growth;
mod harness;
mod inits;
mod keys;
mod kube;
mod lifetimes;
mod logs;
mod matrix;
mod objects;
mod omissions;
mod operator;
mod reading;
mod released;
mod restores;
mod revert;
mod s3;
mod salvage;
mod snapshot_files;
mod tutorial;
mod units;
mod verdicts;
mod worst_hour;
