//! The stores beside the vault's own.

pub(crate) mod replica;
