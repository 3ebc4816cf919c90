//! Gives `holdfast --version` the commit that it is built from.

#[path = "build/commit.rs"]
mod commit;

use std::env;
use std::path::Path;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let number = env!("CARGO_PKG_VERSION");
    let version = if env::var("PROFILE").is_ok_and(|profile| profile == "debug") {
        // Otherwise each commit would compile the binary and its tests again.
        format!("{number} (development build)")
    } else if let Some(found) = commit::find(Path::new("."), "git") {
        found.files.iter().for_each(|file| println!("cargo::rerun-if-changed={}", file.display()));
        format!("{number} (commit {})", found.id)
    } else {
        number.to_owned()
    };
    println!("cargo::rustc-env=HOLDFAST_BUILD={version}");
}
