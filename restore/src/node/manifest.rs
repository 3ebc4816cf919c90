//! Reads the manifest of an etcd that kubelet runs as a static pod, as kubeadm writes it: the
//! member's flags, its image, and its directories on the host.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use holdfast_core::versions::EtcdVersion;
use holdfast_policies::document::{Node, read_document};

use crate::start::{Certificate, TlsFiles};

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
    /// The container image with its tag.
    pub image: String,
    flags: BTreeMap<String, String>,
    /// Folders in the container and on the host.
    mounts: Vec<(PathBuf, PathBuf)>,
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
        let length = fs::metadata(path).map_err(|error| bad(error.to_string()))?.len();
        if length > MAX_BYTES {
            return Err(bad(format!("it is too large ({length} bytes)")));
        }
        let bytes = fs::read(path).map_err(|error| bad(error.to_string()))?;
        EtcdManifest::parse(path, &bytes).map_err(bad)
    }

    /// Parses the file's content; `path` is only stored.
    fn parse(path: &Path, content: &[u8]) -> Result<EtcdManifest, String> {
        let pod = read_document(content).map_err(|error| error.to_string())?;
        let spec = pod.root.field("spec");
        let text = |node: &Node| node.scalar().unwrap_or_default().to_owned();
        let runs_etcd = |container: &&Node| {
            let program = container.field("command").items().first().map(text).map(PathBuf::from);
            program.is_some_and(|program| program.file_name().is_some_and(|name| name == "etcd"))
                || text(container.field("image")).contains("etcd")
        };
        let found = spec.field("containers").items().iter().find(runs_etcd);
        let container = found.ok_or("no container in it runs etcd")?;
        let on_host = |mount: &Node| {
            let is_mounted =
                |volume: &&Node| text(volume.field("name")) == text(mount.field("name"));
            let volume = spec.field("volumes").items().iter().find(is_mounted)?;
            let on_host = volume.field("hostPath").field("path").scalar()?;
            Some((mount.field("mountPath").scalar()?.into(), on_host.into()))
        };
        let mut flags = BTreeMap::new();
        for variable in container.field("env").items() {
            if let Some(name) = text(variable.field("name")).strip_prefix("ETCD_") {
                flags.insert(name.to_lowercase().replace('_', "-"), text(variable.field("value")));
            }
        }
        let words =
            container.field("command").items().iter().chain(container.field("args").items());
        let mut words = words.map(text).peekable();
        while let Some(word) = words.next() {
            let Some(flag) = word.strip_prefix("--").or_else(|| word.strip_prefix('-')) else {
                continue;
            };
            let (flag, value) = match flag.split_once('=') {
                Some((flag, value)) => (flag, value.to_owned()),
                None => (flag, words.next_if(|next| !next.starts_with('-')).unwrap_or_default()),
            };
            flags.insert(flag.to_owned(), value);
        }
        Ok(EtcdManifest {
            path: path.to_owned(),
            in_place: false,
            kubelet_dir: PathBuf::new(),
            changed: SystemTime::UNIX_EPOCH,
            image: text(container.field("image")),
            flags,
            mounts: container.field("volumeMounts").items().iter().filter_map(on_host).collect(),
        })
    }

    /// The member's name.
    pub fn name(&self) -> Option<&str> {
        self.flag("name")
    }

    /// The data directory on the host.
    pub fn data_dir(&self) -> Option<PathBuf> {
        self.flag("data-dir").map(|path| self.host_path(path))
    }

    /// The directory of the write-ahead log on the host, if it is set.
    pub fn wal_dir(&self) -> Option<PathBuf> {
        self.flag("wal-dir").map(|path| self.host_path(path))
    }

    /// URLs at which other members reach it.
    pub fn peer_urls(&self) -> Vec<String> {
        self.urls("initial-advertise-peer-urls")
    }

    /// URLs at which clients reach it.
    pub fn client_urls(&self) -> Vec<String> {
        self.urls("advertise-client-urls")
    }

    /// The members in `--initial-cluster`.
    pub fn initial_cluster(&self) -> Option<&str> {
        self.flag("initial-cluster")
    }

    /// `--quota-backend-bytes`, if it sets a quota.
    pub fn quota_bytes(&self) -> Option<u64> {
        self.flag("quota-backend-bytes")?.parse().ok().filter(|bytes| *bytes > 0)
    }

    /// The etcd version from the image's tag, as in `registry.k8s.io/etcd:3.5.21-0`.
    pub fn version(&self) -> Option<EtcdVersion> {
        let image = self.image.split('@').next()?;
        let tag = image.rsplit_once(':')?.1;
        tag.trim_start_matches('v').split('-').next()?.parse().ok()
    }

    /// Its certificates.
    pub fn tls(&self) -> TlsFiles {
        let file = |flag: &str| self.flag(flag).map(|path| self.host_path(path));
        let side = |side: &str| {
            Some(Certificate {
                cert: file(&format!("{side}cert-file"))?,
                key: file(&format!("{side}key-file"))?,
                trusted_ca: file(&format!("{side}trusted-ca-file")),
            })
        };
        TlsFiles { client: side(""), peer: side("peer-") }
    }

    fn flag(&self, name: &str) -> Option<&str> {
        self.flags.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    fn urls(&self, name: &str) -> Vec<String> {
        let urls = self.flag(name).unwrap_or_default().split(',').map(str::trim);
        urls.filter(|url| !url.is_empty()).map(str::to_owned).collect()
    }

    /// Translates a path in the container to the host, using the mount with the longest match.
    fn host_path(&self, path: &str) -> PathBuf {
        let path = Path::new(path);
        let below = self.mounts.iter().filter_map(|(inside, outside)| {
            let rest = path.strip_prefix(inside).ok()?;
            let joined =
                if rest.as_os_str().is_empty() { outside.clone() } else { outside.join(rest) };
            Some((inside.components().count(), joined))
        });
        below.max_by_key(|(depth, _)| *depth).map_or_else(|| path.to_owned(), |(_, host)| host)
    }
}
