//! The version of etcd that this server implements, and the output of `--version`.

/// The version of etcd whose behaviour this server has. It is reported in Status, /version, metrics
/// and `--version`.
pub const VERSION: &str = "3.6.16";

/// Reported where upstream reports a git commit: this program's own version, so that nobody
/// mistakes it for an upstream build.
pub(crate) const BUILD: &str = concat!("holdfast-", env!("CARGO_PKG_VERSION"));

/// Reported where upstream reports Go's version.
pub(crate) const RUNTIME: &str = "none (Rust)";

/// The operating system's name in Go.
pub fn os() -> &'static str {
    std::env::consts::OS
}

/// The processor architecture's name in Go.
pub fn arch() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "powerpc64" if cfg!(target_endian = "little") => "ppc64le",
        other => other,
    }
}

/// The output of `--version`; upstream's tests read the first line.
pub fn lines() -> String {
    format!(
        "etcd Version: {VERSION}\nGit SHA: {BUILD}\nGo Version: {RUNTIME}\nGo OS/Arch: {}/{}\n",
        os(),
        arch()
    )
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    #[test]
    #[ignore = "needs upstream's etcd"]
    fn version_output_has_upstreams_format() {
        let upstream = Command::new(holdfast_peers::peer("etcd-3.6")).arg("--version").output();
        let theirs = String::from_utf8(upstream.unwrap().stdout).unwrap();
        let ours = super::lines();
        let (ours, theirs): (Vec<&str>, Vec<&str>) =
            (ours.lines().collect(), theirs.lines().collect());
        assert_eq!(ours.len(), theirs.len());
        assert_eq!((ours[0], ours[3]), (theirs[0], theirs[3]));
        for (our, their) in ours.iter().zip(&theirs) {
            assert_eq!(our.split(": ").next(), their.split(": ").next());
        }
    }
}
