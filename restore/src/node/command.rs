//! How a program is started, by a static pod or by a unit: its flags, and where its paths lie on
//! the host. Most of the questions are those for etcd.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use holdfast_core::versions::EtcdVersion;
use holdfast_policies::document::{Node, read_document};

use crate::node::control_plane::files::resolve;
use crate::node::start::{Certificate, TlsFiles};

/// The flags that name files and may be given several times. The last is haproxy's.
const REPEATABLE: [&str; 3] = ["tls-sni-cert-key", "service-account-key-file", "f"];

/// A program with its flags. Variables that begin with `ETCD_` count as flags.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Command {
    /// The first word.
    pub program: String,
    /// The container image with its tag; empty for a unit.
    pub image: String,
    pub(crate) flags: BTreeMap<String, String>,
    /// Paths in the container and on the host.
    pub(crate) mounts: Vec<(PathBuf, PathBuf)>,
    /// The `type` of each volume, by its path on the host.
    pub(crate) volume_types: BTreeMap<PathBuf, String>,
    /// The mounts that are read-only.
    pub(crate) read_only: Vec<(PathBuf, PathBuf)>,
    /// The namespace and the name of its pod; empty for a unit.
    pub(crate) pod: [String; 2],
    /// The seccomp profile that the host must have, as a path below kubelet's `seccomp` folder.
    pub(crate) seccomp_profile: Option<String>,
    /// The AppArmor profile that the host must have loaded.
    pub(crate) apparmor_profile: Option<String>,
    /// The container's name; empty for a unit.
    pub(crate) container: String,
    /// The variables whose values are paths, with their names spelled as flags.
    pub(crate) path_variables: BTreeMap<String, String>,
    /// The paths among the words of all its command lines.
    pub(crate) executables: Vec<String>,
}

impl Command {
    /// From the words of a command line and its environment.
    pub fn new(words: Vec<String>, variables: &[(String, String)]) -> Command {
        let mut command = Command::default();
        command.add_variables("ETCD_", variables);
        command.add_words(words);
        command
    }

    /// Takes the variables that begin with `prefix` as flags.
    pub(crate) fn add_variables(&mut self, prefix: &str, variables: &[(String, String)]) {
        let as_flag = |name: &str| name.to_lowercase().replace('_', "-");
        for (name, value) in variables {
            if let Some(name) = name.strip_prefix(prefix) {
                self.set(&as_flag(name), value);
            } else if value.starts_with('/') {
                self.path_variables.insert(as_flag(name), value.clone());
            }
        }
    }

    /// Sets a flag. One that k3s passes on, as in `--kubelet-arg config=FILE`, gets the name
    /// `kubelet-arg.config`.
    pub(crate) fn set(&mut self, flag: &str, value: &str) {
        let (flag, value) = match value.split_once('=').filter(|_| flag.ends_with("-arg")) {
            Some((inner, value)) => (format!("{flag}.{}", inner.trim_matches(['-', '+'])), value),
            None => (flag.to_owned(), value),
        };
        let is_repeatable = flag.rsplit('.').next().is_some_and(|name| REPEATABLE.contains(&name));
        let earlier = self.flag(&flag).filter(|_| is_repeatable);
        let value = earlier.map_or(value.to_owned(), |earlier| format!("{earlier},{value}"));
        self.flags.insert(flag, value);
    }

    pub(crate) fn add_words(&mut self, words: Vec<String>) {
        let mut words = words.into_iter().peekable();
        self.program = words.next_if(|first| !first.starts_with('-')).unwrap_or_default();
        while let Some(word) = words.next() {
            let Some(flag) = word.strip_prefix("--").or_else(|| word.strip_prefix('-')) else {
                continue;
            };
            let (flag, value) = match flag.split_once('=') {
                Some((flag, value)) => (flag, value.to_owned()),
                None => (flag, words.next_if(|next| !next.starts_with('-')).unwrap_or_default()),
            };
            self.set(flag, &value);
        }
    }

    /// The containers in the manifest of a pod.
    ///
    /// # Errors
    /// It is no YAML or JSON.
    pub(crate) fn of_pod(manifest: &[u8]) -> Result<Vec<Command>, String> {
        let pod = read_document(manifest).map_err(|error| error.to_string())?;
        let spec = pod.root.field("spec");
        let text = |node: &Node| node.scalar().unwrap_or_default().to_owned();
        let on_host = |mount: &Node| {
            let is_mounted =
                |volume: &&Node| text(volume.field("name")) == text(mount.field("name"));
            let volume = spec.field("volumes").items().iter().find(is_mounted)?;
            let mut on_host = PathBuf::from(volume.field("hostPath").field("path").scalar()?);
            on_host.extend(mount.field("subPath").scalar());
            Some((mount.field("mountPath").scalar()?.into(), on_host))
        };
        let with_type = |volume: &Node| {
            let source = volume.field("hostPath");
            Some((source.field("path").scalar()?.into(), text(source.field("type"))))
        };
        let command = |container: &Node| {
            let list = |name| container.field(name).items().iter();
            let words = list("command").chain(list("args")).map(text).collect();
            let variable = |it: &Node| (text(it.field("name")), text(it.field("value")));
            let profile = |kind: &str| {
                let settings = [container, spec].map(|of| of.field("securityContext").field(kind));
                let chosen = settings.iter().find(|set| set.field("type").scalar().is_some())?;
                Some(chosen.field("localhostProfile").scalar()?.to_owned())
            };
            Command {
                pod: ["namespace", "name"].map(|name| text(pod.root.field("metadata").field(name))),
                seccomp_profile: profile("seccompProfile"),
                apparmor_profile: profile("appArmorProfile"),
                image: text(container.field("image")),
                mounts: list("volumeMounts").filter_map(on_host).collect(),
                volume_types: spec.field("volumes").items().iter().filter_map(with_type).collect(),
                read_only: list("volumeMounts")
                    .filter(|mount| matches!(mount.field("readOnly"), Node::Bool(true)))
                    .filter_map(on_host)
                    .collect(),
                container: text(container.field("name")),
                ..Command::new(words, &Vec::from_iter(list("env").map(variable)))
            }
        };
        Ok(spec.field("containers").items().iter().map(command).collect())
    }

    /// Whether its program has this name.
    pub fn runs(&self, name: &str) -> bool {
        Path::new(&self.program).file_name().is_some_and(|own| own == name)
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

    /// The value of a flag, unless that is empty.
    pub fn flag(&self, name: &str) -> Option<&str> {
        self.flags.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// The path on the host in a flag.
    pub(crate) fn file(&self, name: &str) -> Option<String> {
        Some(resolve("/", self.host_path(self.flag(name)?).to_str()?))
    }

    /// The URLs of a flag.
    pub fn urls(&self, name: &str) -> Vec<String> {
        let urls = self.flag(name).unwrap_or_default().split(',').map(str::trim);
        urls.filter(|url| !url.is_empty()).map(str::to_owned).collect()
    }

    /// Translates a path in the container to the host, using the mount with the longest match.
    pub(crate) fn host_path(&self, path: &str) -> PathBuf {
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
