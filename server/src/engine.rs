//! The running member: threads around the state machine of `holdfast_core`, and the RPC handlers.
//!
//! ```text
//!                     ▲▼ messages: crate::peer
//! Handle ─ Input ─► raft thread ─ Work ─► apply thread ─ CommitOrder ─► commit thread
//!   ▲ Reply, by request id ◄─────────────────┘ └─ events ─► watch thread
//! ```
//!
//! The invariants stand in the header of each file;
//! docs/internals/decisions/0004-one-writer-three-threads.md explains the threads.
//!
//! Unlike upstream, downgrades are checked twice a second, whatever `--downgrade-check-time` says;
//! `member update` refuses invalid peer URLs; after a crash, a single member delays reads until its
//! first commit; without room for a whole segment, the WAL grows in steps of 1 MiB; a failed commit
//! stops the member without a panic.

mod applied;
mod apply_thread;
mod background;
mod backpressure;
mod boot;
mod commit_thread;
mod corruption;
mod database;
mod gauges;
mod handle;
mod identity;
mod joining;
mod leadership;
mod leases;
mod machine;
mod member;
mod opening;
mod peer_requests;
mod periodic;
mod prototext;
mod raft_thread;
mod raft_view;
mod read_batches;
mod receiving;
mod rejoining;
mod request_ids;
mod request_metrics;
mod services;
mod slow_requests;
mod snapshots;
mod stored_state;
mod threads;
mod versions;
mod waiters;
mod watching;

pub use boot::EngineBoot;
