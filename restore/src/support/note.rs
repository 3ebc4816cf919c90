//! Notes: what a command says beside its result.

/// The beginning of the notes that every command prints.
pub const WARNING: &str = "WARNING: ";
