//! Programs written against our releases. They are only compiled: an error in one of them means
//! that a change breaks a released Rust interface.
//!
//! `record.py` writes one file for each release. The file imports every public path, calls every
//! function with its released signature, takes structs and enums apart without a wildcard,
//! implements every trait, and asks each type for its traits. Never edit such a file. Mend the
//! crate instead, as CONTRIBUTING.md describes.

// Clippy has nothing to say about generated code, and would take long to say so.
#![cfg(not(clippy))]
#![allow(warnings, reason = "nothing is called, and a released item may be deprecated")]

/// Compiles if the reference points to exactly this type. The tuple prevents a coercion.
macro_rules! is {
    ($reference:expr, $type:ty) => {
        let _: (&$type,) = exactly!($reference);
    };
}

/// Wraps a value in a tuple, so that it is not coerced to the type that is expected.
macro_rules! exactly {
    ($value:expr) => {{
        let wrapped = ($value,);
        wrapped
    }};
}

mod release_2dcb2fdb {
    include!("2dcb2fdb.rs.in");
}
