//! Fuzz targets for all code that reads external data: files, objects and configurations.
//!
//! For every input, a target must return within a second, use at most a few hundred megabytes, and
//! not panic or overflow. Where a checksum or encryption would reject every changed input, the
//! target computes a valid checksum or encrypts the changed content.

pub mod bolt;
pub mod member;
pub mod objects;
pub mod pieces;
pub mod salvage;
pub mod seeds;
pub mod texts;
pub mod vault;

/// A fuzz target.
pub struct Target {
    /// Its name.
    pub name: &'static str,
    /// Processes an input.
    pub run: fn(&[u8]),
    /// First inputs.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

/// All fuzz targets.
pub const TARGETS: [Target; 20] = [
    Target { name: "bolt", run: bolt::run, seeds: seeds::bolt },
    Target { name: "envelope", run: vault::envelope, seeds: seeds::envelope },
    Target { name: "clear", run: vault::clear, seeds: seeds::clear },
    Target { name: "segment", run: vault::segment, seeds: seeds::segment },
    Target { name: "body", run: vault::body, seeds: seeds::body },
    Target { name: "files", run: vault::files, seeds: seeds::files },
    Target { name: "spill", run: vault::spill, seeds: seeds::spill },
    Target { name: "commit", run: vault::commit, seeds: seeds::commit },
    Target { name: "page", run: vault::page, seeds: seeds::page },
    Target { name: "ledger", run: vault::ledger, seeds: seeds::ledger },
    Target { name: "log", run: vault::log, seeds: seeds::log },
    Target { name: "pack", run: vault::pack, seeds: seeds::pack },
    Target { name: "wal", run: member::wal, seeds: seeds::wal },
    Target { name: "salvage", run: salvage::run, seeds: salvage::seeds },
    Target { name: "snap", run: member::snap, seeds: seeds::snap },
    Target { name: "peer_stream", run: member::peer_stream, seeds: seeds::peer_stream },
    Target { name: "object", run: objects::run, seeds: objects::seeds },
    Target { name: "keys_yaml", run: texts::keys, seeds: seeds::keys },
    Target { name: "agent_yaml", run: texts::agent, seeds: seeds::agent },
    Target { name: "crontab", run: texts::crontab, seeds: seeds::crontab },
];
