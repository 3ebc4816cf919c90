//! Where upstream's programs and the holdfast binary are.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::ErrorKind;
use std::path::PathBuf;

/// The versions of upstream's etcd that the tests cover.
pub const VERSIONS: [&str; 3] = ["3.5", "3.6", "3.7"];
/// A version that stands for the server and the tools in the holdfast binary.
pub const BUNDLED: &str = "bundled";

/// The version of upstream's etcd whose files a server of this version writes.
pub fn storage_version(version: &str) -> &str {
    if version == BUNDLED { "3.6" } else { version }
}

/// The path of `etcd`, `etcdctl` or `etcdutl` in one of [`VERSIONS`] or [`BUNDLED`].
///
/// # Panics
/// It does not exist.
pub fn program(name: &str, version: &str) -> PathBuf {
    if version != BUNDLED {
        return peer(&format!("{name}-{version}"));
    }
    // The binary acts as the program by whose name it is called. Each binary has its own links.
    let (binary, mut hasher) = (holdfast(), DefaultHasher::new());
    binary.hash(&mut hasher);
    let folder = build_folder().join(format!("links/{:x}", hasher.finish()));
    let link = folder.join(name);
    match std::fs::create_dir_all(folder).and_then(|()| std::os::unix::fs::symlink(binary, &link)) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => panic!("{link:?}: {error}"),
        _ => link,
    }
}

/// The path of the program or folder `name` that `make peers` builds, such as `bbolt`.
///
/// # Panics
/// It does not exist.
pub fn peer(name: &str) -> PathBuf {
    let folder = std::env::var_os("HOLDFAST_PEERS").map(PathBuf::from).or_else(|| {
        let cache = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from);
        let home = || std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".cache"));
        cache.or_else(home).map(|cache| cache.join("holdfast/peers"))
    });
    let path = folder.expect("HOME or HOLDFAST_PEERS is set").join(name);
    assert!(
        path.exists(),
        "{} is missing. `make peers` builds it, and `make test` must skip a test that needs it: \
         see CONTRIBUTING.md",
        path.display()
    );
    path
}

/// The path of the holdfast binary: HOLDFAST_BIN, or the one that Cargo built with this test.
///
/// # Panics
/// It does not exist.
pub fn holdfast() -> PathBuf {
    let named = std::env::var_os("HOLDFAST_BIN").map(PathBuf::from);
    let path = named.unwrap_or_else(|| build_folder().join("holdfast"));
    assert!(path.is_file(), "{} is missing: run the tests with --workspace", path.display());
    std::path::absolute(&path).unwrap_or(path)
}

/// The folder of this program's profile, such as target/debug.
fn build_folder() -> PathBuf {
    let own = std::env::current_exe().expect("a program knows its file");
    // A test is in build/PACKAGE/HASH/out below it.
    let depth = if own.parent().is_some_and(|folder| folder.ends_with("out")) { 5 } else { 1 };
    own.ancestors().nth(depth).map(PathBuf::from).unwrap_or_default()
}
