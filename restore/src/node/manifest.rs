//! Reads the manifest of an etcd that kubelet runs as a static pod, as kubeadm writes it: the
//! member's flags, its image, and its directories on the host.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use super::Command;

/// Longer files are not read.
const MAX_BYTES: u64 = 64 << 10;

/// The contents of a manifest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EtcdManifest {
    /// The file.
    pub path: PathBuf,
    /// Whether it is in kubelet's folder, so that kubelet starts etcd.
    pub in_place: bool,
    /// The folder from which kubelet reads manifests.
    pub kubelet_dir: PathBuf,
    /// When the file was changed.
    pub changed: SystemTime,
    /// The container that runs etcd.
    pub command: Command,
}

/// A file that is not the manifest of an etcd pod.
#[derive(Debug, thiserror::Error)]
#[error("{path} is not the manifest of an etcd pod: {reason}")]
pub struct BadManifest {
    path: PathBuf,
    reason: String,
}

impl EtcdManifest {
    /// Reads a manifest.
    ///
    /// # Errors
    /// [`BadManifest`].
    pub fn read(path: &Path) -> Result<EtcdManifest, BadManifest> {
        let bad = |reason: String| BadManifest { path: path.to_owned(), reason };
        let mut bytes = Vec::new();
        let read = File::open(path).and_then(|it| it.take(MAX_BYTES + 1).read_to_end(&mut bytes));
        if read.map_err(|error| bad(error.to_string()))? as u64 > MAX_BYTES {
            return Err(bad("it is too large (over 64 KiB)".to_owned()));
        }
        EtcdManifest::parse(path, &bytes).map_err(bad)
    }

    /// Parses the file's content; `path` is only stored.
    fn parse(path: &Path, content: &[u8]) -> Result<EtcdManifest, String> {
        let runs_etcd = |it: &Command| it.runs("etcd") || it.image.contains("etcd");
        let found = Command::of_pod(content)?.into_iter().find(runs_etcd);
        let command = found.ok_or("no container in it runs etcd")?;
        Ok(EtcdManifest { in_place: false, ..EtcdManifest::in_place(path, command) })
    }

    /// One that starts etcd where it is.
    pub(crate) fn in_place(path: &Path, command: Command) -> EtcdManifest {
        let (path, kubelet_dir, changed) =
            (path.to_owned(), PathBuf::new(), SystemTime::UNIX_EPOCH);
        EtcdManifest { path, in_place: true, kubelet_dir, changed, command }
    }
}

impl std::ops::Deref for EtcdManifest {
    type Target = Command;

    fn deref(&self) -> &Command {
        &self.command
    }
}
