//! The transport between members: etcd's peer protocol, over HTTP/1.1.
//!
//! Each member dials each other member twice and *reads* raft messages from the two responses,
//! which never end. So a member sends on connections that the other one opened. While there is no
//! such connection, it posts each message by itself. A snapshot is one long request.
//!
//! | file | job |
//! |---|---|
//! | `transport.rs` | the set of peers; what the engine calls |
//! | `link.rs` | one peer: its URLs, its queues, whether it is reachable |
//! | `streams.rs`, `pipeline.rs`, `snapshot.rs` | the three ways of a message, both directions |
//! | `routes.rs` | which request goes where, and which is refused |
//! | `local.rs` | this member: its headers, and the checks on every message for it |
//! | `client.rs`, `queries.rs` | connections; questions about members, versions and hashes |
//!
//! Invariants:
//! - Sending never waits. Each peer has its own bounded queues and tasks, so a slow or silent peer
//!   delays no other. A message without room is dropped, and raft repeats what matters.
//! - No message is sent twice, because a forwarded proposal would be applied twice.
//!
//! The protocol cannot tell a forged message with the right ids from a real one, nor a replayed
//! proposal from a new one. Only TLS keeps these out.

mod admission;
mod client;
mod link;
mod local;
mod pipeline;
pub(crate) mod queries;
mod routes;
mod snapshot;
mod streams;
mod transport;

pub(crate) use admission::Admitted;
pub(crate) use client::{Call, PeerClient, read_body};
pub(crate) use local::{Chunks, Local, Recipient};
pub(crate) use transport::Transport;
