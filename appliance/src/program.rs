//! The program of upstream's etcd, and its version.

use anyhow::{Context, ensure};
use holdfast_core::versions::EtcdVersion;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The first version with `/readyz/linearizable_read`, and the first whose files are not known.
const VERSIONS: std::ops::Range<[u16; 3]> = [3, 5, 12]..[3, 8, 0];

/// `run.serverBinary`.
pub(crate) struct Program {
    pub(crate) path: PathBuf,
    /// As it prints it.
    pub(crate) version: String,
    pub(crate) minor_version: EtcdVersion,
}

impl Program {
    /// Asks for its version.
    pub(crate) fn new(path: &Path) -> anyhow::Result<Program> {
        let output = Command::new(path).arg("--version").env_clear().stdin(Stdio::null()).output();
        let output = output.with_context(|| format!("cannot run {}", path.display()))?;
        let version = supported_version(&String::from_utf8_lossy(&output.stdout))?;
        Ok(Program { path: std::path::absolute(path)?, minor_version: version.parse()?, version })
    }
}

fn supported_version(output: &str) -> anyhow::Result<String> {
    let version = output.lines().find_map(|line| line.strip_prefix("etcd Version: "));
    let version = version.context("this is not etcd: --version names no version")?.trim();
    let numbers = version.split(['.', '-', '+']).map_while(|number| number.parse().ok());
    ensure!(
        Vec::from_iter(numbers.take(3))
            .try_into()
            .is_ok_and(|own: [u16; 3]| VERSIONS.contains(&own)),
        "etcd {} is not supported; use 3.5.12 or later, 3.6 or 3.7",
        version.escape_debug()
    );
    Ok(version.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_versions_are_supervised() {
        let is_known =
            |version| supported_version(&format!("etcd Version: {version}\nGit")).is_ok();
        assert!(["3.5.12", "3.6.0", "3.7.0-rc.1"].into_iter().all(is_known));
        assert!(!["3.4.40", "3.5.11", "3.8.0", "4.0.0", "3.6", ""].into_iter().any(is_known));
    }
}
