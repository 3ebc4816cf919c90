//! The files that a node must have, what is wrong with them, and the journal of their changes.

pub(crate) mod api_server;
pub(super) mod checks;
pub(super) mod findings;
pub(super) mod folders;
pub mod installation;
pub mod journal;
pub(super) mod kubeadm;
pub mod prepare;
pub(super) mod rehearsal;
pub(super) mod stored;
