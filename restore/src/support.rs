//! Text and private temporary files. Nothing here knows a snapshot.

pub(crate) mod label;
pub(crate) mod origin;
pub(crate) mod sandbox;
pub(crate) mod shell;
pub mod spool;
pub mod text;
