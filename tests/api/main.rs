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

/// The names of d1d8821 that 2dcb2fdb lacked, and that have returned.
mod release_d1d8821 {
    use holdfast_kube::deletions::{Deletion, Mark, Trace, is_near, may_be_near, must_be_near};
    use holdfast_kube::layout::Place;
    use holdfast_restore::objects::deletions::{Past, Since};
    use holdfast_restore::objects::later::Limits;
    use holdfast_restore::objects::moment::{GUESSED, is_guessed, listed};
    use holdfast_restore::select::Selected;
    use holdfast_restore::text::for_file;

    fn deletions(deletion: &Deletion, trace: &Trace, mark: Mark) {
        let _: [fn(Mark, Mark, i64) -> bool; 3] = [is_near, may_be_near, must_be_near];
        let _: [bool; 2] = [trace.is_uninstall(), trace.had_finished()];
        let _: Option<&str> = trace.uid();
        let _: Option<&Place> = trace.part_of();
        let _: Option<&(String, String)> = trace.release();
        let _: Vec<&Place> = deletion.places().collect();
        let _: Vec<(&Trace, &Place)> = deletion.taken().collect();
        let _: bool = deletion.has_taken_from(trace);
    }

    fn objects(past: &Past, state: &Selected, limits: Limits, roots: &[Trace]) {
        let _: Vec<String> = past.options_for(past.mark_of(state));
        let _: Option<String> = past.gap_after(state);
        let _ = Since { time_ms: 0, revision: 0 };
        let _: std::collections::BTreeMap<Place, i64> = limits;
        let _: holdfast_vault::log::Writes = listed(["", "", ""]);
        let _: bool = is_guessed(roots);
        let _: String = for_file(GUESSED);
    }
}
