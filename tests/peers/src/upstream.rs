//! Chooses between upstream's programs and the bundled ones, for tests that can use either.
//!
//! They get the bundled ones unless HOLDFAST_UPSTREAM is 1. A test that asks is added to the file
//! HOLDFAST_UPSTREAM_LIST, so that tests/run.sh can run exactly these again with the others. With
//! HOLDFAST_ONE_SERVER set, a test for which any etcd will do is not added, and so runs once.

use crate::BUNDLED;
use crate::process::test_name;
use std::io::Write;

/// Whether this run uses upstream's programs. Call it on the test's own thread.
///
/// # Panics
/// The list cannot be written.
pub fn with_upstream() -> bool {
    if let Some(list) = std::env::var_os("HOLDFAST_UPSTREAM_LIST") {
        // One write, because other tests append at the same time.
        let line = test_name() + "\n";
        let file = std::fs::File::options().create(true).append(true).open(&list);
        let written = file.and_then(|mut file| file.write_all(line.as_bytes()));
        written.unwrap_or_else(|error| panic!("{list:?}: {error}"));
    }
    is_upstream()
}

fn is_upstream() -> bool {
    std::env::var_os("HOLDFAST_UPSTREAM").is_some_and(|value| value == "1")
}

/// The version for a test that needs some etcd: 3.6, or the bundled one. A test that compares ours
/// with upstream's must not use it, since it would compare ours with itself.
pub fn any_etcd() -> &'static str {
    let runs_once = std::env::var_os("HOLDFAST_ONE_SERVER").is_some();
    let upstream = if runs_once { is_upstream() } else { with_upstream() };
    if upstream { "3.6" } else { BUNDLED }
}

/// The versions for a test that checks each server by itself: these, or only the bundled one.
pub fn each_etcd(versions: &[&'static str]) -> Vec<&'static str> {
    if with_upstream() { versions.to_vec() } else { vec![BUNDLED] }
}
