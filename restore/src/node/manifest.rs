//! Reads the manifest of an etcd that kubelet runs as a static pod, as kubeadm writes it: the
//! member's flags, its image, and its directories on the host.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use holdfast_core::versions::EtcdVersion;
use holdfast_policies::document::read_document;
use serde::Deserialize;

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

#[derive(Deserialize)]
struct Pod {
    spec: PodSpec,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PodSpec {
    containers: Vec<Container>,
    #[serde(default)]
    volumes: Vec<Volume>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Container {
    #[serde(default)]
    image: String,
    #[serde(default)]
    command: Vec<String>,
    #[serde(default)]
    args: Vec<String>,
    #[serde(default)]
    env: Vec<Variable>,
    #[serde(default)]
    volume_mounts: Vec<Mount>,
}

#[derive(Deserialize)]
struct Variable {
    name: String,
    #[serde(default)]
    value: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Mount {
    name: String,
    mount_path: PathBuf,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Volume {
    name: String,
    host_path: Option<HostPath>,
}

#[derive(Deserialize)]
struct HostPath {
    path: PathBuf,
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
        let text = read_document(&bytes).map_err(|error| bad(error.to_string()))?;
        EtcdManifest::parse(path, &text).map_err(bad)
    }

    /// Parses `text`; `path` is only stored.
    fn parse(path: &Path, text: &str) -> Result<EtcdManifest, String> {
        let pod: Pod = serde_yaml::from_str(text).map_err(|error| error.to_string())?;
        let runs_etcd = |container: &Container| {
            let program = container.command.first().map(Path::new);
            program.is_some_and(|program| program.file_name().is_some_and(|name| name == "etcd"))
                || container.image.contains("etcd")
        };
        let found = pod.spec.containers.into_iter().find(runs_etcd);
        let container = found.ok_or("no container in it runs etcd")?;
        let on_host = |mount: Mount| {
            let volume = pod.spec.volumes.iter().find(|volume| volume.name == mount.name)?;
            Some((mount.mount_path, volume.host_path.as_ref()?.path.clone()))
        };
        let mut flags = BTreeMap::new();
        for variable in container.env {
            if let Some(name) = variable.name.strip_prefix("ETCD_") {
                flags.insert(name.to_lowercase().replace('_', "-"), variable.value);
            }
        }
        let mut words = container.command.into_iter().chain(container.args).peekable();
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
            image: container.image,
            flags,
            mounts: container.volume_mounts.into_iter().filter_map(on_host).collect(),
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
