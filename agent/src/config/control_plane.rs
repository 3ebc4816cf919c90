//! The section `controlPlane:`.

use super::{Config, HooksConfig, Sealing, machine};
use holdfast_restore::control_plane::collect::Wanted;
use holdfast_restore::control_plane::files::{Disk, Files, absolute, resolve};
use holdfast_vault::format::{check_files, is_plain_path};
use holdfast_vault::proto::NodeFiles;
use serde::{Deserialize, Deserializer};
use std::path::{Path, PathBuf};

/// Which files of this node are stored.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ControlPlaneConfig {
    /// Further files and folders.
    #[serde(deserialize_with = "super::values::texts")]
    pub paths: Vec<String>,
    /// Files and folders that are left out.
    #[serde(deserialize_with = "super::values::texts")]
    pub exclude: Vec<String>,
    /// Where a container has the node's file system.
    pub root: Option<PathBuf>,
    /// The node's name; left out: that of its etcd pod, else the host name.
    pub node: Option<String>,
}

/// Switches `controlPlane` on even if the section is empty.
pub(super) fn present<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Option<ControlPlaneConfig>, D::Error> {
    super::values::or_default(from).map(Some)
}

impl ControlPlaneConfig {
    pub(super) fn check(&self, sealing: Sealing) -> Result<(), (&'static str, String)> {
        if sealing == Sealing::None {
            let reason = "a vault with `sealing: none` would show the cluster's keys to all who can read the store";
            return Err(("controlPlane", reason.to_owned()));
        }
        for (field, paths) in
            [("controlPlane.paths", &self.paths), ("controlPlane.exclude", &self.exclude)]
        {
            if let Some(path) = paths.iter().find(|it| !is_plain_path(it.trim_end_matches('/'))) {
                return Err((field, format!("{path:?}: write an absolute path without `..`")));
            }
        }
        let node = self.node.clone().map(|node| NodeFiles { node, ..NodeFiles::default() });
        node.map_or(Ok(()), |it| check_files(&it)).map_err(|reason| ("controlPlane.node", reason))
    }
}

impl Config {
    /// The node's file system.
    pub fn node_disk(&self) -> Disk {
        let root = self.control_plane.as_ref().and_then(|it| it.root.clone());
        root.map_or_else(Disk::own, |root| Disk { root })
    }
    /// What to store of this node, with the secrets that must stay out as they are now.
    pub(crate) fn wanted_files(&self) -> Option<Wanted> {
        let (section, etcd) = (self.control_plane.as_ref()?, &self.etcd);
        let plain = |paths: &[String]| Vec::from_iter(paths.iter().map(|path| resolve("/", path)));
        // An entry may name a file where the container has it.
        let on_node = |entry: String| {
            let below =
                section.root.as_ref().and_then(|root| Path::new(&entry).strip_prefix(root).ok());
            below.map_or_else(|| entry.clone(), |below| format!("/{}", below.display()))
        };
        let keys = self.vault.encryption_config.as_ref();
        let mut hooks = self.hooks.clone();
        let named = [&etcd.ca_file, &etcd.cert_file, &etcd.key_file, &etcd.password_file];
        let named = named
            .into_iter()
            .flatten()
            .chain(keys)
            .chain(hooks.iter_mut().flat_map(HooksConfig::files).map(|it| &*it));
        let key_file = keys.and_then(|path| Disk::own().content(&absolute(path)));
        Some(Wanted {
            disk: self.node_disk(),
            host: machine::host(),
            node: section.node.clone(),
            paths: plain(&section.paths),
            exclude: plain(&section.exclude).into_iter().map(on_node).collect(),
            agent_files: [&self.path].into_iter().chain(named).map(|path| absolute(path)).collect(),
            key_file: key_file.unwrap_or_default().to_vec().into(),
            credentials: self.vault.credentials.environment().secrets(),
        })
    }
}
