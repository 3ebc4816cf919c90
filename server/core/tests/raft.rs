//! Tests of raft: upstream's own test files, a simulator that checks the safety properties of the
//! paper, and comparisons with simple models.

mod confchange;
mod datadriven;
mod interaction;
mod properties;
mod quorum;
mod scenarios;
mod simulation;
mod upstream_format;
