//! Finds out how a machine runs etcd: kubeadm's static pod and certificates, or the embedded etcd
//! of k3s and rke2.
//!
//! Nothing is changed. All paths are below a root that the caller gives. A manifest is used only if
//! it belongs to root or to our user, since some of the folders are writable for everybody.
//!
//! [`control_plane`] knows the files that a node needs beside etcd's data, [`start`] builds the
//! command that starts a member, and [`server`] runs a member as a child process.

mod command;
pub mod control_plane;
mod manifest;
pub(crate) mod quota;
pub mod server;
pub mod start;

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use serde::Serialize;

use crate::node::control_plane::layout::{server_token, server_unit};
use crate::node::start::TlsFiles;
use crate::support::shell::shell_line;

pub use command::Command;
pub use manifest::{BadManifest, EtcdManifest};
pub use quota::DEFAULT_BYTES as DEFAULT_QUOTA;

/// Where kubelet reads static pods.
const MANIFESTS: &str = "etc/kubernetes/manifests";
/// Where kubeadm writes etcd's certificates.
const KUBEADM_PKI: &str = "etc/kubernetes/pki/etcd";
/// Where operators move manifests that kubelet should not read. Their direct subfolders are
/// searched too.
const ASIDE: [&str; 4] = ["etc/kubernetes", "root", "tmp", "var/tmp"];
/// At most this many entries of a folder are read.
const MAX_ENTRIES: usize = 1_000;
/// Distributions with an embedded etcd, and its data directory.
const EMBEDDED: [(&str, &str); 2] = [
    ("k3s", "var/lib/rancher/k3s/server/db/etcd"),
    ("rke2", "var/lib/rancher/rke2/server/db/etcd"),
];

/// What was found on a machine.
#[derive(Debug, Clone, Default)]
pub struct Node {
    /// The manifest of its etcd, in kubelet's folder or moved away.
    pub manifest: Option<EtcdManifest>,
    /// The folder with kubeadm's certificates for etcd.
    pub pki: Option<PathBuf>,
    /// A distribution that runs etcd inside its own process.
    pub embedded: Option<Embedded>,
}

/// An etcd inside another program, which restores snapshot files itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Embedded {
    /// `k3s` or `rke2`.
    pub program: &'static str,
    /// Its data directory.
    pub data_dir: PathBuf,
}

impl Node {
    /// Searches below `root`, which is `/` except in tests.
    pub fn inspect(root: &Path) -> Node {
        let pki = Some(root.join(KUBEADM_PKI)).filter(|pki| pki.join("ca.crt").is_file());
        let embedded = EMBEDDED.iter().find_map(|(program, below)| {
            let data_dir = root.join(below);
            data_dir.is_dir().then_some(Embedded { program, data_dir })
        });
        Node { manifest: find_manifest(root), pki, embedded }
    }

    /// kubeadm's certificates, if this machine has them.
    pub fn tls(&self) -> TlsFiles {
        self.pki.as_deref().map(TlsFiles::kubeadm).unwrap_or_default()
    }

    /// kubeadm's client certificate for health checks: CA certificate, certificate, key.
    pub fn client_files(&self) -> Option<[PathBuf; 3]> {
        let pki = self.pki.as_ref()?;
        let files = ["ca.crt", "healthcheck-client.crt", "healthcheck-client.key"];
        Some(files.map(|name| pki.join(name))).filter(|files| files.iter().all(|at| at.is_file()))
    }
}

impl Embedded {
    /// The distribution whose etcd uses `data_dir`.
    pub fn at(data_dir: &Path) -> Option<Embedded> {
        let found = EMBEDDED
            .iter()
            .find(|(program, _)| data_dir.ends_with(format!("{program}/server/db/etcd")));
        found.map(|(program, _)| Embedded { program, data_dir: data_dir.to_owned() })
    }

    /// The steps to restore it from a snapshot file. It must create its data directory itself.
    /// `export_flags` choose the state, and raise its revision.
    pub fn steps(&self, export_flags: &[String]) -> String {
        let export =
            ["holdfast", "vault", "export", "--to", "/root/snapshot.db"].map(str::to_owned);
        let export = shell_line(&[&export, export_flags].concat());
        let Embedded { program, data_dir } = self;
        let service = server_unit(program);
        let database = data_dir.parent().unwrap_or(data_dir).display();
        format!(
            "{program}, which creates its data directory itself from a snapshot file:\n  \
             {export}   (with --from and --keys as here)\n  \
             systemctl stop {service}\n  \
             {}\n  \
             systemctl start {service}\n\
             The server token must be the one that was in use when the snapshot was taken, and \
             `server:` must not be set. `holdfast recover` prepares all of this. \
             On each other server: stop {service}, move {database} away, and start {service} again \
             to join.",
            reset_command(program, &server_token(program), "/root/snapshot.db")
        )
    }
}

/// The command with which k3s or rke2 restore a snapshot file. The token is given, since a server
/// without data would make a new one; and the file is not looked for in a bucket.
pub(crate) fn reset_command(program: &str, token: &str, snapshot: &str) -> String {
    let variable = program.to_uppercase();
    let [token, snapshot] = [token, snapshot].map(|path| shell_line(&[path.to_owned()]));
    format!(
        "{variable}_TOKEN=$(cat {token}) {program} server --cluster-reset \
         --cluster-reset-restore-path={snapshot} --etcd-s3=false"
    )
}

fn find_manifest(root: &Path) -> Option<EtcdManifest> {
    let in_place = root.join(MANIFESTS);
    // kubelet reads every file there, with any extension.
    if let Some(mut found) = newest_in(&in_place) {
        (found.in_place, found.kubelet_dir) = (true, in_place);
        return Some(found);
    }
    for folder in ASIDE.map(|folder| root.join(folder)) {
        let below = entries(&folder).into_iter().filter(|path| path.is_dir() && *path != in_place);
        let folders = std::iter::once(folder.clone()).chain(below);
        let found =
            folders.filter_map(|folder| newest_in(&folder)).max_by_key(|found| found.changed);
        if let Some(mut found) = found {
            found.kubelet_dir = in_place;
            return Some(found);
        }
    }
    None
}

/// The most recently changed manifest in a folder.
fn newest_in(folder: &Path) -> Option<EtcdManifest> {
    let names = entries(folder).into_iter().filter(|path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        name.starts_with("etcd") && (name.contains(".yaml") || name.contains(".yml"))
    });
    let manifests = names.filter(|path| is_trusted(path)).filter_map(|path| {
        let mut manifest = EtcdManifest::read(&path).ok()?;
        let changed = fs::metadata(&path).and_then(|meta| meta.modified());
        manifest.changed = changed.unwrap_or(SystemTime::UNIX_EPOCH);
        Some(manifest)
    });
    manifests.max_by_key(|manifest| manifest.changed)
}

fn entries(folder: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(folder) else { return Vec::new() };
    entries.take(MAX_ENTRIES).filter_map(|entry| Some(entry.ok()?.path())).collect()
}

fn is_trusted(path: &Path) -> bool {
    let ours = rustix::process::geteuid().as_raw();
    fs::symlink_metadata(path).is_ok_and(|meta| meta.is_file() && [0, ours].contains(&meta.uid()))
}

#[cfg(test)]
mod tests;
