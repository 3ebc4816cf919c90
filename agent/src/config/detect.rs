//! Writes a first configuration from what a node's files say about its etcd.

use super::draft::Draft;
use holdfast_restore::control_plane::files::Files;
use holdfast_restore::control_plane::layout::Layout;

/// The name of the key file beside it.
pub const KEY_FILE: &str = "encryption.yaml";

/// A configuration for a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Detected {
    /// What runs etcd, in words.
    pub kind: String,
    /// The text of agent.yaml.
    pub text: String,
}

/// A text in quotes, as YAML and systemd read it.
pub fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// The configuration for the vault at `url`, and for one of its clusters if it has several.
///
/// # Errors
/// The node runs no etcd that is known here.
pub fn detect(
    files: &dyn Files,
    host: &str,
    (url, cluster): (&str, Option<&str>),
) -> Result<Detected, String> {
    let layout = Layout::find(files, host);
    let (kind, endpoint, login) = match (&layout.etcd, layout.distribution) {
        (Some(etcd), _) => {
            let kind = etcd.unit.as_ref().map_or("kubeadm".into(), |it| format!("{it}.service"));
            let endpoint = etcd.local_url().ok_or("etcd's settings name no client URL")?;
            let login = etcd.client_files(files).filter(|_| endpoint.starts_with("https:"));
            (kind, endpoint, login)
        }
        (None, Some(name)) => {
            let path = |file| format!("/var/lib/rancher/{name}/server/tls/etcd/{file}");
            let login = ["server-ca.crt", "client.crt", "client.key"].map(path);
            (name.to_owned(), "https://127.0.0.1:2379".to_owned(), Some(login))
        }
        (None, None) => {
            return Err("found neither kubeadm's etcd, k3s, rke2 nor a unit of etcd here".into());
        }
    };
    let mut draft = Draft { has_control_plane: true, ..Draft::default() };
    draft.etcd.set("endpoints", Some([endpoint]));
    for (name, path) in ["caFile", "certFile", "keyFile"].into_iter().zip(login.iter().flatten()) {
        draft.etcd.set(name, Some(path.as_str()));
    }
    draft.vault.set("url", Some(url));
    draft.vault.set("clusterId", cluster);
    draft.vault.set("encryptionConfig", Some(KEY_FILE));
    Ok(Detected { kind, text: draft.for_daemon() })
}
